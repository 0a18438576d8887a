//! Model of commits and syncs in one round trip: a follower commits what it and its leader have on disk.
//!
//! Logs are appended before they are durable, and packets wait in ordered links. A member that has crashed or lost its
//! link does nothing, like a slow one, so a crash is not a step. It is part of the member's next step instead: a member
//! that leaves its term loses the packets on their way to it, and the entries that are not durable.
//!
//! A search starts in epoch 1, in which member 0 leads the other two.
//!
//! A function that takes a step returns `None` if that step is not possible in the given state.

mod elections;
mod following;
mod leading;
mod properties;
mod quorums;
mod state;
mod syncs;
mod tests;

use stateright::{Model, Property};

use crate::members::lists::{MEMBERS, ORDINARY_WRITE};
use elections::Election;
use quorums::{Quorums, Weights};
use state::{Budget, Data, Ensemble};

const ONE_HISTORY: &str = "all members commit the same history";
const COMPLETE_LEADERS: &str = "every later leader has all that any member has committed";
const CURRENT_SYNC: &str = "a sync covers all that any member had committed when it began";
const NO_STUCK_FOLLOWER: &str = "a follower that has received every packet has committed as much as its leader";

/// The bounds of a search.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    first_list: Weights,
    /// The list that a leader may propose, if any.
    second_list: Option<Weights>,
    /// The last epoch in which a leader takes steps. The invariants also check every election that could follow.
    epoch_max: u8,
    budget: Budget,
    bug: Option<Bug>,
}

/// The model, for one search.
#[derive(Debug)]
struct Commits {
    bounds: Bounds,
    quorums: Quorums,
}

/// A deliberate deviation from the code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    /// A follower commits what it has on disk, without the leader's report.
    NoReport,
    /// A follower commits what is reported, although it has only appended it.
    NoOwnDisk,
    /// A leader reports what it has appended.
    ReportsAppended,
    /// A leader reports to a follower with which it is not a quorum.
    NoQuorumCheck,
    /// A leader reports during a reconfiguration, and checks only the committed list.
    OldListDuringChange,
    /// A leader reports during a reconfiguration, and checks only the proposed list.
    NewListDuringChange,
    /// A follower gets reports and commits before it has saved the leader's epoch.
    BeforeUpToDate,
    /// A leader reports before UPTODATE. The follower waits, but the leader relies on the report at a reconnect.
    ReportsBeforeUpToDate,
    /// A damaged or wiped member gets reports, and commits if it and the leader are a quorum of its stored list.
    WhileDamaged,
    /// A follower keeps a report when its link ends. This violates no invariant.
    KeepsReport,
    /// A follower keeps a report when its link ends, and compares only the counters of zxids.
    IgnoresEpochOfReport,
    /// A leader truncates a reconnecting follower without committing what that follower may have committed.
    TruncatesReported,
    /// A leader sends NEWLEADER before the proposals that it has not committed.
    EarlyNewLeader,
    /// A leader counts the promise of a member whose data is in this state.
    PromiseCounts(Data),
    /// A leader omits the COMMIT for a follower that has acknowledged, but was sent no report.
    OmitsCommitWithoutReport,
    /// A leader omits the COMMIT for a follower that was sent the report, but has not acknowledged.
    OmitsCommitWithoutAck,
    /// A sync that an observer forwards needs no round.
    ObserverConfirms,
    /// A sync that a voter forwards needs no round, even if that voter and the leader are not a quorum.
    AnyVoterConfirms,
    /// A forwarded sync also confirms the syncs that reached the leader before it.
    ConfirmsEarlierSyncs,
    /// A sync waits only for what the leader had committed when the sync arrived.
    SyncAtCommitted,
    /// A follower answers a sync when SYNCAFTER arrives, without waiting for its zxid.
    IgnoresSyncZxid,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// A leader appends and sends a write.
    Write {
        leader: u8,
    },
    /// A leader appends and sends the second list.
    Reconfig {
        leader: u8,
    },
    /// A member's next entry becomes durable.
    Persist {
        id: u8,
    },
    /// A learner handles the next packet from its leader.
    Receive {
        id: u8,
    },
    /// A leader handles the next packet from a learner.
    Hear {
        leader: u8,
        from: u8,
    },
    /// A client of a member asks for a sync.
    Sync {
        id: u8,
    },
    /// A leader stops or resumes its reports.
    Switch {
        leader: u8,
    },
    Elect(Election),
    /// A member leaves its term, and connects to a leader. That may be the same leader as before.
    Join {
        id: u8,
        leader: u8,
    },
    /// A member is damaged or wiped.
    Lose {
        id: u8,
        data: Data,
    },
}

