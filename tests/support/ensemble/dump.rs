//! Reads a member's complete state as clients see it, and compares members.
//!
//! `Dump::of` walks the tree through a dedicated session, and `difference` describes how two dumps differ.
//! `Ensemble::check_equal` compares all members of an idle ensemble.
//!
//! The comparison covers every path, its data, its ACL, every field of its Stat, and the member's index of ephemeral
//! znodes. The timestamps of `/zookeeper/config` are ignored, because each Java member writes that znode itself at
//! startup.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use super::Ensemble;
use crate::client::{Received, Session};
use crate::four_letter;
use crate::wire::{Reader, Stat, Writer, opcode};

/// The maximum number of lines in a reported difference.
const LINES_MAX: usize = 40;
/// The number of znodes that are requested at once. On a busy machine, each round trip to a JVM takes several time slices.
const NODES_IN_FLIGHT_MAX: usize = 64;
/// Each member writes this node from its own configuration.
const CONFIG: &str = "/zookeeper/config";

/// One znode.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The data, or `None` for null.
    pub data: Option<Vec<u8>>,
    /// The ACL entries in order, as permissions, scheme and id.
    pub acl: Vec<(i32, String, String)>,
    /// All eleven fields.
    pub stat: Stat,
}

/// A whole tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Dump {
    /// The znodes by path.
    pub nodes: BTreeMap<String, Node>,
    /// The paths of each session's ephemeral znodes, according to the member's own index.
    pub ephemerals: BTreeMap<i64, BTreeSet<String>>,
}

impl Dump {
    /// Reads the whole tree through `session`, which must have read access to everything. The dump includes all writes
    /// acknowledged before the session was created, because creating a session is itself a transaction.
    ///
    /// # Errors
    /// If the connection closes or a read times out.
    ///
    /// # Panics
    /// If znodes are deleted during the walk.
    pub fn of(session: &mut Session) -> Result<Self, Received> {
        let mut dump = Self::default();
        let mut left = vec!["/".to_owned()];
        while !left.is_empty() {
            let paths = left.split_off(left.len().saturating_sub(NODES_IN_FLIGHT_MAX));
            let mut request = |path: &String| {
                let without_watch = Writer::new().string(path).byte(0).done();
                let alone = Writer::new().string(path).done();
                let reads = [
                    (opcode::GET_DATA, &without_watch),
                    (opcode::GET_ACL, &alone),
                    (opcode::GET_CHILDREN, &without_watch),
                ];
                reads.map(|(op, body)| session.send(op, body))
            };
            let xids: Vec<[i32; 3]> = paths.iter().map(&mut request).collect();
            for (path, xids) in paths.into_iter().zip(xids) {
                let (node, names) = Node::receive(session, &path, xids)?;
                let prefix = if path == "/" { "" } else { path.as_str() };
                left.extend(names.iter().map(|name| format!("{prefix}/{name}")));
                dump.nodes.insert(path, node);
            }
        }
        Ok(dump)
    }

    /// Returns the ephemeral znodes grouped by the owner in their Stat. Containers and TTL znodes are excluded.
    pub fn owned(&self) -> BTreeMap<i64, BTreeSet<String>> {
        let mut owned = BTreeMap::<i64, BTreeSet<String>>::new();
        for (path, node) in &self.nodes {
            // A TTL znode's owner has 0xff as its top byte, and a container's has only the sign bit set.
            let owner = node.stat.ephemeral_owner;
            if owner != 0 && owner != i64::MIN && (owner >> 56) != -1 {
                owned.entry(owner).or_default().insert(path.clone());
            }
        }
        owned
    }

