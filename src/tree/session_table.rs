//! The sessions that are part of the replicated state, and how each was last resumed.
//!
//! A *fence* is a transaction that logs that a session was resumed on a new connection.
//!
//! Invariant: only an open session has a recorded resume, and the table has seen every fence after `loaded_zxid`.
//!
//! Expiry is not replicated, and is tracked by the `session` module.

use alloc::collections::BTreeMap;

use ids::{SessionId, Zxid};

use crate::compaction::is_sparse;
use crate::hash::NumberMap;

/// How a client has last resumed its session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastResume {
    /// With the fence that has this zxid.
    Fenced(Zxid),
    /// The client resumed the session before this zxid, and the tree has applied no fence for that. Only this copy of
    /// the tree has a record of that resume.
    Unfenced(Zxid),
}

impl LastResume {
    fn zxid(self) -> Zxid {
        match self {
            LastResume::Fenced(zxid) | LastResume::Unfenced(zxid) => zxid,
        }
    }
}

/// The sessions that a transaction has created and none has closed.
#[derive(Clone, Debug)]
pub(crate) struct SessionTable {
    timeouts_ms: BTreeMap<i64, i32>,
    /// The most sessions since `timeouts_ms` was built.
    peak_len: usize,
    /// The last resume of each open session by its client. Snapshots do not contain this.
    resumes: NumberMap<i64, LastResume>,
    /// The zxid of the snapshot from which the tree was loaded, or zero if it was not loaded from one.
    loaded_zxid: Zxid,
}

impl SessionTable {
    /// Creates a table without sessions.
    pub(crate) fn new() -> SessionTable {
        SessionTable {
            timeouts_ms: BTreeMap::new(),
            peak_len: 0,
            resumes: NumberMap::default(),
            loaded_zxid: Zxid::ZERO,
        }
    }

    /// Adds a session, or replaces its timeout.
    pub(crate) fn open(&mut self, session: SessionId, timeout_ms: i32) {
        self.timeouts_ms.insert(session.to_i64(), timeout_ms);
        self.peak_len = self.peak_len.max(self.timeouts_ms.len());
    }

    /// Removes a session and its last resume. Ignores unknown sessions.
    pub(crate) fn close(&mut self, session: SessionId) {
        self.timeouts_ms.remove(&session.to_i64());
        self.resumes.remove(&session.to_i64());
        if is_sparse(self.timeouts_ms.len(), self.peak_len) {
            // The map's remaining nodes are spread over the pages of all that it has had.
            self.timeouts_ms = self.timeouts_ms.clone();
            self.resumes.shrink_to_fit();
            self.peak_len = self.timeouts_ms.len();
        }
    }

    /// Returns whether the session is open.
    pub(crate) fn contains(&self, session: SessionId) -> bool {
        self.timeouts_ms.contains_key(&session.to_i64())
    }

    /// Returns whether no session is open.
    pub(crate) fn is_empty(&self) -> bool {
        self.timeouts_ms.is_empty()
    }

    /// Returns all sessions and their timeouts in milliseconds, ordered by id.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (SessionId, i32)> {
        self.timeouts_ms
            .iter()
            .map(|(&id, &timeout_ms)| (SessionId::new(id), timeout_ms))
    }

    /// Like [`SessionTable::iter`], but skips the ids below `first`.
    pub(crate) fn iter_from(&self, first: SessionId) -> impl Iterator<Item = (SessionId, i32)> {
        self.timeouts_ms
            .range(first.to_i64()..)
            .map(|(&id, &timeout_ms)| (SessionId::new(id), timeout_ms))
    }

    /// Records a resume of a session, unless the session is unknown or has a later resume. That happens if a fence is
    /// applied only after the next resume.
    pub(crate) fn record_resume(&mut self, session: SessionId, resume: LastResume) {
        let is_latest = self
            .last_resume(session)
            .is_none_or(|last| last.zxid() <= resume.zxid());
        if self.contains(session) && is_latest {
            self.resumes.insert(session.to_i64(), resume);
        }
    }

    /// Returns the latest resume that was recorded for the session.
    pub(crate) fn last_resume(&self, session: SessionId) -> Option<LastResume> {
        self.resumes.get(&session.to_i64()).copied()
    }

    /// Records that the sessions come from the snapshot at `zxid`, so that earlier resumes are unknown.
    pub(crate) fn set_loaded_zxid(&mut self, zxid: Zxid) {
        self.loaded_zxid = zxid;
    }

    /// Returns whether every fence after `zxid` was recorded.
    pub(crate) fn knows_resumes_after(&self, zxid: Zxid) -> bool {
        zxid >= self.loaded_zxid
    }
}
