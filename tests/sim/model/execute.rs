//! Predicts the results of a request, and the edits of a write. Errors have the precedence that ZooKeeper gives them.

use support::wire::code::{
    BAD_ARGUMENTS, BAD_VERSION, EPHEMERAL_ON_LOCAL_SESSION, NO_AUTH, NO_CHILDREN_FOR_EPHEMERALS, NO_NODE, NODE_EXISTS,
    NOT_EMPTY, OK, QUOTA_EXCEEDED, RUNTIME_INCONSISTENCY,
};

use super::acl::{self, Acl, Rights};
use super::limits::{self, Limits, Usage};
use super::request::{ANY_VERSION, Action, Create, ListForm, Mode, Op, OpResult, Output, Request};
use super::state::{Edit, Stamp, State, Znode};
use super::{CONFIG, Data, Path, Session, join, split};

/// A placeholder in a prediction, for an operation that may report either `NOT_EMPTY` or `NO_AUTH`. It is not an error
/// code of the protocol.
const NOT_EMPTY_OR_NO_AUTH: i32 = i32::MIN;

/// The sender of a request, and the limits that apply to it.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// Its session.
    pub session: Session,
    /// The rights of its connection when it sent the request.
    pub rights: &'a Rights,
    /// The server's limits.
    pub limits: &'a Limits,
}

/// What a write does.
#[derive(Debug)]
pub struct Prediction {
    /// The results in its reply.
    pub results: Vec<OpResult>,
    /// The edits of its transaction, or `None` if it fails.
    pub edits: Option<Vec<Edit>>,
    /// The state afterwards.
    pub state: State,
}

impl Prediction {
    /// Predicts that the operation at `index` of `op_count` fails with `code`. In a failed multi, every operation has
    /// an error code: those before the failed one have `OK`, and those after it `RUNTIME_INCONSISTENCY`.
    fn failure(op_count: usize, index: usize, code: i32, before: &State) -> Prediction {
        let mut results = vec![Err(OK); index];
        results.push(Err(code));
        results.resize(op_count, Err(RUNTIME_INCONSISTENCY));
        Prediction {
            results,
            edits: None,
            state: before.clone(),
        }
    }
}

