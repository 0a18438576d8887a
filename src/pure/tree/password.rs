//! The passwords with which clients resume their sessions.
//!
//! A *computed* password follows from the session's id, as in ZooKeeper, so it protects nothing. A *secret* password is
//! random. Only the session's client has it, and the replicated state has its hash.
//!
//! Invariant: a password that has been accepted for a session stays valid until the session ends. A client may miss
//! the response that gives it another.
//!
//! A snapshot stores the hashes as ACL lists that no node uses. ZooKeeper and earlier versions of Ringkeeper discard
//! such lists, and clients cannot see them. This module neither draws nor hashes passwords.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use ids::SessionId;

use crate::acl::{Acl, AclList};

/// A password, as a handshake carries it.
pub type Password = [u8; 16];

/// The first bytes of every secret password, by which a client recognizes the server. The other 112 bits are random.
pub const SECRET_PREFIX: [u8; 2] = *b"RK";

/// The keys of the passwords in a snapshot's ACL table. They follow the key of the gaps.
pub(crate) const ACL_KEYS: Range<i64> = i64::MIN + 1..i64::MIN / 2;
/// The scheme of the entry which records that the newest session has got a secret password.
const SCHEME_IN_USE: &str = "secret-passwords";
const SCHEME_SECRET: &str = "secret";
const SCHEME_RETIRED: &str = "retired";

/// Which password a new session gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PasswordKind {
    /// The one that every version of ZooKeeper and Ringkeeper accepts.
    Computed,
    /// A random one.
    Secret,
}

/// The hash of a password. It does not reveal the password, and neither does the time that a comparison takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PasswordHash([u8; PasswordHash::LEN]);

impl PasswordHash {
    /// The length of a hash in bytes.
    pub const LEN: usize = 16;

    /// Wraps the bytes of a hash.
    pub const fn new(bytes: [u8; PasswordHash::LEN]) -> PasswordHash {
        PasswordHash(bytes)
    }

    /// Returns the bytes of the hash.
    pub const fn to_bytes(self) -> [u8; PasswordHash::LEN] {
        self.0
    }
}

/// What a server keeps of the password in a handshake.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PresentedPassword {
    /// The session's computed password.
    Computed,
    /// Any other password.
    Other(PasswordHash),
}

/// The passwords that resume a session.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SessionPassword {
    /// Only the computed password.
    Computed,
    /// Only the secret password with this hash.
    Secret(PasswordHash),
    /// Both passwords. The client is given the computed one, so that it can move to a member that knows no other.
    Retired(PasswordHash),
}

impl SessionPassword {
    /// Returns the password of a session that was created with `hash`.
    pub fn new(hash: Option<PasswordHash>) -> SessionPassword {
        hash.map_or(SessionPassword::Computed, SessionPassword::Secret)
    }

    /// Returns which password the session's client is given.
    pub fn kind(self) -> PasswordKind {
        match self {
            SessionPassword::Secret(_) => PasswordKind::Secret,
            SessionPassword::Computed | SessionPassword::Retired(_) => PasswordKind::Computed,
        }
    }

    /// Returns whether `presented` resumes the session.
    pub fn accepts(self, presented: PresentedPassword) -> bool {
        match presented {
            PresentedPassword::Computed => self.kind() == PasswordKind::Computed,
            PresentedPassword::Other(hash) => self.hash() == Some(hash),
        }
    }

    /// Returns the password after the secret one, if any, has been retired.
    pub(crate) fn retired(self) -> SessionPassword {
        self.hash().map_or(SessionPassword::Computed, SessionPassword::Retired)
    }

    fn hash(self) -> Option<PasswordHash> {
        match self {
            SessionPassword::Computed => None,
            SessionPassword::Secret(hash) | SessionPassword::Retired(hash) => Some(hash),
        }
    }
}

/// What one ACL list of a snapshot records about passwords.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PasswordRecord {
    /// The newest session has got a secret password. It may have ended since.
    InUse,
    /// A session has this secret password.
    Secret(SessionId, PasswordHash),
    /// A session has had this secret password retired.
    Retired(SessionId, PasswordHash),
}

