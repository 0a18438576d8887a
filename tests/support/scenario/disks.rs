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

use super::{Run, StepTimer, conclude, start_load};
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::history::load::Load;

/// The number of writes during each fault, and after it.
const WRITES: usize = 100;
/// How long a slow disk is frozen at a time. A sync takes one or two of these periods.
const FROZEN_FOR: Duration = Duration::from_millis(150);
/// How long a slow disk is thawed in between.
const THAWED_FOR: Duration = Duration::from_millis(10);

/// Stalls a follower's disk and then the leader's, and finally slows the leader's disk down.
pub(crate) fn run(run: &Run) {
    let mut ensemble = run.start(Settings::new().disks_that_stall());
    let load = start_load(&ensemble, run);

    let follower = (ensemble.wait_for_agreement() + 1) % ensemble.voters();
    stall(&ensemble, &load, follower);

    let leader = ensemble.wait_for_agreement();
    stall(&ensemble, &load, leader);

    let leader = ensemble.wait_for_agreement();
    slow_down(&ensemble, &load, leader);

    conclude(&mut ensemble, load, Guarantees::default());
}

fn stall(ensemble: &Ensemble, load: &Load, index: usize) {
    let is_leader = ensemble.wait_for_agreement() == index;
    let name = if is_leader {
        "the leader's disk is stalled"
    } else {
        "a follower's disk is stalled"
    };

    let step = StepTimer::begin(name);
    let stall = ensemble.stall_disk(index);
    load.wait_for_writes(WRITES);
    if is_leader && !ensemble.member(index).kind().is_java() {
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
                thread::sleep(FROZEN_FOR);
                drop(stall);
                thread::sleep(THAWED_FOR);
            }
        });
        load.wait_for_writes(WRITES);
        is_over.store(true, Ordering::Relaxed);
    });
}
