//! The fault plan of a run, which is derived from the profile and the seed before the run starts.
//!
//! The world begins and ends each fault at its planned time.
//!
//! Invariant: every fault has ended by `quiet_from`, so any later failure is a bug in the code under test. The plan
//! does not depend on the run, so one fault can be removed without changing the others (`FaultPlan::without`).
//!
//! A few faults are not planned, because they follow an event: a process breaks a connection, or is killed after it has
//! healed.
//!
//! Membership changes are not faults. Clients request them like any other operation.

pub mod blips;
pub mod damage;
mod display;
mod draw;
mod elections;
mod failovers;
mod isolation;
pub mod lasting;
pub mod leader;
mod mix;
pub mod operators;
pub(crate) mod ranges;
mod rolling;
pub mod timeline;
mod wipes;

use std::fmt;

use crate::disk::{Calls, FileChange};
use crate::network::{NodeId, NodeSet, first_nodes, only};
use crate::schedule::{MILLI, Micros};

use damage::Damage;
pub use draw::{PlanLimits, disable_random_subset};
use leader::LeaderFault;
use operators::{Intervention, Outsider};

/// The mix of faults in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// No faults.
    Calm,
    /// Processes are stopped or killed, and machines lose power.
    Crashes,
    /// Network partitions of every shape.
    Partitions,
    /// Disks are slow, full, failing or wiped, and files are damaged.
    Disks,
    /// Clocks drift and jump, and processes or single threads pause.
    Clocks,
    /// Frequent elections, with members crashing while they adopt a new epoch.
    Elections,
    /// Single members fail while requests are in flight, and the clients of the others stay connected.
    Failovers,
    /// Leaders are cut off or paused until they are replaced, while clients can still reach them.
    Isolation,
    /// Membership changes, combined with crashes and partitions.
    Members,
    /// The disks of a majority are wiped at the same time.
    Wipes,
    /// Each member in turn is killed, restarted and frozen, while the others are healthy.
    Rolling,
    /// Faults stay until the run is nearly over, but one member can still reach a quorum.
    Lasting,
    /// All kinds of faults, with static membership.
    Chaos,
    /// Single short pauses, cuts and frozen disks, through which every client keeps its connection.
    Blips,
    /// Operators copy, repair and misconfigure members, and start servers that do not belong to the ensemble.
    Operators,
}

impl Profile {
    /// Every profile.
    pub const ALL: [Profile; 15] = [
        Self::Calm,
        Self::Crashes,
        Self::Partitions,
        Self::Disks,
        Self::Clocks,
        Self::Elections,
        Self::Failovers,
        Self::Isolation,
        Self::Members,
        Self::Wipes,
        Self::Rolling,
        Self::Lasting,
        Self::Chaos,
        Self::Blips,
        Self::Operators,
    ];

    /// The name used in arguments and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Calm => "calm",
            Self::Crashes => "crashes",
            Self::Partitions => "partitions",
            Self::Disks => "disks",
            Self::Clocks => "clocks",
            Self::Elections => "elections",
            Self::Failovers => "failovers",
            Self::Isolation => "isolation",
            Self::Members => "members",
            Self::Wipes => "wipes",
            Self::Rolling => "rolling",
            Self::Lasting => "lasting",
            Self::Chaos => "chaos",
            Self::Blips => "blips",
            Self::Operators => "operators",
        }
    }
}

/// The kind of a crash, which determines what survives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Crash {
    /// kill -9: the kernel closes the connections. Unsynced data stays in the page cache, so a later power failure can
    /// still lose it.
    Process,
    /// A power failure: peers are not notified, and unsynced data may be lost, torn or intact.
    Power,
    /// A power failure, after which the machine restarts with an empty disk.
    Wiped,
}

/// The exact point at which a planned crash happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CrashPoint {
    /// As soon as the fault begins.
    Now,
    /// During the nth disk operation from the beginning of the fault.
    AtOperation(u64),
    /// In the node's next turn that has outputs, after this many of them have taken effect.
    MidTurn(usize),
    /// This many disk operations after the node next reports the start of a critical disk update.
    Aimed(u64),
    /// This many disk operations after the node next starts to truncate its log, even in a later process.
    InTruncation(u64),
    /// This many disk operations after the node next starts this change.
    InChange(FileChange, u64),
}

/// How the operator brings an ensemble back after a disaster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Remedy {
    /// `recover` runs on the only member that has kept its disk. The others start empty when the fault ends.
    Recover {
        /// The member that has kept its disk.
        survivor: NodeId,
    },
    /// No disk is left, and every member is restored from the same backup.
    Restore,
    /// `repair` runs on a stopped server, and its loss is accepted. That needs no disaster.
    Repair,
    /// `recover` runs on the only member that has kept its disk, which then serves with a list of only itself.
    RecoverAlone {
        /// The member that has kept its disk.
        survivor: NodeId,
    },
}

impl Remedy {
    /// Returns whether the operator runs a command on `node`.
    pub fn runs_on(self, node: NodeId) -> bool {
        self == Remedy::Restore || self.survivor() == Some(node)
    }

