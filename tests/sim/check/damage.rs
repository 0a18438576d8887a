//! Follows each member from damage to its files until it has healed. The checks of what a member keeps and votes with
//! are off only in between.
//!
//! A member heals in one of two ways. A leader's snapshot begins a new generation, and so replaces all earlier files.
//! Or the damaged files stay, but a restart does not need them, as the scrubber or a restart itself has shown.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use crate::files::zxid_in_name;
use crate::model::Zxid;
use crate::network::NodeId;

/// The state of the files that a member uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// No fault has hit them.
    Intact,
    /// A fault has hit some, but a restart recovers everything without those.
    Bypassed,
    /// The member may have lost data, and may not know that yet.
    Damaged,
}

/// The damage to the files of all members.
#[derive(Debug, Default)]
pub struct Damages {
    /// The members whose files are not intact.
    members: BTreeMap<NodeId, MemberDamage>,
    /// Every snapshot that a fault has hit. A member may keep such a file after it has healed.
    snapshots: BTreeSet<(NodeId, Zxid)>,
}

#[derive(Debug, Default)]
struct MemberDamage {
    /// The newest generation that has a damaged file.
    generation: u64,
    /// Whether a restart is known not to need the damaged files.
    is_bypassed: bool,
    /// Whether all damage is older than the member's last start. Later damage may hit a file that recovery has read.
    precedes_start: bool,
}

impl Damages {
    /// Returns the state of a member's files.
    pub fn condition(&self, member: NodeId) -> Condition {
        match self.members.get(&member) {
            None => Condition::Intact,
            Some(damage) if damage.is_bypassed => Condition::Bypassed,
            Some(_) => Condition::Damaged,
        }
    }

    /// Returns whether a fault has hit the snapshot of `member` at `zxid`.
    pub fn has_hit_snapshot(&self, member: NodeId, zxid: Zxid) -> bool {
        self.snapshots.contains(&(member, zxid))
    }

    /// Records that a fault has changed or deleted these files of a member.
    pub fn on_damaged(&mut self, member: NodeId, paths: &[PathBuf]) {
        for path in paths {
            let damage = self.members.entry(member).or_default();
            damage.generation = damage.generation.max(generation_of(path));
            damage.is_bypassed = false;
            damage.precedes_start = false;

            let name = path.file_name().and_then(|name| name.to_str());
            if let Some(zxid) = name.and_then(zxid_in_name) {
                self.snapshots.insert((member, zxid));
            }
        }
    }

    /// Records the generation that a member has stored.
    pub fn on_generation(&mut self, member: NodeId, generation: u64) {
        let is_replaced = |damage: &MemberDamage| damage.generation < generation;
        if self.members.get(&member).is_some_and(is_replaced) {
            self.members.remove(&member);
        }
    }

    /// Records that a member's process starts.
    pub fn on_start(&mut self, member: NodeId) {
        if let Some(damage) = self.members.get_mut(&member) {
            damage.precedes_start = true;
        }
    }

    /// Records that a member has recovered its whole history at its start.
    pub fn on_recovered(&mut self, member: NodeId) {
        if let Some(damage) = self.members.get_mut(&member) {
            damage.is_bypassed |= damage.precedes_start;
        }
    }

    /// Records that a member's scrubber has made the damaged files unnecessary.
    pub fn on_repaired(&mut self, member: NodeId) {
        if let Some(damage) = self.members.get_mut(&member) {
            damage.is_bypassed = true;
        }
    }

    /// Records a truncation of a member's log. It may remove the snapshot that has made a damaged file unnecessary.
    pub fn on_truncation(&mut self, member: NodeId) {
        if let Some(damage) = self.members.get_mut(&member) {
            damage.is_bypassed = false;
        }
    }
}

/// Returns the generation to which a file belongs. Only the first generation has no number in its directory's name.
fn generation_of(path: &Path) -> u64 {
    let mut names = path.iter().filter_map(|name| name.to_str());
    let number = names.find_map(|name| name.strip_prefix("history-")?.parse().ok());
    number.unwrap_or(0)
}
