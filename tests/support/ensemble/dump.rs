//! Reads a member's complete state as clients see it, and compares members.
//!
//! `Dump::of` walks the tree through a dedicated session, and `difference` describes how two dumps differ.
//! `Ensemble::check_equal` compares all members of an idle ensemble.
//!
//! The comparison covers every path, its data, its ACL, every field of its Stat, and the member's index of ephemeral
//! znodes. The timestamps of `/zookeeper/config` are ignored, because each Java member writes that znode itself at
//! startup.

use std::collections::{BTreeMap, BTreeSet};

use super::Ensemble;
use crate::client::{Received, Session};
use crate::four_letter;
use crate::wire::{Reader, Stat, code, opcode, record};

/// The maximum number of lines in a reported difference.
const LINES_MAX: usize = 40;
/// The number of znodes that are requested at once. On a busy machine, each round trip to a JVM takes several time
/// slices.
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
        let mut unvisited = vec!["/".to_owned()];
        while !unvisited.is_empty() {
            let batch_start = unvisited.len().saturating_sub(NODES_IN_FLIGHT_MAX);
            let batch = unvisited.split_off(batch_start);
            let reads: Vec<NodeRead> = batch.into_iter().map(|path| NodeRead::send(session, path)).collect();

            for read in reads {
                let (node, children) = read.receive(session)?;
                let parent = if read.path == "/" { "" } else { read.path.as_str() };
                unvisited.extend(children.iter().map(|name| format!("{parent}/{name}")));
                dump.nodes.insert(read.path, node);
            }
        }
        Ok(dump)
    }

    /// Returns the ephemeral znodes grouped by the owner in their Stat. Containers and TTL znodes are excluded.
    pub fn owned(&self) -> BTreeMap<i64, BTreeSet<String>> {
        let mut owned = BTreeMap::<i64, BTreeSet<String>>::new();
        for (path, node) in &self.nodes {
            let owner = node.stat.ephemeral_owner;
            if is_session_id(owner) {
                owned.entry(owner).or_default().insert(path.clone());
            }
        }
        owned
    }

    /// Describes how `self` differs from `other`, one line per difference. Returns `None` if they are equal.
    pub fn difference(&self, other: &Self) -> Option<String> {
        let mut lines = self.node_differences(other);
        lines.extend(self.ephemeral_differences(other));

        let count = lines.len();
        if count == 0 {
            return None;
        }
        if count > LINES_MAX {
            lines.truncate(LINES_MAX);
            lines.push(format!("... {count} lines in total"));
        }
        Some(lines.join("\n"))
    }

    /// Returns one line for each znode that differs, or that only one dump has.
    fn node_differences(&self, other: &Self) -> Vec<String> {
        let mut lines = Vec::new();
        let paths: BTreeSet<&String> = self.nodes.keys().chain(other.nodes.keys()).collect();
        for path in paths {
            match (self.nodes.get(path), other.nodes.get(path)) {
                (Some(left), Some(right)) => {
                    let fields = left.differing_fields(right, path);
                    if !fields.is_empty() {
                        lines.push(format!("{path}:{fields}"));
                    }
                }
                (Some(left), None) => lines.push(format!("{path}: only on the left, czxid {:#x}", left.stat.czxid)),
                (None, Some(right)) => lines.push(format!("{path}: only on the right, czxid {:#x}", right.stat.czxid)),
                (None, None) => unreachable!("the path is from one of the dumps"),
            }
        }
        lines
    }

    /// Returns one line for each session whose ephemeral znodes differ.
    fn ephemeral_differences(&self, other: &Self) -> Vec<String> {
        let mut lines = Vec::new();
        let owners: BTreeSet<&i64> = self.ephemerals.keys().chain(other.ephemerals.keys()).collect();
        for owner in owners {
            let left = self.ephemerals.get(owner);
            let right = other.ephemerals.get(owner);
            if left != right {
                lines.push(format!("ephemerals of {owner:#x}: {left:?} / {right:?}"));
            }
        }
        lines
    }
}

impl Node {
    /// Describes each field that differs from `other`. The text is empty if none does.
    fn differing_fields(&self, other: &Self, path: &str) -> String {
        let mut text = String::new();
        for ((name, left), (_, right)) in self.compared_fields(path).into_iter().zip(other.compared_fields(path)) {
            if left != right {
                text.push_str(&format!(" {name} {left} / {right};"));
            }
        }
        text
    }