    /// Returns the member that keeps its disk in the disaster, if there is one.
    pub fn survivor(self) -> Option<NodeId> {
        match self {
            Remedy::Recover { survivor } | Remedy::RecoverAlone { survivor } => Some(survivor),
            Remedy::Restore | Remedy::Repair => None,
        }
    }
}

/// An injected fault.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Fault {
    /// A node crashes, and restarts when the fault ends.
    Crash {
        /// The node.
        node: NodeId,
        /// The kind of crash.
        how: Crash,
        /// The exact point of the crash.
        when: CrashPoint,
    },
    /// A fault of the member that leads when the fault begins. If no member leads, it hits the last server.
    OnLeader {
        /// The number of servers.
        servers: usize,
        /// What happens to the leader.
        fault: LeaderFault,
    },
    /// A process is paused while its connections stay open (SIGSTOP).
    Pause {
        /// The node.
        node: NodeId,
    },
    /// One thread of a server does not run, while its other threads do.
    Stall {
        /// The node.
        node: NodeId,
        /// A role of the thread, or `heartbeat`.
        role: &'static str,
    },
    /// A server gets SIGTERM. A supervisor restarts it after it has exited.
    Stop {
        /// The node.
        node: NodeId,
    },
    /// A server gets SIGTERM while it truncates its log, or receives its leader's snapshot.
    StopWhileJoining {
        /// The node.
        node: NodeId,
    },
    /// A server's name lookups fail.
    NoDns {
        /// The node.
        node: NodeId,
    },
    /// A server has an outdated address for another node, so its new connections to that node get no answer.
    StaleDns {
        /// The node that connects.
        node: NodeId,
        /// The node whose address is outdated.
        target: NodeId,
    },
    /// For the other nodes, a node's name keeps its current address, even if the node gets a new one.
    CachedAddress {
        /// The node.
        node: NodeId,
    },
    /// A machine gets a new address, to which its name then resolves. Its connections break, and packets to the old
    /// address get no answer.
    NewAddress {
        /// The node.
        node: NodeId,
    },
    /// A member finds its tree corrupt in memory, if it writes a snapshot or synchronizes a learner during the fault.
    CorruptTree {
        /// The node.
        node: NodeId,
    },
    /// A file with durable data is damaged.
    Damage {
        /// The node.
        node: NodeId,
        /// What happens to which file.
        damage: Damage,
    },
    /// All servers lose power, and all or all but one lose their disks.
    Disaster {
        /// The number of servers.
        servers: usize,
        /// What the operator does.
        remedy: Remedy,
    },
    /// All packets from one set of nodes to another are dropped.
    OneWay {
        /// The senders.
        from: NodeSet,
        /// The receivers.
        to: NodeSet,
    },
    /// All packets between two sets of nodes are dropped. Nodes in neither set can reach both.
    Partition {
        /// One side.
        one: NodeSet,
        /// The other side.
        other: NodeSet,
    },
    /// Datagram loss increases.
    Loss {
        /// The additional loss, in percent.
        percent: usize,
    },
    /// One direction of a link is slow.
    SlowLink {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The additional latency.
        extra_us: Micros,
    },
    /// Each connection carries few bytes per second in one direction of a link.
    NarrowLink {
        /// The sender.
        from: NodeId,
        /// The receiver.
        to: NodeId,
        /// The time that a byte takes.
        byte_us: Micros,
    },
    /// All connections between two nodes are reset, usually in the middle of a frame.
    Break {
        /// One node.
        one: NodeId,
        /// The other node.
        other: NodeId,
    },
    /// A node's disk is slow.
    SlowDisk {
        /// The node.
        node: NodeId,
        /// The factor by which every operation's latency is multiplied.
        times: u64,
    },
    /// One sync fails, and the data that it should have made durable is lost.
    FailingSync {
        /// The node.
        node: NodeId,
        /// The number of syncs that succeed first.
        skip: usize,
    },
    /// One write fails.
    FailingWrite {
        /// The node.
        node: NodeId,
        /// The number of writes that succeed first.
        skip: usize,
    },
    /// The next call of one kind on one kind of file fails. Most calls go to the log, so the other disk faults rarely
    /// hit the calls on other files.
    FailingCall {
        /// The node.
        node: NodeId,
        /// The calls of which the next one fails.
        calls: Calls,
    },
    /// The first call of one kind fails after the node next starts to truncate its log, even in a later process.
    FailingTruncation {
        /// The node.
        node: NodeId,
        /// The calls of which the first one fails.
        calls: Calls,
    },
    /// A node's disk is full.
    FullDisk {
        /// The node.
        node: NodeId,
    },
    /// The wall clock jumps, and jumps back when the fault ends.
    WallJump {
        /// The node.
        node: NodeId,
        /// The size of the jump.
        by_ms: i64,
    },
    /// The monotonic clock runs fast or slow.
    Drift {
        /// The node.
        node: NodeId,
        /// The drift in parts per million.
        ppm: i64,
    },
    /// An operator does something with a member's files.
    Intervention {
        /// The node.
        node: NodeId,
        /// What the operator does.
        intervention: Intervention,
    },
    /// A member's configuration has no `server.` lines. That takes effect if the server starts meanwhile.
    LostList {
        /// The node.
        node: NodeId,
    },
    /// A server runs that does not belong to the ensemble.
    Outsider {
        /// Its machine, which is otherwise unused.
        node: NodeId,
        /// What it is.
        outsider: Outsider,
    },
    /// A member's name resolves to another machine.
    TakenAddress {
        /// The member.
        node: NodeId,
        /// The other machine.
        by: NodeId,
    },
}

