//! Log messages and errors for the events of the Zab protocol.

use ids::Sid;
use zab::learner::PLANNED_REASONS;
use zab::origin::EnsembleId;
use zab::outbox::{CloseReason, ZabEvent};
use zab::sync::SyncKind;

/// Returns the error of a member that would have to discard its data to join the leader.
pub(super) fn refusal(leader: Sid, ours: EnsembleId, theirs: EnsembleId) -> String {
    if theirs.is_restored() {
        return old_data_refusal(leader);
    }
    let leader = leader.to_u64();
    format!(
        "this member has the data of ensemble {ours}, but member {leader} leads a different ensemble, {theirs}. \
             Joining it would discard the data, so this member stops, and its data is unchanged. If this is the data \
             that clients need, stop the other members, move their data away, run `ringkeeper recover` on this \
             member, and start all members, this one first. Otherwise move this member's data away \
             and start it again"
    )
}

/// Returns the error of a member whose ensemble was restored without it.
pub(super) fn old_data_refusal(leader: Sid) -> String {
    format!(
        "member {} belongs to an ensemble that was restored from a backup, from a copy or by `ringkeeper recover`, and the data of \
         this member is not from that restore. This member stops, and its data is unchanged. To let it join, move \
         version-2/ringkeeper out of its dataDir and dataLogDir, and start it again",
        leader.to_u64()
    )
}

/// Returns the error of a restored member whose leader has other data.
pub(super) fn restored_data_refusal(leader: Sid) -> String {
    format!(
        "this member was restored from a backup, from a copy or by `ringkeeper recover`, and its leader, member {}, has other \
         data or is a ZooKeeper server, which cannot confirm a restore. Joining it could undo the restore, so this member stops, \
         and its data is unchanged. If the running ensemble has the data that you want, move version-2/ringkeeper out of this \
         member's dataDir and dataLogDir, and start it again. Otherwise stop all members and restore each to the same zxid, or \
         after `recover` start the others without data. That discards all later writes",
        leader.to_u64()
    )
}

/// Logs a protocol event.
pub(super) fn log_event(event: &ZabEvent) {
    match event {
        ZabEvent::Looking { last, epoch } => tracing::info!(%last, epoch = epoch.to_u32(), "looking for a leader"),
        ZabEvent::Healed => tracing::warn!("healed: the leader's state has replaced this member's damaged data"),
        ZabEvent::DelaysFetch { pause_ms } => tracing::warn!(
            pause_ms,
            "fetching the leader's state has failed repeatedly, so this member waits before it tries again. The earlier \
             errors name the cause"
        ),
        ZabEvent::StartsWithout { member } => tracing::warn!(
            member = member.to_u64(),
            "this member has no data, and a voter has not answered: a quorum of empty members may now create a new ensemble \
             without it. To prevent that, remove ringkeeper.bootstrapNeedsAll=false"
        ),
        ZabEvent::Foreign { member } => tracing::error!(
            member = member.to_u64(),
            "a member has the data of another ensemble: neither votes for the other, and one of them will have to stop. \
             After a restore, check that all members were restored to the same zxid from the same backup. After \
             `ringkeeper recover`, stop each member that still has its old data, move version-2 out of its dataDir and \
             dataLogDir, and start it again"
        ),
        ZabEvent::Excluded { member } => tracing::error!(
            member = member.to_u64(),
            "a member has data from before this ensemble was restored or recovered, and is not admitted. To let it join, stop \
             it, move version-2 out of its dataDir and dataLogDir, and start it again"
        ),
        ZabEvent::AdvancesRestoredState { leader } => tracing::warn!(
            leader = leader.to_u64(),
            "this member was restored to a state that its ensemble was already restored to, and is being advanced to the \
             leader's later state. To return the ensemble to the restored state, stop all members before restoring any"
        ),
        ZabEvent::Elected { leader } => tracing::info!(leader = leader.to_u64(), "a leader is elected"),
        ZabEvent::EpochBegins { epoch } => {
            tracing::info!(epoch = epoch.to_u32(), "a quorum has accepted the new epoch");
        }
        ZabEvent::Syncing { learner, from, by } => {
            tracing::info!(learner = learner.to_u64(), %from, by = by.name(), "bringing a learner up to date");
        }
        ZabEvent::Synced { learner } => tracing::info!(learner = learner.to_u64(), "a learner is up to date"),
        ZabEvent::Lagging { learner, at } => {
            tracing::warn!(learner = learner.to_u64(), %at, "a learner cannot keep up; sending to it at its own pace");
        }
        ZabEvent::Resigns { reason } => tracing::warn!(reason, "giving up leadership"),
        ZabEvent::HandsOver { successor } => tracing::info!(successor = successor.to_u64(), "handing leadership over"),
        ZabEvent::LeftLeader { leader, reason } => log_left_leader(*leader, reason),
    }
}

