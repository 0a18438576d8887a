//! Checks that the ensemble serves while faults last, and that no fault causes a storm of elections, connections or log
//! lines.

use std::collections::BTreeMap;
use std::ops::Range;

use super::quorums::Quorums;
use super::rules::{Rules, Timing};
use super::{Facts, ms};
use crate::faults::lasting::BEGUN_BY;
use crate::faults::{Fault, PlannedFault};
use crate::network::{NodeId, NodeSet, contains, only, set_of};
use crate::schedule::{MILLI, Micros, SECOND};

/// The time in which an ensemble must adapt to lasting faults. The members may have to elect several candidates in turn
/// before one of them can lead.
const SETTLING_TIME: Micros = 7500 * MILLI;
/// The time for which the ensemble must then serve without a change of leader.
const STEADY_TIME: Micros = 3 * SECOND;
/// The time in which a healthy quorum must commit a proposal, although the leader's disk hangs.
const COMMIT_TIME_MAX: Micros = 3 * SECOND;
/// The time in which a leader that has stepped down must be replaced.
const ELECTION_TIME: Micros = SECOND;
/// The period of steady service in a run with lasting faults. The faults end with it.
pub const STEADY: Range<Micros> = BEGUN_BY + SETTLING_TIME..BEGUN_BY + SETTLING_TIME + STEADY_TIME;

/// Something that a process must not do too often.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// It promises or begins a new epoch.
    Promise,
    /// It starts to connect.
    Connection,
    /// It logs a line.
    LogLine,
}

/// The maximum number of times per second that one process may perform an activity.
struct RateLimit {
    /// The maximum for any second of a run.
    burst_max: u32,
    /// The stricter maximum for each second of [`STEADY`].
    steady_max: u32,
}

impl Activity {
    fn limit(self) -> RateLimit {
        match self {
            Activity::Promise => RateLimit {
                burst_max: 40,
                steady_max: 4,
            },
            Activity::Connection => RateLimit {
                burst_max: 300,
                steady_max: 100,
            },
            Activity::LogLine => RateLimit {
                burst_max: 600,
                steady_max: 60,
            },
        }
    }
}

/// How often a process has performed an activity within one second.
#[derive(Debug, Default)]
struct SecondCount {
    /// The number of that second since the start of the run.
    second: u64,
    count: u32,
}

/// The activity of all servers and proxies.
#[derive(Debug, Default)]
pub struct Progress {
    counts: BTreeMap<(NodeId, Activity), SecondCount>,
    /// The description of the first activity that exceeded its `steady_max` during [`STEADY`]. It is reported only in a
    /// run with lasting faults.
    steady_violation: Option<String>,
    /// A member that could have led, at the last check during [`STEADY`]. Later the faults are over, and a new leader
    /// may already have changed the members' histories.
    candidate: Option<NodeId>,
    /// The last member that won an election before [`BEGUN_BY`], and all that have won one since.
    winners: NodeSet,
    /// Whether one of those needed a member that cannot follow, at the last check during [`STEADY`].
    has_dependent_winner: bool,
    /// When the first transaction after [`BEGUN_BY`] was proposed, and by which leader.
    first_write: Option<(Micros, NodeId)>,
    /// When the oldest proposal that no commit is known to cover was made, and by which leader.
    uncommitted: Option<(Micros, NodeId)>,
    /// Whether the end of [`STEADY`] has been checked.
    has_checked_steady: bool,
}

impl Progress {
    /// Counts an activity.
    ///
    /// # Errors
    /// If it has become a storm.
    pub fn count(&mut self, now: Micros, node: NodeId, activity: Activity, times: u32) -> Result<(), String> {
        let current_second = now / SECOND;
        let SecondCount { second, count } = self.counts.entry((node, activity)).or_default();
        if *second != current_second {
            *second = current_second;
            *count = 0;
        }
        *count += times;

        let RateLimit { burst_max, steady_max } = activity.limit();
        let describe = || {
            format!(
                "storm: n{node} has had {count} times {activity:?} within a second, at {}",
                ms(now)
            )
        };
        if *count > steady_max && STEADY.contains(&now) {
            self.steady_violation.get_or_insert_with(describe);
        }
        if *count > burst_max { Err(describe()) } else { Ok(()) }
    }

