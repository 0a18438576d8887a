//! Follows what the servers of a scenario report, so that a script need not ask them or read their logs.

use sim::check::event::{Adoption, CheckEvent};
use sim::ensemble::checker::EnsembleChecker;
use sim::ensemble::{Process, Report, Setup};
use sim::faults::{Crash, Profile};
use sim::network::NodeId;
use sim::schedule::Micros;
use sim::world::{Checker, WorldConfig};

/// What a server has reported. The counts include its earlier processes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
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
    /// Why it has exited, until the script takes note of that.
    pub exit: Option<String>,
}

/// The checker of a scenario.
pub struct Observer {
    pub servers: Vec<Status>,
    /// The number of transactions that leaders have proposed.
    pub proposals: usize,
    /// `None` once the script has let the history fork.
    pub checker: Option<EnsembleChecker>,
}

impl Observer {
    pub fn new(config: &WorldConfig<Setup>) -> Observer {
        Observer {
            servers: vec![Status::default(); config.setup.servers],
            proposals: 0,
            checker: Some(EnsembleChecker::new(config, Profile::Chaos, ())),
        }
    }
}

impl Status {
    fn set_role(&mut self, is_serving: bool, leads: bool) {
        self.role_changes += usize::from(is_serving || self.is_serving);
        self.is_serving = is_serving;
        self.leads = leads;
    }
}

impl Checker<Process> for Observer {
    fn on_report(&mut self, at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        let status = &mut self.servers[node];
        match &report {
            Report::Exits(why) => status.exit = Some(why.clone()),
            Report::Check(CheckEvent::Serving { leads, .. }) => status.set_role(true, *leads),
            Report::Check(CheckEvent::Proposed { .. }) => self.proposals += 1,
            Report::Check(CheckEvent::Idle) => status.set_role(false, false),
            Report::Check(CheckEvent::AdoptsEpoch(Adoption { is_state_new: true, .. })) => {
                status.snapshots_adopted += 1
            }
            Report::Check(CheckEvent::Promised(_)) => status.promises += 1,
            Report::Check(CheckEvent::FoundDamage) => status.damaged_starts += 1,
            _ => {}
        }
        self.checker
            .as_mut()
            .map_or(Ok(()), |checker| checker.on_report(at, node, report))
    }

    fn on_crash(&mut self, at: Micros, node: NodeId, how: Crash) {
        self.servers[node].set_role(false, false);
        for checker in self.checker.iter_mut() {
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