impl Model for Commits {
    type State = Ensemble;
    type Action = Step;

    fn init_states(&self) -> Vec<Ensemble> {
        vec![Ensemble::new(self.bounds.budget)]
    }

    fn actions(&self, state: &Ensemble, steps: &mut Vec<Step>) {
        for id in 0..MEMBERS {
            packet_and_disk_steps(state, id, steps);
            budgeted_steps(state, id, steps);
        }

        let elections = self.elections(&state.restarted_members());
        let within_bounds = elections
            .into_iter()
            .filter(|election| election.epoch <= self.bounds.epoch_max);
        steps.extend(within_bounds.map(Step::Elect));
    }

    fn next_state(&self, state: &Ensemble, step: Step) -> Option<Ensemble> {
        let mut next = state.clone();
        match step {
            Step::Write { leader } => self.propose(&mut next, leader, ORDINARY_WRITE),
            Step::Reconfig { leader } => self.propose_list(&mut next, leader)?,
            Step::Persist { id } => self.persist(&mut next, id),
            Step::Receive { id } => self.receive(&mut next, id)?,
            Step::Hear { leader, from } => self.hear(&mut next, leader, from)?,
            Step::Sync { id } => self.begin_sync(&mut next, id),
            Step::Switch { leader } => self.switch_reports(&mut next, leader),
            Step::Elect(election) => self.elect(&mut next, election),
            Step::Join { id, leader } => self.join(&mut next, id, leader)?,
            Step::Lose { id, data } => self.lose_data(&mut next, id, data)?,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Commits>> {
        properties::of(&self.bounds)
    }
}

impl Commits {
    fn new(bounds: Bounds) -> Commits {
        Commits {
            bounds,
            quorums: Quorums::new(bounds.first_list, bounds.second_list),
        }
    }

    fn has(&self, bug: Bug) -> bool {
        self.bounds.bug == Some(bug)
    }

    /// Stops or resumes the reports, and ends a turn of the leader `id`.
    fn switch_reports(&self, state: &mut Ensemble, id: u8) {
        state.budget.switches -= 1;
        state.withholds_reports = !state.withholds_reports;
        self.advance(state, id);
    }

    /// Makes the next entry of the member `id` durable.
    fn persist(&self, state: &mut Ensemble, id: u8) {
        let member = state.member_mut(id);
        member.durable += 1;
        if member.leader().is_some() {
            self.advance(state, id);
        } else {
            following::acknowledge(state, id);
            self.commit_early(state, id);
            syncs::complete_waiting(state, id);
        }
    }
}

/// Adds the steps in which the member `id` completes what earlier steps have begun.
fn packet_and_disk_steps(state: &Ensemble, id: u8, steps: &mut Vec<Step>) {
    let member = state.member(id);
    if member.durable < member.log.len() {
        steps.push(Step::Persist { id });
    }
    if member.learner().is_some_and(|learner| !learner.inbox.is_empty()) {
        steps.push(Step::Receive { id });
    }
    if let Some(leader) = member.leader() {
        let senders = (0..MEMBERS).filter(|from| !leader.handler(*from).inbox.is_empty());
        steps.extend(senders.map(|from| Step::Hear { leader: id, from }));
    }
}

/// Adds the requests and the faults for which the budget has room.
fn budgeted_steps(state: &Ensemble, id: u8, steps: &mut Vec<Step>) {
    let member = state.member(id);
    let budget = state.budget;
    if budget.proposals > 0 && member.leader().is_some() && member.serves() {
        steps.extend([Step::Write { leader: id }, Step::Reconfig { leader: id }]);
    }
    if budget.syncs > 0 && member.serves() {
        steps.push(Step::Sync { id });
    }
    if budget.joins > 0 && member.leader().is_some() {
        let others = (0..MEMBERS).filter(|other| *other != id);
        steps.extend(others.map(|other| Step::Join { id: other, leader: id }));
    }
    if budget.switches > 0 && member.leader().is_some() {
        steps.push(Step::Switch { leader: id });
    }
    if budget.losses > 0 {
        steps.extend([Data::Damaged, Data::Wiped].map(|data| Step::Lose { id, data }));
    }
}