    /// Records that `leader` has proposed a transaction.
    pub fn on_proposed(&mut self, now: Micros, leader: NodeId) {
        if now >= BEGUN_BY {
            self.first_write.get_or_insert((now, leader));
            self.uncommitted.get_or_insert((now, leader));
        }
    }

    /// Records that `member` has elected `winner`.
    ///
    /// A winner does not notice its win if too few of the votes reach it. Such a win counts only during [`STEADY`],
    /// because the winner usually finds itself in a minority before then, and yields.
    pub fn on_elected(&mut self, now: Micros, member: NodeId, winner: NodeId) {
        if member != winner && now < STEADY.start {
            return;
        }
        if now < BEGUN_BY {
            self.winners = 0;
        }
        self.winners |= only(winner);
    }

    /// Checks at the end of [`STEADY`] that one leader has served throughout, and so has every healthy member that can
    /// reach it.
    ///
    /// # Errors
    /// If a member could have led, but the service was not steady.
    pub fn check_lasting_faults(&mut self, facts: Facts<'_>, quorums: &Quorums) -> Result<(), String> {
        let rules = facts.rules;
        if !rules.has_lasting_faults || self.has_checked_steady {
            return Ok(());
        }
        if facts.now < STEADY.end {
            self.candidate = (0..rules.servers).find(|member| can_lead(*member, facts, quorums));
            let mut winners = (0..rules.servers).filter(|member| contains(self.winners, *member));
            self.has_dependent_winner = winners.any(|winner| needs_faulty_voter(winner, rules, quorums));
            return self.check_commit(facts, quorums);
        }

        self.has_checked_steady = true;
        if let Some(storm) = self.steady_violation.take() {
            return Err(storm);
        }

        let Some(candidate) = self.candidate else {
            return Ok(());
        };
        if self.has_dependent_winner {
            return Ok(());
        }
        let start = self.steady_start(facts);
        if start >= STEADY.end {
            return Ok(());
        }
        let Some((leader, serving)) = steady_quorum(start, facts) else {
            let since = ms(start);
            return Err(format!(
                "progress: no leader has served a quorum since {since}, although n{candidate} can lead"
            ));
        };

        let left_out = reached_by(leader, rules) & with_data(rules, quorums) & !serving;
        if let Some(member) = (0..rules.servers).find(|member| contains(left_out, *member)) {
            return Err(format!(
                "progress: n{member} can reach the leader n{leader}, but has not served steadily"
            ));
        }
        Ok(())
    }

    /// Checks that a healthy quorum commits within [`COMMIT_TIME_MAX`], with or without a leader whose disk hangs.
    fn check_commit(&mut self, facts: Facts<'_>, quorums: &Quorums) -> Result<(), String> {
        let Facts {
            now, rules, history, ..
        } = facts;
        let last_committed = history.entry(history.last());
        self.uncommitted.take_if(|(at, _)| *at <= last_committed.proposal.at);
        let Some((proposed_at, leader)) = self.uncommitted else {
            return Ok(());
        };
        if now <= proposed_at + COMMIT_TIME_MAX || !has_hung_disk(leader, rules) {
            return Ok(());
        }

        let is_healthy = |member: &NodeId| rules.plan.is_undisturbed(only(*member), 0, now);
        let healthy = set_of((0..rules.servers).filter(is_healthy)) & with_data(rules, quorums);
        if rules.members.has_quorum(healthy) && rules.plan.is_undisturbed(healthy, 0, now) {
            return Err(format!(
                "progress: a healthy quorum has not committed since {}, because the disk of n{leader} hangs",
                ms(proposed_at)
            ));
        }
        Ok(())
    }

