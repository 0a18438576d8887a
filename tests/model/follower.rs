//! Model of a member that becomes a follower: each disk write from LEADERINFO on is a step, and it may crash after any.
//!
//! The model does not include elections: each initial state fixes the log of every epoch's leader. Any of these leaders
//! may contact the member at any time. The product's `sync::decide` chooses between DIFF, TRUNC and SNAP, and a leader
//! may also send a snapshot instead.

mod leaders;
mod tests;

use ids::Zxid;
use stateright::{Model, Property};
use zab::sync::SyncPlan;

use leaders::{EPOCH_MAX, Leaders};

const VOTE_HAS_HISTORY: &str = "a member has the history of the epoch with which it votes";
const ACK_IS_DURABLE: &str = "an acknowledged epoch and its entries are on disk";
const PROMISE_IS_KEPT: &str = "a member follows no epoch below one that it has promised";
const LOG_IS_PREFIX: &str = "a log is a prefix of one leader's log";

/// The model, with at most one planted bug.
#[derive(Clone, Copy, Debug)]
struct Follower {
    bug: Option<Bug>,
}

/// A deliberate deviation from the code.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bug {
    /// The epoch is saved before the log is durable.
    EpochBeforeLog,
    /// A snapshot replaces the log as soon as it is received.
    SnapshotBeforeNewLeader,
    /// The epoch is saved first, and the snapshot is adopted with a second write.
    EpochBeforeSnapshot,
    /// NEWLEADER is acknowledged before the epoch is saved.
    AckBeforeEpoch,
    /// ACKEPOCH is sent before the promise is saved.
    AckEpochBeforePromise,
    /// LEADERINFO is not compared with the accepted epoch.
    FollowsOlderEpoch,
    /// TRUNC is treated like DIFF.
    NoTruncation,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct State {
    leaders: Leaders,
    disk: Disk,
    /// The connection to a leader, or `None` while the member is in an election.
    term: Option<Term>,
    /// The highest epoch for which ACKEPOCH was sent. Only the properties read it.
    promised: u8,
    /// The last ACK. Only the properties read it.
    acked: Acked,
}

/// What an ACK covers: an epoch, and the first `len` entries of its leader's log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct Acked {
    epoch: u8,
    len: usize,
}

/// The state that survives a crash. A snapshot from the leader is written to a new *generation* of files, and becomes
/// part of this state only when the member adopts that generation.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Disk {
    accepted_epoch: u8,
    current_epoch: u8,
    log: Vec<Zxid>,
}

/// What the member and its leader have in memory.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Term {
    epoch: u8,
    /// The number of entries that the leader sends before NEWLEADER.
    base: usize,
    stage: Stage,
    /// The history, including the entries that are not durable.
    log: Vec<Zxid>,
    /// The number of durable entries in the generation that a leader's snapshot has begun. It is `None` if the member
    /// has received no snapshot, or has already adopted it.
    next_generation: Option<usize>,
}

/// The member's progress in a term, as in `zab::learner::Learner`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Stage {
    Promising,
    Promised,
    Streaming,
    Syncing,
    EpochSaved,
    Acked,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    LeaderInfo {
        epoch: u8,
        base: usize,
    },
    SavePromise,
    AckEpoch,
    DiffOrTrunc,
    /// A snapshot of the leader's first `len` entries is written to a new generation.
    Snap {
        len: usize,
    },
    Proposal,
    /// One more entry becomes durable.
    SyncLog,
    NewLeader,
    SaveEpoch,
    /// Acknowledges NEWLEADER or, after UPTODATE, the durable proposals.
    Ack,
    /// The member crashes. No other step ends a term, because any other end is equivalent to a crash after the pending
    /// writes.
    Crash,
}

impl Model for Follower {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let new = |leaders| State {
            leaders,
            disk: Disk::default(),
            term: None,
            promised: 0,
            acked: Acked::default(),
        };
        Leaders::all().into_iter().map(new).collect()
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        let Some(term) = &state.term else {
            for epoch in 1..=EPOCH_MAX {
                let bases = state.leaders.history(epoch).len()..=state.leaders.log(epoch).len();
                steps.extend(bases.map(|base| Step::LeaderInfo { epoch, base }));
            }
            return;
        };