    /// Describes how `self` differs from `other`, one line per difference. Returns `None` if they are equal.
    pub fn difference(&self, other: &Self) -> Option<String> {
        let mut lines = Vec::new();
        let paths: BTreeSet<&String> = self.nodes.keys().chain(other.nodes.keys()).collect();
        for path in paths {
            match (self.nodes.get(path), other.nodes.get(path)) {
                (Some(left), Some(right)) => lines.extend(left.difference(right, path)),
                (Some(left), None) => lines.push(format!("{path}: only on the left, czxid {:#x}", left.stat.czxid)),
                (None, right) => {
                    let czxid = right.map_or(0, |node| node.stat.czxid);
                    lines.push(format!("{path}: only on the right, czxid {czxid:#x}"));
                }
            }
        }
        let owners: BTreeSet<&i64> = self.ephemerals.keys().chain(other.ephemerals.keys()).collect();
        for owner in owners {
            let left = self.ephemerals.get(owner);
            let right = other.ephemerals.get(owner);
            if left != right {
                lines.push(format!("ephemerals of {owner:#x}: {left:?} / {right:?}"));
            }
        }
        let count = lines.len();
        if count > LINES_MAX {
            lines.truncate(LINES_MAX);
            lines.push(format!("... {count} lines in total"));
        }
        (count > 0).then(|| lines.join("\n"))
    }
}

impl Node {
    /// Reads the replies to `getData`, `getACL` and `getChildren`. Returns the znode and the names of its children.
    fn receive(session: &mut Session, path: &str, xids: [i32; 3]) -> Result<(Self, Vec<String>), Received> {
        let mut next = |xid| -> Result<Vec<u8>, Received> {
            let reply = session.receive_reply()?;
            assert_eq!((reply.xid, reply.err), (xid, 0), "a read of {path}");
            Ok(reply.body)
        };
        let found = next(xids[0])?;
        let acl = next(xids[1])?;
        let names = next(xids[2])?;
        let mut found = Reader::new(&found);
        let data = found.buffer().expect("a buffer").map(<[u8]>::to_vec);
        let stat = Stat::read(&mut found).expect("a Stat");
        let entry = |reader: &mut Reader<'_>| Some((reader.int()?, reader.string()?, reader.string()?));
        let acl = Reader::new(&acl)
            .vector(entry)
            .flatten()
            .expect("a vector of ACL entries");
        let names = Reader::new(&names)
            .vector(Reader::string)
            .flatten()
            .expect("a vector of names");
        Ok((Self { data, acl, stat }, names))
    }

    fn difference(&self, other: &Self, path: &str) -> Option<String> {
        let mut line = format!("{path}:");
        let empty = line.len();
        let mut note = |what: &str, left: String, right: String| {
            if left != right {
                write!(line, " {what} {left} / {right};").expect("writing to a String cannot fail");
            }
        };
        let a = self.stat;
        let b = other.stat;
        let text = |data: &Option<Vec<u8>>| {
            data.as_ref().map_or_else(
                || "null".to_owned(),
                |data| format!("{:?}", String::from_utf8_lossy(data)),
            )
        };
        note("data", text(&self.data), text(&other.data));
        note("acl", format!("{:?}", self.acl), format!("{:?}", other.acl));
        note("version", a.version.to_string(), b.version.to_string());
        note("cversion", a.cversion.to_string(), b.cversion.to_string());
        note("aversion", a.aversion.to_string(), b.aversion.to_string());
        note("length", a.data_length.to_string(), b.data_length.to_string());
        note("children", a.num_children.to_string(), b.num_children.to_string());
        for (what, left, right) in [
            ("czxid", a.czxid, b.czxid),
            ("mzxid", a.mzxid, b.mzxid),
            ("pzxid", a.pzxid, b.pzxid),
            ("owner", a.ephemeral_owner, b.ephemeral_owner),
        ] {
            note(what, format!("{left:#x}"), format!("{right:#x}"));
        }
        if path != CONFIG {
            note("ctime", a.ctime.to_string(), b.ctime.to_string());
            note("mtime", a.mtime.to_string(), b.mtime.to_string());
        }
        (line.len() > empty).then_some(line)
    }
}

