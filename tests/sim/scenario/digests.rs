//! Members whose trees differ, although all their checksums are valid.

use std::path::{Path, PathBuf};

use proto::record::NO_WATCH;
use storage::mem::block_on;
use storage::{Log, LogOptions, LogPresence, MemDisk};

use super::ensemble::{Settings, SimEnsemble};
use super::{SEEDS, Seed, for_seeds};
use sim::network::NodeId;
use sim::schedule::SECOND;

const ORIGINAL_VALUE: &[u8] = b"right value";
const ALTERED_VALUE: &[u8] = b"wrong value";

/// Writes the log in `dir` again, with [`ALTERED_VALUE`] instead of [`ORIGINAL_VALUE`].
async fn alter_log(disk: &MemDisk, dir: &Path) {
    let Ok(LogPresence::Log(Some(log))) = storage::inspect::inspect(disk, dir).await else {
        panic!("no log")
    };
    let options = LogOptions {
        record_len_max: 4 << 10,
        ..LogOptions::new(dir, log.salt)
    };
    let options = options.with_segment_len(64 << 10);

    let after_seq = 0;
    let ignore_progress = |_, _| ();
    let mut records = Vec::new();
    let collect = |seq, payload: &[u8]| {
        records.push((seq, payload.to_vec()));
        Ok(())
    };
    let old_log = Log::open(disk.clone(), options.clone(), after_seq, collect, ignore_progress).await;
    drop(old_log.expect("the log is intact"));
    for path in disk.paths().iter().filter(|path| path.starts_with(dir)) {
        disk.remove_unrecorded(path);
    }

    let new_log = Log::open(disk.clone(), options, after_seq, |_, _| Ok(()), ignore_progress).await;
    let (log, _) = new_log.expect("the disk works");
    for (seq, mut payload) in records {
        if let Some(at) = payload
            .windows(ORIGINAL_VALUE.len())
            .position(|window| window == ORIGINAL_VALUE)
        {
            payload[at..][..ALTERED_VALUE.len()].copy_from_slice(ALTERED_VALUE);
        }
        log.append(seq, &payload).expect("the records fit into a segment");
    }
    log.sync().await.expect("the disk works");
}

/// Returns three stopped members with the same zxids, of which `node` has the wrong value in `/node`.
fn stopped_with_altered_log(seed: Seed, node: NodeId) -> SimEnsemble {
    let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
    ensemble.create(0, "/node", ORIGINAL_VALUE);
    ensemble.run_for(SECOND);
    ensemble.kill(&ensemble.all());

    ensemble.allow_different_trees();
    let (segment, _) = ensemble.find_in_log(node, "/node").expect("the member has logged it");
    let log_dir = segment.parent().expect("it is in a directory");
    ensemble.disk(node, |disk| block_on(alter_log(disk, log_dir)));
    ensemble
}

fn value_at(ensemble: &SimEnsemble, node: NodeId) -> Vec<u8> {
    let (data, _) = ensemble.session(node).get("/node", NO_WATCH).expect("it exists");
    data.expect("it has data")
}

/// Asserts that all members end up with the original value, and that only `healed` has set its files aside. Then kills
/// another member, so that the healed one is needed for the quorum.
fn assert_only_one_heals(mut ensemble: SimEnsemble, healed: NodeId) {
    ensemble.run_for(5 * SECOND);
    let is_set_aside = |path: &PathBuf| path.iter().any(|part| part == "damaged");
    for node in ensemble.all() {
        assert_eq!(value_at(&ensemble, node), ORIGINAL_VALUE);
        let has_files_set_aside = ensemble.disk(node, MemDisk::paths).iter().any(is_set_aside);
        assert_eq!(has_files_set_aside, node == healed);
    }

    let [leader, follower, _] = ensemble.roles();
    let other = if leader == healed { follower } else { leader };
    ensemble.kill(&[other]);
    ensemble.run_for(2 * SECOND);
    assert_eq!(value_at(&ensemble, healed), ORIGINAL_VALUE);
}

#[test]
fn a_follower_with_another_tree_fetches_the_leaders() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = stopped_with_altered_log(seed, 0);
        ensemble.restart(&[1, 2]);
        ensemble.spawn(&[0]);
        assert_only_one_heals(ensemble, 0);
    });
}

#[test]
fn a_leader_gives_up_its_tree_only_if_most_members_disagree_with_it() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = stopped_with_altered_log(seed.with_log(), 2);
        ensemble.restart(&[0, 2]);
        let leader = ensemble.wait_for_agreement();
        assert_eq!(leader, 2, "with equal histories, the higher id leads");

        ensemble.session(2).close();
        ensemble.run_for(3 * SECOND);
        ensemble.assert_logged(2, "no quorum agrees on one tree");
        assert_eq!(value_at(&ensemble, 0), ORIGINAL_VALUE, "both keep serving");
        assert_eq!(value_at(&ensemble, 2), ALTERED_VALUE, "both keep serving");

        ensemble.spawn(&[1]);
        assert_only_one_heals(ensemble, 2);
    });
}
