//! What all parts of a leader read: who leads in which epoch, who votes, and which history the learners are sent.

use alloc::collections::BTreeSet;

use ids::{Epoch, Sid, Zxid};

use super::origin::Origins;
use crate::config::EnsembleConfig;
use crate::electorate::Electorate;
use crate::history::History;
use crate::outbox::{Action, Epochs, Outbox};
use crate::settings::ZabLimits;

/// The identity, the voters and the limits of one term.
#[derive(Debug)]
pub(super) struct Term {
    pub(super) me: Sid,
    pub(super) limits: ZabLimits,
    /// It may still rise while the leader waits for hellos.
    pub(super) epoch: Epoch,
    pub(super) electorate: Electorate,
    pub(super) origins: Origins,
}

/// The state to which a leader brings its learners, at one moment.
pub(super) struct Offer<'a> {
    pub(super) term: &'a Term,
    pub(super) history: &'a History,
    /// The last zxid that is committed, or will be once the leader is active.
    pub(super) commit_point: Zxid,
    /// The configuration that is in effect at `commit_point`.
    pub(super) config: &'a EnsembleConfig,
}

impl Term {
    /// Returns whether `set` is a quorum that includes this leader.
    pub(super) fn is_quorum(&self, set: &BTreeSet<Sid>) -> bool {
        set.contains(&self.me) && self.electorate.is_quorum(|sid| set.contains(&sid))
    }

    /// Saves the term's epoch as accepted, together with the ensemble id and the `current` epoch.
    pub(super) fn save_epochs(&self, current: Epoch, out: &mut Outbox) {
        let epochs = Epochs {
            accepted: self.epoch,
            current,
            origin: self.origins.ours(),
        };
        out.push(Action::SaveEpochs { epochs, adopt: false });
    }

    /// Returns the offer of a leader that is not active yet: its whole history, with a proposed configuration.
    pub(super) fn initial_offer<'a>(&'a self, history: &'a History) -> Offer<'a> {
        Offer {
            config: self.electorate.proposed().unwrap_or(self.electorate.committed()),
            ..self.offer(history, history.last())
        }
    }

    /// Returns the offer of an active leader.
    pub(super) fn offer<'a>(&'a self, history: &'a History, committed: Zxid) -> Offer<'a> {
        Offer {
            term: self,
            history,
            commit_point: committed,
            config: self.electorate.committed(),
        }
    }
}
