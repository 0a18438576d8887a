//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use crate::effects::Effects;
use crate::loader::{SnapshotSource, TreeLoader};
use crate::owner::OwnerRules;
use crate::tree::TreeOptions;

#[doc(hidden)]
impl Effects {
    pub fn deaf() -> Effects {
        Self::without_changes()
    }

    pub fn set_deaf(&mut self, is_deaf: bool) {
        self.set_skips_changes(is_deaf);
    }
}

#[doc(hidden)]
impl TreeLoader {
    pub fn of(source: SnapshotSource, seed: u64, options: TreeOptions, nodes: usize) -> TreeLoader {
        Self::with_source(source, seed, options, nodes)
    }
}

#[doc(hidden)]
impl OwnerRules {
    pub fn shown(self, stored: i64) -> i64 {
        self.visible_owner(stored)
    }
}
