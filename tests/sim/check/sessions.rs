//! Checks the ordering guarantees of sessions.
//!
//! Replies arrive in request order and never reflect an older state than before. A watch notification arrives before
//! any reply that reflects the change. Across sessions, a write that is sent after another was acknowledged is ordered
//! after it. A sync reflects every state that any client had seen when it was sent. Later reads of its session never
//! reflect less, so a sync followed by a read is linearizable.
//!
//! Ordering is checked as events arrive. Reads and watches are checked at the end, against the complete history.

use std::collections::{BTreeMap, VecDeque};

use super::state::State;
use super::{Answer, Call, Path, Session, WriteId, Xid, Zxid};

/// All sessions.
#[derive(Debug, Default)]
pub struct Sessions {
    sessions: BTreeMap<Session, SessionLog>,
    acknowledged: Vec<(WriteId, Zxid)>,
    /// The highest zxid of any write that has been acknowledged to a client.
    newest_acknowledged: Zxid,
    /// The highest zxid in any reply to a client, including replies to reads.
    newest_seen: Zxid,
}

/// The recorded activity of one session.
#[derive(Debug, Default)]
struct SessionLog {
    outstanding: VecDeque<Outstanding>,
    last_xid: Option<Xid>,
    last_zxid: Zxid,
    events: Vec<Event>,
}

#[derive(Debug)]
struct Outstanding {
    xid: Xid,
    call: Call,
    /// The highest zxid acknowledged to any client when this request was sent. For a sync, the highest zxid seen.
    floor: Zxid,
}

/// Something that a session observed, kept for the final checks.
#[derive(Debug)]
enum Event {
    Reply { zxid: Zxid },
    Read { path: Path, zxid: Zxid, answer: Answer, watches: bool },
    Notified { path: Path },
    Disconnected,
}

impl Sessions {
    /// Records that a client sent a request.
    ///
    /// # Errors
    /// If the xid does not increase, which is a bug in the harness.
    pub fn invoked(&mut self, session: Session, xid: Xid, call: Call) -> Result<(), String> {
        let floor = if call == Call::Sync { self.newest_seen } else { self.newest_acknowledged };
        let log = self.sessions.entry(session).or_default();
        if log.last_xid.is_some_and(|last| last >= xid) {
            return Err(format!("harness: session {session:#x} used xid {xid} after {:?}", log.last_xid));
        }
        log.last_xid = Some(xid);
        log.outstanding.push_back(Outstanding { xid, call, floor });
        Ok(())
    }

    /// Records that a client received a reply.
    ///
    /// # Errors
    /// If the reply is out of order, if its zxid decreased, if an earlier reply reflected this write, if a write is ordered before one that was acknowledged
    /// earlier, or if a sync is stale.
    pub fn replied(&mut self, session: Session, xid: Xid, zxid: Zxid, answer: Answer) -> Result<(), String> {
        let log = self.sessions.entry(session).or_default();
        let Some(asked) = log.outstanding.pop_front().filter(|asked| asked.xid == xid) else {
            return Err(format!("session order: session {session:#x} received the reply to xid {xid} out of order"));
        };
        if zxid < log.last_zxid {
            return Err(format!("going back: session {session:#x} saw {zxid:#x} after {:#x}", log.last_zxid));
        }
        if zxid == log.last_zxid && answer == Answer::Written {
            return Err(format!("session order: session {session:#x} saw its write {zxid:#x} in an earlier reply"));
        }
        log.last_zxid = zxid;
        self.newest_seen = self.newest_seen.max(zxid);
        match (asked.call, answer) {
            (Call::Sync, _) if zxid < asked.floor => {
                let floor = asked.floor;
                return Err(format!(
                    "stale sync: xid {xid} of session {session:#x} was answered at {zxid:#x}, but was sent after a \
                     client had seen {floor:#x}"
                ));
            }
            (Call::Write, Answer::Written) => {
                if zxid <= asked.floor {
                    let floor = asked.floor;
                    return Err(format!(
                        "real time: xid {xid} of session {session:#x} got zxid {zxid:#x}, but was sent after \
                         {floor:#x} was acknowledged"
                    ));
                }
                self.acknowledged.push((WriteId { session, xid }, zxid));
                self.newest_acknowledged = self.newest_acknowledged.max(zxid);
                log.events.push(Event::Reply { zxid });
            }
            (_, Answer::Refused) => log.events.push(Event::Reply { zxid }),
            (Call::Read { path, watches }, Answer::Value(_) | Answer::ModifiedAt(_) | Answer::Children(_)) => {
                let watches = watches && answer != Answer::Value(None);
                log.events.push(Event::Read { path, zxid, answer, watches });
            }
            (call, answer) => return Err(format!("harness: {answer:?} is not a valid reply to {call:?}")),
        }
        Ok(())
    }

