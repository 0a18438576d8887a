//! Single-decree Paxos. Members agree on one proposed value, despite lost or delayed messages and crashes that lose
//! everything not on disk.
//!
//! 1. A proposer sends `Prepare(ballot)` to the acceptors.
//! 2. An acceptor replies with `Promise` and its accepted value, or with `Refuse` if it has promised a higher ballot.
//! 3. With a quorum of promises, the proposer sends `Accept(ballot, value)`. The value is the one accepted under the
//!    highest ballot, or else its own.
//! 4. An acceptor replies with `Accepted`, or with `Refuse` if it has promised a higher ballot.
//! 5. Once a quorum has accepted, the value is decided, and the proposer sends `Learn(value)` to all members.
//!
//! The state machine takes events and returns `Action`s. The driver writes each `Persist` and then calls `on_durable`.
//! There are no timers: the driver calls `propose` again after a timeout, and the ballot increases each time.
//!
//! Invariant: no message is sent before the state it depends on is durable. That includes promises, acceptances and the
//! proposer's own round, without which one ballot could be used for two values. Any two quorums intersect.
//!
//! In Zab terms, prepare and promise correspond to epoch discovery, accept and accepted to PROPOSAL and ACK, and learn
//! to COMMIT.

pub mod member;
pub mod quorum;
pub mod register;
#[cfg(test)]
mod tests;
pub mod trial;

use std::collections::{BTreeSet, VecDeque};
use std::fmt;

/// A member's id.
pub type Member = u64;
/// The value to agree on.
pub type Value = u64;

/// Identifies one attempt to decide. A ballot belongs to one proposer and is never reused.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    /// Increases with every attempt. Zero is lower than any real round.
    pub round: u64,
    /// The proposer.
    pub member: Member,
}

impl fmt::Debug for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.round, self.member)
    }
}

/// A message between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Asks for a promise to reject lower ballots.
    Prepare(Ballot),
    /// Grants the promise, and reports the value accepted under the highest ballot so far.
    Promise(Ballot, Option<(Ballot, Value)>),
    /// Asks the acceptor to accept a value.
    Accept(Ballot, Value),
    /// Confirms that the value was accepted.
    Accepted(Ballot),
    /// Rejects a ballot because a higher one was promised.
    Refuse {
        /// The rejected ballot.
        ballot: Ballot,
        /// The promised ballot.
        promised: Ballot,
    },
    /// Announces the decided value.
    Learn(Value),
}

/// A member's durable state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Record {
    /// The highest round that the member has used as a proposer.
    pub round: u64,
    /// The highest ballot that it has promised.
    pub promised: Ballot,
    /// The value that it accepted under the highest ballot.
    pub accepted: Option<(Ballot, Value)>,
}

/// An action for the driver to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Send a message, possibly to this member itself.
    Send(Member, Message),
    /// Make the record durable, then call `on_durable` with its version. A newer record may be written instead.
    Persist {
        /// The version of the record.
        version: u64,
        /// The state to store.
        record: Record,
    },
    /// The value is decided. The decision is final.
    Decide(Value),
}

/// A deliberately injected bug, which the simulator must detect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Bug {
    /// No bug.
    #[default]
    None,
    /// The acceptor replies before its state is durable.
    AckBeforeDisk,
    /// A restart forgets the promise.
    ForgetPromise,
    /// A restart forgets what was accepted.
    ForgetAccepted,
    /// Half of the members count as a quorum.
    MinorityQuorum,
    /// The proposer proposes its own value whatever was accepted.
    IgnoreAcceptedValue,
    /// The proposer takes the value accepted under the lowest ballot.
    LowestAccepted,
    /// The acceptor accepts below its promise.
    AcceptBelowPromise,
    /// The acceptor promises below its promise.
    PromiseBelow,
    /// The proposer counts acceptances of its earlier ballots.
    CountAnyBallot,
    /// A proposer retries with another value under the same ballot, as long as it knows of no higher one.
    ReuseBallot,
    /// A restart forgets the proposer's own round.
    ForgetRound,
}

impl Bug {
    /// Every bug.
    pub const ALL: [Bug; 11] = [
        Self::AckBeforeDisk,
        Self::ForgetPromise,
        Self::ForgetAccepted,
        Self::MinorityQuorum,
        Self::IgnoreAcceptedValue,
        Self::LowestAccepted,
        Self::AcceptBelowPromise,
        Self::PromiseBelow,
        Self::CountAnyBallot,
        Self::ReuseBallot,
        Self::ForgetRound,
    ];
}

