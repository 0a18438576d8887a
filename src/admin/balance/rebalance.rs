//! Rebalancing: a member that has more than its share of connections closes some of them.
//!
//! It works in rounds, each of which starts with a new poll of the members. `ringkeeper rebalance` requests them one by
//! one, so nothing continues after the command has ended. With `ringkeeper.rebalanceRate` the member runs them itself.

use std::sync::Arc;
use std::time::Duration;

use process::shared::shedding::Group;
use runtime::clock;
use tokio::time::sleep;

use super::closing::{Closer, STEPS_PER_SECOND};
use super::messages::{MemberLoad, Rate, RebalanceRequest, RebalanceRound, describe};
use super::{Failure, own_id, plan, poll};
use crate::AdminState;

/// The pause after a round that closed nothing.
const IDLE_PAUSE: Duration = Duration::from_secs(3);

/// Runs one round.
pub(super) async fn round(admin: &AdminState, request: RebalanceRequest) -> Result<RebalanceRound, Failure> {
    let _only_round = admin.balancing.round.lock().await;
    let members = poll::members(admin).await?;
    let closed = if request.dry_run { 0 } else { close_excess(admin, &members, request.rate).await? };
    if closed > 0 {
        tracing::info!(closed, connections = describe(&members), "rebalancing: client connections closed");
    }
    Ok(RebalanceRound { id: own_id(admin), members, closed })
}

/// Runs rounds until the server stops.
pub(crate) async fn run(admin: Arc<AdminState>, rate: Rate) {
    loop {
        if !round(&admin, RebalanceRequest { rate, dry_run: false }).await.is_ok_and(|round| round.closed > 0) {
            sleep(IDLE_PAUSE).await;
        }
    }
}

/// Closes connections for one second. It takes that long even if there are few, which gives their clients time to
/// reconnect before the next poll.
async fn close_excess(admin: &AdminState, members: &[MemberLoad], rate: Rate) -> Result<usize, Failure> {
    let allowance = admin.shared.shedding.recent().allowance(plan::total(members), clock::monotonic());
    let wanted = plan::excess(members, own_id(admin)).min(allowance);
    if wanted == 0 {
        return Ok(0);
    }
    let (mut closer, mut closed) = (Closer::new(admin), 0);
    for _ in 0..STEPS_PER_SECOND {
        let count = closer.next_step(rate).await.min(wanted - closed);
        closed += closer.close_idle(Group::Movable, count).await?.closed;
    }
    Ok(closed)
}
