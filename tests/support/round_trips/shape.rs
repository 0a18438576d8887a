//! The shapes of trees on which commands are measured.

use std::collections::HashSet;

use crate::client::Session;
use crate::wire::{self, Reader, create_mode, opcode, record};

/// The partitions of each of Kafka's topics.
const PARTITIONS: usize = 10;
/// The most znodes that one transaction creates. With the paths of a chain of 2,000, it stays below 1 MiB.
const BATCH_LEN_MAX: usize = 200;

/// The shape and size of a tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Kafka's `T/partitions/P/state`, with ten partitions for each topic. 100 topics make 2,201 znodes.
    Kafka {
        /// The number of topics.
        topics: usize,
    },
    /// This many children of the root.
    Siblings(usize),
    /// This many znodes below the root, each the only child of the previous one.
    Chain(usize),
    /// This many children of the root. Most are leaves or start a chain of up to 6, and every 25th has 150 children.
    Uneven(usize),
}

/// The paths of a tree.
#[derive(Clone, Debug)]
pub struct Tree {
    paths: Vec<String>,
}

impl Shape {
    /// A wide, a deep and an uneven tree, and Kafka's.
    pub const ALL: [Shape; 4] = [
        Shape::Kafka { topics: 100 },
        Shape::Siblings(2_000),
        Shape::Chain(100),
        Shape::Uneven(200),
    ];

    /// Returns the tree at `root`, without creating it.
    pub fn at(self, root: &str) -> Tree {
        let mut tree = Tree {
            paths: vec![root.to_owned()],
        };
        match self {
            Shape::Kafka { topics } => {
                for topic in 0..topics {
                    tree.add_topic(format!("{root}/topic-{topic:05}"));
                }
            }
            Shape::Siblings(count) => tree.add_children(root, count),
            Shape::Chain(len) => tree.add_chain(root, len),
            Shape::Uneven(count) => {
                for index in 0..count {
                    let branch = format!("{root}/branch-{index:05}");
                    tree.paths.push(branch.clone());
                    match index % 25 {
                        12 => tree.add_children(&branch, 150),
                        _ => tree.add_chain(&branch, index % 7),
                    }
                }
            }
        }
        tree
    }

    /// Creates the tree at `root`, whose parent must exist. The data of every znode is `value`.
    pub fn create(self, session: &mut Session, root: &str) -> Tree {
        let tree = self.at(root);
        tree.create(session, b"value");
        tree
    }
}

impl Tree {
    /// Returns all paths in depth-first order, starting with the root's. Siblings are sorted.
    pub fn paths(&self) -> &[String] {
        &self.paths
    }

    /// Returns the number of znodes, including the root.
    pub fn znodes(&self) -> usize {
        self.paths.len()
    }

    /// Returns the number of znodes that have children.
    pub fn parents(&self) -> usize {
        let splits = self.paths[1..].iter().filter_map(|path| path.rsplit_once('/'));
        splits.map(|(parent, _)| parent).collect::<HashSet<_>>().len()
    }

    /// Returns the number of levels, including the root's.
    pub fn levels(&self) -> usize {
        let depth = |path: &String| path.matches('/').count();
        let deepest = self.paths.iter().map(depth).max().expect("a tree has a root");
        deepest - depth(&self.paths[0]) + 1
    }

    /// Creates the znodes, all with the same short `data`.
    ///
    /// # Panics
    /// If one of them cannot be created.
    pub fn create(&self, session: &mut Session, data: &[u8]) {
        for batch in self.paths.chunks(BATCH_LEN_MAX) {
            let create = |path: &String| (opcode::CREATE, record::create(path, data, create_mode::PERSISTENT));
            let results = session.call(opcode::MULTI, &wire::multi(batch.iter().map(create)));
            // In a failed multi, every result has the opcode of an error.
            let is_created = results.is_ok_and(|results| Reader::new(&results).int() == Some(opcode::CREATE));
            assert!(is_created, "cannot create the znodes from {} on", batch[0]);
        }
    }

    fn add_topic(&mut self, topic: String) {
        let partitions = format!("{topic}/partitions");
        self.paths.extend([topic, partitions.clone()]);
        for partition in 0..PARTITIONS {
            self.paths.push(format!("{partitions}/{partition}"));
            self.paths.push(format!("{partitions}/{partition}/state"));
        }
    }

    fn add_children(&mut self, parent: &str, count: usize) {
        let children = (0..count).map(|index| format!("{parent}/child-{index:06}"));
        self.paths.extend(children);
    }

    fn add_chain(&mut self, parent: &str, len: usize) {
        let chain = (1..=len).map(|depth| format!("{parent}{}", "/c".repeat(depth)));
        self.paths.extend(chain);
    }
}
