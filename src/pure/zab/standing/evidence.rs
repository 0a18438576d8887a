//! Decides from a stopped server's files whether it may start, and with which standing.

use ids::{Epoch, Sid};

use super::{Damage, Standing};
use crate::outbox::Epochs;
use crate::quorum::QuorumVerifier;

/// What a server's files and its configuration show.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Evidence {
    /// What the configuration makes of the server.
    pub role: Role,
    /// The saved epochs. They are blank if the server has never been a member.
    pub epochs: Epochs,
    /// Whether the last server that used these files was standalone.
    pub has_run_standalone: bool,
    /// Whether `repair` has changed the log of a member.
    pub is_repaired: bool,
    /// Whether the files were copied, and the member has not adopted a leader's history since.
    pub is_copy: bool,
    /// What the files have lost, if anything.
    pub damage: Option<Damage>,
}

/// A server's place in the quorums of its member list.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Role {
    /// It has no member list.
    #[default]
    Standalone,
    /// It is a quorum by itself, so no other member can have a write that it lacks.
    Sufficient,
    /// Every quorum includes it, as with two voters.
    Necessary,
    /// The others are a quorum without it.
    Dispensable,
}

impl Role {
    /// Returns the role of the member `me` in `quorums`.
    pub fn of(me: Sid, quorums: &QuorumVerifier) -> Role {
        if quorums.is_quorum(|sid| sid == me) {
            Role::Sufficient
        } else if quorums.is_quorum(|sid| sid != me) {
            Role::Dispensable
        } else {
            Role::Necessary
        }
    }
}

/// Why a server must not start.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// It has the data of a member, but no member list. It would serve beside its ensemble.
    LostMemberList,
    /// Its log may have the writes of a standalone run, under the same zxids as the ensemble's.
    RanStandalone,
    /// Its state is unusable, and no leader could replace it.
    CannotHeal(Damage),
}

/// Returns the standing with which a server starts.
///
/// # Errors
/// If it needs an operator.
pub fn assess(evidence: Evidence) -> Result<Standing, Refusal> {
    let Evidence { role, epochs, .. } = evidence;
    let standing = Standing::of(epochs);
    let has_peers = matches!(role, Role::Necessary | Role::Dispensable);

    // The data of a standalone server that is becoming an ensemble has had no leader. With `recover`, the operator has
    // chosen the data, whatever its past.
    let has_had_leader = epochs.current > Epoch::default();
    let shares_history = match standing {
        Standing::Seed(seed) => !seed.is_recovered(),
        _ => has_had_leader,
    };
    if has_peers && evidence.has_run_standalone && shares_history {
        return Err(Refusal::RanStandalone);
    }
    if role == Role::Standalone && !evidence.has_run_standalone && !epochs.are_blank() {
        return Err(Refusal::LostMemberList);
    }

    let damage = if has_peers && evidence.is_repaired {
        evidence.damage.or(Some(Damage::Repaired))
    } else {
        evidence.damage
    };

    // Restored data exists nowhere else until a leader has sent it to others.
    let can_heal = role == Role::Dispensable && has_had_leader && !standing.is_seed();
    // The other standings already assume that the member has forgotten something.
    let relies_on_memory = matches!(standing, Standing::Intact | Standing::Founder | Standing::Pledged(_));
    match damage {
        None if has_peers && evidence.is_copy && relies_on_memory => Ok(Standing::Copied),
        None => Ok(standing),
        Some(damage) if can_heal => Ok(Standing::Damaged(damage)),
        Some(damage) => Err(Refusal::CannotHeal(damage)),
    }
}
