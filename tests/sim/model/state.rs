//! The tree and the sessions after one transaction. Clones share their memory, so the state at every zxid can be kept.
//!
//! Invariant: the state computes all metadata itself. It takes only paths, data and ACLs from a transaction.

use proto::record::Stat;
use rpds::{RedBlackTreeMap, RedBlackTreeSet};

use super::acl::{self, Acl, AclEntry, Rights};
use super::limits::{self, Memory};
use super::request::{Mode, WatchKind};
use super::{CONFIG, Data, Path, Session, Zxid, join, split};

/// The state of the service.
#[derive(Clone, Debug)]
pub struct State {
    znodes: RedBlackTreeMap<Path, Znode>,
    sessions: RedBlackTreeMap<Session, OpenSession>,
    memory: Memory,
}

/// A znode.
#[derive(Clone, Debug)]
pub struct Znode {
    /// Its data.
    pub data: Data,
    /// Its ACL.
    pub acl: Acl,
    /// Its create mode.
    pub mode: Mode,
    /// Its metadata.
    pub stat: Stat,
    /// The names of its children.
    pub children: RedBlackTreeSet<Path>,
    /// The number of children that it has ever had, which is the next sequence number.
    pub created_children: i32,
    /// What it counts towards the data limit.
    bytes: u64,
}

/// A session that has been created and not closed.
#[derive(Clone, Debug)]
pub struct OpenSession {
    /// Its timeout.
    pub timeout_ms: i32,
    /// The paths of its ephemerals.
    pub ephemerals: RedBlackTreeSet<Path>,
}

/// One change to the tree.
#[derive(Clone, Debug, PartialEq)]
#[allow(missing_docs, reason = "the protocol defines them")]
pub enum Edit {
    Create {
        path: Path,
        data: Data,
        acl: Acl,
        mode: Mode,
    },
    Delete {
        path: Path,
    },
    SetData {
        path: Path,
        data: Data,
    },
    SetAcl {
        path: Path,
        acl: Acl,
    },
}

/// What all edits of a transaction have in common.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    /// Its zxid.
    pub zxid: Zxid,
    /// The leader's wall clock, in ms.
    pub time: i64,
    /// The session that it belongs to.
    pub session: Session,
}

/// The type of an event, numbered as on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "the protocol defines them")]
pub enum EventKind {
    Created = 1,
    Deleted = 2,
    DataChanged = 3,
    ChildrenChanged = 4,
}

/// An event that a transaction causes for the watches on a znode.
#[derive(Clone, Debug, PartialEq)]
pub struct Trigger {
    /// The transaction.
    pub zxid: Zxid,
    /// The type of the event.
    pub kind: EventKind,
    /// The znode.
    pub path: Path,
    /// The ACL that decides which connections are notified.
    pub acl: Acl,
    /// For the znode of a quota, the ACL of its target, which a connection must pass too.
    pub target_acl: Option<Acl>,
}

impl Trigger {
    /// Returns whether a connection with `rights` may be notified.
    pub fn is_visible(&self, rights: &Rights) -> bool {
        let allows = |acl| rights.allow(acl, acl::READ);
        allows(&self.acl) && self.target_acl.as_ref().is_none_or(allows)
    }
}

impl Default for State {
    /// Returns the state before the first transaction.
    fn default() -> State {
        let mut state = State {
            znodes: RedBlackTreeMap::new(),
            sessions: RedBlackTreeMap::new(),
            memory: Memory::default(),
        };
        let built_in: [(&str, &[&str]); 4] = [
            ("/", &["zookeeper"]),
            ("/zookeeper", &["config", "quota"]),
            (limits::QUOTA_ROOT, &[]),
            (CONFIG, &[]),
        ];

        for (path, children) in built_in {
            let acl = if path == CONFIG {
                Acl([AclEntry::anyone(acl::READ)].into())
            } else {
                Acl::open()
            };
            let mut znode = Znode::new(path, Data::of(b""), acl, Mode::Persistent, Stamp::default());
            znode.children = children.iter().copied().map(Path::from).collect();
            // As in ZooKeeper, no transaction has created the built-in children. A znode's `cversion` is twice its
            // number of creates minus its number of children, so it starts below zero here.
            znode.stat.num_children = children.len() as i32;
            znode.stat.cversion = -znode.stat.num_children;
            state.memory.resize(Mode::Persistent, 0, znode.bytes);
            state.znodes.insert_mut(path.into(), znode);
        }
        state
    }
}

