//! The timers of a session: connection attempts, pings, probes for a writable server, and the session's own deadline.

use ids::Millis;
use proto::record::{Request, xid};

use super::frames::framed;
use super::silence::Awaited;
use super::{Action, Core, Phase};

/// Minimum timeout of a connection attempt.
const ATTEMPT_MIN_MS: i64 = 200;
/// Initial and maximum interval between probes for a writable server. The interval doubles each time.
pub(super) const PROBE_INTERVAL_MIN_MS: i64 = 100;
const PROBE_INTERVAL_MAX_MS: i64 = 60_000;

/// The schedule on which a client of a read-only server looks for a writable one.
#[derive(Clone, Copy, Debug)]
pub(super) struct WritableProbe {
    due: Millis,
    /// The interval after the probe that is due next.
    interval_ms: i64,
}

impl WritableProbe {
    /// Schedules the first probe of a connection that starts serving at `now`.
    pub(crate) fn first(now: Millis) -> WritableProbe {
        WritableProbe {
            due: now.plus(PROBE_INTERVAL_MIN_MS),
            interval_ms: PROBE_INTERVAL_MIN_MS,
        }
    }

    fn advance(&mut self) {
        self.due = self.due.plus(self.interval_ms);
        self.interval_ms = (self.interval_ms * 2).min(PROBE_INTERVAL_MAX_MS);
    }
}

impl Core {
    /// Handles all timers that are due at `now`.
    pub fn on_time(&mut self, now: Millis, out: &mut Vec<Action>) {
        let is_past_deadline = self.established.is_some_and(|session| now >= session.lives_until);
        if is_past_deadline && !self.is_serving() {
            self.lose_session(out);
            if let Phase::Handshaking { .. } | Phase::Authenticating { .. } = self.phase {
                // Abort the handshake. Otherwise the server might resume the abandoned session and keep its ephemeral
                // znodes alive.
                return self.disconnect(now, out);
            }
        }

        match self.phase {
            Phase::Backoff { until } => {
                if now >= until {
                    self.start_attempt(now, out);
                }
            }
            Phase::Connecting { deadline, .. }
            | Phase::Handshaking { deadline, .. }
            | Phase::Authenticating { deadline, .. } => {
                if now >= deadline {
                    self.disconnect(now, out);
                }
            }
            Phase::Serving(_) => self.on_time_while_serving(now, out),
            Phase::Ended => {}
        }
    }

    /// Returns when [`on_time`](Core::on_time) must next be called.
    pub fn next_time(&self) -> Option<Millis> {
        let phase_end = match self.phase {
            Phase::Backoff { until } => until,
            Phase::Connecting { deadline, .. }
            | Phase::Handshaking { deadline, .. }
            | Phase::Authenticating { deadline, .. } => deadline,
            Phase::Serving(_) => return Some(self.next_time_while_serving()),
            Phase::Ended => return None,
        };
        match self.established {
            Some(session) => Some(phase_end.min(session.lives_until)),
            None => Some(phase_end),
        }
    }

    /// Connects to the next server, which gets an equal part of the session timeout to respond.
    fn start_attempt(&mut self, now: Millis, out: &mut Vec<Action>) {
        let server = self.servers.next_try();
        let share_ms = i64::from(self.config.timeout_ms) / self.servers.count() as i64;
        let limit_ms = self.lease.begin_attempt(share_ms, self.servers.count());
        self.phase = Phase::Connecting {
            server: server.clone(),
            deadline: now.plus(limit_ms.max(ATTEMPT_MIN_MS)),
        };
        out.push(Action::Connect(server));
    }

    fn on_time_while_serving(&mut self, now: Millis, out: &mut Vec<Action>) {
        let Phase::Serving(server) = &self.phase else { return };
        if now >= self.silence_deadline() {
            self.silence.on_exceeded(self.awaited_reply());
            // A frozen server would accept the next connection too, and use up the rest of the timeout.
            self.servers.avoid(server);
            return self.disconnect(now, out);
        }

        if let Some(probe) = &mut self.writable_probe
            && now >= probe.due
        {
            probe.advance();
            if let Some(candidate) = self.servers.another(server) {
                out.push(Action::Look(candidate));
            }
        }

        if self.pinged.is_none() && now >= self.next_ping_time() {
            self.pinged = Some(now);
            self.last_sent = now;
            out.push(Action::Send(framed(xid::PING, &Request::Ping)));
        }
    }

    fn next_time_while_serving(&self) -> Millis {
        let mut next = self.silence_deadline();
        if self.pinged.is_none() {
            next = next.min(self.next_ping_time());
        }
        if let Some(probe) = self.writable_probe {
            next = next.min(probe.due);
        }
        next
    }

    fn next_ping_time(&self) -> Millis {
        self.last_sent.plus(self.lease.ping_interval_ms())
    }

    /// Returns when the connection is given up, unless the server sends something first.
    fn silence_deadline(&self) -> Millis {
        let timeout_ms = self.timeout_ms().unwrap_or(0);
        let limit_ms = self.silence.limit_ms(timeout_ms, self.awaited_reply());
        self.last_received.plus(limit_ms)
    }

    fn awaited_reply(&self) -> Awaited {
        match self.sent.front() {
            Some(oldest) if oldest.request.is_page => Awaited::Page,
            _ => Awaited::Other,
        }
    }
}
