//! A naive model of the tree: ZooKeeper's rules, implemented on a map of paths.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::ops::{CreateOp, Op, SESSIONS};
use crate::acl::perms;
use crate::code::Code;
use crate::request::{ANY_VERSION, CreateKind, mode};
use crate::stat::StatPersisted;
use crate::tree::Tree;
use crate::{owner, path};

/// The bits of an owner that mark a TTL node.
const TTL_MARKER: i64 = 0xff << 56;

const BUILT_IN: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"];

/// A node of the model.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct ModelNode {
    pub(crate) data: Option<Vec<u8>>,
    is_locked: bool,
    stat: StatPersisted,
}

/// The nodes of the model, by path.
pub(crate) type ModelTree = BTreeMap<String, ModelNode>;

/// Copies the nodes of a real tree into the model's form.
pub(crate) fn model_of(tree: &Tree) -> ModelTree {
    let mut nodes = ModelTree::new();
    let mut stack = Vec::from([tree.get("/").unwrap()]);
    while let Some(node) = stack.pop() {
        let path = node.path();
        for name in node.children() {
            stack.push(tree.get(&child_path(&path, name)).unwrap());
        }

        let copy = ModelNode {
            data: node.data().map(|data| data.as_slice().to_vec()),
            is_locked: node.acl()[0].perms == perms::READ,
            stat: node.stat_persisted(),
        };
        nodes.insert(path, copy);
    }
    nodes
}

/// Joins a parent's path, which may be the root's, and a child's name.
pub(crate) fn child_path(parent: &str, name: &str) -> String {
    let prefix = if parent == "/" { "" } else { parent };
    format!("{prefix}/{name}")
}

/// Runs one transaction on the model's nodes.
pub(super) struct Model<'a> {
    pub(super) nodes: &'a mut ModelTree,
    pub(super) session: i64,
    pub(super) zxid: i64,
    pub(super) time: i64,
}