/// A member: proposer, acceptor and learner.
pub struct Paxos<Q> {
    member: Member,
    members: Vec<Member>,
    is_quorum: Q,
    bug: Bug,
    record: Record,
    /// The version of `record`, which increases with each change.
    version: u64,
    /// The last version that is durable.
    durable: u64,
    /// The messages that wait for the disk, in order.
    waiting: VecDeque<Waiting>,
    /// The highest round seen in any message.
    round_seen: u64,
    attempt: Option<Attempt>,
    decided: Option<Value>,
}

/// A message that may be sent only when a version of the record is durable.
struct Waiting {
    needed_version: u64,
    to: Member,
    message: Message,
}

/// The state of this member's current proposal.
#[derive(Debug)]
struct Attempt {
    ballot: Ballot,
    /// The value that this member prefers.
    preferred: Value,
    /// The members that have promised or, once `value` is set, accepted.
    votes: BTreeSet<Member>,
    /// The value with the highest ballot among the promises received.
    accepted: Option<(Ballot, Value)>,
    /// The value sent in `Accept`.
    value: Option<Value>,
}

impl<Q: Fn(&BTreeSet<Member>) -> bool> Paxos<Q> {
    /// Creates a member from the record that it recovered from disk.
    pub fn new(member: Member, members: Vec<Member>, is_quorum: Q, mut record: Record, bug: Bug) -> Self {
        match bug {
            Bug::ForgetPromise => record.promised = Ballot::default(),
            Bug::ForgetAccepted => record.accepted = None,
            Bug::ForgetRound => record.round = 0,
            _ => {}
        }
        let round_seen = if bug == Bug::ForgetRound {
            0
        } else {
            record.promised.round
        };
        Self {
            member,
            members,
            is_quorum,
            bug,
            record,
            version: 0,
            durable: 0,
            waiting: VecDeque::new(),
            round_seen,
            attempt: None,
            decided: None,
        }
    }

    /// Returns the decided value, if this member has learned it since it started.
    pub fn decided(&self) -> Option<Value> {
        self.decided
    }

    /// Proposes a value under a ballot higher than any seen so far. Abandons any earlier attempt.
    pub fn propose(&mut self, preferred: Value, out: &mut Vec<Action>) {
        let has_highest_ballot = self.record.round > 0 && self.round_seen <= self.record.round;
        let reuses_ballot = self.bug == Bug::ReuseBallot && has_highest_ballot;
        let highest_round = self.round_seen.max(self.record.round);
        let round = if reuses_ballot {
            highest_round
        } else {
            highest_round + 1
        };

        self.round_seen = round;
        self.record.round = round;
        self.persist(out);

        let ballot = Ballot {
            round,
            member: self.member,
        };
        self.attempt = Some(Attempt {
            ballot,
            preferred,
            votes: BTreeSet::new(),
            accepted: None,
            value: None,
        });
        self.broadcast_when_durable(Message::Prepare(ballot), out);
    }

    /// Handles one message.
    pub fn on_message(&mut self, from: Member, message: Message, out: &mut Vec<Action>) {
        match message {
            Message::Prepare(ballot) => self.on_prepare(from, ballot, out),
            Message::Promise(ballot, accepted) => self.on_promise(from, ballot, accepted, out),
            Message::Accept(ballot, value) => self.on_accept(from, ballot, value, out),
            Message::Accepted(ballot) => self.on_accepted(from, ballot, out),
            Message::Refuse { promised, .. } => {
                // With `Bug::ReuseBallot`, the proposer keeps its round until it has seen a higher one. A refusal must
                // therefore count as a higher round, or the proposer could never outbid a rival in the same round.
                let round = if self.bug == Bug::ReuseBallot {
                    promised.round + 1
                } else {
                    promised.round
                };
                self.round_seen = self.round_seen.max(round);
            }
            Message::Learn(value) => self.decide(value, out),
        }
        self.assert_invariants();
    }

    /// Called when this version of the record, or a later one, is durable.
    pub fn on_durable(&mut self, version: u64, out: &mut Vec<Action>) {
        assert!(
            version <= self.version,
            "the disk confirmed version {version}, but the latest is {}",
            self.version
        );
        self.durable = self.durable.max(version);

        let may_be_sent = |waiting: &mut Waiting| waiting.needed_version <= self.durable;
        while let Some(Waiting { to, message, .. }) = self.waiting.pop_front_if(may_be_sent) {
            out.push(Action::Send(to, message));
        }
    }