/// Parses each session's ephemeral paths from the output of `dump`: a `0x<session>:` line followed by indented paths.
fn ephemerals(dump: &str) -> BTreeMap<i64, BTreeSet<String>> {
    let mut found = BTreeMap::<i64, BTreeSet<String>>::new();
    let mut session = None;
    let lines = dump
        .lines()
        .skip_while(|line| !line.starts_with("Sessions with Ephemerals"));
    for line in lines.take_while(|line| !line.starts_with("Connections")) {
        if let Some(hex) = line.strip_prefix("0x") {
            session = u64::from_str_radix(hex.trim_end_matches(':'), 16)
                .ok()
                .map(u64::cast_signed);
        } else if let (Some(session), Some(path)) = (session, line.strip_prefix('\t')) {
            found.entry(session).or_default().insert(path.to_owned());
        }
    }
    found
}

impl Ensemble {
    /// Reads a member's complete state. Starts over if the connection closes, as it may when the leader changes.
    ///
    /// # Panics
    /// On timeout.
    pub fn dump(&self, index: usize) -> Dump {
        self.wait_for("dump", |ensemble| {
            let mut session = ensemble.session(index);
            let mut dump = Dump::of(&mut session).ok()?;
            dump.ephemerals = ephemerals(&four_letter::ask(ensemble.address(index), "dump").ok()?);
            session.try_call(opcode::CLOSE_SESSION, &[]).ok()?;
            Some(dump)
        })
    }

    /// Checks that all members have the same state, and returns it. All members must be serving and idle.
    ///
    /// # Panics
    /// If two members differ, if a member's ephemeral index disagrees with its Stats, or if a Java member has logged a
    /// digest mismatch.
    pub fn check_equal(&self) -> Dump {
        let first = self.dump(0);
        assert_eq!(
            first.ephemerals,
            first.owned(),
            "member 0: the ephemeral index disagrees with the znodes"
        );
        for index in 1..self.size() {
            let kinds = [0, index].map(|index| self.member(index).kind().to_string());
            if let Some(lines) = first.difference(&self.dump(index)) {
                panic!(
                    "member 0 ({}) / member {index} ({}):\n{lines}\n{}",
                    kinds[0],
                    kinds[1],
                    self.logs()
                );
            }
        }
        self.check_digests();
        first
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(version: i32) -> Node {
        let stat = Stat {
            czxid: 1,
            mzxid: 2,
            ctime: 3,
            mtime: 4,
            version,
            cversion: 0,
            aversion: 0,
            ephemeral_owner: 7,
            data_length: 1,
            num_children: 0,
            pzxid: 1,
        };
        Node {
            data: Some(b"x".to_vec()),
            acl: Vec::new(),
            stat,
        }
    }

    #[test]
    fn a_difference_names_path_and_field() {
        let dump = |version| Dump {
            nodes: [("/a".to_owned(), node(version))].into(),
            ..Dump::default()
        };
        assert_eq!(dump(1).difference(&dump(1)), None);
        assert_eq!(dump(1).difference(&dump(2)).as_deref(), Some("/a: version 1 / 2;"));
        let missing = dump(1).difference(&Dump::default());
        assert_eq!(missing.as_deref(), Some("/a: only on the left, czxid 0x1"));
    }

    #[test]
    fn dump_output_is_parsed() {
        let text = "SessionTracker dump:\nGlobal Sessions(1):\n0x7\t30000ms\nephemeral nodes dump:\n\
                    Sessions with Ephemerals (1):\n0x7:\n\t/a\n\t/b\nConnections dump:\n0x8:\n\tx\n";
        let expected = BTreeMap::from([(7, BTreeSet::from(["/a".to_owned(), "/b".to_owned()]))]);
        assert_eq!(ephemerals(text), expected);
        let dump = Dump {
            nodes: [("/a".to_owned(), node(0))].into(),
            ..Dump::default()
        };
        assert_eq!(dump.owned(), BTreeMap::from([(7, BTreeSet::from(["/a".to_owned()]))]));
    }
}
