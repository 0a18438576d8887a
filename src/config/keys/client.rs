//! Keys for serving clients.

use super::Scope::{Jvm, Property, PropertyOrBare};
use super::tls::FOR_CLIENTS;
use super::{I32_MAX, Key, RELOADED, ValueKind, from_minus_one, int, key, natural, positive, unset};

const NO_NIO: &str = "Ringkeeper serves connections with io_uring instead of Java NIO or Netty";
const NO_NETTY: &str = "Ringkeeper does not use Netty";
const NO_CACHE: &str = "Ringkeeper has no response cache; it encodes replies directly from the tree";
const ONE_MANAGER: &str = "Ringkeeper has a single watch table implementation, which needs no background cleanup";
const NO_STALL: &str = "throttled requests resume as soon as there is capacity, without polling";
const UNREAD: &str =
    "throttled requests stay unread in the socket, so a closed connection is detected only after they are read";
const NO_PATH_STATS: &str = "per-path request statistics are not implemented yet";
const PROBABILITY: ValueKind = ValueKind::Decimal { min: 0.0, max: 1.0 };

pub(super) const KEYS: &[Key] = &[
    key("4lw.commands.whitelist", Property, ValueKind::Text, "srvr"),
    key("maxCnxns", Property, ValueKind::Raised { floor: 0, max: I32_MAX, unit: "connections; 0 means no limit" }, "0"),
    key("globalOutstandingLimit", Property, positive("requests"), "1000"),
    key("clientTcpKeepAlive", Property, ValueKind::Bool, "false"),
    key("nio.sessionlessCnxnTimeout", Property, positive("ms"), "10000"),
    key("jute.maxbuffer", Jvm, positive("bytes"), "1048575"),
    key("jute.maxbuffer.extrasize", Property, natural("bytes"), "1048575").among_members(),
    key("readonlymode.enabled", PropertyOrBare, ValueKind::Bool, "false"),
    key("znode.container.checkIntervalMs", Jvm, positive("ms"), "60000"),
    key("znode.container.maxPerMinute", Jvm, positive("znodes per minute"), "10000"),
    key("znode.container.maxNeverUsedIntervalMs", Jvm, int(0, i64::MAX, "ms; 0 keeps unused containers forever"), "0"),
    key("request_throttle_max_requests", Property, natural("requests; 0 means no limit"), "0"),
    key("request_throttle_stall_time", Property, positive("ms"), "100").never(NO_STALL),
    key("request_throttle_drop_stale", Property, ValueKind::Bool, "true"),
    key("request_stale_connection_check", Property, ValueKind::Bool, "true").never(UNREAD),
    key("request_stale_latency_check", Property, ValueKind::Bool, "false"),
    key("request_throttler.shutdownTimeout", Property, natural("ms"), "10000"),
    key("throttled_op_wait_time", Property, natural("ms; 0 means no limit"), "0"),
    key("largeRequestThreshold", Property, from_minus_one("bytes; -1 disables the check"), "-1"),
    key("largeRequestMaxBytes", Property, positive("bytes"), "104857600"),
    key("connection_throttle_tokens", Property, natural("tokens; 0 disables connection throttling"), "0"),
    key("connection_throttle_fill_time", Property, positive("ms"), "1"),
    key("connection_throttle_fill_count", Property, positive("tokens"), "1"),
    key("connection_throttle_freeze_time", Property, from_minus_one("ms; -1 disables random dropping"), "-1"),
    key("connection_throttle_drop_increase", Property, PROBABILITY, "0.02"),
    key("connection_throttle_drop_decrease", Property, PROBABILITY, "0.002"),
    key("connection_throttle_decrease_ratio", Property, PROBABILITY, "0"),
    key("connection_throttle_weight_enabled", Property, ValueKind::Bool, "false"),
    key("connection_throttle_global_session_weight", Property, positive("tokens"), "3"),
    key("connection_throttle_local_session_weight", Property, positive("tokens"), "1"),
    key("connection_throttle_renew_session_weight", Property, positive("tokens"), "2"),
    key("extendedTypesEnabled", Property, ValueKind::Bool, "false"),
    key("emulate353TTLNodes", Property, ValueKind::Bool, "false"),
    key("enforceQuota", Property, ValueKind::Bool, "false"),
    unset("serverCnxnFactory", Property, ValueKind::Text).never(NO_NIO),
    unset("nio.numSelectorThreads", Property, natural("threads")).never(NO_NIO),
    unset("nio.numWorkerThreads", Property, natural("threads")).never(NO_NIO),
    key("nio.directBufferBytes", Property, natural("bytes"), "65536").never(NO_NIO),
    key("nio.shutdownTimeout", Property, natural("ms"), "5000").never(NO_NIO),
    key("netty.advancedFlowControl.enabled", Property, ValueKind::Bool, "false").never(NO_NETTY),
    key("netty.server.outstandingHandshake.limit", Property, from_minus_one("handshakes; -1 means no limit"), "-1")
        .with(FOR_CLIENTS),
    key("netty.server.earlyDropSecureConnectionHandshakes", Property, ValueKind::Bool, "false").with(FOR_CLIENTS),
    key("client.portUnification", Property, ValueKind::Bool, "false"),
    key("client.certReload", Property, ValueKind::Bool, "false").never(RELOADED),
    key("intBufferStartingSizeBytes", Property, natural("bytes"), "1024")
        .never("Ringkeeper's buffers grow automatically as needed"),
    key("maxResponseCacheSize", Property, from_minus_one("entries"), "400").never(NO_CACHE),
    key("maxGetChildrenResponseCacheSize", Property, from_minus_one("entries"), "400").never(NO_CACHE),
    unset("watchManagerName", Property, ValueKind::Text).never(ONE_MANAGER),
    key("watcherCleanThreshold", Property, natural("watchers"), "1000").never(ONE_MANAGER),
    key("watcherCleanIntervalInSeconds", Property, natural("s"), "600").never(ONE_MANAGER),
    key("watcherCleanThreadsNum", Property, natural("threads"), "2").never(ONE_MANAGER),
    key("maxInProcessingDeadWatchers", Property, from_minus_one("watchers"), "-1").never(ONE_MANAGER),
    key("bitHashCacheSize", Property, natural("entries"), "10").never(ONE_MANAGER),
    key("pathStats.enabled", Property, ValueKind::Bool, "false").not_yet(NO_PATH_STATS),
    key("pathStats.slotCapacity", Property, natural("requests"), "60").not_yet(NO_PATH_STATS),
    key("pathStats.slotDuration", Property, natural("s"), "15").not_yet(NO_PATH_STATS),
    key("pathStats.maxDepth", Property, natural("levels"), "6").not_yet(NO_PATH_STATS),
    key("pathStats.sampleRate", Property, PROBABILITY, "0.1").not_yet(NO_PATH_STATS),
    key("pathStats.initialDelay", Property, natural("s"), "5").not_yet(NO_PATH_STATS),
    key("pathStats.delay", Property, natural("s"), "5").not_yet(NO_PATH_STATS),
    key("pathStats.topPathMax", Property, natural("paths"), "20").not_yet(NO_PATH_STATS),
];
