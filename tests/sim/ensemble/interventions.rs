//! Plans the `operators` profile: a sequence of rounds, in each of which an operator does something to the ensemble.
//! Strangers, crashes and partitions occur at any time.
//!
//! Invariant: only one voter of a run, the *victim*, ever loses data. No acknowledged write may therefore be lost. The
//! victim is damaged or wiped only in the last round, and not in a run that moves all members, so that the others can
//! always elect a leader in the end.

use std::ops::{Range, RangeInclusive};

use support::random::Random;

use super::trial::RunParams;
use crate::check::outsiders::{LEADERLESS_MAX, NOTICE_TIME, SEARCH_TIME};
use crate::choice::{pick_weighted, shuffled_nodes};
use crate::faults::damage::Damage;
use crate::faults::operators::{Intervention, Outsider};
use crate::faults::ranges::RandomRanges;
use crate::faults::timeline::AFTERMATH;
use crate::faults::{Crash, CrashPoint, Fault, FaultPlan, PlanLimits, Profile, Remedy};
use crate::network::{NodeId, NodeSet, first_nodes, nodes_of, only, set_of};
use crate::schedule::{MILLI, Micros, SECOND};

/// The most voters of a run.
const VOTERS_MAX: usize = 5;
/// The number of machines for outsiders. Each voter has two namesakes, and the last machine is the unlisted observer.
pub const OUTSIDER_NODES: usize = 2 * VOTERS_MAX + 1;

/// The time without faults in which every member joins the ensemble.
const START_TIME: Micros = 1500 * MILLI;
/// The time between two rounds. After the shortest, the members have not recovered from the previous round.
const PAUSE: Range<Micros> = 100 * MILLI..1500 * MILLI;
/// The time from a copy until members begin to lag.
const COPY_AGE: Range<Micros> = MILLI..600 * MILLI;
/// The time for which members lag.
const LAG: Range<Micros> = 300 * MILLI..1500 * MILLI;
/// The time for which the operator keeps a member down.
const DOWNTIME: Range<Micros> = 20 * MILLI..300 * MILLI;
/// The time for which the members that are up to date stay away after the victim's start.
const ABSENCE: Range<Micros> = 800 * MILLI..2500 * MILLI;
/// The longest time that a supervisor takes to restart a process.
const RESTART_TIME: Micros = 1500 * MILLI;
/// The time for which a configuration lacks its member list.
const LOST_LIST_TIME: Range<Micros> = 100 * MILLI..1200 * MILLI;
/// The time in which an unrelated ensemble is restored, and elects a leader.
const FOUNDING_TIME: Micros = 5 * SECOND;
/// The time for which an outsider stays after a check has begun to apply.
const CHECKED_TIME: Micros = 700 * MILLI;
/// A crash hits the victim's synchronization within this many disk operations.
const SYNC_OPERATIONS_MAX: usize = 20;

/// The number of rounds in which the victim keeps its files, or gets older ones.
const ROUNDS: RangeInclusive<usize> = 1..=2;
/// The percentage of runs that end with the loss of the victim's data. The others may move all members.
const LOSS_PERCENT: usize = 55;
/// The percentage of those other runs that do.
const MOVE_PERCENT: usize = 80;
/// The percentage of rounds in which members lag, and those that are up to date go down with the victim.
const LAG_PERCENT: usize = 75;
/// The percentage of rounds in which `repair` runs on damaged files.
const REPAIR_DAMAGED_PERCENT: usize = 70;
/// The same percentage for intact files.
const REPAIR_INTACT_PERCENT: usize = 25;
/// The percentage of rounds in which the victim first starts without its member list.
const LOST_LIST_PERCENT: usize = 25;
/// The percentage of rounds in which the victim restarts before it can have synchronized, and of those in which it
/// crashes while it does.
const RESTART_PERCENT: usize = 40;
/// The percentage of runs that have each kind of stranger.
const STRANGER_PERCENT: usize = 40;
/// The percentage of cases in which outsiders start while they cannot hear the members.
const CUT_OFF_PERCENT: usize = 50;

