//! Restores the watches of a reconnected client (setWatches), in slices.
//!
//! Invariant: restoring begins when the connection's earlier requests are answered, and its later requests are not read
//! until it ends. A watch therefore sees every change that the client makes after the request.
//!
//! Other clients' transactions are applied between the slices. A watch that is restored after such a change treats it
//! like one that happened while the client was disconnected.

use std::rc::Rc;

use metrics::Counter;
use runtime::clock::Now;
use runtime::work::{self, Slice};

use super::connection::{PendingRewatch, Phase};
use super::limits::backpressure::{PauseCause, ReadPass};
use super::watching::{put_event, watcher};
use super::{Frontend, ReaderAction};
use crate::mailbox::messages::ConnId;

impl Frontend {
    /// Continues the connection's setWatches or resume, if it has one. Returns `Some` if its reader must stop before the
    /// end.
    pub(super) fn continue_rewatch(
        &mut self,
        id: ConnId,
        slice: Slice,
        pass: ReadPass,
        now: Now,
    ) -> Option<ReaderAction> {
        let conn = self.conn(id).filter(|conn| conn.rewatch.is_some())?;
        if conn.phase != Phase::Serving || conn.link.is_closed() {
            return None;
        }
        if !conn.queue.is_empty() {
            return Some(self.pause(id, PauseCause::OwnBacklog, pass, now));
        }
        if conn.replay.is_some() {
            return self.continue_resume(id, slice, pass, now);
        }
        let mut pending = conn.rewatch.take()?;
        self.restore_slice(&mut pending, slice);
        if !pending.watches.is_empty() {
            self.conn(id)?.rewatch = Some(pending);
            self.mark_dirty(id);
            // The client's pings are not being read.
            self.touch(id, now);
            return Some(ReaderAction::Yield);
        }
        self.answer(pending.request, now, |_, _| pending.outcome);
        None
    }

    /// Restores the next watches, or sends the events that they have missed.
    fn restore_slice(&mut self, pending: &mut PendingRewatch, slice: Slice) {
        let (id, relative_zxid) = (pending.request.conn, pending.relative_zxid);
        let Some(link) = self.conn(id).map(|conn| Rc::clone(&conn.link)) else { return };
        let tree = &*self.tree.borrow();
        while !slice.is_used_up()
            && let Some((list, path)) = pending.next_watch()
        {
            work::charge(work::units_of_item(path.len()));
            if let Some(event) = self.watches.rewatch(tree, watcher(id), relative_zxid, list, path) {
                let len = put_event(&mut link.outbox(), -1, event, path);
                self.metrics.count(Counter::WatchBytes, len as u64);
                self.metrics.packets_sent += 1;
            }
        }
    }
}
