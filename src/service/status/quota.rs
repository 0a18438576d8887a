//! A quota as the metrics report it, with the ACLs that decide who may see it.

use tree::acl::{AclList, Identity, perms};
use tree::node_ref::NodeRef;
use tree::quota::{LIMITS, ROOT, STATS};
use tree::read_view::ReadView;
use tree::scheme::Schemes;
use tree::tree::Tree;

/// One quota.
#[derive(Clone, Debug)]
pub struct QuotaStatus {
    /// The path that it covers.
    pub(crate) path: String,
    /// The text of its limits.
    pub(crate) limits: Vec<u8>,
    /// The text of its usage.
    pub(crate) usage: Vec<u8>,
    /// The ACLs of its two znodes and of its target.
    acls: Vec<AclList>,
}

impl QuotaStatus {
    /// Reads the quota of `path`. Returns `None` if it has no limits.
    pub(crate) fn read(tree: &Tree, path: &str) -> Option<QuotaStatus> {
        let limits_path = format!("{ROOT}{path}/{LIMITS}");
        let limits = tree.get(&limits_path)?;
        let usage = tree.get(&format!("{ROOT}{path}/{STATS}"));
        let target_acl = tree.quota_target_acl(ReadView::CURRENT, &limits_path);
        let acls = [Some(limits.acl()), usage.map(|node| node.acl()), target_acl];
        Some(QuotaStatus {
            path: path.to_owned(),
            limits: text_of(limits),
            usage: usage.map(text_of).unwrap_or_default(),
            acls: acls.into_iter().flatten().cloned().collect(),
        })
    }

    /// Returns whether a client with `identities` may read the quota's znodes.
    pub(crate) fn is_readable(&self, identities: &[Identity], schemes: &Schemes) -> bool {
        self.acls.iter().all(|acl| schemes.allow(acl, perms::READ, identities))
    }
}

fn text_of(node: NodeRef<'_>) -> Vec<u8> {
    node.data().map_or(Vec::new(), |data| data.as_slice().to_vec())
}