impl Caller<'_> {
    /// Predicts the results of a read. The results of operations on watches depend on the connection instead of the
    /// state, so this function predicts success for them.
    pub fn read(self, request: &Request, state: &State) -> Vec<OpResult> {
        match request {
            Request::One(op) => vec![self.read_one(op, state)],
            Request::MultiRead(ops) => {
                let results: Vec<OpResult> = ops.iter().map(|op| self.read_one(op, state)).collect();
                if self.exceeds_read_limits(&results) {
                    vec![Err(BAD_ARGUMENTS)]
                } else {
                    results
                }
            }
            Request::WhoAmI => {
                let users = self.rights.users.iter();
                let mut names: Vec<Path> = users.map(|user| user.name().into()).collect();
                names.sort_unstable();
                let output = Output {
                    names,
                    ..Output::default()
                };
                vec![Ok(output)]
            }
            _ => vec![Ok(Output::default())],
        }
    }

    /// Predicts a write to znodes that follows the state `before`.
    ///
    /// `applied` is the state that the leader had applied when it prepared the write. The leader takes the limits of
    /// quotas, and the number of a session's ephemerals, from that state.
    pub fn write(self, request: &Request, before: &State, applied: &State, stamp: Stamp) -> Prediction {
        let ops = match request {
            Request::One(op) => std::slice::from_ref(op),
            Request::Multi(ops) => ops,
            other => unreachable!("{other:?} changes no znode"),
        };

        let is_batched = ops.len() > 1;
        let mut write = Write {
            caller: self,
            state: before.clone(),
            before,
            applied,
            stamp,
            is_batched,
            edits: Vec::new(),
            operation: 0,
            growing: Vec::new(),
        };

        let mut results = Vec::new();
        for op in ops {
            write.operation = results.len();
            match write.execute(op) {
                Ok(output) => results.push(Ok(output)),
                Err(code) => return Prediction::failure(ops.len(), results.len(), code, before),
            }
        }
        if let Some(index) = write.exceeding_operation() {
            return Prediction::failure(ops.len(), index, QUOTA_EXCEEDED, before);
        }
        Prediction {
            results,
            edits: Some(write.edits),
            state: write.state,
        }
    }

    fn read_one(self, op: &Op, state: &State) -> OpResult {
        let Op { path, action, .. } = op;
        let readable = || self.permitted(state, path, acl::READ);
        let mut output = Output::default();
        match action {
            Action::Exists { .. } => output.stat = Some(readable()?.stat),
            Action::GetData { .. } => {
                let znode = readable()?;
                output.data = Some(znode.data.clone());
                output.stat = Some(znode.stat);
            }
            Action::GetChildren { form, .. } => {
                let znode = readable()?;
                output.names = self.list_children(state, path, znode, *form)?;
                if *form != ListForm::Names {
                    output.stat = Some(znode.stat);
                }
            }
            Action::GetAcl => {
                let znode = self.permitted(state, path, acl::READ | acl::ADMIN)?;
                let sees_digests = self.rights.allow(&znode.acl, acl::ADMIN);
                let acl = if sees_digests {
                    znode.acl.clone()
                } else {
                    znode.acl.masked()
                };
                output.acl = Some(acl);
                output.stat = Some(znode.stat);
            }
            Action::CountDescendants => {
                readable()?;
                output.count = Some(state.subtree(path).len() as i32 - 1);
            }
            Action::GetEphemerals => {
                if let Some(session) = state.session(self.session) {
                    let has_prefix = |ephemeral: &&Path| ephemeral.starts_with(&**path);
                    output.names = session.ephemerals.iter().filter(has_prefix).cloned().collect();
                }
            }
            Action::Sync => output.path = Some(path.clone()),
            Action::AddWatch { .. } => output.count = Some(OK),
            Action::CheckWatches(_) | Action::RemoveWatches(_) => {}
            other => unreachable!("{other:?} is a write"),
        }
        Ok(output)
    }

    /// Returns the children of `znode` that a list has. A filter by mode needs the permission to read each child.
    fn list_children(self, state: &State, path: &str, znode: &Znode, form: ListForm) -> Result<Vec<Path>, i32> {
        let lists_ephemerals = match form {
            ListForm::Names | ListForm::WithStat | ListForm::All => {
                return Ok(znode.children.iter().cloned().collect());
            }
            ListForm::Persistent => false,
            ListForm::Ephemeral => true,
        };

        let mut names = Vec::new();
        for name in &znode.children {
            let child = self.permitted(state, &join(path, name), acl::READ)?;
            let is_ephemeral = child.mode == Mode::Ephemeral;
            if is_ephemeral == lists_ephemerals {
                names.push(name.clone());
            }
        }
        Ok(names)
    }

    fn exceeds_read_limits(self, results: &[OpResult]) -> bool {
        let len = |output: &Output| {
            let names_len: usize = output.names.iter().map(|name| name.len()).sum();
            names_len + output.data.as_ref().map_or(0, |data| data.bytes().len())
        };
        let bytes: usize = results.iter().flatten().map(len).sum();
        let exceeds = |used: usize, limit: Option<u64>| limit.is_some_and(|limit| used as u64 > limit);
        exceeds(results.len(), self.limits.multi_reads) || exceeds(bytes, self.limits.multi_read_bytes)
    }

    /// Returns a znode on which the caller has one of the `wanted` permissions.
    fn permitted<'s>(self, state: &'s State, path: &str, wanted: i32) -> Result<&'s Znode, i32> {
        let znode = state.get(path).ok_or(NO_NODE)?;
        self.check_quota_target(state, path)?;
        if self.rights.allow(&znode.acl, wanted) {
            Ok(znode)
        } else {
            Err(NO_AUTH)
        }
    }

    /// Checks that the caller may read the target, if `path` belongs to a quota.
    fn check_quota_target(self, state: &State, path: &str) -> Result<(), i32> {
        let is_allowed = limits::target_acl(state, path).is_none_or(|target| self.rights.allow(target, acl::READ));
        if is_allowed { Ok(()) } else { Err(NO_AUTH) }
    }
}

/// A write whose operations are being executed.
struct Write<'a> {
    caller: Caller<'a>,
    state: State,
    before: &'a State,
    applied: &'a State,
    stamp: Stamp,
    /// Whether it has several operations.
    is_batched: bool,
    edits: Vec<Edit>,
    /// The position of the current operation.
    operation: usize,
    /// The operations that have added a znode or bytes, each with its path.
    growing: Vec<(usize, Path)>,
}

