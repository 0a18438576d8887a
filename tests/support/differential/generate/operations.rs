//! Chooses single operations. Most refer to znodes in the tree model, and some have invalid arguments.
//!
//! A value that is repeated in a list is picked more often.

use super::{Generator, path_of, text_of};
use crate::differential::request::{AclList, Data, Op, Path, RelativeZxid};
use crate::differential::{defect, pool};
use crate::wire::create_mode::{
    self, CONTAINER, EPHEMERAL, EPHEMERAL_SEQUENTIAL, PERSISTENT, PERSISTENT_SEQUENTIAL,
    PERSISTENT_SEQUENTIAL_WITH_TTL, PERSISTENT_WITH_TTL,
};
use crate::wire::{ANY_VERSION, opcode};

/// The number of watched paths that a slot remembers. It is small, so that most of them are still watched.
const WATCHED_MAX: usize = 4;
/// The longest TTL that a server accepts, in milliseconds. It has 40 bits.
const TTL_MAX: i64 = 0xff_ffff_ffff;

/// A weight, and a function that generates one kind of operation.
type Choice = (u32, fn(&mut Generator) -> Op);

/// The operations of a request.
const OPS: [Choice; 24] = [
    (200, Generator::create),
    (25, Generator::create_ttl),
    (60, Generator::delete),
    (60, Generator::exists),
    (70, Generator::get_data),
    (110, Generator::set_data),
    (35, |generator| Op::GetAcl { path: generator.path() }),
    (40, Generator::set_acl),
    (60, Generator::get_children),
    (20, |generator| Op::Sync { path: generator.path() }),
    (20, |_| Op::Ping),
    (110, Generator::multi),
    (30, Generator::multi_read),
    (35, Generator::auth),
    (45, Generator::set_watches),
    (6, Generator::sasl),
    (25, |generator| Op::GetEphemerals { path: generator.path() }),
    (25, |generator| Op::GetAllChildrenNumber { path: generator.path() }),
    (40, Generator::add_watch),
    (25, Generator::check_watches),
    (30, Generator::remove_watches),
    (12, |_| Op::WhoAmI),
    (4, Generator::unknown),
    (4, Generator::reconfig),
];

/// The operations inside a multi.
const MULTI_OPS: [Choice; 6] = [
    (40, Generator::create_in_multi),
    (4, Generator::create_ttl),
    (14, Generator::delete),
    (28, Generator::set_data),
    (12, Generator::check),
    (1, Generator::illegal_in_multi),
];

/// The operations inside a multiRead.
const MULTI_READ_OPS: [Choice; 3] = [
    (48, Generator::get_data_in_multi_read),
    (48, Generator::get_children_in_multi_read),
    (3, |generator| generator.choose(&MULTI_OPS)),
];

/// The valid modes of a create without a TTL, each with its weight.
const CREATE_MODES: [(u32, i32); 5] = [
    (6, PERSISTENT),
    (2, EPHEMERAL),
    (2, PERSISTENT_SEQUENTIAL),
    (1, EPHEMERAL_SEQUENTIAL),
    (1, CONTAINER),
];
/// Modes that such a create must not have.
const INVALID_CREATE_MODES: [i32; 4] = [PERSISTENT_WITH_TTL, PERSISTENT_SEQUENTIAL_WITH_TTL, 7, -1];

/// The modes of a createTTL, each with its weight. Only the first two take a TTL, and the last two are undefined.
const CREATE_TTL_MODES: [(u32, i32); 9] = [
    (6, PERSISTENT_WITH_TTL),
    (3, PERSISTENT_SEQUENTIAL_WITH_TTL),
    (1, PERSISTENT),
    (1, EPHEMERAL),
    (1, PERSISTENT_SEQUENTIAL),
    (1, EPHEMERAL_SEQUENTIAL),
    (1, CONTAINER),
    (1, 7),
    (1, -1),
];

