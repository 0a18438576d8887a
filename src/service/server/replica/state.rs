//! What the replica currently does for its clients. Each variant owns the data that ends with it.

use ids::{Epoch, Zxid};
use metrics::{Counter, Metrics};
use shared::LogRoom;
use tree::txn::Txn;

use super::clients::Clients;
use super::database::Database;
use super::digests::DigestPoll;
use super::leading::Sequencer;
use super::looking::Looking;
use super::sessions::pending::{Fences, Revalidations};

/// The replica's state. A member is a leader or a learner only once it has applied the history of its term.
pub(crate) enum ReplicaState {
    /// A server that is not part of an ensemble. It never changes its state.
    Standalone(Sequencer),
    /// A member between two terms.
    Looking(Looking),
    /// The member that orders the ensemble's writes.
    Leader(Term, Sequencer, Fences),
    /// A follower or an observer.
    Learner(Term, Revalidations),
}

/// The state that both a leader and a learner have.
pub(crate) struct Term {
    pub epoch: Epoch,
    /// Whether client requests are held, because the leader is handing over.
    pub is_paused: bool,
    /// Whether this leader should have handed over for lack of space, but has found no successor.
    pub lacks_successor: bool,
    pub digests: DigestPoll,
}

impl ReplicaState {
    /// Ends the term, if there is one, and returns its state.
    pub(crate) fn end_term(&mut self) -> Option<ReplicaState> {
        let term = self.term()?;
        let looking = Looking::after(term.epoch, term.is_paused);
        Some(std::mem::replace(self, ReplicaState::Looking(looking)))
    }

    /// Returns the current term of a leader or a learner.
    pub(crate) fn term(&mut self) -> Option<&mut Term> {
        if let ReplicaState::Leader(term, ..) | ReplicaState::Learner(term, _) = self {
            Some(term)
        } else {
            None
        }
    }

    /// Returns the sequencer, if this server orders writes.
    pub(crate) fn sequencer(&self) -> Option<&Sequencer> {
        if let ReplicaState::Standalone(sequencer) | ReplicaState::Leader(_, sequencer, _) = self {
            Some(sequencer)
        } else {
            None
        }
    }

    /// Like [`sequencer`](ReplicaState::sequencer), for changing it.
    #[inline]
    pub(crate) fn sequencer_mut(&mut self) -> Option<&mut Sequencer> {
        match self {
            ReplicaState::Standalone(sequencer) | ReplicaState::Leader(_, sequencer, _) => Some(sequencer),
            ReplicaState::Looking(_) | ReplicaState::Learner(..) => None,
        }
    }

    /// Returns the fences, if this member is the leader.
    pub(crate) fn fences_mut(&mut self) -> Option<&mut Fences> {
        match self {
            ReplicaState::Leader(.., fences) => Some(fences),
            _ => None,
        }
    }

    /// Whether this server orders writes.
    pub(crate) fn leads(&self) -> bool {
        self.sequencer().is_some()
    }

    /// Whether this server is standalone, or in sync with a leader.
    pub(crate) fn is_serving(&self) -> bool {
        !matches!(self, ReplicaState::Looking(_))
    }

    /// Whether this member has no leader, and serves read-only clients.
    pub(crate) fn is_read_only(&self) -> bool {
        matches!(self, ReplicaState::Looking(looking) if looking.is_read_only())
    }

    /// Whether this member is a learner whose leader runs ZooKeeper.
    pub(crate) fn follows_zookeeper(&self) -> bool {
        matches!(self, ReplicaState::Learner(_, revalidations) if revalidations.is_unfenced())
    }

    /// Whether `txn` shows that a suspended client has moved to another member. See [`Looking::shows_move`].
    #[inline]
    pub(crate) fn shows_move(&self, txn: &Txn) -> bool {
        matches!(self, ReplicaState::Looking(looking) if looking.shows_move(txn))
    }

    /// Whether client requests are held because of a handover.
    pub(crate) fn is_paused(&self) -> bool {
        match self {
            ReplicaState::Standalone(_) => false,
            ReplicaState::Looking(looking) => looking.is_paused(),
            ReplicaState::Leader(term, ..) | ReplicaState::Learner(term, _) => term.is_paused,
        }
    }

    /// Whether a write is partly prepared.
    #[inline]
    pub(crate) fn is_preparing(&self) -> bool {
        self.sequencer().is_some_and(Sequencer::is_preparing)
    }

    /// Whether client requests must be held: for a new leader, for an earlier write, or for room in the log.
    #[inline]
    pub(crate) fn must_hold(&self, db: &Database) -> bool {
        let waits_for_room = || db.room() == LogRoom::Soon || self.awaits_successor(db);
        self.is_paused() || self.is_preparing() || (self.leads() && waits_for_room())
    }

    /// Whether this member leads although its log is full, and will probably hand over soon.
    #[inline]
    pub(crate) fn awaits_successor(&self, db: &Database) -> bool {
        let ReplicaState::Leader(term, ..) = self else {
            return false;
        };
        let is_full_alone = db.room() == LogRoom::Out && db.space_wait().is_none();
        is_full_alone && db.is_accepting() && !term.lacks_successor
    }

    /// Called when the tree has the transactions up to `upto`.
    pub(crate) fn on_applied(&mut self, upto: Zxid, metrics: &mut Metrics) {
        if let ReplicaState::Standalone(sequencer) | ReplicaState::Leader(_, sequencer, _) = self {
            metrics.count(Counter::ChangesRemoved, sequencer.on_applied(upto));
        }
    }

    /// Checks that the longer-lived data fits this state. Only the simulator calls this.
    pub(crate) fn check(&self, clients: &Clients, db: &Database) {
        db.check();
        clients.sessions.check(self.sequencer().map(Sequencer::tracker));
        match self {
            ReplicaState::Standalone(_) => {
                assert!(clients.forwarded.is_empty());
                assert!(clients.syncs.is_empty());
            }
            ReplicaState::Looking(looking) if looking.has_clients() => {}
            ReplicaState::Looking(_) => {
                assert!(clients.sessions.is_empty());
                assert!(clients.held.is_empty());
            }
            ReplicaState::Leader(term, ..) => {
                assert_eq!(db.prepared().epoch(), term.epoch, "a leader proposes in its epoch");
            }
            ReplicaState::Learner(term, _) => {
                assert!(db.prepared().epoch() <= term.epoch, "a later leader has proposed");
            }
        }
    }
}
