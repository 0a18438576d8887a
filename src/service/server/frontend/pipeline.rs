//! A connection's unanswered requests, in order. It decides which request may start, and which is answered next.
//!
//! A reply needs a `ReplyPermit`. Only the pipeline creates one, only for its oldest request, and only after the
//! previous permit has been returned with a reply. Replies can therefore be neither reordered nor skipped: if a request
//! gets none, no later one does.
//!
//! No request starts after an *exclusive* request until the exclusive request has its result. An exclusive request that
//! gets the permit is therefore the connection's only request. For that reason it may return the permit without a reply
//! and be submitted again, which is how a recursive delete sends its batches.
//!
//! A write is sent to the replica without waiting for earlier requests. The earlier reads must be executed before the
//! write is applied, or they would see it. `responder.rs` ensures that. A read leaves the pipeline when it is executed,
//! even if its reply is built later.
//!
//! Invariant: a frontend's totals equal the sum over its live pipelines, except for those that are *parked*.

mod backlog;

use std::cell::Cell;
use std::collections::VecDeque;
use std::mem;
use std::ops::{AddAssign, Deref, SubAssign};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use tree::acl::Identity;
use tree::code::Code;

pub(crate) use backlog::Backlog;

use super::request::RequestKind;

/// Maximum queued requests per connection. This is needed in addition to `globalOutstandingLimit`, which counts only
/// requests with a positive xid.
const LEN_MAX: usize = 4096;

/// Identifies the request that a reply belongs to.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequestContext {
    /// The request's xid, which the reply echoes.
    pub xid: i32,
    /// What the request is.
    pub kind: RequestKind,
    /// When the request arrived.
    pub received: Instant,
}

impl RequestContext {
    /// Returns whether this is a connection's first frame, whose reply has no header and no error code.
    pub(crate) fn is_handshake(&self) -> bool {
        matches!(self.kind, RequestKind::Handshake)
    }
}

/// The permission to send a connection's next reply.
#[must_use = "no later request is answered until this one is"]
pub(crate) struct ReplyPermit {
    request: RequestContext,
}

impl Deref for ReplyPermit {
    type Target = RequestContext;

    fn deref(&self) -> &RequestContext {
        &self.request
    }
}

/// How a request is answered when all earlier ones have been.
pub(crate) enum Answer {
    /// From the tree, with the identities that the client had when the request arrived.
    Read {
        body: Bytes,
        identities: Arc<[Identity]>,
        is_exclusive: bool,
    },
    /// With this error code.
    Refusal(Code),
    /// With this encoded record.
    Record(Bytes),
    /// By the replica. The write with this body is sent only after all earlier requests are answered, and is exclusive
    /// while it waits.
    ExclusiveWrite(Bytes),
}

/// A read that is next to be executed.
pub(crate) struct QueuedRead<'p> {
    pub kind: RequestKind,
    pub body: &'p Bytes,
    pub identities: &'p Arc<[Identity]>,
}

/// The size of a request, as the totals count it.
#[derive(Clone, Copy)]
pub(crate) struct RequestSize {
    pub body_len: usize,
    /// Whether it counts towards `largeRequestMaxBytes`.
    pub is_large: bool,
}

impl RequestSize {
    /// Returns the size of a request that does not count as large.
    pub(crate) fn ordinary(body_len: usize) -> RequestSize {
        RequestSize {
            body_len,
            is_large: false,
        }
    }
}

/// The requests of one connection.
pub(crate) struct Pipeline {
    entries: VecDeque<Entry>,
    /// Whether a [`ReplyPermit`] has been issued and not returned.
    is_answering: bool,
    /// The id of the last request to the replica.
    last_id: u32,
    backlog: Backlog,
    totals: Rc<Cell<Backlog>>,
    /// The frontend's totals while the pipeline is parked. `totals` is then its own.
    parked_totals: Option<Rc<Cell<Backlog>>>,
}

struct Entry {
    request: RequestContext,
    charge: Charge,
    wait: Wait,
}

/// What a queued request adds to the totals. Its entry stores it, so that exactly the same is subtracted again.
#[derive(Clone, Copy)]
struct Charge {
    is_counted: bool,
    is_write: bool,
    /// The memory that the request uses, in bytes.
    held_bytes: u32,
    /// The length of the request's body if the request counts as large, and otherwise 0.
    large_bytes: u32,
}