/// Valid TTLs in milliseconds, followed by invalid ones.
const TTLS: [i64; 12] = [
    1,
    1000,
    100_000,
    100_000,
    100_000,
    500_000,
    TTL_MAX,
    0,
    -1,
    TTL_MAX + 1,
    i64::MAX,
    i64::MIN,
];

/// The schemes of an auth request, each with its weight.
const AUTH_SCHEMES: [(u32, Option<&str>); 6] = [
    (84, Some("digest")),
    (8, Some("ip")),
    (2, Some("world")),
    (2, Some("nosuch")),
    (2, Some("")),
    (2, None),
];

/// The fields that a create and a createTTL have in common.
struct NewNode {
    path: Path,
    data: Data,
    acl: AclList,
}

impl Generator {
    /// Returns a random operation for a request.
    pub(super) fn op(&mut self) -> Op {
        self.choose(&OPS)
    }

    fn choose(&mut self, choices: &[Choice]) -> Op {
        let generate = self.random.pick_weighted(choices);
        generate(self)
    }

    /// Returns a path that probably exists, or an arbitrary path.
    fn path(&mut self) -> Path {
        if self.random.chance(78) {
            path_of(self.model.existing(&mut self.random))
        } else {
            pool::path(&mut self.random)
        }
    }

    /// Returns the path and the watch flag of a read, and remembers the watch.
    fn read_arguments(&mut self) -> (Path, u8) {
        let path = self.path();
        let watch = pool::watch(&mut self.random);
        if watch != 0 {
            self.note_watch(&path);
        }
        (path, watch)
    }

    fn note_watch(&mut self, path: &Path) {
        let watched = &mut self.watched[self.slot];
        watched.push_front(path.clone());
        watched.truncate(WATCHED_MAX);
    }

    /// Returns a path on which this slot may have a watch.
    fn watched_path(&mut self) -> Path {
        let watched = &self.watched[self.slot];
        if watched.is_empty() || self.random.chance(15) {
            return self.path();
        }
        watched[self.random.below(watched.len())].clone()
    }

    /// Returns a `WatcherType`. Only 1 to 5 are defined.
    fn watcher_type(&mut self) -> i32 {
        self.random.pick(&[1, 1, 2, 2, 3, 3, 4, 4, 5, 5, 0, 6, -1])
    }

    /// Returns the version that a request for `path` expects, which is usually right.
    fn version_for(&mut self, path: &Path) -> i32 {
        let current = self.model.version(&text_of(path));
        pool::version(&mut self.random, current)
    }

    fn data_for(&mut self, path: &Path) -> Data {
        if path.as_ref().is_some_and(|path| path.starts_with(b"/zookeeper/quota/")) {
            pool::quota(&mut self.random)
        } else {
            pool::data(&mut self.random)
        }
    }

    fn create(&mut self) -> Op {
        let opcode =
            self.random
                .pick_weighted(&[(2, opcode::CREATE), (2, opcode::CREATE2), (1, opcode::CREATE_CONTAINER)]);
        let flags = if self.random.chance(90) {
            self.random.pick_weighted(&CREATE_MODES)
        } else {
            self.random.pick(&INVALID_CREATE_MODES)
        };
        let owner = create_mode::is_ephemeral(flags).then_some(self.slot);
        let NewNode { path, data, acl } = self.new_node(flags, owner);
        Op::Create {
            opcode,
            path,
            data,
            acl,
            flags,
        }
    }

    fn create_ttl(&mut self) -> Op {
        let flags = self.random.pick_weighted(&CREATE_TTL_MODES);
        let ttl = self.random.pick(&TTLS);
        let NewNode { path, data, acl } = self.new_node(flags, None);
        Op::CreateTtl {
            path,
            data,
            acl,
            flags,
            ttl,
        }
    }

