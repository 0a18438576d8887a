//! Checks the transactions that record the move of a session to another connection.
//!
//! A missing or a wrong fence has an effect only if the earlier connection still has writes on their way, so the rules
//! apply to the fences themselves.

use std::collections::BTreeMap;

use super::Facts;
use super::event::Fence;
use super::history::{Entry, History};
use crate::model::{Session, Zxid};

/// The moves that proxies have asked for.
#[derive(Debug, Default)]
pub struct Moves {
    /// For each session, the highest zxid that any of its moves has reported.
    seen: BTreeMap<Session, Zxid>,
}

impl Moves {
    /// Records that a proxy asks to move a connection whose last zxid is `seen`.
    pub fn on_requested(&mut self, session: Session, seen: Zxid) {
        let highest = self.seen.entry(session).or_default();
        *highest = seen.max(*highest);
    }

    /// Checks a transaction that has just been proposed.
    ///
    /// # Errors
    /// If it moves a session for a proxy, although the client has resumed that session on a later connection.
    pub fn check(&self, zxid: Zxid, history: &History) -> Result<(), String> {
        let txn = &history.entry(zxid).txn;
        if txn.fence != Some(Fence::Move) {
            return Ok(());
        }

        let session = txn.stamp.session;
        let Some(&seen) = self.seen.get(&session) else {
            return Err(format!("fences: no proxy has asked for the move {zxid:#x}"));
        };
        let mut unseen = history.lineage(zxid).take_while(|entry| entry.zxid() > seen);
        match unseen.find(|entry| is_resume_of(session, entry)) {
            Some(resume) => Err(format!(
                "fences: the move {zxid:#x} takes a session back that its client has resumed at {:#x}",
                resume.zxid()
            )),
            None => Ok(()),
        }
    }
}

/// Checks a global session that has just been granted again. `before` was the last committed transaction when its
/// client sent the handshake.
///
/// # Errors
/// If the ensemble has not committed a fence for it since.
pub fn check_resume(session: Session, before: Zxid, facts: Facts<'_>) -> Result<(), &'static str> {
    let Facts {
        now,
        rules,
        history,
        roles,
    } = facts;
    let was_global = history.entry(before).state.session(session).is_some();
    // A leader that refuses writes, because it or its quorum lacks space, remembers a resume only in memory.
    let sent_after = history.entry(before).proposal.at;
    let may_lack_room = roles.shortages().during(sent_after, now) != 0;
    if !was_global || rules.is_standalone || may_lack_room {
        return Ok(());
    }

    let mut since = history.between(before, Zxid::MAX);
    if since.any(|entry| is_resume_of(session, entry)) {
        return Ok(());
    }
    Err("fences: a session is resumed without a committed fence")
}

fn is_resume_of(session: Session, entry: &Entry) -> bool {
    entry.txn.fence == Some(Fence::Resume) && entry.txn.stamp.session == session
}