impl Charge {
    /// Returns the charge of a request that uses no memory.
    #[inline]
    fn of(request: RequestContext) -> Charge {
        let is_counted = request.xid > 0;
        Charge {
            is_counted,
            is_write: is_counted && request.kind.counts_as_write(),
            held_bytes: 0,
            large_bytes: 0,
        }
    }
}

/// What a request waits for.
// Every request tests the variant several times, which is cheaper with a tag of its own.
#[repr(u8)]
enum Wait {
    /// The replica's result: a transaction, a rejection or a session.
    Result {
        id: u32,
        is_exclusive: bool,
        /// The request's body, if the reply depends on it.
        body: Option<Bytes>,
    },
    /// The replica's report that it has delivered all earlier commits. The sync then becomes a read.
    Sync { id: u32, body: Bytes },
    /// Only the requests before it.
    Ready(Answer),
    /// Nothing can end this wait: the request gets no reply, and stays here so that no later request does.
    Forever,
}

impl Wait {
    fn is_for_result(&self, request_id: u32) -> bool {
        matches!(self, Wait::Result { id, .. } if *id == request_id)
    }

    fn is_exclusive(&self) -> bool {
        matches!(
            self,
            Wait::Result { is_exclusive: true, .. }
                | Wait::Ready(Answer::ExclusiveWrite(_) | Answer::Read { is_exclusive: true, .. })
        )
    }
}

impl Pipeline {
    /// Creates an empty pipeline that contributes to `totals`.
    pub(crate) fn new(totals: &Rc<Cell<Backlog>>) -> Pipeline {
        Pipeline {
            entries: VecDeque::new(),
            is_answering: false,
            last_id: 0,
            backlog: Backlog::default(),
            totals: Rc::clone(totals),
            parked_totals: None,
        }
    }

    /// Frees the memory of the queue, if it is empty.
    pub(crate) fn trim(&mut self) {
        if self.entries.is_empty() {
            self.entries = VecDeque::new();
        }
    }

