//! Chooses random requests: every operation, with right and wrong versions, paths and ACLs.
//!
//! Invariant: all data but the empty and the null one is unique, so that a transaction tells which request has caused it.

use std::collections::BTreeMap;

use proto::record::Stat;
use support::random::Random;
use support::wire::code::{NO_NODE, NODE_EXISTS};

use super::workload::{Focus, Workload};
use crate::ensemble::Setup;
use crate::model::acl::{self, Acl, AclEntry, User};
use crate::model::limits::{QUOTA_LIMITS, QUOTA_ROOT, QUOTA_USAGE, quota_path};
use crate::model::request::{
    ANY_VERSION, Action, Create, Dialect, ListForm, Mode, Op, OpResult, Output, Request, WatchSelector,
};
use crate::model::{Data, Path, ancestry, join, split};

/// The root of the nested znodes.
pub const NESTED: &str = "/t";
/// One of its children.
pub const BRANCH: &str = "/t/a";
/// The root of the znodes that may have a quota.
const LIMITED: &str = "/q";
/// The names of the znodes below those.
const NAMES: [&str; 2] = ["a", "b"];

/// The kinds of requests in their order, each with its default frequency.
pub const KINDS: [(Kind, u32); 17] = [
    (Kind::Create, 14),
    (Kind::CreateWithAncestors, 6),
    (Kind::CreateSequential, 4),
    (Kind::SetData, 22),
    (Kind::SetAcl, 4),
    (Kind::Delete, 10),
    (Kind::Multi, 8),
    (Kind::Replace, 3),
    (Kind::Quota, 2),
    (Kind::Read, 20),
    (Kind::List, 6),
    (Kind::Inspect, 5),
    (Kind::MultiRead, 4),
    (Kind::ChangeWatches, 5),
    (Kind::Sync, 6),
    (Kind::Ping, 5),
    (Kind::Close, 1),
];

/// The most operations in a multi.
const OPS_MAX: usize = 4;
/// The number of reads in a multiRead that a server answers in one slice of the normal size.
const SLICE_READS: usize = 256;
/// The maximum length of a small value and of a large one. A request has at most two large values, which just fit.
const DATA_LEN_MAX: (usize, usize) = (200, 5_000);

/// A kind of request.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the names say it")]
pub enum Kind {
    Create,
    CreateWithAncestors,
    CreateSequential,
    SetData,
    SetAcl,
    Delete,
    Multi,
    /// Deletes a znode and creates it again. That is often an ephemeral of this session.
    Replace,
    /// Sets, changes or removes a quota.
    Quota,
    Read,
    List,
    /// Reads anything but data and children.
    Inspect,
    MultiRead,
    /// Adds a persistent watch, or checks or removes watches.
    ChangeWatches,
    Sync,
    Ping,
    Close,
}

/// Chooses the requests of one client process.
pub struct Requests {
    workload: Workload,
    random: Random,
    /// The extensions of the current connection.
    pub dialect: Dialect,
    /// The number of reads after which a multiRead takes another turn.
    slice_reads: usize,
    /// Whether sliced work is slow. The longest multiReads would then take seconds.
    has_slow_work: bool,
    writes_large_values: bool,
    /// How many more values of the current request may be large.
    large_values_left: usize,
    /// The znodes that the client believes to exist, each with the last stat that it has seen.
    stats: BTreeMap<Path, Stat>,
    last_ephemeral: Option<Path>,
    last_path: Option<Path>,
}

/// Whole requests.
impl Requests {
    /// Creates the chooser of a new process.
    pub fn new(setup: &Setup, mut random: Random) -> Requests {
        Requests {
            workload: setup.workload.clone(),
            dialect: Dialect::ZooKeeper,
            slice_reads: (SLICE_READS >> setup.deployment.limits.slice_halvings).max(2),
            has_slow_work: setup.has_slow_work,
            writes_large_values: random.chance(setup.workload.large_writer_percent),
            large_values_left: 0,
            stats: BTreeMap::new(),
            last_ephemeral: None,
            last_path: None,
            random,
        }
    }

