//! The interface through which a node observes and affects the world during its turn.

use support::random::Random;

use super::{Node, NodeId};
use crate::disk::SimDisk;
use crate::faults::{Fault, Remedy};
use crate::network::Subnet;
use crate::schedule::Micros;
use crate::stream::{StreamId, Streams};

/// One output of a node's turn.
pub(super) enum Output<N: Node> {
    Timer {
        delay: Micros,
        token: u64,
    },
    Datagram {
        to: NodeId,
        message: N::Datagram,
    },
    Listen {
        port: u16,
    },
    StopListening {
        port: u16,
    },
    Dial {
        conn: StreamId,
        to: NodeId,
        port: u16,
        timeout: Micros,
    },
    Send {
        conn: StreamId,
        bytes: Vec<u8>,
    },
    Delay {
        conn: StreamId,
        delay: Micros,
    },
    ShutDown {
        conn: StreamId,
    },
    Close {
        conn: StreamId,
    },
    Abort {
        conn: StreamId,
    },
    Report(N::Report),
    CriticalUpdate(Update),
    Note(String),
    Exit {
        why: String,
    },
}

/// A disk update that must be crash-safe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// The truncation of a log.
    Truncation,
    /// Any other.
    Other,
}

/// A node's clocks, random number generator, disk and output queue.
pub struct Context<'a, N: Node> {
    pub(super) id: NodeId,
    pub(super) world_time: Micros,
    pub(super) steady: Micros,
    pub(super) wall_ms: i64,
    pub(super) random: &'a mut Random,
    pub(super) disk: &'a SimDisk,
    pub(super) streams: &'a Streams,
    pub(super) subnets: &'a [Subnet],
    pub(super) outputs: &'a mut Vec<Output<N>>,
    pub(super) remedy: &'a mut Option<Remedy>,
    pub(super) faults: &'a [Fault],
    pub(super) wants_notes: bool,
    pub(super) is_quiet: bool,
    /// When the planned faults begin, in order.
    pub(super) fault_times: &'a [Micros],
    /// The number of connections dialed in this turn.
    pub(super) dialed: u64,
}

impl<N: Node> Context<'_, N> {
    /// Returns this node's id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Returns the simulator's own time, which is the same for all nodes. Only workloads may use it.
    pub fn world_time(&self) -> Micros {
        self.world_time
    }

    /// Returns this machine's monotonic clock, in microseconds since boot.
    pub fn steady(&self) -> Micros {
        self.steady
    }

    /// Returns this machine's wall clock, in milliseconds since 1970. It may jump.
    pub fn wall_ms(&self) -> i64 {
        self.wall_ms
    }

    /// Returns this node's random number generator.
    pub fn random(&mut self) -> &mut Random {
        self.random
    }

    /// Returns this machine's disk. Await its operations in tasks, and run the tasks on `Event::Disk`.
    pub fn disk(&self) -> &SimDisk {
        self.disk
    }

    /// Returns what the operator does on this machine before its server starts, once after each disaster.
    pub fn take_remedy(&mut self) -> Option<Remedy> {
        self.remedy.take()
    }

    /// Returns the active faults that the process on this machine has to simulate. Some decide how it starts.
    pub fn faults(&self) -> &[Fault] {
        self.faults
    }

    /// Sets a timer that fires after `delay` on this machine's monotonic clock, unless the process ends first.
    pub fn timer(&mut self, delay: Micros, token: u64) {
        self.outputs.push(Output::Timer { delay, token });
    }

    /// Sends a datagram, which may be lost, delayed, duplicated or reordered. One sent to the node itself is only
    /// delayed.
    pub fn datagram(&mut self, to: NodeId, message: N::Datagram) {
        self.outputs.push(Output::Datagram { to, message });
    }

    /// Starts to accept connections on `port`.
    pub fn listen(&mut self, port: u16) {
        self.outputs.push(Output::Listen { port });
    }

    /// Refuses further connections on `port`.
    pub fn stop_listening(&mut self, port: u16) {
        self.outputs.push(Output::StopListening { port });
    }

    /// Starts to connect. `Opened` or `Closed` follows within `timeout`.
    pub fn dial(&mut self, to: NodeId, port: u16, timeout: Micros) -> StreamId {
        let conn = StreamId(self.streams.next_conn().0 + self.dialed);
        self.dialed += 1;
        self.outputs.push(Output::Dial {
            conn,
            to,
            port,
            timeout,
        });
        conn
    }

    /// Sends bytes on an open connection. They are discarded if the connection has ended.
    pub fn send(&mut self, conn: StreamId, bytes: Vec<u8>) {
        self.outputs.push(Output::Send { conn, bytes });
    }

    /// Keeps the bytes that are sent next on a connection from arriving within `delay`, as a lost packet does.
    pub fn delay(&mut self, conn: StreamId, delay: Micros) {
        self.outputs.push(Output::Delay { conn, delay });
    }

    /// Returns the number of bytes that were sent in earlier turns and have not arrived.
    pub fn unsent_len(&self, conn: StreamId) -> usize {
        self.streams.unsent_len(self.id, conn)
    }

    /// Returns the subnet of each machine, which is part of its address.
    pub fn subnets(&self) -> &[Subnet] {
        self.subnets
    }

    /// Ends this direction of a connection after the data already sent. The other direction stays open.
    pub fn shut_down(&mut self, conn: StreamId) {
        self.outputs.push(Output::ShutDown { conn });
    }

    /// Closes a connection after the data already sent.
    pub fn close(&mut self, conn: StreamId) {
        self.outputs.push(Output::Close { conn });
    }

    /// Resets a connection. Data in flight is lost.
    pub fn abort(&mut self, conn: StreamId) {
        self.outputs.push(Output::Abort { conn });
    }

    /// Sends a report to the checker.
    pub fn report(&mut self, report: N::Report) {
        self.outputs.push(Output::Report(report));
    }

    /// Marks the start of a disk update that must be crash-safe. Aimed crashes target these updates.
    pub fn begin_critical_update(&mut self, update: Update) {
        self.outputs.push(Output::CriticalUpdate(update));
    }

    /// Returns whether notes are recorded in the trace.
    pub fn wants_notes(&self) -> bool {
        self.wants_notes
    }

    /// Returns whether all planned faults have ended. Only workloads may use this, to decide when to stop.
    pub fn is_quiet(&self) -> bool {
        self.is_quiet
    }

    /// Returns the time until the next planned fault begins. Only workloads may use this, to have requests in flight
    /// then.
    pub fn time_to_next_fault(&self) -> Option<Micros> {
        let next = self.fault_times.partition_point(|at| *at <= self.world_time);
        self.fault_times.get(next).map(|at| at - self.world_time)
    }

    /// Returns the time since the last planned fault began. Only code that injects additional, unplanned faults may use
    /// this.
    pub fn time_since_last_fault(&self) -> Option<Micros> {
        let begun = self.fault_times.partition_point(|at| *at <= self.world_time);
        self.fault_times[..begun].last().map(|at| self.world_time - at)
    }

    /// Adds a line to the trace. `line` is called only if notes are recorded.
    pub fn note(&mut self, line: impl FnOnce() -> String) {
        if self.wants_notes {
            self.outputs.push(Output::Note(line()));
        }
    }

    /// Exits the process after this turn. A supervisor restarts it about a second later.
    pub fn exit(&mut self, why: impl Into<String>) {
        self.outputs.push(Output::Exit { why: why.into() });
    }
}
