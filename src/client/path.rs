//! Operations on znode paths.

/// Returns the parent of `path`. For a child of the root, this is the empty string.
pub fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(parent, _)| parent)
}
