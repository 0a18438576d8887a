//! Fast leader election: servers without a leader exchange votes until a quorum agrees.
//!
//! `start` sends this server's vote to all voters. On receiving a better vote, the server adopts it and sends it to
//! all. Once a quorum agrees, it waits briefly for a better vote and then emits `Elected`. It also emits `Elected` if a
//! quorum already follows a server that reports itself as leading, or would do so with this server (`joining`). A
//! server that has a leader answers looking servers with that leader.
//!
//! Invariant: only votes by voters for voters are counted or stored, so unknown peers cannot consume memory. Within a
//! round, this server's vote only improves. While it is looking, its proposal is the vote that it last sent.
//!
//! An election only suggests a leader. Safety comes from the next step, in which the leader must win a quorum for a new
//! epoch and must not be behind any member of it. Nothing here is therefore written to disk. Not implemented: the
//! oracle for ensembles of two.
//!
//! # Skipping the final wait
//!
//! A quorum's votes may arrive before the vote of a server with a longer history, so Java waits 200 ms after reaching a
//! quorum. That is most of an election's duration. Among Ringkeeper members, the election ends as soon as every
//! reachable voter has voted for the same leader in the same round, or already follows it.
//!
//! Skipping the wait is safe, because the wait was never a guarantee: an unreachable server with a longer history may
//! return just after the wait ends, and Zab must handle that. A transaction is committed only when a quorum has it on
//! disk. A new leader needs ACKEPOCH from a quorum, which includes a member with that transaction, and the leader gives
//! up if any of them is ahead of it. An early decision therefore costs only time, never a commit. The leader that gives
//! up starts a new election, and by then has received the better vote.
//!
//! Elections also still terminate, because no server is marked as unreachable permanently. A server is waited for again
//! as soon as it is heard, and one that returns after the election joins the established leader. Two servers may
//! disagree about which voters are reachable. One then waits while the other already follows, just like two Java
//! servers that receive the last vote at different times; the follower's connection retries outlast the wait. The wait
//! is not skipped if the proposed leader is unreachable, or if any reachable voter runs Java, which lacks this
//! shortcut.
//!
//! A server that cannot hear the best candidate may decide before the other voters have passed that vote on. Its winner
//! then does not lead, or is the server itself and loses its support. The server starts a new round, which restarts the
//! final wait of the other voters, or deposes their winner. To keep this from repeating forever, a server that has made
//! `PREMATURE_DECISIONS_MAX` such decisions stops skipping the wait, until it next serves clients.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use ids::{Epoch, Millis, Sid, Zxid};

use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::origin::HeldData;
use crate::outbox::Epochs;
use crate::standing::Standing;
pub use crate::vote::Candidacy;
use crate::vote::{ABSTAINING, CountedVote, NOTIFICATION_VERSION, Notification, PeerState, Vote, sid_to_wire};

mod answering;
mod counting;
mod joining;
mod kinship;

use answering::ReplyLimit;
use kinship::Kinship;
pub(crate) use kinship::is_from_unused_member;

/// The value that [`Election::on_reachable`] takes for a member that cannot be reached.
const UNREACHABLE: bool = false;
/// The maximum number of non-voting servers that are sent the election's result without asking again.
const RESULT_WAITERS_MAX: usize = 256;

/// The round of a vote that has won no election: the initial one, or that for a designated leader.
const NO_ROUND: i64 = -1;

/// After this many decisions for a winner that did not lead or lost its support, the final wait is not skipped.
const PREMATURE_DECISIONS_MAX: u32 = 3;

/// Election timing and options.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ElectionSettings {
    /// How long to wait for a better vote once a quorum agrees, ms (Java's finalizeWait).
    pub final_wait_ms: i64,
    /// The initial interval before the vote is resent, in ms. It doubles each time.
    pub resend_min_ms: i64,
    /// The maximum resend interval, in ms.
    pub resend_max_ms: i64,
    /// Whether a newer configuration in a peer's notification is reported to the caller (reconfigEnabled).
    pub takes_newer_config: bool,
    /// The lowest version of a peer's configuration that is reported to the caller as newer. This matters after an
    /// operator has edited the configuration file. The edited configuration may have a low version, and without this
    /// bound, an outdated configuration that a peer still has would replace it.
    pub config_version_min: u64,
}

