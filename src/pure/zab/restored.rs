//! The ensemble ids and the epochs of restored and recovered members. Only this file knows their encoding.
//!
//! Each restored member derives a seed id from the restored state. A quorum with the same seed elects a leader. That
//! leader fills the seed's low bits with random ones, and the resulting id is decided like any other (`origin`).
//!
//! Invariant: two restores of the same state end up with different ids. Members that store no id, such as ZooKeeper's,
//! are recognised by their epoch, because a restore skips [`EPOCH_GAP`] epochs.
//!
//! The first leader skips further, to an epoch that its caller derives from the time (`ZabLimits::restored_epoch_min`).
//! Two restores of the same state therefore use different zxids.
//!
//! `ringkeeper recover` restores one survivor of a lost majority to its own state. Its seed is a *recovery seed*, which
//! has a different mark. The seed ends when the survivor begins its first term, which may fail before any other member
//! has the data. An empty member therefore stores the seed with its promise, and a wipe removes that pledge.
//!
//! A seed needs no wire or disk format of its own. It is an ordinary id with this bit pattern:
//!
//! ```text
//! bits 63..48 MARK    bits 47..20 hash of the restored state    bits 19..0 zero in a seed, random afterwards
//! ```
//!
//! Instead of the hash, a recovery seed has bits 47..36 of the survivor's previous id, and 16 random bits. The members
//! that were left behind thus recognise their successor, and mistake one in 4,096 other recovered ensembles for it.

use ids::{Epoch, Zxid};

use crate::origin::{DataOrigin, EnsembleId};
use crate::outbox::Epochs;
use crate::vote::Candidacy;

/// Epochs that a restore skips. The original ensemble must have held fewer than half as many elections since the
/// backup.
pub const EPOCH_GAP: u32 = 1 << 16;

/// The lowest epoch that is attributed to the wall clock, and so to a restore or recovery. Elections do not reach it.
pub const CLOCK_EPOCH_MIN: Epoch = Epoch::new(1 << 24);

/// Epochs that a leader skips when empty members replace a lost majority. The lost members must have held fewer
/// elections than this without that leader.
///
/// A difference of more than half of [`EPOCH_GAP`] between two epochs is interpreted as a restore. This gap is an
/// eighth of it, so three such skips stay below that threshold. After four skips, a member whose data is older than all
/// of them, and has no decided id, can be mistaken for a member with data from before a restore.
pub(crate) const RECOVERY_EPOCH_GAP: u32 = EPOCH_GAP / 8;

/// Epochs that `ringkeeper recover` skips. It exceeds half of [`EPOCH_GAP`], so that data from before the recovery is
/// recognised without an id, unless the lost members held more than [`RECOVERY_EPOCH_GAP`] further elections.
const SURVIVOR_EPOCH_GAP: u32 = RESTORE_DISTANCE + RECOVERY_EPOCH_GAP;

/// Epochs that differ by more than this are taken to have a restore between them.
const RESTORE_DISTANCE: u32 = EPOCH_GAP / 2;

const _: () = {
    assert!(3 * RECOVERY_EPOCH_GAP < RESTORE_DISTANCE);
    assert!(RESTORE_DISTANCE < SURVIVOR_EPOCH_GAP && SURVIVOR_EPOCH_GAP < EPOCH_GAP);
    assert!(EPOCH_GAP < CLOCK_EPOCH_MIN.to_u32());
};

/// The top bits of the id of a restored ensemble.
const MARK: u64 = 0x5eed;
/// The top bits of the id of a recovered ensemble.
const RECOVERY_MARK: u64 = 0x5afe;
/// The top bits of a recovery seed as an empty member stores it. Releases up to 0.3.0 take it for an ordinary tentative
/// id. With the seed's own mark, an empty ensemble that they found could pass for the recovered one.
const PROMISE_MARK: u64 = 0x5af0;
const MARK_SHIFT: u32 = 48;
const BELOW_MARK_MASK: u64 = (1 << MARK_SHIFT) - 1;
/// The bits of an id that a recovery keeps.
const INHERITED_MASK: u64 = 0xfff << 36;
/// The number of low bits that are zero in a seed.
const RANDOM_BITS: u32 = 20;
const RANDOM_MASK: u64 = (1 << RANDOM_BITS) - 1;

/// The zxid in the vote of a member that was just restored. It is the lowest that beats the 0 of an empty member.
pub(crate) const CANDIDACY_ZXID: Zxid = Zxid::from_u64(1);

/// The vote of a member that was just restored. It beats only empty members, so members with old data never elect it.
pub(crate) const CANDIDACY: Candidacy = Candidacy {
    last: Some(CANDIDACY_ZXID),
    current_epoch: Epoch::new(0),
};

impl EnsembleId {
    /// Returns whether the ensemble began with a restore or a recovery.
    pub const fn is_restored(self) -> bool {
        self.to_u64() >> MARK_SHIFT == MARK || self.is_recovered()
    }

    /// Returns whether the ensemble began with the recovery of a survivor.
    pub const fn is_recovered(self) -> bool {
        self.to_u64() >> MARK_SHIFT == RECOVERY_MARK
    }

