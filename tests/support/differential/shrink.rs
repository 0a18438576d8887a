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
    let mut shrinker = Shrinker {
        best: found,
        subject,
        deadline: Instant::now() + LIMIT,
    };
    shrinker.remove_steps();
    shrinker.remove_requests();
    shrinker.best
}

struct Shrinker<'a> {
    /// The divergence with the smallest plan so far.
    best: Box<Divergence>,
    subject: &'a Subject,
    deadline: Instant,
}

impl Shrinker<'_> {
    /// Removes halves of the plan first, and then smaller and smaller chunks.
    fn remove_steps(&mut self) {
        let mut chunk_len = self.steps().len() / 2;
        while chunk_len > 0 {
            self.remove_chunks(chunk_len);
            chunk_len = chunk_len.min(self.steps().len()) / 2;
        }
    }

    fn remove_chunks(&mut self, chunk_len: usize) {
        let mut start = 0;
        while start < self.steps().len() && self.has_time() {
            let mut steps = self.steps().to_vec();
            let end = (start + chunk_len).min(steps.len());
            steps.drain(start..end);

            let is_removed = self.adopt_if_diverging(steps);
            if !is_removed {
                start += chunk_len;
            }
        }
    }

    /// Removes single requests from the batches that are left.
    fn remove_requests(&mut self) {
        let mut step = 0;
        while step < self.steps().len() {
            let mut request = 0;
            while self.has_time()
                && let Some(steps) = without_request(self.steps(), step, request)
            {
                let is_removed = self.adopt_if_diverging(steps);
                if !is_removed {
                    request += 1;
                }
            }
            step += 1;
        }
    }

    /// Replays `steps`. If they diverge too, makes that the best divergence and returns true.
    fn adopt_if_diverging(&mut self, steps: Vec<Step>) -> bool {
        if steps.is_empty() {
            return false;
        }
        let plan = Plan {
            steps,
            ..self.best.plan
        };
        let Err(smaller) = replay(&plan, self.subject) else {
            return false;
        };
        self.best = smaller;
        true
    }

    fn steps(&self) -> &[Step] {
        &self.best.plan.steps
    }

    fn has_time(&self) -> bool {
        Instant::now() < self.deadline
    }
}

/// Returns a copy of `steps` without one request. Returns `None` if there is no such request, or its step needs it.
fn without_request(steps: &[Step], step: usize, request: usize) -> Option<Vec<Step>> {
    let mut steps = steps.to_vec();
    let step = steps.get_mut(step)?;
    // A handshake is a step even without requests.
    let requests_min = if matches!(step, Step::Connect { .. }) { 0 } else { 1 };
    let requests = step.requests_mut()?;
    if request >= requests.len() || requests.len() <= requests_min {
        return None;
    }
    requests.remove(request);
    Some(steps)
}
