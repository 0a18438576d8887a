//! Decides at each tick what a member does about a log without room, its own or that of another member.
//!
//! A learner without space handles only its leader's pings, so it disconnects each client that needs an answer from
//! there. While they arrive, it stays with the leader, which knows whether the quorum needs it. A leader without space
//! holds writes until it has handed over. If its quorum lacks space, or it finds no successor, it refuses them and keeps
//! its term, so that reads continue.

use ids::Millis;
use shared::LogRoom;

use super::priority;
use crate::replica::clients::Clients;
use crate::replica::database::Database;
use crate::replica::member::Member;
use crate::replica::space_wait::SpaceWait;
use crate::replica::state::ReplicaState;

/// Begins, continues or ends the wait for space. Call it before the peer's tick.
pub(super) fn update_wait(
    member: &mut Member,
    state: &mut ReplicaState,
    clients: &mut Clients,
    db: &mut Database,
    now: Millis,
) {
    let must_wait = match state {
        ReplicaState::Leader(..) => member.peer().quorum_lacks_space(),
        ReplicaState::Learner(..) => priority::has_lasting_shortage(member, db.shared()),
        ReplicaState::Standalone(_) | ReplicaState::Looking(_) => false,
    };

    match db.space_wait() {
        None if must_wait => {
            db.set_space_wait(Some(SpaceWait::new(db.logged_bytes(), now)));
            on_wait_begun(state, clients);
        }
        Some(wait) if !must_wait => {
            db.set_space_wait(None);
            if let Some(sequencer) = state.sequencer_mut() {
                tracing::info!("no longer waiting for the disk space of a quorum");
                sequencer.on_stall(wait.into_stall(now));
            }
        }
        None | Some(_) => {}
    }

    let may_continue = |wait: SpaceWait| wait.may_continue(db.logged_bytes(), clients.syncs.len());
    if db.space_wait().is_some_and(may_continue) {
        member.input(|peer, clock, _| peer.wait_for_space(clock));
    }
    member.input(|peer, clock, out| peer.drop_full_learners(clock, out));
}

/// Tells the peer whether writes wait for the local log. Call it before the peer's tick.
pub(super) fn report_log(member: &mut Member, db: &Database) {
    let waits_for_room = db.room() == LogRoom::Soon;
    let writes_wait = waits_for_room || db.is_behind() || db.is_mailbox_full();
    if writes_wait {
        member.input(|peer, clock, _| peer.on_writes_waiting(clock));
    }

    // If space is short, the log may wait for a snapshot that frees some, which a healthy disk can take long for.
    if waits_for_room && !db.snapshots().space.is_short.get() {
        member.input(|peer, clock, out| peer.on_log_blocked(clock, out));
    } else {
        member.input(|peer, _, _| peer.on_log_unblocked());
    }
}

fn on_wait_begun(state: &ReplicaState, clients: &mut Clients) {
    if let ReplicaState::Learner(_, revalidations) = state {
        tracing::warn!("this member lacks disk space: disconnecting the clients that write, sync or connect");
        revalidations.disconnect_all(&clients.frontends);
        clients.disconnect_waiting();
    } else {
        tracing::error!(
            "the members with disk space are no quorum: writes are rejected, reads continue; free some space on \
             those that lack it, and writes resume automatically"
        );
    }
}
