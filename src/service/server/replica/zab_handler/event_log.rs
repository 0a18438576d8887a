//! Log messages and errors for the events of the Zab protocol.

use ids::Sid;
use zab::learner::PLANNED_REASONS;
use zab::origin::EnsembleId;
use zab::outbox::{CloseReason, ZabEvent};
use zab::sync::SyncKind;

const WAITS_FOR_DATA: &str = "this member has no data but another member does, so it does not vote and waits for a quorum \
    of members with data. If no more of them will return, stop a member that has data, run `ringkeeper recover` there, \
    and start it again";
const MAY_NOT_START_EMPTY: &str = "this member has no data and does not vote (db.autocreate=false). If the ensemble is \
    new, create an empty file called initialize in this member's dataDir and restart it";
const RIVAL_SURVIVORS: &str = "two members were recovered separately, so this empty member votes for neither. Keep the \
    one for which `ringkeeper recover` reported the higher zxid. Stop the other, move version-2 out of its dataDir and \
    dataLogDir, and start it again";
const WAITS_FOR_SURVIVOR: &str = "this member began to join a recovered member, but has not received its data, and votes \
    only for members with that data. Start the recovered member and the others. If that data is lost, move version-2 \
    out of this member's dataDir and dataLogDir, and restart it";
const WAITS_TO_HEAL: &str = "this member's data is damaged or repaired, and the other members have not elected a leader \
    from which it could fetch the state. Start them. If too few of them have intact data, stop all members and run \
    `ringkeeper recover` on the intact or repaired one that is furthest ahead. If there is no such member, restore a \
    backup, or run `ringkeeper repair` before `recover`";

/// Returns why a member does not vote and the next step, if `event` reports an abstention.
pub(super) fn abstention_advice(event: &ZabEvent) -> Option<&'static str> {
    match event {
        ZabEvent::Abstains { because: Some(_) } => Some(WAITS_FOR_DATA),
        ZabEvent::Abstains { because: None } => Some(MAY_NOT_START_EMPTY),
        ZabEvent::RivalSurvivors { .. } => Some(RIVAL_SURVIVORS),
        ZabEvent::WaitsForSurvivor => Some(WAITS_FOR_SURVIVOR),
        ZabEvent::WaitsToHeal => Some(WAITS_TO_HEAL),
        _ => None,
    }
}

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
        "member {} leads an ensemble that was restored from a backup, from a copy or by `ringkeeper recover`, and the data of \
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
        ZabEvent::Abstains { because: Some(owner) } => tracing::warn!(owner = owner.to_u64(), "{WAITS_FOR_DATA}"),
        ZabEvent::Abstains { because: None } => tracing::warn!("{MAY_NOT_START_EMPTY}"),
        ZabEvent::RivalSurvivors { first, second } => {
            tracing::error!(first = first.to_u64(), second = second.to_u64(), "{RIVAL_SURVIVORS}");
        }
        ZabEvent::WaitsForSurvivor => tracing::warn!("{WAITS_FOR_SURVIVOR}"),
        ZabEvent::WaitsToHeal => tracing::error!("{WAITS_TO_HEAL}"),
        ZabEvent::Healed => tracing::warn!("healed: the leader's state has replaced this member's damaged data"),
        ZabEvent::DelaysFetch { pause_ms } => tracing::warn!(
            pause_ms,
            "fetching the leader's state has failed repeatedly, so this member waits before it tries again. The earlier \
             errors name the cause; check that the disk has room for a second copy of the data"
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
        ZabEvent::WaitsForEarlierMembers { late } => tracing::warn!(
            late = late.to_u64(),
            "there is no leader: the restored ensemble has already run, and the late member has not joined it since its own \
             restore, so it may lack acknowledged writes and does not vote. Start the other members. If they are lost for good, \
             stop a member that is not late, run `ringkeeper recover` there, and start the late member without data: writes \
             that only the lost members had are then lost"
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

/// Logs why this empty member does not vote. `owner` is a member that has data, if that is the reason.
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
