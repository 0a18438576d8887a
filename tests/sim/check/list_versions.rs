//! Checks that a serving member uses the member lists of its own history. A wrong list would otherwise show only when
//! it decides a later election.

use super::Facts;
use super::event::ListVersions;
use super::history::epoch_of;
use crate::model::Zxid;
use crate::network::NodeId;

/// Checks the lists of a member after one of its turns.
///
/// # Errors
/// If it uses a list that an election has discarded, or has applied a reconfig whose list it does not use.
pub fn check(member: NodeId, versions: ListVersions, facts: Facts<'_>) -> Result<(), String> {
    let Facts { history, roles, .. } = facts;
    let Some(epoch) = roles.current(member).epoch() else {
        return Ok(());
    };

    // The history of earlier epochs is final. The first version of a list is no transaction.
    let is_discarded = |version: &Zxid| {
        epoch_of(*version) < epoch && history.get(*version).is_some() && !history.is_committed(*version)
    };
    let mut used = versions.proposed.into_iter().chain([versions.committed]);
    if let Some(version) = used.find(is_discarded) {
        return Err(format!(
            "member lists: n{member} uses the list {version:#x}, which was never committed"
        ));
    }

    let applied = history.entry(history.applied_by(member));
    if let Some(change) = &applied.members
        && versions.committed < change.zxid
    {
        return Err(format!(
            "member lists: n{member} has applied the list {:#x}, but uses {:#x}",
            change.zxid, versions.committed
        ));
    }
    Ok(())
}
