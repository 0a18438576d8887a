//! Warns of a tree that nears its limit, of a session that nears its limit on ephemerals, and of child lists that near
//! what a Java client can read.

use ids::{Millis, SessionId};
use metrics::{Counter, Metrics};
use output::logging::log_throttle::LogThrottle;
use status::roles::Mode;
use tree::code::Code;
use tree::effects::Effects;
use tree::tree::Tree;
use tree::txn::{Txn, TxnOp};

use super::connection::Conn;
use super::context::Context;

/// The maximum number of top-level znodes whose growth is tracked. When the list is full, a new znode replaces the one
/// whose size has changed least.
const TRACKED_MAX: usize = 64;
/// Names and paths are cut to this many bytes.
const PATH_LEN_MAX: usize = 256;
/// The time in which past growth loses half of its weight.
const HALF_LIFE_MS: i64 = 600_000;

/// A warning names a session that has reached this share of its limit on ephemerals.
const EPHEMERALS_WARN_PERCENT: u64 = 80;

const LIST_ADVICE: &str =
    "a Java client cannot read a list above its jute.maxbuffer, so delete children or spread them over several parents";

/// The state of a frontend's warnings about sizes.
pub(crate) struct SizeWarnings {
    growth: RecentGrowth,
    throttle: LogThrottle,
}

impl Default for SizeWarnings {
    fn default() -> SizeWarnings {
        SizeWarnings {
            growth: RecentGrowth::default(),
            throttle: LogThrottle::of_clients(),
        }
    }
}

impl SizeWarnings {
    /// Handles a transaction that was applied to a tree of `before_bytes`.
    #[inline]
    pub(crate) fn on_applied(
        &mut self,
        txn: &Txn,
        before_bytes: u64,
        effects: &Effects,
        context: &Context,
        metrics: &mut Metrics,
        now: Millis,
    ) {
        let tree = context.tree.borrow();
        let grown_bytes = tree.memory_bytes().cast_signed() - before_bytes.cast_signed();
        if grown_bytes != 0
            && let Some(path) = changed_path(&txn.op)
        {
            self.growth.add(path, txn.session, grown_bytes, now);
        }
        if grown_bytes > 0
            && let Some(path) = created_ephemeral(&txn.op)
        {
            self.check_ephemerals(txn.session, path, context, now);
        }
        if let Some((path, children)) = effects.wide_parent() {
            metrics.count(Counter::WideZnodes, 1);
            self.warn_of_wide_parent(shortened(path), children, txn.session, now);
        }
        if context.mode != Mode::Idle {
            self.check_data_limit(txn, &tree, context, metrics, now);
        }
    }

    /// Counts a write that the leader has refused at the data limit, and warns of a tree that is at or near it.
    #[inline]
    fn check_data_limit(&mut self, txn: &Txn, tree: &Tree, context: &Context, metrics: &mut Metrics, now: Millis) {
        let limit = &context.shared.data_limit;
        let is_enforced = limit.enforced(tree).is_some();
        let message = if is_refused_at_limit(&txn.op) {
            metrics.count(Counter::WritesRefusedDataLimit, 1);
            limit.on_refused(tree, now);
            "writes fail because the data has reached the leader's memory limit"
        } else if !limit.is_near(tree) {
            return;
        } else if is_enforced {
            "the data is near its memory limit, at which writes that add data fail"
        } else {
            "the memory limit is suspended, because the data was above it at the start"
        };
        self.warn_of_tree(message, context, now);
    }

    /// Counts and logs a child list of `len` bytes for which [`is_long_list`] is true.
    pub(crate) fn on_long_list(&mut self, path: &str, len: usize, conn: &Conn, metrics: &mut Metrics, now: Millis) {
        metrics.count(Counter::LongChildLists, 1);
        let path = shortened(path);
        let session = conn.session();
        if self.throttle.on_failed("list", path, now) {
            tracing::warn!(path, %session, peer = %conn.peer(), "a child list has {len} bytes; {LIST_ADVICE}");
        }
    }

    fn warn_of_wide_parent(&mut self, path: &str, children: u32, session: SessionId, now: Millis) {
        if self.throttle.on_failed("children", &format!("{children}{path}"), now) {
            tracing::warn!(path, %session, "a znode has {children} children; {LIST_ADVICE}");
        }
    }

    /// Warns if the session that has just created the ephemeral at `path` is near its limit.
    fn check_ephemerals(&mut self, session: SessionId, path: &str, context: &Context, now: Millis) {
        let count = context.tree.borrow().weighted_ephemerals_of(session);
        let limit = context.shared.client_limits.ephemerals_max();
        let is_near = count * 100 / limit >= EPHEMERALS_WARN_PERCENT;
        if is_near && self.throttle.on_failed("ephemerals", &session.to_string(), now) {
            tracing::warn!(
                %session, path = shortened(path), limit,
                "a session is near its limit on ephemeral znodes, at which its creates fail with QUOTAEXCEEDED; fix \
                 this client if it leaks them, or raise ringkeeper.maxEphemeralsPerSession"
            );
        }
    }

    #[cold]
    fn warn_of_tree(&mut self, message: &str, context: &Context, now: Millis) {
        if !self.throttle.on_failed("tree", message, now) {
            return;
        }
        let limit = &context.shared.data_limit;
        let largest = self.growth.largest();
        let remedy = if limit.is_bound_by_volume() {
            "enlarge the volume, of which ringkeeper.dataMemoryMb=auto allows a third"
        } else {
            "raise ringkeeper.dataMemoryMb"
        };
        tracing::warn!(
            session = largest.map(|subtree| tracing::field::display(subtree.session)),
            growing = largest.map(|subtree| &*subtree.top),
            used_mib = context.tree.borrow().memory_bytes() >> 20,
            limit_mib = limit.bytes() >> 20,
            "{message}; delete znodes, which `ringkeeper cli du /` helps to find, or {remedy}"
        );
    }
}

