//! The state of restoring a connection's watches. `rewatch.rs` advances it.
//!
//! Invariant: at most one request is pending, because no further one is read until it is answered.

use std::collections::VecDeque;

use tree::code::Code;
use tree::watch_fire::Rewatch;

use crate::frontend::pipeline::RequestContext;
use crate::frontend::replay::progress::Replay;

/// A connection's setWatches or resume in progress.
#[derive(Default)]
pub(crate) struct Restoration {
    pending: Option<Box<PendingRewatch>>,
    /// Set from a proxy's first resume request until the reply to its last.
    replay: Option<Box<Replay>>,
}

impl Restoration {
    /// Returns whether a setWatches or resume request is unanswered.
    pub(crate) fn has_pending(&self) -> bool {
        self.pending.is_some()
    }

    /// Stores the request whose watches the next slice restores.
    pub(crate) fn put_pending(&mut self, pending: Box<PendingRewatch>) {
        self.pending = Some(pending);
    }

    /// Takes the pending request for one slice of work.
    pub(crate) fn take_pending(&mut self) -> Option<Box<PendingRewatch>> {
        self.pending.take()
    }

    /// Returns whether a proxy has begun a resume whose last request is unanswered.
    pub(crate) fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    /// Returns the replay in progress, and begins one if there is none.
    pub(crate) fn replay_or_begin(&mut self) -> &mut Replay {
        self.replay.get_or_insert_default()
    }

    /// Takes the replay for one slice of work. It ends unless it is put back.
    pub(crate) fn take_replay(&mut self) -> Option<Box<Replay>> {
        self.replay.take()
    }

    /// Puts back a replay that continues.
    pub(crate) fn put_replay(&mut self, replay: Box<Replay>) {
        self.replay = Some(replay);
    }

    /// Returns the memory that the request and the replay use, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        let pending_bytes = self.pending.as_deref().map_or(0, PendingRewatch::held_bytes);
        let replay_bytes = self.replay.as_deref().map_or(0, Replay::held_bytes);
        pending_bytes + replay_bytes
    }
}

/// A setWatches or resume request whose watches are restored in slices.
#[derive(Debug)]
pub(crate) struct PendingRewatch {
    request: RequestContext,
    relative_zxid: i64,
    /// The remaining watches, each with the length of its path.
    watches: VecDeque<(Rewatch, u32)>,
    /// The paths of all watches, concatenated.
    paths: String,
    /// The length of the paths that are already restored.
    done_len: usize,
    outcome: Result<(), Code>,
}

impl PendingRewatch {
    /// Creates a request without watches, with room for the paths in a body of `body_len` bytes.
    pub(crate) fn new(request: RequestContext, relative_zxid: i64, body_len: usize) -> PendingRewatch {
        PendingRewatch {
            request,
            relative_zxid,
            watches: VecDeque::new(),
            paths: String::with_capacity(body_len),
            done_len: 0,
            outcome: Ok(()),
        }
    }

    /// Adds a watch, which is restored after those that were added earlier.
    pub(crate) fn add_watch(&mut self, list: Rewatch, path: &str) {
        let len = u32::try_from(path.len()).expect("a path is shorter than its frame");
        self.watches.push_back((list, len));
        self.paths.push_str(path);
    }

    /// Makes `code` the reply. The watches that were added still take effect.
    pub(crate) fn fail(&mut self, code: Code) {
        self.outcome = Err(code);
    }

    /// Returns the request to reply to.
    pub(crate) fn request(&self) -> RequestContext {
        self.request
    }

    /// Returns the last zxid that the client had seen.
    pub(crate) fn relative_zxid(&self) -> i64 {
        self.relative_zxid
    }

    /// Returns the error code of the reply, if the request is invalid.
    pub(crate) fn outcome(&self) -> Result<(), Code> {
        self.outcome
    }

    /// Returns whether a watch has yet to be restored.
    pub(crate) fn has_watches(&self) -> bool {
        !self.watches.is_empty()
    }

    /// Takes the next watch to restore.
    pub(crate) fn next_watch(&mut self) -> Option<(Rewatch, &str)> {
        let (list, len) = self.watches.pop_front()?;
        let path = &self.paths[self.done_len..][..len as usize];
        self.done_len += path.len();
        Some((list, path))
    }

    /// Returns the memory that it uses, in bytes.
    pub(crate) fn held_bytes(&self) -> usize {
        self.paths.capacity() + self.watches.capacity() * size_of::<(Rewatch, u32)>()
    }
}
