//! Closes connections on all frontends, at a bounded rate.
//!
//! Each second is divided into *steps*, and each step may close its share of the rate.
//!
//! Invariant: a step that closes fewer connections than it may does not pass the remainder on to a later step.

use std::time::Duration;

use shared::shedding::{Group, ShedOrder, ShedOutcome, Shedding};
use tokio::time::{sleep, timeout};

use super::Failure;
use super::messages::Rate;
use crate::{AdminState, QUERY_TIMEOUT};

/// The number of steps into which a second is divided.
pub(super) const STEPS_PER_SECOND: u32 = 10;

/// Sends orders to the frontends.
pub(super) struct Closer<'s> {
    shedding: &'s Shedding,
    /// The number of the step within its second.
    step: u32,
    /// The frontend that is asked first. It rotates, so that all frontends lose connections alike.
    first_frontend: usize,
}

impl Closer<'_> {
    /// Creates a closer that starts at the first step and the first frontend.
    pub(super) fn new(admin: &AdminState) -> Closer<'_> {
        Closer {
            shedding: &admin.shared.shedding,
            step: 0,
            first_frontend: 0,
        }
    }

    /// Waits for the next step, and returns how many connections it may close.
    pub(super) async fn next_step(&mut self, rate: Rate) -> usize {
        sleep(Duration::from_secs(1) / STEPS_PER_SECOND).await;
        let count = count_in_step(rate, self.step);
        self.step = (self.step + 1) % STEPS_PER_SECOND;
        if count > 0 {
            self.first_frontend += 1;
        }
        count
    }

    /// Closes up to `count_max` connections of `group` that have no unanswered request.
    pub(super) async fn close_idle(&self, group: Group, count_max: usize) -> Result<ShedOutcome, Failure> {
        let order = ShedOrder {
            group,
            count_max,
            spares_busy: true,
        };
        self.close(order).await
    }

    /// Closes up to `count_max` connections of `group`, busy or not.
    pub(super) async fn close_any(&self, group: Group, count_max: usize) -> Result<ShedOutcome, Failure> {
        let order = ShedOrder {
            group,
            count_max,
            spares_busy: false,
        };
        self.close(order).await
    }

    /// Returns the number of connections that have a session.
    pub(super) async fn count_sessions(&self) -> Result<usize, Failure> {
        // Every outcome counts the sessions of all groups, so an order that closes nothing is enough.
        let outcome = self.close_any(Group::Direct, 0).await?;
        Ok(outcome.sessions)
    }

    /// Passes `order` to each frontend in turn, reduced by what the earlier ones have closed.
    async fn close(&self, order: ShedOrder) -> Result<ShedOutcome, Failure> {
        let frontends = &self.shedding.orders;
        let mut sum = ShedOutcome::default();
        for offset in 0..frontends.len() {
            let frontend = &frontends[(self.first_frontend + offset) % frontends.len()];
            let remainder = ShedOrder {
                count_max: order.count_max - sum.closed,
                ..order
            };
            let Ok(Some(outcome)) = timeout(QUERY_TIMEOUT, frontend.request(remainder)).await else {
                return Err(Failure::not_responding());
            };
            sum.closed += outcome.closed;
            sum.busy += outcome.busy;
            sum.sessions += outcome.sessions;
        }
        Ok(sum)
    }
}

/// Divides `rate` evenly among the steps of a second.
fn count_in_step(rate: Rate, step: u32) -> usize {
    let count_before = |step: u32| (u64::from(rate.get()) * u64::from(step)).div_ceil(STEPS_PER_SECOND.into());
    (count_before(step + 1) - count_before(step)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_steps_of_a_second_add_up_to_the_rate() {
        for rate in [1, 7, 10, 25, 1000, u32::MAX] {
            let counts = (0..STEPS_PER_SECOND).map(|step| count_in_step(Rate::new(rate).unwrap(), step));
            assert_eq!(counts.clone().sum::<usize>(), rate as usize);
            assert!(counts.max().unwrap() <= rate.div_ceil(STEPS_PER_SECOND) as usize);
        }
    }
}
