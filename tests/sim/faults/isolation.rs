//! The `isolation` profile, for stale answers of a deposed leader. In each round one member is cut off from the other
//! members, but not from the clients, for longer than the others need to elect a leader.
//!
//! A leader that keeps running resigns before it is replaced. It is therefore often paused, and then resumes with the
//! requests that arrived after its successor's writes.

use support::random::Random;

use super::{Fault, PlanLimits, PlannedFault};
use crate::choice::RandomDuration;
use crate::network::only;
use crate::schedule::{MILLI, Micros};

/// The duration of a cut.
const CUT: RandomDuration = RandomDuration {
    min: 900 * MILLI,
    spread: 300 * MILLI,
};
/// The duration of the pause at the start of a cut.
const PAUSE: RandomDuration = RandomDuration {
    min: 450 * MILLI,
    spread: 400 * MILLI,
};
/// The time before each cut, in which members join and clients connect.
const RECOVERY_TIME: Micros = 500 * MILLI;

/// The percentage of cuts that isolate a learner together with the leader, if there are more than three servers.
const ISOLATED_LEARNER_PERCENT: usize = 30;
/// The percentage of cuts that begin with a pause of the isolated member.
const PAUSE_PERCENT: usize = 70;

/// Generates the faults of all rounds.
pub(super) fn draw(random: &mut Random, limits: &PlanLimits) -> Vec<PlannedFault> {
    let mut faults = Vec::new();
    let mut begin = RECOVERY_TIME;
    // The first election favours the highest id. Each later election favours the highest id that is not cut off, so
    // the two highest ids lead in turn.
    for node in (0..limits.servers).rev().take(2).cycle() {
        if begin + CUT.min > limits.span {
            break;
        }
        let end = (begin + CUT.draw(random)).min(limits.span);

        let mut isolated = only(node);
        // Sometimes a learner stays connected to the isolated leader, and forwards syncs to that leader.
        if limits.servers > 3 && random.chance(ISOLATED_LEARNER_PERCENT) {
            isolated |= only(0);
        }
        faults.push(PlannedFault::new(begin, end, Fault::isolate(isolated, limits.servers)));

        if random.chance(PAUSE_PERCENT) {
            let resumes_at = begin + PAUSE.draw(random);
            faults.push(PlannedFault::new(begin, resumes_at, Fault::Pause { node }));
        }
        begin = end + RECOVERY_TIME;
    }
    faults
}