    /// Returns whether every request has been answered.
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty() && !self.is_answering
    }

    /// Returns the totals over this pipeline's queued requests.
    pub(crate) fn backlog(&self) -> Backlog {
        self.backlog
    }

    /// Returns whether the connection's next request may start.
    #[inline]
    pub(crate) fn may_start(&self) -> bool {
        if self.entries.back().is_some_and(|last| last.wait.is_exclusive()) {
            return false;
        }
        self.entries.len() < LEN_MAX
    }

    /// Returns the permit for a new request, if no earlier one is unanswered.
    #[inline]
    pub(crate) fn begin(&mut self, request: RequestContext) -> Option<ReplyPermit> {
        if !self.is_empty() {
            return None;
        }
        self.is_answering = true;
        Some(ReplyPermit { request })
    }

    /// Adds a request that waits only for the requests before it.
    pub(crate) fn push(&mut self, request: RequestContext, answer: Answer) {
        let body_len = match &answer {
            Answer::Read { body, .. } | Answer::ExclusiveWrite(body) => body.len(),
            Answer::Refusal(_) | Answer::Record(_) => 0,
        };
        self.push_entry(request, Wait::Ready(answer), RequestSize::ordinary(body_len));
    }

    /// Adds a request that waits for the replica's result, and returns its id.
    #[inline]
    pub(crate) fn submit(&mut self, request: RequestContext, size: RequestSize) -> u32 {
        let id = self.next_id();
        let wait = Wait::Result {
            id,
            is_exclusive: false,
            body: None,
        };
        self.push_entry(request, wait, size);
        id
    }

    /// Makes the request that was just submitted exclusive, so that no later write can overtake it.
    pub(crate) fn make_last_exclusive(&mut self) {
        if let Some(last) = self.entries.back_mut()
            && let Wait::Result { is_exclusive, .. } = &mut last.wait
        {
            *is_exclusive = true;
        }
    }

    /// Keeps the body of the request that was just submitted, because its reply depends on it.
    pub(crate) fn keep_last_body(&mut self, kept: Bytes) {
        if let Some(last) = self.entries.back_mut()
            && let Wait::Result { body, .. } = &mut last.wait
        {
            *body = Some(kept);
        }
    }

    /// Adds a sync, and returns its id.
    pub(crate) fn submit_sync(&mut self, request: RequestContext, body: &Bytes) -> u32 {
        let id = self.next_id();
        let wait = Wait::Sync { id, body: body.clone() };
        self.push_entry(request, wait, RequestSize::ordinary(body.len()));
        id
    }

    /// Records the result of a request that got no transaction. Such a result may arrive before the commits of earlier
    /// requests, so `id` need not be the oldest request. Returns the request, or `None` if it no longer waits.
    ///
    /// The request gets no reply if `answer` is `None`, or if the request is a handshake.
    pub(crate) fn resolve(&mut self, id: u32, answer: Option<Answer>) -> Option<RequestContext> {
        let entry = self.waiting_for_replica(id)?;
        entry.wait = match answer {
            Some(answer) if !entry.request.is_handshake() => Wait::Ready(answer),
            _ => Wait::Forever,
        };
        Some(entry.request)
    }

    /// Turns a completed sync into a read that is ready. That read checks no ACL, so it needs no identities.
    pub(crate) fn on_synced(&mut self, id: u32) {
        if let Some(entry) = self.waiting_for_replica(id)
            && let Wait::Sync { body, .. } = &mut entry.wait
        {
            let read = Answer::Read {
                body: mem::take(body),
                identities: Arc::default(),
                is_exclusive: false,
            };
            entry.wait = Wait::Ready(read);
        }
    }

    /// Returns the permit for a write that has just been applied, and its body if that was kept. If an earlier request
    /// is unanswered, the write gets no reply instead.
    #[inline]
    pub(crate) fn on_committed(&mut self, id: u32) -> Option<(ReplyPermit, Option<Bytes>)> {
        let Some((permit, Wait::Result { body, .. })) = self.pop_if(|first| first.wait.is_for_result(id)) else {
            self.leave_unanswered(id);
            return None;
        };
        Some((permit, body))
    }

    /// Marks the oldest write, which has been applied, as getting no reply.
    #[cold]
    fn leave_unanswered(&mut self, id: u32) {
        let oldest_write = self
            .entries
            .iter_mut()
            .find(|entry| matches!(entry.wait, Wait::Result { .. }))
            .expect("a write is queued until its commit");
        assert!(oldest_write.wait.is_for_result(id), "commits arrive in request order");
        oldest_write.wait = Wait::Forever;
    }

    /// Returns the permit for the handshake, which is a connection's first request.
    pub(crate) fn on_handshake_result(&mut self) -> Option<ReplyPermit> {
        let is_handshake = |first: &Entry| first.request.is_handshake() && matches!(first.wait, Wait::Result { .. });
        let (permit, _) = self.pop_if(is_handshake)?;
        Some(permit)
    }

    /// Returns the permit and the answer of the oldest request, if it waits for nothing else.
    #[inline]
    pub(crate) fn next(&mut self) -> Option<(ReplyPermit, Answer)> {
        let (permit, wait) = self.pop_if(|first| matches!(first.wait, Wait::Ready(_)))?;
        match wait {
            Wait::Ready(answer) => Some((permit, answer)),
            _ => None,
        }
    }

    /// Returns whether no request is queued, or the oldest one waits for the replica's result.
    #[inline]
    pub(crate) fn has_nothing_due(&self) -> bool {
        matches!(self.first_wait(), None | Some(Wait::Result { .. }))
    }

    /// Returns whether the oldest request waits for nothing else.
    #[inline]
    pub(crate) fn has_ready_next(&self) -> bool {
        !self.is_answering && matches!(self.first_wait(), Some(Wait::Ready(_)))
    }

    /// Returns the oldest request, if it is a read that waits for no other request.
    #[inline]
    pub(crate) fn next_read(&self) -> Option<QueuedRead<'_>> {
        let first = self.entries.front()?;
        let Wait::Ready(Answer::Read { body, identities, .. }) = &first.wait else {
            return None;
        };
        let kind = first.request.kind;
        Some(QueuedRead { kind, body, identities })
    }

    /// Takes the requests out of the frontend's totals, unless one is a write. Reads that wait for their client or for
    /// memory must not use up the limits for which other clients wait.
    pub(crate) fn park(&mut self) {
        if self.parked_totals.is_some() || self.backlog.writes > 0 {
            return;
        }
        self.leave_totals();
        let own_totals = Rc::new(Cell::new(self.backlog));
        self.parked_totals = Some(mem::replace(&mut self.totals, own_totals));
    }

    /// Undoes [`park`](Pipeline::park).
    pub(crate) fn unpark(&mut self) {
        let Some(totals) = self.parked_totals.take() else {
            return;
        };
        let mut sum = totals.get();
        sum += self.backlog;
        totals.set(sum);
        self.totals = totals;
    }

    /// Takes back a permit, because its reply has its place in the output, or because its request is alone and is
    /// submitted again.
    #[inline]
    pub(crate) fn end(&mut self, permit: ReplyPermit) -> RequestContext {
        assert!(self.is_answering, "the permit belongs to another connection");
        self.is_answering = false;
        permit.request
    }

    /// Returns the id of the oldest request, if it is a sync that waits for the replica.
    pub(crate) fn first_sync(&self) -> Option<u32> {
        match self.first_wait()? {
            Wait::Sync { id, .. } => Some(*id),
            _ => None,
        }
    }

    /// Returns whether no further reply can follow. The connection must then close, or its client would keep waiting.
    pub(crate) fn has_ended(&self) -> bool {
        matches!(self.first_wait(), Some(Wait::Forever))
    }

    /// Checks all pipelines of a frontend between two turns of its executor.
    pub(crate) fn check<'p>(pipelines: impl Iterator<Item = &'p Pipeline>, mut totals: Backlog) {
        for pipeline in pipelines {
            assert!(!pipeline.is_answering, "a permit was dropped without a reply");
            assert!(pipeline.entries.len() <= LEN_MAX);
            assert_eq!(pipeline.backlog.queues, usize::from(!pipeline.entries.is_empty()));
            if pipeline.parked_totals.is_none() {
                totals -= pipeline.backlog;
            }
        }
        assert_eq!(totals, Backlog::default(), "the totals include a pipeline that is gone");
    }

    fn leave_totals(&self) {
        let mut totals = self.totals.get();
        totals -= self.backlog;
        self.totals.set(totals);
    }

    #[inline]
    fn next_id(&mut self) -> u32 {
        self.last_id = self.last_id.wrapping_add(1);
        self.last_id
    }

    #[inline]
    fn first_wait(&self) -> Option<&Wait> {
        self.entries.front().map(|first| &first.wait)
    }

    fn waiting_for_replica(&mut self, request_id: u32) -> Option<&mut Entry> {
        self.entries.iter_mut().find(|entry| match entry.wait {
            Wait::Result { id, .. } | Wait::Sync { id, .. } => id == request_id,
            _ => false,
        })
    }

    #[inline(always)]
    fn push_entry(&mut self, request: RequestContext, wait: Wait, size: RequestSize) {
        let saturated = |len| u32::try_from(len).unwrap_or(u32::MAX);
        let large_bytes = if size.is_large { saturated(size.body_len) } else { 0 };
        // A handshake counts as using no memory. Writes pause when the total of `held_bytes` is high, and a storm of
        // handshakes must not pause the writes of other clients.
        let held_bytes = if request.is_handshake() {
            0
        } else {
            saturated(size_of::<Entry>() + size.body_len)
        };

        let charge = Charge {
            held_bytes,
            large_bytes,
            ..Charge::of(request)
        };
        self.count(charge, Backlog::add_assign);
        self.entries.push_back(Entry { request, charge, wait });
    }

    /// Removes the oldest request and issues its permit, if it is due and no other permit is out.
    #[inline]
    fn pop_if(&mut self, is_due: impl FnOnce(&Entry) -> bool) -> Option<(ReplyPermit, Wait)> {
        let entry = self.entries.pop_front_if(|first| !self.is_answering && is_due(first))?;
        self.count(entry.charge, Backlog::sub_assign);
        self.is_answering = true;
        let permit = ReplyPermit { request: entry.request };
        Some((permit, entry.wait))
    }

    /// Updates the totals for an entry that is about to be added, or has been removed. `apply` adds or subtracts.
    #[inline(always)]
    fn count(&mut self, charge: Charge, apply: impl Fn(&mut Backlog, Backlog)) {
        let change = Backlog {
            requests: usize::from(charge.is_counted),
            writes: usize::from(charge.is_write),
            // The entry is not in `entries` now, so it is the only one if that is empty.
            queues: usize::from(self.entries.is_empty()),
            held_bytes: charge.held_bytes as usize,
            large_bytes: charge.large_bytes as usize,
        };

        let mut totals = self.totals.get();
        apply(&mut self.backlog, change);
        apply(&mut totals, change);
        self.totals.set(totals);
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        self.leave_totals();
    }
}

#[cfg(test)]
mod tests;