impl PasswordRecord {
    /// Returns the record of a session, unless it has only the computed password.
    pub(crate) fn of(session: SessionId, password: SessionPassword) -> Option<PasswordRecord> {
        match password {
            SessionPassword::Computed => None,
            SessionPassword::Secret(hash) => Some(PasswordRecord::Secret(session, hash)),
            SessionPassword::Retired(hash) => Some(PasswordRecord::Retired(session, hash)),
        }
    }

    /// Encodes the record as one entry that grants nothing, with the session and the hash in hex as its id.
    pub(crate) fn to_acl(self) -> AclList {
        let no_perms = 0;
        let of_session = |scheme, session: SessionId, hash: PasswordHash| {
            let id = format!("{:x}-{:x}", session.to_i64(), u128::from_be_bytes(hash.to_bytes()));
            Acl::new(no_perms, scheme, &id)
        };
        let entry = match self {
            PasswordRecord::InUse => Acl::new(no_perms, SCHEME_IN_USE, "true"),
            PasswordRecord::Secret(session, hash) => of_session(SCHEME_SECRET, session, hash),
            PasswordRecord::Retired(session, hash) => of_session(SCHEME_RETIRED, session, hash),
        };
        Vec::from([entry]).into()
    }

    /// Decodes an entry of a snapshot's list. Returns `None` if it is malformed.
    pub(crate) fn from_acl(entry: &Acl) -> Option<PasswordRecord> {
        let record = match &*entry.scheme {
            SCHEME_IN_USE => return Some(PasswordRecord::InUse),
            SCHEME_SECRET => PasswordRecord::Secret,
            SCHEME_RETIRED => PasswordRecord::Retired,
            _ => return None,
        };
        let (session, hash) = entry.id.split_once('-')?;
        let session = SessionId::new(u64::from_str_radix(session, 16).ok()?.cast_signed());
        let hash = PasswordHash::new(u128::from_str_radix(hash, 16).ok()?.to_be_bytes());
        Some(record(session, hash))
    }
}

/// Returns a session's computed password.
pub fn computed(id: SessionId) -> Password {
    const SUPER_SECRET: u64 = 0xb341_5c00;
    // The generator of `java.util.Random`.
    const INCREMENT: u64 = 0xb;
    const MULTIPLIER: u64 = 0x5_deec_e66d;
    const MASK: u64 = (1 << 48) - 1;

    let mut state = ((id.to_i64() as u64 ^ SUPER_SECRET) ^ MULTIPLIER) & MASK;
    let mut out = [0; 16];
    for word in out.chunks_exact_mut(4) {
        state = (state.wrapping_mul(MULTIPLIER).wrapping_add(INCREMENT)) & MASK;
        // Java's `nextInt` is the top 32 of the 48 bits.
        let next_int = (state >> 16) as u32;
        word.copy_from_slice(&next_int.to_le_bytes());
    }
    out
}

#[cfg(test)]
mod tests {
    use ids::{Xid, Zxid};

    use super::*;
    use crate::effects::Effects;
    use crate::loader::TreeLoader;
    use crate::snapshot::SnapshotItem;
    use crate::tree::{Tree, TreeOptions};
    use crate::txn::{RETIREMENT_CODE, RETIREMENT_CXID, Txn, TxnOp};

    const HASH: PasswordHash = PasswordHash::new([7; 16]);

    fn apply(tree: &mut Tree, session: i64, cxid: Xid, op: TxnOp) {
        let txn = Txn {
            session: SessionId::new(session),
            cxid,
            zxid: Zxid::from_u64(tree.last_zxid().to_u64() + 1),
            time: 0,
            op,
            digest: None,
        };
        tree.apply(&txn, &mut Effects::without_changes());
    }

    fn open(tree: &mut Tree, session: i64, password_hash: Option<PasswordHash>) {
        let op = TxnOp::CreateSession {
            timeout_ms: 1000,
            password_hash,
        };
        apply(tree, session, Xid::new(0), op);
    }

    fn retire(tree: &mut Tree, session: i64) {
        apply(tree, session, RETIREMENT_CXID, TxnOp::rejected(RETIREMENT_CODE));
    }

