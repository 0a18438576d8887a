//! Draining: a member refuses new sessions, hands over leadership, and closes its connections gradually.
//!
//! The proxies' health connections are closed first. A proxy then moves its sessions by itself, so its other
//! connections are closed last. The drain lasts until it is undone, and the member is unfit to lead meanwhile, on
//! which its replica acts.
//!
//! Invariant: unless a drain is forced, it ends when no other member accepts clients. The disconnected clients would
//! have nowhere to go, and their sessions would expire.

use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_lite::future::{or, zip};
use hyper::StatusCode;
use shared::shedding::Group;
use status::roles::Mode;
use tokio::time::sleep;

use super::closing::Closer;
use super::messages::{DrainRequest, DrainStatus, Rate, describe};
use super::{Failure, own_id, own_status, plan, poll};
use crate::AdminState;

/// The pause between closing the proxies' health connections and closing any other connection. It gives the proxies
/// time to notice the drain.
const PROXY_GRACE_PERIOD: Duration = Duration::from_secs(1);
/// How long a drain waits for busy connections to become idle, before it closes them too.
const BUSY_WAIT_MAX: Duration = Duration::from_secs(3);
/// The number of polls in a row that must find no other member accepting clients, before a drain is refused or undone.
/// One poll is not enough, because another member may be slow, or in an election, for a moment.
const POLLS_MAX: usize = 3;
/// The pause between the polls of a draining member, while another member accepts clients.
const DESTINATION_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A member that has had no leader for this long, in ms, is cut off and not about to win an election.
const ELECTION_MAX_MS: i64 = 5_000;

/// Starts a drain, or changes the rate of the one in progress.
pub(super) async fn begin(admin: &AdminState, request: DrainRequest) -> Result<DrainStatus, Failure> {
    if !request.force && !admin.shared.shedding.is_draining() {
        check_destination(admin).await?;
    }
    tracing::info!(
        rate = request.rate,
        "draining: refusing new sessions and closing client connections"
    );
    set_drain(admin, Some(request));
    status(admin).await
}

/// Ends a drain, if there is one.
pub(super) async fn undrain(admin: &AdminState) -> Result<DrainStatus, Failure> {
    if admin.shared.shedding.is_draining() {
        tracing::info!("the drain was undone: accepting clients again");
    }
    set_drain(admin, None);
    status(admin).await
}

/// Returns the progress of a drain: the remaining connections, and whether this member may still lead.
pub(super) async fn status(admin: &AdminState) -> Result<DrainStatus, Failure> {
    let report = own_status(admin).await?;
    let is_in_election = report.mode == Mode::Idle && report.uptime_ms < ELECTION_MAX_MS;
    Ok(DrainStatus {
        is_draining: admin.shared.shedding.is_draining(),
        connections: Closer::new(admin).count_sessions().await?,
        may_lead: report.mode == Mode::Leader || is_in_election,
    })
}

/// Carries out each drain that [`begin`] starts, until it is undone or replaced.
pub(crate) async fn run(admin: Arc<AdminState>) {
    let mut changes = admin.balancing.drain.subscribe();
    loop {
        let request = *changes.borrow_and_update();
        let drain = async {
            if let Some(DrainRequest { rate, force }) = request {
                zip(close_all(&admin, rate), undo_if_stranded(&admin, force)).await;
            }
            pending().await
        };
        // The sender lives in `admin`, so this cannot fail.
        let _ = or(changes.changed(), drain).await;
    }
}

/// Starts, replaces or, with `None`, ends the drain, for both the frontends and [`run`].
fn set_drain(admin: &AdminState, request: Option<DrainRequest>) {
    admin.shared.shedding.set_draining(request.is_some());
    admin.balancing.drain.send_replace(request);
}

/// Ends the drain once the other members have failed or are draining too.
async fn undo_if_stranded(admin: &AdminState, is_forced: bool) {
    if is_forced {
        return;
    }

    let mut stranded_polls = 0;
    while stranded_polls < POLLS_MAX {
        let members = poll::members(admin).await;
        if members.is_ok_and(|members| plan::is_stranded(&members, own_id(admin))) {
            stranded_polls += 1;
        } else {
            stranded_polls = 0;
            sleep(DESTINATION_CHECK_INTERVAL).await;
        }
    }
    tracing::warn!("no other member accepts clients, so the drain is undone: accepting clients again");
    set_drain(admin, None);
}

/// Fails unless another member will accept this one's clients.
async fn check_destination(admin: &AdminState) -> Result<(), Failure> {
    let refuse = |cause: &str| {
        let reason = format!("{cause}, so its clients would have nowhere to go. Use --force to drain it anyway");
        Err(Failure {
            status: StatusCode::CONFLICT,
            reason,
        })
    };
    let mode = own_status(admin).await?.mode;
    let Some(membership) = &admin.config.membership else {
        return refuse("this is a standalone server");
    };
    let successor_refuses = mode == Mode::Leader && !membership.leader_serves;
    let id = own_id(admin);

    let mut members = Vec::new();
    for _ in 0..POLLS_MAX {
        members = poll::members(admin).await?;
        if plan::has_destination(&members, id, successor_refuses) {
            return Ok(());
        }
    }

    let others = describe(members.iter().filter(|member| member.id != id));
    refuse(&format!(
        "no other member is known to accept clients after this one is drained ({others})"
    ))
}

/// Closes the health connections of proxies at once, and then all others at `rate`.
async fn close_all(admin: &AdminState, rate: Rate) {
    let mut closer = Closer::new(admin);
    while closer.close_any(Group::HealthChecks, usize::MAX).await.is_err() {
        closer.next_step(rate).await;
    }
    sleep(PROXY_GRACE_PERIOD).await;
    for group in [Group::Direct, Group::Proxied] {
        // An error means that a frontend is stalled. The drain continues when it responds again.
        while close_group(&mut closer, group, rate).await.is_err() {}
    }
    tracing::info!("draining: all client connections are closed");
}

/// Closes all connections of a group, idle ones first. No new ones can appear, because handshakes are refused.
async fn close_group(closer: &mut Closer<'_>, group: Group, rate: Rate) -> Result<(), Failure> {
    let mut busy_since = None;
    loop {
        let count = closer.next_step(rate).await;
        let idle = closer.close_idle(group, count).await?;
        if idle.closed == count {
            continue;
        }
        if idle.busy == 0 {
            return Ok(());
        }
        let wait_start = busy_since.get_or_insert_with(Instant::now);
        if wait_start.elapsed() >= BUSY_WAIT_MAX {
            closer.close_any(group, count - idle.closed).await?;
        }
    }
}
