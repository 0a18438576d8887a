//! Explains to an operator why a member finds no leader. This has no effect on the protocol.

use alloc::vec::Vec;

use ids::Sid;

use crate::standing::Damage;

/// What a member waits for because of its standing, or of another voter's.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wait {
    /// It is blank, and these voters have not answered.
    Answers(Vec<Sid>),
    /// It is blank, and this member has data.
    MembersWithData(Sid),
    /// It is blank, and may not start an ensemble.
    Permission,
    /// It is blank or pledged, and these two survivors were recovered separately.
    ChoiceOfSurvivor(Sid, Sid),
    /// It is pledged, and needs a member with the survivor's data.
    Survivor,
    /// It is a founder, and needs a quorum that votes too.
    Founders,
    /// It was restored, and needs a quorum with the same data.
    SameRestore,
    /// It was recovered, and needs a quorum with blank members.
    BlankMembers,
    /// This member or the one named was restored after the other had joined the restored ensemble.
    MembersRestoredBefore(Sid),
    /// It is a copy, and needs the votes of all voters, or a leader that the others elect.
    AllVoters,
    /// It is damaged, and needs a leader's state.
    Healing(Damage),
    /// It was replaced when this member was recovered, and must start again without data.
    Wipe(Sid),
}