    /// Returns the time from which one leader must serve. That is the start of [`STEADY`], unless a leader with a hung
    /// disk has had nothing to write for long. Such a leader notices its fault only after it writes, and is replaced.
    fn steady_start(&self, facts: Facts<'_>) -> Micros {
        let Some((written_at, leader)) = self.first_write else {
            return STEADY.start;
        };
        let has_led_since_faults = facts.roles.steady_epoch(leader, BEGUN_BY, written_at).is_some();
        if !has_hung_disk(leader, facts.rules) || !has_led_since_faults {
            return STEADY.start;
        }

        let mut changes = facts.roles.of(leader).iter().map(|(at, _)| *at);
        let Some(stepped_down_at) = changes.find(|at| *at > written_at) else {
            return STEADY.start;
        };
        let due_at = written_at + facts.rules.timing.sync_limit;
        STEADY.start.max(stepped_down_at.min(due_at) + ELECTION_TIME)
    }
}

/// Returns whether the disk of `member`, or the thread that writes to it, hangs in a run with lasting faults.
fn has_hung_disk(member: NodeId, rules: &Rules) -> bool {
    rules.plan.has(|fault| match fault {
        Fault::SlowDisk { node, .. } | Fault::Stall { node, role: "log" } => *node == member,
        _ => false,
    })
}

/// Checks that no member keeps serving for long after its leader has been replaced, unless it cannot run.
///
/// # Errors
/// If one does.
pub fn check_deposed(facts: Facts<'_>) -> Result<(), String> {
    let Facts { now, rules, roles, .. } = facts;
    // The deposed leader may need `syncLimit` to notice, and its learner may then need `syncLimit` again.
    let since = now.saturating_sub(2 * rules.timing.sync_limit + rules.round_trips(2));
    let steady_epoch = |member| roles.steady_epoch(member, since, now);
    let newest = (0..rules.servers).filter_map(steady_epoch).max();

    for member in 0..rules.servers {
        let epoch = steady_epoch(member);
        let is_deposed = epoch.is_some() && epoch < newest;
        if is_deposed && rules.plan.is_undisturbed(only(member), since, now) {
            return Err(format!(
                "progress: n{member} serves under a leader that was replaced before {}",
                ms(since)
            ));
        }
    }
    Ok(())
}

/// Checks a member that has no leader any more. A handover is no reason for that.
///
/// # Errors
/// If it is a voter of a settled ensemble that has had no fault.
pub fn check_lost_leader(member: NodeId, facts: Facts<'_>) -> Result<(), String> {
    let Facts { now, rules, roles, .. } = facts;
    let Some(leader) = roles.leader_of(roles.newest_epoch()) else {
        return Ok(());
    };
    // A member that is still joining its leader misses the next handover, and a successor may turn observers away.
    let is_settled = facts
        .healthy_since()
        .is_some_and(|since| now > since + rules.timing.suspect_after);
    let voters = rules.members.voters;
    let has_successor = rules.members.has_quorum(voters & !only(leader));
    if rules.is_calm && is_settled && has_successor && contains(voters, member) {
        return Err(format!(
            "stability: n{member} loses its leader at {} without a fault",
            ms(now)
        ));
    }
    Ok(())
}

/// Returns the time within which a learner must give up a silent leader.
pub fn silence_max(timing: &Timing) -> Micros {
    2 * timing.suspect_after
}

