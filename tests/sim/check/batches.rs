//! Executes each batch on a model of the subtree, and compares the outcome with its reply and its transaction.
//!
//! The model starts from the history's state at one zxid. So a multiRead must be one snapshot, and a write must have its
//! whole effect in one transaction, even if its reply was lost. The model has no ACLs.

use std::collections::BTreeMap;

use tree::code::Code;

use super::history::History;
use super::nested::{Batch, Filter, Form, NESTED, Op, ancestry, parent};
use super::state::{Node, NodeStat, State};
use super::{Path, ROOT, Session, WriteId, Zxid};

/// The errors of a write that do not depend on the subtree. The last two report a full disk and the data limit.
const REJECTIONS: [Code; 4] = [Code::SessionExpired, Code::SessionMoved, Code::SystemError, Code::QuotaExceeded];

/// The result of one operation, or its error code.
pub type OpResult = Result<Returned, i32>;

/// What a successful operation returns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Returned {
    /// The created znode, or the children in ascending order.
    pub paths: Vec<Path>,
    /// The write that set the value.
    pub value: Option<WriteId>,
    /// The metadata, the owner or 0, and the number of children.
    pub stat: Option<(NodeStat, Session, usize)>,
}

/// The batches of all sessions.
#[derive(Debug, Default)]
pub struct Batches {
    sent: BTreeMap<WriteId, Batch>,
    replies: BTreeMap<WriteId, (Zxid, Vec<OpResult>)>,
}

impl Batches {
    /// Records that a client sent a batch.
    pub fn sent(&mut self, id: WriteId, batch: Batch) {
        self.sent.insert(id, batch);
    }

    /// Records the reply to a batch.
    pub fn answered(&mut self, id: WriteId, zxid: Zxid, results: Vec<OpResult>) {
        self.replies.insert(id, (zxid, results));
    }

    /// Checks all batches against the final history.
    ///
    /// # Errors
    /// If a transaction or a reply differs from the model's.
    pub fn finish(&self, history: &History, state: &State) -> Result<(), String> {
        let applied: BTreeMap<_, _> = history.writes().map(|(write, txn)| (write, txn.zxid)).collect();
        self.sent.iter().try_for_each(|(id, batch)| {
            let checked = self.check(*id, *batch, applied.get(id).copied(), state);
            checked.map_err(|error| format!("{error}, for {batch:x?} of {id:x?}"))
        })
    }

    fn check(&self, id: WriteId, batch: Batch, applied: Option<Zxid>, state: &State) -> Result<(), String> {
        let reply = self.replies.get(&id);
        let Some(zxid) = applied.or(reply.map(|(zxid, _)| *zxid)) else { return Ok(()) };
        let mut model = Model { nodes: nodes_at(state, zxid - Zxid::from(applied.is_some())), id, zxid };
        let expected = model.run(batch);
        if applied.is_some() && (expected.iter().any(Result::is_err) || model.nodes != nodes_at(state, zxid)) {
            let (found, nodes) = (nodes_at(state, zxid), model.nodes);
            return Err(format!(
                "effects: {zxid:#x} leaves {found:x?}, but the model has {nodes:x?} and {expected:x?}"
            ));
        }
        let Some((_, results)) = reply else { return Ok(()) };
        let is_rejected = REJECTIONS.iter().any(|code| results.contains(&Err(code.to_i32())));
        if *results == expected || (is_rejected && batch.is_write() && applied.is_none()) {
            return Ok(());
        }
        let at = results.iter().zip(&expected).take_while(|(found, expected)| found == expected).count();
        let (found, expected) = (results.get(at), expected.get(at));
        Err(format!("results: result {at} at {zxid:#x} is {found:x?}, but the history implies {expected:x?}"))
    }
}

fn nodes_at(state: &State, zxid: Zxid) -> BTreeMap<Path, Node> {
    NESTED.filter_map(|path| Some((path, state.node(path, zxid)?))).collect()
}

