//! The built-in nodes, which every tree has from its start and which cannot be deleted.

use crate::path;

/// The parent of the other built-in nodes, except for the root.
pub(crate) const ZOOKEEPER: &str = "/zookeeper";

/// The path of the node that holds the ensemble's configuration.
pub const CONFIG: &str = "/zookeeper/config";

/// The fixed data version of the configuration node. The configuration's own version is part of its text.
pub(crate) const CONFIG_VERSION: i32 = -1;

const PATHS: [&str; 4] = [path::ROOT, ZOOKEEPER, path::QUOTA_ROOT, CONFIG];

/// Returns whether `path` is the path of a built-in node.
pub(crate) fn is_built_in(path: &str) -> bool {
    PATHS.contains(&path)
}
