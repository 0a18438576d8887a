//! What the settings and the faults of a run allow.

use std::rc::Rc;

use super::members::MemberList;
use crate::faults::{Fault, FaultPlan};
use crate::model::limits::Limits;
use crate::model::request::Dialect;
use crate::network::{NodeId, NodeSet, first_nodes};
use crate::schedule::Micros;

/// The facts about a run that do not change.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// The number of servers, which are the first nodes.
    pub servers: usize,
    /// The machines of the servers that do not belong to the ensemble.
    pub outsiders: NodeSet,
    /// The first member list, or the list with which a survivor serves alone.
    pub members: Rc<MemberList>,
    /// Whether the only server runs without a member list.
    pub is_standalone: bool,
    /// Whether clients may change the member list.
    pub is_dynamic: bool,
    /// Whether `forceSync=no` lets the members acknowledge transactions that are not on their disks yet.
    pub commits_unsynced: bool,
    /// Whether a script injects the faults and sends the requests. Only the checks of replication apply then.
    pub is_scripted: bool,
    /// `ringkeeper.bootstrapNeedsAll`.
    pub bootstrap_needs_all: bool,
    /// Whether the run has no fault of any kind, and no slow network.
    pub is_calm: bool,
    /// Whether there are proxies.
    pub has_proxies: bool,
    /// Whether the proxies must hide every fault, so that no client loses its connection or waits for long.
    pub is_seamless: bool,
    /// Whether the faults are so short that no client may lose its connection, or wait until it gives up.
    pub keeps_all_connections: bool,
    /// Whether the faults stay until the fault phase ends, and leave a quorum that must serve.
    pub has_lasting_faults: bool,
    /// Whether the servers get more work than they can do in time.
    pub is_overloaded: bool,
    /// Whether snapshots and other sliced work take long.
    pub has_slow_work: bool,
    /// The faults.
    pub plan: FaultPlan,
    /// The longest time that a packet takes without a fault.
    pub latency_max: Micros,
    /// What servers offer their clients.
    pub service: ServiceSettings,
    /// The intervals and timeouts of the servers.
    pub timing: Timing,
    /// `snapCount`.
    pub snap_count: usize,
    /// The size of a log segment.
    pub segment_bytes: u64,
}

/// The settings that clients can observe.
#[derive(Clone, Copy, Debug, Default)]
pub struct ServiceSettings {
    /// The limits on requests.
    pub limits: Limits,
    /// `skipACL`.
    pub skips_acl: bool,
    /// `localSessionsEnabled`.
    pub has_local_sessions: bool,
    /// `readonlymode.enabled`.
    pub has_read_only_mode: bool,
    /// `ringkeeper.keeperExtensions`.
    pub offered: Dialect,
    /// `jute.maxbuffer`.
    pub request_len_max: usize,
    /// `maxClientCnxns`.
    pub connections_per_client: Option<u64>,
    /// `maxCnxns`.
    pub connections: Option<u64>,
    /// `ringkeeper.maxSessions`.
    pub sessions: Option<u64>,
    /// `ringkeeper.watchMemoryMb`, in bytes.
    pub watch_bytes: Option<usize>,
}

/// The settings that are times.
#[derive(Clone, Copy, Debug, Default)]
pub struct Timing {
    /// `tickTime`.
    pub tick: Micros,
    /// `syncLimit`.
    pub sync_limit: Micros,
    /// `ringkeeper.heartbeatMs`.
    pub heartbeat: Micros,
    /// `ringkeeper.suspectAfterMs`.
    pub suspect_after: Micros,
    /// `nio.sessionlessCnxnTimeout`.
    pub handshake_timeout: Micros,
    /// `znode.container.checkIntervalMs`.
    pub reap_interval: Micros,
    /// `znode.container.maxNeverUsedIntervalMs`, unless containers that never had a child stay.
    pub unused_container: Option<Micros>,
    /// `ringkeeper.scrub.pauseMs`, unless the scrubber is off.
    pub scrub_pause: Option<Micros>,
}

impl Rules {
    /// Returns the longest time that `count` round trips take without a fault.
    pub fn round_trips(&self, count: u64) -> Micros {
        count * 2 * self.latency_max
    }

    /// Returns the set of all servers.
    pub fn all_servers(&self) -> NodeSet {
        first_nodes(self.servers)
    }

    /// Returns whether the run damages the files of `server` at any time.
    pub fn damages_files_of(&self, server: NodeId) -> bool {
        self.plan
            .has(|fault| matches!(fault, Fault::Damage { node, .. } if *node == server))
    }

    /// Returns whether the clock of any node drifts during the run.
    pub fn has_clock_drift(&self) -> bool {
        self.plan.has(|fault| matches!(fault, Fault::Drift { .. }))
    }
}
