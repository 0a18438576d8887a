//! Changes this member's persistent state as Zab directs: saves epochs, truncates the log, and adopts or reloads a
//! generation.
//!
//! A command that replaces the state is deferred until no snapshot is being written. When the log responds, the tree is
//! updated and Zab is notified. Snapshot transfers are in `sending` and `receiving`.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use data_dir::snapshot::config_in_tree;
use ids::Zxid;
use runtime::clock::Now;
use tree::tree::Tree;
use zab::outbox::Epochs;

use crate::mailbox::messages::ToLog;
use crate::replica::Replica;

/// The timeout for one piece of a snapshot transfer, on both sides.
///
/// A stalled learner must be dropped, because only one snapshot is sent at a time, and changes made during it are kept
/// in memory. A leader that sends nothing for this long is considered lost.
pub const PIECE_TIMEOUT_MS: i64 = 10_000;

impl Replica {
    /// Posts a command that replaces the state on disk. Any snapshot being written is abandoned first.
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
            // The snapshot may contain a later list.
            self.save_committed_config(true);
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
        self.drive_peer(now, |peer, clock, out| peer.on_saved(clock, out));
    }

    pub(super) fn truncate(&mut self, last: Zxid) {
        self.check_suspension_epoch();
        if last < self.committed {
            self.abandon_suspension("the leader lacks transactions that they have seen");
            // Stop announcing at the truncation point.
            self.committed = last.max(self.announced);
        }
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
            tracing::info!(%kept, "truncated the log to match the leader's");
            self.outstanding.retain(|waiting| waiting.txn.zxid <= kept);
            self.prepared = kept;
            match tree {
                Some(tree) => self.replace_tree(*tree),
                None => assert!(
                    self.tree.borrow().last_zxid() <= kept,
                    "a reload is requested whenever the tree is past the truncation point"
                ),
            }
        }
        self.drive_peer(now, |peer, clock, out| peer.on_truncated(kept, clock, out));
    }

    pub(super) fn reload(&mut self) {
        self.drop_clients();
        self.member_mut().receiving = None;
        self.post_to_log(ToLog::Reload);
    }

    pub(super) fn on_reloaded(&mut self, tree: Tree, now: Now) {
        self.snapshot_control.allow();
        let superseded = self.shared.superseded_config.load(Ordering::Relaxed);
        let (last, seen) = (tree.last_zxid(), config_in_tree(&tree).filter(|seen| seen.version() > superseded));
        tracing::info!(zxid = %last, "reloaded the state from disk");
        self.outstanding.clear();
        self.replace_tree(tree);
        self.drive_peer(now, |peer, clock, out| {
            peer.on_config_reloaded(seen, clock, out);
            peer.on_reloaded(last, clock, out);
        });
    }

    /// Replaces the tree here and on every frontend. No clients may be served at this time.
    pub(super) fn replace_tree(&mut self, tree: Tree) {
        assert!(!self.is_serving() && !self.is_read_only(), "clients would see the state change under them");
        let zxid = tree.last_zxid();
        self.stop_sending();
        self.snapshot_control.set_durable(zxid);
        (self.prepared, self.durable, self.committed, self.announced) = (zxid, zxid, zxid, zxid);
        self.prep = tree::prep::Prep::new();
        self.distribute_tree(tree);
    }

    /// Posts a message to the log after any deferred ones, such as `BeginState`.
    pub(super) fn defer_to_log(&mut self, message: ToLog) {
        self.member_mut().deferred.push_back(message);
        self.post_deferred();
    }

    /// Posts deferred commands, checks transfers for timeouts, and starts the next transfer.
    pub(super) fn advance_transfers(&mut self, now: Now) {
        self.post_deferred();
        self.drop_stuck_learner(now);
        self.leave_silent_leader(now);
        self.abort_lost_snapshot(now);
        self.begin_sending(now);
    }
}
