//! The paths of a benchmark's znodes.
//!
//! Each znode has a number, and all have the same depth. The lowest hexadecimal digits of the number select the
//! directories just above it. The remaining levels are one chain at the top, like the common prefix of an application.

/// The most levels between the benchmark's parent and a znode, including that znode.
pub const DEPTH_MAX: u32 = 64;

/// The number of hexadecimal digits of a znode's number in its name.
pub(crate) const DIGITS: usize = 8;
const FAN_OUT: u32 = 16;
/// The most levels that branch. They make 65,536 directories.
const BRANCHING_LEVELS_MAX: u32 = 4;

/// The shape of the tree below a benchmark's parent znode.
#[derive(Clone, Debug)]
pub struct Tree {
    parent: String,
    /// The end of the chain, which is `parent` if there is none.
    root: String,
    branching_levels: u32,
    nodes: u32,
}

impl Tree {
    /// Describes `nodes` znodes that are `depth` levels below `parent`. Each directory gets at least two of them.
    pub fn new(parent: &str, nodes: u32, depth: u32) -> Tree {
        let directory_levels = depth.saturating_sub(1);
        let useful_levels = (nodes / 2).max(1).ilog(FAN_OUT).min(BRANCHING_LEVELS_MAX);
        let branching_levels = directory_levels.min(useful_levels);
        let chain = "/level".repeat((directory_levels - branching_levels) as usize);
        Tree {
            parent: parent.to_owned(),
            root: format!("{parent}{chain}"),
            branching_levels,
            nodes,
        }
    }

    /// Returns the znode below which the benchmark creates everything.
    pub fn parent(&self) -> &str {
        &self.parent
    }

    /// Returns the path of a znode.
    pub fn node(&self, number: u32) -> String {
        format!("{}/n{number:0DIGITS$x}", self.directory(number, self.branching_levels))
    }

    /// Returns the directories below the parent, level by level from the top.
    pub(crate) fn directories(&self) -> Vec<Vec<String>> {
        let mut levels = Vec::new();
        let mut path = self.root.as_str();
        while path.len() > self.parent.len() {
            levels.insert(0, vec![path.to_owned()]);
            (path, _) = path.rsplit_once('/').expect("the chain has a slash for each level");
        }
        for level in 1..=self.branching_levels {
            let numbers = 0..FAN_OUT.pow(level);
            levels.push(numbers.map(|number| self.directory(number, level)).collect());
        }
        levels
    }

    /// Returns the directory in which the levels start to branch.
    pub(crate) fn root(&self) -> &str {
        &self.root
    }

    /// Returns the number of levels between the [root](Tree::root) and a znode.
    pub(crate) fn branching_levels(&self) -> u32 {
        self.branching_levels
    }

    /// Returns the number of znodes that exist from the start.
    pub(crate) fn nodes(&self) -> u32 {
        self.nodes
    }

    fn directory(&self, number: u32, levels: u32) -> String {
        let mut path = self.root.clone();
        for level in 0..levels {
            path.push('/');
            path.push(char::from(hex_digit(number, level)));
        }
        path
    }
}

/// Returns a hexadecimal digit of `number`. The lowest has `position` 0.
pub(crate) fn hex_digit(number: u32, position: u32) -> u8 {
    b"0123456789abcdef"[(number >> (4 * position)) as usize & 0xf]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_znode_has_the_depth_and_an_existing_directory() {
        for (nodes, depth) in [(1, 1), (1, 5), (1_000, 1), (1_000, 2), (1_000, 3), (1_000, DEPTH_MAX)] {
            let tree = Tree::new("/p", nodes, depth);
            let levels = tree.directories();
            assert_eq!(levels.len() as u32, depth - 1);
            let lowest = levels.last().cloned().unwrap_or(vec!["/p".to_owned()]);
            for number in [0, nodes - 1, u32::MAX] {
                let path = tree.node(number);
                let (directory, _) = path.rsplit_once('/').unwrap();
                assert!(lowest.iter().any(|known| known == directory), "{path}");
            }
        }
        assert_eq!(Tree::new("/p", 1_000, 4).node(0x3ab), "/p/level/b/a/n000003ab");
    }
}
