//! Scenarios in which a member is absent: killed briefly, wiped, killed for a long time, or stopped. Each voter is the
//! leader in turn.
//!
//! In `short`, the leader still has the missing transactions in memory when the member returns. In `long`, it does not.
//!
//! Invariant: however a member catches up, it ends with the same state as the others.

use std::thread;
use std::time::Duration;

use super::{Run, StepTimer, conclude, start_load};
use crate::ensemble::sync::Sync;
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::history::load::Load;

/// The number of writes during a short absence.
const SHORT_WRITES: usize = 50;
/// The number of writes during a long absence. It exceeds the smallest in-memory history and spans several snapshots.
const LONG_WRITES: usize = 1_200;
/// Comfortably longer than the failure detection timeout (`syncLimit` ticks).
const STOPPED_FOR: Duration = Duration::from_secs(5);

/// Kills a follower briefly, and then wipes it.
pub(crate) fn short(run: &Run) {
    // Make the leader keep every transaction in memory, so that it has all that a killed follower lacks.
    let mut ensemble = run.start(Settings::new().line("commitLogCount", 1_000_000));
    with_each_leader(&mut ensemble, run, Guarantees::STRICT, |ensemble, load, follower| {
        kill_briefly(ensemble, load, follower);
        wipe(ensemble, load, follower);
    });
}

/// Kills a follower for longer than the leader's in-memory history covers. The leader takes snapshots meanwhile.
pub(crate) fn long(run: &Run) {
    let settings = Settings::new().line("snapCount", 300).line("commitLogCount", 500);
    let mut ensemble = run.start(settings);
    with_each_leader(&mut ensemble, run, Guarantees::STRICT, kill_for_long);
}

/// Stops a follower until the others consider it failed, and resumes it. Then does the same to the leader.
pub(crate) fn stopped(run: &Run) {
    let mut ensemble = run.start(Settings::new());
    with_each_leader(&mut ensemble, run, Guarantees::default(), |ensemble, load, follower| {
        let step = StepTimer::begin("a stopped follower");
        stop_for_long(ensemble, load, follower);
        drop(step);

        let _step = StepTimer::begin("a stopped leader");
        let leader = ensemble.wait_for_leader();
        stop_for_long(ensemble, load, leader);
    });
}

fn kill_briefly(ensemble: &mut Ensemble, load: &Load, follower: usize) {
    let _step = StepTimer::begin("short absence");
    ensemble.kill(follower);
    load.wait_for_writes(SHORT_WRITES);

    ensemble.restart(follower);
    ensemble.check_first_sync(follower, &[Sync::Diff]);
    load.wait_for_writes(SHORT_WRITES);
}

fn wipe(ensemble: &mut Ensemble, load: &Load, follower: usize) {
    let _step = StepTimer::begin("wiped");
    ensemble.kill(follower);
    ensemble.wipe(follower);
    load.wait_for_writes(SHORT_WRITES);

    ensemble.restart(follower);
    // A Java leader sends a snapshot. Ringkeeper sends its log instead if that is smaller.
    let leader = ensemble.wait_for_leader();
    let methods: &[Sync] = if ensemble.member(leader).kind().is_java() {
        &[Sync::Snap]
    } else {
        &[Sync::Snap, Sync::Diff]
    };
    ensemble.check_first_sync(follower, methods);
    load.wait_for_writes(SHORT_WRITES);
}

fn kill_for_long(ensemble: &mut Ensemble, load: &Load, follower: usize) {
    let _step = StepTimer::begin("long absence");
    ensemble.kill(follower);
    load.wait_for_writes(LONG_WRITES);

    ensemble.restart(follower);
    // Either method is valid, because the leader may read the transactions from its log on disk.
    ensemble.check_first_sync(follower, &[Sync::Diff, Sync::Snap]);
    load.wait_for_writes(SHORT_WRITES);
}

fn stop_for_long(ensemble: &mut Ensemble, load: &Load, index: usize) {
    ensemble.stop(index);
    // The sleep only makes the intended case likely. The test must also pass without it.
    thread::sleep(STOPPED_FOR);
    load.wait_for_writes(SHORT_WRITES);

    ensemble.cont(index);
    load.wait_for_writes(SHORT_WRITES);
    ensemble.wait_until_all_serve();
}

/// Makes each voter the leader in turn, starts a new load, and calls `fault` on the next member (a follower or
/// observer).
fn with_each_leader(
    ensemble: &mut Ensemble,
    run: &Run,
    guarantees: Guarantees,
    fault: impl Fn(&mut Ensemble, &Load, usize),
) {
    for leader in 0..ensemble.voters() {
        println!("  member {leader} leads");
        let step = StepTimer::begin("elect the chosen leader");
        ensemble.make_leader(leader);
        drop(step);

        let load = start_load(ensemble, run);
        load.wait_for_writes(SHORT_WRITES);
        fault(ensemble, &load, (leader + 1) % ensemble.size());
        conclude(ensemble, load, guarantees);
    }
}
