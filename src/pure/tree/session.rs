//! Tracks session expiry, and generates session ids.
//!
//! 1. `track` adds a session when its createSession is prepared.
//! 2. `touch` extends it on every frame.
//! 3. `expire` runs every tick and returns the sessions that need a closeSession request.
//! 4. `remove` drops a session when its closeSession is applied.
//!
//! Sessions that expire in the same tick form a *bucket*. Invariant: an open session is in the bucket of its expiry
//! time, and a closing session is in none. After its last touch, a session lives for at least its timeout and at most
//! one more tick (ZooKeeper's `ExpiryQueue`). A [`Stall`] of the server does not count toward that timeout.
//!
//! `now` is the caller's monotonic time. The tracker does not know about connections, or which member owns a session.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use ids::{Millis, SessionId};

use crate::arena::Arena;
use crate::code::Code;
use crate::compaction::is_sparse;
use crate::hash::NumberMap;

/// A session's state at the time one of its requests is prepared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionState {
    /// Open and owned by this server.
    Open,
    /// Expired, or its closeSession has been prepared.
    Closing,
    /// Never existed, or already closed.
    Unknown,
    /// Open on another server.
    Moved,
    /// Open, and known only to its own server.
    Local,
}

impl SessionState {
    /// Checks that the session may write.
    ///
    /// # Errors
    /// `SessionExpired` or `SessionMoved`. For the latter, the connection is closed without a reply.
    pub fn check(self) -> Result<(), Code> {
        match self {
            SessionState::Open | SessionState::Local => Ok(()),
            SessionState::Closing | SessionState::Unknown => Err(Code::SessionExpired),
            SessionState::Moved => Err(Code::SessionMoved),
        }
    }

    /// Checks that the session may create ephemerals, which requires that all members know it.
    ///
    /// # Errors
    /// `EphemeralOnLocalSession`, or the error of [`SessionState::check`].
    pub(crate) fn check_global(self) -> Result<(), Code> {
        if self == SessionState::Local {
            Err(Code::EphemeralOnLocalSession)
        } else {
            self.check()
        }
    }
}

/// An open session, and the time at which it expires unless it is touched.
pub type SessionExpiry = (SessionId, Millis);

/// A time in which the server could not hear its clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stall {
    /// How long it lasted.
    pub length_ms: i64,
    /// When it ended.
    pub ended_at: Millis,
    /// How long the server then needs to learn which clients were active.
    pub grace_ms: i64,
}

/// How often the expiry of a silent session is postponed, so that repeated stalls cannot keep it alive. Each
/// postponement makes up for all stalls until then.
const POSTPONEMENTS_MAX: u8 = 3;

/// The end of a bucket's list.
const NONE: u32 = u32::MAX;

/// A tracked session, linked to its neighbours in its bucket.
#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    id: i64,
    timeout_ms: i32,
    is_closing: bool,
    /// The key of its bucket. Meaningless if the session is closing.
    expiry: i64,
    /// When its timeout elapses, on a clock that stops during stalls.
    running_deadline_ms: i64,
    /// How often its expiry has been postponed since its last touch.
    postponements: u8,
    prev: u32,
    next: u32,
}

impl Slot {
    /// Returns the session and its expiry time, unless it is closing.
    fn session_expiry(&self) -> Option<SessionExpiry> {
        if self.is_closing {
            return None;
        }
        Some((SessionId::new(self.id), Millis::new(self.expiry)))
    }
}

/// All sessions of a server, by expiry.
#[derive(Debug)]
pub struct SessionTracker {
    tick_ms: i64,
    slots: Arena<Slot>,
    /// The index of each session's slot.
    by_id: NumberMap<i64, u32>,
    /// The slot of the first session in each bucket, by expiry time. The times are multiples of the tick.
    buckets: BTreeMap<i64, u32>,
    /// The total length of all stalls.
    stalled_ms: i64,
    last_stall: Option<Stall>,
}

impl SessionTracker {
    /// Creates an empty tracker. `tick_ms` is the width of a bucket.
    ///
    /// # Panics
    /// If `tick_ms` is not positive.
    pub fn new(tick_ms: i64) -> SessionTracker {
        assert!(tick_ms > 0, "the tick must be positive");
        SessionTracker {
            tick_ms,
            slots: Arena::new(),
            by_id: NumberMap::default(),
            buckets: BTreeMap::new(),
            stalled_ms: 0,
            last_stall: None,
        }
    }

