//! Chooses the fields of random operations: paths, data, versions and ACLs.

use super::{BRANCH, LIMITED, NESTED, Requests};
use crate::choice::pick_weighted;
use crate::ensemble::client::workload::{ModeWeights, PathWeights};
use crate::faults::ranges::RandomRanges;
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
/// The percentage of likely paths that are taken from the znodes which the client has seen.
const KNOWN_PATH_PERCENT: usize = 70;
/// The percentage of nested paths that get a suffix, so that the path of a sibling is their prefix.
const SIBLING_PERCENT: usize = 8;
/// The percentage of requests about a subtree that use the root.
const ROOT_PERCENT: usize = 30;
/// The percentage of writes with an invalid path.
const INVALID_PATH_PERCENT: usize = 1;
/// The percentage of creates that ask for the stat.
const RETURNS_STAT_PERCENT: usize = 40;
/// The longest time to live of a znode.
const TTL_MAX_MS: usize = 800;
/// One value in this many is null, and another one is empty.
const SPECIAL_DATA_PERIOD: usize = 40;
/// A guessed version is below this number.
const GUESSED_VERSIONS: usize = 4;
/// The number of permission bits in an ACL entry.
const PERMISSIONS: usize = 5;

/// A part of the tree. [`PathWeights`] describes each one.
#[derive(Clone, Copy)]
enum Area {
    Flat,
    Nested,
    Limited,
}

/// The mode of a new znode, before its time to live is drawn.
#[derive(Clone, Copy)]
enum ModeKind {
    Persistent,
    Ephemeral,
    Container,
    Ttl,
}

/// The version that a request expects.
#[derive(Clone, Copy)]
enum VersionKind {
    Any,
    Known,
    Guessed,
}

/// The expected versions, each with its frequency.
const VERSION_KINDS: [(VersionKind, u32); 3] = [
    (VersionKind::Any, 6),
    (VersionKind::Known, 3),
    (VersionKind::Guessed, 1),
];

/// A kind of ACL other than the open one.
#[derive(Clone, Copy)]
enum AclKind {
    OneUser,
    /// Anyone has all permissions but one.
    OnePermissionMissing,
    /// Anyone has one permission, and a user has the others.
    Split,
    OwnerAndReader,
    /// The `auth` scheme, which stands for the identities of the client.
    Creator,
    DuplicateEntries,
    InvalidId,
    Empty,
}

/// The kinds of ACLs, each with its frequency.
const ACL_KINDS: [(AclKind, u32); 8] = [
    (AclKind::OneUser, 8),
    (AclKind::OnePermissionMissing, 4),
    (AclKind::Split, 4),
    (AclKind::OwnerAndReader, 2),
    (AclKind::Creator, 4),
    (AclKind::DuplicateEntries, 1),
    (AclKind::InvalidId, 1),
    (AclKind::Empty, 1),
];

impl Requests {
    /// Chooses a znode that probably exists.
    pub(super) fn likely_existing_path(&mut self) -> Path {
        let any = self.any_path();
        let next_known = self.stats.range(any.clone()..).next();
        match next_known.or(self.stats.first_key_value()) {
            Some((known, _)) if self.random.chance(KNOWN_PATH_PERCENT) => known.clone(),
            _ => any,
        }
    }

    /// Chooses the znode of the last request of any client, its parent or its child. Returns `None` if the request is
    /// to use an unrelated znode.
    pub(super) fn nearby_path(&mut self) -> Option<Path> {
        let last = self.workload.last_path.borrow().clone()?;
        if !self.random.chance(self.workload.locality_percent) {
            return None;
        }

        Some(self.relative_of(last))
    }

    /// Returns `path`, its parent or one of its children.
    pub(super) fn relative_of(&mut self, path: Path) -> Path {
        let depth = path.matches('/').count();
        // A quarter of the cases go up to the parent, and a quarter go down to a child, if the depth allows that.
        match self.random.below(4) {
            0 if depth > 1 => {
                let (parent, _) = split(&path);
                parent.into()
            }
            1 if depth < 3 => join(&path, self.random.pick(&NAMES)),
            _ => path,
        }
    }