impl Default for ElectionSettings {
    fn default() -> ElectionSettings {
        ElectionSettings {
            final_wait_ms: 200,
            resend_min_ms: 200,
            resend_max_ms: 60_000,
            takes_newer_config: false,
            config_version_min: 0,
        }
    }
}

/// An action that the election asks the caller to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ElectionAction {
    /// Send a notification to another server.
    Send {
        /// The recipient, which is never this server.
        to: Sid,
        /// The notification.
        notification: Notification,
    },
    /// Dial every server that has no connection.
    ConnectAll,
    /// The election is over. Lead if this server was elected, and otherwise follow or observe.
    Elected {
        /// The elected leader.
        leader: Sid,
        /// The vote that won.
        vote: Vote,
        /// The round in which it won.
        round: i64,
    },
    /// A peer has a newer committed configuration. Call `on_config` if it is accepted.
    NewerConfig(Arc<EnsembleConfig>),
}

/// How a leader won its election.
#[derive(Debug)]
pub(crate) struct Outcome {
    /// The voters whose votes for it were counted.
    pub supporters: BTreeSet<Sid>,
    /// Whether it is known to run Ringkeeper.
    pub is_ringkeeper: bool,
    /// Whether it is known to run ZooKeeper. Neither is known if its own vote has not arrived.
    pub is_zookeeper: bool,
    /// Whether every voter has voted for it.
    pub is_unopposed: bool,
}

/// The current leader. Before the first election, it is this server.
#[derive(Debug)]
struct Winner {
    vote: Vote,
    /// The round in which it was chosen.
    round: i64,
    /// How it won its election. `None` if it was *designated*: named by its predecessor, without an election.
    outcome: Option<Outcome>,
}

impl Winner {
    fn unelected(vote: Vote) -> Winner {
        Winner {
            vote,
            round: NO_ROUND,
            outcome: None,
        }
    }
}

/// The state of an election in progress.
#[derive(Debug)]
struct RunningElection {
    /// The candidacy passed to `start`.
    candidacy: Candidacy,
    /// This server's vote before it received any other.
    initial: Vote,
    /// Votes of this round, ours included (Java's recvset).
    received: BTreeMap<Sid, CountedVote>,
    /// Votes of servers that already have a leader, from any round (Java's outofelection).
    established: BTreeMap<Sid, CountedVote>,
    /// When our proposal wins unless a better vote arrives. Set while a quorum agrees with it.
    decide_at: Option<Millis>,
    /// When our proposal is sent again.
    resend_at: Millis,
    resend_interval_ms: i64,
    /// Whether the first resend interval has passed.
    has_resent: bool,
}

/// One server's election state. It also answers other servers between elections.
#[derive(Debug)]
pub struct Election {
    me: Sid,
    settings: ElectionSettings,
    electorate: Electorate,
    /// The committed configuration's text, which is sent with every notification.
    config_text: Arc<str>,
    state: PeerState,
    /// Java's logical clock. It is not persisted, and decreases only when the configuration changes.
    round: i64,
    /// Our current vote, as last sent to all voters.
    proposal: Vote,
    winner: Winner,
    /// The election in progress. `None` between elections.
    running: Option<RunningElection>,
    /// Whether this server still waits for voters that may have data. It votes, but joins only a leader that has a
    /// quorum without it.
    awaits_voters: bool,
    /// The number of elections since this server last served whose winner did not lead, or lost its support.
    premature_decisions: u32,
    /// This server's history, set only while the server *yields* (`peer::yielding`). A server that yields is not a
    /// candidate, but votes for any candidate whose history is not behind this one.
    yields_with: Option<Candidacy>,
    /// The last notification of each voter that arrived while no election was running, although this server is looking.
    /// `start` counts them.
    early_notifications: BTreeMap<Sid, Notification>,
    /// Voters that the election does not wait for.
    unreachable: BTreeSet<Sid>,
    kinship: Kinship,
    /// The version up to which configurations have been reported to the caller, or are too old for that.
    reported_config_version: u64,
    non_voter_replies: ReplyLimit,
    /// The Ringkeeper servers that are sent the result when this election ends, mainly non-voters that have asked for
    /// the leader. Java observers are not included, and have to ask again, up to a minute later.
    result_waiters: BTreeSet<Sid>,
}