impl Model<'_> {
    /// Runs a request and returns its result codes: one, or one per operation of a multi.
    pub(super) fn step(&mut self, op: &Op) -> Vec<i32> {
        let result = match op {
            Op::Multi(ops) => return self.multi(ops),
            Op::Check { .. } => Err(Code::Unimplemented),
            op => self.run(op),
        };
        let code = result.err().unwrap_or(Code::Ok);
        Vec::from([code.to_i32()])
    }

    fn multi(&mut self, ops: &[Op]) -> Vec<i32> {
        let is_undecodable = |op: &Op| matches!(op, Op::Create(create) if !has_valid_mode(create));
        if ops.iter().any(is_undecodable) {
            return Vec::from([Code::MarshallingError.to_i32()]);
        }

        let before = self.nodes.clone();
        let mut codes = Vec::new();
        for op in ops {
            let result = match op {
                Op::Create(create) if create.flags == mode::CONTAINER => self.create(CreateKind::Container, create),
                op => self.run(op),
            };
            if let Err(code) = result {
                *self.nodes = before;
                codes.push(code.to_i32());
                break;
            }
            codes.push(Code::Ok.to_i32());
        }

        codes.resize(ops.len(), Code::RuntimeInconsistency.to_i32());
        codes
    }

    fn run(&mut self, op: &Op) -> Result<(), Code> {
        match op {
            Op::Create(create) => self.create(create.kind, create),
            Op::Delete { path, version } => self.delete(path, *version),
            Op::Set { path, data, version } => self.set_data(path, data.clone(), *version),
            Op::SetAcl {
                path,
                is_locked,
                version,
            } => self.set_acl(path, *is_locked, *version),
            Op::Check { path, version } => check_version(self.existing(path)?.stat.version, *version),
            Op::Reap { path } => self.reap(path),
            Op::CreateSession => Ok(()),
            Op::CloseSession => {
                self.close_session();
                Ok(())
            }
            Op::Multi(_) => unreachable!("multis are not nested"),
        }
    }

    /// Creates a node of `kind`, which inside a multi may differ from the requested one.
    fn create(&mut self, kind: CreateKind, create: &CreateOp) -> Result<(), Code> {
        if !has_valid_mode(create) {
            return Err(Code::BadArguments);
        }
        let parent_path = parent_of(&create.path)?;
        let parent = self.nodes.get(parent_path).ok_or(Code::NoNode)?;
        if parent.is_locked {
            return Err(Code::NoAuth);
        }

        let path = match create.flags {
            mode::SEQUENTIAL | mode::EPHEMERAL_SEQUENTIAL | mode::TTL_SEQUENTIAL => {
                format!("{}{:010}", create.path, parent.stat.cversion)
            }
            _ => create.path.clone(),
        };
        path::validate(&path).map_err(|_| Code::BadArguments)?;
        if self.nodes.contains_key(&path) {
            return Err(Code::NodeExists);
        }
        if SESSIONS.contains(&parent.stat.ephemeral_owner) {
            return Err(Code::NoChildrenForEphemerals);
        }

        let node = self.new_node(kind, create);
        self.nodes.insert(path, node);

        let parent_stat = &mut self.nodes.get_mut(parent_path).unwrap().stat;
        parent_stat.cversion += 1;
        parent_stat.pzxid = self.zxid;
        Ok(())
    }

    fn new_node(&self, kind: CreateKind, create: &CreateOp) -> ModelNode {
        let ephemeral_owner = match (kind, create.flags) {
            (CreateKind::Container, _) => owner::CONTAINER,
            (CreateKind::Ttl, _) => TTL_MARKER | create.ttl,
            (_, mode::EPHEMERAL | mode::EPHEMERAL_SEQUENTIAL) => self.session,
            _ => 0,
        };
        let stat = StatPersisted {
            czxid: self.zxid,
            mzxid: self.zxid,
            pzxid: self.zxid,
            ctime: self.time,
            mtime: self.time,
            ephemeral_owner,
            ..StatPersisted::default()
        };
        ModelNode {
            data: create.data.clone(),
            is_locked: create.is_locked,
            stat,
        }
    }

    fn set_data(&mut self, path: &str, data: Option<Vec<u8>>, version: i32) -> Result<(), Code> {
        let Model { zxid, time, .. } = *self;
        let node = self.writable(path)?;
        check_version(node.stat.version, version)?;

        node.data = data;
        node.stat.version += 1;
        node.stat.mzxid = zxid;
        node.stat.mtime = time;
        Ok(())
    }

    fn set_acl(&mut self, path: &str, is_locked: bool, version: i32) -> Result<(), Code> {
        let node = self.writable(path)?;
        check_version(node.stat.aversion, version)?;

        node.is_locked = is_locked;
        node.stat.aversion += 1;
        Ok(())
    }

    fn delete(&mut self, path: &str, version: i32) -> Result<(), Code> {
        let parent = self.nodes.get(deletable_parent(path)?).ok_or(Code::NoNode)?;
        if parent.is_locked {
            return Err(Code::NoAuth);
        }

        let node = self.nodes.get(path).ok_or(Code::NoNode)?;
        check_version(node.stat.version, version)?;
        if self.has_children(path) {
            return Err(Code::NotEmpty);
        }

        self.remove(path);
        Ok(())
    }

    fn reap(&mut self, path: &str) -> Result<(), Code> {
        deletable_parent(path)?;
        let node = self.nodes.get(path).ok_or(Code::NoNode)?;
        if self.has_children(path) {
            return Err(Code::NotEmpty);
        }
        if SESSIONS.contains(&node.stat.ephemeral_owner) {
            return Err(Code::BadVersion);
        }

        self.remove(path);
        Ok(())
    }

    fn close_session(&mut self) {
        let owned = self
            .nodes
            .iter()
            .filter(|(_, node)| node.stat.ephemeral_owner == self.session);
        let paths: Vec<String> = owned.map(|(path, _)| path.clone()).collect();
        for path in paths {
            self.remove(&path);
        }
    }

    /// Removes a node, and updates its parent's pzxid.
    fn remove(&mut self, path: &str) {
        self.nodes.remove(path);
        let parent = self.nodes.get_mut(parent_of(path).unwrap()).unwrap();
        parent.stat.pzxid = self.zxid;
    }

    fn has_children(&self, path: &str) -> bool {
        self.nodes
            .keys()
            .any(|other| other != "/" && parent_of(other) == Ok(path))
    }

    fn existing(&mut self, path: &str) -> Result<&mut ModelNode, Code> {
        path::validate(path).map_err(|_| Code::BadArguments)?;
        self.nodes.get_mut(path).ok_or(Code::NoNode)
    }

    fn writable(&mut self, path: &str) -> Result<&mut ModelNode, Code> {
        let node = self.existing(path)?;
        if node.is_locked {
            return Err(Code::NoAuth);
        }
        Ok(node)
    }
}

/// Returns whether the create mode is known, and has a TTL only if the opcode has one.
fn has_valid_mode(create: &CreateOp) -> bool {
    match create.flags {
        mode::PERSISTENT..=mode::CONTAINER => true,
        mode::TTL | mode::TTL_SEQUENTIAL => create.kind == CreateKind::Ttl,
        _ => false,
    }
}

fn check_version(current: i32, expected: i32) -> Result<(), Code> {
    if expected != ANY_VERSION && expected != current {
        return Err(Code::BadVersion);
    }
    Ok(())
}

fn parent_of(path: &str) -> Result<&str, Code> {
    match path.rfind('/') {
        Some(0) => Ok("/"),
        Some(slash) => Ok(&path[..slash]),
        None => Err(Code::BadArguments),
    }
}

fn deletable_parent(path: &str) -> Result<&str, Code> {
    if BUILT_IN.contains(&path) {
        return Err(Code::BadArguments);
    }
    parent_of(path)
}
