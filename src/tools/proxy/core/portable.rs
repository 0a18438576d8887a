//! The state that another member needs to continue a session: its identities, its watches, and how far the client has
//! got.
//!
//! Invariant: the client has every event and every write's reply up to `replied_zxid`. A notification does not raise
//! that zxid, because a connection can break between two events of one transaction.
//!
//! Invariant: while a session with watches can move, its identities have not changed since `replied_zxid`. Otherwise
//! the next member would replay older changes under the newer identities, and could report changes that the client had
//! no right to read at the time.

use std::collections::BTreeMap;

use proto::jute::decode;
use proto::opcode::OpCode;
use proto::record::{ReplyHeader, WatcherEvent};
use tree::code::Code;

use super::frames::Credentials;
use super::requests::Request;
use super::watches::Watches;

/// The most bytes of auth packets that are kept. A member allows a connection as many bytes of identities.
pub(crate) const AUTH_BYTES_MAX: usize = 16 * 1024;

/// The most bytes of one transaction's events that are kept.
const EVENT_BYTES_MAX: usize = 1 << 20;

/// The movable state of a session.
pub(crate) struct Portable {
    pub credentials: Credentials,
    /// Whether the member has received the client's address in a PROXY protocol header. If so, the session moves only
    /// to members that accept such a header too.
    pub has_client_address: bool,
    /// The auth packets that were accepted, in order.
    pub auth_frames: Vec<Box<[u8]>>,
    pub watches: Watches,
    /// The highest zxid of a reply.
    pub replied_zxid: i64,
    /// The highest zxid of a reply or a notification.
    pub seen_zxid: i64,
    /// The highest zxid of a notification that has arrived in zxid order, or 0 if there was none. Events that a
    /// setWatches reports during a move do not raise it.
    notified_zxid: i64,
    /// The events of the newest transaction that the client has received since the last reply. A replay after a move
    /// may repeat them, and the proxy uses this record to drop the duplicates.
    ///
    /// Events are recorded only while the session has a persistent watch. A one-shot watch is removed by its event, so
    /// it is not restored and cannot fire twice.
    pub last_events: LastEvents,
}

/// The events that a client has received from the newest transaction that notified it.
#[derive(Clone, Default)]
pub(crate) struct LastEvents {
    zxid: i64,
    /// How often each event was delivered. Members may send a transaction's events in different orders.
    counts: BTreeMap<Box<[u8]>, u32>,
    bytes: usize,
    /// Whether `counts` lacks some events, because one had no zxid, as in ZooKeeper before 3.9, or there were too many
    /// to keep. The session cannot move while this is set, because duplicates could not be recognized.
    pub is_incomplete: bool,
}

impl Portable {
    /// Creates the state of a session that a member has just granted, when it had applied `zxid`.
    pub(crate) fn new(credentials: Credentials, zxid: i64, has_client_address: bool) -> Portable {
        Portable {
            credentials,
            has_client_address,
            auth_frames: Vec::new(),
            watches: Watches::default(),
            replied_zxid: zxid,
            seen_zxid: zxid,
            notified_zxid: 0,
            last_events: LastEvents::default(),
        }
    }

    /// Returns the zxid up to which the client has all events.
    pub(crate) fn events_zxid(&self) -> i64 {
        // The transaction of the last notification may have further events, so only those before it are complete.
        self.replied_zxid.max(self.notified_zxid - 1)
    }

    /// Records a reply that the client receives. Returns `None` if the session must not move from now on.
    pub(crate) fn on_reply(&mut self, request: Request, reply: ReplyHeader) -> Option<()> {
        // A closed session has nothing to move. SESSIONMOVED means that the client has resumed the session on another
        // connection, from which a move would take it away.
        if request.op == OpCode::CloseSession || reply.err == Code::SessionMoved {
            return None;
        }
        if request.op != OpCode::Auth {
            return self.watches.on_reply(request.op, request.body(), reply.err);
        }

        // Clients may repeat an auth packet any number of times, so keep only its last copy.
        self.auth_frames.retain(|earlier| *earlier != request.frame);
        self.auth_frames.push(request.frame);
        let bytes: usize = self.auth_frames.iter().map(|frame| frame.len()).sum();
        let can_be_repeated = reply.err == 0 && bytes <= AUTH_BYTES_MAX;
        can_be_repeated.then_some(())
    }

    /// Records that the client has everything up to `zxid`. Some replies have no zxid, and give 0 or -1 instead.
    pub(crate) fn advance(&mut self, zxid: i64) {
        self.replied_zxid = self.replied_zxid.max(zxid);
        self.seen_zxid = self.seen_zxid.max(zxid);
        if zxid > 0 && zxid >= self.last_events.zxid {
            self.last_events = LastEvents::default();
        }
    }

    /// Records a notification that the client receives. Returns whether it consumed a one-shot watch.
    pub(crate) fn on_event(&mut self, zxid: i64, record: &[u8]) -> bool {
        self.notified_zxid = self.notified_zxid.max(zxid);
        self.on_unordered_event(zxid, record)
    }

    /// Records a notification without advancing [`events_zxid`](Portable::events_zxid), because a setWatches may still
    /// report earlier changes. Returns whether the notification consumed a one-shot watch.
    pub(crate) fn on_unordered_event(&mut self, zxid: i64, record: &[u8]) -> bool {
        self.seen_zxid = self.seen_zxid.max(zxid);
        if self.watches.has_persistent() {
            self.last_events.add(zxid, record);
        }
        let Ok(event) = decode::<WatcherEvent<'_>>(record) else {
            return false;
        };
        self.watches.on_event(&event)
    }
}

impl LastEvents {
    fn add(&mut self, zxid: i64, record: &[u8]) {
        if zxid > self.zxid {
            *self = LastEvents {
                zxid,
                ..LastEvents::default()
            };
        }
        self.bytes = self.bytes.saturating_add(record.len());
        let lacks_zxid = zxid <= 0;
        if lacks_zxid || self.bytes > EVENT_BYTES_MAX {
            self.is_incomplete = true;
        }
        if !self.is_incomplete {
            *self.counts.entry(record.into()).or_default() += 1;
        }
    }

    /// Returns whether the client has already received this event. If so, one delivery is removed from the record, so
    /// that each delivery cancels only one replayed copy.
    pub(crate) fn take(&mut self, zxid: i64, record: &[u8]) -> bool {
        match self.counts.get_mut(record) {
            Some(count) if zxid == self.zxid && *count > 0 => {
                *count -= 1;
                true
            }
            _ => false,
        }
    }
}
