//! Runs a healthy ensemble under bursts of work: many sessions expire together, and many clients restore their watches.
//!
//! Work is made expensive, so that a burst takes several times as long as a member may be silent. No faults are
//! injected.
//!
//! Invariant: no member stops serving, and every member closes all sessions in the end. The [monitor](super::monitor)
//! checks the length of each turn.

pub mod crowd;

use std::sync::Arc;

use support::random::Random;

use super::trial::EnsembleTrial;
use super::{Process, Report, voters};
use crate::check::event::{Change, CheckEvent};
use crate::faults::ranges::RandomRanges;
use crate::faults::{FaultPlan, Profile};
use crate::network::NodeId;
use crate::run::{Outcome, Trial};
use crate::schedule::Micros;
use crate::trace::Detail;
use crate::world::Checker;
use crowd::Burst;

const SERVERS: usize = 3;

/// The time for a unit of work, which is 20 to 50 times the real one.
const UNIT_COST: Micros = 20;

/// Runs ensembles under bursts of work. Even seeds expire sessions, and odd seeds restore watches.
#[derive(Clone, Copy, Debug)]
pub struct OverloadTrial;

impl Trial for OverloadTrial {
    fn plan(&self, _seed: u64) -> FaultPlan {
        FaultPlan::default()
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        let mut random = Random::new(seed);
        let mut params = EnsembleTrial { profile: Profile::Calm }.draw(&mut random);
        let burst = if seed.is_multiple_of(2) {
            Burst::Expiry {
                sessions: random.number_in(100..=149),
                ephemerals: random.number_in(200..=299),
            }
        } else {
            Burst::Rewatch {
                sessions: random.number_in(40..=59),
                watches: random.pick(&[1000, 7000]),
                server: random.below(SERVERS),
            }
        };

        params.nodes = SERVERS + 1;
        let setup = &mut params.setup;
        setup.servers = SERVERS;
        setup.config = Arc::new(voters(SERVERS));
        setup.unit_cost = UNIT_COST;
        setup.burst = Some(burst);

        let deployment = &mut setup.deployment;
        deployment.set("testingonly.initialZxid=0");
        deployment.set("snapCount=1000");
        deployment.is_standalone = false;
        // The watches of a client are restored in one request.
        deployment.request_len_max = 128 << 10;
        deployment.segment_kib = 1024;

        let protocol_checker = OverloadChecker {
            open_sessions: burst.sessions(),
            has_begun: false,
        };

        let (mut world, mut checker) = params.start(Profile::Calm, seed, plan, detail, protocol_checker);
        Outcome {
            result: checker.run(&mut world),
            trace: world.into_trace(),
        }
    }
}

struct OverloadChecker {
    /// The number of sessions that the leader has not closed yet.
    open_sessions: usize,
    /// Whether a session has been opened. The first election is over by then.
    has_begun: bool,
}

impl Checker<Process> for OverloadChecker {
    fn on_report(&mut self, _at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        match report {
            Report::Check(CheckEvent::Proposed { txn, .. }) => {
                self.has_begun = true;
                if matches!(txn.change, Change::CloseSession { .. }) {
                    self.open_sessions -= 1;
                }
            }
            Report::Check(CheckEvent::Idle | CheckEvent::Serving { .. }) if self.has_begun => {
                return Err(format!(
                    "overload: n{node} lost its leader or its followers, although nothing failed"
                ));
            }
            _ => {}
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.open_sessions == 0
    }

    fn missing(&self) -> String {
        format!("overload: the servers still have {} sessions", self.open_sessions)
    }
}