    /// Chooses what to create, and adds it to the model if the create should succeed.
    fn new_node(&mut self, flags: i32, owner: Option<usize>) -> NewNode {
        let is_sequential = create_mode::is_sequential(flags);
        let has_known_parent = self.random.chance(88);
        let path = if has_known_parent && is_sequential {
            path_of(self.model.new_prefix(&mut self.random))
        } else if has_known_parent {
            path_of(self.model.new_child(&mut self.random))
        } else if is_sequential {
            pool::prefix(&mut self.random)
        } else {
            pool::path(&mut self.random)
        };

        let acl = pool::acl(&mut self.random);
        if create_mode::WITHOUT_TTL.contains(&flags) && acl == pool::open_acl() {
            self.model.create(&text_of(&path), is_sequential, owner);
        }

        let data = self.data_for(&path);
        NewNode { path, data, acl }
    }

    fn delete(&mut self) -> Op {
        #[derive(Clone, Copy)]
        enum Target {
            Leaf,
            Existing,
            Arbitrary,
        }

        let targets = [(65, Target::Leaf), (15, Target::Existing), (20, Target::Arbitrary)];
        let path = match self.random.pick_weighted(&targets) {
            Target::Leaf => path_of(self.model.leaf(&mut self.random)),
            Target::Existing => path_of(self.model.existing(&mut self.random)),
            Target::Arbitrary => pool::path(&mut self.random),
        };
        let version = self.version_for(&path);

        let text = text_of(&path);
        if version == ANY_VERSION || version == self.model.version(&text) {
            self.model.delete(&text);
        }
        Op::Delete { path, version }
    }

    fn set_data(&mut self) -> Op {
        let path = self.path();
        let version = self.version_for(&path);
        let data = self.data_for(&path);
        Op::SetData { path, data, version }
    }

    fn set_acl(&mut self) -> Op {
        let mut path = self.path();
        // A restrictive ACL on the root makes most later requests fail, so keep it rare.
        if path.as_deref() == Some(b"/") && self.random.chance(80) {
            path = Some(b"/a".to_vec());
        }

        let acl = if self.random.chance(60) {
            pool::acl(&mut self.random)
        } else {
            pool::unusual_acl(&mut self.random)
        };
        let current = self.model.acl_version(&text_of(&path));
        let version = pool::version(&mut self.random, current);
        Op::SetAcl { path, acl, version }
    }

    fn check(&mut self) -> Op {
        let path = self.path();
        let version = self.version_for(&path);
        Op::Check { path, version }
    }

    fn exists(&mut self) -> Op {
        let (path, watch) = self.read_arguments();
        Op::Exists { path, watch }
    }

    fn get_data(&mut self) -> Op {
        let (path, watch) = self.read_arguments();
        Op::GetData { path, watch }
    }

    fn get_children(&mut self) -> Op {
        let (path, watch) = self.read_arguments();
        let opcode = self.random.pick(&[opcode::GET_CHILDREN, opcode::GET_CHILDREN2]);
        Op::GetChildren { opcode, path, watch }
    }

    fn multi(&mut self) -> Op {
        // These are the weights of zero to five operations.
        let count = self.random.weighted(&[5, 25, 30, 20, 10, 10]);
        // ZooKeeper does not count the earlier operations of a multi towards a hard quota.
        let count = if self.profile.enforce_quota {
            count.min(1)
        } else {
            count
        };
        let ops = (0..count).map(|_| self.choose(&MULTI_OPS)).collect();
        Op::Multi {
            opcode: opcode::MULTI,
            ops,
        }
    }

    /// Returns a create that is never half ephemeral, and seldom has an invalid mode, which fails the whole multi.
    fn create_in_multi(&mut self) -> Op {
        let mut create = self.create();
        let is_half_ephemeral = defect::is_half_ephemeral(&create);
        if let Op::Create { flags, .. } = &mut create {
            let is_invalid = !create_mode::WITHOUT_TTL.contains(flags);
            if is_half_ephemeral || (is_invalid && self.random.chance(80)) {
                *flags = PERSISTENT;
            }
        }
        create
    }

    fn illegal_in_multi(&mut self) -> Op {
        match self.random.below(4) {
            0 => self.set_acl(),
            1 => self.get_children(),
            2 => Op::Exists {
                path: self.path(),
                watch: 0,
            },
            _ => Op::Ping,
        }
    }