    /// Returns the name and the value of each field on which the members must agree.
    fn compared_fields(&self, path: &str) -> Vec<(&'static str, String)> {
        let data = match &self.data {
            Some(data) => format!("{:?}", String::from_utf8_lossy(data)),
            None => "null".to_owned(),
        };
        let stat = &self.stat;
        let mut fields = vec![
            ("data", data),
            ("acl", format!("{:?}", self.acl)),
            ("version", stat.version.to_string()),
            ("cversion", stat.cversion.to_string()),
            ("aversion", stat.aversion.to_string()),
            ("length", stat.data_length.to_string()),
            ("children", stat.num_children.to_string()),
            ("czxid", format!("{:#x}", stat.czxid)),
            ("mzxid", format!("{:#x}", stat.mzxid)),
            ("pzxid", format!("{:#x}", stat.pzxid)),
            ("owner", format!("{:#x}", stat.ephemeral_owner)),
        ];
        if path != CONFIG {
            fields.push(("ctime", stat.ctime.to_string()));
            fields.push(("mtime", stat.mtime.to_string()));
        }
        fields
    }
}

/// The three requests that read one znode, while they are in flight.
struct NodeRead {
    path: String,
    data_xid: i32,
    acl_xid: i32,
    children_xid: i32,
}

impl NodeRead {
    fn send(session: &mut Session, path: String) -> Self {
        let without_watch = record::read(&path, false);
        let data_xid = session.send(opcode::GET_DATA, &without_watch);
        let acl_xid = session.send(opcode::GET_ACL, &record::path(&path));
        let children_xid = session.send(opcode::GET_CHILDREN, &without_watch);
        Self {
            path,
            data_xid,
            acl_xid,
            children_xid,
        }
    }

    /// Reads the three replies. Returns the znode and the names of its children.
    fn receive(&self, session: &mut Session) -> Result<(Node, Vec<String>), Received> {
        let body = self.receive_body(session, self.data_xid)?;
        let mut reader = Reader::new(&body);
        let data = reader.buffer().expect("a buffer").map(<[u8]>::to_vec);
        let stat = Stat::read(&mut reader).expect("a Stat");

        let body = self.receive_body(session, self.acl_xid)?;
        let read_entry = |reader: &mut Reader<'_>| Some((reader.int()?, reader.string()?, reader.string()?));
        let acl = Reader::new(&body)
            .vector(read_entry)
            .flatten()
            .expect("a vector of ACL entries");

        let body = self.receive_body(session, self.children_xid)?;
        let children = Reader::new(&body)
            .vector(Reader::string)
            .flatten()
            .expect("a vector of names");

        Ok((Node { data, acl, stat }, children))
    }

    fn receive_body(&self, session: &mut Session, xid: i32) -> Result<Vec<u8>, Received> {
        let reply = session.receive_reply()?;
        assert_eq!(reply.xid, xid, "a read of {}", self.path);
        assert_eq!(reply.err, code::OK, "a read of {}", self.path);
        Ok(reply.body)
    }
}

/// Returns whether the `ephemeralOwner` of a Stat names a session. The field also marks containers and TTL znodes.
fn is_session_id(owner: i64) -> bool {
    let is_container = owner == i64::MIN;
    let has_ttl = owner.to_be_bytes()[0] == 0xff;
    owner != 0 && !is_container && !has_ttl
}

/// Parses each session's ephemeral paths from the output of `dump`: a `0x<session>:` line followed by indented paths.
fn ephemerals(dump: &str) -> BTreeMap<i64, BTreeSet<String>> {
    let mut found = BTreeMap::<i64, BTreeSet<String>>::new();
    let mut session = None;
    let lines = dump
        .lines()
        .skip_while(|line| !line.starts_with("Sessions with Ephemerals"))
        .take_while(|line| !line.starts_with("Connections"));
    for line in lines {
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
            let report = four_letter::ask(ensemble.address(index), "dump").ok()?;
            dump.ephemerals = ephemerals(&report);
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
            if let Some(lines) = first.difference(&self.dump(index)) {
                let first_kind = self.member(0).kind();
                let kind = self.member(index).kind();
                panic!(
                    "member 0 ({first_kind}) / member {index} ({kind}):\n{lines}\n{}",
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

    /// Returns a dump with only `/a`, which is an ephemeral znode of session 7.
    fn dump(version: i32) -> Dump {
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
        let node = Node {
            data: Some(b"x".to_vec()),
            acl: Vec::new(),
            stat,
        };
        Dump {
            nodes: [("/a".to_owned(), node)].into(),
            ..Dump::default()
        }
    }

    #[test]
    fn a_difference_names_path_and_field() {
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

        let owned = BTreeMap::from([(7, BTreeSet::from(["/a".to_owned()]))]);
        assert_eq!(dump(0).owned(), owned);
    }
}