impl Election {
    /// Creates the election state of server `me`. It is in the looking state, but does nothing until `start`.
    pub fn new(
        me: Sid,
        committed: Arc<EnsembleConfig>,
        last_seen: Option<Arc<EnsembleConfig>>,
        candidacy: Candidacy,
        settings: ElectionSettings,
    ) -> Election {
        assert!(
            settings.final_wait_ms >= 0 && settings.resend_min_ms > 0,
            "settings are validated when they are loaded"
        );

        let config_text = committed.to_text().into();
        let electorate = Electorate::new(committed, last_seen);
        let mut election = Election {
            me,
            settings,
            electorate,
            config_text,
            state: PeerState::Looking,
            round: 0,
            proposal: Vote::NONE,
            winner: Winner::unelected(Vote::NONE),
            running: None,
            awaits_voters: false,
            premature_decisions: 0,
            yields_with: None,
            early_notifications: BTreeMap::new(),
            unreachable: BTreeSet::new(),
            kinship: Kinship::new(),
            reported_config_version: settings.config_version_min.saturating_sub(1),
            non_voter_replies: ReplyLimit::default(),
            result_waiters: BTreeSet::new(),
        };

        election.winner.vote = Vote {
            leader: sid_to_wire(me),
            ..election.history_vote(candidacy)
        };
        election.proposal = election.initial_vote(candidacy);
        election.check_invariants();
        election
    }

    /// Starts an election in a new round. Call this at startup and whenever the leader is lost.
    pub fn start(&mut self, candidacy: Candidacy, now: Millis, out: &mut Vec<ElectionAction>) {
        self.state = PeerState::Looking;
        // If the counter saturates, votes of two rounds look alike, which only costs time.
        self.round = self.round.saturating_add(1);
        let initial = self.initial_vote(candidacy);
        self.proposal = initial;
        self.running = Some(RunningElection {
            candidacy,
            initial,
            received: BTreeMap::new(),
            established: BTreeMap::new(),
            decide_at: None,
            resend_at: now.plus(self.settings.resend_min_ms),
            resend_interval_ms: self.settings.resend_min_ms,
            has_resent: false,
        });

        self.propose(out);
        self.decide_if_ready(now, out);
        for (from, notification) in core::mem::take(&mut self.early_notifications) {
            self.on_notification(from, &notification, now, out);
        }
        self.check_invariants();
    }

    /// Starts a new round with the same candidacy, if an election is running.
    fn restart_if_running(&mut self, now: Millis, out: &mut Vec<ElectionAction>) {
        if let Some(running) = &self.running {
            self.start(running.candidacy, now, out);
        }
    }

    /// Handles timers. Call this at `next_deadline`; extra calls are harmless.
    pub fn on_tick(&mut self, now: Millis, out: &mut Vec<ElectionAction>) {
        self.decide_if_ready(now, out);
        let Some(running) = &mut self.running else { return };
        if now >= running.resend_at {
            let doubled_ms = running.resend_interval_ms.saturating_mul(2);
            running.resend_interval_ms = doubled_ms.min(self.settings.resend_max_ms);
            running.resend_at = now.plus(running.resend_interval_ms);
            running.has_resent = true;
            // Java either reconnects or resends. Doing both is harmless, as a queued vote is replaced by the same vote.
            out.push(ElectionAction::ConnectAll);
            self.propose(out);
        }
        self.check_invariants();
    }

    /// Returns when `on_tick` must next be called, if nothing else happens.
    pub fn next_deadline(&self) -> Option<Millis> {
        let running = self.running.as_ref()?;
        match running.decide_at {
            Some(decide_at) if self.may_count_itself() => Some(decide_at.min(running.resend_at)),
            _ => Some(running.resend_at),
        }
    }

    /// Records whether `sid` is reachable: it has a connection, or no connection attempt has failed yet.
    pub fn on_reachable(&mut self, sid: Sid, is_reachable: bool, now: Millis, out: &mut Vec<ElectionAction>) {
        if is_reachable {
            self.unreachable.remove(&sid);
        } else if self.electorate.is_voter(sid) && sid != self.me {
            self.unreachable.insert(sid);
            self.decide_if_ready(now, out);
        }
        self.check_invariants();
    }