impl State {
    /// Returns the znode at `path`.
    pub fn get(&self, path: &str) -> Option<&Znode> {
        self.znodes.get(path)
    }

    /// Returns all znodes, in the order of their paths.
    pub fn znodes(&self) -> impl Iterator<Item = (&Path, &Znode)> {
        self.znodes.iter()
    }

    /// Returns the paths at and below `root`, children first.
    pub fn subtree(&self, root: &str) -> Vec<Path> {
        let Some(znode) = self.get(root) else { return Vec::new() };
        let descendants = znode.children.iter().flat_map(|name| self.subtree(&join(root, name)));
        descendants.chain([root.into()]).collect()
    }

    /// Returns a session, if it is open.
    pub fn session(&self, session: Session) -> Option<&OpenSession> {
        self.sessions.get(&session)
    }

    /// Returns the open sessions, in order.
    pub fn sessions(&self) -> impl Iterator<Item = (&Session, &OpenSession)> {
        self.sessions.iter()
    }

    /// Returns what the znodes count towards the data limit.
    pub fn memory(&self) -> Memory {
        self.memory
    }

    /// Opens a session.
    pub fn open_session(&mut self, session: Session, timeout_ms: i32) {
        let ephemerals = match self.session(session) {
            Some(open) => open.ephemerals.clone(),
            None => RedBlackTreeSet::new(),
        };
        let open = OpenSession { timeout_ms, ephemerals };
        self.sessions.insert_mut(session, open);
    }

    /// Closes the session of `stamp` if it is open, and deletes its ephemerals.
    pub fn close_session(&mut self, stamp: Stamp, triggers: &mut Vec<Trigger>) {
        let Some(open) = self.session(stamp.session).cloned() else {
            return;
        };
        for path in &open.ephemerals {
            let delete = Edit::Delete { path: path.clone() };
            self.apply(&delete, stamp, triggers)
                .expect("an ephemeral has no children");
        }
        self.sessions.remove_mut(&stamp.session);
    }

    /// Applies one edit, and adds its events to `triggers`.
    ///
    /// # Errors
    /// If the edit is impossible in this state.
    pub fn apply(&mut self, edit: &Edit, stamp: Stamp, triggers: &mut Vec<Trigger>) -> Result<(), &'static str> {
        let path = edit.path();
        let (kind, acl) = match edit {
            Edit::Create { data, acl, mode, .. } => {
                let znode = Znode::new(path, data.clone(), acl.clone(), *mode, stamp);
                self.create(path, znode, stamp)?;
                (EventKind::Created, acl.clone())
            }
            Edit::Delete { .. } => (EventKind::Deleted, self.delete(path, stamp)?),
            Edit::SetData { data, .. } => (EventKind::DataChanged, self.set_data(path, data, stamp)?),
            // Setting an ACL causes no event, and does not change the usage of a quota.
            Edit::SetAcl { acl, .. } => return self.set_acl(path, acl),
        };

        triggers.push(Trigger {
            zxid: stamp.zxid,
            kind,
            path: path.clone(),
            acl,
            target_acl: limits::target_acl(self, path).cloned(),
        });
        if kind != EventKind::DataChanged {
            let (parent, _) = split(path);
            triggers.push(Trigger {
                zxid: stamp.zxid,
                kind: EventKind::ChildrenChanged,
                path: parent.into(),
                acl: self.znodes[parent].acl.clone(),
                target_acl: None,
            });
        }