/// What happens to the victim's files in a round.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mishap {
    Nothing,
    OlderCopy,
    Damage(Damage),
    Wipe,
}

/// Appends rounds to a plan. The next round begins at its `quiet_from`.
struct Planner<'a> {
    random: &'a mut Random,
    plan: FaultPlan,
    servers: usize,
    voters: usize,
    victim: NodeId,
    /// The first machine for outsiders.
    first_outsider: NodeId,
}

/// Draws the faults of a run with the `operators` profile.
pub fn plan(random: &mut Random, params: &RunParams) -> FaultPlan {
    let servers = params.setup.servers;
    let voters = servers - params.observers;
    let mut planner = Planner {
        victim: random.below(voters),
        random,
        plan: FaultPlan::new(Vec::new(), START_TIME),
        servers,
        voters,
        first_outsider: params.nodes,
    };
    planner.add_rounds();
    planner.add_strangers();

    let Planner { random, mut plan, .. } = planner;
    let limits = PlanLimits {
        servers,
        nodes: params.nodes,
        span: plan.quiet_from - START_TIME,
        faults_max: 5,
        wipes_max: 0,
    };
    for planned in FaultPlan::draw(random, Profile::Operators, &limits).faults {
        plan.add(START_TIME + planned.begin, START_TIME + planned.end, planned.fault);
    }
    FaultPlan::new(plan.faults, plan.quiet_from)
}