    /// Records that the failure detector suspects `sid`. The election does not wait for it until it is heard again.
    pub(crate) fn on_suspect(&mut self, sid: Sid, now: Millis, out: &mut Vec<ElectionAction>) {
        self.on_reachable(sid, UNREACHABLE, now, out);
    }

    /// Handles a newly committed or proposed configuration. New committed members reset the round counter. If the
    /// members or the proposal changed, a running election restarts.
    pub fn on_config(
        &mut self,
        committed: Arc<EnsembleConfig>,
        last_seen: Option<Arc<EnsembleConfig>>,
        now: Millis,
        out: &mut Vec<ElectionAction>,
    ) {
        let next = Electorate::new(committed, last_seen);
        let has_new_members = !next.committed().is_same_membership(self.electorate.committed());
        let has_new_proposal = next.proposed() != self.electorate.proposed();
        if has_new_members {
            self.round = 0;
        }
        self.config_text = next.committed().to_text().into();
        self.electorate = next;

        let electorate = &self.electorate;
        self.early_notifications.retain(|sid, _| electorate.is_voter(*sid));
        self.unreachable.retain(|sid| electorate.is_voter(*sid));
        self.kinship.retain_voters(electorate);

        if has_new_members || has_new_proposal {
            self.restart_if_running(now, out);
        }
        self.check_invariants();
    }

    /// Reports `epoch` in future votes, once this server leads it or has adopted its history. All members must report
    /// the same epoch, because a server that joins late looks for a quorum of equal votes.
    pub(crate) fn refresh_epoch(&mut self, epoch: Epoch) {
        self.winner.vote.epoch = epoch.to_u32().into();
    }

    /// Records that the winner has reported that it does not lead, or is this server and has lost its support.
    pub(crate) fn on_premature_decision(&mut self) {
        self.premature_decisions = self.premature_decisions.saturating_add(1);
    }

    /// Records that this server serves, so that its next election may skip the final wait.
    pub(crate) fn on_serving(&mut self) {
        self.premature_decisions = 0;
    }

    /// Sets what this server has on its disk. It reports `holds`, starting with the next notification.
    pub(crate) fn set_own_data(&mut self, standing: Standing, epochs: Epochs, holds: HeldData) {
        self.kinship.set_own_data(standing, epochs, holds);
    }

    /// Sets whether this server waits for more voters. While it does, it elects no leader, and only joins an existing
    /// one.
    pub(crate) fn set_awaits_voters(&mut self, awaits_voters: bool) {
        self.awaits_voters = awaits_voters;
    }

    /// Sets the history against which this server compares candidates while it yields, or `None` if it does not yield.
    /// A server that yields starts each election as an abstainer, but votes for a candidate that is not behind this
    /// history.
    pub(crate) fn set_yielding(&mut self, history: Option<Candidacy>) {
        self.yields_with = history;
    }

    /// Returns whether this server still waits for voters that may have data.
    pub(crate) fn awaits_voters(&self) -> bool {
        self.awaits_voters
    }

    /// Returns how the current leader won, unless it was designated.
    pub(crate) fn outcome(&self) -> Option<&Outcome> {
        self.winner.outcome.as_ref()
    }

    /// Returns whether the current leader was named by its predecessor, instead of being elected.
    pub(crate) fn is_designated(&self) -> bool {
        self.winner.outcome.is_none()
    }

    /// Returns whether the current leader was elected, and is known to run Ringkeeper.
    pub(crate) fn has_elected_ringkeeper(&self) -> bool {
        self.outcome().is_some_and(|outcome| outcome.is_ringkeeper)
    }

    /// Returns whether the current leader is known to run ZooKeeper.
    pub(crate) fn has_elected_zookeeper(&self) -> bool {
        self.outcome().is_some_and(|outcome| outcome.is_zookeeper)
    }

    /// Returns whether a looking server sent the vote that won the last election, in the same round.
    pub(crate) fn is_winning_vote(&self, notification: &Notification) -> bool {
        let Notification { state, vote, round, .. } = *notification;
        state == PeerState::Looking && vote == self.winner.vote && round == self.winner.round
    }

    /// Returns whether an election would wait for the vote of `sid`.
    pub(crate) fn is_reachable(&self, sid: Sid) -> bool {
        !self.unreachable.contains(&sid)
    }