    /// Chooses a znode of the workload, whether it exists or not.
    pub(super) fn any_path(&mut self) -> Path {
        let PathWeights { flat, nested, limited } = self.workload.path_weights;
        let areas = [(Area::Flat, flat), (Area::Nested, nested), (Area::Limited, limited)];
        let (root, depth_max) = match pick_weighted(&mut self.random, areas) {
            Area::Flat => return format!("/p{}", self.random.below(self.workload.flat_paths)).into(),
            Area::Nested => (NESTED, 3),
            Area::Limited => (LIMITED, 2),
        };

        let depth = self.random.weighted(&DEPTH_WEIGHTS[..=depth_max]);
        let mut path = Path::from(root);
        for _ in 0..depth {
            path = join(&path, self.random.pick(&NAMES));
        }

        // This is a sibling, although its path starts with that of the other znode.
        if self.random.chance(SIBLING_PERCENT) {
            format!("{path}x").into()
        } else {
            path
        }
    }

    /// Returns `path`, or sometimes the root instead.
    pub(super) fn maybe_root<'p>(&mut self, path: &'p str) -> &'p str {
        if self.random.chance(ROOT_PERCENT) { "/" } else { path }
    }

    /// Returns `path`, or rarely an invalid form of it.
    pub(super) fn maybe_invalid(&mut self, path: &str) -> String {
        if self.random.chance(INVALID_PATH_PERCENT) {
            format!("{path}/")
        } else {
            path.to_owned()
        }
    }

    /// Chooses the mode, the data and the ACL of a znode that is created at `path`.
    pub(super) fn new_znode(&mut self, path: &str) -> Create {
        // Few inner znodes are ephemeral, or their subtrees would stay small.
        let is_inner = [NESTED, BRANCH, LIMITED].contains(&path);
        let ModeWeights {
            persistent,
            ephemeral,
            reaped,
        } = self.workload.mode_weights;
        let modes = [
            (ModeKind::Persistent, persistent),
            (ModeKind::Ephemeral, if is_inner { 1 } else { ephemeral }),
            (ModeKind::Container, reaped),
            (ModeKind::Ttl, reaped),
        ];
        let mode = match pick_weighted(&mut self.random, modes) {
            ModeKind::Persistent => Mode::Persistent,
            ModeKind::Ephemeral => Mode::Ephemeral,
            ModeKind::Container => Mode::Container,
            ModeKind::Ttl => Mode::Ttl {
                ms: self.random.number_in(1..=TTL_MAX_MS) as i64,
            },
        };

        Create {
            mode,
            is_sequential: false,
            returns_stat: self.random.chance(RETURNS_STAT_PERCENT),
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
        match self.random.below(SPECIAL_DATA_PERIOD) {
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
        match pick_weighted(&mut self.random, VERSION_KINDS) {
            VersionKind::Any => ANY_VERSION,
            VersionKind::Known => known.unwrap_or(0),
            VersionKind::Guessed => self.random.below(GUESSED_VERSIONS) as i32,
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
        let entries = match pick_weighted(&mut self.random, ACL_KINDS) {
            AclKind::OneUser => vec![AclEntry::user(acl::ALL, user)],
            AclKind::OnePermissionMissing => vec![AclEntry::anyone(other_permissions)],
            AclKind::Split => vec![AclEntry::anyone(permission), AclEntry::user(other_permissions, user)],
            AclKind::OwnerAndReader => vec![
                AclEntry::user(acl::READ, User::Bob),
                AclEntry::user(acl::ALL, User::Alice),
            ],
            AclKind::Creator => vec![AclEntry::new(acl::ALL, "auth", "")],
            AclKind::DuplicateEntries => vec![AclEntry::anyone(acl::ALL); 2],
            AclKind::InvalidId => {
                let scheme = self.random.pick(&["world", "digest", "none"]);
                vec![AclEntry::new(acl::ALL, scheme, "absent")]
            }
            AclKind::Empty => Vec::new(),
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