impl Planner<'_> {
    fn add_rounds(&mut self) {
        let can_spare_voter = self.voters > 2;
        let ends_with_loss = self.random.chance(LOSS_PERCENT) && can_spare_voter;
        let rounds = self.random.number_in(ROUNDS);
        let moves_before = self.random.below(rounds);
        for round in 0..rounds {
            if round == moves_before && !ends_with_loss && self.random.chance(MOVE_PERCENT) {
                self.move_all();
            }
            let mishap = pick_weighted(self.random, [(Mishap::OlderCopy, 5), (Mishap::Nothing, 1)]);
            self.add_round(mishap);
        }

        if self.random.chance(STRANGER_PERCENT) && can_spare_voter {
            self.add_unrelated_ensemble();
        }
        if ends_with_loss {
            let damage = Mishap::Damage(Damage::draw_for_stopped_server(self.random));
            let mishap = pick_weighted(self.random, [(damage, 4), (Mishap::Wipe, 1)]);
            self.add_round(mishap);
        }
    }

    /// Stops all members, moves their files to new disks, and starts them one after the other.
    fn move_all(&mut self) {
        const START_SPREAD: Micros = SECOND;

        let begin = self.plan.quiet_from;
        let ready_at = begin + self.random.micros_in(DOWNTIME);
        for node in 0..self.servers {
            let end = ready_at + self.random.micros_up_to(START_SPREAD);
            self.plan.add(begin, end, Fault::crash(node, Crash::Process));
            self.intervene(begin + MILLI, node, Intervention::Move);
        }
        self.end_round(ready_at + START_SPREAD);
    }

    /// Stops the victim, lets `mishap` happen, and starts it again. Often it then meets only members that lag.
    fn add_round(&mut self, mishap: Mishap) {
        let victim = self.victim;
        let begin = self.plan.quiet_from;
        let lags_from = begin + self.random.micros_in(COPY_AGE);
        let stopped_at = lags_from + self.random.micros_in(LAG);
        let starts_at = stopped_at + self.random.micros_in(DOWNTIME);

        let how = if mishap == Mishap::Wipe {
            Crash::Wiped
        } else {
            Crash::Process
        };
        self.plan.add(stopped_at, starts_at, Fault::crash(victim, how));
        let changed_at = stopped_at + MILLI;
        match mishap {
            Mishap::OlderCopy => {
                self.intervene(begin, victim, Intervention::Copy);
                self.intervene(changed_at, victim, Intervention::PutBack);
            }
            Mishap::Damage(damage) => {
                let fault = Fault::Damage { node: victim, damage };
                self.plan.add(changed_at, changed_at + 1, fault);
            }
            Mishap::Nothing | Mishap::Wipe => {}
        }

        let runs_at = self.delay_start(mishap, starts_at);
        let end = runs_at + self.random.micros_in(ABSENCE);
        if self.random.chance(LAG_PERCENT) {
            self.leave_with_laggards(lags_from..stopped_at, end);
        }
        self.interrupt_victim(runs_at..end);
        self.end_round(end);
    }

    /// May run `repair` on the victim, and may start it without its member list. Returns by when it runs as a member.
    fn delay_start(&mut self, mishap: Mishap, starts_at: Micros) -> Micros {
        let node = self.victim;
        let mut runs_at = starts_at;
        let repair_percent = match mishap {
            Mishap::Damage(_) => REPAIR_DAMAGED_PERCENT,
            Mishap::Nothing => 100,
            Mishap::OlderCopy => REPAIR_INTACT_PERCENT,
            Mishap::Wipe => 0,
        };
        if self.random.chance(repair_percent) {
            self.intervene(starts_at - MILLI, node, Intervention::Repair);
            runs_at += RESTART_TIME;
        }

        // A server without data cannot know that it was a member.
        if self.random.chance(LOST_LIST_PERCENT) && mishap != Mishap::Wipe {
            let restored_at = runs_at + self.random.micros_in(LOST_LIST_TIME);
            self.plan.add(starts_at - MILLI, restored_at, Fault::LostList { node });
            runs_at = restored_at + RESTART_TIME;
        }
        runs_at
    }

    /// Lets as many voters as the ensemble can spare miss the writes during `lag`. The other voters are then away until
    /// `end`, except for the victim.
    fn leave_with_laggards(&mut self, lag: Range<Micros>, end: Micros) {
        let mut others = shuffled_nodes(self.random, self.voters);
        others.retain(|node| *node != self.victim);
        let (laggards, up_to_date) = others.split_at((self.voters - 1) / 2);

        for &node in laggards {
            let fault = self.draw_absence(node);
            self.plan.add(lag.start, lag.end + MILLI, fault);
        }
        for &node in up_to_date {
            let fault = self.draw_absence(node);
            self.plan.add(lag.end, end, fault);
        }
    }

    fn draw_absence(&mut self, node: NodeId) -> Fault {
        match self.random.below(3) {
            0 => Fault::isolate(only(node), self.servers),
            1 => Fault::crash(node, Crash::Power),
            _ => Fault::crash(node, Crash::Process),
        }
    }

    /// May restart the victim while it is `waiting` for the others, and may crash it while it then synchronizes.
    fn interrupt_victim(&mut self, waiting: Range<Micros>) {
        let node = self.victim;
        if self.random.chance(RESTART_PERCENT) {
            let begin = waiting.start + self.random.micros_up_to(ABSENCE.start / 2);
            let how = self.random.pick(&[Crash::Process, Crash::Power]);
            self.plan.add(begin, begin + DOWNTIME.start, Fault::crash(node, how));
        }
        if self.random.chance(RESTART_PERCENT) {
            let when = CrashPoint::Aimed(self.random.below(SYNC_OPERATIONS_MAX) as u64);
            let how = Crash::Power;
            let end = waiting.end + self.random.micros_in(LAG);
            self.plan.add(waiting.end, end, Fault::Crash { node, how, when });
            self.plan.quiet_from = end;
        }
    }

    /// Gives the address of a stopped voter to a member of another ensemble. The other voters may restart meanwhile.
    fn add_unrelated_ensemble(&mut self) {
        let begin = (self.plan.quiet_from + SECOND).max(START_TIME + FOUNDING_TIME);
        let end = begin + AFTERMATH + LEADERLESS_MAX + CHECKED_TIME;

        let mut members = shuffled_nodes(self.random, self.voters);
        let displaced = members[0];
        if self.random.chance(RESTART_PERCENT) {
            for &node in &members[1..] {
                let restart = Fault::crash(node, Crash::Process);
                self.plan.add(begin, begin + DOWNTIME.start, restart);
            }
        }

        // A single member gets its data only from a restore.
        let size = self.random.pick(&[1, 3, 3]);
        let is_restored = self.random.chance(30) || size == 1;
        members.truncate(size);
        let ids = set_of(members);
        let offset = self.first_outsider + VOTERS_MAX;
        for member in nodes_of(ids) {
            let node = offset + member;
            let outsider = Outsider::Unrelated {
                member,
                ids,
                is_restored,
            };
            self.plan
                .add(begin - FOUNDING_TIME, end, Fault::Outsider { node, outsider });
        }
        take_address(&mut self.plan, begin..end, displaced, offset + displaced);
        self.end_round(end);
    }

    /// Adds impostors and an unlisted observer. The impostors may stay for the whole run.
    fn add_strangers(&mut self) {
        let end = self.plan.quiet_from;
        if self.random.chance(STRANGER_PERCENT) {
            let all = first_nodes(self.voters);
            let namesakes = self.random.pick(&[only(self.victim), all, all & !only(self.victim)]);
            let begin = self.random.micros_in(SECOND / 10..end / 2);
            for member in nodes_of(namesakes) {
                let node = self.first_outsider + member;
                let outsider = Outsider::Impostor { member };
                self.plan.add(begin, end, Fault::Outsider { node, outsider });
            }
        }
        if self.random.chance(STRANGER_PERCENT) {
            let node = self.first_outsider + OUTSIDER_NODES - 1;
            let outsider = Outsider::UnlistedObserver;
            let begin = self.random.micros_in(SECOND / 10..end / 2);
            self.plan.add(begin, end, Fault::Outsider { node, outsider });
        }
    }

    fn intervene(&mut self, at: Micros, node: NodeId, intervention: Intervention) {
        self.plan.add(at, at + 1, Fault::Intervention { node, intervention });
    }

    fn end_round(&mut self, end: Micros) {
        self.plan.quiet_from = self.plan.quiet_from.max(end) + self.random.micros_in(PAUSE);
    }
}

