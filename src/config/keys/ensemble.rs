//! Keys for ensembles: connections between members, elections and replication.

use super::Scope::{File, Jvm, Property, PropertyOrBare};
use super::{I32_MAX, Key, ValueKind, from_minus_one, int, natural, positive};

const fn key(name: &'static str, scope: super::Scope, kind: ValueKind, default: &'static str) -> Key {
    super::key(name, scope, kind, default).among_members()
}

const fn unset(name: &'static str, scope: super::Scope, kind: ValueKind) -> Key {
    super::unset(name, scope, kind).among_members()
}

const MULTI_ADDRESS: &str = "multiple addresses per server are not supported yet";
const OBSERVER_MASTER: &str =
    "observers always connect to the leader; connecting through a follower is not supported yet";
const NO_BLOCKING: &str = "sockets between members are always non-blocking";
const ALWAYS_NODELAY: &str = "TCP_NODELAY is always set on connections between members";
const NO_PROCESSORS: &str = "Ringkeeper has no commit processor, and so no threads or batches to tune";
const NO_TRACKER: &str = "Ringkeeper does not record messages between members for logging";
const NO_THREADS: &str = "connections between members do not use a thread pool";

pub(super) const KEYS: &[Key] = &[
    key("initLimit", File, natural("ticks"), "0"),
    key("syncLimit", File, natural("ticks"), "0"),
    key("connectToLearnerMasterLimit", File, natural("ticks; 0 means initLimit"), "0"),
    key("electionAlg", File, int(3, 3, "fast leader election, the only supported algorithm"), "3"),
    key("peerType", File, ValueKind::Word(&["participant", "observer"], true), "participant"),
    unset("group.*", File, ValueKind::Text),
    unset("weight.*", File, ValueKind::Text),
    unset("observerMasterPort", File, int(i32::MIN as i64, 65_535, "0 or less means not set")).not_yet(OBSERVER_MASTER),
    key("quorumListenOnAllIPs", File, ValueKind::Bool, "false"),
    key("localSessionsEnabled", File, ValueKind::Bool, "false"),
    key("localSessionsUpgradingEnabled", File, ValueKind::Bool, "false"),
    key("quorum.auth.enableSasl", File, ValueKind::Bool, "false").among_members(),
    key("quorum.auth.serverRequireSasl", File, ValueKind::Bool, "false").among_members(),
    key("quorum.auth.learnerRequireSasl", File, ValueKind::Bool, "false").among_members(),
    key("quorum.auth.learner.saslLoginContext", File, ValueKind::Text, "QuorumLearner").among_members(),
    key("quorum.auth.server.saslLoginContext", File, ValueKind::Text, "QuorumServer").among_members(),
    key("quorum.auth.kerberos.servicePrincipal", File, ValueKind::Text, "zkquorum/localhost"),
    key("quorum.cnxn.threads.size", File, natural("threads"), "20").never(NO_THREADS),
    key("multiAddress.enabled", File, ValueKind::Bool, "false").not_yet(MULTI_ADDRESS),
    key("multiAddress.reachabilityCheckTimeoutMs", File, natural("ms"), "1000").not_yet(MULTI_ADDRESS),
    key("multiAddress.reachabilityCheckEnabled", File, ValueKind::Bool, "true").not_yet(MULTI_ADDRESS),
    unset("oraclePath", File, ValueKind::Text),
    key("leaderServes", Property, ValueKind::Word(&["yes", "no"], false), "yes"),
    key("cnxTimeout", Property, positive("ms"), "5000"),
    key("quorumCnxnTimeoutMs", Property, from_minus_one("ms"), "-1"),
    key("electionPortBindRetry", Property, natural("retries; 0 retries forever"), "3"),
    key("fastleader.minNotificationInterval", Property, positive("ms"), "200"),
    key("fastleader.maxNotificationInterval", Property, positive("ms"), "60000"),
    key("tcpKeepAlive", Property, ValueKind::Bool, "false"),
    key("observer.reconnectDelayMs", Property, natural("ms"), "0"),
    key("observer.election.DelayMs", Property, natural("ms"), "200"),
    key("observerMaster.sizeLimit", Property, int(-1, I32_MAX, "bytes"), "33554432").not_yet(OBSERVER_MASTER),
    key("leaderConnectDelayDuringRetryMs", Property, natural("ms"), "100"),
    key("leader.maxConcurrentSnapSyncs", Property, positive("learners"), "10"),
    key("leader.maxConcurrentDiffSyncs", Property, positive("learners"), "100"),
    key("leader.maxTimeToWaitForEpoch", Property, from_minus_one("ms; -1 means initLimit"), "-1"),
    key("testingonly.initialZxid", Property, int(0, 0xefff_ffff, "the zxid counter at the start of each epoch"), "0"),
    key("leader.ackLoggingFrequency", Property, natural("proposals"), "1000").never(NO_TRACKER),
    key("leader.closeSocketAsync", PropertyOrBare, ValueKind::Bool, "false").never(NO_BLOCKING),
    key("learner.closeSocketAsync", PropertyOrBare, ValueKind::Bool, "false").never(NO_BLOCKING),
    key("learner.asyncSending", PropertyOrBare, ValueKind::Bool, "false").never(NO_BLOCKING),
    key("leader.nodelay", Jvm, ValueKind::Bool, "true").never(ALWAYS_NODELAY),
    key("follower.nodelay", Jvm, ValueKind::Bool, "true").never(ALWAYS_NODELAY),
    key("forward_learner_requests_to_commit_processor_disabled", Property, ValueKind::Bool, "false")
        .never(NO_PROCESSORS),
    key("follower.skipLearnerRequestToNextProcessor", Property, ValueKind::Bool, "false").never(NO_PROCESSORS),
    unset("commitProcessor.numWorkerThreads", Property, natural("threads")).never(NO_PROCESSORS),
    key("commitProcessor.maxReadBatchSize", Property, from_minus_one("reads"), "-1").never(NO_PROCESSORS),
    key("commitProcessor.maxCommitBatchSize", Property, natural("commits"), "1").never(NO_PROCESSORS),
    key("commitProcessor.shutdownTimeout", Property, natural("ms"), "5000").never(NO_PROCESSORS),
    key("messageTracker.Enabled", Property, ValueKind::Bool, "false").never(NO_TRACKER),
    key("messageTracker.BufferSize", Property, natural("messages"), "10").never(NO_TRACKER),
];
