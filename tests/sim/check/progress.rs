//! Checks that the ensemble serves while faults last, and that no fault causes a storm of elections, connections or log lines.

use std::collections::BTreeMap;
use std::ops::Range;

use super::quorums::Quorums;
use super::rules::Rules;
use super::{Facts, ms};
use crate::faults::lasting::BEGUN_BY;
use crate::faults::{Fault, PlannedFault};
use crate::network::{NodeId, NodeSet, contains};
use crate::schedule::{MILLI, Micros, SECOND};

/// The time in which an ensemble must adapt to faults that stay. Several winners may have to be tried in turn.
const SETTLING_TIME: Micros = 7500 * MILLI;
/// The time for which it must then serve without a change.
const STEADY_TIME: Micros = 3 * SECOND;
/// That period, in a run with lasting faults. They end with it.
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

impl Activity {
    /// Returns the most in any second, and the most in each second of [`STEADY`].
    fn limits(self) -> (u32, u32) {
        match self {
            Activity::Promise => (40, 4),
            Activity::Connection => (300, 100),
            Activity::LogLine => (600, 60),
        }
    }
}

/// The activity of all servers and proxies.
#[derive(Debug, Default)]
pub struct Progress {
    /// The current second of each activity, and its count in that second.
    counts: BTreeMap<(NodeId, Activity), (Micros, u32)>,
    /// The first excess during [`STEADY`], which matters only if faults last.
    unsteady: Option<String>,
    has_checked: bool,
}

impl Progress {
    /// Counts an activity.
    ///
    /// # Errors
    /// If it has become a storm.
    pub fn count(&mut self, now: Micros, node: NodeId, activity: Activity, times: u32) -> Result<(), String> {
        let (second, count) = self.counts.entry((node, activity)).or_default();
        if std::mem::replace(second, now / SECOND) != now / SECOND {
            *count = 0;
        }
        *count += times;
        let (burst_max, steady_max) = activity.limits();
        let describe = || {
            format!(
                "storm: n{node} has had {count} times {activity:?} within a second, at {}",
                ms(now)
            )
        };
        if *count > steady_max && STEADY.contains(&now) {
            self.unsteady.get_or_insert_with(describe);
        }
        if *count > burst_max { Err(describe()) } else { Ok(()) }
    }

    /// Checks at the end of [`STEADY`] that one leader has served throughout, and so has every healthy member that can reach it.
    ///
    /// # Errors
    /// If that was possible, and has not happened.
    pub fn check_lasting_faults(&mut self, facts: Facts<'_>, quorums: &Quorums) -> Result<(), String> {
        let Facts { now, rules, roles, .. } = facts;
        if !rules.has_lasting_faults || now < STEADY.end || std::mem::replace(&mut self.has_checked, true) {
            return Ok(());
        }
        if let Some(storm) = self.unsteady.take() {
            return Err(storm);
        }
        let members = || 0..rules.servers;
        let Some(candidate) = members().find(|member| can_lead(*member, facts, quorums)) else {
            return Ok(());
        };
        if has_known_gap(rules) {
            return Ok(());
        }
        let steady_epoch = |member| roles.steady_epoch(member, STEADY.start, STEADY.end - 1);
        let epoch = members().filter_map(steady_epoch).max();
        let serving = members()
            .filter(|member| steady_epoch(*member) == epoch)
            .fold(0, |set, member| set | 1 << member);
        let leader = epoch
            .and_then(|epoch| roles.leader_of(epoch))
            .filter(|leader| contains(serving, *leader));
        let Some(leader) = leader.filter(|_| rules.members.has_quorum(serving)) else {
            let since = ms(STEADY.start);
            return Err(format!(
                "progress: no leader has served a quorum since {since}, although n{candidate} can lead"
            ));
        };
        match members().find(|member| {
            contains(
                reached_by(leader, facts) & with_data(facts, quorums) & !serving,
                *member,
            )
        }) {
            Some(member) => Err(format!(
                "progress: n{member} can reach the leader n{leader}, but has not served steadily"
            )),
            None => Ok(()),
        }
    }
}

/// Checks that no member keeps serving for long after its leader has been replaced, unless it cannot run.
///
/// # Errors
/// If one does.
pub fn check_deposed(Facts { now, rules, roles, .. }: Facts<'_>) -> Result<(), String> {
    // The leader may take that long to notice, and then its learner.
    let since = now.saturating_sub(2 * rules.timing.sync_limit + 4 * rules.latency_max);
    let members = || 0..rules.servers;
    let newest = members()
        .filter_map(|member| roles.steady_epoch(member, since, now))
        .max();
    let is_deposed = |member: &NodeId| {
        let epoch = roles.steady_epoch(*member, since, now);
        epoch.is_some() && epoch < newest && rules.plan.is_undisturbed(1 << member, since, now)
    };
    match members().find(is_deposed) {
        Some(member) => Err(format!(
            "progress: n{member} serves under a leader that was replaced before {}",
            ms(since)
        )),
        None => Ok(()),
    }
}

/// Returns whether links are cut while a member votes but cannot follow. The winner may then keep relying on that member, as
/// `docs/reference/ensembles.md` says.
fn has_known_gap(rules: &Rules) -> bool {
    let only_votes = |planned: &PlannedFault| match planned.fault {
        Fault::Crash { .. } => planned.end < STEADY.end,
        Fault::SlowDisk { .. } | Fault::Stall { role: "log", .. } => true,
        _ => false,
    };
    let has_cuts = rules
        .plan
        .has(|fault| matches!(fault, Fault::OneWay { .. } | Fault::Partition { .. }));
    has_cuts && rules.plan.faults.iter().any(only_votes)
}

/// Returns the healthy members whose links to `member` work in both directions, if that one is healthy too.
fn reached_by(member: NodeId, Facts { rules, .. }: Facts<'_>) -> NodeSet {
    let is_reached = |other: &NodeId| rules.plan.is_undisturbed(1 << member | 1 << other, 0, STEADY.end);
    (0..rules.servers)
        .filter(is_reached)
        .fold(0, |set, other| set | 1 << other)
}

/// Returns whether a quorum can reach `member`, without any whose history is newer. A leader cannot fetch transactions.
fn can_lead(member: NodeId, facts: Facts<'_>, quorums: &Quorums) -> bool {
    let rank = |member| (quorums.stored(member).epochs.current, quorums.stored(member).last);
    let not_ahead = (0..facts.rules.servers).filter(|other| rank(*other) <= rank(member));
    let not_ahead: NodeSet = not_ahead.fold(0, |set, other| set | 1 << other);
    facts
        .rules
        .members
        .has_quorum(reached_by(member, facts) & not_ahead & with_data(facts, quorums))
}

/// Returns the members that have joined the ensemble, and have a transaction. An empty one trusts only a quorum of others, which it may not reach.
fn with_data(facts: Facts<'_>, quorums: &Quorums) -> NodeSet {
    let has_data = |member: &NodeId| quorums.stored(*member).epochs.current > 0 && quorums.stored(*member).last > 0;
    (0..facts.rules.servers)
        .filter(has_data)
        .fold(0, |set, member| set | 1 << member)
}
