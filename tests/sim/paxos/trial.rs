//! Runs Paxos in the simulator and checks agreement, validity and termination.

use std::collections::BTreeSet;

use support::random::Random;

use super::member::{Process, Report, Setup};
use super::quorum::QuorumRule;
use super::{Bug, Member, Value};
use crate::faults::{Crash, Fault, FaultPlan, PlanLimits, PlannedFault, Profile};
use crate::network::{NetworkQuality, NodeId};
use crate::run::{Outcome, Trial};
use crate::schedule::{MILLI, Micros, SECOND};
use crate::trace::Detail;
use crate::world::{Checker, World, WorldConfig};

/// The minimum duration of the fault phase. A decision takes about 10 ms, and only faults around that time matter.
const SPAN_MIN: Micros = 30 * MILLI;
/// The exclusive limit on how often that duration is doubled.
const SPAN_DOUBLINGS: usize = 4;
/// The time after the last fault within which all members must learn the value. Competing proposers back off for up to
/// 2 s and may need several attempts.
const TERMINATION_TIME: Micros = 60 * SECOND;

/// Runs Paxos under one fault profile.
#[derive(Clone, Copy, Debug)]
pub struct PaxosTrial {
    /// The fault profile.
    pub profile: Profile,
    /// The injected bug.
    pub bug: Bug,
}

impl PaxosTrial {
    /// Draws an ensemble of three to seven members. Its quorum is a majority of all members, a majority of the first
    /// three, or is defined by weighted groups.
    fn setup(&self, random: &mut Random) -> Setup {
        let members = random.pick(&[3, 4, 4, 4, 5, 5, 6, 7]);
        let kind = random.below(10);
        let rule = match kind {
            _ if self.bug == Bug::MinorityQuorum => QuorumRule::AtLeast(members / 2),
            0..3 => QuorumRule::majority(members),
            3..8 => three_voters(members),
            _ => groups(random, members),
        };
        let span = SPAN_MIN << random.below(SPAN_DOUBLINGS);
        let early_proposers = if random.chance(30) { 1 } else { members };
        Setup {
            members,
            rule,
            bug: self.bug,
            contention_time: span,
            early_proposers,
        }
    }

    /// Draws extra faults that last for the whole fault phase. Only the first decision matters, and these faults make
    /// it take many attempts, whose messages, writes and crashes overlap.
    fn background_faults(&self, random: &mut Random, setup: &Setup) -> Vec<PlannedFault> {
        let span = setup.contention_time;
        let throughout = |fault| PlannedFault {
            begin: 0,
            end: span,
            fault,
        };

        let mut faults = Vec::new();
        if self.profile != Profile::Calm && random.chance(50) {
            let percent = 20 + random.below(30);
            faults.push(throughout(Fault::Loss { percent }));
        }
        if !matches!(self.profile, Profile::Crashes | Profile::Chaos) {
            return faults;
        }

        for node in 0..setup.members {
            if random.chance(30) {
                // Make the disk about as slow as the network.
                let times = 8 << random.below(5);
                faults.push(throughout(Fault::SlowDisk { node, times }));
            }
        }
        if setup.early_proposers == 1 && random.chance(50) {
            let only_proposer = setup.members - 1;
            faults.extend(repeated_crashes(random, only_proposer, span));
        }
        faults
    }
}

/// Draws short crashes of one node, a few milliseconds apart, until the time `span`.
fn repeated_crashes(random: &mut Random, node: NodeId, span: Micros) -> Vec<PlannedFault> {
    const GAP_MIN: Micros = 2 * MILLI;

    let mut crashes = Vec::new();
    let mut begin = 0;
    loop {
        let bits = random.bits();
        let jitter_max = GAP_MIN << random.below(6);
        begin += GAP_MIN + bits % jitter_max;
        let end = begin + 1 + random.bits() % MILLI;
        if end > span {
            return crashes;
        }

        let fault = Fault::crash(node, Crash::Process);
        crashes.push(PlannedFault { begin, end, fault });
    }
}