impl Fault {
    /// Returns the crash of `node` that happens as soon as the fault begins.
    pub fn crash(node: NodeId, how: Crash) -> Fault {
        Self::Crash {
            node,
            how,
            when: CrashPoint::Now,
        }
    }

    /// Returns the partition that cuts `nodes` off from the other servers, but not from the clients.
    pub fn isolate(nodes: NodeSet, servers: usize) -> Fault {
        Self::Partition {
            one: nodes,
            other: first_nodes(servers) & !nodes,
        }
    }

    /// Returns whether the fault is a crash that wipes a disk.
    pub fn is_wipe(&self) -> bool {
        matches!(self, Self::Crash { how: Crash::Wiped, .. })
    }

    /// Returns whether the fault is a disaster that ends with a restore.
    pub fn is_restore(&self) -> bool {
        matches!(
            self,
            Self::Disaster {
                remedy: Remedy::Restore,
                ..
            }
        )
    }

    /// Returns the member that serves alone after this fault, if it is such a disaster.
    pub fn sole_survivor(&self) -> Option<NodeId> {
        match self {
            Self::Disaster {
                remedy: Remedy::RecoverAlone { survivor },
                ..
            } => Some(*survivor),
            _ => None,
        }
    }

    /// Returns the nodes whose disks the fault makes fail.
    pub fn failing_disks(&self) -> NodeSet {
        match self {
            Self::FailingSync { node, .. }
            | Self::FailingWrite { node, .. }
            | Self::FailingCall { node, .. }
            | Self::FailingTruncation { node, .. }
            | Self::FullDisk { node } => only(*node),
            Self::OnLeader {
                servers,
                fault: LeaderFault::FailingTruncation(_),
            } => first_nodes(*servers),
            _ => 0,
        }
    }

    /// Returns whether the fault is instantaneous, so that its end time is irrelevant.
    pub fn is_instant(&self) -> bool {
        matches!(
            self,
            Self::Break { .. }
                | Self::Stop { .. }
                | Self::Damage { .. }
                | Self::NewAddress { .. }
                | Self::Intervention { .. }
        )
    }
}

/// A fault with its start and end time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedFault {
    /// The start time.
    pub begin: Micros,
    /// The end time.
    pub end: Micros,
    /// The fault.
    pub fault: Fault,
}

impl PlannedFault {
    /// Plans `fault` for the time from `begin` to `end`.
    pub fn new(begin: Micros, end: Micros, fault: Fault) -> Self {
        Self { begin, end, fault }
    }
}

impl fmt::Display for PlannedFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |at: Micros| format!("{}.{:03}", at / MILLI, at % MILLI);
        write!(f, "{:>10} .. {:>10}  {}", ms(self.begin), ms(self.end), self.fault)
    }
}

/// All faults of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultPlan {
    /// The faults, ordered by start time.
    pub faults: Vec<PlannedFault>,
    /// The time by which all faults have ended.
    pub quiet_from: Micros,
}

impl FaultPlan {
    /// Creates a plan of `faults`, which may be in any order, and which all end by `quiet_from`.
    pub fn new(mut faults: Vec<PlannedFault>, quiet_from: Micros) -> Self {
        faults.sort_by_key(|planned| planned.begin);
        Self { faults, quiet_from }
    }

    /// Adds `fault` for the time from `begin` to `end`, after all other faults. `quiet_from` is unchanged.
    pub fn add(&mut self, begin: Micros, end: Micros, fault: Fault) {
        self.faults.push(PlannedFault::new(begin, end, fault));
    }

    /// Adds the faults of `next`, which begins when all faults of this plan have been over for `pause`.
    pub fn append(&mut self, pause: Micros, next: FaultPlan) {
        let start = self.quiet_from + pause;
        for planned in next.faults {
            self.add(start + planned.begin, start + planned.end, planned.fault);
        }
        self.quiet_from = start + next.quiet_from;
    }

    /// Returns a copy of the plan without the fault at `index`. `quiet_from` is unchanged.
    #[must_use]
    pub fn without(&self, index: usize) -> Self {
        let mut plan = self.clone();
        plan.faults.remove(index);
        plan
    }
}

impl fmt::Display for FaultPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for planned in &self.faults {
            writeln!(f, "{planned}")?;
        }
        Ok(())
    }
}
