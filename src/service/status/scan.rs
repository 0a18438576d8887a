//! Reads tables that grow with the data, one page per turn.
//!
//! A [`Scan`] is only a position, so the table's owner keeps no state, and the table may change between pages.
//!
//! Invariant: a page takes one slice of work. An entry that exists from the first page to the last is in exactly one
//! page.

use std::net::SocketAddr;

use ids::{Millis, SessionId};
use runtime::work::{self, Slice};
use tree::session::SessionTracker;
use tree::tree::Tree;
use tree::watch::WatcherId;

use crate::quota::QuotaStatus;
use crate::report::ConnStatus;

/// A table, and the slot or key at which its next page starts.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Scan {
    /// The status of a frontend's connections.
    Connections(u32),
    /// The timeouts of a frontend's connections.
    Timeouts(u32),
    /// Resets the statistics of a frontend's connections. Its pages have no rows.
    ResetStats(u32),
    /// A frontend's data watches.
    Watches(u32),
    /// A frontend's connections that have a data watch, or whose last one has fired.
    Watchers(u32),
    /// The tree's ephemerals.
    Ephemerals(u32),
    /// The tree's sessions.
    Sessions(SessionId),
    /// The tree's quotas.
    Quotas(String),
    /// The sessions whose expiry the replica tracks.
    Expiries(SessionScope, u32),
}

/// Selects one of the replica's session trackers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionScope {
    /// The sessions that all members know.
    Global,
    /// The sessions that only this server knows.
    Local,
}

/// One entry of a table.
#[derive(Debug)]
pub enum Row {
    /// A connection's status.
    Connection(ConnStatus),
    /// A connection's peer, session and timeout in ms.
    Timeout(SocketAddr, SessionId, i32),
    /// A watch's connection, session and path.
    Watch(WatcherId, SessionId, String),
    /// A connection that `wchc` lists, and its session.
    Watcher(WatcherId, SessionId),
    /// An ephemeral's owner and path.
    Ephemeral(SessionId, String),
    /// A session and its timeout in ms.
    Session(SessionId, i32),
    /// A quota.
    Quota(QuotaStatus),
    /// A session and its expiry time.
    Expiry(SessionScope, SessionId, Millis),
}

/// The rows of one slice of work.
#[derive(Debug)]
pub struct Page {
    /// The rows. A page that is not the last may have none.
    pub rows: Vec<Row>,
    /// The next page, if any.
    pub next: Option<Scan>,
}

impl Page {
    /// Takes one slice of `entries`, each with its own position. An empty slot also counts as work.
    pub fn fill(entries: impl Iterator<Item = (Scan, Option<Row>)>) -> Page {
        let slice = Slice::begin();
        let mut rows = Vec::new();
        for (position, row) in entries {
            if slice.is_used_up() {
                return Page {
                    rows,
                    next: Some(position),
                };
            }
            work::charge(work::units_of_item(row.as_ref().map_or(0, Row::text_len)));
            if let Some(row) = row {
                rows.push(row);
            }
        }
        Page { rows, next: None }
    }

    /// Reads a page of [`Scan::Ephemerals`].
    pub fn of_ephemerals(tree: &Tree, first: u32) -> Page {
        let entry = |(slot, owner, path)| (Scan::Ephemerals(slot), Some(Row::Ephemeral(owner, path)));
        Page::fill(tree.ephemerals_from(first).map(entry))
    }

    /// Reads a page of [`Scan::Sessions`].
    pub fn of_sessions(tree: &Tree, first: SessionId) -> Page {
        let entry = |(id, timeout_ms)| (Scan::Sessions(id), Some(Row::Session(id, timeout_ms)));
        Page::fill(tree.sessions_from(first).map(entry))
    }

    /// Reads a page of [`Scan::Quotas`].
    pub fn of_quotas(tree: &Tree, first: &str) -> Page {
        // The root's quota is reported, although the tree does not enforce it.
        let root = first.is_empty().then_some("");
        let paths = root.into_iter().chain(tree.quotas_from(first));
        let row = |path| QuotaStatus::read(tree, path).map(Row::Quota);
        Page::fill(paths.map(|path| (Scan::Quotas(path.to_owned()), row(path))))
    }

    /// Reads a page of [`Scan::Expiries`].
    pub fn of_expiries(tracker: &SessionTracker, scope: SessionScope, first: u32) -> Page {
        let row = |(session, due)| Row::Expiry(scope, session, due);
        let slots = tracker.slots_from(first);
        Page::fill(slots.map(|(slot, session)| (Scan::Expiries(scope, slot), session.map(row))))
    }
}

impl Row {
    fn text_len(&self) -> usize {
        match self {
            Row::Watch(.., path) | Row::Ephemeral(_, path) => path.len(),
            Row::Quota(quota) => quota.path.len() + quota.limits.len() + quota.usage.len(),
            Row::Connection(_) | Row::Timeout(..) | Row::Watcher(..) | Row::Session(..) | Row::Expiry(..) => 0,
        }
    }
}