    /// Accepts `leader` without an election, because a reconfiguration designated it.
    pub(crate) fn designate(&mut self, leader: Sid, last: Zxid) {
        self.winner = Winner::unelected(Vote {
            // A successor has no epoch until it is active.
            epoch: -1,
            zxid: last.to_wire(),
            leader: sid_to_wire(leader),
        });
        self.running = None;
        self.state = self.state_under(leader);
        self.check_invariants();
    }

    /// Sends the vote for the designated leader to every voter. The vote also replaces this server's last notification,
    /// which is resent to any server that reconnects. If that notification still named the previous leader, a previous
    /// leader that reconnects would believe that it still leads.
    pub fn announce(&self, out: &mut Vec<ElectionAction>) {
        for sid in self.electorate.voters().iter().filter(|sid| **sid != self.me) {
            self.send(*sid, self.winner.vote, self.winner.round, out);
        }
    }

    /// Returns the state reported to other servers.
    pub fn state(&self) -> PeerState {
        self.state
    }

    /// Returns the vote for the last elected or designated leader. Before that, it is a vote for this server.
    pub fn current_vote(&self) -> Vote {
        self.winner.vote
    }

    /// Returns this server's vote in the running election.
    pub fn proposal(&self) -> Vote {
        self.proposal
    }

    /// Returns the current or most recent round.
    pub fn round(&self) -> i64 {
        self.round
    }

    /// Returns the voting configurations.
    pub fn electorate(&self) -> &Electorate {
        &self.electorate
    }

    /// Returns whether this server's role is participant. A server that is in no configuration is a participant whose
    /// vote is not counted.
    fn is_participant(&self) -> bool {
        self.electorate
            .committed()
            .member(self.me)
            .is_none_or(|member| !member.is_observer)
    }

    /// Returns a vote with the history of `candidacy`, which names no leader.
    fn history_vote(&self, candidacy: Candidacy) -> Vote {
        let zxid = candidacy.last.map_or(ABSTAINING, Zxid::to_wire);
        Vote {
            epoch: candidacy.current_epoch.to_u32().into(),
            zxid,
            leader: Vote::NONE.leader,
        }
    }

    /// Returns the vote with which this server starts an election. Only a voter of the committed list names itself.
    fn initial_vote(&self, candidacy: Candidacy) -> Vote {
        let mut vote = if self.is_participant() {
            self.history_vote(candidacy)
        } else {
            Vote::NONE
        };
        if self.electorate.committed().verifier().is_voter(self.me) {
            vote.leader = sid_to_wire(self.me);
        }
        vote
    }

    /// Returns the state that this server reports once `leader` is its leader.
    fn state_under(&self, leader: Sid) -> PeerState {
        if leader == self.me {
            PeerState::Leading
        } else if self.is_participant() {
            PeerState::Following
        } else {
            PeerState::Observing
        }
    }

    /// Records that `sid` is to be sent the result of this election, unless too many servers wait for it.
    fn add_result_waiter(&mut self, sid: Sid) {
        if self.result_waiters.len() < RESULT_WAITERS_MAX {
            self.result_waiters.insert(sid);
        }
    }

    fn send(&self, to: Sid, vote: Vote, round: i64, out: &mut Vec<ElectionAction>) {
        assert!(to != self.me, "notifications are never sent to ourselves");
        let notification = Notification {
            state: self.state,
            vote,
            round,
            version: NOTIFICATION_VERSION,
            config: Some(self.config_text.clone()),
            is_ringkeeper: true,
            holds: self.kinship.holds(),
        };
        out.push(ElectionAction::Send { to, notification });
    }

    fn check_invariants(&self) {
        assert!(
            self.running.is_none() || self.state == PeerState::Looking,
            "an election runs only in the looking state"
        );
        assert!(
            self.early_notifications.len() <= self.electorate.voters().len(),
            "early notifications are kept only for voters"
        );
        assert!(
            self.unreachable.len() <= self.electorate.voters().len(),
            "only voters are tracked as unreachable"
        );

        if let Some(running) = &self.running {
            let is_voter = |sid: &Sid| self.electorate.is_voter(*sid);
            assert!(
                running.received.keys().chain(running.established.keys()).all(is_voter),
                "only voters are counted"
            );
            let own = running.received.get(&self.me);
            assert!(
                own.is_none_or(|own| *own == self.own_vote()),
                "our counted vote is the one that we sent"
            );
        }
    }
}

#[cfg(test)]
mod tests;
