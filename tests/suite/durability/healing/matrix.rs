//! Damages the blocks of a member's files in turn, as in "Protocol-Aware Recovery for Consensus-Based Storage"
//! (Alagappan et al., FAST 2018).
//!
//! By default the tests take the blocks at the edges of each file and a sample of the others, each with one fault.
//! `RINGKEEPER_DAMAGE_STEP=1` takes every block with every fault. The tests print their counts.

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;

use support::ensemble::Ensemble;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use super::image::{Block, Fault, Image};
use super::{DAMAGED, HEALED, assert_not_serving, damage_log, settings, storage_dir, three_members};
use crate::number;

const FAULTS: [Fault; 4] = [Fault::Zeros, Fault::Garbage, Fault::BitFlip, Fault::ZerosToEnd];
const NODES: usize = 10;
/// Enough writes of [`value`] to fill more than a segment.
const WRITES: usize = 220;

/// The outcome of a case in which the damaged member healed from the leader.
const FETCHED_STATE: &str = "fetched the state";
/// The outcome of a case in which too few members were intact for a quorum.
const REFUSED_TO_SERVE: &str = "reported the damage and did not serve";

/// The number of cases for each kind of file and each outcome.
type Counts = BTreeMap<(String, &'static str), usize>;

fn print_counts(counts: &Counts) {
    for ((kind, outcome), count) in counts {
        println!("{count:6} {kind}: {outcome}");
    }
}

fn value(write: usize) -> Vec<u8> {
    vec![write as u8 + 1; 6000]
}

fn apply_writes(ensemble: &Ensemble, writes: Range<usize>) {
    let mut session = ensemble.session(0);
    for write in writes {
        let path = format!("/{}", write % NODES);
        if write < NODES {
            session.create(&path, &value(write), PERSISTENT).expect("it serves");
        } else {
            session.set(&path, &value(write), ANY_VERSION).expect("it serves");
        }
    }
    session.close();
}

fn assert_has_all_writes(ensemble: &Ensemble, index: usize, case: &str) {
    let mut session = ensemble.session(index);
    for write in WRITES - NODES..WRITES {
        let found = session.get(&format!("/{}", write % NODES), false).map(|(data, _)| data);
        assert!(
            found == Ok(Some(value(write))),
            "{case}: write {write} is lost\n{}",
            ensemble.logs()
        );
    }
    session.close();
}

/// Returns three stopped members. Member 2 has missed the final write. Members 0 and 1 have snapshots, and need both a
/// closed and an open segment to recover.
fn prepare_members() -> Ensemble {
    let mut ensemble = Ensemble::start(&three_members(), settings().line("snapCount", 40));
    apply_writes(&ensemble, 0..WRITES / 3);
    for index in 0..3 {
        ensemble.member(index).wait_for_log("snapshot written");
    }

    // No snapshot covers the remaining writes.
    for index in 0..3 {
        ensemble.kill(index);
        ensemble.change_settings(index, |settings| settings.line("snapCount", 1_000_000));
    }
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    apply_writes(&ensemble, WRITES / 3..WRITES - 1);

    ensemble.kill(2);
    ensemble.wait_for_leader();
    apply_writes(&ensemble, WRITES - 1..WRITES);
    for index in [0, 1] {
        ensemble.terminate(index);
    }
    ensemble
}

/// Returns the blocks to damage, each with its fault.
fn cases(image: &Image) -> Vec<(Block<'_>, Fault)> {
    /// By default, every 97th block is damaged, besides the blocks at the edges.
    const DEFAULT_STEP: u64 = 97;
    let step = number("RINGKEEPER_DAMAGE_STEP", DEFAULT_STEP) as usize;
    let faults_per_block = if step == 1 { FAULTS.len() } else { 1 };

    let mut cases = Vec::new();
    for (index, block) in image.blocks().into_iter().enumerate() {
        if block.is_at_edge || index % step == 0 {
            for nth in 0..faults_per_block {
                cases.push((block, FAULTS[(index + nth) % FAULTS.len()]));
            }
        }
    }
    cases
}

/// Starts a member, and returns the zxid and epoch with which it votes, or `None` if it has found damage.
fn start_and_read_vote(ensemble: &mut Ensemble, index: usize) -> Option<String> {
    // Empty the server's text log first. After thousands of starts, reading it would take longer than running a case.
    fs::write(ensemble.member(index).directory().join("server.log"), "").expect("it is ours");
    ensemble.spawn(index);

    let (log, vote) = ensemble.wait_for("election", |ensemble| {
        let log = ensemble.member(index).log();
        let (_, rest) = log.split_once("looking for a leader")?;
        let (vote, _) = rest.split_once('\n')?;
        let vote = vote.to_owned();
        Some((log, vote))
    });
    if log.contains(DAMAGED) { None } else { Some(vote) }
}

/// Damages the first member in every way, while the others run.
fn damage_one_member(ensemble: &mut Ensemble, counts: &mut Counts) {
    let image = Image::of(storage_dir(ensemble, 0));
    let intact_vote = start_and_read_vote(ensemble, 0).expect("nothing is damaged yet");
    for (block, fault) in cases(&image) {
        ensemble.kill(0);
        image.restore();
        if !image.damage(block, fault) {
            continue;
        }

        let case = format!("{fault:?} in {block:?}");
        let vote = start_and_read_vote(ensemble, 0);
        assert!(
            vote.as_ref().is_none_or(|vote| *vote == intact_vote),
            "{case}: {vote:?} instead of {intact_vote}"
        );

        ensemble.wait_until_serving(0);
        assert_has_all_writes(ensemble, 0, &case);
        let outcome = if vote.is_some() {
            "started with all its data"
        } else {
            FETCHED_STATE
        };
        *counts.entry((block.kind.to_owned(), outcome)).or_default() += 1;
    }
    ensemble.kill(0);
    image.restore();
}

#[test]
fn damage_to_any_block_of_one_member_heals_without_loss() {
    let mut ensemble = prepare_members();
    let mut counts = Counts::new();
    for index in [1, 2] {
        ensemble.spawn(index);
    }
    for index in [1, 2] {
        ensemble.wait_until_serving(index);
    }
    damage_one_member(&mut ensemble, &mut counts);

    // A member that has fetched the state has other files, and no second snapshot to fall back to.
    fs::remove_dir_all(storage_dir(&ensemble, 0).join("snapshots")).unwrap();
    damage_log(&ensemble, 0);
    ensemble.restart(0);
    ensemble.member(0).wait_for_log(HEALED);
    apply_writes(&ensemble, WRITES - NODES..WRITES);
    ensemble.terminate(0);
    fs::remove_dir_all(storage_dir(&ensemble, 0).join("damaged")).unwrap();
    damage_one_member(&mut ensemble, &mut counts);

    print_counts(&counts);
    for kind in ["segment", "snapshot"] {
        assert!(counts.contains_key(&(kind.to_owned(), FETCHED_STATE)), "{counts:?}");
    }
}

/// Members 0 and 1 get the same damage, and the only intact member lacks an acknowledged write. The ensemble must
/// either serve all data or refuse to serve.
#[test]
fn damage_to_a_majority_never_loses_data_silently() {
    let mut ensemble = prepare_members();
    let mut counts = Counts::new();
    let images = [0, 1, 2].map(|index| Image::of(storage_dir(&ensemble, index)));
    for (block, fault) in cases(&images[0]) {
        for image in &images {
            image.restore();
        }
        let are_both_damaged = images[0].damage(block, fault) && images[1].damage(block, fault);
        if !are_both_damaged {
            continue;
        }

        let case = format!("{fault:?} in {block:?}");
        let mut voters = 0;
        for index in [2, 0, 1] {
            if start_and_read_vote(&mut ensemble, index).is_some() {
                voters += 1;
            }
        }
        let quorum = 2;
        let outcome = if voters < quorum {
            for index in 0..3 {
                assert_not_serving(&ensemble, index);
            }
            REFUSED_TO_SERVE
        } else {
            ensemble.wait_until_all_serve();
            assert_has_all_writes(&ensemble, 2, &case);
            "served all data"
        };

        *counts.entry((block.kind.to_owned(), outcome)).or_default() += 1;
        for index in 0..3 {
            ensemble.kill(index);
        }
    }

    print_counts(&counts);
    assert!(
        counts.contains_key(&("segment".to_owned(), REFUSED_TO_SERVE)),
        "{counts:?}"
    );
}
