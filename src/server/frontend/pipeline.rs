//! A connection's unanswered requests, in order. It decides which request may start, and which is answered next.
//!
//! A reply needs a [`ReplyPermit`]. Only the pipeline creates one, only for its oldest request, and only after the previous turn has
//! ended with a reply. Replies can therefore be neither reordered nor skipped: if a request gets none, no later one does.
//! A recursive delete may end its turn without a reply, to be submitted again. It is then the only request.
//!
//! A write is sent to the replica without waiting for earlier requests. Those must be answered before it is applied, or an
//! earlier read would see it. `responder.rs` ensures this by answering them at once. That makes other clients
//! wait, so a write may not start while a read that is expected to be long is unanswered. The expectation is wrong only if
//! the znodes grow while the read is queued.
//!
//! Invariant: a frontend's totals equal the sum over its live pipelines.

use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::{AddAssign, Deref, SubAssign};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use proto::keeper::KeeperOp;
use proto::opcode::OpCode;
use tree::acl::Identity;
use tree::code::Code;

use super::read::long_reply::LongReply;

/// Maximum queued requests per connection. This is needed in addition to `globalOutstandingLimit`, which counts only
/// requests with a positive xid.
const LEN_MAX: usize = 4096;

/// Identifies the request that a reply belongs to.
#[derive(Clone, Copy, Debug)]
pub struct RequestContext {
    /// The request's xid, which the reply echoes.
    pub xid: i32,
    /// The operation, or `None` for an unknown opcode.
    pub op: Option<OpCode>,
    /// Set for one of ClickHouse Keeper's requests. `op` is then the closest of ZooKeeper's.
    pub extension: Option<KeeperOp>,
    /// When the request arrived.
    pub received: Instant,
}

impl RequestContext {
    pub(crate) fn is_handshake(&self) -> bool {
        self.op == Some(OpCode::CreateSession)
    }
}

/// The permission to send a connection's next reply.
#[must_use = "no later request is answered until this one is"]
pub(crate) struct ReplyPermit(RequestContext);

impl Deref for ReplyPermit {
    type Target = RequestContext;

    fn deref(&self) -> &RequestContext {
        &self.0
    }
}

/// How a request is answered when its turn comes.
pub(crate) enum Answer {
    /// From the tree, with the identities that the client had when the request arrived.
    Read {
        body: Bytes,
        identities: Arc<[Identity]>,
        is_long: bool,
    },
    Refusal(Code),
    /// With this encoded record.
    Record(Bytes),
    /// By the replica. This recursive delete waits for its turn, because it depends on the tree whether it needs pruning.
    Prunable(Bytes),
}

/// The body of a multi whose reply depends on it.
pub(crate) struct KeptMulti {
    pub body: Bytes,
    /// Set while the replica has a batch that prunes the subtree, instead of the request: the most deletes in further batches.
    pub pruning_left: Option<u32>,
}

/// The requests of one connection.
pub(crate) struct Pipeline {
    entries: VecDeque<Entry>,
    /// Whether a [`ReplyPermit`] has begun and not ended.
    is_answering: bool,
    /// Whether the connection is listed in `DeferredReads`.
    is_deferred: bool,
    /// The id of the last request to the replica.
    last_id: u32,
    backlog: Backlog,
    totals: Rc<Cell<Backlog>>,
}

struct Entry {
    request: RequestContext,
    /// The memory that it uses, in bytes.
    held_bytes: u32,
    /// Its size, if it counts as a large request.
    large_bytes: u32,
    wait: Wait,
}

/// What a request waits for.
enum Wait {
    /// The replica's result for this id: a transaction, a rejection or a session. A multi may keep its body.
    Result(u32, Option<KeptMulti>),
    /// The replica's report that it has delivered all earlier commits. The sync then becomes a read.
    Sync(u32, Bytes),
    /// Only the requests before it.
    Ready(Answer),
    Long(LongReply),
    /// It gets no reply, and stays here so that no later request does.
    Forever,
}

