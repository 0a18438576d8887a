//! Rebalancing: a member that has more than its share of connections closes some of them.
//!
//! Rebalancing works in rounds, each of which starts with a new poll of the members. `ringkeeper rebalance` requests
//! the rounds one by one, so nothing continues after the command has ended. With `ringkeeper.rebalanceRate` the member
//! runs the rounds itself.
//!
//! A *trial* tests whether disconnected clients go to a member that has too few connections. The module `unlisted`
//! describes it.

use std::sync::Arc;
use std::time::Duration;

use ids::Sid;
use runtime::clock;
use shared::shedding::Group;
use tokio::time::sleep;

use super::closing::{Closer, STEPS_PER_SECOND};
use super::messages::{MemberLoad, Rate, RebalanceRequest, RebalanceRound, Unlisted, describe};
use super::unlisted::Trials;
use super::{Failure, own_id, own_status, plan, poll};
use crate::{AdminState, peers};

/// The pause after a round that closed nothing.
const IDLE_PAUSE: Duration = Duration::from_secs(3);
/// The time for disconnected clients to reconnect, before a poll decides a trial. A Java client may wait 2 s.
const RECONNECT_WAIT: Duration = Duration::from_secs(2);

/// Runs one round.
pub(super) async fn round(admin: &AdminState, request: RebalanceRequest) -> Result<RebalanceRound, Failure> {
    let mut trials = admin.balancing.trials.lock().await;
    let members = poll::members(admin).await?;
    let unlisted = find_unlisted(admin, &members, &mut trials).await?;

    let closed = if request.dry_run {
        0
    } else {
        close_excess(admin, &members, &mut trials, request.rate).await?
    };
    if closed > 0 {
        tracing::info!(
            closed,
            connections = describe(&members),
            "rebalancing: client connections closed"
        );
    }

    // The next poll decides a trial, so the disconnected clients must have reconnected by then.
    if trials.allowance() == 0 {
        sleep(RECONNECT_WAIT).await;
    }
    Ok(RebalanceRound {
        id: own_id(admin),
        members,
        closed,
        unlisted,
    })
}

/// Runs rounds until the server stops.
pub(crate) async fn run(admin: Arc<AdminState>, rate: Rate) {
    let request = RebalanceRequest { rate, dry_run: false };
    loop {
        let result = round(&admin, request).await;
        let has_closed = result.is_ok_and(|round| round.closed > 0);
        if !has_closed {
            sleep(IDLE_PAUSE).await;
        }
    }
}

/// Updates the trials, and returns the members that clients do not list.
async fn find_unlisted(
    admin: &AdminState,
    members: &[MemberLoad],
    trials: &mut Trials,
) -> Result<Vec<Unlisted>, Failure> {
    let specs = peers::members(&admin.config, &own_status(admin).await?);
    let already_unlisted: Vec<u64> = trials.unlisted().collect();
    let is_observer = |id| specs.get(&Sid::new(id)).is_some_and(|spec| spec.is_observer);

    trials.on_poll(members, is_observer, clock::monotonic());
    for member in trials.unlisted().filter(|id| !already_unlisted.contains(id)) {
        tracing::warn!(
            member,
            "rebalancing: leaving out a member that clients do not list, or cannot reach"
        );
    }

    let to_unlisted = |id| Unlisted {
        id,
        is_observer: is_observer(id),
    };
    Ok(trials.unlisted().map(to_unlisted).collect())
}

/// Closes connections for one second. It takes that long even if there are few, which gives their clients time to
/// reconnect before the next poll.
async fn close_excess(
    admin: &AdminState,
    members: &[MemberLoad],
    trials: &mut Trials,
    rate: Rate,
) -> Result<usize, Failure> {
    let shedding = &admin.shared.shedding;
    let allowance = shedding.recent().allowance(plan::total(members), clock::monotonic());
    let excess = plan::excess(&trials.listed(members), own_id(admin));
    let wanted = excess.min(allowance).min(trials.allowance());
    if wanted == 0 {
        return Ok(0);
    }

    let mut closer = Closer::new(admin);
    let mut closed = 0;
    for _ in 0..STEPS_PER_SECOND {
        let count = closer.next_step(rate).await.min(wanted - closed);
        closed += closer.close_idle(Group::Movable, count).await?.closed;
    }
    trials.on_closed(closed);
    Ok(closed)
}