    /// Remembers which znodes exist and their versions, so that most requests can succeed.
    pub fn on_result(&mut self, Op { path, action }: &Op, result: &OpResult) {
        match (action, result) {
            (Action::Delete { .. } | Action::RemoveRecursive { .. }, Ok(_)) | (_, Err(NO_NODE)) => {
                _ = self.stats.remove(path)
            }
            _ if &**path == "/" || path.starts_with("/zookeeper") || path.starts_with("/keeper") => {}
            (
                Action::Create(create),
                Ok(Output {
                    path: Some(created), ..
                }),
            ) => {
                self.stats.insert(created.clone(), Stat::default());
                if create.mode == Mode::Ephemeral {
                    self.last_ephemeral = Some(created.clone());
                }
            }
            (_, Ok(Output { stat: Some(stat), .. })) => _ = self.stats.insert(path.clone(), *stat),
            (Action::Create(_), Err(NODE_EXISTS)) => _ = self.stats.entry(path.clone()).or_default(),
            _ => {}
        }
    }

    /// Chooses a request of any kind.
    pub fn choose(&mut self) -> Request {
        let (kind, _) = KINDS[self.random.weighted(&self.workload.request_weights)];
        self.choose_of(kind)
    }

    /// Chooses a request of one kind.
    pub fn choose_of(&mut self, kind: Kind) -> Request {
        self.large_values_left = if self.writes_large_values { 2 } else { 0 };
        let path = match self.nearby_path() {
            Some(path) => path,
            None if matches!(kind, Kind::Create | Kind::CreateWithAncestors) => self.any_path(),
            None => self.path(),
        };
        self.last_path = Some(path.clone());
        let watch = self.random.chance(self.workload.watch_percent);
        Request::One(match kind {
            Kind::Create => self.create(&path),
            Kind::CreateWithAncestors => return self.create_with_ancestors(&path),
            Kind::CreateSequential => self.create_sequential(),
            Kind::SetData => self.set_data(&path),
            Kind::SetAcl => self.set_acl(&path),
            Kind::Delete => self.delete(&path),
            Kind::Multi => return self.multi(&path),
            Kind::Replace => return self.replace(&path),
            Kind::Quota => return self.quota(),
            Kind::Read if self.random.chance(30) => Op::new(&path, Action::Exists { watch }),
            Kind::Read => Op::new(&path, Action::GetData { watch }),
            Kind::List => Op::new(
                self.or_root(&path),
                Action::GetChildren {
                    watch,
                    form: self.list_form(),
                },
            ),
            Kind::Inspect => return self.inspect(&path),
            Kind::MultiRead => return self.multi_read(),
            Kind::ChangeWatches => self.change_watches(&path),
            Kind::Ping => return Request::Ping,
            Kind::Close if self.random.chance(60) => return Request::Close,
            Kind::Sync | Kind::Close => Op::new("/", Action::Sync),
        })
    }

    /// Creates a znode and its ancestors, as ClickHouse does. Without its extensions, some ancestors are assumed to exist.
    fn create_with_ancestors(&mut self, path: &str) -> Request {
        let mut paths: Vec<&str> = ancestry(path).filter(|path| *path != "/").collect();
        if self.dialect != Dialect::All {
            paths.truncate(1 + self.random.below(paths.len()));
        }
        let create = |path: &str| {
            let create = self.new_znode(path);
            Op::new(path, self.as_extension(create, 100))
        };
        Request::Multi(paths.into_iter().rev().map(create).collect())
    }

    /// Operations on the same znode are frequent, because they depend on each other.
    fn multi(&mut self, first: &Path) -> Request {
        let count = 1 + self.random.below(OPS_MAX);
        let choose_op = |_| {
            let kind = self.random.weighted(&[3, 6, 3, 2, 1]);
            let path = match kind {
                _ if self.random.chance(40) => first.clone(),
                0 => self.any_path(),
                _ => self.path(),
            };
            let checks_absence = self.dialect == Dialect::All && self.random.chance(50);
            match kind {
                0 => self.create(&path),
                1 => self.set_data(&path),
                2 => self.delete(&path),
                3 if checks_absence => Op::new(
                    &path,
                    Action::CheckNotExists {
                        version: self.version(&path),
                    },
                ),
                3 => Op::new(
                    &path,
                    Action::Check {
                        version: self.version(&path),
                    },
                ),
                _ => self.create_sequential(),
            }
        };
        Request::Multi((0..count).map(choose_op).collect())
    }