        self.update_quota_usage(path);
        Ok(())
    }

    /// Rewrites the usage of the quota that a change at `path` affects, if there is one.
    fn update_quota_usage(&mut self, path: &str) {
        let Some((usage_path, usage)) = limits::usage_after_change(self, path) else {
            return;
        };
        let znode = self
            .znodes
            .get_mut(&usage_path)
            .expect("the usage is that of an existing znode");
        znode.stat.data_length = usage.bytes().len() as i32;
        znode.data = usage;
    }

    fn create(&mut self, path: &Path, znode: Znode, stamp: Stamp) -> Result<(), &'static str> {
        if self.znodes.contains_key(path) {
            return Err("the znode exists");
        }

        let (parent, name) = split(path);
        let parent = self.znodes.get_mut(parent).ok_or("the parent is missing")?;
        if parent.mode == Mode::Ephemeral {
            return Err("the parent is ephemeral");
        }
        parent.children.insert_mut(name.into());
        parent.created_children += 1;
        parent.on_children_changed(stamp);

        if znode.mode == Mode::Ephemeral {
            let owner = self
                .sessions
                .get_mut(&stamp.session)
                .ok_or("the ephemeral's session is not open")?;
            owner.ephemerals.insert_mut(path.clone());
        }

        self.memory.resize(znode.mode, 0, znode.bytes);
        self.znodes.insert_mut(path.clone(), znode);
        Ok(())
    }

    /// Deletes a znode, and returns its ACL.
    fn delete(&mut self, path: &str, stamp: Stamp) -> Result<Acl, &'static str> {
        let znode = self.get(path).ok_or("the znode is missing")?.clone();
        if !znode.children.is_empty() {
            return Err("the znode has children");
        }

        let (parent, name) = split(path);
        let parent = self.znodes.get_mut(parent).ok_or("the root has no parent")?;
        parent.children.remove_mut(name);
        parent.on_children_changed(stamp);
        let owner = znode.stat.ephemeral_owner as Session;
        if let Some(owner) = self.sessions.get_mut(&owner) {
            owner.ephemerals.remove_mut(path);
        }

        self.memory.resize(znode.mode, znode.bytes, 0);
        self.znodes.remove_mut(path);
        Ok(znode.acl)
    }

    fn set_acl(&mut self, path: &str, acl: &Acl) -> Result<(), &'static str> {
        let znode = self.znodes.get_mut(path).ok_or("the znode is missing")?;
        znode.acl = acl.clone();
        znode.stat.aversion += 1;
        Ok(())
    }

    /// Sets the data of a znode, and returns its ACL.
    fn set_data(&mut self, path: &str, data: &Data, stamp: Stamp) -> Result<Acl, &'static str> {
        let znode = self.znodes.get_mut(path).ok_or("the znode is missing")?;
        let bytes = limits::znode_bytes(path, data);
        self.memory.resize(znode.mode, znode.bytes, bytes);
        znode.bytes = bytes;

        znode.data = data.clone();
        znode.stat.data_length = data.bytes().len() as i32;
        znode.stat.version += 1;
        znode.stat.mzxid = stamp.zxid as i64;
        znode.stat.mtime = stamp.time;
        Ok(znode.acl.clone())
    }
}

impl Znode {
    fn new(path: &str, data: Data, acl: Acl, mode: Mode, stamp: Stamp) -> Znode {
        let zxid = stamp.zxid as i64;
        let owner = if mode == Mode::Ephemeral { stamp.session } else { 0 };
        let stat = Stat {
            czxid: zxid,
            mzxid: zxid,
            pzxid: zxid,
            ctime: stamp.time,
            mtime: stamp.time,
            ephemeral_owner: owner as i64,
            data_length: data.bytes().len() as i32,
            ..Stat::default()
        };
        let bytes = limits::znode_bytes(path, &data);
        Znode {
            data,
            acl,
            mode,
            stat,
            children: RedBlackTreeSet::new(),
            created_children: 0,
            bytes,
        }
    }

    fn on_children_changed(&mut self, stamp: Stamp) {
        self.stat.cversion += 1;
        self.stat.pzxid = stamp.zxid as i64;
        self.stat.num_children = self.children.size() as i32;
    }
}

impl Edit {
    /// Returns the znode that it changes.
    pub fn path(&self) -> &Path {
        match self {
            Edit::Create { path, .. }
            | Edit::Delete { path }
            | Edit::SetData { path, .. }
            | Edit::SetAcl { path, .. } => path,
        }
    }
}

impl EventKind {
    /// Converts from the number on the wire.
    pub fn from_wire(number: i32) -> Option<EventKind> {
        let all = [
            EventKind::Created,
            EventKind::Deleted,
            EventKind::DataChanged,
            EventKind::ChildrenChanged,
        ];
        all.into_iter().find(|kind| *kind as i32 == number)
    }

    /// Returns the one-shot watches that it fires and ends.
    pub fn one_shots(self) -> &'static [WatchKind] {
        match self {
            EventKind::Created | EventKind::DataChanged => &[WatchKind::Data, WatchKind::Exist],
            EventKind::Deleted => &[WatchKind::Data, WatchKind::Exist, WatchKind::Child],
            EventKind::ChildrenChanged => &[WatchKind::Child],
        }
    }
}
