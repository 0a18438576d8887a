//! The settings that change what a tree stores.

use crate::owner::OwnerRules;

/// Options that must be the same on all members of an ensemble.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TreeOptions {
    /// Which extended owner types are enabled.
    pub owners: OwnerRules,
    /// `digest.enabled`: maintain the tree digest and compare it with each transaction's.
    pub digest: bool,
}

impl Default for TreeOptions {
    fn default() -> TreeOptions {
        TreeOptions {
            owners: OwnerRules::default(),
            digest: true,
        }
    }
}
