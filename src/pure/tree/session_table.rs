//! The sessions that are part of the replicated state, their passwords, and how each was last resumed.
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
use crate::password::{PasswordKind, PasswordRecord, SessionPassword};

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

/// What the table has of an open session.
#[derive(Clone, Copy, Debug)]
struct OpenSession {
    timeout_ms: i32,
    password: SessionPassword,
}

/// The sessions that a transaction has created and none has closed.
#[derive(Clone, Debug)]
pub(crate) struct SessionTable {
    by_id: BTreeMap<i64, OpenSession>,
    /// The number of sessions that accept only a secret password.
    secret_len: usize,
    /// The kind of password with which the last session was opened, or `Computed` if a retirement has followed.
    newest_kind: PasswordKind,
    /// The most sessions since `by_id` was built.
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
            by_id: BTreeMap::new(),
            secret_len: 0,
            newest_kind: PasswordKind::Computed,
            peak_len: 0,
            resumes: NumberMap::default(),
            loaded_zxid: Zxid::ZERO,
        }
    }

    /// Adds a session. If it is open already, only its timeout is replaced.
    pub(crate) fn open(&mut self, session: SessionId, timeout_ms: i32, password: SessionPassword) {
        self.newest_kind = password.kind();
        if let Some(open) = self.by_id.get_mut(&session.to_i64()) {
            open.timeout_ms = timeout_ms;
            return;
        }
        self.by_id
            .insert(session.to_i64(), OpenSession { timeout_ms, password });
        self.secret_len += secret_count(password);
        self.peak_len = self.peak_len.max(self.by_id.len());
    }

    /// Removes a session and its last resume. Ignores unknown sessions.
    pub(crate) fn close(&mut self, session: SessionId) {
        if let Some(closed) = self.by_id.remove(&session.to_i64()) {
            self.secret_len -= secret_count(closed.password);
        }
        self.resumes.remove(&session.to_i64());
        if is_sparse(self.by_id.len(), self.peak_len) {
            // The map's remaining nodes are spread over the pages of all that it has had.
            self.by_id = self.by_id.clone();
            self.resumes.shrink_to_fit();
            self.peak_len = self.by_id.len();
        }
    }

    /// Returns whether the session is open.
    pub(crate) fn contains(&self, session: SessionId) -> bool {
        self.by_id.contains_key(&session.to_i64())
    }

    /// Returns all sessions and their timeouts in milliseconds, ordered by id.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = (SessionId, i32)> {
        self.by_id
            .iter()
            .map(|(&id, open)| (SessionId::new(id), open.timeout_ms))
    }

    /// Like [`SessionTable::iter`], but skips the ids below `first`.
    pub(crate) fn iter_from(&self, first: SessionId) -> impl Iterator<Item = (SessionId, i32)> {
        self.by_id
            .range(first.to_i64()..)
            .map(|(&id, open)| (SessionId::new(id), open.timeout_ms))
    }

    /// Returns the passwords of an open session.
    pub(crate) fn password(&self, session: SessionId) -> Option<SessionPassword> {
        self.by_id.get(&session.to_i64()).map(|open| open.password)
    }

    /// Returns the number of sessions that accept only a secret password.
    pub(crate) fn secret_len(&self) -> usize {
        self.secret_len
    }

    /// Returns the kind of password with which the last session was opened, or `Computed` if a retirement has followed.
    pub(crate) fn newest_kind(&self) -> PasswordKind {
        self.newest_kind
    }

    /// Records that computed passwords are given out, and lets `session` accept its own too if it is open.
    pub(crate) fn retire_password(&mut self, session: SessionId) {
        self.newest_kind = PasswordKind::Computed;
        if let Some(password) = self.password(session) {
            self.set_password(session, password.retired());
        }
    }

    /// Returns what a snapshot must record about the passwords.
    pub(crate) fn password_records(&self) -> impl Iterator<Item = PasswordRecord> {
        let in_use = (self.newest_kind == PasswordKind::Secret).then_some(PasswordRecord::InUse);
        let sessions = self.by_id.iter();
        let records = sessions.filter_map(|(&id, open)| PasswordRecord::of(SessionId::new(id), open.password));
        records.chain(in_use)
    }

    /// Restores a record of a snapshot, after all of its sessions.
    pub(crate) fn load_password(&mut self, record: PasswordRecord) {
        match record {
            PasswordRecord::InUse => self.newest_kind = PasswordKind::Secret,
            PasswordRecord::Secret(session, hash) => self.set_password(session, SessionPassword::Secret(hash)),
            PasswordRecord::Retired(session, hash) => self.set_password(session, SessionPassword::Retired(hash)),
        }
    }

    fn set_password(&mut self, session: SessionId, password: SessionPassword) {
        if let Some(open) = self.by_id.get_mut(&session.to_i64()) {
            self.secret_len -= secret_count(open.password);
            self.secret_len += secret_count(password);
            open.password = password;
        }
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

/// Returns what a session with `password` adds to the number of secret passwords.
fn secret_count(password: SessionPassword) -> usize {
    usize::from(password.kind() == PasswordKind::Secret)
}
