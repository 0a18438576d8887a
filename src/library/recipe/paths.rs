//! Builds the paths of a recipe's znodes. A recipe may be at the root, and an invalid path stays invalid.

pub(crate) use client::path::validate;

/// The path of a subtree's root, relative to that root.
pub(crate) const SUBTREE_ROOT: &str = "";

/// Returns the path of `name` below `parent`. An empty name gives a path with a double slash, which fails validation. A
/// plain join of `/` and an empty name would address the root instead.
pub(crate) fn child(parent: &str, name: &str) -> String {
    client::path::join(parent, if name.is_empty() { "/" } else { name })
}

/// Replaces the empty path by the root. Existing programs pass it to some recipes with that meaning.
pub(crate) fn or_root(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}

/// Returns the form in which a subtree stores a caller's relative path: `db/url` for `/db/url` and `db/url/`.
pub(crate) fn without_outer_slashes(below: &str) -> &str {
    below.trim_matches('/')
}

/// Converts a path that is relative to `root`, whose own relative path is empty.
pub(crate) fn absolute(root: &str, below: &str) -> String {
    if below.is_empty() {
        root.to_owned()
    } else {
        child(root, below)
    }
}

/// Makes the path of a znode in the subtree at `root` relative to that root.
pub(crate) fn relative<'p>(root: &str, path: &'p str) -> &'p str {
    path.strip_prefix(root).unwrap_or_default().trim_start_matches('/')
}