impl Pipeline {
    /// Creates an empty pipeline that contributes to `totals`.
    pub fn new(totals: &Rc<Cell<Backlog>>) -> Pipeline {
        let (entries, backlog) = Default::default();
        Pipeline {
            entries,
            is_answering: false,
            is_deferred: false,
            last_id: 0,
            backlog,
            totals: Rc::clone(totals),
        }
    }

    /// Whether every request has been answered.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty() && !self.is_answering
    }

    /// Whether other requests wait for the current turn.
    pub fn has_queued(&self) -> bool {
        !self.entries.is_empty()
    }

    pub fn backlog(&self) -> Backlog {
        self.backlog
    }

    /// Whether the next request may start. None may during a control request or pruning, which no write may overtake.
    #[inline]
    pub fn may_start(&self, waits_for_long_reads: impl FnOnce() -> bool) -> bool {
        let is_exclusive = |last: &Entry| match &last.wait {
            Wait::Result(_, kept) => {
                last.request.op.is_none() || kept.as_ref().is_some_and(|kept| kept.pruning_left.is_some())
            }
            wait => matches!(wait, Wait::Ready(Answer::Prunable(_))),
        };
        let must_wait =
            self.entries.back().is_some_and(is_exclusive) || (self.backlog.long_reads > 0 && waits_for_long_reads());
        self.entries.len() < LEN_MAX && !must_wait
    }

    /// Begins the turn of a new request, if no earlier one is unanswered.
    #[inline]
    pub fn begin(&mut self, request: RequestContext) -> Option<ReplyPermit> {
        self.is_empty()
            .then(|| self.is_answering = true)
            .map(|()| ReplyPermit(request))
    }

    /// Adds a request that waits only for its turn.
    pub fn push(&mut self, request: RequestContext, answer: Answer) {
        let body_len = if let Answer::Read { body, .. } | Answer::Prunable(body) = &answer {
            body.len()
        } else {
            0
        };
        self.push_entry(request, Wait::Ready(answer), body_len, false);
    }

    /// Adds a request that waits for the replica's result, and returns its id.
    #[inline]
    pub fn submit(&mut self, request: RequestContext, body_len: usize, is_large: bool) -> u32 {
        self.last_id = self.last_id.wrapping_add(1);
        self.push_entry(request, Wait::Result(self.last_id, None), body_len, is_large);
        self.last_id
    }

    /// Keeps the body of the multi that was just submitted.
    pub fn keep_multi(&mut self, kept: KeptMulti) {
        if let Some(Entry {
            wait: Wait::Result(_, multi),
            ..
        }) = self.entries.back_mut()
        {
            *multi = Some(kept);
        }
    }

    /// Takes the body of the oldest request, if it was kept.
    #[inline]
    pub fn take_multi(&mut self) -> Option<KeptMulti> {
        if let Wait::Result(_, multi) = &mut self.entries.front_mut()?.wait {
            multi.take()
        } else {
            None
        }
    }

    /// Adds a sync, and returns its id.
    pub fn submit_sync(&mut self, request: RequestContext, body: &Bytes) -> u32 {
        self.last_id = self.last_id.wrapping_add(1);
        self.push_entry(request, Wait::Sync(self.last_id, body.clone()), body.len(), false);
        self.last_id
    }

    /// Records a result that needs no transaction, and may overtake earlier commits. Without an `answer`, the request gets
    /// no reply, and neither does a handshake. Returns the request if it was still waiting.
    pub fn resolve(&mut self, id: u32, answer: Option<Answer>) -> Option<RequestContext> {
        assert!(
            !matches!(answer, Some(Answer::Read { is_long: true, .. })),
            "the totals would change"
        );
        let entry = self.waiting(id)?;
        entry.wait = answer
            .filter(|_| !entry.request.is_handshake())
            .map_or(Wait::Forever, Wait::Ready);
        Some(entry.request)
    }

    /// Turns a completed sync into a read. It checks no ACL, so it needs no identities.
    pub fn on_synced(&mut self, id: u32) {
        if let Some(Entry {
            wait: Wait::Sync(_, body),
            ..
        }) = self.waiting(id)
        {
            let body = std::mem::take(body);
            self.resolve(
                id,
                Some(Answer::Read {
                    body,
                    identities: Arc::default(),
                    is_long: false,
                }),
            );
        }
    }

    /// Begins the turn of a write that has just been applied. If an earlier request is unanswered, it gets no reply instead.
    #[inline]
    pub fn on_committed(&mut self, id: u32) -> Option<ReplyPermit> {
        let permit = self.pop_if(|first| matches!(first.wait, Wait::Result(first, _) if first == id));
        if permit.is_none() {
            let entry = self
                .entries
                .iter_mut()
                .find(|entry| matches!(entry.wait, Wait::Result(..)));
            let wait = std::mem::replace(
                &mut entry.expect("a write is queued until its commit").wait,
                Wait::Forever,
            );
            assert!(
                matches!(wait, Wait::Result(first, _) if first == id),
                "commits arrive in request order"
            );
        }
        permit.map(|(permit, _)| permit)
    }

    /// Begins the turn of the handshake, which is a connection's first request.
    pub fn on_handshake_result(&mut self) -> Option<ReplyPermit> {
        self.pop_if(|first| first.request.is_handshake() && matches!(first.wait, Wait::Result(..)))
            .map(|(permit, _)| permit)
    }

    /// Begins the turn of the oldest request, if it waits for nothing else.
    #[inline]
    pub fn next(&mut self) -> Option<(ReplyPermit, Answer)> {
        let (permit, Wait::Ready(answer)) = self.pop_if(|first| matches!(first.wait, Wait::Ready(_)))? else {
            return None;
        };
        Some((permit, answer))
    }

    /// Whether the oldest request waits for nothing else.
    #[inline]
    pub fn has_ready_next(&self) -> bool {
        !self.is_answering
            && self
                .entries
                .front()
                .is_some_and(|first| matches!(first.wait, Wait::Ready(_)))
    }

    /// Whether the oldest request is a read that waits for nothing else.
    #[inline]
    pub fn has_read_next(&self) -> bool {
        !self.is_answering
            && self
                .entries
                .front()
                .is_some_and(|first| matches!(first.wait, Wait::Ready(Answer::Read { .. })))
    }

    /// Sets whether the reads are left for a later turn, and returns whether they were.
    pub fn replace_deferred(&mut self, is_deferred: bool) -> bool {
        std::mem::replace(&mut self.is_deferred, is_deferred)
    }

    /// Ends a turn, because its reply is in the outbox, or because its request is the only one and is submitted again.
    #[inline]
    pub fn end(&mut self, ReplyPermit(request): ReplyPermit) -> RequestContext {
        assert!(
            std::mem::take(&mut self.is_answering),
            "the turn belongs to another connection"
        );
        request
    }

    /// Interrupts a turn whose reply takes several slices. Its request stays the oldest.
    pub fn interrupt(&mut self, permit: ReplyPermit, reply: LongReply) {
        let entry = Entry {
            request: self.end(permit),
            held_bytes: 0,
            large_bytes: 0,
            wait: Wait::Long(reply),
        };
        self.count(&entry, Backlog::add_assign);
        self.entries.push_front(entry);
    }

    pub fn long_reply(&mut self) -> Option<&mut LongReply> {
        if let Wait::Long(reply) = &mut self.entries.front_mut()?.wait {
            Some(reply)
        } else {
            None
        }
    }

    /// Continues the interrupted turn.
    pub fn take_long_reply(&mut self) -> Option<(ReplyPermit, LongReply)> {
        let (permit, Wait::Long(reply)) = self.pop_if(|first| matches!(first.wait, Wait::Long(_)))? else {
            return None;
        };
        Some((permit, reply))
    }

    /// Returns the id of the oldest request, if it is a sync that waits for the replica.
    pub fn first_sync(&self) -> Option<u32> {
        if let Wait::Sync(id, _) = self.entries.front()?.wait {
            Some(id)
        } else {
            None
        }
    }

    /// Whether no further reply can follow. The connection must then close, because a client cannot tell.
    pub fn has_ended(&self) -> bool {
        self.entries
            .front()
            .is_some_and(|first| matches!(first.wait, Wait::Forever))
    }

    /// Checks all pipelines of a frontend between two turns of its executor.
    pub fn check<'p>(pipelines: impl Iterator<Item = &'p Pipeline>, mut totals: Backlog) {
        for Pipeline {
            entries,
            is_answering,
            backlog,
            ..
        } in pipelines
        {
            assert!(!is_answering, "a turn was dropped without a reply");
            assert!(entries.len() <= LEN_MAX && backlog.queues == usize::from(!entries.is_empty()));
            totals -= *backlog;
        }
        assert_eq!(totals, Backlog::default(), "the totals include a pipeline that is gone");
    }

    fn waiting(&mut self, id: u32) -> Option<&mut Entry> {
        self.entries
            .iter_mut()
            .find(|entry| matches!(entry.wait, Wait::Result(at, _) | Wait::Sync(at, _) if at == id))
    }

    #[inline]
    fn push_entry(&mut self, request: RequestContext, wait: Wait, body_len: usize, is_large: bool) {
        let bytes = |len| u32::try_from(len).unwrap_or(u32::MAX);
        let large_bytes = if is_large { bytes(body_len) } else { 0 };
        // A storm of handshakes must not pause the writes of other clients.
        let held_bytes = if request.is_handshake() {
            0
        } else {
            bytes(size_of::<Entry>() + body_len)
        };
        let entry = Entry {
            request,
            held_bytes,
            large_bytes,
            wait,
        };
        self.count(&entry, Backlog::add_assign);
        self.entries.push_back(entry);
    }

    #[inline]
    fn pop_if(&mut self, is_due: impl FnOnce(&Entry) -> bool) -> Option<(ReplyPermit, Wait)> {
        let entry = self.entries.pop_front_if(|first| !self.is_answering && is_due(first))?;
        self.count(&entry, Backlog::sub_assign);
        self.is_answering = true;
        Some((ReplyPermit(entry.request), entry.wait))
    }

    /// Updates the totals for an entry that is about to be added, or has been removed.
    #[inline]
    fn count(
        &mut self,
        Entry {
            request,
            held_bytes,
            large_bytes,
            wait,
        }: &Entry,
        apply: impl Fn(&mut Backlog, Backlog),
    ) {
        let one = Backlog {
            requests: usize::from(request.xid > 0),
            writes: usize::from(request.xid > 0 && request.op.is_some_and(OpCode::is_write)),
            long_reads: usize::from(matches!(
                wait,
                Wait::Ready(Answer::Read { is_long: true, .. }) | Wait::Long(_)
            )),
            queues: usize::from(self.entries.is_empty()),
            held_bytes: *held_bytes as usize,
            large_bytes: *large_bytes as usize,
        };
        let mut totals = self.totals.get();
        apply(&mut self.backlog, one);
        apply(&mut totals, one);
        self.totals.set(totals);
    }
}

