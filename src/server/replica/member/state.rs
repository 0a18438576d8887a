//! State: what this member has on disk, as the protocol has it changed: epochs written down, the log cut, a state adopted or
//! loaded again.
//!
//! Flow       `to_log` when no snapshot of the present state is being written -> the log's answer -> the tree -> the protocol.
//! Absent     when any of it is right: the protocol's affair. `sending` and `receiving` have the states on their way.

use std::path::PathBuf;

use ids::Zxid;
use tree::tree::Tree;
use zab::outbox::Epochs;

use crate::mailbox::messages::ToLog;
use crate::replica::Replica;
use crate::task::clock::Now;

/// A learner that takes no piece of a state within this time gives its place to others: one state is sent at a time, and keeps
/// what changes meanwhile in memory. A leader that sends nothing of one for so long is gone.
pub const PIECE_PATIENCE_MS: i64 = 10_000;

impl Replica {
    /// Something that changes the state on disk: only when no snapshot of the present one is being written.
    pub(super) fn post_to_log(&mut self, message: ToLog) {
        self.snapshot_control.abandon();
        self.member_mut().deferred.push_back(message);
        self.post_deferred();
    }

    fn post_deferred(&mut self) {
        while !self.snapshot_control.is_writing()
            && let Some(message) = self.member_mut().deferred.pop_front()
        {
            self.log.post(message);
        }
    }

    pub(super) fn save_epochs(&mut self, epochs: Epochs, adopt: bool) {
        if adopt {
            self.post_to_log(ToLog::Save { epochs, adopt });
        } else {
            self.log.post(ToLog::Save { epochs, adopt });
        }
    }

    pub(super) fn on_saved(&mut self, snapshot_dir: Option<PathBuf>, now: Now) {
        if let Some(dir) = snapshot_dir {
            *self.snapshot_dir.borrow_mut() = dir;
        }
        self.snapshot_control.allow();
        self.tell_peer(now, |peer, clock, out| peer.on_saved(clock, out));
    }

    pub(super) fn truncate(&mut self, last: Zxid) {
        let reload = self.tree.borrow().last_zxid() > last;
        if reload {
            self.post_to_log(ToLog::Truncate { last, reload });
        } else {
            self.log.post(ToLog::Truncate { last, reload });
        }
    }

    pub(super) fn on_truncated(&mut self, kept: Option<Zxid>, tree: Option<Box<Tree>>, now: Now) {
        self.snapshot_control.allow();
        if let Some(kept) = kept {
            tracing::info!(%kept, "the log was cut where the leader's ends");
            self.outstanding.retain(|waiting| waiting.txn.zxid <= kept);
            self.prepared = kept;
            match tree {
                Some(tree) => self.replace_tree(*tree),
                None => assert!(self.tree.borrow().last_zxid() <= kept, "a tree was asked for if it was needed"),
            }
        }
        self.tell_peer(now, |peer, clock, out| peer.on_truncated(kept, clock, out));
    }

    pub(super) fn reload(&mut self) {
        self.member_mut().receiving = None;
        self.post_to_log(ToLog::Reload);
    }

    pub(super) fn on_reloaded(&mut self, tree: Tree, now: Now) {
        self.snapshot_control.allow();
        let (last, seen) = (tree.last_zxid(), super::seen_members(&tree));
        tracing::info!(zxid = %last, "the state was loaded again from disk");
        self.outstanding.clear();
        self.replace_tree(tree);
        self.tell_peer(now, |peer, clock, out| {
            peer.on_seen(seen, clock, out);
            peer.on_reloaded(last, clock, out);
        });
    }

    /// Another tree, on this and every serving core. No client is served at this time.
    pub(super) fn replace_tree(&mut self, tree: Tree) {
        assert!(!self.stands() && !self.is_read_only(), "clients would see the state change under them");
        let zxid = tree.last_zxid();
        self.stop_sending();
        self.snapshot_control.set_durable(zxid);
        (self.prepared, self.durable, self.committed, self.announced) = (zxid, zxid, zxid, zxid);
        self.prep = tree::prep::Prep::new();
        self.spread_tree(tree);
    }

    /// Behind a `BeginState` that may still have to wait.
    pub(super) fn defer_to_log(&mut self, message: ToLog) {
        self.member_mut().deferred.push_back(message);
        self.post_deferred();
    }

    /// Begins or goes on with whatever can.
    pub(super) fn go_on_with_state(&mut self, now: Now) {
        self.post_deferred();
        self.drop_stuck_learner(now);
        self.leave_silent_leader(now);
        self.forget_lost_state(now);
        self.begin_sending(now);
    }
}
