//! Limits on client load: memory, sessions, throttles, large requests, container cleanup and the allowed four-letter
//! commands.

/// The limits that a reload can change, and that are `auto` by default. In each field `None` is `auto`, and 0 means no
/// limit. [`Limits`](crate::auto_limits::Limits) resolves them for a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LimitSettings {
    /// `ringkeeper.dataMemoryMb`: the limit for one copy of the tree, in bytes.
    pub data_bytes: Option<u64>,
    /// `ringkeeper.watchMemoryMb`: the limit for all watches, in MiB.
    pub(crate) watch_mib: Option<u64>,
    /// `ringkeeper.maxSessions`.
    pub(crate) sessions: Option<u64>,
    /// `ringkeeper.maxEphemeralsPerSession`.
    pub(crate) ephemerals: Option<u64>,
}

/// The limits of one multiRead. `None` (0 or less, the default) means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MultiReadLimits {
    /// `multiRead.maxOps`: the number of reads.
    pub reads: Option<u64>,
    /// `multiRead.maxResponseBytes`: the total length of the data and the child names.
    pub bytes: Option<u64>,
}

/// The cleanup of container and TTL znodes. In ZooKeeper these are JVM properties without a prefix, so only `-D` sets
/// them.
#[derive(Clone, Debug, PartialEq)]
pub struct Containers {
    /// `-Dznode.container.checkIntervalMs`: the interval between cleanup rounds, in ms. Default 60,000; at least 1.
    pub check_interval_ms: u32,
    /// `-Dznode.container.maxPerMinute`: the maximum deletions per minute, so that cleanup does not starve clients.
    /// Default 10,000; at least 1.
    pub max_per_minute: u32,
    /// `-Dznode.container.maxNeverUsedIntervalMs`: a container that never had a child is deleted after this time, in
    /// ms. With `None` (0, the default) it is kept.
    pub never_used_interval_ms: Option<u64>,
}

/// A limit on the requests in the pipeline. Disabled by default.
#[derive(Clone, Debug, PartialEq)]
pub struct RequestThrottle {
    /// `request_throttle_max_requests`: the maximum number of requests in the pipeline. `None` (0, the default) means
    /// no limit.
    pub max_requests: Option<u32>,
    /// `request_throttle_drop_stale`: requests that became stale while they waited are dropped. Default true.
    pub drop_stale: bool,
    /// `request_stale_latency_check`: a request older than its session's timeout is stale. Default false.
    pub stale_latency_check: bool,
    /// `request_throttler.shutdownTimeout`: how long a shutdown waits for requests in flight, in ms. Default 10,000.
    pub shutdown_timeout_ms: u32,
    /// `throttled_op_wait_time`: a request that has waited longer than this fails with THROTTLEDOP and is not executed,
    /// in ms. `None` (0, the default) means no limit.
    pub op_wait_time_ms: Option<u32>,
}

/// A limit on the memory of large requests in flight. Disabled by default.
#[derive(Clone, Debug, PartialEq)]
pub struct LargeRequests {
    /// `largeRequestThreshold`: a request above this size in bytes counts as large. `None` (-1, the default) disables
    /// the check.
    pub threshold_bytes: Option<u32>,
    /// `largeRequestMaxBytes`: the maximum total size of the large requests in flight. A connection is closed if its
    /// request would exceed that total. Default 104,857,600 (100 MiB).
    pub max_bytes: u32,
}

/// A token bucket on ConnectRequests, with random early drop (ZooKeeper's BlueThrottle). Off by default.
#[derive(Clone, Debug, PartialEq)]
pub struct ConnectionThrottle {
    /// `connection_throttle_tokens`: the size of the bucket. `None` (0, the default) disables throttling.
    pub tokens: Option<u32>,
    /// `connection_throttle_fill_time`: the interval between refills, in ms. Default 1; at least 1.
    pub fill_time_ms: u32,
    /// `connection_throttle_fill_count`: the tokens added per refill. Default 1.
    pub fill_count: u32,
    /// `connection_throttle_freeze_time`: the interval between changes of the drop probability, in ms. `None` (-1, the
    /// default) disables random dropping, so only the bucket applies.
    pub freeze_time_ms: Option<u32>,
    /// `connection_throttle_drop_increase`: added to the drop probability when the bucket is empty. 0 to 1, default
    /// 0.02.
    pub drop_increase: f64,
    /// `connection_throttle_drop_decrease`: subtracted from the drop probability when the bucket has spare tokens. 0 to
    /// 1, default 0.002.
    pub drop_decrease: f64,
    /// `connection_throttle_decrease_ratio`: the bucket has spare tokens when it is fuller than this fraction. 0 to 1,
    /// default 0.
    pub decrease_ratio: f64,
    /// `connection_throttle_weight_enabled`: a handshake costs the weights below instead of 1. Default false.
    pub weight_enabled: bool,
    /// `connection_throttle_global_session_weight`: the token cost of a new global session. Default 3; at least 1.
    pub global_session_weight: u32,
    /// `connection_throttle_local_session_weight`: the token cost of a new local session. Default 1; at least 1.
    pub local_session_weight: u32,
    /// `connection_throttle_renew_session_weight`: the token cost of resuming a session. Default 2; at least 1.
    pub renew_session_weight: u32,
}

/// The allowed four-letter commands. `srvr` is always allowed, and `isro` is allowed when read-only mode is enabled.
#[derive(Clone, Debug, PartialEq)]
pub enum Whitelist {
    /// All commands (`*`).
    All,
    /// These commands and `srvr`.
    Only(Vec<Box<str>>),
}

impl Whitelist {
    /// Returns whether `command` is allowed.
    pub fn allows(&self, command: &str) -> bool {
        match self {
            Whitelist::All => true,
            Whitelist::Only(commands) => command == "srvr" || commands.iter().any(|allowed| **allowed == *command),
        }
    }
}
