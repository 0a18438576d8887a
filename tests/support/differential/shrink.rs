//! Shrinks a diverging plan by removing steps and requests for as long as it still diverges.
//!
//! Invariant: the result diverges, although possibly at a different point than the original plan.

use std::time::{Duration, Instant};

use super::Subject;
use super::report::{Divergence, replay};
use super::step::{Plan, Step};

/// The time limit for shrinking one divergence. Each attempt starts two servers.
const LIMIT: Duration = Duration::from_secs(240);

/// Returns the smallest diverging plan found within the time limit.
pub fn shrink(found: Box<Divergence>, subject: &Subject) -> Box<Divergence> {
    let deadline = Instant::now() + LIMIT;
    let mut best = found;
    // Remove halves first, then smaller and smaller chunks. The last step is the one that diverged.
    let mut chunk = best.plan.steps.len() / 2;
    while chunk > 0 {
        let mut start = 0;
        while start < best.plan.steps.len() {
            if Instant::now() > deadline {
                return best;
            }
            let mut steps = best.plan.steps.clone();
            let end = (start + chunk).min(steps.len());
            steps.drain(start..end);
            match diverges(&best.plan, steps, subject) {
                Some(smaller) => best = smaller,
                None => start += chunk,
            }
        }
        chunk = if chunk > best.plan.steps.len() {
            best.plan.steps.len() / 2
        } else {
            chunk / 2
        };
    }
    shrink_batches(best, subject, deadline)
}

fn shrink_batches(mut best: Box<Divergence>, subject: &Subject, deadline: Instant) -> Box<Divergence> {
    let mut index = 0;
    while index < best.plan.steps.len() {
        let mut request = 0;
        while request < best.plan.steps[index].requests().len() && Instant::now() < deadline {
            let mut steps = best.plan.steps.clone();
            let may_be_empty = matches!(steps[index], Step::Connect { .. });
            let Some(requests) = steps[index].requests_mut() else {
                break;
            };
            requests.remove(request);
            if requests.is_empty() && !may_be_empty {
                break;
            }
            match diverges(&best.plan, steps, subject) {
                Some(smaller) => best = smaller,
                None => request += 1,
            }
            if index >= best.plan.steps.len() {
                break;
            }
        }
        index += 1;
    }
    best
}

fn diverges(plan: &Plan, steps: Vec<Step>, subject: &Subject) -> Option<Box<Divergence>> {
    if steps.is_empty() {
        return None;
    }
    replay(&Plan { steps, ..plan.clone() }, subject).err()
}