    fn replace(&mut self, any: &Path) -> Request {
        let path = self.last_ephemeral.take().unwrap_or_else(|| any.clone());
        Request::Multi(vec![
            Op::new(&path, Action::Delete { version: ANY_VERSION }),
            self.create(&path),
        ])
    }

    /// Does what `setquota`, `delquota` and `listquota` do.
    fn quota(&mut self) -> Request {
        let bytes = self.random.pick(&[-1, 300, 1000, 6000]);
        let count = self.random.pick(&[-1, 2, 3, 5]);
        // A soft quota only causes a warning.
        let soft = self.random.pick(&[-1, 1]);
        let limits = format!("count={soft},bytes={soft}=;byteHardLimit={bytes};countHardLimit={count}");
        let paths = [
            format!("{QUOTA_ROOT}{LIMITED}").into(),
            quota_path(LIMITED, QUOTA_LIMITS),
            quota_path(LIMITED, QUOTA_USAGE),
        ];
        let create = |(path, text): (Path, &str)| {
            let data = Data::of(text.as_bytes());
            let create = Create {
                mode: Mode::Persistent,
                is_sequential: false,
                returns_stat: false,
                data,
                acl: Acl::open(),
            };
            Op {
                path,
                action: Action::Create(create),
            }
        };
        let delete = |path| Op {
            path,
            action: Action::Delete { version: ANY_VERSION },
        };
        match self.random.weighted(&[6, 1, 1, 4]) {
            0 => Request::Multi(
                paths
                    .into_iter()
                    .zip(["", &limits, "count=0,bytes=0"])
                    .map(create)
                    .collect(),
            ),
            1 => Request::one(
                &paths[1],
                Action::SetData {
                    data: Data::of(limits.as_bytes()),
                    version: ANY_VERSION,
                },
            ),
            2 => Request::Multi(paths.into_iter().rev().map(delete).collect()),
            _ => Request::one(&paths[2], Action::GetData { watch: false }),
        }
    }

    fn inspect(&mut self, path: &str) -> Request {
        match self.random.weighted(&[4, 2, 2, 1]) {
            0 => Request::one(path, Action::GetAcl),
            1 => Request::one(self.or_root(path), Action::CountDescendants),
            2 => Request::one(self.or_root(path), Action::GetEphemerals),
            _ => Request::WhoAmI,
        }
    }

    /// Some take several turns. With Keeper's extensions, some exceed `jute.maxbuffer`, and their reply may be streamed.
    fn multi_read(&mut self) -> Request {
        let has_extensions = self.dialect != Dialect::ZooKeeper;
        let count = 1 + self.random.below(OPS_MAX);
        let choose_op = |_| {
            let action = match self.random.below(if has_extensions { 5 } else { 3 }) {
                0 | 1 => Action::GetData { watch: false },
                2 => Action::GetChildren {
                    watch: false,
                    form: ListForm::Names,
                },
                3 => Action::Exists { watch: false },
                _ => Action::GetChildren {
                    watch: false,
                    form: self.list_form(),
                },
            };
            let path = self.path();
            let lists = matches!(action, Action::GetChildren { .. });
            Op::new(
                if lists && self.random.chance(50) {
                    split(&path).0
                } else {
                    &path
                },
                action,
            )
        };
        let ops: Vec<Op> = (0..count).map(choose_op).collect();
        let padding = std::iter::repeat_n(Op::new("/-", Action::GetData { watch: false }), self.slice_reads);
        let repeated = |times: usize| ops.iter().cycle().take(times * count).cloned().collect();
        let short_weight = if self.workload.focus == Focus::Scans { 2 } else { 20 };
        Request::MultiRead(
            match self
                .random
                .weighted(&[short_weight, 8, 8, u32::from(has_extensions && !self.has_slow_work)])
            {
                0 => repeated(1),
                1 => repeated(self.random.pick(&[4, 12])),
                2 => padding.chain(ops.iter().cloned()).collect(),
                _ => repeated(self.random.pick(&[60, 60, 200])),
            },
        )
    }
}