/// Returns a rule in which only the first three members vote. The other members only propose. Their own acceptors do
/// not count, which makes it much less likely that a bug stays hidden by luck.
fn three_voters(members: usize) -> QuorumRule {
    let weight = |member| if member < 3 { 1 } else { 0 };
    let group = (0..members as Member).map(|member| (member, weight(member)));
    QuorumRule::Groups(vec![group.collect()])
}

/// Draws up to three groups, with a weight of up to three for each member.
fn groups(random: &mut Random, members: usize) -> QuorumRule {
    let count = 1 + random.below(3);
    let mut groups = vec![Vec::new(); count];

    // The first member always has a positive weight, so that a quorum exists.
    let first_weight = 1 + random.below(3) as u64;
    groups[0].push((0, first_weight));
    for member in 1..members {
        let group = random.below(count);
        let weight = random.below(4) as u64;
        groups[group].push((member as Member, weight));
    }
    QuorumRule::Groups(groups)
}

impl Trial for PaxosTrial {
    fn plan(&self, seed: u64) -> FaultPlan {
        let mut random = Random::new(seed);
        let setup = self.setup(&mut random);
        let limits = PlanLimits {
            servers: setup.members,
            nodes: setup.members,
            span: setup.contention_time,
            faults_max: 16,
            wipes_max: 0,
        };

        let mut plan = FaultPlan::draw(&mut random, self.profile, &limits);
        plan.faults.extend(self.background_faults(&mut random, &setup));
        plan.faults.sort_by_key(|planned| planned.begin);
        plan
    }

    fn play(&self, seed: u64, plan: FaultPlan, detail: Detail) -> Outcome {
        let setup = self.setup(&mut Random::new(seed));
        let mut checker = Agreement {
            proposed: BTreeSet::new(),
            decided: None,
            learned: vec![false; setup.members],
        };
        let quality = match self.profile {
            Profile::Calm => NetworkQuality::LOCAL,
            _ if seed.is_multiple_of(2) => NetworkQuality::ROUGH,
            _ => NetworkQuality::WILD,
        };
        let config = WorldConfig {
            seed,
            nodes: setup.members,
            setup,
            quality,
            plan,
            detail,
        };

        let mut world = World::<Process>::new(config);
        let result = world.run(&mut checker, TERMINATION_TIME);
        Outcome {
            result,
            trace: world.into_trace(),
        }
    }
}

/// Checks that all members learn the same value, and that it was proposed.
struct Agreement {
    proposed: BTreeSet<Value>,
    /// The first value that a member has learned, and that member.
    decided: Option<(Value, NodeId)>,
    /// Whether each member has learned the value since its last crash.
    learned: Vec<bool>,
}

impl Checker<Process> for Agreement {
    fn on_report(&mut self, at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        match report {
            Report::Proposed(value) => {
                self.proposed.insert(value);
            }
            Report::Decided(value) => {
                if !self.proposed.contains(&value) {
                    return Err(format!(
                        "validity: n{node} learned {value:#x}, which no member proposed"
                    ));
                }
                let (first, first_node) = *self.decided.get_or_insert((value, node));
                if first != value {
                    let ms = at / MILLI;
                    return Err(format!(
                        "agreement: n{node} learned {value:#x} at {ms} ms, but n{first_node} had learned {first:#x}"
                    ));
                }
                self.learned[node] = true;
            }
        }
        Ok(())
    }

    fn on_crash(&mut self, _: Micros, node: NodeId, _: Crash) {
        self.learned[node] = false;
    }

    fn is_done(&self) -> bool {
        self.learned.iter().all(|learned| *learned)
    }

    fn missing(&self) -> String {
        let waiting: Vec<NodeId> = (0..self.learned.len()).filter(|&node| !self.learned[node]).collect();
        format!(
            "liveness: {waiting:?} did not learn a value within {} s of the last fault",
            TERMINATION_TIME / SECOND
        )
    }
}
