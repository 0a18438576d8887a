//! Validates and splits znode paths.
//!
//! Prep validates client paths, so the tree sees only canonical ones. A valid path starts with '/' and, unless it is
//! the root, does not end with '/'. It has no empty, "." or ".." component, and no character that ZooKeeper's
//! `PathUtils` rejects.
//!
//! Paths are not normalised. Clients handle chroots, and the frame size limits the length.

mod scan;

/// The root path.
pub const ROOT: &str = "/";
pub(crate) const QUOTA_ROOT: &str = "/zookeeper/quota";

/// The path is invalid. Clients receive BADARGUMENTS without further detail.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct InvalidPath;

/// The rule that an invalid path breaks, for messages to users.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BrokenRule {
    /// The path is empty or relative.
    #[error("it must start with a slash")]
    LeadingSlash,
    /// A component is empty, `.` or `..`.
    #[error("it must have no empty, . or .. components, and no slash at its end")]
    Component,
    /// The path has this character, which ZooKeeper rejects.
    #[error(
        "it contains U+{:04X}; control characters, private-use characters and those from U+FFF0 on, such as most \
         emoji, are not allowed",
        u32::from(*.0)
    )]
    Character(char),
}

/// Returns the rule that `path` breaks, or `None` if it is valid.
pub fn broken_rule(path: &str) -> Option<BrokenRule> {
    validate(path).err()?;
    if !path.starts_with('/') {
        return Some(BrokenRule::LeadingSlash);
    }
    let forbidden = path.chars().find(|&character| !is_allowed(character));
    Some(forbidden.map_or(BrokenRule::Component, BrokenRule::Character))
}

/// Checks `path` by ZooKeeper's rules.
///
/// # Errors
/// [`InvalidPath`] if any rule is broken.
pub fn validate(path: &str) -> Result<(), InvalidPath> {
    let Some(rest) = path.strip_prefix('/') else {
        return Err(InvalidPath);
    };
    if rest.is_empty() || scan::is_plain(path.as_bytes()) {
        return Ok(());
    }

    let mut component_start = 0;
    let bytes = rest.as_bytes();
    for (at, &byte) in bytes.iter().enumerate() {
        match byte {
            b'/' => {
                check_component(&bytes[component_start..at])?;
                component_start = at + 1;
            }
            0..=0x1f | 0x7f => return Err(InvalidPath),
            _ => {}
        }
    }
    check_component(&bytes[component_start..])?;

    if rest.is_ascii() || rest.chars().all(is_allowed) {
        Ok(())
    } else {
        Err(InvalidPath)
    }
}

fn check_component(component: &[u8]) -> Result<(), InvalidPath> {
    match component {
        b"" | b"." | b".." => Err(InvalidPath),
        _ => Ok(()),
    }
}

/// Returns whether ZooKeeper allows a character in a path. Java checks UTF-16 units, so every character above U+FFFF is
/// rejected as a surrogate.
fn is_allowed(character: char) -> bool {
    !matches!(character, '\u{0}'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..)
}

/// Splits a canonical non-root path into parent path and name: "/a/b" gives ("/a", "b"), and "/a" gives ("/", "a").
///
/// # Panics
/// If the path has no '/'.
#[inline]
pub fn split(path: &str) -> (&str, &str) {
    let slash = scan::last_slash(path.as_bytes()).expect("a canonical path has a slash");
    let parent = if slash == 0 { ROOT } else { &path[..slash] };
    (parent, &path[slash + 1..])
}

/// Returns the parent of a canonical non-root path.
///
/// # Panics
/// If the path has no '/'.
#[inline]
pub(crate) fn parent(path: &str) -> &str {
    split(path).0
}

/// Returns the parent of an unvalidated path, by ZooKeeper's rule for creates and deletes: everything before the last
/// '/', or the root if that is empty.
///
/// # Errors
/// [`InvalidPath`] if the path has no '/' or contains NUL.
pub fn parent_of_unchecked(path: &str) -> Result<&str, InvalidPath> {
    match scan::last_slash(path.as_bytes()) {
        Some(_) if scan::has_nul(path.as_bytes()) => Err(InvalidPath),
        Some(0) => Ok(ROOT),
        Some(slash) => Ok(&path[..slash]),
        None => Err(InvalidPath),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn valid_paths_pass() {
        for path in [
            "/",
            "/a",
            "/a/b",
            "/.a",
            "/a.",
            "/...",
            "/a/..b",
            "/a b",
            "/\u{e9}",
            "/\u{d7ff}",
            "/\u{f900}",
            "/\u{ffef}",
        ] {
            assert_eq!(validate(path), Ok(()), "{path:?}");
        }
    }

    #[test]
    fn the_broken_rule_is_identified() {
        assert_eq!(broken_rule("/a/\u{e9}"), None);
        assert_eq!(broken_rule("a"), Some(BrokenRule::LeadingSlash));
        assert_eq!(broken_rule("/a/"), Some(BrokenRule::Component));
        assert_eq!(broken_rule("/a\n"), Some(BrokenRule::Character('\n')));
    }

    #[test]
    fn invalid_paths_are_rejected() {
        for path in [
            "", "a", "a/b", "//", "/a/", "/a//b", "/.", "/..", "/a/./b", "/a/..", "/a\u{0}", "/\u{1f}", "/\u{7f}",
        ] {
            assert_eq!(validate(path), Err(InvalidPath), "{path:?}");
        }

        for path in [
            "/\u{9f}",
            "/\u{e000}",
            "/\u{f8ff}",
            "/\u{fff0}",
            "/\u{fffd}",
            "/\u{ffff}",
            "/\u{10000}",
            "/\u{1f600}",
        ] {
            assert_eq!(validate(path), Err(InvalidPath), "{path:?}");
        }
    }

    #[test]
    fn the_parent_path_ends_at_the_last_slash() {
        assert_eq!(split("/a"), ("/", "a"));
        assert_eq!(split("/a/b"), ("/a", "b"));
        assert_eq!(parent_of_unchecked("/a/"), Ok("/a"));
        assert_eq!(parent_of_unchecked("/"), Ok("/"));
        assert_eq!(parent_of_unchecked("a"), Err(InvalidPath));
        assert_eq!(parent_of_unchecked("/a\0/b"), Err(InvalidPath));
    }
}
