//! Builds the paths of a recipe's znodes. A recipe may be at the root, and an invalid path stays invalid.

pub(crate) use client::path::validate;

/// Returns the path of `name` below `parent`. With an empty name, the result is invalid instead of being the root.
pub(crate) fn child(parent: &str, name: &str) -> String {
    client::path::join(parent, if name.is_empty() { "/" } else { name })
}

/// Replaces the empty path by the root, for the recipes with which existing programs use it that way.
pub(crate) fn or_root(path: &str) -> &str {
    if path.is_empty() { "/" } else { path }
}
