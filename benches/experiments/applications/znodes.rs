//! The znodes that exist before and after each load.

use std::collections::BTreeMap;

use support::wire::create_mode::PERSISTENT;

use super::script::{LEADER, Script, create, multi};

/// A multi ends once it has this many bytes. With the largest value, it still fits into `jute.maxbuffer`.
const MULTI_BYTES: usize = 128 << 10;
const MULTIS_IN_FLIGHT: usize = 4;

/// Paths with the lengths of their values. A parent sorts before its children.
#[derive(Default)]
pub(crate) struct Znodes(BTreeMap<String, usize>);

impl Znodes {
    /// Adds a znode with a value of `len` bytes, and its missing ancestors. Returns its path.
    pub(crate) fn add(&mut self, path: &str, len: usize) -> String {
        let (parent, _) = path.rsplit_once('/').expect("a path is absolute");
        if !parent.is_empty() && !self.0.contains_key(parent) {
            self.add(parent, 0);
        }
        self.0.insert(path.to_owned(), len);
        path.to_owned()
    }

    /// Adds `count` znodes whose paths are `prefix` and ten digits. Returns those paths.
    pub(crate) fn add_many(&mut self, prefix: &str, count: usize, len: usize) -> Vec<String> {
        (0..count)
            .map(|number| self.add(&format!("{prefix}{number:010}"), len))
            .collect()
    }

    /// Returns the script that creates them all.
    pub(crate) fn creation(&self) -> Script {
        let mut multis = Vec::new();
        let mut creates = Vec::new();
        let mut bytes = 0;
        for (path, &len) in &self.0 {
            if bytes >= MULTI_BYTES {
                multis.push(multi(creates.drain(..)));
                bytes = 0;
            }
            creates.push(create(path, len, PERSISTENT));
            bytes += path.len() + len;
        }
        multis.push(multi(creates));
        Script::at(LEADER).send(MULTIS_IN_FLIGHT, multis)
    }
}
