//! Chooses the fields of random operations: paths, data, versions and ACLs.

use super::{BRANCH, LIMITED, NESTED, Requests};
use crate::model::acl::{self, Acl, AclEntry, User};
use crate::model::request::{ANY_VERSION, Action, Create, Dialect, ListForm, Mode};
use crate::model::{Data, Path, join, split};

/// The names of the znodes below [`NESTED`] and [`LIMITED`].
const NAMES: [&str; 2] = ["a", "b"];
/// The relative frequency of each depth below those roots.
const DEPTH_WEIGHTS: [u32; 4] = [2, 4, 3, 1];
/// The most padding in a small value.
const SMALL_PADDING_MAX: usize = 200;
/// The most padding in a large value.
const LARGE_PADDING_MAX: usize = 5_000;
/// The number of permission bits in an ACL entry.
const PERMISSIONS: usize = 5;

impl Requests {
    /// Chooses a znode that probably exists.
    pub(super) fn likely_existing_path(&mut self) -> Path {
        let any = self.any_path();
        let next_known = self.stats.range(any.clone()..).next();
        match next_known.or(self.stats.first_key_value()) {
            Some((known, _)) if self.random.chance(70) => known.clone(),
            _ => any,
        }
    }

    /// Chooses the previous request's znode, its parent or its child, in some cases.
    pub(super) fn nearby_path(&mut self) -> Option<Path> {
        let last = self.last_path.take()?;
        if !self.random.chance(self.workload.locality_percent) {
            return None;
        }

        let depth = last.matches('/').count();
        Some(match self.random.below(4) {
            0 if depth > 1 => split(&last).0.into(),
            1 if depth < 3 => join(&last, self.random.pick(&NAMES)),
            _ => last,
        })
    }

    /// Chooses a znode of the workload, whether it exists or not.
    pub(super) fn any_path(&mut self) -> Path {
        let (root, depth_max) = match self.random.weighted(&self.workload.path_weights) {
            0 => return format!("/p{}", self.random.below(self.workload.flat_paths)).into(),
            1 => (NESTED, 3),
            _ => (LIMITED, 2),
        };

        let depth = self.random.weighted(&DEPTH_WEIGHTS[..=depth_max]);
        let mut path = Path::from(root);
        for _ in 0..depth {
            path = join(&path, self.random.pick(&NAMES));
        }

        // This is a sibling, although its path starts with that of the other znode.
        if self.random.chance(8) {
            format!("{path}x").into()
        } else {
            path
        }
    }

    /// Returns `path`, or sometimes the root instead.
    pub(super) fn maybe_root<'p>(&mut self, path: &'p str) -> &'p str {
        if self.random.chance(30) { "/" } else { path }
    }

    /// Returns `path`, or rarely an invalid form of it.
    pub(super) fn maybe_invalid(&mut self, path: &str) -> String {
        if self.random.chance(1) {
            format!("{path}/")
        } else {
            path.to_owned()
        }
    }

    /// Chooses the mode, the data and the ACL of a znode that is created at `path`.
    pub(super) fn new_znode(&mut self, path: &str) -> Create {
        // Few inner znodes are ephemeral, or their subtrees would stay small.
        let is_inner = [NESTED, BRANCH, LIMITED].contains(&path);
        let ephemeral_weight = if is_inner { 1 } else { 8 };
        let mode = match self.random.weighted(&[12, ephemeral_weight, 2, 2]) {
            0 => Mode::Persistent,
            1 => Mode::Ephemeral,
            2 => Mode::Container,
            _ => Mode::Ttl {
                ms: 1 + self.random.below(800) as i64,
            },
        };

        Create {
            mode,
            is_sequential: false,
            returns_stat: self.random.chance(40),
            data: self.data(),
            acl: self.acl(self.workload.acl_percent),
        }
    }

    /// Uses `CreateIfNotExists` in `percent` of the cases in which that is possible.
    pub(super) fn create_action(&mut self, mut create: Create, percent: usize) -> Action {
        if self.dialect != Dialect::All || !self.random.chance(percent) {
            return Action::Create(create);
        }
        if create.mode != Mode::Ephemeral {
            create.mode = Mode::Persistent;
        }
        Action::CreateIfNotExists(create)
    }

    /// Chooses a unique value, or rarely the null or the empty one.
    pub(super) fn data(&mut self) -> Data {
        let padding_max = if self.large_values_left > 0 {
            LARGE_PADDING_MAX
        } else {
            SMALL_PADDING_MAX
        };
        self.large_values_left = self.large_values_left.saturating_sub(1);

        let mut bytes = format!("{:016x}", self.random.bits()).into_bytes();
        match self.random.below(40) {
            0 => return Data(None),
            1 => bytes.clear(),
            _ => {
                let len = bytes.len() + self.random.below(padding_max);
                bytes.resize(len, bytes[0]);
            }
        }
        Data(Some(bytes.into()))
    }

    /// Chooses the version that a request expects of the data at `path`.
    pub(super) fn version(&mut self, path: &str) -> i32 {
        self.choose_version(self.stats.get(path).map(|stat| stat.version))
    }

    /// Chooses between any version, the `known` one, and a guess that is probably wrong.
    pub(super) fn choose_version(&mut self, known: Option<i32>) -> i32 {
        match self.random.weighted(&[6, 3, 1]) {
            0 => ANY_VERSION,
            1 => known.unwrap_or(0),
            _ => self.random.below(4) as i32,
        }
    }

    /// Chooses a list that is not the open one in `percent` of the cases. A few of those are invalid.
    pub(super) fn acl(&mut self, percent: usize) -> Acl {
        if !self.random.chance(percent) {
            return Acl::open();
        }

        let permission = 1 << self.random.below(PERMISSIONS);
        let other_permissions = acl::ALL & !permission;
        let user = self.random.pick(&[User::Alice, User::Alice, User::Bob]);
        let entries = match self.random.weighted(&[8, 4, 4, 2, 4, 1, 1, 1]) {
            0 => vec![AclEntry::user(acl::ALL, user)],
            1 => vec![AclEntry::anyone(other_permissions)],
            2 => vec![AclEntry::anyone(permission), AclEntry::user(other_permissions, user)],
            3 => vec![
                AclEntry::user(acl::READ, User::Bob),
                AclEntry::user(acl::ALL, User::Alice),
            ],
            4 => vec![AclEntry::new(acl::ALL, "auth", "")],
            5 => vec![AclEntry::anyone(acl::ALL); 2],
            6 => {
                let scheme = self.random.pick(&["world", "digest", "none"]);
                vec![AclEntry::new(acl::ALL, scheme, "absent")]
            }
            _ => Vec::new(),
        };
        Acl(entries.into())
    }

    /// Chooses a form of listing that the connection's dialect has.
    pub(super) fn list_form(&mut self) -> ListForm {
        use ListForm::{All, Ephemeral, Names, Persistent, WithStat};

        if self.dialect == Dialect::ZooKeeper {
            self.random.pick(&[Names, WithStat])
        } else {
            self.random.pick(&[Names, WithStat, All, Persistent, Ephemeral])
        }
    }
}
