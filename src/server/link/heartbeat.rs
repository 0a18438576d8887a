//! The heartbeat thread: owns the election port, and keeps this member in its role while the replica is stalled.
//!
//! Pings and pongs pass through the replica, so they stop when its executor or the link's is busy or blocked, for
//! example by a large copy or by a write to a frozen disk. This thread then sends the replica's prepared heartbeat on
//! the election connections, which carry nothing else between elections. No request passes through this thread.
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
use super::messages::{FromLink, Heartbeat, HeartbeatEnds, LinkEnds, MemberPort};
use super::stalls::{HeartbeatTiming, StallSeries};
use crate::mailbox::Inlet;

/// The number of the heartbeat thread's first incoming connection. The link's executor never counts this far.
const ELECTION_ACCEPTED_FIRST: u64 = 1 << 62;

/// The interval between frames on an idle connection to a partner, so that a NAT or firewall does not drop it.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);

/// How often the thread checks at shutdown whether its connections have closed.
const DRAIN_PAUSE: Duration = Duration::from_millis(2);

/// Runs the election port on the current executor until `finished` completes and the connections have closed.
pub async fn run(settings: LinkSettings, ends: LinkEnds, stop: Stop, finished: impl Future<Output = ()>) {
    let links = Links::new(settings, ends, stop).start_election_port();
    future::or(finished, future::or(links.watch_pulse(), links.send_keepalives())).await;
    // `End` and the last notifications may still be in the mailbox.
    let drained = async {
        while !links.has_no_connections() {
            sleep(DRAIN_PAUSE).await;
        }
    };
    future::or(drained, sleep(FINISH_MAX)).await;
}

impl Links {
    /// Starts the link role with the quorum port, and leaves the election port to the heartbeat thread.
    pub fn start_quorum_port(mut self, ends: HeartbeatEnds) -> Rc<Links> {
        self.ports
            .get_mut()
            .retain(|port| port.member_port == MemberPort::Quorum);
        self.to_elections = Some(ends.to_thread);
        let links = Rc::new(self);
        links.spawn();
        runtime::spawn(Rc::clone(&links).receive_from_elections(ends.from_thread)).detach();
        links
    }

    /// Starts the heartbeat thread's part of the link role.
    fn start_election_port(mut self) -> Rc<Links> {
        self.ports
            .get_mut()
            .retain(|port| port.member_port == MemberPort::Election);
        self.counts.start_ids_at(ELECTION_ACCEPTED_FIRST);
        let links = Rc::new(self);
        links.spawn_mailbox_tasks();
        runtime::spawn(Rc::clone(&links.peers).refresh_names()).detach();
        links
    }

    /// Passes the heartbeat thread's messages to the replica. While the replica's mailbox is full, the thread's fills up
    /// too, and the thread stops reading.
    async fn receive_from_elections(self: Rc<Self>, inlet: Inlet<FromLink>) {
        while let Some(messages) = inlet.receive().await {
            // Wait only once, so that quorum traffic that refills the mailbox cannot starve the election port.
            if self.to_replica.is_full() {
                self.relay_room.wait().await;
            }
            for message in messages {
                self.to_replica.post(message);
            }
            self.to_replica.dispatch();
        }
    }

    /// Returns the heartbeat, if there is a member to send it to.
    fn current_heartbeat(&self) -> Option<Rc<Heartbeat>> {
        self.heartbeat
            .borrow()
            .clone()
            .filter(|heartbeat| !heartbeat.sockets.is_empty())
    }

    /// Sleeps until the replica's next tick would be overdue, and sends heartbeats if it is. Never returns.
    async fn watch_pulse(self: &Rc<Self>) {
        let mut series = StallSeries::default();
        loop {
            let Some(heartbeat) = self.current_heartbeat() else {
                self.has_heartbeat.wait().await;
                continue;
            };
            let ticked_at = heartbeat.pulse.get();
            let due_ms = ticked_at.plus(heartbeat.timing.after_ms).to_i64() - clock::monotonic().to_i64();
            if due_ms > 0 {
                sleep(Duration::from_millis(due_ms.unsigned_abs())).await;
            } else {
                self.bridge_stall(&heartbeat, ticked_at, &mut series).await;
            }
        }
    }

    /// Sends heartbeats up to the time limit, and returns when the replica ticks again.
    ///
    /// A stall is logged only once it would have cost this member its role, because short ones are common on a busy host.
    async fn bridge_stall(self: &Rc<Self>, heartbeat: &Heartbeat, ticked_at: Millis, series: &mut StallSeries) {
        let HeartbeatTiming {
            after_ms,
            interval_ms,
            suspect_ms,
            ..
        } = heartbeat.timing;
        let stall = series.begin(ticked_at, &heartbeat.timing);
        let noticed_at = clock::monotonic();
        let mut has_warned = false;
        let mut has_given_up = false;
        while heartbeat.pulse.get() == ticked_at {
            let now = clock::monotonic();
            let stalled_ms = now.to_i64() - ticked_at.to_i64();
            // If the whole process was paused, the replica is about to tick, and there is nothing to report.
            let is_long = now >= noticed_at.plus(suspect_ms - after_ms);
            if stall.has_budget(now, &heartbeat.timing) {
                if let Some(current) = self.current_heartbeat() {
                    self.send_heartbeat(&current, current.term.1, stall.id);
                }
                if is_long && !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        stalled_ms,
                        "this member is stalled: sending heartbeats from a separate thread"
                    );
                }
            } else if is_long && !std::mem::replace(&mut has_given_up, true) {
                tracing::warn!(
                    stalled_ms,
                    "this member is stalled for too long: no longer sending heartbeats"
                );
            }
            sleep(Duration::from_millis(interval_ms.unsigned_abs())).await;
        }
        series.end(stall, heartbeat.pulse.get(), &heartbeat.timing);
        if has_warned || has_given_up {
            let stalled_ms = heartbeat.pulse.get().to_i64() - ticked_at.to_i64();
            tracing::info!(stalled_ms, "this member is no longer stalled");
        }
    }

    /// Sends heartbeats for epoch 0, which the partners ignore because no member serves in it. Never returns.
    async fn send_keepalives(self: &Rc<Self>) {
        loop {
            sleep(KEEPALIVE_INTERVAL).await;
            if let Some(heartbeat) = self.current_heartbeat() {
                self.send_heartbeat(&heartbeat, Epoch::new(0), Millis::default());
            }
        }
    }

    fn send_heartbeat(self: &Rc<Self>, heartbeat: &Heartbeat, epoch: Epoch, stall: Millis) {
        let mut bytes = Vec::new();
        encode_heartbeat((heartbeat.term.0, epoch), stall, &heartbeat.config, &mut bytes);
        let bytes = bytes.into();
        for socket in heartbeat.sockets.iter() {
            self.send_if_idle(*socket, &bytes);
        }
    }
}
