//! Keys for ensembles: connections between members, elections and replication.

use super::Scope::{File, Jvm, Property, PropertyOrBare};
use super::{I32_MIN, Key, PORT_MAX, ValueKind, any_case_word, from_minus_one, int, natural, positive, word};

/// Defines a setting that has a default, and an effect only in an ensemble.
const fn key(name: &'static str, scope: super::Scope, kind: ValueKind, default: &'static str) -> Key {
    super::key(name, scope, kind, default).among_members()
}

/// Defines a setting that has no default, and an effect only in an ensemble.
const fn unset(name: &'static str, scope: super::Scope, kind: ValueKind) -> Key {
    super::unset(name, scope, kind).among_members()
}

/// The highest zxid counter at the start of an epoch. It leaves 2^28 transactions before the counter rolls over.
const INITIAL_COUNTER_MAX: i64 = 0xefff_ffff;

// The reasons why settings have no effect.
const MULTI_ADDRESS: &str = "multiple addresses per server are not supported yet";
const NO_BLOCKING: &str = "sockets between members are always non-blocking";
const ALWAYS_NODELAY: &str = "TCP_NODELAY is always set on connections between members";
const NO_PROCESSORS: &str = "Ringkeeper has no commit processor, and so no threads or batches to tune";
const NO_TRACKER: &str = "Ringkeeper does not record messages between members for logging";
const NO_THREADS: &str = "connections between members do not use a thread pool";