impl Write<'_> {
    fn execute(&mut self, op: &Op) -> OpResult {
        let Op { path, action, .. } = op;
        match action {
            Action::Create(create) => return self.create(path, create),
            Action::CreateIfNotExists(create) => return self.create_if_not_exists(path, create),
            Action::SetData { data, version } => return self.set_data(path, data, *version),
            Action::SetAcl { acl, version } => return self.set_acl(path, acl, *version),
            Action::Delete { version } => self.delete(path, *version)?,
            Action::RemoveRecursive { limit } => self.remove_recursive(path, *limit)?,
            Action::Check { version } => self.check(path, *version)?,
            Action::CheckNotExists { version } => self.check_not_exists(path, *version)?,
            other => unreachable!("{other:?} is a read"),
        }
        Ok(Output::default())
    }

    fn create(&mut self, path: &Path, create: &Create) -> OpResult {
        let acl = create.acl.to_stored(self.caller.rights)?;
        let (parent_path, _) = split(path);
        let parent = self.permitted(parent_path, acl::CREATE)?;
        let path = if create.is_sequential {
            format!("{path}{:010}", parent.created_children).into()
        } else {
            path.clone()
        };

        check_path(&path)?;
        self.caller.check_quota_target(&self.state, &path)?;
        if self.state.get(&path).is_some() {
            return Err(NODE_EXISTS);
        }
        if parent.mode == Mode::Ephemeral {
            return Err(NO_CHILDREN_FOR_EPHEMERALS);
        }
        let is_ephemeral = create.mode == Mode::Ephemeral;
        if is_ephemeral && self.is_at_ephemeral_limit() {
            return Err(QUOTA_EXCEEDED);
        }
        let added = Usage {
            count: 1,
            bytes: create.data.bytes().len() as i64,
        };
        self.check_quota(&path, added)?;
        if is_ephemeral && self.state.session(self.caller.session).is_none() {
            return Err(EPHEMERAL_ON_LOCAL_SESSION);
        }

        let output = self.edit_with_stat(Edit::Create {
            path: path.clone(),
            data: create.data.clone(),
            acl,
            mode: create.mode,
        });
        let stat = if create.returns_stat { output.stat } else { None };
        Ok(Output {
            path: Some(path),
            stat,
            ..Output::default()
        })
    }

    fn create_if_not_exists(&mut self, path: &Path, create: &Create) -> OpResult {
        match self.create(path, create) {
            Ok(_) | Err(NODE_EXISTS) => {}
            // In a multi with several operations, this operation succeeds on an existing znode even if the client lacks
            // the permission to create that znode.
            Err(NO_AUTH) if self.is_batched && self.state.get(path).is_some() => {}
            Err(code) => return Err(code),
        }
        Ok(Output {
            path: Some(path.clone()),
            ..Output::default()
        })
    }

    fn set_data(&mut self, path: &Path, data: &Data, version: i32) -> OpResult {
        check_path(path)?;
        let stat = self.permitted(path, acl::WRITE)?.stat;
        let added = Usage {
            count: 0,
            bytes: data.bytes().len() as i64 - i64::from(stat.data_length),
        };
        self.check_quota(path, added)?;
        check_version(stat.version, version)?;

        let edit = Edit::SetData {
            path: path.clone(),
            data: data.clone(),
        };
        Ok(self.edit_with_stat(edit))
    }

    fn set_acl(&mut self, path: &Path, acl: &Acl, version: i32) -> OpResult {
        check_path(path)?;
        let acl = acl.to_stored(self.caller.rights)?;
        let znode = self.permitted(path, acl::ADMIN)?;
        check_version(znode.stat.aversion, version)?;

        let edit = Edit::SetAcl {
            path: path.clone(),
            acl,
        };
        Ok(self.edit_with_stat(edit))
    }

    fn delete(&mut self, path: &Path, version: i32) -> Result<(), i32> {
        check_deletable(path)?;
        let (parent, _) = split(path);
        self.permitted(parent, acl::DELETE)?;
        let znode = self.state.get(path).ok_or(NO_NODE)?;
        self.caller.check_quota_target(&self.state, path)?;
        check_version(znode.stat.version, version)?;
        if !znode.children.is_empty() {
            return Err(NOT_EMPTY);
        }

        self.edit(Edit::Delete { path: path.clone() });
        Ok(())
    }

    /// Deletes the subtree at `root`, unless it has more than `limit` znodes.
    ///
    /// If a subtree is both too large and protected, the order of the server's visits decides which error it reports.
    /// [`is_equivalent`] accepts both.
    fn remove_recursive(&mut self, root: &Path, limit: u32) -> Result<(), i32> {
        check_deletable(root)?;
        check_path(root)?;
        let paths = self.state.subtree(root);
        if paths.is_empty() {
            return Ok(());
        }

        let (parent, _) = split(root);
        self.permitted(parent, acl::DELETE)?;
        let is_too_large = paths.len() > limit as usize;
        let is_protected = paths.iter().any(|path| self.permitted(path, acl::DELETE).is_err());
        match (is_too_large, is_protected) {
            (true, true) => return Err(NOT_EMPTY_OR_NO_AUTH),
            (true, false) => return Err(NOT_EMPTY),
            (false, true) => return Err(NO_AUTH),
            (false, false) => {}
        }

        for path in paths {
            self.edit(Edit::Delete { path });
        }
        Ok(())
    }

    fn check(&self, path: &str, version: i32) -> Result<(), i32> {
        check_path(path)?;
        let znode = self.permitted(path, acl::READ)?;
        check_version(znode.stat.version, version)
    }

    fn check_not_exists(&self, path: &str, version: i32) -> Result<(), i32> {
        match self.check(path, version) {
            Ok(()) => Err(NODE_EXISTS),
            Err(NO_NODE | BAD_VERSION) => Ok(()),
            Err(code) => Err(code),
        }
    }

    fn is_at_ephemeral_limit(&self) -> bool {
        let session = self.applied.session(self.caller.session);
        let owned = session.map_or(0, |session| session.ephemerals.size());
        self.caller.limits.ephemerals.is_some_and(|max| owned as u64 >= max)
    }

    fn check_quota(&mut self, path: &str, added: Usage) -> Result<(), i32> {
        if !self.caller.limits.enforces_quota {
            return Ok(());
        }
        if limits::exceeds_quota(self.before, self.applied, path, added) {
            return Err(QUOTA_EXCEEDED);
        }
        if added.count > 0 || added.bytes > 0 {
            self.growing.push((self.operation, path.into()));
        }
        Ok(())
    }

    /// Returns the last operation that adds to a quota which the whole write exceeds.
    fn exceeding_operation(&self) -> Option<usize> {
        let is_exceeded = |path: &str| {
            let added = limits::growth(self.before, &self.state, self.applied, path);
            limits::exceeds_quota(self.before, self.applied, path, added)
        };
        let (operation, _) = self.growing.iter().rfind(|(_, path)| is_exceeded(path))?;
        Some(*operation)
    }

    fn permitted(&self, path: &str, wanted: i32) -> Result<&Znode, i32> {
        self.caller.permitted(&self.state, path, wanted)
    }

    fn edit(&mut self, edit: Edit) {
        self.state
            .apply(&edit, self.stamp, &mut Vec::new())
            .expect("the edit has passed all checks");
        self.edits.push(edit);
    }

    fn edit_with_stat(&mut self, edit: Edit) -> Output {
        let path = edit.path().clone();
        self.edit(edit);
        Output {
            stat: self.state.get(&path).map(|znode| znode.stat),
            ..Output::default()
        }
    }
}