    /// Starts tracking a new or restored session, with its full timeout from `now`. A known session is renewed.
    pub fn track(&mut self, id: SessionId, timeout_ms: i32, now: Millis) {
        if self.by_id.contains_key(&id.to_i64()) {
            // `renew` returns false for a session that is closing. Ignore that, because such a session must stay
            // closing.
            self.renew(id, timeout_ms, now);
            return;
        }

        let at = self.slots.insert(Slot {
            id: id.to_i64(),
            timeout_ms,
            is_closing: false,
            expiry: 0,
            running_deadline_ms: 0,
            postponements: 0,
            prev: NONE,
            next: NONE,
        });
        self.by_id.insert(id.to_i64(), at);
        let expiry = self.restart_timeout(at, now);
        self.link(at, expiry);
    }

    /// Extends a session's expiry. Returns false if it is closing or unknown, in which case the caller drops the frame.
    pub fn touch(&mut self, id: SessionId, now: Millis) -> bool {
        let Some(at) = self.find_open_session(id) else {
            return false;
        };
        self.reschedule(at, now);
        true
    }

    /// Like [`touch`](SessionTracker::touch), for activity in the past. It never brings the expiry forward.
    pub fn touch_late(&mut self, id: SessionId, active_at: Millis) {
        let Some(at) = self.find_open_session(id) else {
            return;
        };
        let deadline = active_at.plus(i64::from(self.slots[at].timeout_ms));
        if self.bucket_of(deadline.to_i64()) > self.slots[at].expiry {
            self.reschedule(at, active_at);
        }
    }

    /// Sets a renegotiated timeout after a reconnect. Returns false if the session is closing or unknown.
    pub fn renew(&mut self, id: SessionId, timeout_ms: i32, now: Millis) -> bool {
        let Some(at) = self.find_open_session(id) else {
            return false;
        };
        self.slots[at].timeout_ms = timeout_ms;
        self.reschedule(at, now);
        true
    }

    /// Returns the session's state, to pass to prep.
    pub fn state(&self, id: SessionId) -> SessionState {
        match self.by_id.get(&id.to_i64()) {
            None => SessionState::Unknown,
            Some(&at) if self.slots[at].is_closing => SessionState::Closing,
            Some(_) => SessionState::Open,
        }
    }

    /// Returns the last negotiated timeout.
    pub fn timeout_ms(&self, id: SessionId) -> Option<i32> {
        self.by_id.get(&id.to_i64()).map(|&at| self.slots[at].timeout_ms)
    }

    /// Marks a session as closing, so that touches and requests fail. Ignores unknown sessions.
    pub fn set_closing(&mut self, id: SessionId) {
        if let Some(at) = self.find_open_session(id) {
            self.unlink(at);
            self.slots[at].is_closing = true;
        }
    }

    /// Removes a session whose closeSession was applied. Ignores unknown sessions.
    pub fn remove(&mut self, id: SessionId) {
        self.set_closing(id);
        if let Some(at) = self.by_id.remove(&id.to_i64()) {
            self.slots.remove(at);
        }
        if is_sparse(self.by_id.len(), self.by_id.capacity()) {
            self.by_id.shrink_to_fit();
            self.slots.pack();
        }
    }

    /// Records a stall, which postpones the expiry of the sessions that were open during it.
    pub fn on_stall(&mut self, stall: Stall) {
        self.stalled_ms += stall.length_ms;
        self.last_stall = Some(stall);
    }

    /// Marks every expired session as closing and appends it to `due`. The caller must issue a closeSession request for
    /// each.
    pub fn expire(&mut self, now: Millis, due: &mut Vec<SessionId>) {
        while let Some((&expiry, &head)) = self.buckets.first_key_value()
            && expiry <= now.to_i64()
        {
            self.buckets.remove(&expiry);
            let mut at = head;
            while at != NONE {
                let slot = self.slots[at];
                assert!(
                    !slot.is_closing && slot.expiry == expiry,
                    "a bucket holds only open sessions with its expiry time"
                );
                if let Some(postponed) = self.postpone(at, now) {
                    self.link(at, postponed);
                } else {
                    self.slots[at].is_closing = true;
                    due.push(SessionId::new(slot.id));
                }
                at = slot.next;
            }
        }
    }

    /// Returns the time at which the next session expires.
    #[cfg(test)]
    pub(crate) fn next_expiry(&self) -> Option<Millis> {
        self.buckets.first_key_value().map(|(&expiry, _)| Millis::new(expiry))
    }