/// Single operations.
impl Requests {
    fn create(&mut self, path: &str) -> Op {
        let create = self.new_znode(path);
        Op::new(&self.maybe_invalid(path), self.as_extension(create, 30))
    }

    fn create_sequential(&mut self) -> Op {
        let mut create = self.new_znode("/s");
        create.is_sequential = true;
        if create.mode == Mode::Container || self.random.chance(50) {
            create.mode = Mode::Ephemeral;
        }
        Op::new(
            self.random.pick(&["/s", "/s", "/p0/s", "/q/s", "/q/"]),
            Action::Create(create),
        )
    }

    fn set_data(&mut self, path: &str) -> Op {
        let action = Action::SetData {
            data: self.data(),
            version: self.version(path),
        };
        Op::new(&self.maybe_invalid(path), action)
    }

    fn set_acl(&mut self, path: &str) -> Op {
        let acl = if self.random.chance(40) {
            Acl::open()
        } else {
            self.acl(self.workload.acl_percent * 2)
        };
        let version = self.choose_version(self.stats.get(path).map(|stat| stat.aversion));
        Op::new(path, Action::SetAcl { acl, version })
    }

    fn delete(&mut self, path: &str) -> Op {
        let is_recursive = self.dialect == Dialect::All && self.random.chance(40);
        let action = if is_recursive {
            Action::RemoveRecursive {
                limit: self.random.pick(&[0, 1, 2, 3, 6, 1000, u32::MAX, u32::MAX]),
            }
        } else {
            Action::Delete {
                version: self.version(path),
            }
        };
        Op::new(if self.random.chance(1) { "/zookeeper" } else { path }, action)
    }

    fn change_watches(&mut self, path: &str) -> Op {
        let selector = self.random.pick(&WatchSelector::ALL);
        let action = match self.random.below(4) {
            0 => Action::AddWatch {
                is_recursive: self.random.chance(50),
            },
            1 => Action::CheckWatches(selector),
            _ => Action::RemoveWatches(selector),
        };
        Op::new(self.or_root(path), action)
    }
}

/// The fields of operations.
impl Requests {
    /// Chooses a znode that probably exists.
    fn path(&mut self) -> Path {
        let any = self.any_path();
        let known = self
            .stats
            .range(any.clone()..)
            .chain(&self.stats)
            .map(|(path, _)| path.clone())
            .next();
        known.filter(|_| self.random.chance(70)).unwrap_or(any)
    }

    /// Chooses the previous request's znode, its parent or its child, in some cases.
    fn nearby_path(&mut self) -> Option<Path> {
        let last = self
            .last_path
            .take()
            .filter(|_| self.random.chance(self.workload.locality_percent))?;
        let depth = last.matches('/').count();
        Some(match self.random.below(4) {
            0 if depth > 1 => split(&last).0.into(),
            1 if depth < 3 => join(&last, self.random.pick(&NAMES)),
            _ => last,
        })
    }

    fn any_path(&mut self) -> Path {
        let (root, depth_max) = match self.random.weighted(&self.workload.path_weights) {
            0 => return format!("/p{}", self.random.below(self.workload.flat_paths)).into(),
            1 => (NESTED, 3),
            _ => (LIMITED, 2),
        };
        let depth = self.random.weighted(&[2, 4, 3, 1][..=depth_max]);
        let path: Path = (0..depth).fold(root.into(), |parent, _| join(&parent, self.random.pick(&NAMES)));
        // This is a sibling, although its path starts with that of the other znode.
        if self.random.chance(8) {
            format!("{path}x").into()
        } else {
            path
        }
    }

