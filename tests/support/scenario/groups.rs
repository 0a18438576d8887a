//! Hierarchical quorums. All voters except the last two form one group, in which the first outweighs the rest. Each of
//! the last two is a group by itself. Two of the three groups form a quorum.
//!
//! Invariant: the number of members does not matter. The last two can serve without all the others, and the others
//! cannot serve without them.

use super::{Run, StepTimer, conclude, start_load};
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;

/// The number of writes with each quorum.
const WRITES: usize = 50;

/// Kills three sets of voters in turn, and checks each time whether the rest is a quorum.
pub(crate) fn run(run: &Run) {
    let voters = run.kinds.len() - run.observers;
    assert!(voters >= 3, "three groups need three voters");
    let mut ensemble = run.start(three_groups(voters));
    let load = start_load(&ensemble, run);
    load.wait_for_writes(WRITES);

    let keeps_serving = |ensemble: &mut Ensemble| {
        ensemble.wait_for_leader();
        load.wait_for_writes(WRITES);
    };

    let step = StepTimer::begin("the last two are a quorum");
    let first_group: Vec<usize> = (0..voters - 2).collect();
    while_killed(&mut ensemble, &first_group, keeps_serving);
    drop(step);

    let step = StepTimer::begin("one group is not a quorum");
    let last_two = [voters - 2, voters - 1];
    while_killed(&mut ensemble, &last_two, |ensemble| {
        ensemble.wait_until("end of service", no_member_serves);
    });
    drop(step);

    let step = StepTimer::begin("the first member alone carries its group");
    let all_but_first_and_last: Vec<usize> = (1..voters - 1).collect();
    while_killed(&mut ensemble, &all_but_first_and_last, keeps_serving);
    drop(step);

    conclude(&mut ensemble, load, Guarantees::STRICT);
}

fn three_groups(voters: usize) -> Settings {
    let first_group: Vec<String> = (1..=voters - 2).map(|sid| sid.to_string()).collect();
    let mut settings = Settings::new()
        .line("group.1", first_group.join(":"))
        .line("group.2", voters - 1)
        .line("group.3", voters);
    for sid in 1..=voters {
        let weight = if sid == 1 { voters } else { 1 };
        settings = settings.line(&format!("weight.{sid}"), weight);
    }
    settings
}

fn no_member_serves(ensemble: &Ensemble) -> bool {
    (0..ensemble.size()).all(|index| ensemble.mode(index).is_none())
}

/// Kills `members`, runs `check`, and restarts them.
fn while_killed(ensemble: &mut Ensemble, members: &[usize], check: impl FnOnce(&mut Ensemble)) {
    ensemble.kill_each(members);
    check(ensemble);
    ensemble.spawn_each(members);
    ensemble.wait_until_all_serve();
}