impl Drop for Pipeline {
    fn drop(&mut self) {
        let mut totals = self.totals.get();
        totals -= self.backlog;
        self.totals.set(totals);
    }
}

/// Totals over queued requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Backlog {
    /// Requests with a positive xid, which are those that ZooKeeper counts.
    pub requests: usize,
    /// Requests that write.
    pub writes: usize,
    /// Reads whose replies take several turns, or are expected to.
    pub long_reads: usize,
    /// Queues that are not empty.
    pub queues: usize,
    /// The memory that the requests use, in bytes.
    pub held_bytes: usize,
    /// Bytes of large requests.
    pub large_bytes: usize,
}

impl AddAssign for Backlog {
    #[inline]
    fn add_assign(&mut self, other: Backlog) {
        self.requests += other.requests;
        self.writes += other.writes;
        self.long_reads += other.long_reads;
        self.queues += other.queues;
        self.held_bytes += other.held_bytes;
        self.large_bytes += other.large_bytes;
    }
}

impl SubAssign for Backlog {
    #[inline]
    fn sub_assign(&mut self, other: Backlog) {
        self.requests -= other.requests;
        self.writes -= other.writes;
        self.long_reads -= other.long_reads;
        self.queues -= other.queues;
        self.held_bytes -= other.held_bytes;
        self.large_bytes -= other.large_bytes;
    }
}

#[cfg(test)]
mod tests;
