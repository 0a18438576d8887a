//! Finds the nodes whose paths start with a string, without building their paths.
//!
//! The prefix `/a/b` matches the children of `/a` whose names start with `b`, and their descendants. The directory is
//! looked up once, and each node is then tested by its links to its ancestors.

use crate::path;
use crate::store::hierarchy::Hierarchy;
use crate::znode::{NodeId, ROOT, Slab};

/// A prefix, resolved against a tree.
pub(crate) struct PathPrefix<'t> {
    slab: &'t Slab,
    /// The node at the part before the last slash.
    dir: NodeId,
    /// The part after the last slash.
    name_start: &'t [u8],
    /// The parent that was tested last. Most nodes have the same parent as the one before.
    last_parent: NodeId,
    last_parent_matches: bool,
}

impl<'t> PathPrefix<'t> {
    /// Resolves `prefix`. Returns `None` if it has no slash, or its directory does not exist.
    pub(crate) fn new(nodes: &'t Hierarchy, prefix: &'t str) -> Option<PathPrefix<'t>> {
        let (dir_path, name_start) = prefix.rsplit_once('/')?;
        if dir_path == path::ROOT {
            // No path starts with two slashes.
            return None;
        }
        Some(PathPrefix {
            slab: nodes.slab(),
            dir: nodes.find(dir_path)?,
            name_start: name_start.as_bytes(),
            last_parent: ROOT,
            last_parent_matches: false,
        })
    }

    /// Returns whether the path of `id`, which is not the root, starts with the prefix.
    pub(crate) fn matches(&mut self, id: NodeId) -> bool {
        let node = &self.slab[id];
        if node.parent == self.dir {
            return node.name_bytes().starts_with(self.name_start);
        }
        if node.parent != self.last_parent {
            self.last_parent = node.parent;
            self.last_parent_matches = self.matches_by_ancestors(node.parent);
        }
        self.last_parent_matches
    }

    fn matches_by_ancestors(&self, id: NodeId) -> bool {
        let in_dir = self.slab.lineage(id).find(|node| node.parent == self.dir);
        in_dir.is_some_and(|node| node.name_bytes().starts_with(self.name_start))
    }
}

#[cfg(test)]
mod tests {
    use alloc::borrow::ToOwned;
    use alloc::format;
    use alloc::string::String;
    use alloc::vec::Vec;

    use crate::fixture::{Server, create, create_with};
    use crate::request::mode;
    use crate::tests::effort;

    fn listed(server: &Server, prefix: Option<&str>) -> Vec<String> {
        let mut paths = Vec::new();
        let visit = |path: &str| paths.push(path.to_owned());
        server.tree.visit_ephemerals(server.session, prefix, visit);
        paths.sort();
        paths
    }

    #[test]
    fn a_prefix_is_compared_as_a_string() {
        let mut server = Server::new();
        server.create_all(&["/a", "/a/b", "/a/bc", "/ab", "/b", "/b/a"]);
        let owned = [
            "/a/b/e",
            "/a/b/f",
            "/a/bc/e",
            "/a/bd",
            "/a/\u{e9}",
            "/ab/b",
            "/b/a/b",
            "/e",
        ];
        for path in owned {
            server.ok(&create_with(path, mode::EPHEMERAL));
        }

        let mut prefixes = Vec::from([
            "a", "a/", "a/b", "//", "//a", "/a//", "/a//b", "/a/./", "/e/", "/ee", "/x/",
        ]);
        for path in owned {
            prefixes.extend((1..=path.len()).filter_map(|len| path.get(..len)));
        }
        for prefix in prefixes {
            let expected: Vec<&str> = owned.into_iter().filter(|path| path.starts_with(prefix)).collect();
            assert_eq!(listed(&server, Some(prefix)), expected, "{prefix}");
        }
    }

    #[test]
    fn a_prefix_that_java_trims_to_nothing_or_the_root_means_all() {
        let mut server = Server::new();
        server.ok(&create_with("/e", mode::EPHEMERAL));

        for all in [None, Some(""), Some(" \t"), Some("/"), Some("\u{1}/\u{1f}"), Some("/e")] {
            assert_eq!(listed(&server, all), ["/e"], "{all:?}");
        }
        for none in [Some("\u{a0}"), Some("/\u{3000}"), Some(" /e"), Some("/x")] {
            assert!(listed(&server, none).is_empty(), "{none:?}");
        }
    }

    /// Regression: the path of every ephemeral was built, and then compared with the prefix.
    #[test]
    fn an_ephemeral_that_does_not_match_is_visited_once() {
        const DEPTH: usize = 5;
        const OWNED: u64 = 1000;
        let mut server = Server::new();
        for depth in 1..=DEPTH {
            server.ok(&create(&"/d".repeat(depth)));
        }
        let dir = "/d".repeat(DEPTH);
        for number in 0..OWNED {
            server.ok(&create_with(&format!("{dir}/{number}"), mode::EPHEMERAL));
        }

        for (prefix, count) in [(format!("{dir}/999"), 1), ("/d/x".to_owned(), 0)] {
            let effort = effort::of(|| assert_eq!(listed(&server, Some(&prefix)).len(), count));
            assert!(effort.visited <= OWNED + 10 * DEPTH as u64, "{prefix}: {effort:?}");
        }
    }
}