/// Draws the return of hosts that were lost in a disaster. They get their addresses back, and the members that have
/// replaced them are down meanwhile. At least one member stays.
pub fn return_of_lost_hosts(random: &mut Random, servers: usize, first_outsider: NodeId, remedy: Remedy) -> FaultPlan {
    let mut lost = shuffled_nodes(random, servers);
    let stays = remedy.survivor().unwrap_or(lost[0]);
    lost.retain(|node| *node != stays);
    // Only a quorum of them can elect a leader, so that is the usual case.
    let quorum = servers / 2 + 1;
    lost.truncate(random.pick(&[1, quorum, quorum, quorum, servers - 1]));

    let mut plan = FaultPlan::default();
    let hosts: NodeSet = set_of(lost.iter().map(|member| first_outsider + member));
    let mut noticed_by = NOTICE_TIME;
    if random.chance(CUT_OFF_PERCENT) {
        let end = random.micros_in(LAG);
        let other = first_nodes(servers);
        plan.add(0, end, Fault::Partition { one: hosts, other });
        let is_alone = matches!(remedy, Remedy::RecoverAlone { .. });
        noticed_by = end + AFTERMATH + if is_alone { SEARCH_TIME } else { NOTICE_TIME };
    }

    plan.quiet_from = noticed_by + CHECKED_TIME;
    let end = plan.quiet_from;
    for member in lost {
        let node = first_outsider + member;
        let outsider = Outsider::Replaced { member };
        take_address(&mut plan, 0..end, member, node);
        plan.add(random.micros_in(DOWNTIME), end, Fault::Outsider { node, outsider });
    }
    plan
}

/// Keeps the member `node` down, and lets its name resolve to the machine `by` meanwhile.
fn take_address(plan: &mut FaultPlan, time: Range<Micros>, node: NodeId, by: NodeId) {
    plan.add(time.start, time.end, Fault::crash(node, Crash::Process));
    plan.add(time.start, time.end - 1, Fault::TakenAddress { node, by });
}
