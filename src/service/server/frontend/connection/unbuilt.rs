//! The replies that a connection's reads are still owed, and the later output that waits for them.
//!
//! Invariant: bytes enter the outbox in the order in which their requests were executed and their events happened. A
//! reply takes its place in that order when its read is executed, however much later it is built.

use std::cell::{RefCell, RefMut};
use std::collections::VecDeque;

use net::buffer::ReplyBuffer;

use crate::frontend::pipeline::RequestContext;
use crate::frontend::read::long_reply::LongReply;

/// What a connection's next reply waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ReplyWait {
    /// A later turn.
    Turn,
    /// The client, which must first read what is in the outbox.
    Client,
    /// Room in the memory budget.
    Memory,
}

/// One or more unbuilt replies, oldest first.
pub(crate) struct UnbuiltReplies {
    entries: VecDeque<Entry>,
    /// The output that follows the oldest reply.
    held: RefCell<ReplyBuffer>,
    /// The memory of all replies but the oldest, which alone can grow.
    later_bytes: usize,
}

struct Entry {
    request: RequestContext,
    reply: LongReply,
    /// The number of bytes that had entered `held` before this reply.
    position: usize,
}

impl UnbuiltReplies {
    /// Creates an empty queue in front of `outbox`.
    pub(super) fn new(outbox: &ReplyBuffer) -> UnbuiltReplies {
        UnbuiltReplies {
            entries: VecDeque::new(),
            held: RefCell::new(outbox.sibling()),
            later_bytes: 0,
        }
    }

    /// Returns the number of replies.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the replies, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &LongReply> {
        self.entries.iter().map(|entry| &entry.reply)
    }

    /// Returns the memory of the replies, without the output that waits for them.
    pub(crate) fn reply_bytes(&self) -> usize {
        let oldest_bytes = self.iter().next().map_or(0, LongReply::held_bytes);
        oldest_bytes + self.later_bytes
    }

    /// Returns the buffer for the output that follows the newest reply.
    pub(super) fn held(&self) -> RefMut<'_, ReplyBuffer> {
        self.held.borrow_mut()
    }

    /// Returns the oldest reply, to write its next slice.
    pub(super) fn oldest_mut(&mut self) -> Option<&mut LongReply> {
        self.entries.front_mut().map(|entry| &mut entry.reply)
    }

    /// Adds a reply after all output so far.
    pub(super) fn push(&mut self, request: RequestContext, reply: LongReply) {
        if !self.entries.is_empty() {
            self.later_bytes += reply.held_bytes();
        }
        let held = self.held.get_mut();
        let position = held.sent_bytes() + held.pending_bytes();
        self.entries.push_back(Entry {
            request,
            reply,
            position,
        });
    }

    /// Removes the oldest reply.
    pub(super) fn pop(&mut self) -> Option<(RequestContext, LongReply)> {
        let Entry { request, reply, .. } = self.entries.pop_front()?;
        let oldest_bytes = self.iter().next().map_or(0, LongReply::held_bytes);
        self.later_bytes -= oldest_bytes;
        Some((request, reply))
    }

    /// Moves the output that no unbuilt reply precedes to `outbox`.
    pub(super) fn release_held(&mut self, outbox: &mut ReplyBuffer) {
        let held = self.held.get_mut();
        let len = match self.entries.front() {
            Some(oldest) => oldest.position - held.sent_bytes(),
            None => held.pending_bytes(),
        };
        held.move_to(outbox, len);
    }
}