/// Returns whether a reply of `len` bytes is more than half of what a client with this server's `jute.maxbuffer`
/// accepts.
#[inline]
pub(crate) fn is_long_list(len: usize, context: &Context) -> bool {
    len > context.settings.frame_len_max_bytes / 2
}

/// Returns whether the leader rejected a write at its limit. No other transaction has this error.
fn is_refused_at_limit(op: &TxnOp) -> bool {
    match op {
        TxnOp::Error(code) => *code == Code::SystemError,
        TxnOp::Multi(ops) => ops.iter().any(is_refused_at_limit),
        _ => false,
    }
}

/// Returns a path that `op` changes. Its other paths are usually below the same top-level znode.
fn changed_path(op: &TxnOp) -> Option<&str> {
    match op {
        TxnOp::Multi(ops) => {
            let first_create = ops.iter().find(|op| matches!(op, TxnOp::Create(_)));
            first_create.or(ops.last())?.path()
        }
        TxnOp::CloseSession { paths } => paths.as_ref()?.first().map(|path| &**path),
        op => op.path(),
    }
}

/// Returns the path of an ephemeral that `op` creates.
fn created_ephemeral(op: &TxnOp) -> Option<&str> {
    match op {
        TxnOp::Create(create) if create.ephemeral => Some(&create.path),
        TxnOp::Multi(ops) => ops.iter().find_map(created_ephemeral),
        _ => None,
    }
}

/// Cuts a path for a log line.
pub(crate) fn shortened(path: &str) -> &str {
    &path[..path.floor_char_boundary(PATH_LEN_MAX)]
}

/// Returns the top-level znode that `path` is below. The root's own children are counted together, under the root.
fn top_of(path: &str) -> &str {
    match path.bytes().skip(1).position(|byte| byte == b'/') {
        Some(name_len) => shortened(&path[..=name_len]),
        None => "/",
    }
}

/// The net growth below each top-level znode, from which a warning names the subtree that grows most. Deletes are
/// subtracted, because counting only creates would blame a busy queue for another client's leak.
#[derive(Default)]
struct RecentGrowth {
    /// The subtree that has changed last is first, because the next change is likely to be there too.
    by_top: Vec<Subtree>,
    /// The time of the last change, in half-lives.
    period: i64,
}

struct Subtree {
    top: Box<str>,
    grown_bytes: i64,
    /// The last session that has added data.
    session: SessionId,
}

impl RecentGrowth {
    /// Records that `session` has grown the subtree that contains `path` by `bytes`, which may be negative.
    fn add(&mut self, path: &str, session: SessionId, bytes: i64, now: Millis) {
        self.decay(now);

        let top = top_of(path);
        let tracked = self.by_top.iter().position(|subtree| *subtree.top == *top);
        let at = match tracked {
            Some(at) => at,
            None => self.track(top),
        };
        self.by_top[at].grown_bytes += bytes;
        if bytes > 0 {
            self.by_top[at].session = session;
        }
        self.by_top.swap(0, at);
    }

    /// Halves all growth once for each half-life that has begun since the last change.
    #[inline]
    fn decay(&mut self, now: Millis) {
        let period = now.to_i64() / HALF_LIFE_MS;
        let passed = period - self.period;
        self.period = period;
        if passed > 0 {
            let halvings = passed.min(i64::from(i64::BITS - 1));
            for subtree in &mut self.by_top {
                subtree.grown_bytes >>= halvings;
            }
        }
    }

    /// Starts to track a top-level znode, and returns its index.
    fn track(&mut self, top: &str) -> usize {
        if self.by_top.len() == TRACKED_MAX {
            let least = (0..TRACKED_MAX).min_by_key(|at| self.by_top[*at].grown_bytes.abs());
            self.by_top.swap_remove(least.expect("the list is full"));
        }
        self.by_top.push(Subtree {
            top: top.into(),
            grown_bytes: 0,
            session: SessionId::NONE,
        });
        self.by_top.len() - 1
    }

    fn largest(&self) -> Option<&Subtree> {
        self.by_top
            .iter()
            .filter(|subtree| subtree.grown_bytes > 0)
            .max_by_key(|subtree| subtree.grown_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_leak_stands_out_among_busy_znodes_and_old_growth() {
        const MINUTE_MS: i64 = 60_000;
        const OLD_BYTES: i64 = 1_000_000;
        const LEAKED_BYTES: i64 = 101;
        const QUEUED_BYTES: i64 = 50_000;
        let mut growth = RecentGrowth::default();
        let leaker = SessionId::new(1);
        let other = SessionId::new(2);
        growth.add("/old/data", other, OLD_BYTES, Millis::new(0));

        // Hours later, each minute has a small leak, and a new queue that fills and drains.
        for minute in 200..270 {
            let busy = format!("/queue{minute}/item");
            let now = Millis::new(minute * MINUTE_MS);
            growth.add("/leak/a/b", leaker, LEAKED_BYTES, now);
            growth.add("/leak/a/c", other, -1, now);
            growth.add(&busy, other, QUEUED_BYTES, now);
            growth.add(&busy, other, -QUEUED_BYTES, now);
        }

        let largest = growth.largest().unwrap();
        assert_eq!(&*largest.top, "/leak");
        assert_eq!(largest.session, leaker);
        assert_eq!(growth.by_top.len(), TRACKED_MAX);
    }
}