    /// Returns the number of sessions, including closing ones.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Returns whether there are no sessions.
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }

    /// Lists the sessions from the slot with the index `first` on. A session never changes its slot, so a listing can
    /// pause, and resume at any index.
    ///
    /// Each item is a slot's index and its session. The session is `None` if the slot is free or its session is
    /// closing.
    pub fn slots_from(&self, first: u32) -> impl Iterator<Item = (u32, Option<SessionExpiry>)> {
        (first..self.slots.id_bound()).map(|index| (index, self.slots.get(index).and_then(Slot::session_expiry)))
    }

    /// Returns the index of a session's slot, or `None` if the session is closing or unknown.
    fn find_open_session(&self, id: SessionId) -> Option<u32> {
        let at = *self.by_id.get(&id.to_i64())?;
        if self.slots[at].is_closing { None } else { Some(at) }
    }

    /// Returns the end of the tick that contains `deadline_ms`.
    fn bucket_of(&self, deadline_ms: i64) -> i64 {
        let next_tick = deadline_ms.div_euclid(self.tick_ms) + 1;
        next_tick.saturating_mul(self.tick_ms)
    }

    /// Starts a session's timeout at `now`, and returns the bucket in which it elapses.
    fn restart_timeout(&mut self, at: u32, now: Millis) -> i64 {
        let slot = &mut self.slots[at];
        let deadline_ms = now.plus(i64::from(slot.timeout_ms)).to_i64();
        slot.running_deadline_ms = deadline_ms - self.stalled_ms;
        slot.postponements = 0;
        self.bucket_of(deadline_ms)
    }

    /// Moves a session to the bucket in which its timeout, counted from `now`, elapses.
    fn reschedule(&mut self, at: u32, now: Millis) {
        let expiry = self.restart_timeout(at, now);
        if expiry != self.slots[at].expiry {
            self.unlink(at);
            self.link(at, expiry);
        }
    }

    /// Gives a session that is due the time that it has lost to stalls. Returns its new bucket, or `None` if it has
    /// expired anyway.
    fn postpone(&mut self, at: u32, now: Millis) -> Option<i64> {
        let stall = self.last_stall?;
        let slot = self.slots[at];
        // A session that was touched during a stall has lost only the rest of it.
        let latest_ms = stall.ended_at.plus(i64::from(slot.timeout_ms)).to_i64();
        let earliest_ms = stall.ended_at.plus(stall.grace_ms).to_i64();
        let extended_ms = slot.running_deadline_ms + self.stalled_ms;
        let deadline_ms = extended_ms.min(latest_ms).max(earliest_ms);

        let expiry = self.bucket_of(deadline_ms);
        if expiry <= now.to_i64() || slot.postponements == POSTPONEMENTS_MAX {
            return None;
        }
        let slot = &mut self.slots[at];
        slot.running_deadline_ms = deadline_ms - self.stalled_ms;
        slot.postponements += 1;
        Some(expiry)
    }

    /// Puts a session at the front of the bucket for `expiry`.
    fn link(&mut self, at: u32, expiry: i64) {
        let head = self.buckets.insert(expiry, at).unwrap_or(NONE);
        if head != NONE {
            self.slots[head].prev = at;
        }
        let slot = &mut self.slots[at];
        slot.expiry = expiry;
        slot.prev = NONE;
        slot.next = head;
    }

    /// Takes a session out of its bucket, and removes the bucket if that leaves it empty.
    fn unlink(&mut self, at: u32) {
        let Slot { expiry, prev, next, .. } = self.slots[at];
        if next != NONE {
            self.slots[next].prev = prev;
        }
        if prev != NONE {
            self.slots[prev].next = next;
        } else if next != NONE {
            self.buckets.insert(expiry, next);
        } else {
            self.buckets.remove(&expiry);
        }
    }
}