pub(super) const KEYS: &[Key] = &[
    key("initLimit", File, natural("ticks"), "0")
        .about("How long a learner may make no progress while it joins the leader; an ensemble must set it."),
    key("syncLimit", File, natural("ticks"), "0")
        .about("How long a member may be silent or lag before it is disconnected; an ensemble must set it."),
    key(
        "connectToLearnerMasterLimit",
        File,
        natural("ticks; 0 means initLimit"),
        "0",
    )
    .about("How long a learner tries to connect to its leader."),
    key(
        "electionAlg",
        File,
        int(3, 3, "fast leader election, the only supported algorithm"),
        "3",
    )
    .about("The algorithm for leader election."),
    key(
        "peerType",
        File,
        any_case_word(&["participant", "observer"]),
        "participant",
    )
    .about("The expected role of this member; the server list decides, and a mismatch logs a warning."),
    unset("group.*", File, ValueKind::Text)
        .about("One group of a hierarchical quorum, as `group.ID=` and colon-separated server ids."),
    unset("weight.*", File, ValueKind::Text)
        .about("A voter's weight within its group, as `weight.ID=WEIGHT`; a voter without one has weight 1."),
    unset(
        "observerMasterPort",
        File,
        int(I32_MIN, PORT_MAX, "0 or less means not set"),
    )
    .about("The port on which a voter accepts ZooKeeper observers; a follower relays them to the leader."),
    key("quorumListenOnAllIPs", File, ValueKind::Bool, "false")
        .about("Listens for other members on all interfaces instead of only on the address in the server list."),
    key("localSessionsEnabled", File, ValueKind::Bool, "false")
        .about("Makes new sessions local to one server, so that they need no transaction but cannot move."),
    key("localSessionsUpgradingEnabled", File, ValueKind::Bool, "false")
        .about("Makes a local session global when it creates its first ephemeral znode."),
    key("quorum.auth.enableSasl", File, ValueKind::Bool, "false").about("Enables SASL authentication between members."),
    key("quorum.auth.serverRequireSasl", File, ValueKind::Bool, "false")
        .about("Rejects members that do not authenticate with SASL."),
    key("quorum.auth.learnerRequireSasl", File, ValueKind::Bool, "false")
        .about("Makes this member authenticate with SASL when it connects to other members."),
    key(
        "quorum.auth.learner.saslLoginContext",
        File,
        ValueKind::Text,
        "QuorumLearner",
    )
    .about("The section of the login file that holds this member's credentials."),
    key(
        "quorum.auth.server.saslLoginContext",
        File,
        ValueKind::Text,
        "QuorumServer",
    )
    .about("The section of the login file that is used to verify other members."),
    key(
        "quorum.auth.kerberos.servicePrincipal",
        File,
        ValueKind::Text,
        "zkquorum/localhost",
    )
    .about("The Kerberos service principal of the other members."),
    key("quorum.cnxn.threads.size", File, natural("threads"), "20")
        .never(NO_THREADS)
        .about("The maximum number of threads that set up connections between members."),
    key("multiAddress.enabled", File, ValueKind::Bool, "false")
        .not_yet(MULTI_ADDRESS)
        .about("Allows several addresses for each member in the server list."),
    key("multiAddress.reachabilityCheckTimeoutMs", File, natural("ms"), "1000")
        .not_yet(MULTI_ADDRESS)
        .about("The timeout for checking whether one of a member's addresses is reachable."),
    key("multiAddress.reachabilityCheckEnabled", File, ValueKind::Bool, "true")
        .not_yet(MULTI_ADDRESS)
        .about("Checks which of a member's addresses are reachable before connecting."),
    unset("oraclePath", File, ValueKind::Text)
        .about("The file of an oracle quorum, which is not supported: an ensemble that sets it does not start."),
    key("leaderServes", Property, word(&["yes", "no"]), "yes").about("Whether the leader accepts client connections."),
    key("cnxTimeout", Property, positive("ms"), "5000")
        .about("The timeout for connecting to another member's election port."),
    key("quorumCnxnTimeoutMs", Property, from_minus_one("ms"), "-1")
        .about("How long a peer on the election port has to identify itself; -1 means `syncLimit`."),
    key(
        "electionPortBindRetry",
        Property,
        natural("retries; 0 retries forever"),
        "3",
    )
    .about("How often a failed bind of the election port is retried."),
    key("fastleader.minNotificationInterval", Property, positive("ms"), "200")
        .about("The initial interval after which unanswered votes are sent again; it doubles each time."),
    key("fastleader.maxNotificationInterval", Property, positive("ms"), "60000")
        .about("The maximum interval after which unanswered votes are sent again."),
    key("tcpKeepAlive", Property, ValueKind::Bool, "false").about("Enables TCP keepalive on election connections."),
    key("observer.reconnectDelayMs", Property, natural("ms"), "0")
        .about("The maximum delay before an observer connects to a known leader."),
    key("observer.election.DelayMs", Property, natural("ms"), "200")
        .about("The maximum delay before an observer that has lost its leader looks for a new one."),
    key(
        "observerMaster.sizeLimit",
        Property,
        from_minus_one("bytes"),
        "33554432",
    )
    .never("a follower relays its observers to the leader, and keeps no history for them")
    .about("How much recent history a follower keeps for its observers."),
    key("leaderConnectDelayDuringRetryMs", Property, natural("ms"), "100")
        .about("The maximum backoff between attempts to connect to the leader."),
    key("leader.maxConcurrentSnapSyncs", Property, positive("learners"), "10")
        .about("How many learners may receive a snapshot at once; only observers are made to retry."),
    key("leader.maxConcurrentDiffSyncs", Property, positive("learners"), "100")
        .about("How many learners may receive missing transactions at once; only observers are made to retry."),
    key(
        "leader.maxTimeToWaitForEpoch",
        Property,
        from_minus_one("ms; -1 means initLimit"),
        "-1",
    )
    .about(
        "How long an elected leader waits for a quorum while a voter is looking for another leader. It resigns \
         earlier if it has lost its voters.",
    ),
    key(
        "testingonly.initialZxid",
        Property,
        int(0, INITIAL_COUNTER_MAX, "the zxid counter at the start of each epoch"),
        "0",
    )
    .about("Starts each epoch at a high zxid, to test the rollover of the counter."),
    key("leader.ackLoggingFrequency", Property, natural("proposals"), "1000")
        .never(NO_TRACKER)
        .about("How often the leader logs the acknowledgements of a proposal."),
    key("leader.closeSocketAsync", PropertyOrBare, ValueKind::Bool, "false")
        .never(NO_BLOCKING)
        .about("Makes the leader close its sockets to learners in the background."),
    key("learner.closeSocketAsync", PropertyOrBare, ValueKind::Bool, "false")
        .never(NO_BLOCKING)
        .about("Makes a learner close its socket to the leader in the background."),
    key("learner.asyncSending", PropertyOrBare, ValueKind::Bool, "false")
        .never(NO_BLOCKING)
        .about("Makes a learner send to the leader from a separate thread."),
    key("leader.nodelay", Jvm, ValueKind::Bool, "true")
        .never(ALWAYS_NODELAY)
        .about("Sets TCP_NODELAY on the leader's connections to learners."),
    key("follower.nodelay", Jvm, ValueKind::Bool, "true")
        .never(ALWAYS_NODELAY)
        .about("Sets TCP_NODELAY on a learner's connection to the leader."),
    key(
        "forward_learner_requests_to_commit_processor_disabled",
        Property,
        ValueKind::Bool,
        "false",
    )
    .never(NO_PROCESSORS)
    .about("Keeps requests that learners forward out of the leader's commit processor."),
    key(
        "follower.skipLearnerRequestToNextProcessor",
        Property,
        ValueKind::Bool,
        "false",
    )
    .never(NO_PROCESSORS)
    .about("Keeps requests that observers forward out of a follower's commit processor."),
    unset("commitProcessor.numWorkerThreads", Property, natural("threads"))
        .never(NO_PROCESSORS)
        .about("The number of the commit processor's worker threads."),
    key(
        "commitProcessor.maxReadBatchSize",
        Property,
        from_minus_one("reads"),
        "-1",
    )
    .never(NO_PROCESSORS)
    .about("The maximum number of reads that the commit processor handles before it turns to commits."),
    key("commitProcessor.maxCommitBatchSize", Property, natural("commits"), "1")
        .never(NO_PROCESSORS)
        .about("The maximum number of commits that the commit processor handles before it turns to reads."),
    key("commitProcessor.shutdownTimeout", Property, natural("ms"), "5000")
        .never(NO_PROCESSORS)
        .about("How long a shutdown waits for the commit processor's worker threads."),
    key("messageTracker.Enabled", Property, ValueKind::Bool, "false")
        .never(NO_TRACKER)
        .about("Records the latest messages between members, to log them after a disconnection."),
    key("messageTracker.BufferSize", Property, natural("messages"), "10")
        .never(NO_TRACKER)
        .about("The number of messages between members that are recorded."),
];
