//! A snapshot for a slow learner, while clients overwrite the znodes that it has yet to send.

use std::path::PathBuf;

use proto::record::ANY_VERSION;
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};
use storage::MemDisk;

use super::{OBSERVER, begin_transfer};
use crate::ensemble::{ActiveFault, Settings, SimEnsemble};
use crate::request::PERSISTENT;
use crate::{Seed, for_seeds};

const ZNODES: usize = 200;
const VALUE_LEN: usize = 2000;
/// With this many halvings, a snapshot is spooled once its backlog exceeds [`BACKLOG_MAX_BYTES`].
const SLICE_HALVINGS: u32 = 8;
const BACKLOG_MAX_BYTES: usize = 64 << 10;
const SEGMENT_KIB: u32 = 64;

/// An ensemble whose observer has begun to receive a snapshot, at a rate at which that takes 40 s.
struct SlowTransfer {
    ensemble: SimEnsemble,
    leader: NodeId,
    narrow_link: ActiveFault,
}

impl SlowTransfer {
    fn begin(seed: Seed) -> SlowTransfer {
        let settings = Settings {
            observers: 1,
            ..Settings::with(&["snapCount=10"])
        };
        let mut ensemble = SimEnsemble::prepare(seed.with_log(), 3, settings);
        ensemble.change_setup(|setup| {
            setup.deployment.limits.slice_halvings = SLICE_HALVINGS;
            setup.deployment.limits.short_log_bytes = 0;
            setup.deployment.send_buffer_len = 4 << 10;
        });
        ensemble.restart(&ensemble.all());
        let leader = ensemble.wait_for_agreement();
        let mut session = ensemble.session(leader);
        ensemble.kill(&[OBSERVER]);
        for number in 0..ZNODES {
            let created = session.create(&format!("/n{number}"), &[1; VALUE_LEN], PERSISTENT);
            created.expect("it serves");
            ensemble.run_for(5 * MILLI);
        }

        let narrow_link = ensemble.inject(Fault::NarrowLink {
            from: leader,
            to: OBSERVER,
            byte_us: 100,
        });
        begin_transfer(&mut ensemble, OBSERVER, SEGMENT_KIB);
        SlowTransfer {
            ensemble,
            leader,
            narrow_link,
        }
    }

    /// Overwrites every znode, and returns the most memory that the leader has used for their earlier values.
    fn overwrite(&self) -> usize {
        let mut session = self.ensemble.session(self.leader);
        let mut backlog_max_bytes = 0;
        for number in (0..ZNODES).rev() {
            let set = session.set(&format!("/n{number}"), &[2; VALUE_LEN], ANY_VERSION);
            set.expect("it serves");
            self.ensemble.run_for(10 * MILLI);
            let backlog_bytes = self.ensemble.tree(self.leader, |tree| tree.snapshot_backlog_bytes());
            backlog_max_bytes = backlog_max_bytes.max(backlog_bytes);
        }
        backlog_max_bytes
    }

    /// Widens the link, and checks that this transfer gives the observer the leader's state.
    fn finish(self) {
        let SlowTransfer { ensemble, leader, .. } = self;
        let promises = ensemble.status()[OBSERVER].promises;
        ensemble.lift(self.narrow_link);
        ensemble.wait_until_serving(&[OBSERVER]);
        ensemble.run_for(SECOND);

        assert_eq!(ensemble.status()[OBSERVER].promises, promises, "it has reconnected");
        let digest = |node| ensemble.tree(node, |tree| tree.digest());
        assert_eq!(digest(OBSERVER), digest(leader));
        assert_eq!(spool_files(&ensemble, leader), [] as [PathBuf; 0]);
    }
}

fn spool_files(ensemble: &SimEnsemble, node: NodeId) -> Vec<PathBuf> {
    let mut paths = ensemble.disk(node, |disk| disk.paths());
    paths.retain(|path| path.to_string_lossy().contains("snapshot.ffff"));
    paths
}

/// Regression: the leader kept the earlier value of every znode in memory.
#[test]
fn a_slow_learner_costs_its_leader_a_bounded_amount_of_memory() {
    for_seeds(2, |seed| {
        let transfer = SlowTransfer::begin(seed);
        let backlog_bytes = transfer.overwrite();
        assert!(backlog_bytes < 2 * BACKLOG_MAX_BYTES, "{backlog_bytes} bytes");
        transfer.finish();
    });
}

/// Checks that a transfer succeeds, with a warning that contains `cause`, after `limit_space` has changed the leader's
/// disk.
fn assert_falls_back_to_memory(limit_space: impl Fn(&MemDisk), cause: &str) {
    for_seeds(1, |seed| {
        let transfer = SlowTransfer::begin(seed);
        let SlowTransfer { ensemble, leader, .. } = &transfer;
        let mut session = ensemble.session(*leader);
        ensemble.disk(*leader, &limit_space);
        // These writes need little log.
        for number in ZNODES * 3 / 4..ZNODES {
            let set = session.set(&format!("/n{number}"), b"", ANY_VERSION);
            set.expect("it serves");
        }
        ensemble.run_for(SECOND);
        ensemble.assert_logged(*leader, cause);
        ensemble.disk(*leader, |disk| disk.set_free(None));
        transfer.finish();
    });
}

#[test]
fn a_leader_with_little_space_sends_from_memory() {
    let leave_little = |disk: &MemDisk| {
        let files = disk.paths().into_iter().filter_map(|path| disk.bytes(&path));
        let used_bytes: usize = files.map(|bytes| bytes.len()).sum();
        disk.set_capacity(Some((used_bytes + 2 * ZNODES * VALUE_LEN) as u64));
    };
    assert_falls_back_to_memory(leave_little, "to disk: free space is short");
}

#[test]
fn after_a_failed_write_the_rest_is_sent_from_memory() {
    // Such a disk reports no free space, and takes about two pieces.
    let fill_unnoticed = |disk: &MemDisk| disk.set_free(Some(40 << 10));
    assert_falls_back_to_memory(fill_unnoticed, "cannot move the snapshot");
}

#[test]
fn no_file_remains_if_the_learner_or_the_leader_is_killed() {
    for kills_leader in [false, true] {
        for_seeds(1, |seed| {
            let transfer = SlowTransfer::begin(seed);
            transfer.overwrite();
            let SlowTransfer {
                mut ensemble, leader, ..
            } = transfer;
            assert!(!spool_files(&ensemble, leader).is_empty());

            let victim = if kills_leader { leader } else { OBSERVER };
            ensemble.kill(&[victim]);
            ensemble.lift(transfer.narrow_link);
            ensemble.restart(&[victim]);
            ensemble.wait_until_serving(&[OBSERVER]);
            assert_eq!(spool_files(&ensemble, leader), [] as [PathBuf; 0]);
        });
    }
}

/// Regression: the leader logged that it could not be brought up to date itself.
#[test]
fn a_leader_that_cannot_read_a_piece_back_reports_the_learner() {
    for_seeds(1, |seed| {
        let transfer = SlowTransfer::begin(seed);
        transfer.overwrite();
        let SlowTransfer { ensemble, leader, .. } = transfer;
        for path in spool_files(&ensemble, leader) {
            ensemble.damage(leader, |disk| disk.remove_unrecorded(&path));
        }

        ensemble.lift(transfer.narrow_link);
        ensemble.wait_until_serving(&[OBSERVER]);
        ensemble.assert_logged(leader, "this leader could not bring the learner up to date");
        assert!(!ensemble.has_logged(leader, "this member could not"));
    });
}
