//! All members are killed at once under load, twice. In between, one member is so far behind that it needs a snapshot.
//!
//! Invariant: no acknowledged write and no session is lost, and a member can recover from a snapshot that it received.

use std::fs;
use std::path::Path;

use super::{Run, StepTimer, conclude, load};
use crate::ensemble::{Ensemble, Settings};
use crate::four_letter;
use crate::history::check::Guarantees;

/// The number of writes between faults.
const WRITES: usize = 50;
/// The number and length of the large values that the absent member misses. A Ringkeeper leader sends a snapshot instead
/// of more than 4 MiB of log, if it has taken one.
const MISSED: (usize, usize) = (6, 900_000);

/// Runs the scenario.
pub fn run(run: &Run) {
    let mut ensemble = run.start(Settings::new().line("snapCount", 100));
    let load = load(&ensemble, run);
    load.wait_for_writes(WRITES);
    let absent = (ensemble.wait_for_agreement() + 1) % ensemble.size();
    ensemble.kill(absent);
    let all: Vec<usize> = (0..ensemble.size()).collect();
    let others: Vec<usize> = (0..ensemble.size()).filter(|index| *index != absent).collect();
    write_large_values(&ensemble, others[0]);
    ensemble.wait_for("snapshot on every running member", |ensemble| {
        others
            .iter()
            .all(|index| has_snapshot(&ensemble.member(*index).data_dir()))
            .then_some(())
    });
    // This also empties the leader's cache, from which it would send the missed writes.
    crash(&mut ensemble, &others);
    load.wait_for_writes(WRITES);

    let step = StepTimer::begin("catch up by snapshot");
    let before = snapshots_sent(&ensemble, &others);
    ensemble.restart(absent);
    let has_java = run.kinds.iter().any(|kind| kind.is_java());
    assert!(
        has_java || snapshots_sent(&ensemble, &others) > before,
        "no snapshot was sent\n{}",
        ensemble.logs()
    );
    load.wait_for_writes(WRITES);
    drop(step);

    crash(&mut ensemble, &all);
    conclude(&mut ensemble, load, Guarantees { sync_is_strict: true });
}

/// Makes the log much longer, and leaves the tree as it was.
fn write_large_values(ensemble: &Ensemble, through: usize) {
    let (count, len) = MISSED;
    let mut session = ensemble.session(through);
    for _ in 0..count {
        session.create("/large", &vec![1; len], 0).expect("a quorum is running");
        session.delete("/large", -1).expect("it was just created");
    }
    session.close();
}

/// Returns whether there is a complete snapshot anywhere below `dir`. Its name ends with its position, in hexadecimal.
fn has_snapshot(dir: &Path) -> bool {
    fs::read_dir(dir).into_iter().flatten().flatten().any(|entry| {
        let name = entry.file_name().to_string_lossy().into_owned();
        name.strip_prefix("snapshot.")
            .is_some_and(|end| u64::from_str_radix(end, 16).is_ok())
            || has_snapshot(&entry.path())
    })
}

/// Kills these members, and waits until they serve again.
fn crash(ensemble: &mut Ensemble, members: &[usize]) {
    let _step = StepTimer::begin("every running member is killed and restarted");
    for index in members.iter() {
        ensemble.kill(*index);
    }
    for index in members.iter() {
        ensemble.spawn(*index);
    }
    for index in members.iter() {
        ensemble.wait_until_serving(*index);
    }
}

/// Returns the number of snapshots that these members have sent to learners since they started.
fn snapshots_sent(ensemble: &Ensemble, members: &[usize]) -> u64 {
    let count = |index: &usize| {
        ensemble.wait_for("count of snapshots", |ensemble| {
            let answer = four_letter::ask(ensemble.address(*index), "mntr").ok()?;
            answer
                .lines()
                .find_map(|line| line.strip_prefix("zk_snap_count\t"))?
                .parse::<u64>()
                .ok()
        })
    };
    members.iter().map(count).sum()
}
