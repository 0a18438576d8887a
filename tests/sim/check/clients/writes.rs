//! Checks that the transactions of a session carry out its requests: in order, each at most once, and nothing else.
//!
//! The zxid of a reply identifies the transaction of its request. A transaction without a reply is matched with the
//! first request that could have caused it. The matching does not use xids, because clients restart their xids and
//! proxies replace them.
//!
//! Invariant: a write takes effect after all earlier replies of its session, and before the reply to a later write or
//! sync.

use std::collections::BTreeMap;
use std::rc::Rc;

use super::SessionRecord;
use crate::check::Facts;
use crate::check::event::Change;
use crate::check::history::Entry;
use crate::model::acl::{self, Acl, Rights};
use crate::model::execute::{Caller, Prediction, have_same_effect};
use crate::model::request::Request;
use crate::model::{Session, Zxid};

/// The requests of one session, in the order in which they were sent on all its connections.
#[derive(Default)]
pub struct RequestLog {
    entries: Vec<LoggedRequest>,
}

struct LoggedRequest {
    request: Rc<Request>,
    rights: Rights,
    /// The zxid of its reply.
    reply_zxid: Option<Zxid>,
    /// Whether the transaction with that zxid carries it out.
    is_applied: bool,
}

/// A write with its sender.
#[derive(Clone, Copy)]
pub struct WriteRequest<'a> {
    /// The write.
    pub request: &'a Request,
    /// Its sender.
    pub caller: Caller<'a>,
}

impl RequestLog {
    /// Adds a request, and returns its index.
    pub fn push(&mut self, request: Rc<Request>, rights: Rights) -> usize {
        self.entries.push(LoggedRequest {
            request,
            rights,
            reply_zxid: None,
            is_applied: false,
        });
        self.entries.len() - 1
    }

    /// Records the reply to a request.
    pub fn on_answered(&mut self, index: usize, zxid: Zxid, is_applied: bool) {
        self.entries[index].reply_zxid = Some(zxid);
        self.entries[index].is_applied = is_applied;
    }

    /// Checks that `entries`, the committed transactions of the session, carry out its requests in order.
    fn check(&self, session: Session, entries: &[&Entry], facts: Facts<'_>) -> Result<(), String> {
        let mut next = 0;
        for entry in entries {
            next = self.find_cause(next, session, entry, facts)? + 1;
        }
        Ok(())
    }

    /// Returns the index of the request that `entry` carries out. It must be `next` or a later one.
    fn find_cause(&self, next: usize, session: Session, entry: &Entry, facts: Facts<'_>) -> Result<usize, String> {
        let log = &self.entries;
        let zxid = entry.zxid();

        // The cause is no later than the first request whose reply reflects the transaction.
        let is_reflected = |index: &usize| log[*index].reply_zxid.is_some_and(|reply_zxid| reply_zxid >= zxid);
        let end = (next..log.len()).find(is_reflected).unwrap_or(log.len());
        if let Some(logged) = log.get(end)
            && logged.is_applied
            && logged.reply_zxid == Some(zxid)
        {
            return Ok(end);
        }

        // No reply names this transaction, so its cause is an unanswered request. That request must come after the last
        // answered write or sync, because no earlier write may take effect after such a reply.
        let last_barrier = (next..end).rfind(|index| log[*index].is_barrier());
        let start = last_barrier.map_or(next, |barrier| barrier + 1);
        let is_cause = |index: &usize| log[*index].may_have_caused(session, entry, facts);
        if let Some(index) = (start..end).find(is_cause) {
            return Ok(index);
        }

        if let Some(index) = (next..start).find(is_cause) {
            let request = &log[index].request;
            return Err(format!(
                "late write: {request:x?} takes effect at {zxid:#x}, after a later sync or write"
            ));
        }
        let txn = &entry.txn;
        Err(format!(
            "session order: {txn:x?} repeats or overtakes a request, or differs from it"
        ))
    }
}

impl LoggedRequest {
    /// Returns whether no earlier write may take effect after the reply to this request.
    fn is_barrier(&self) -> bool {
        self.reply_zxid.is_some() && (self.is_applied || self.request.is_sync())
    }