    /// Returns whether this is the id of a recovered survivor that has not led yet.
    pub fn is_recovery_seed(self) -> bool {
        self.is_recovered() && self.is_seed()
    }

    /// Returns the seed that this id was made from, if the ensemble began with a restore.
    pub fn seed(self) -> Option<EnsembleId> {
        self.is_restored()
            .then(|| EnsembleId::new(self.to_u64() & !RANDOM_MASK))
    }

    /// Returns whether this is the id of restored members that have not had a leader yet.
    pub fn is_seed(self) -> bool {
        self.seed() == Some(self)
    }

    /// Returns whether this ensemble has had a leader, and began with the recovery of a member of `earlier`.
    pub(crate) fn continues(self, earlier: EnsembleId) -> bool {
        let has_same_ancestor = (self.to_u64() ^ earlier.to_u64()) & INHERITED_MASK == 0;
        self.is_recovered() && !self.is_seed() && has_same_ancestor
    }

    fn inherit_from(self, earlier: EnsembleId) -> EnsembleId {
        EnsembleId::new((self.to_u64() & !INHERITED_MASK) | (earlier.to_u64() & INHERITED_MASK))
    }

    fn new_seed(mark: u64, hash: u32) -> EnsembleId {
        let hash_bits = (u64::from(hash) << RANDOM_BITS) & BELOW_MARK_MASK;
        EnsembleId::new((mark << MARK_SHIFT) | hash_bits)
    }

    fn with_mark(self, mark: u64) -> EnsembleId {
        EnsembleId::new((mark << MARK_SHIFT) | (self.to_u64() & BELOW_MARK_MASK))
    }

    /// Makes the id of one particular restore from its seed.
    #[must_use]
    pub fn with_random_bits(self, random: EnsembleId) -> EnsembleId {
        // With no bit set, the id would still be a seed.
        let random_bits = (random.to_u64() & RANDOM_MASK).max(1);
        EnsembleId::new(self.to_u64() | random_bits)
    }
}

impl Epochs {
    /// Returns the epochs of a member restored to the state at `last`, whose content hashes to `state_hash`. Its first
    /// leader begins above `used`, the latest epoch that the original is known to have used.
    pub fn restored(last: Zxid, state_hash: u32, used: Epoch) -> Epochs {
        let origin = DataOrigin::Decided(EnsembleId::new_seed(MARK, state_hash));
        let accepted = skip_epochs(last.epoch(), EPOCH_GAP).max(used);
        Epochs {
            accepted,
            current: last.epoch(),
            origin,
        }
    }

    /// Returns the epochs of this member after its recovery as the only survivor. `used` is the latest epoch that its
    /// ensemble is known to have used. `random` keeps two recovered survivors apart, even if they have the same state.
    #[must_use]
    pub fn recovered(self, used: Epoch, random: u32) -> Epochs {
        let accepted = skip_epochs(self.accepted.max(used), SURVIVOR_EPOCH_GAP);
        let seed = EnsembleId::new_seed(RECOVERY_MARK, random);
        let seed = self.origin.id().map_or(seed, |earlier| seed.inherit_from(earlier));
        Epochs {
            accepted,
            origin: DataOrigin::Decided(seed),
            ..self
        }
    }

    /// Returns the epochs of a newly restored or recovered member, changed so that its first leader only has to begin
    /// above `used`. This is for data whose skip would end ahead of the clock. The distance between the two epochs, by
    /// which a seed is recognised, is kept by lowering the current epoch.
    #[must_use]
    pub fn without_skip(self, used: Epoch) -> Epochs {
        Epochs {
            accepted: used,
            current: Epoch::new(self.current.to_u32().saturating_sub(EPOCH_GAP)),
            ..self
        }
    }

    /// Returns the seed, if this member was restored and has not synchronised with a leader since.
    pub fn seed(&self) -> Option<EnsembleId> {
        self.origin
            .decided()
            .filter(|id| id.is_seed() && predates_restore(self.current, self.accepted))
    }

    /// Returns the origin that an empty member stores when it promises an epoch to the holder of the recovery `seed`.
    pub fn origin_after_promise(seed: EnsembleId) -> DataOrigin {
        DataOrigin::Tentative(seed.with_mark(PROMISE_MARK))
    }

    /// Returns the seed of the survivor to which this member has promised an epoch, until it has adopted a history.
    pub(crate) fn promised_seed(&self) -> Option<EnsembleId> {
        let id = self.origin.id()?;
        let is_promise = self.are_blank() && id.to_u64() >> MARK_SHIFT == PROMISE_MARK;
        is_promise.then(|| id.with_mark(RECOVERY_MARK))
    }
}

fn skip_epochs(epoch: Epoch, gap: u32) -> Epoch {
    Epoch::new(epoch.to_u32().saturating_add(gap))
}

/// Returns whether `epoch` is so far below `restored` that a restore must lie between them.
pub(crate) fn predates_restore(epoch: Epoch, restored: Epoch) -> bool {
    restored.to_u32().saturating_sub(epoch.to_u32()) > RESTORE_DISTANCE
}
