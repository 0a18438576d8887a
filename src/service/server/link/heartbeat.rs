//! The heartbeat thread: owns the election port, and keeps this member a leader or learner while the replica is
//! stalled.
//!
//! The ordinary pings between members pass through the replica. They stop when the replica's or the link's executor is
//! busy or blocked, for example by a large copy or by a write to the audit log. This thread then sends a heartbeat that
//! the replica has prepared in advance. It uses the election connections, which carry nothing else between elections.
//! No request passes through this thread.
//!
//! Invariant: a series of stalls gets heartbeats for at most `HeartbeatTiming::until_ms`, so a member that makes little
//! or no progress is still suspected. A heartbeat only postpones suspicion. It acknowledges nothing, and confirms no
//! leader.

use std::rc::Rc;
use std::time::Duration;

use codec::election::encode_heartbeat;
use futures_lite::future;
use ids::{Epoch, Millis};
use process::signals::Stop;
use runtime::{clock, sleep};

use super::LinkSettings;
use super::links::{FINISH_MAX, Links};
use super::messages::{Heartbeat, LinkEnds};
use super::stalls::StallSeries;

/// The interval between frames on an idle connection to a partner, so that a NAT or firewall does not drop it.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// How often the thread checks at shutdown whether its connections have closed.
const DRAIN_PAUSE: Duration = Duration::from_millis(2);

/// Runs the election port on the current executor until `finished` completes and the connections have closed.
pub(crate) async fn run(settings: LinkSettings, ends: LinkEnds, stop: Stop, finished: impl Future<Output = ()>) {
    let links = Links::new(settings, ends, stop).start_election_port();
    future::or(finished, future::or(watch_pulse(&links), send_keepalives(&links))).await;
    // `End` and the last notifications may still be in the mailbox.
    let drained = async {
        while !links.has_no_connections() {
            sleep(DRAIN_PAUSE).await;
        }
    };
    future::or(drained, sleep(FINISH_MAX)).await;
}

/// Sleeps until the replica's next tick would be overdue, and sends heartbeats if it is. Never returns.
async fn watch_pulse(links: &Rc<Links>) {
    let mut series = StallSeries::default();
    loop {
        let Some(heartbeat) = links.heartbeat().get() else {
            links.heartbeat().replaced().await;
            continue;
        };
        let ticked_at = heartbeat.pulse.get();
        let due_in_ms = ticked_at.plus(heartbeat.timing.after_ms).to_i64() - clock::monotonic().to_i64();
        if due_in_ms > 0 {
            sleep(Duration::from_millis(due_in_ms.unsigned_abs())).await;
        } else {
            send_during_stall(links, &heartbeat, ticked_at, &mut series).await;
        }
    }
}

/// Sends heartbeats up to the time limit, and returns when the replica ticks again.
///
/// A stall is logged only once it would have cost this member its place, because short ones are common on a busy host.
async fn send_during_stall(links: &Rc<Links>, heartbeat: &Heartbeat, ticked_at: Millis, series: &mut StallSeries) {
    let timing = &heartbeat.timing;
    let stall = series.begin(ticked_at, timing);
    // The stall is timed from when this thread noticed it, not from the last tick. If the whole process was paused, the
    // last tick is old, but the replica is about to tick again and there is nothing to log.
    let long_stall_at = clock::monotonic().plus(timing.suspect_ms - timing.after_ms);
    let mut has_warned = false;
    let mut has_given_up = false;

    while heartbeat.pulse.get() == ticked_at {
        let now = clock::monotonic();
        let stalled_ms = now.to_i64() - ticked_at.to_i64();
        let is_long = now >= long_stall_at;
        if stall.has_budget(now, timing) {
            if let Some(current) = links.heartbeat().get() {
                let (_, epoch) = current.term;
                send_heartbeat(links, &current, epoch, stall.id);
            }
            if is_long && !has_warned {
                has_warned = true;
                tracing::warn!(
                    stalled_ms,
                    "this member is stalled: sending heartbeats from a separate thread"
                );
            }
        } else if is_long && !has_given_up {
            has_given_up = true;
            tracing::warn!(
                stalled_ms,
                "this member is stalled for too long: no longer sending heartbeats"
            );
        }
        sleep(Duration::from_millis(timing.interval_ms.unsigned_abs())).await;
    }

    series.end(stall, heartbeat.pulse.get(), timing);
    if has_warned || has_given_up {
        let stalled_ms = heartbeat.pulse.get().to_i64() - ticked_at.to_i64();
        tracing::info!(stalled_ms, "this member is no longer stalled");
    }
}

/// Keeps idle election connections open by sending a heartbeat at each [`KEEPALIVE_INTERVAL`]. These heartbeats name
/// epoch 0, in which no member serves, so their receivers ignore them. Never returns.
async fn send_keepalives(links: &Rc<Links>) {
    loop {
        sleep(KEEPALIVE_INTERVAL).await;
        if let Some(heartbeat) = links.heartbeat().get() {
            let no_stall = Millis::default();
            send_heartbeat(links, &heartbeat, Epoch::new(0), no_stall);
        }
    }
}

/// Sends one heartbeat on each idle election connection. `stall` is the id of the stall for which the receiver should
/// postpone its suspicion of this member.
fn send_heartbeat(links: &Rc<Links>, heartbeat: &Heartbeat, epoch: Epoch, stall: Millis) {
    let (leader, _) = heartbeat.term;
    let mut bytes = Vec::new();
    encode_heartbeat((leader, epoch), stall, &heartbeat.config, &mut bytes);

    let bytes = bytes.into();
    for socket in &heartbeat.sockets {
        links.send_if_idle(*socket, &bytes);
    }
}
