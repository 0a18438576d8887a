//! Keys for serving clients.

use super::Scope::{Jvm, Property, PropertyOrBare};
use super::tls::FOR_CLIENTS;
use super::{
    I32_MAX, I32_MIN, Key, RELOADED, ValueKind, from_minus_one, int, key, natural, positive, raised_to, unset,
};

// The reasons why settings have no effect.
const NO_NIO: &str = "Ringkeeper serves connections with its own event loop instead of Java NIO or Netty";
const NO_NETTY: &str = "Ringkeeper does not use Netty";
const NO_CACHE: &str = "Ringkeeper has no response cache; it encodes replies directly from the tree";
const ONE_MANAGER: &str = "Ringkeeper has a single watch table implementation, which needs no background cleanup";
const NO_STALL: &str = "throttled requests resume as soon as there is capacity, without polling";
const UNREAD: &str =
    "throttled requests stay unread in the socket, so a closed connection is detected only after they are read";
const NO_PATH_STATS: &str = "per-path request statistics are not implemented yet";

const PROBABILITY: ValueKind = ValueKind::Decimal { min: 0.0, max: 1.0 };

pub(super) const KEYS: &[Key] = &[
    key("4lw.commands.whitelist", Property, ValueKind::Text, "srvr")
        .about("The comma-separated four-letter commands that are allowed besides `srvr`, or `*` for all."),
    key("maxCnxns", Property, raised_to(0, "connections; 0 means no limit"), "0")
        .about("The maximum total number of client connections."),
    key("globalOutstandingLimit", Property, positive("requests"), "1000")
        .about("Above this many requests in the pipeline, connections that have one outstanding wait their turn."),
    key("clientTcpKeepAlive", Property, ValueKind::Bool, "false").about("Enables TCP keepalive on client connections."),
    key("nio.sessionlessCnxnTimeout", Property, positive("ms"), "10000")
        .about("How long a connection may stay open without requesting a session."),
    key("jute.maxbuffer", Jvm, positive("bytes"), "1048575")
        .about("The longest frame that a client may send, which limits the size of a znode's data."),
    key("jute.maxbuffer.extrasize", Property, natural("bytes"), "1048575")
        .among_members()
        .about("How far a packet between members may exceed `jute.maxbuffer`; if not set, by that limit again."),
    key("readonlymode.enabled", PropertyOrBare, ValueKind::Bool, "false")
        .about("Lets a member that has no leader serve read-only clients."),
    key("znode.container.checkIntervalMs", Jvm, positive("ms"), "60000")
        .about("The interval between cleanups of empty container znodes and expired TTL znodes."),
    key(
        "znode.container.maxPerMinute",
        Jvm,
        positive("znodes per minute"),
        "10000",
    )
    .about("The maximum rate at which container and TTL znodes are deleted."),
    key(
        "znode.container.maxNeverUsedIntervalMs",
        Jvm,
        int(0, i64::MAX, "ms; 0 keeps unused containers forever"),
        "0",
    )
    .about("How long a container znode that never had a child is kept."),
    key(
        "request_throttle_max_requests",
        Property,
        natural("requests; 0 means no limit"),
        "0",
    )
    .about("The maximum number of requests in the pipeline."),
    key("request_throttle_stall_time", Property, positive("ms"), "100")
        .never(NO_STALL)
        .about("How long a throttled request waits before the limit is checked again."),
    key("request_throttle_drop_stale", Property, ValueKind::Bool, "true")
        .about("Drops requests that became stale while they were throttled."),
    key("request_stale_connection_check", Property, ValueKind::Bool, "true")
        .never(UNREAD)
        .about("Treats a request as stale if its connection has closed."),
    key("request_stale_latency_check", Property, ValueKind::Bool, "false")
        .about("Treats a request as stale if it is older than its session's timeout."),
    key("request_throttler.shutdownTimeout", Property, natural("ms"), "10000")
        .about("How long a shutdown waits for requests in flight."),
    key("throttled_op_wait_time", Property, natural("ms; 0 means no limit"), "0")
        .about("How long a request may wait before it fails with THROTTLEDOP without being executed."),
    key(
        "largeRequestThreshold",
        Property,
        from_minus_one("bytes; -1 disables the check"),
        "-1",
    )
    .about("The size above which a request counts towards `largeRequestMaxBytes`."),
    key("largeRequestMaxBytes", Property, positive("bytes"), "104857600")
        .about("The maximum total size of large requests in flight; a connection that exceeds it is closed."),
    key(
        "multiRead.maxOps",
        Property,
        int(I32_MIN, I32_MAX, "0 or less means no limit"),
        "0",
    )
    .about("The most reads in a multiRead; more fail with BADARGUMENTS. In ZooKeeper 3.9.7 the default is 1000."),
    key(
        "multiRead.maxResponseBytes",
        Property,
        int(i64::MIN, i64::MAX, "bytes; 0 or less means no limit"),
        "0",
    )
    .about("The most bytes of data and child names that a multiRead returns; more fail with BADARGUMENTS."),
    key(
        "connection_throttle_tokens",
        Property,
        natural("tokens; 0 disables connection throttling"),
        "0",
    )
    .about("The size of the token bucket that limits the rate of session handshakes."),
    key("connection_throttle_fill_time", Property, positive("ms"), "1")
        .about("The interval between refills of the token bucket."),
    key("connection_throttle_fill_count", Property, positive("tokens"), "1")
        .about("The number of tokens added by each refill."),
    key(
        "connection_throttle_freeze_time",
        Property,
        from_minus_one("ms; -1 disables random dropping"),
        "-1",
    )
    .about("The interval between changes of the probability that a handshake is dropped."),
    key("connection_throttle_drop_increase", Property, PROBABILITY, "0.02")
        .about("How much the drop probability rises when the token bucket is empty."),
    key("connection_throttle_drop_decrease", Property, PROBABILITY, "0.002")
        .about("How much the drop probability falls when the token bucket has spare tokens."),
    key("connection_throttle_decrease_ratio", Property, PROBABILITY, "0")
        .about("The token bucket has spare tokens when it is fuller than this fraction."),
    key("connection_throttle_weight_enabled", Property, ValueKind::Bool, "false")
        .about("Charges a handshake the weight of its kind of session instead of one token."),
    key(
        "connection_throttle_global_session_weight",
        Property,
        positive("tokens"),
        "3",
    )
    .about("The cost of a new global session, if weights are enabled."),
    key(
        "connection_throttle_local_session_weight",
        Property,
        positive("tokens"),
        "1",
    )
    .about("The cost of a new local session, if weights are enabled."),
    key(
        "connection_throttle_renew_session_weight",
        Property,
        positive("tokens"),
        "2",
    )
    .about("The cost of resuming a session, if weights are enabled."),
    key("extendedTypesEnabled", Property, ValueKind::Bool, "false").about("Allows TTL znodes."),
    key("emulate353TTLNodes", Property, ValueKind::Bool, "false")
        .about("Also recognizes TTL znodes in the encoding of ZooKeeper 3.5.3."),
    key("enforceQuota", Property, ValueKind::Bool, "false")
        .about("Fails a write that exceeds a hard quota with QUOTAEXCEEDED, instead of only logging a warning."),
    unset("serverCnxnFactory", Property, ValueKind::Text)
        .never(NO_NIO)
        .about("The Java class that handles client connections."),
    unset("nio.numSelectorThreads", Property, natural("threads"))
        .never(NO_NIO)
        .about("The number of NIO selector threads."),
    unset("nio.numWorkerThreads", Property, natural("threads"))
        .never(NO_NIO)
        .about("The number of NIO worker threads."),
    key("nio.directBufferBytes", Property, natural("bytes"), "65536")
        .never(NO_NIO)
        .about("The size of each NIO thread's output buffer."),
    key("nio.shutdownTimeout", Property, natural("ms"), "5000")
        .never(NO_NIO)
        .about("How long a shutdown waits for the NIO worker threads."),
    key("netty.advancedFlowControl.enabled", Property, ValueKind::Bool, "false")
        .never(NO_NETTY)
        .about("Enables Netty's finer flow control for client connections."),
    key(
        "netty.server.outstandingHandshake.limit",
        Property,
        from_minus_one("handshakes; -1 means no limit"),
        "-1",
    )
    .with(FOR_CLIENTS)
    .about("The maximum number of concurrent TLS handshakes; further connections are closed."),
    key(
        "netty.server.earlyDropSecureConnectionHandshakes",
        Property,
        ValueKind::Bool,
        "false",
    )
    .with(FOR_CLIENTS)
    .about("Closes TLS connections before the handshake while the server is not serving clients."),
    key("client.portUnification", Property, ValueKind::Bool, "false").about("Also accepts TLS on `clientPort`."),
    key("client.certReload", Property, ValueKind::Bool, "false")
        .never(RELOADED)
        .about("Reloads the client port's key store and trust store when they change."),
    key("intBufferStartingSizeBytes", Property, natural("bytes"), "1024")
        .never("Ringkeeper's buffers grow automatically as needed")
        .about("The initial size of serialization buffers."),
    key("maxResponseCacheSize", Property, from_minus_one("entries"), "400")
        .never(NO_CACHE)
        .about("The size of the cache of getData responses."),
    key(
        "maxGetChildrenResponseCacheSize",
        Property,
        from_minus_one("entries"),
        "400",
    )
    .never(NO_CACHE)
    .about("The size of the cache of getChildren responses."),
    unset("watchManagerName", Property, ValueKind::Text)
        .never(ONE_MANAGER)
        .about("The Java class that stores watches."),
    key("watcherCleanThreshold", Property, natural("watchers"), "1000")
        .never(ONE_MANAGER)
        .about("The number of closed watchers that starts a cleanup."),
    key("watcherCleanIntervalInSeconds", Property, natural("s"), "600")
        .never(ONE_MANAGER)
        .about("The interval between cleanups of closed watchers."),
    key("watcherCleanThreadsNum", Property, natural("threads"), "2")
        .never(ONE_MANAGER)
        .about("The number of threads that clean up closed watchers."),
    key(
        "maxInProcessingDeadWatchers",
        Property,
        from_minus_one("watchers"),
        "-1",
    )
    .never(ONE_MANAGER)
    .about("The maximum number of closed watchers that wait for cleanup."),
    key("bitHashCacheSize", Property, natural("entries"), "10")
        .never(ONE_MANAGER)
        .about("The cache size of the bit sets that store watchers."),
    key("pathStats.enabled", Property, ValueKind::Bool, "false")
        .not_yet(NO_PATH_STATS)
        .about("Collects request statistics by path."),
    key("pathStats.slotCapacity", Property, natural("requests"), "60")
        .not_yet(NO_PATH_STATS)
        .about("The capacity of the history of path statistics."),
    key("pathStats.slotDuration", Property, natural("s"), "15")
        .not_yet(NO_PATH_STATS)
        .about("The length of one time slot of path statistics."),
    key("pathStats.maxDepth", Property, natural("levels"), "6")
        .not_yet(NO_PATH_STATS)
        .about("The depth to which paths are shortened in path statistics."),
    key("pathStats.sampleRate", Property, PROBABILITY, "0.1")
        .not_yet(NO_PATH_STATS)
        .about("The fraction of requests that are sampled for path statistics."),
    key("pathStats.initialDelay", Property, natural("s"), "5")
        .not_yet(NO_PATH_STATS)
        .about("The delay before path statistics are first logged."),
    key("pathStats.delay", Property, natural("s"), "5")
        .not_yet(NO_PATH_STATS)
        .about("The interval at which path statistics are logged."),
    key("pathStats.topPathMax", Property, natural("paths"), "20")
        .not_yet(NO_PATH_STATS)
        .about("The number of most requested paths that are logged."),
];