        steps.extend([Step::Crash, Step::SyncLog]);
        match term.stage {
            Stage::Promising => steps.extend([Step::SavePromise, Step::AckEpoch]),
            Stage::Promised => {
                steps.extend((0..=term.base).map(|len| Step::Snap { len }));
                steps.push(Step::DiffOrTrunc);
            }
            Stage::Streaming => steps.extend([Step::Proposal, Step::NewLeader]),
            Stage::Syncing if self.has(Bug::AckBeforeEpoch) => steps.extend([Step::SaveEpoch, Step::Ack]),
            Stage::Syncing => steps.push(Step::SaveEpoch),
            Stage::EpochSaved => steps.push(Step::Ack),
            Stage::Acked => steps.extend([Step::Proposal, Step::Ack]),
        }
    }

    fn next_state(&self, state: &State, step: Step) -> Option<State> {
        let mut next = state.clone();
        match step {
            Step::LeaderInfo { epoch, base } => self.begin_term(&mut next, epoch, base)?,
            Step::Crash => next.term = None,
            _ => self.continue_term(&mut next, step)?,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Follower>> {
        vec![
            Property::always(VOTE_HAS_HISTORY, |_, state: &State| state.vote_has_history()),
            Property::always(ACK_IS_DURABLE, |_, state: &State| state.ack_is_durable()),
            Property::always(PROMISE_IS_KEPT, |_, state: &State| state.promise_is_kept()),
            Property::always(LOG_IS_PREFIX, |_, state: &State| state.log_is_prefix()),
            Property::sometimes("a member votes with entries of a later epoch", |_, state: &State| {
                state.votes_with_later_entries()
            }),
            Property::sometimes(
                "a later leader has truncated the history of the current epoch",
                |_, state: &State| state.votes_with_truncated_history(),
            ),
            Property::sometimes(
                "a snapshot lacks entries that the old generation has",
                |_, state: &State| state.has_shorter_snapshot(),
            ),
            Property::sometimes("the last leader's whole log is acknowledged", |_, state: &State| {
                state.has_acked_everything()
            }),
        ]
    }
}

impl Follower {
    fn has(&self, bug: Bug) -> bool {
        self.bug == Some(bug)
    }

    /// Handles LEADERINFO. Returns `None` if the member rejects that leader.
    fn begin_term(&self, state: &mut State, epoch: u8, base: usize) -> Option<()> {
        if epoch < state.disk.accepted_epoch && !self.has(Bug::FollowsOlderEpoch) {
            return None;
        }
        state.term = Some(Term {
            epoch,
            base,
            stage: Stage::Promising,
            log: state.disk.log.clone(),
            next_generation: None,
        });
        // A leader discards the ACKs that it got on an earlier connection. The member must therefore keep only the
        // first `base` entries, which the leader has committed.
        if state.acked.epoch == epoch {
            state.acked.len = state.acked.len.min(base);
        }
        Some(())
    }

    /// Takes a step within a term. Returns `None` if it is not possible.
    fn continue_term(&self, state: &mut State, step: Step) -> Option<()> {
        let State { leaders, disk, .. } = state;
        let term = state.term.as_mut()?;
        match step {
            Step::SavePromise => disk.accepted_epoch = disk.accepted_epoch.max(term.epoch),
            Step::AckEpoch => {
                if disk.accepted_epoch < term.epoch && !self.has(Bug::AckEpochBeforePromise) {
                    return None;
                }
                term.stage = Stage::Promised;
                state.promised = state.promised.max(term.epoch);
            }
            Step::DiffOrTrunc => self.diff_or_truncate(leaders, disk, term)?,
            Step::Snap { len } => self.receive_snapshot(leaders, disk, term, len),
            Step::Proposal => term.log.push(term.next_proposal(leaders)?),
            Step::SyncLog => term.sync_one_entry(disk)?,
            Step::NewLeader => term.receive_new_leader(leaders)?,
            Step::SaveEpoch => self.save_epoch(disk, term)?,
            Step::Ack => state.acked = term.acknowledge(disk),
            Step::LeaderInfo { .. } | Step::Crash => unreachable!("these steps start or end a term"),
        }
        Some(())
    }

    /// Writes a snapshot of the leader's first `len` entries to a new generation.
    fn receive_snapshot(&self, leaders: &Leaders, disk: &mut Disk, term: &mut Term, len: usize) {
        term.log = leaders.log(term.epoch)[..len].to_vec();
        term.stage = Stage::Streaming;
        term.next_generation = Some(len);
        if self.has(Bug::SnapshotBeforeNewLeader) {
            term.adopt(disk);
        }
    }

    /// Saves the epoch as current, and adopts any snapshot with it. Returns `None` until the log is durable.
    fn save_epoch(&self, disk: &mut Disk, term: &mut Term) -> Option<()> {
        if term.durable_len(disk) != term.log.len() && !self.has(Bug::EpochBeforeLog) {
            return None;
        }
        disk.current_epoch = term.epoch;
        term.stage = Stage::EpochSaved;
        if !self.has(Bug::EpochBeforeSnapshot) {
            term.adopt(disk);
        }
        Some(())
    }

    /// Handles the DIFF or TRUNC that the leader chooses. Returns `None` if the leader chooses neither.
    fn diff_or_truncate(&self, leaders: &Leaders, disk: &mut Disk, term: &mut Term) -> Option<()> {
        match leaders.plan(term.epoch, term.base, term.last()) {
            SyncPlan::Trunc { .. } if self.has(Bug::NoTruncation) => {}
            SyncPlan::Trunc { last } => {
                term.log.retain(|zxid| *zxid <= last);
                disk.log.clone_from(&term.log);
                if term.last() != last {
                    return Some(()); // The histories diverged earlier, so only a snapshot can follow.
                }
            }
            SyncPlan::Diff { .. } => {}
            SyncPlan::Snap | SyncPlan::LookUp => return None,
        }
        term.stage = Stage::Streaming;
        Some(())
    }
}

/// The properties.
impl State {
    fn vote_has_history(&self) -> bool {
        let epoch = self.disk.current_epoch;
        self.term.is_some() || self.has_kept(epoch, self.leaders.history(epoch).len())
    }

    fn ack_is_durable(&self) -> bool {
        let Acked { epoch, len } = self.acked;
        self.disk.current_epoch >= epoch && self.has_kept(epoch, len)
    }

    fn promise_is_kept(&self) -> bool {
        self.term.as_ref().is_none_or(|term| term.epoch >= self.promised)
    }

    fn log_is_prefix(&self) -> bool {
        (1..=EPOCH_MAX).any(|epoch| self.leaders.log(epoch).starts_with(&self.disk.log))
    }

    fn votes_with_later_entries(&self) -> bool {
        let is_later = |zxid: &Zxid| zxid.epoch().to_u32() > self.disk.current_epoch.into();
        self.term.is_none() && self.disk.log.iter().any(is_later)
    }

    fn votes_with_truncated_history(&self) -> bool {
        let history = self.leaders.history(self.disk.current_epoch);
        self.term.is_none() && !self.disk.log.starts_with(history)
    }

    fn has_shorter_snapshot(&self) -> bool {
        let Some(term) = &self.term else { return false };
        term.next_generation.is_some_and(|len| len < self.disk.log.len())
    }

    fn has_acked_everything(&self) -> bool {
        self.acked.epoch == EPOCH_MAX && self.acked.len == self.leaders.log(EPOCH_MAX).len()
    }

    /// Returns whether the disk has the first `len` entries of the leader of `epoch`.
    ///
    /// An entry need not be kept if the leader of a later epoch, up to the accepted one, was elected without it. Such
    /// an entry was never committed.
    fn has_kept(&self, epoch: u8, len: usize) -> bool {
        let later_epochs = epoch + 1..=self.disk.accepted_epoch;
        let survives = |zxid: &&Zxid| {
            later_epochs
                .clone()
                .all(|later| self.leaders.history(later).contains(zxid))
        };
        self.leaders.log(epoch)[..len]
            .iter()
            .filter(survives)
            .all(|zxid| self.disk.log.contains(zxid))
    }
}

impl Term {
    fn last(&self) -> Zxid {
        self.log.last().copied().unwrap_or(Zxid::ZERO)
    }

    fn next_proposal(&self, leaders: &Leaders) -> Option<Zxid> {
        leaders.log(self.epoch).iter().copied().find(|zxid| *zxid > self.last())
    }

    /// Returns how many entries of `log` are durable, in whichever generation is being written.
    fn durable_len(&self, disk: &Disk) -> usize {
        self.next_generation.unwrap_or(disk.log.len())
    }

    /// Makes one more entry durable. Returns `None` if all are.
    fn sync_one_entry(&mut self, disk: &mut Disk) -> Option<()> {
        let zxid = *self.log.get(self.durable_len(disk))?;
        match &mut self.next_generation {
            Some(len) => *len += 1,
            None => disk.log.push(zxid),
        }
        Some(())
    }

    /// Handles NEWLEADER. Returns `None` while the leader has entries to send before it.
    fn receive_new_leader(&mut self, leaders: &Leaders) -> Option<()> {
        let precedes_new_leader = |zxid| leaders.log(self.epoch)[..self.base].contains(&zxid);
        if self.next_proposal(leaders).is_some_and(precedes_new_leader) {
            return None;
        }
        self.stage = Stage::Syncing;
        Some(())
    }

    /// Sends an ACK, and returns what it covers. The first answers NEWLEADER, and later ones cover the durable entries.
    fn acknowledge(&mut self, disk: &mut Disk) -> Acked {
        let len = if self.stage == Stage::Acked {
            self.durable_len(disk)
        } else {
            self.base
        };
        self.adopt(disk);
        self.stage = Stage::Acked;
        Acked { epoch: self.epoch, len }
    }

    /// Switches to the new generation, if there is one.
    fn adopt(&mut self, disk: &mut Disk) {
        if let Some(len) = self.next_generation.take() {
            disk.log = self.log[..len].to_vec();
        }
    }
}