    fn multi_read(&mut self) -> Op {
        let count = self.random.below(6);
        let ops = (0..count).map(|_| self.choose(&MULTI_READ_OPS)).collect();
        Op::Multi {
            opcode: opcode::MULTI_READ,
            ops,
        }
    }

    fn get_data_in_multi_read(&mut self) -> Op {
        let path = self.path();
        let watch = pool::watch(&mut self.random);
        Op::GetData { path, watch }
    }

    fn get_children_in_multi_read(&mut self) -> Op {
        let path = self.path();
        let watch = pool::watch(&mut self.random);
        Op::GetChildren {
            opcode: opcode::GET_CHILDREN,
            path,
            watch,
        }
    }

    fn auth(&mut self) -> Op {
        let scheme = self.random.pick_weighted(&AUTH_SCHEMES);
        // Clients always send 0 in this field.
        let kind = self.random.pick(&[0, 0, 0, 7, -1]);
        Op::Auth {
            kind,
            scheme: scheme.map(str::to_owned),
            data: pool::auth_data(&mut self.random),
        }
    }

    fn sasl(&mut self) -> Op {
        let token = pool::data(&mut self.random);
        Op::Sasl { token }
    }

    fn add_watch(&mut self) -> Op {
        let path = self.path();
        self.note_watch(&path);
        // Only 0 (persistent) and 1 (recursive) are defined.
        let mode = self.random.pick(&[0, 0, 0, 0, 1, 1, 1, 1, 2, -1]);
        Op::AddWatch { path, mode }
    }

    fn check_watches(&mut self) -> Op {
        let path = self.watched_path();
        let kind = self.watcher_type();
        Op::CheckWatches { path, kind }
    }

    fn remove_watches(&mut self) -> Op {
        let path = self.watched_path();
        let kind = self.watcher_type();
        Op::RemoveWatches { path, kind }
    }

    fn set_watches(&mut self) -> Op {
        // A setWatches has three lists, and a setWatches2 has five.
        let count = self.random.pick(&[3, 5]);
        let mut lists: Vec<_> = (0..count).map(|_| Some(self.few_paths())).collect();
        if self.random.chance(8) {
            // The lists before a null list are applied, and then the request fails.
            let index = self.random.below(count);
            lists[index] = None;
        }

        let relative = match self.random.below(8) {
            0 => RelativeZxid::Exactly(0),
            1 => RelativeZxid::Exactly(i64::MAX),
            2 => RelativeZxid::Exactly(-1),
            _ => RelativeZxid::Seen(self.random.pick(&[0, 0, 1, 2, 5, 20])),
        };
        Op::SetWatches { relative, lists }
    }

    fn few_paths(&mut self) -> Vec<Path> {
        let count = self.random.below(4);
        (0..count).map(|_| self.path()).collect()
    }

    /// Returns a request that no client may send: an undefined opcode, or a check outside a multi.
    fn unknown(&mut self) -> Op {
        if self.random.chance(30) {
            return self.check();
        }
        let opcode = self
            .random
            .pick(&[0, -1, 10, 23, 99, 108, 1000, -2, i32::MAX, i32::MIN]);
        let body = vec![0; self.random.below(20)];
        Op::Unknown { opcode, body }
    }

    fn reconfig(&mut self) -> Op {
        const SERVER: &str = "server.1=127.0.0.1:2888:3888:participant;2181";
        Op::Reconfig {
            joining: self.text_or_null(50, SERVER),
            leaving: self.text_or_null(30, "1"),
            members: self.text_or_null(30, SERVER),
            config: self.random.pick(&[-1, 0, 5]),
        }
    }

    /// Returns `text` with a probability of `percent` percent, and otherwise null.
    fn text_or_null(&mut self, percent: usize, text: &str) -> Option<String> {
        self.random.chance(percent).then(|| text.to_owned())
    }
}
