//! Renews the session's lease while it holds ephemeral znodes. The cost does not depend on their number.
//!
//! Probes are sent at a fixed rate, without waiting for replies. A probe is a `sync`, or, when the lease is getting
//! short, a transaction that only checks one holder's znodes. `core/lease.rs` explains why both requests are needed.
//!
//! With a session timeout T and a round-trip time r, the remaining lease of a healthy client stays above the smaller of
//! `0.52 T - r` and `0.6 T - 3 r`. The first bound arises because a renewal is sent at most one probe interval (T/32)
//! after the lease falls below 55% of T, and takes one round trip. The second is the smaller one only on a slow link,
//! where r exceeds 4% of T.

use std::collections::BTreeMap;

use ids::Millis;
use proto::record::{ANY_VERSION, CheckVersionRequest, MultiOp, MultiRequest, Request, SyncRequest};

use crate::core::{Action, Core};

/// Probes per session timeout.
const PROBES: i64 = 32;
/// When the remaining lease is below this percentage of the timeout, a probe is a transaction. That is about every
/// fourth probe.
const RENEW_BELOW_PERCENT: i64 = 55;

/// The holders that need the lease, and the time of the next probe.
#[derive(Default)]
pub(super) struct Probes {
    /// The absolute paths of each holder's znodes.
    holders: BTreeMap<u64, Vec<String>>,
    /// The holder whose znodes the last probe has used. They take turns, because a probe fails if its znodes are gone.
    last_used: u64,
    /// `None` without holders, and without a session.
    due: Option<Millis>,
}

impl Probes {
    /// Returns when [`on_time`](Probes::on_time) must next be called.
    pub(crate) fn next_time(&self) -> Option<Millis> {
        self.due
    }

    /// Sends a probe if one is due.
    pub(crate) fn on_time(&mut self, core: &mut Core, now: Millis, out: &mut Vec<Action>) {
        if self.due.is_none_or(|due| now < due) {
            return;
        }
        self.due = next_probe(core, now);
        let later = self.holders.range(self.last_used + 1..);
        let Some((&holder, paths)) = later.chain(&self.holders).next() else {
            return;
        };
        self.last_used = holder;

        let timeout_ms = core.timeout_ms().unwrap_or_default();
        let is_long = core.lease_until() > Some(now.plus(timeout_ms * RENEW_BELOW_PERCENT / 100));
        let request = if is_long {
            let path = Some(paths[0].as_str().into());
            Request::Sync(SyncRequest { path })
        } else {
            Request::Multi(MultiRequest { ops: check_ops(paths) })
        };
        core.probe(&request, now, out);
    }

    /// Adds a holder, and returns its key.
    pub(crate) fn add_holder(&mut self, paths: Vec<String>, core: &Core, now: Millis) -> u64 {
        let holder = self.holders.last_key_value().map_or(0, |(last, _)| last + 1);
        self.holders.insert(holder, paths);
        self.due = self.due.or_else(|| next_probe(core, now));
        holder
    }

    /// Removes a holder. The probes end with the last one.
    pub(crate) fn remove_holder(&mut self, holder: u64) {
        self.holders.remove(&holder);
        if self.holders.is_empty() {
            self.due = None;
        }
    }
}

/// Returns the operations of a transaction that only checks that the znodes at `paths` exist.
pub fn check_ops(paths: &[String]) -> Vec<MultiOp<'_>> {
    let checks = paths.iter().map(|path| CheckVersionRequest {
        path: Some(path.into()),
        version: ANY_VERSION,
    });
    checks.map(MultiOp::Check).collect()
}

fn next_probe(core: &Core, now: Millis) -> Option<Millis> {
    Some(now.plus(interval_ms(core.timeout_ms()?)))
}

/// Returns the time between two probes of a session with this timeout.
pub(super) fn interval_ms(timeout_ms: i64) -> i64 {
    timeout_ms / PROBES + 1
}
