//! Finds out whether the other members of a server's list are a quorum.

use config::Config;
use storage::Disk;
use zab::standing::Role;

use super::data_paths::DataPaths;
use crate::member_list;
use crate::member_store::peek_members;

/// Returns the server's place in the quorums of the member list with which it would start.
pub(crate) fn role(disk: &impl Disk, config: &Config, paths: &DataPaths) -> Role {
    let Some(membership) = &config.membership else {
        return Role::Standalone;
    };
    let members = member_list::in_effect(disk, config, membership, peek_members(disk, paths));
    Role::of(membership.my_id, members.verifier())
}