/// Checks a learner that stays in its term, although its leader has been silent for [`silence_max`].
///
/// # Errors
/// Unless a fault of the learner or a stall of the leader explains that.
pub fn check_silent_leader(learner: NodeId, facts: Facts<'_>) -> Result<(), String> {
    let Facts { now, rules, roles, .. } = facts;
    let since = now.saturating_sub(silence_max(&rules.timing));
    let epoch = roles.steady_epoch(learner, since, now);
    let Some(leader) = epoch.and_then(|epoch| roles.leader_of(epoch)) else {
        return Ok(());
    };
    if rules.is_overloaded || !rules.plan.is_undisturbed(only(learner), since, now) {
        return Ok(());
    }

    // A stalled leader sends its heartbeats over the election port.
    let is_no_stall = |fault: &Fault| !matches!(fault, Fault::Stall { .. });
    if rules.plan.is_undisturbed_but(is_no_stall, only(leader), since, now) {
        return Err(format!(
            "heartbeats: n{learner} follows n{leader}, which has been silent since {}",
            ms(since)
        ));
    }
    Ok(())
}

/// Returns the leader of the newest epoch that has lasted from `start` to the end of [`STEADY`], and the members that
/// have served in it. Returns `None` unless these are a quorum that includes the leader.
fn steady_quorum(start: Micros, facts: Facts<'_>) -> Option<(NodeId, NodeSet)> {
    let Facts { rules, roles, .. } = facts;
    let steady_epoch = |member| roles.steady_epoch(member, start, STEADY.end - 1);
    let epoch = (0..rules.servers).filter_map(steady_epoch).max()?;
    let leader = roles.leader_of(epoch)?;

    let serving = set_of((0..rules.servers).filter(|member| steady_epoch(*member) == Some(epoch)));
    let is_quorum = contains(serving, leader) && rules.members.has_quorum(serving);
    is_quorum.then_some((leader, serving))
}

/// Returns whether `winner` is healthy, but reaches a quorum only with a member that answers in elections but cannot
/// follow. The ensemble may keep electing such a winner. `docs/reference/ensembles.md` documents this limit.
fn needs_faulty_voter(winner: NodeId, rules: &Rules, quorums: &Quorums) -> bool {
    let faulty_voter = |planned: &PlannedFault| match planned.fault {
        Fault::Crash { node, .. } if planned.end < STEADY.end => Some(node),
        Fault::SlowDisk { node, .. } | Fault::Stall { node, role: "log" } => Some(node),
        _ => None,
    };
    let faulty_voters = set_of(rules.plan.faults.iter().filter_map(faulty_voter));
    let reached = reached_by(winner, rules);
    let followers = reached & with_data(rules, quorums);
    faulty_voters != 0 && !rules.members.has_quorum(followers) && rules.members.has_quorum(reached | faulty_voters)
}

/// Returns the healthy members whose links to `member` work in both directions. The set is empty if `member` has a
/// fault itself.
fn reached_by(member: NodeId, rules: &Rules) -> NodeSet {
    let is_reached = |other: &NodeId| rules.plan.is_undisturbed(set_of([member, *other]), 0, STEADY.end);
    set_of((0..rules.servers).filter(is_reached))
}

/// Returns whether `member` could lead: a quorum of healthy members with data can reach it. Members with a newer
/// history do not count, because a leader cannot fetch transactions from them.
fn can_lead(member: NodeId, facts: Facts<'_>, quorums: &Quorums) -> bool {
    let rules = facts.rules;
    let rank = |member| {
        let stored = quorums.stored(member);
        (stored.epochs.current, stored.last)
    };
    let not_ahead = set_of((0..rules.servers).filter(|other| rank(*other) <= rank(member)));
    let supporters = reached_by(member, rules) & not_ahead & with_data(rules, quorums);
    rules.members.has_quorum(supporters)
}

/// Returns the members that have joined the ensemble and have a transaction on disk. Only these are required to serve.
/// An empty member follows only a leader that a quorum confirms, and the faults may keep the member from reaching a
/// quorum.
fn with_data(rules: &Rules, quorums: &Quorums) -> NodeSet {
    let has_data = |member: &NodeId| {
        let stored = quorums.stored(*member);
        stored.epochs.current > 0 && stored.last > 0
    };
    set_of((0..rules.servers).filter(has_data))
}