    /// Returns whether this is an unanswered write that has exactly the effect of `entry`.
    fn may_have_caused(&self, session: Session, entry: &Entry, facts: Facts<'_>) -> bool {
        let caller = Caller {
            session,
            rights: &self.rights,
            limits: &facts.rules.service.limits,
        };
        let write = WriteRequest {
            request: &self.request,
            caller,
        };
        self.reply_zxid.is_none() && self.request.is_write() && write.check_effect(entry, facts).is_ok()
    }
}

impl<'a> WriteRequest<'a> {
    /// Predicts the write at the position of `entry` in the history. Some limits depend on how far the leader had
    /// applied the history, so there is one prediction for each possible state.
    pub fn predict(self, entry: &'a Entry, facts: Facts<'a>) -> impl Iterator<Item = Prediction> {
        let history = facts.history;
        let before = &history.entry(entry.prev).state;
        let applied = history
            .lineage(entry.prev)
            .take_while(|earlier| earlier.zxid() >= entry.proposal.applied);
        applied.map(move |applied| self.caller.write(self.request, before, &applied.state, entry.txn.stamp))
    }

    /// Checks that `entry` carries out the write. Returns the prediction for a write to znodes.
    ///
    /// # Errors
    /// If it does something else.
    pub fn check_effect(self, entry: &'a Entry, facts: Facts<'a>) -> Result<Option<Prediction>, String> {
        let mismatch = |expected| {
            format!(
                "effects: the history has {:x?}, but the model has {expected}",
                entry.txn
            )
        };
        match (self.request, &entry.txn.change) {
            (Request::Close, Change::CloseSession { is_requested: true }) => Ok(None),
            (Request::Reconfig { joining, leaving }, Change::Members(list)) => {
                // The history does not contain the initial member list. The first reconfig request is therefore applied
                // to the list that it produced, and must leave that list unchanged.
                let last_change = facts.history.entry(entry.prev).members.as_ref();
                let before = last_change.map_or(list, |change| &change.list);
                let expected = before.reconfigured(joining.as_deref(), leaving.as_deref());
                let is_allowed = may_reconfigure(self.caller.rights);
                if is_allowed && expected == **list {
                    Ok(None)
                } else {
                    Err(mismatch(format!("{expected:?} or no permission")))
                }
            }
            (Request::One(_) | Request::Multi(_), Change::Edits(edits)) => {
                for prediction in self.predict(entry, facts) {
                    if let Some(expected) = &prediction.edits
                        && have_same_effect(expected, edits)
                    {
                        return Ok(Some(prediction));
                    }
                }
                let first = self.predict(entry, facts).next();
                let expected = first.map(|prediction| (prediction.results, prediction.edits));
                Err(mismatch(format!("{expected:?}")))
            }
            _ => Err(mismatch("another kind of transaction".to_owned())),
        }
    }
}

/// Returns whether a connection may change the member list. Only one that bypasses all ACLs may do so.
pub fn may_reconfigure(rights: &Rights) -> bool {
    let empty = Acl([].into());
    rights.allow(&empty, acl::WRITE)
}

/// Checks the committed transactions of all sessions.
///
/// # Errors
/// If one has no request.
pub fn check_all(sessions: &BTreeMap<Session, SessionRecord>, facts: Facts<'_>) -> Result<(), String> {
    let history = facts.history;
    let mut by_session: BTreeMap<Session, Vec<&Entry>> = BTreeMap::new();
    for entry in history.between(0, Zxid::MAX) {
        let session = entry.txn.stamp.session;
        let is_requested = match entry.txn.change {
            Change::Edits(_) | Change::Members(_) => true,
            // A leader also logs a close request for a session that has already ended, as ZooKeeper does. Such a
            // transaction has no effect, and is not matched with a request.
            Change::CloseSession { is_requested } => {
                is_requested && history.entry(entry.prev).state.session(session).is_some()
            }
            _ => false,
        };
        if is_requested {
            by_session.entry(session).or_default().push(entry);
        }
    }

    for (session, entries) in by_session {
        let Some(SessionRecord { requests, .. }) = sessions.get(&session) else {
            return Err(format!("sessions: no client has {session:#x}"));
        };
        let mut reply_zxids = requests.entries.iter().filter_map(|logged| logged.reply_zxid);
        let has_seen_lost_write = reply_zxids.any(|zxid| !history.is_committed(zxid));
        if !has_seen_lost_write {
            requests.check(session, &entries, facts)?;
        }
    }
    Ok(())
}
