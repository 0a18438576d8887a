//! Follows what the servers of a scenario report, so that a script need not ask them or read their logs.

use sim::check::event::CheckEvent;
use sim::ensemble::checker::{EnsembleChecker, NoProtocolChecker};
use sim::ensemble::{Process, Report, Setup};
use sim::faults::{Crash, Profile};
use sim::network::NodeId;
use sim::schedule::Micros;
use sim::world::{Checker, WorldConfig};

/// What a server has reported. The counts include its earlier processes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    /// Whether it serves clients, other than in read-only mode.
    pub is_serving: bool,
    /// Whether it serves as the leader, or standalone.
    pub leads: bool,
    /// How often it has begun or stopped to serve.
    pub role_changes: usize,
    /// How often it has promised an epoch to a leader, which it does before each catch-up.
    pub promises: usize,
    /// How often it has begun to adopt a leader's snapshot.
    pub snapshots_adopted: usize,
    /// How often it has found its data damaged at a start.
    pub damaged_starts: usize,
    /// Why it has exited, until the script takes the reason.
    pub exit: Option<String>,
}

/// The checker of a scenario.
pub(crate) struct Observer {
    pub servers: Vec<Status>,
    /// The number of transactions that leaders have proposed.
    pub proposals: usize,
    /// The checks of the run, or `None` once the script has switched them off in order to lose data on purpose.
    pub checker: Option<EnsembleChecker>,
}

impl Observer {
    /// Creates the observer of servers that have reported nothing yet, with the checks switched on.
    pub(crate) fn new(config: &WorldConfig<Setup>) -> Observer {
        Observer {
            servers: vec![Status::default(); config.setup.servers],
            proposals: 0,
            checker: Some(EnsembleChecker::new(config, Profile::Chaos, NoProtocolChecker)),
        }
    }
}

impl Status {
    fn on_serving(&mut self, leads: bool) {
        self.role_changes += 1;
        self.is_serving = true;
        self.leads = leads;
    }

    fn on_not_serving(&mut self) {
        if self.is_serving {
            self.role_changes += 1;
        }
        self.is_serving = false;
        self.leads = false;
    }
}

impl Checker<Process> for Observer {
    fn on_report(&mut self, at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        let status = &mut self.servers[node];
        match &report {
            Report::Exits(why) => status.exit = Some(why.clone()),
            Report::Check(CheckEvent::Serving { leads, .. }) => status.on_serving(*leads),
            Report::Check(CheckEvent::Proposed { .. }) => self.proposals += 1,
            Report::Check(CheckEvent::Idle) => status.on_not_serving(),
            Report::Check(CheckEvent::AdoptsEpoch(adoption)) if adoption.is_state_new => status.snapshots_adopted += 1,
            Report::Check(CheckEvent::Promised(_)) => status.promises += 1,
            Report::Check(CheckEvent::FoundDamage) => status.damaged_starts += 1,
            _ => {}
        }

        match &mut self.checker {
            Some(checker) => checker.on_report(at, node, report),
            None => Ok(()),
        }
    }

    fn on_crash(&mut self, at: Micros, node: NodeId, how: Crash) {
        self.servers[node].on_not_serving();
        if let Some(checker) = &mut self.checker {
            checker.on_crash(at, node, how);
        }
    }

    fn is_done(&self) -> bool {
        unreachable!("the script ends the run")
    }

    fn missing(&self) -> String {
        unreachable!("the script ends the run")
    }
}
