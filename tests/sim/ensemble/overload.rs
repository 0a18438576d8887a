//! Runs a healthy ensemble under bursts of work: many sessions expire together, and many clients restore their watches.
//!
//! Work is made expensive, so that a burst takes several times as long as a member may be silent. No faults are injected.
//!
//! Invariant: no member stops serving, and every member closes all sessions in the end. The [monitor](super::monitor) checks the
//! length of each turn.

pub mod crowd;

use std::sync::Arc;

use support::random::Random;

use super::trial::EnsembleTrial;
use super::{Process, Report, Setup, log_capture, voters};
use crate::check::Change;
use crate::faults::{FaultPlan, Profile};
use crate::network::{NetworkQuality, NodeId};
use crate::run::{Outcome, Trial};
use crate::schedule::{Micros, SECOND};
use crate::trace::Detail;
use crate::world::{Checker, World, WorldConfig};
use crowd::Burst;

const SERVERS: usize = 3;

/// The time for a unit of work, which is 20 to 50 times the real one.
const UNIT_COST: Micros = 20;

/// The time within which the run must end.
const BOUND: Micros = 60 * SECOND;

/// Runs ensembles under bursts of work. Even seeds expire sessions, and odd seeds restore watches.
#[derive(Clone, Copy, Debug)]
pub struct OverloadTrial;

impl Trial for OverloadTrial {
    fn plan(&self, _seed: u64) -> FaultPlan {
        FaultPlan::default()
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        log_capture::fail_on_protocol_violation();
        let mut random = Random::new(seed);
        let mut drawn = EnsembleTrial { profile: Profile::Calm }.draw(&mut random).setup;
        let burst = match seed % 2 {
            0 => Burst::Expiry { sessions: 100 + random.below(50), ephemerals: 200 + random.below(100) },
            _ => Burst::Rewatch {
                sessions: 40 + random.below(20),
                watches: random.pick(&[1000, 7000]),
                server: random.below(SERVERS),
            },
        };
        ["testingonly.initialZxid=0", "snapCount=1000"].into_iter().for_each(|line| drawn.deployment.set(line));
        drawn.deployment.is_standalone = false;
        // The watches of a client are restored in one request.
        (drawn.deployment.request_len_max, drawn.deployment.segment_kib) = (128 << 10, 1024);
        let setup = Setup {
            servers: SERVERS,
            config: Arc::new(voters(SERVERS)),
            unit_cost: UNIT_COST,
            burst: Some(burst),
            ..drawn
        };
        let (nodes, quality) = (SERVERS + 1, NetworkQuality::LOCAL);
        let mut world = World::<Process>::new(WorldConfig { seed, setup, nodes, quality, plan, detail });
        let mut checker = OverloadChecker { left: [burst.sessions(); SERVERS], has_begun: false };
        Outcome { result: world.run(&mut checker, BOUND), trace: world.into_trace() }
    }
}

struct OverloadChecker {
    /// For each server, the number of sessions that it has not closed yet.
    left: [usize; SERVERS],
    /// Whether a session has been opened. The first election is over by then.
    has_begun: bool,
}

impl Checker<Process> for OverloadChecker {
    fn on_report(&mut self, _at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        match report {
            Report::Applied { txn, .. } => {
                self.has_begun = true;
                self.left[node] -= usize::from(matches!(txn.change, Change::SessionEnds(_)));
            }
            Report::Idle | Report::Serving { .. } if self.has_begun => {
                return Err(format!("overload: n{node} lost its leader or its followers, although nothing failed"));
            }
            _ => {}
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.left == [0; SERVERS]
    }

    fn missing(&self) -> String {
        format!("overload: the servers still have {:?} sessions", self.left)
    }
}
