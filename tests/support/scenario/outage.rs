//! All members are killed at once under load, twice. In between, one member is so far behind that it needs a snapshot.
//!
//! Invariant: no acknowledged write and no session is lost, and a member can recover from a snapshot that it received.

use std::fs;
use std::path::Path;

use super::{Run, StepTimer, conclude, start_load};
use crate::ensemble::{Ensemble, Settings};
use crate::four_letter;
use crate::history::check::Guarantees;
use crate::wire::{ANY_VERSION, create_mode};

/// The number of writes between faults.
const WRITES: usize = 50;
/// The number of large values that the absent member misses. A Ringkeeper leader sends a snapshot instead of more than
/// 4 MiB of log, if it has taken one.
const LARGE_VALUES: usize = 6;
/// The length of each of those values, in bytes.
const LARGE_VALUE_LEN: usize = 900_000;

/// Crashes all members but an absent one, lets that one catch up by snapshot, and then crashes all members.
pub(crate) fn run(run: &Run) {
    let mut ensemble = run.start(Settings::new().line("snapCount", 100));
    let load = start_load(&ensemble, run);
    load.wait_for_writes(WRITES);

    let absent = (ensemble.wait_for_agreement() + 1) % ensemble.size();
    ensemble.kill(absent);
    let others = ensemble.all_except(absent);
    write_large_values(&ensemble, others[0]);
    ensemble.wait_until("snapshot on every running member", |ensemble| {
        others
            .iter()
            .all(|index| has_snapshot(&ensemble.member(*index).data_dir()))
    });

    // The crash also empties the leader's cache, from which the leader would otherwise send the missed writes.
    crash(&mut ensemble, &others);
    load.wait_for_writes(WRITES);

    let step = StepTimer::begin("catch up by snapshot");
    let before = snapshots_sent(&ensemble, &others);
    ensemble.restart(absent);
    if !ensemble.has_java_member() {
        let after = snapshots_sent(&ensemble, &others);
        assert!(after > before, "no snapshot was sent\n{}", ensemble.logs());
    }
    load.wait_for_writes(WRITES);
    drop(step);

    let all: Vec<usize> = (0..ensemble.size()).collect();
    crash(&mut ensemble, &all);
    conclude(&mut ensemble, load, Guarantees::STRICT);
}

/// Makes the log much longer, and leaves the tree as it was.
fn write_large_values(ensemble: &Ensemble, through: usize) {
    let value = vec![1; LARGE_VALUE_LEN];
    let mut session = ensemble.session(through);
    for _ in 0..LARGE_VALUES {
        session
            .create("/large", &value, create_mode::PERSISTENT)
            .expect("a quorum is running");
        session.delete("/large", ANY_VERSION).expect("it was just created");
    }
    session.close();
}

/// Returns whether there is a complete snapshot anywhere below `dir`.
fn has_snapshot(dir: &Path) -> bool {
    let Ok(entries) = fs::read_dir(dir) else {
        return false;
    };
    entries
        .flatten()
        .any(|entry| is_snapshot_name(&entry.file_name().to_string_lossy()) || has_snapshot(&entry.path()))
}

/// Returns whether `name` is that of a complete snapshot, which ends with its position in hexadecimal.
fn is_snapshot_name(name: &str) -> bool {
    name.strip_prefix("snapshot.")
        .is_some_and(|position| u64::from_str_radix(position, 16).is_ok())
}

/// Kills these members, and waits until they serve again.
fn crash(ensemble: &mut Ensemble, members: &[usize]) {
    let _step = StepTimer::begin("every running member is killed and restarted");
    ensemble.crash_and_restart(members);
}

/// Returns the number of snapshots that these members have sent to learners since they started.
fn snapshots_sent(ensemble: &Ensemble, members: &[usize]) -> u64 {
    let mut total = 0;
    for &index in members {
        total += ensemble.wait_for("count of snapshots", |ensemble| {
            let report = four_letter::ask(ensemble.address(index), "mntr").ok()?;
            let count = report.lines().find_map(|line| line.strip_prefix("zk_snap_count\t"))?;
            count.parse::<u64>().ok()
        });
    }
    total
}
