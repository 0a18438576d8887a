//! Decides what the client of a control request may do. The ACL of `/zookeeper/config` applies, as for `reconfig`.

use proto::record::ControlCaller;
use tree::acl::Identity;
use tree::scheme::Schemes;
use tree::tree::{CONFIG, Tree};

/// Returns whether `caller` has one of the permissions `needed`, by this server's tree and settings.
pub fn is_allowed(caller: &ControlCaller, needed: i32, tree: &Tree, schemes: &Schemes) -> bool {
    tree.get(CONFIG)
        .is_some_and(|node| schemes.allow(node.acl(), needed, &identities(caller)))
}

/// Returns the identities of `caller`.
pub fn identities(caller: &ControlCaller) -> Vec<Identity> {
    caller
        .identities
        .iter()
        .map(|(scheme, id)| Identity::new(scheme, id))
        .collect()
}