    fn on_prepare(&mut self, from: Member, ballot: Ballot, out: &mut Vec<Action>) {
        self.round_seen = self.round_seen.max(ballot.round);
        if ballot < self.record.promised && self.bug != Bug::PromiseBelow {
            self.refuse(from, ballot, out);
            return;
        }

        if ballot != self.record.promised {
            self.record.promised = ballot;
            self.persist(out);
        }
        self.send_when_durable(from, Message::Promise(ballot, self.record.accepted), out);
    }

    fn on_accept(&mut self, from: Member, ballot: Ballot, value: Value, out: &mut Vec<Action>) {
        self.round_seen = self.round_seen.max(ballot.round);
        if ballot < self.record.promised && self.bug != Bug::AcceptBelowPromise {
            self.refuse(from, ballot, out);
            return;
        }

        if self.record.accepted != Some((ballot, value)) {
            // Accepting implies a promise, which matters if this acceptor missed the Prepare.
            self.record.promised = self.record.promised.max(ballot);
            self.record.accepted = Some((ballot, value));
            self.persist(out);
        }
        self.send_when_durable(from, Message::Accepted(ballot), out);
    }

    fn refuse(&mut self, proposer: Member, ballot: Ballot, out: &mut Vec<Action>) {
        let promised = self.record.promised;
        self.send_when_durable(proposer, Message::Refuse { ballot, promised }, out);
    }

    fn on_promise(&mut self, from: Member, ballot: Ballot, accepted: Option<(Ballot, Value)>, out: &mut Vec<Action>) {
        let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.ballot == ballot) else {
            return;
        };
        if attempt.value.is_some() {
            return; // A quorum has already promised, and Accept was sent.
        }

        attempt.votes.insert(from);
        attempt.accepted = match (attempt.accepted, accepted) {
            (Some(known), Some(new)) if self.bug == Bug::LowestAccepted => Some(known.min(new)),
            (known, new) => known.max(new),
        };
        if !(self.is_quorum)(&attempt.votes) {
            return;
        }

        let value = match attempt.accepted {
            Some((_, value)) if self.bug != Bug::IgnoreAcceptedValue => value,
            _ => attempt.preferred,
        };
        attempt.value = Some(value);
        attempt.votes.clear();
        self.broadcast_when_durable(Message::Accept(ballot, value), out);
    }

    fn on_accepted(&mut self, from: Member, ballot: Ballot, out: &mut Vec<Action>) {
        let Some(attempt) = &mut self.attempt else { return };
        if attempt.ballot != ballot && self.bug != Bug::CountAnyBallot {
            return;
        }
        let Some(value) = attempt.value else { return };

        attempt.votes.insert(from);
        if !(self.is_quorum)(&attempt.votes) {
            return;
        }

        self.attempt = None;
        self.decide(value, out);
        for &to in &self.members {
            if to != self.member {
                out.push(Action::Send(to, Message::Learn(value)));
            }
        }
    }

    fn decide(&mut self, value: Value, out: &mut Vec<Action>) {
        // Report every decision without asserting, so that the checker can detect conflicting values.
        self.decided = Some(value);
        out.push(Action::Decide(value));
    }

    fn persist(&mut self, out: &mut Vec<Action>) {
        self.version += 1;
        out.push(Action::Persist {
            version: self.version,
            record: self.record,
        });
    }

    /// Sends a message to all members, including this one, once the current record is durable.
    fn broadcast_when_durable(&mut self, message: Message, out: &mut Vec<Action>) {
        for index in 0..self.members.len() {
            self.send_when_durable(self.members[index], message, out);
        }
    }

    /// Sends a message once the current record is durable.
    fn send_when_durable(&mut self, to: Member, message: Message, out: &mut Vec<Action>) {
        let is_answer = matches!(message, Message::Promise(..) | Message::Accepted(_));
        if self.version <= self.durable || (is_answer && self.bug == Bug::AckBeforeDisk) {
            out.push(Action::Send(to, message));
        } else {
            self.waiting.push_back(Waiting {
                needed_version: self.version,
                to,
                message,
            });
        }
    }

    fn assert_invariants(&self) {
        assert!(
            self.durable <= self.version,
            "version {} is durable but was never recorded",
            self.durable
        );
        if self.bug == Bug::None {
            let accepted = self.record.accepted.map(|(ballot, _)| ballot);
            assert!(
                accepted.is_none_or(|ballot| ballot <= self.record.promised),
                "the accepted ballot is higher than the promised one: {:?}",
                self.record
            );
        }
    }
}
