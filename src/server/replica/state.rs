//! What the replica currently does for its clients. Each variant owns the state that exists only in that state.

use ids::{Epoch, Zxid};
use metrics::{Counter, Metrics};

use super::clients::Clients;
use super::database::Database;
use super::digests::DigestPoll;
use super::leading::Sequencer;
use super::looking::Looking;
use super::sessions::pending::{Fences, Revalidations};

/// The replica's state. A member is a leader or a learner only once it has applied the history of its term.
pub enum ReplicaState {
    Standalone(Sequencer),
    Looking(Looking),
    Leader(Term, Sequencer, Fences),
    Learner(Term, Revalidations),
}

/// The state that both a leader and a learner have.
pub struct Term {
    pub epoch: Epoch,
    /// Whether client requests are held, because the leader is handing over.
    pub is_paused: bool,
    pub digests: DigestPoll,
}

impl ReplicaState {
    /// Ends the term, if there is one, and returns its state.
    pub fn end_term(&mut self) -> Option<ReplicaState> {
        let looking = self.term().map(|term| Looking::after(term.epoch, term.is_paused))?;
        Some(std::mem::replace(self, ReplicaState::Looking(looking)))
    }

    pub fn term(&mut self) -> Option<&mut Term> {
        if let ReplicaState::Leader(term, ..) | ReplicaState::Learner(term, _) = self {
            Some(term)
        } else {
            None
        }
    }

    pub fn sequencer(&self) -> Option<&Sequencer> {
        if let ReplicaState::Standalone(sequencer) | ReplicaState::Leader(_, sequencer, _) = self {
            Some(sequencer)
        } else {
            None
        }
    }

    /// Whether this server orders writes.
    pub fn leads(&self) -> bool {
        self.sequencer().is_some()
    }

    /// Whether this server is standalone, or in sync with a leader.
    pub fn is_serving(&self) -> bool {
        !matches!(self, ReplicaState::Looking(_))
    }

    pub fn is_read_only(&self) -> bool {
        matches!(self, ReplicaState::Looking(looking) if looking.is_read_only())
    }

    pub fn follows_zookeeper(&self) -> bool {
        matches!(self, ReplicaState::Learner(_, revalidations) if revalidations.is_unfenced())
    }

    /// Whether client requests are held because of a handover.
    pub fn is_paused(&self) -> bool {
        match self {
            ReplicaState::Standalone(_) => false,
            ReplicaState::Looking(looking) => looking.is_paused(),
            ReplicaState::Leader(term, ..) | ReplicaState::Learner(term, _) => term.is_paused,
        }
    }

    /// Whether a write is partly prepared.
    #[inline]
    pub fn is_preparing(&self) -> bool {
        self.sequencer().is_some_and(Sequencer::is_preparing)
    }

    /// Whether client requests must be held: for a new leader, for an earlier write, or for room in the log.
    #[inline]
    pub fn must_hold(&self, db: &Database) -> bool {
        self.is_paused() || self.is_preparing() || (self.leads() && db.lacks_room())
    }

    /// Called when the tree has the transactions up to `upto`.
    pub fn on_applied(&mut self, upto: Zxid, metrics: &mut Metrics) {
        if let ReplicaState::Standalone(sequencer) | ReplicaState::Leader(_, sequencer, _) = self {
            metrics.count(Counter::ChangesRemoved, sequencer.on_applied(upto));
        }
    }

    /// Checks that the longer-lived state fits this state. Only the simulator calls this.
    pub fn check(&self, clients: &Clients, db: &Database) {
        db.check();
        clients.sessions.check(self.sequencer().map(Sequencer::tracker));
        match self {
            ReplicaState::Standalone(_) => assert!(clients.forwarded.is_empty() && clients.syncs.len() == 0),
            ReplicaState::Looking(looking) => {
                assert!(looking.has_clients() || (clients.sessions.len() + clients.held.len() == 0))
            }
            ReplicaState::Leader(term, ..) => {
                assert_eq!(db.prepared().epoch(), term.epoch, "a leader proposes in its epoch")
            }
            ReplicaState::Learner(term, _) => {
                assert!(db.prepared().epoch() <= term.epoch, "a later leader has proposed")
            }
        }
    }
}