/// The subtree while the request `id` runs at `zxid`.
struct Model {
    nodes: BTreeMap<Path, Node>,
    id: WriteId,
    zxid: Zxid,
}

impl Model {
    fn run(&mut self, batch: Batch) -> Vec<OpResult> {
        let mut results: Vec<_> =
            batch.sent_ops().map(|(op, path)| self.execute(op, path).map_err(Code::to_i32)).collect();
        if let (Form::Multi, Some(failed)) = (batch.form, results.iter().position(Result::is_err)) {
            results[..failed].fill(Err(0));
            results[failed + 1..].fill(Err(Code::RuntimeInconsistency.to_i32()));
        }
        results
    }

    fn execute(&mut self, op: Op, path: Path) -> Result<Returned, Code> {
        let node = self.nodes.get(&path).copied();
        let has = |version| node.is_some_and(|node| version == -1 || version == node.stat.version);
        let mut returned = Returned::default();
        match (op, node) {
            (Op::Create { .. }, Some(_)) => return Err(Code::NodeExists),
            (Op::CreateIfNotExists { .. }, Some(_)) => returned.paths.push(path),
            (Op::Create { is_ephemeral } | Op::CreateIfNotExists { is_ephemeral }, None) => {
                self.create(path, is_ephemeral)?;
                returned.paths.push(path);
            }
            (Op::CheckNotExists { version }, _) if has(version) => return Err(Code::NodeExists),
            (Op::CheckNotExists { .. }, _) => {}
            (Op::RemoveRecursive { limit }, _) => self.remove(path, limit)?,
            (_, None) => return Err(Code::NoNode),
            (Op::Delete, _) => self.remove(path, 1)?,
            (Op::Check { version }, _) if !has(version) => return Err(Code::BadVersion),
            (Op::Check { .. } | Op::Exists, _) => {}
            (Op::Set, Some(node)) => {
                let stat = NodeStat { modified: self.zxid, version: node.stat.version + 1, ..node.stat };
                self.nodes.insert(path, Node { write: Some(self.id), stat, ..node });
            }
            (Op::Get, Some(node)) => returned.value = node.write,
            (Op::List | Op::ListWithStat, _) => returned.paths = self.children(path, Filter::All),
            (Op::FilteredList { filter, .. }, _) => returned.paths = self.children(path, filter),
        }
        if op.returns_stat() {
            let Node { stat, owner, .. } = self.nodes[&path];
            returned.stat = Some((stat, owner.unwrap_or(0), self.children(path, Filter::All).len()));
        }
        Ok(returned)
    }

    fn create(&mut self, path: Path, is_ephemeral: bool) -> Result<(), Code> {
        if parent(path) != ROOT && self.nodes.get(&parent(path)).ok_or(Code::NoNode)?.owner.is_some() {
            return Err(Code::NoChildrenForEphemerals);
        }
        let stat = NodeStat { path, created: self.zxid, modified: self.zxid, version: 0 };
        let owner = is_ephemeral.then_some(self.id.session);
        self.nodes.insert(path, Node { write: Some(self.id), owner, is_transient: false, stat });
        Ok(())
    }

    fn remove(&mut self, top: Path, limit: u32) -> Result<(), Code> {
        let is_removed = |path: Path| ancestry(path).any(|above| above == top);
        if self.nodes.keys().filter(|path| is_removed(**path)).count() > limit as usize {
            return Err(Code::NotEmpty);
        }
        self.nodes.retain(|path, _| !is_removed(*path));
        Ok(())
    }

    fn children(&self, of: Path, filter: Filter) -> Vec<Path> {
        let passes = |node: &Node| filter == Filter::All || node.owner.is_some() == (filter == Filter::Ephemeral);
        self.nodes.iter().filter(|(path, node)| parent(**path) == of && passes(node)).map(|(path, _)| *path).collect()
    }
}
