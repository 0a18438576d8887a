//! Scenarios in which one member's disk is stalled or slow, and the other members must continue without it.
//!
//! First a follower's disk stalls, then the leader's. Finally the leader's disk is slow: it is frozen most of the time
//! and thawed briefly.
//!
//! Invariant: a member with a stalled disk does not block the others, and a Ringkeeper leader with a stalled disk steps
//! down.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use super::{Run, StepTimer, conclude, load};
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::history::load::Load;

/// The number of writes during each fault, and after it.
const WRITES: usize = 100;
/// How long a slow disk is frozen, and how long it is thawed in between. A sync takes one or two frozen periods.
const SLOW: (Duration, Duration) = (Duration::from_millis(150), Duration::from_millis(10));

/// Runs the scenario.
pub fn run(run: &Run) {
    let mut ensemble = run.start(Settings::new().disks_that_stall());
    let load = load(&ensemble, run);
    let leader = ensemble.wait_for_agreement();
    stall(&ensemble, &load, (leader + 1) % ensemble.voters());
    stall(&ensemble, &load, ensemble.wait_for_agreement());
    slow_down(&ensemble, &load, ensemble.wait_for_agreement());
    conclude(&mut ensemble, load, Guarantees::default());
}

fn stall(ensemble: &Ensemble, load: &Load, index: usize) {
    let leads = ensemble.wait_for_agreement() == index;
    let step = StepTimer::begin(if leads {
        "the leader's disk is stalled"
    } else {
        "a follower's disk is stalled"
    });
    let stall = ensemble.stall_disk(index);
    load.wait_for_writes(WRITES);
    if leads && !ensemble.member(index).kind().is_java() {
        let next = ensemble.wait_for("new leader", |ensemble| ensemble.leader().filter(|next| *next != index));
        println!("  leader before: member {index}, after: member {next}");
        load.wait_for_writes(WRITES);
    }
    drop(stall);
    drop(step);
    let _step = StepTimer::begin("the disk resumes");
    ensemble.wait_for_agreement();
    load.wait_for_writes(WRITES);
}

fn slow_down(ensemble: &Ensemble, load: &Load, index: usize) {
    let _step = StepTimer::begin("the leader's disk is slow");
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Ordering::Relaxed) {
                let stall = ensemble.stall_disk(index);
                thread::sleep(SLOW.0);
                drop(stall);
                thread::sleep(SLOW.1);
            }
        });
        load.wait_for_writes(WRITES);
        is_over.store(true, Ordering::Relaxed);
    });
}