/// Returns whether a result is the `predicted` one.
pub fn is_equivalent(found: &OpResult, predicted: &OpResult) -> bool {
    match (found, predicted) {
        (Err(NOT_EMPTY | NO_AUTH), Err(NOT_EMPTY_OR_NO_AUTH)) => true,
        _ => found == predicted,
    }
}

/// Returns whether two lists of edits have the same effect. The order of consecutive deletes is not specified.
pub fn have_same_effect(left: &[Edit], right: &[Edit]) -> bool {
    fn normalize(edits: &[Edit]) -> Vec<&Edit> {
        let mut edits: Vec<&Edit> = edits.iter().collect();
        let is_delete = |edit: &Edit| matches!(edit, Edit::Delete { .. });
        for run in edits.chunk_by_mut(|edit, next| is_delete(edit) && is_delete(next)) {
            run.sort_unstable_by_key(|edit| edit.path());
        }
        edits
    }

    left == right || normalize(left) == normalize(right)
}

fn check_version(current: i32, expected: i32) -> Result<(), i32> {
    if expected == ANY_VERSION || expected == current {
        Ok(())
    } else {
        Err(BAD_VERSION)
    }
}

/// Rejects a trailing slash, which is the only flaw that the paths of simulated clients have.
fn check_path(path: &str) -> Result<(), i32> {
    if path.len() > 1 && path.ends_with('/') {
        return Err(BAD_ARGUMENTS);
    }
    Ok(())
}

/// Rejects the built-in znodes.
fn check_deletable(path: &str) -> Result<(), i32> {
    if ["/", "/zookeeper", limits::QUOTA_ROOT, CONFIG].contains(&path) {
        return Err(BAD_ARGUMENTS);
    }
    Ok(())
}
