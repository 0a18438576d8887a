//! The limit on sessions: `ringkeeper.maxSessions`.
//!
//! `maxClientCnxns` does not bound them, because a session outlives its connection until it expires. Near the limit,
//! the new sessions of each address are counted, and a warning names those that open many. At the limit, only those
//! addresses are refused, so that other clients and an operator's commands still get a session from a reserve.

use std::collections::HashMap;
use std::net::IpAddr;

use ids::Millis;
use output::logging::log_throttle::LogThrottle;

use super::context::Context;

/// The share of the limit from which the new sessions of each address are counted.
const WARN_PERCENT: u64 = 80;
/// The share of the limit from which all new sessions are refused. The part above 100% is the reserve.
const WITH_RESERVE_PERCENT: u64 = 110;
/// An address opens many sessions if it has opened more than this in the current period.
const FEW_SESSIONS: u32 = 64;
const PERIOD_MS: i64 = 60_000;
/// The most addresses that are counted in a period.
const ADDRESSES_MAX: usize = 4096;

/// One frontend's counts of new sessions, by address.
pub(crate) struct SessionLimit {
    /// The attempts to open a session in the current period.
    opened: HashMap<IpAddr, u32>,
    period_ends: Millis,
    warnings: LogThrottle,
}

impl Default for SessionLimit {
    fn default() -> SessionLimit {
        SessionLimit {
            opened: HashMap::new(),
            period_ends: Millis::new(i64::MIN),
            warnings: LogThrottle::of_clients(),
        }
    }
}

/// Returns whether the sessions have reached their limit.
pub(crate) fn is_reached(context: &Context) -> bool {
    session_count(context) >= context.shared.client_limits.sessions_max()
}

fn session_count(context: &Context) -> u64 {
    let global = context.tree.borrow().sessions().len();
    let local = context.shared.client_limits.local_sessions();
    (global + local) as u64
}

impl SessionLimit {
    /// Counts an attempt to open a session from `address`, and returns whether it is allowed.
    pub(crate) fn admits(&mut self, address: IpAddr, context: &Context, now: Millis) -> bool {
        let sessions = session_count(context);
        let limit = context.shared.client_limits.sessions_max();
        let percent = sessions.saturating_mul(100) / limit;
        if percent < WARN_PERCENT {
            return true;
        }

        let attempts = self.count(address, now);
        let opens_many = attempts > FEW_SESSIONS;
        let is_at_limit = percent >= 100;
        let is_reserve_used_up = percent >= WITH_RESERVE_PERCENT;
        let is_refused = is_reserve_used_up || (is_at_limit && opens_many);
        let message = match (is_refused, opens_many) {
            (false, false) => return true,
            (false, true) => "the sessions are near their limit, and this address opens many",
            (true, true) => {
                "refusing a session, because the sessions have reached their limit and this address opens many"
            }
            (true, false) => "refusing a session, because the sessions have reached their limit",
        };
        if self.warnings.on_failed(&address.to_string(), message, now) {
            tracing::warn!(
                %address, sessions, limit,
                "{message}; stop the client that leaks sessions and let them expire, or raise ringkeeper.maxSessions"
            );
        }
        !is_refused
    }

    /// Counts an attempt, and returns the number of those from `address` in this period.
    fn count(&mut self, address: IpAddr, now: Millis) -> u32 {
        if now >= self.period_ends || self.opened.len() > ADDRESSES_MAX {
            self.opened = HashMap::new();
            self.period_ends = now.plus(PERIOD_MS);
        }
        let count = self.opened.entry(address).or_default();
        *count = count.saturating_add(1);
        *count
    }
}