    fn or_root<'p>(&mut self, path: &'p str) -> &'p str {
        if self.random.chance(30) { "/" } else { path }
    }

    fn maybe_invalid(&mut self, path: &str) -> String {
        if self.random.chance(1) {
            format!("{path}/")
        } else {
            path.to_owned()
        }
    }

    fn new_znode(&mut self, path: &str) -> Create {
        // Few inner znodes are ephemeral, or their subtrees would stay small.
        let is_inner = [NESTED, BRANCH, LIMITED].contains(&path);
        let mode = match self.random.weighted(&[12, if is_inner { 1 } else { 8 }, 2, 2]) {
            0 => Mode::Persistent,
            1 => Mode::Ephemeral,
            2 => Mode::Container,
            _ => Mode::Ttl {
                ms: 1 + self.random.below(800) as i64,
            },
        };
        let returns_stat = self.random.chance(40);
        Create {
            mode,
            is_sequential: false,
            returns_stat,
            data: self.data(),
            acl: self.acl(self.workload.acl_percent),
        }
    }

    /// Uses `CreateIfNotExists` in `percent` of the cases in which that is possible.
    fn as_extension(&mut self, mut create: Create, percent: usize) -> Action {
        if self.dialect != Dialect::All || !self.random.chance(percent) {
            return Action::Create(create);
        }
        if create.mode != Mode::Ephemeral {
            create.mode = Mode::Persistent;
        }
        Action::CreateIfNotExists(create)
    }

    fn data(&mut self) -> Data {
        let is_large = self.large_values_left > 0;
        self.large_values_left -= usize::from(is_large);
        let mut bytes = format!("{:016x}", self.random.bits()).into_bytes();
        match self.random.below(40) {
            0 => return Data(None),
            1 => bytes.clear(),
            _ => bytes.resize(
                bytes.len()
                    + self
                        .random
                        .below(if is_large { DATA_LEN_MAX.1 } else { DATA_LEN_MAX.0 }),
                bytes[0],
            ),
        }
        Data(Some(bytes.into()))
    }

    fn version(&mut self, path: &str) -> i32 {
        self.choose_version(self.stats.get(path).map(|stat| stat.version))
    }

    fn choose_version(&mut self, known: Option<i32>) -> i32 {
        match self.random.weighted(&[6, 3, 1]) {
            0 => ANY_VERSION,
            1 => known.unwrap_or(0),
            _ => self.random.below(4) as i32,
        }
    }

    /// Chooses a list that is not the open one in `percent` of the cases. A few of those are invalid.
    fn acl(&mut self, percent: usize) -> Acl {
        if !self.random.chance(percent) {
            return Acl::open();
        }
        let one = 1 << self.random.below(5);
        let user = self.random.pick(&[User::Alice, User::Alice, User::Bob]);
        let entries = match self.random.weighted(&[8, 4, 4, 2, 4, 1, 1, 1]) {
            0 => vec![AclEntry::user(acl::ALL, user)],
            1 => vec![AclEntry::anyone(acl::ALL & !one)],
            2 => vec![AclEntry::anyone(one), AclEntry::user(acl::ALL & !one, user)],
            3 => vec![
                AclEntry::user(acl::READ, User::Bob),
                AclEntry::user(acl::ALL, User::Alice),
            ],
            4 => vec![AclEntry::new(acl::ALL, "auth", "")],
            5 => vec![AclEntry::anyone(acl::ALL); 2],
            6 => vec![AclEntry::new(
                acl::ALL,
                self.random.pick(&["world", "digest", "none"]),
                "absent",
            )],
            _ => Vec::new(),
        };
        Acl(entries.into())
    }

    fn list_form(&mut self) -> ListForm {
        let forms = [
            ListForm::Names,
            ListForm::WithStat,
            ListForm::All,
            ListForm::Persistent,
            ListForm::Ephemeral,
        ];
        self.random.pick(if self.dialect == Dialect::ZooKeeper {
            &forms[..2]
        } else {
            &forms
        })
    }
}
