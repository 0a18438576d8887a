//! Hierarchical quorums. All voters except the last two form one group, in which the first outweighs the rest. Each of
//! the last two is a group by itself. Two of the three groups form a quorum.
//!
//! Invariant: the number of members does not matter. The last two can serve without all the others, and the others
//! cannot serve without them.

use super::{Run, StepTimer, conclude, load};
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;

/// The number of writes with each quorum.
const WRITES: usize = 50;

/// Runs the scenario.
pub fn run(run: &Run) {
    let voters = run.kinds.len() - run.observers;
    assert!(voters >= 3, "three groups need three voters");
    let first: Vec<String> = (1..=voters - 2).map(|sid| sid.to_string()).collect();
    let mut settings = Settings::new().line("group.1", first.join(":"));
    settings = settings.line("group.2", voters - 1).line("group.3", voters);
    for sid in 1..=voters {
        settings = settings.line(&format!("weight.{sid}"), if sid == 1 { voters } else { 1 });
    }
    let mut ensemble = run.start(settings);
    let load = load(&ensemble, run);
    load.wait_for_writes(WRITES);
    let group = (0..voters - 2).collect::<Vec<usize>>();
    let last = [voters - 2, voters - 1];
    let step = StepTimer::begin("the last two are a quorum");
    without(&mut ensemble, &group, |ensemble| {
        ensemble.wait_for_leader();
        load.wait_for_writes(WRITES);
    });
    drop(step);
    let step = StepTimer::begin("one group is not a quorum");
    without(&mut ensemble, &last, |ensemble| {
        ensemble.wait_for("end of service", |ensemble| {
            (0..ensemble.size())
                .all(|index| ensemble.mode(index).is_none())
                .then_some(())
        });
    });
    drop(step);
    let step = StepTimer::begin("the first member alone carries its group");
    let light: Vec<usize> = (1..voters - 1).collect();
    without(&mut ensemble, &light, |ensemble| {
        ensemble.wait_for_leader();
        load.wait_for_writes(WRITES);
    });
    drop(step);
    conclude(&mut ensemble, load, Guarantees { sync_is_strict: true });
}

/// Kills `members`, runs `then`, and restarts them.
fn without(ensemble: &mut Ensemble, members: &[usize], then: impl FnOnce(&mut Ensemble)) {
    for index in members.iter() {
        ensemble.kill(*index);
    }
    then(ensemble);
    for index in members.iter() {
        ensemble.spawn(*index);
    }
    ensemble.wait_until_all_serve();
}