/// Logs why this member leaves its leader.
fn log_left_leader(leader: Sid, reason: &str) {
    if PLANNED_REASONS.contains(&reason) {
        tracing::info!(leader = leader.to_u64(), reason, "leaving the leader");
    } else {
        tracing::warn!(leader = leader.to_u64(), reason, "leaving the leader");
    }
}

/// Logs why a link is closed.
pub(super) fn log_close(sid: Option<Sid>, reason: &CloseReason) {
    let peer = sid.map(Sid::to_u64);
    match reason {
        CloseReason::TermEnded | CloseReason::HandedOver => {
            tracing::debug!(peer, "closing a link: this member's role has changed");
        }
        CloseReason::OutOfTurn { packet, stage } => {
            tracing::error!(
                peer,
                "closing a link: protocol violation, the peer sent {packet} {stage}"
            );
        }
        CloseReason::Silent { for_ms } => tracing::warn!(peer, for_ms, "closing a link: the peer is silent"),
        CloseReason::Stuck { for_ms } => {
            tracing::warn!(peer, for_ms, "closing a link: the peer does not acknowledge proposals");
        }
        CloseReason::Behind { for_ms } => {
            tracing::warn!(
                peer,
                for_ms,
                "closing a link: the peer is too far behind to serve clients; it may reconnect"
            );
        }
        CloseReason::Ahead => {
            tracing::warn!(
                peer,
                "closing a link: the peer has a newer history than this prospective leader"
            );
        }
        CloseReason::NewerConfig => tracing::warn!(peer, "closing a link: the peer has a newer configuration"),
        CloseReason::MissedChange => {
            tracing::warn!(
                peer,
                "closing a link: the configuration has changed, and the peer is too far behind to receive the change"
            );
        }
        CloseReason::InvalidConfig => tracing::error!(peer, "closing a link: the leader's member list is invalid"),
        CloseReason::Superseded => tracing::info!(peer, "closing a link: the peer has opened a new one"),
        CloseReason::OtherEnsemble | CloseReason::Foreign => {
            tracing::warn!(
                peer,
                "closing a link: the peer and this member have the data of different ensembles"
            );
        }
        CloseReason::OldEpoch => {
            tracing::warn!(
                peer,
                "closing a link: the peer's epoch is older than the accepted epoch"
            );
        }
        CloseReason::Gap { after, found } => {
            tracing::error!(peer, %after, %found, "closing a link: the leader's proposals have a gap");
        }
        CloseReason::UnknownCommit { zxid } => {
            tracing::error!(peer, %zxid, "closing a link: the leader committed a transaction that it did not propose");
        }
        CloseReason::SyncFailed => tracing::error!(peer, "closing a link: this member could not be brought up to date"),
        CloseReason::TransferFailed => {
            tracing::warn!(
                peer,
                "closing a link: this leader could not bring the learner up to date"
            );
        }
        CloseReason::TooMany => tracing::error!(peer, "closing a link: there are too many learners"),
        CloseReason::TooManySyncs { kind, under_way } => log_sync_limit(peer, *kind, *under_way),
    }
}

/// Logs that observers are turned away, because `under_way` syncs of this kind are running.
fn log_sync_limit(peer: Option<u64>, kind: SyncKind, under_way: usize) {
    match kind {
        SyncKind::Snap => tracing::warn!(
            peer,
            under_way,
            "closing observer links: too many concurrent snapshot syncs (leader.maxConcurrentSnapSyncs); the \
             observers will retry"
        ),
        SyncKind::Diff => tracing::warn!(
            peer,
            under_way,
            "closing observer links: too many concurrent diff syncs (leader.maxConcurrentDiffSyncs); the \
             observers will retry"
        ),
    }
}