/// Returns the first session id to assign after a server starts serving; later ids count up from it. `now_ms` must
/// differ between starts. `server_id` keeps the ids of different servers distinct.
pub fn first_session_id(server_id: u8, now_ms: u64) -> SessionId {
    // From the highest bit down, the id has the server id, the low bits of the clock, and a counter that starts at 0.
    const CLOCK_BITS: u32 = 40;
    const COUNTER_BITS: u32 = 16;

    let server = u64::from(server_id) << (CLOCK_BITS + COUNTER_BITS);
    let clock = (now_ms & ((1 << CLOCK_BITS) - 1)) << COUNTER_BITS;
    let base = (server | clock) as i64;
    // A session id is stored as the owner of its ephemerals, where `i64::MIN` marks a container. Skip that value.
    SessionId::new(if base == i64::MIN { base + 1 } else { base })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> Millis {
        Millis::new(ms)
    }

    #[derive(PartialEq, Debug)]
    struct Bucket {
        expiry_ms: i64,
        ids: Vec<i64>,
    }

    /// Returns the buckets in time order.
    fn buckets(tracker: &SessionTracker) -> Vec<Bucket> {
        let mut buckets = Vec::new();
        for (&expiry, &head) in &tracker.buckets {
            let mut ids = Vec::new();
            let mut next = head;
            while next != NONE {
                let slot = &tracker.slots[next];
                ids.push(slot.id);
                next = slot.next;
            }
            buckets.push(Bucket { expiry_ms: expiry, ids });
        }
        buckets
    }

    #[test]
    fn a_session_lives_its_timeout_and_at_most_a_tick_more() {
        let tick_ms = 2000;
        let timeout_ms = 4000;
        let mut tracker = SessionTracker::new(tick_ms);
        let id = SessionId::new(7);
        tracker.track(id, timeout_ms, at(100));
        assert_eq!(tracker.next_expiry(), Some(at(6000)));
        assert!(
            tracker.touch(id, at(2000)),
            "4000 + 2000 is in the tick that ends at 8000"
        );

        let mut due = Vec::new();
        tracker.expire(at(7999), &mut due);
        assert!(due.is_empty());

        tracker.expire(at(8000), &mut due);
        assert_eq!(due, [id]);
        assert_eq!(tracker.state(id), SessionState::Closing);
        assert!(!tracker.touch(id, at(8001)));
        assert!(!tracker.renew(id, 1, at(8001)));

        tracker.remove(id);
        assert_eq!(tracker.state(id), SessionState::Unknown);
        assert_eq!(tracker.len(), 0);
    }

    fn stall(from_ms: i64, to_ms: i64) -> Stall {
        Stall {
            length_ms: to_ms - from_ms,
            ended_at: at(to_ms),
            grace_ms: 0,
        }
    }

    #[test]
    fn a_session_keeps_the_rest_of_its_timeout_during_a_stall() {
        let mut tracker = SessionTracker::new(10);
        tracker.track(SessionId::new(1), 6000, at(0));
        tracker.on_stall(stall(2000, 10_000));
        let mut due = Vec::new();
        tracker.expire(at(10_000), &mut due);
        assert_eq!(tracker.next_expiry(), Some(at(14_010)));

        tracker.expire(at(14_010), &mut due);
        assert_eq!(due, [SessionId::new(1)]);
    }

    #[test]
    fn repeated_stalls_do_not_keep_a_silent_session_alive() {
        let mut tracker = SessionTracker::new(10);
        tracker.track(SessionId::new(1), 1000, at(0));
        let mut due = Vec::new();
        for second in 0..10 {
            tracker.on_stall(stall(second * 1000, (second + 1) * 1000));
            tracker.expire(at((second + 1) * 1000), &mut due);
        }
        assert_eq!(due, [SessionId::new(1)]);
    }

    #[test]
    fn sessions_can_be_removed_from_buckets_in_any_order() {
        let tick_ms = 10;
        let short_timeout_ms = 5;
        let long_timeout_ms = 100;
        let mut tracker = SessionTracker::new(tick_ms);
        for id in 1..=5 {
            tracker.track(SessionId::new(id), short_timeout_ms, at(0));
        }

        // The bucket lists the newest session first, so these leave from its middle, its front and its back.
        tracker.set_closing(SessionId::new(3));
        tracker.set_closing(SessionId::new(5));
        tracker.renew(SessionId::new(1), long_timeout_ms, at(0));

        let untouched = Bucket {
            expiry_ms: 10,
            ids: Vec::from([4, 2]),
        };
        let renewed = Bucket {
            expiry_ms: 110,
            ids: Vec::from([1]),
        };
        assert_eq!(buckets(&tracker), [untouched, renewed]);

        // Remove the open sessions. The two closing ones stay.
        tracker.remove(SessionId::new(4));
        tracker.remove(SessionId::new(2));
        tracker.remove(SessionId::new(1));
        assert_eq!(tracker.next_expiry(), None);
        assert_eq!(tracker.len(), 2);
    }

    #[test]
    fn session_ids_hold_server_and_clock() {
        assert_eq!(
            first_session_id(1, 0xffff_ff12_3456_789a).to_i64(),
            0x0112_3456_789a_0000
        );
        assert_eq!(first_session_id(0x80, 0).to_i64(), i64::MIN + 1);
    }
}
