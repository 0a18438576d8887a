//! Decides which requests a walk sends for a znode.
//!
//! A znode is read in at most two rounds. The stat from the first one tells whether it has children to list, and how
//! much memory its data needs.

use proto::record::Stat;

/// What to fetch for each znode, in addition to the names of its children.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalkDetail {
    /// Nothing else.
    Names,
    /// The stat and the kind.
    Stat,
    /// The stat, the kind and the data. The stat is read first, so it is never newer than anything else.
    Data,
    /// Like `Data`, and the ACL.
    All,
    /// The data with its own stat, for a caller that keeps the whole subtree in memory. The walk does not bound its own
    /// memory, and so saves a request for each znode. Each list of children is read in one piece.
    Contents,
}

/// One request about a znode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Read {
    Stat,
    Data,
    Acl,
    Children,
}

/// The settings of a walk.
pub(super) struct Plan {
    /// The path of the walk's root. Empty for the whole tree.
    root: String,
    pub detail: WalkDetail,
    /// Whether reads of data and children set watches.
    pub watches: bool,
    /// How many children of each znode are visited.
    pub children_max: usize,
    /// The depth of the lowest znodes that are visited. The root has depth 0.
    pub depth_max: usize,
}

impl Plan {
    /// Creates the plan for a whole subtree, without watches.
    pub(super) fn new(root: &str, detail: WalkDetail) -> Plan {
        Plan {
            root: root.trim_end_matches('/').to_owned(),
            detail,
            watches: false,
            children_max: usize::MAX,
            depth_max: usize::MAX,
        }
    }

    /// Converts a path that is relative to the walk's root.
    pub(super) fn absolute(&self, relative: &str) -> String {
        let path = [self.root.as_str(), relative].concat();
        if path.is_empty() { "/".to_owned() } else { path }
    }

    /// Returns whether the walk limits the memory that it uses.
    pub(super) fn bounds_memory(&self) -> bool {
        self.detail != WalkDetail::Contents
    }

    /// Returns the requests of the first round for a znode at `depth`.
    pub(super) fn first_reads(&self, depth: usize) -> &'static [Read] {
        // A root usually has children, and an empty list needs a watch too.
        let lists_at_once = depth < self.depth_max && (depth == 0 || self.watches);
        match self.detail {
            WalkDetail::Names => &[Read::Children],
            WalkDetail::Stat | WalkDetail::Data | WalkDetail::All => &[Read::Stat],
            WalkDetail::Contents if lists_at_once => &[Read::Data, Read::Children],
            WalkDetail::Contents => &[Read::Data],
        }
    }

    /// Returns the requests of the second round for a znode at `depth`.
    pub(super) fn second_reads(&self, depth: usize, stat: &Stat) -> &'static [Read] {
        let is_listed = self.first_reads(depth).contains(&Read::Children);
        let needs_list = !is_listed && depth < self.depth_max && (stat.num_children > 0 || self.watches);
        match self.detail {
            WalkDetail::All if needs_list => &[Read::Data, Read::Acl, Read::Children],
            WalkDetail::All => &[Read::Data, Read::Acl],
            WalkDetail::Data if needs_list => &[Read::Data, Read::Children],
            WalkDetail::Data => &[Read::Data],
            _ if needs_list => &[Read::Children],
            _ => &[],
        }
    }
}