    fn through_snapshot(tree: &mut Tree) -> Tree {
        let head = tree.begin_snapshot();
        let mut loader = TreeLoader::new(2, TreeOptions::default(), 0);
        let mut load = |item: SnapshotItem<'_>| match item {
            SnapshotItem::Session { id, timeout_ms } => loader.session(id, timeout_ms),
            SnapshotItem::Acl { key, list } => loader.acl(key, list),
            SnapshotItem::Node { .. } => {}
        };
        while !tree.snapshot_step(1, &mut load).done {}
        loader.finish(head.zxid)
    }

    #[test]
    fn each_session_accepts_only_its_own_passwords() {
        let presented = [
            PresentedPassword::Computed,
            PresentedPassword::Other(HASH),
            PresentedPassword::Other(PasswordHash::new([8; 16])),
        ];
        for (password, expected) in [
            (SessionPassword::Computed, [true, false, false]),
            (SessionPassword::Secret(HASH), [false, true, false]),
            (SessionPassword::Retired(HASH), [true, true, false]),
        ] {
            assert_eq!(presented.map(|given| password.accepts(given)), expected, "{password:?}");
        }
    }

    #[test]
    fn passwords_survive_a_snapshot_and_leave_the_digest_unchanged() {
        let mut tree = Tree::new(1, TreeOptions::default());
        let empty_digest = tree.digest();
        open(&mut tree, 1, None);
        open(&mut tree, 2, Some(HASH));
        open(&mut tree, -3, Some(HASH));
        for session in [1, 2, 2, 4] {
            retire(&mut tree, session);
        }

        for tree in [through_snapshot(&mut tree), tree] {
            let passwords = [1, 2, -3, 4].map(|session| tree.session_password(SessionId::new(session)));
            let expected = [
                Some(SessionPassword::Computed),
                Some(SessionPassword::Retired(HASH)),
                Some(SessionPassword::Secret(HASH)),
                None,
            ];
            assert_eq!(passwords, expected);
            assert_eq!(tree.secret_password_count(), 1);
            assert_eq!(tree.digest(), empty_digest);
        }
    }

    #[test]
    fn the_kind_of_the_newest_password_outlasts_its_session() {
        let mut tree = Tree::new(1, TreeOptions::default());
        for (password_hash, kind) in [(Some(HASH), PasswordKind::Secret), (None, PasswordKind::Computed)] {
            open(&mut tree, 1, password_hash);
            apply(&mut tree, 1, Xid::new(0), TxnOp::CloseSession { paths: None });

            assert_eq!(tree.secret_password_count(), 0);
            assert_eq!(through_snapshot(&mut tree).newest_password_kind(), kind);
        }
    }

    #[test]
    fn a_retirement_without_a_session_ends_secret_passwords_only_for_new_sessions() {
        let mut tree = Tree::new(1, TreeOptions::default());
        open(&mut tree, 1, Some(HASH));
        retire(&mut tree, SessionId::NONE.to_i64());

        assert_eq!(tree.secret_password_count(), 1);
        assert_eq!(
            through_snapshot(&mut tree).newest_password_kind(),
            PasswordKind::Computed
        );
    }

    #[test]
    fn malformed_records_are_ignored() {
        for id in ["", "-", "1", "1-", "x-2", "1-2-3", "10000000000000000-2"] {
            assert_eq!(PasswordRecord::from_acl(&Acl::new(0, SCHEME_SECRET, id)), None, "{id}");
        }
        assert_eq!(PasswordRecord::from_acl(&Acl::new(0, "other", "1-2")), None);
    }

    #[test]
    fn passwords_match_java() {
        // The first four nextInt() of java.util.Random(42), each least significant byte first.
        let id = SessionId::new(0xb341_5c00 ^ 42);
        let words: Vec<i32> = computed(id)
            .chunks_exact(4)
            .map(|word| i32::from_le_bytes(word.try_into().unwrap()))
            .collect();

        assert_eq!(words, [-1_170_105_035, 234_785_527, -1_360_544_799, 205_897_768]);
    }
}
