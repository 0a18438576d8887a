//! Derives from the layout when the executors poll, and applies that to each of them.

use std::time::Duration;

use config::Config;
use shared::polling::{Polling, PollingRule};
use tuning::placement::{AFTER_WORK_SPIN_US, DEDICATED_SPIN_US};
use tuning::{Executor, Layout, Plan, Role};

/// Returns the rule for a server. `ringkeeper.spin` overrides every rule.
pub(super) fn rule(config: &Config, plan: &Plan) -> PollingRule {
    let spin_us_max = plan.executors.iter().map(|executor| executor.spin_us).max();
    match (&config.local.layout, spin_us_max) {
        _ if config.local.spin_us.is_some() => PollingRule::Planned,
        (Layout::Dedicated, Some(AFTER_WORK_SPIN_US)) => {
            PollingRule::AfterWork(Duration::from_micros(AFTER_WORK_SPIN_US.into()))
        }
        // Only pinned executors have a polling time.
        (Layout::Auto, Some(1..)) => PollingRule::DuringWrites,
        _ => PollingRule::Planned,
    }
}

/// Returns the plan of an executor with the polling time that follows any task, also a timer.
pub(crate) fn with_time_after_tasks(planned: &Executor, polling: &Polling) -> Executor {
    let spin_us = match polling.rule() {
        PollingRule::AfterWork(_) => planned.spin_us.min(DEDICATED_SPIN_US),
        PollingRule::Planned | PollingRule::DuringWrites => planned.spin_us,
    };
    Executor {
        spin_us,
        ..planned.clone()
    }
}

/// Makes the calling executor follow the rule.
pub(crate) fn start(planned: &Executor, polling: &Polling) {
    match polling.rule() {
        PollingRule::Planned => {}
        // A write does not come back to the log.
        PollingRule::DuringWrites if planned.roles == [Role::Log] => {}
        PollingRule::DuringWrites => runtime::polling::follow(polling.deadline()),
        PollingRule::AfterWork(_) => {
            runtime::polling::follow(polling.deadline());
            runtime::spawn(runtime::keep_glommio_awake()).detach();
        }
    }
}