    /// Records that a client received a watch notification.
    ///
    /// # Errors
    /// None at present. Notifications are checked by `finish`.
    pub fn notified(&mut self, session: Session, path: Path) -> Result<(), String> {
        self.sessions.entry(session).or_default().events.push(Event::Notified { path });
        Ok(())
    }

    /// Records a disconnect, which drops the session's outstanding requests and watches.
    pub fn disconnected(&mut self, session: Session) {
        let log = self.sessions.entry(session).or_default();
        log.outstanding.clear();
        log.events.push(Event::Disconnected);
    }

    /// Forgets what the sessions have observed. Returns those that have seen a zxid after `kept`, each with its last.
    pub fn rewind(&mut self, kept: Zxid) -> Vec<(Session, Zxid)> {
        self.acknowledged.clear();
        (self.newest_acknowledged, self.newest_seen) = (self.newest_acknowledged.min(kept), self.newest_seen.min(kept));
        self.sessions.values_mut().for_each(|log| log.events.clear());
        self.sessions.iter().map(|(session, log)| (*session, log.last_zxid)).filter(|(_, seen)| *seen > kept).collect()
    }

    /// Returns every acknowledged write with its zxid.
    pub fn acknowledged(&self) -> impl Iterator<Item = (WriteId, Zxid)> {
        self.acknowledged.iter().copied()
    }

    /// Checks all reads and watches against the final history.
    ///
    /// # Errors
    /// If a read contradicts the history, if a change was seen before its notification, or if a notification was
    /// spurious.
    pub fn finish(&self, state: &State) -> Result<(), String> {
        self.sessions.iter().try_for_each(|(session, log)| finish(*session, log, state))
    }
}

fn finish(session: Session, log: &SessionLog, state: &State) -> Result<(), String> {
    // The watched znodes, each with its first change after the read that set the watch.
    let mut watched: BTreeMap<Path, Option<Zxid>> = BTreeMap::new();
    for event in &log.events {
        let (zxid, read) = match event {
            Event::Reply { zxid } => (*zxid, None),
            Event::Read { path, zxid, answer, watches } => (*zxid, Some((*path, *answer, *watches))),
            Event::Disconnected => {
                watched.clear();
                continue;
            }
            Event::Notified { path } => {
                if watched.remove(path).flatten().is_none() {
                    return Err(format!(
                        "watches: session {session:#x} was notified about znode {path}, which is unchanged or \
                             not watched"
                    ));
                }
                continue;
            }
        };
        if let Some((path, change)) = watched.iter().find(|(_, change)| change.is_some_and(|change| change <= zxid)) {
            let change = change.expect("`find` matched on this value");
            return Err(format!(
                "watches: session {session:#x} saw {zxid:#x} before the notification that znode {path} changed \
                     at {change:#x}"
            ));
        }
        let Some((path, answer, watches)) = read else { continue };
        let (value, since) = (state.value(path, zxid), state.since(path, zxid));
        let is_right = match answer {
            Answer::ModifiedAt(read) => since == read,
            Answer::Children(digest) => digest == state.children_digest(zxid),
            Answer::Value(None) => value.flatten().is_none(),
            answer => value.map(Answer::Value) == Some(answer),
        };
        if !is_right {
            return Err(format!(
                "reads: session {session:#x} read {answer:x?} from znode {path} at {zxid:#x}, but the history \
                     has {value:x?} since {since:x?}"
            ));
        }
        if watches {
            // An existing watch is kept, because it fires on the earlier change.
            watched.entry(path).or_insert_with(|| state.next_change(path, zxid));
        }
    }
    Ok(())
}
