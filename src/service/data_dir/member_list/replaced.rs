//! Decides how a member enters its first election after an edit has replaced the lists in its data.
//!
//! The last of those lists may only have been proposed. The other members then still report the committed list before
//! it, and may need this member's vote to finish the change.
//!
//! Invariant: a member adopts a list from before such a change only if it has no vote in that list. It has forgotten
//! the change, which may have been committed, so as a voter it could help to elect a second leader.

use ids::Sid;
use zab::config::EnsembleConfig;

/// The versions of the lists that an edit has replaced at this start. By default there are none.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ReplacedVersions {
    /// The newest version, or 0.
    newest: u64,
    /// The version of the committed list, if this member has no vote in it.
    without_vote: Option<u64>,
}

impl ReplacedVersions {
    /// Describes an edit that has replaced the lists up to the version `newest` on the member `me`, including the
    /// `committed` one.
    pub(super) fn new(newest: u64, committed: Option<&EnsembleConfig>, me: Sid) -> ReplacedVersions {
        // A list without a version is an earlier edit, and does not show which list the others have.
        let has_no_vote = |list: &&EnsembleConfig| list.version() > 0 && !list.voters().contains(&me);
        let without_vote = committed.filter(has_no_vote).map(EnsembleConfig::version);
        ReplacedVersions { newest, without_vote }
    }

    /// Returns the newest version, or 0 if no list was replaced.
    pub fn newest(self) -> u64 {
        self.newest
    }

    /// Returns the lowest version that the member may adopt from another member. `recorded` is the newest version that
    /// any edit has replaced, at this start or at an earlier one.
    pub fn adoptable_min(self, recorded: u64) -> u64 {
        match self.without_vote {
            Some(committed) if recorded <= self.newest => committed,
            _ => recorded,
        }
    }

    /// Returns the `configured` list as the member uses it. If it has replaced newer lists, it has no version, so that
    /// the next leader gives it one above theirs. A member that receives them with the log would otherwise prefer them.
    pub fn starting_list(self, configured: EnsembleConfig) -> EnsembleConfig {
        if self.newest > 0 {
            configured.with_version(0)
        } else {
            configured
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const COMMITTED: u64 = 5;
    const PROPOSED: u64 = 7;

    const VOTER: Sid = Sid::new(1);
    const OBSERVER: Sid = Sid::new(3);
    const STRANGER: Sid = Sid::new(4);

    fn list(version: u64) -> EnsembleConfig {
        let text = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2:observer";
        EnsembleConfig::parse(text).unwrap().with_version(version)
    }

    #[test]
    fn only_a_member_without_a_vote_adopts_the_list_before_a_proposal() {
        for (me, expected) in [(VOTER, PROPOSED), (OBSERVER, COMMITTED), (STRANGER, COMMITTED)] {
            let replaced = ReplacedVersions::new(PROPOSED, Some(&list(COMMITTED)), me);
            assert_eq!(replaced.adoptable_min(PROPOSED), expected, "{me:?}");
        }
    }

    #[test]
    fn no_earlier_list_is_adopted_if_the_committed_one_is_unknown() {
        for committed in [None, Some(list(0))] {
            let replaced = ReplacedVersions::new(PROPOSED, committed.as_ref(), STRANGER);
            assert_eq!(replaced.adoptable_min(PROPOSED), PROPOSED);
        }
    }

    #[test]
    fn a_later_version_that_an_earlier_edit_has_replaced_remains_the_minimum() {
        let replaced = ReplacedVersions::new(PROPOSED, Some(&list(COMMITTED)), STRANGER);
        assert_eq!(replaced.adoptable_min(PROPOSED + 1), PROPOSED + 1);
    }

    #[test]
    fn a_list_loses_its_version_only_if_it_has_replaced_a_newer_one() {
        let replaced = ReplacedVersions::new(PROPOSED, None, VOTER);
        assert_eq!(replaced.starting_list(list(COMMITTED)), list(0));

        let unedited = ReplacedVersions::default();
        assert_eq!(unedited.starting_list(list(COMMITTED)), list(COMMITTED));
    }
}
