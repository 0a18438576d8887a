//! Code probes: named counters on the rare branches on which correctness depends.
//!
//! The simulator enables the feature `count`, so that it can report a branch that no seed reaches. Without that feature
//! a probe compiles to nothing. Each probe has one call site, which random simulation must be able to reach.
#![no_std]
#![forbid(unsafe_code)]

#[cfg(feature = "count")]
use core::sync::atomic::{AtomicU64, Ordering};

/// How often each probe was reached, by all threads of the process.
#[cfg(feature = "count")]
static COUNTS: [AtomicU64; Probe::ALL.len()] = [const { AtomicU64::new(0) }; Probe::ALL.len()];

impl Probe {
    /// Records that the branch was reached. Does nothing without the feature `count`.
    #[inline(always)]
    pub fn reach(self) {
        #[cfg(feature = "count")]
        COUNTS[self as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Records that the branch was reached, if `condition` holds.
    ///
    /// The condition must be trivial and have no side effects, so that the optimizer removes it from a real server.
    #[inline(always)]
    pub fn reach_if(self, condition: bool) {
        if condition {
            self.reach();
        }
    }

    /// Returns how often this process has reached the branch.
    #[cfg(feature = "count")]
    pub fn count(self) -> u64 {
        COUNTS[self as usize].load(Ordering::Relaxed)
    }
}

/// Declares [`Probe`] and [`Probe::ALL`] from one list.
macro_rules! probes {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// A rare branch that the simulator must reach.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Probe {
            $($(#[$doc])+ $name,)+
        }

        impl Probe {
            /// Every probe, in the order of declaration.
            pub const ALL: &[Probe] = &[$(Probe::$name),+];
        }
    };
}

probes! {
    // Elections
    /// A member gives up its candidacy, so that another one can win.
    MemberYields,
    /// A learner finds that the successor has missed the handover, and yields to it.
    MemberYieldsToSuccessor,
    /// A member gives up its candidacy, because it hears no quorum.
    MemberYieldsInMinority,
    /// A yield ends before the other members have elected a leader.
    YieldEndsWithoutLeader,
    /// A looking member finds no other leader, and counts itself to join an existing one.
    MemberCompletesLeadersQuorum,
    /// An elected leader resigns before its term begins, because too few voters support it.
    ElectedLeaderLosesSupport,
    /// A learner leaves an overdue leader, because it forms a quorum with the looking voters.
    LearnerJoinsLookingVoters,
    /// A learner gives up on a leader whose first packet does not arrive.
    LearnerLeavesUnreachedLeader,
    /// A leader resigns, because a voter has promised a later epoch.
    VoterPromisedLaterEpoch,
    /// A leader rejects the promise of a learner that has a more recent history.
    LearnerAheadOfLeader,
    /// A leader resigns, because its quorum needs a promise that it has refused or missed.
    LeaderNeedsLostPromise,
    /// A leader accepts the promise of an uncommitted voter that has a more recent history.
    JoinerAheadOfLeader,
    /// An empty member stops waiting for a voter that has not answered.
    GracePeriodEnds,
    /// A member reaches another at an address that DNS does not have.
    HintReachesMember,
    /// An empty member withdraws its vote, because another member has data.
    EmptyMemberStartsAbstaining,
    /// A leader that needed the votes of empty members skips the epochs that they may have promised.
    LeaderSkipsLostEpochs,

    // Synchronization and failure detection
    /// A leader sends a learner the transactions that it lacks (DIFF).
    LeaderSendsDiff,
    /// A leader makes a learner truncate its log (TRUNC).
    LeaderTruncatesLearner,
    /// A follower commits without a COMMIT, because the proposal is on its leader's disk and on its own.
    FollowerCommitsEarly,
    /// A leader sends no COMMIT to a follower that has committed early.
    LeaderOmitsCommit,
    /// A follower has the answer to a sync, but has yet to commit the earlier proposals.
    SyncWaitsAtFollower,
    /// A leader commits what a returning follower may have committed early, instead of truncating it.
    ReturningFollowerCommits,
    /// A leader sends a learner its full state (SNAP).
    LeaderSendsSnapshot,
    /// A leader reads transactions for a learner from disk, because they are no longer in memory.
    LeaderSendsLogFromDisk,
    /// A learner reports that data is arriving which it cannot acknowledge yet.
    LearnerReportsProgress,
    /// A learner whose disk is full holds a packet of its leader, and reads on.
    FullLearnerHoldsPacket,
    /// An observer must retry, because too many learners are synchronizing.
    SyncLimitRejectsObserver,
    /// A learner cannot truncate its log to match the leader's, and requests a snapshot next.
    TruncationFails,
    /// A truncation loads an older snapshot, because the tree has transactions that are removed.
    TruncationRebuildsTree,
    /// A learner's term ends before it has adopted the leader's snapshot.
    SnapshotNotAdopted,
    /// A member reloads its state from disk before it votes.
    MemberReloadsState,
    /// A leader resigns, because too few followers answer its heartbeats.
    LeaderLosesHeartbeatQuorum,
    /// A leader resigns, because its own disk does not complete a sync.
    LeaderDiskStalls,

    // Reconfiguration
    /// A quorum of the old members has a reconfig, but no quorum of the new members has it yet.
    ReconfigWaitsForNewQuorum,
    /// A leader disconnects a learner that is too far behind to activate a new member list.
    LearnerMissesReconfig,
    /// A reconfig removes, demotes or moves the leader, which designates another one.
    ReconfigReplacesLeader,
    /// A reconfig turns a follower into an observer, or an observer into a follower.
    ReconfigChangesLearnerRole,
    /// A looking member adopts a newer member list from a notification.
    ElectionAdoptsNewerMemberList,
    /// A member listens on another address, because its entry in the member list has changed.
    MemberPortMoves,

    // Handover
    /// A member starts to lead without an election, because the last leader named it.
    SuccessorTakesOver,
    /// A leader resigns, because its proposals were not committed in time for a handover.
    HandoverTimesOut,
    /// A leader resigns, because too few members are ready for a handover.
    HandoverFindsNoSuccessor,
    /// A leader hands over to a voter with a higher priority.
    HandoverByPriority,
    /// A leader hands over, because its zxid counter is almost used up.
    HandoverBeforeCounterOverflow,

    // Clients during an election
    /// A member keeps its clients connected after it has lost its leader.
    ClientsSuspended,
    /// A member repeats a request that the previous leader did not execute.
    SuspendedRequestRepeated,
    /// A session's wait for the next leader reaches its deadline.
    SuspendedClientTimesOut,
    /// A frontend closes a connection, because its member's lease has ended.
    LeaseEndsConnection,
    /// A member with suspended clients rejoins the same leader, and sends the barrier.
    SuspendedClientsReturnToSameLeader,
    /// The answer to that barrier names a transaction that the member has not announced yet.
    BarrierAwaitsTransaction,
    /// Clients stay suspended although their member has missed an epoch.
    SuspensionSkipsEpoch,
    /// A deposed leader keeps a request of its own client, whose outcome the next leader's history decides.
    DeposedLeaderKeepsRequest,
    /// Suspended clients are disconnected, because their member needs a snapshot.
    SuspensionEndsForSnapshot,
    /// Suspended clients are disconnected, because the new leader is already handing over.
    SuspensionEndsForHandover,
    /// A member without a leader starts to serve read-only clients.
    ReadOnlyModeStarts,

    // Sessions
    /// A server rejects a resume with a wrong password.
    ResumeWithWrongPassword,
    /// A server rejects a proxy's move, because the client has resumed the session elsewhere.
    ResumeSuperseded,
    /// A server expires a session whose client has seen a write that is lost.
    ResumeAfterLostWrite,
    /// A server rejects a client that has seen a later zxid than the server has.
    ClientAheadOfServer,
    /// A leader accepts a client that has seen a transaction which a follower has committed early.
    ClientAheadOfLeader,
    /// A leader postpones an operator's request until it has applied what it has committed.
    ControlWaitsForTree,
    /// A leader orders a fence for a session that another learner owns, and notifies that learner.
    FenceDismissesLearner,
    /// A session moves again while the leader's reply to a learner waits for the fence.
    SessionMovesDuringRevalidation,
    /// A learner finds that the leader has rejected its request, because the session has moved.
    ForwardedWriteRejectedAsMoved,
    /// A leader or a standalone server closes an expired session.
    SessionExpires,
    /// A local session becomes global, because it creates an ephemeral znode.
    LocalSessionUpgraded,

    // Storage
    /// Recovery wipes a partly written batch at the end of the log.
    TornTailWiped,
    /// The write of a batch starts while an earlier one is in flight.
    BatchOverlaps,
    /// A batch is durable before an earlier one.
    LaterBatchCompletesFirst,
    /// The copy of a late write ends before the original.
    CopyOfWriteWins,
    /// A late write ends before its copy.
    CopyOfWriteLoses,
    /// A batch starts a new block only because the slower write of a durable batch is still in flight.
    BatchAvoidsStraggler,
    /// Recovery finds a batch that was in flight together with an earlier one that is missing or torn.
    StaleBatchWiped,
    /// Recovery finds a corrupt batch in a segment that another one follows.
    DamageInOlderSegment,
    /// Recovery finds a corrupt batch in the last segment, and proof that it was durable.
    DamageProvenInLastSegment,
    /// Recovery skips a segment that a truncation dropped, but did not remove.
    TruncatedSegmentSkipped,
    /// Recovery falls back to an older snapshot, because a newer one is unreadable.
    RecoveryUsesOlderSnapshot,
    /// The log reuses a purged segment as its next one.
    SpareSegmentReused,
    /// A register restores a slot that is damaged or has an older value.
    RegisterSlotRepaired,
    /// The log cannot prepare its next segment, because the disk is full.
    NoSpaceForSegment,
    /// A server rejects a write, because its log has no space.
    FullDiskRejectsWrite,

    // Healing and the scrubber
    /// A member cannot load its state, and starts without it.
    MemberStartsDamaged,
    /// A damaged member adopts a leader's snapshot, and may vote again.
    MemberHealed,
    /// A member whose files are a copy adopts a leader's history.
    CopyCountsAgain,
    /// A member hears that another has been recovered without it.
    MemberLearnsOfSuccessor,
    /// The scrubber fails to verify a snapshot.
    ScrubberFindsDamagedSnapshot,
    /// The scrubber closes the active segment, because it is damaged.
    ScrubberClosesDamagedSegment,
    /// The scrubber has a new snapshot, so that a restart does not need the damaged files.
    ScrubberHealsDamage,

    // Pages
    /// A server selects a page of a child list other than the first.
    LaterPageSelected,

    // Limits of the tree
    /// A write is rejected, because it would take the tree beyond the data limit.
    DataLimitRejectsWrite,
    /// A write beyond the data limit is accepted, because it may use the reserve.
    DataLimitReserveUsed,
    /// A write is rejected, because it would exceed a hard quota.
    QuotaRejectsWrite,
    /// A create is rejected, because its session has too many ephemerals.
    EphemeralLimitRejectsCreate,

    // Frontend
    /// A frontend applies a write before it has built the reply to an earlier read of the same connection.
    WriteAppliedBeforeEarlierReply,
    /// A frontend gives a read a view instead of answering it, because it must apply the connection's next write.
    OverdueReadGetsView,
    /// A frontend lists the children that a znode had in a view, and they have changed since.
    ListOfEarlierState,
    /// A frontend answers a list with names that it has encoded for another request.
    ListShared,
    /// A list of children is streamed, because there is no memory for it.
    ListStreamed,
    /// A reply that has waited for memory is built although the budget still has no room.
    ReplyOverdrawsBudget,
    /// A setWatches request restores a watch whose znode has changed in the meantime.
    SetWatchesFindsMissedEvent,
    /// A frontend withholds a missed event, because the client may not read the znode.
    MissedEventWithheld,
    /// A frontend checks a withheld event again, because the client has authenticated.
    WithheldEventRechecked,
    /// A frontend stops reading from a connection, because too many requests are outstanding.
    ReadingPausedByRequestLimit,
    /// A frontend stops reading a connection's writes, because the log is behind.
    ReadingPausedByLog,
    /// A frontend receives the requests of a paused connection, because its client does not read.
    RequestsReadAhead,
    /// A frontend rejects a connection, because a connection limit is reached.
    ConnectionLimitRejectsClient,
    /// A frontend cannot resume a proxy's session, because its results do not reach back far enough.
    ReplayLacksHistory,

    // Proxy
    /// A proxy has moved a session whose member closed the connection.
    ProxyMovesAfterClose,
    /// A proxy has moved a session whose member failed its health check.
    ProxyMovesAfterSilence,
    /// A proxy has moved a session to even out the load, or to drain a member.
    ProxyMovesToRebalance,
    /// A proxy gets the result of an unanswered write from the new member.
    ProxyRecoversWrite,
    /// A proxy delivers an event from the new member's history.
    ProxyReplaysEvent,
    /// A proxy delivers an event that setWatches reports after a move without history.
    ProxyRewatchFindsEvent,
    /// A proxy closes a connection, because no member has the results and events that it missed.
    ProxyClosesWithoutHistory,
    /// A proxy closes a connection, because its session cannot move.
    ProxyClosesUnmovableSession,
    /// A proxy closes a connection, because a write was applied and an earlier request has no reply.
    ProxyClosesOutOfOrder,
    /// A proxy closes a connection, because the new member rejected the session.
    ProxyClosesRejectedSession,
    /// A proxy closes a connection, because the handshake or the move took too long.
    ProxyClosesAfterTimeout,
    /// A proxy closes a connection, because a healthy member has closed it deliberately.
    ProxyClosesAfterMember,
}
