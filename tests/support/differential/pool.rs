//! Small pools of paths, values and versions, so that random requests often interact.

use super::request::{Acl, AclList, Data, Path};
use crate::random::Random;
use crate::wire::{ALL_PERMISSIONS, ANY_VERSION};

/// The permission bit for reading a znode.
const READ_PERMISSION: i32 = 1;
/// Each of the five permissions alone, and all permissions except each one.
const PARTIAL_PERMISSIONS: [i32; 10] = [1, 2, 4, 8, 16, 30, 29, 27, 23, 15];

/// Valid paths, which may or may not exist.
const PATHS: [&str; 10] = [
    "/a",
    "/a/b",
    "/a/b/c",
    "/b",
    "/b/a",
    "/c",
    "/d/a",
    "/nothing",
    "/ü/日本",
    "/d/...",
];

/// Paths that sequential creates are likely to produce.
const SEQUENTIAL: [&str; 8] = [
    "/a/s-0000000000",
    "/a/s-0000000001",
    "/a/s-0000000002",
    "/d/s-0000000000",
    "/d/s-0000000001",
    "/a/0000000000",
    "/a/0000000001",
    "/a/b/s-0000000000",
];

/// Path prefixes for sequential creates.
const PREFIXES: [&str; 8] = ["/a/s-", "/a/s-", "/d/s-", "/a/", "/a/b/s-", "/s-", "/a/.", "/b/s-"];

/// The root and paths under /zookeeper, including the quota nodes of /a and /a/b.
const RESERVED: [&str; 11] = [
    "/",
    "/zookeeper",
    "/zookeeper/quota",
    "/zookeeper/config",
    "/zookeeper/quota/a",
    "/zookeeper/quota/a/zookeeper_limits",
    "/zookeeper/quota/a/zookeeper_stats",
    "/zookeeper/quota/a/b",
    "/zookeeper/quota/a/b/zookeeper_limits",
    "/zookeeper/quota/a/b/zookeeper_stats",
    "/zookeeper/own",
];

/// Invalid paths, each invalid for a different reason.
const INVALID_PATHS: [&[u8]; 22] = [
    b"",
    b"nopath",
    b"a/b",
    b"//",
    b"/a/",
    b"/a//b",
    b"/a/.",
    b"/a/..",
    b"/a/./b",
    b"/a/../b",
    b"/.",
    b"/..",
    b"/a/\0",
    b"/a\x01b",
    b"/a\x1f",
    b"/a/\x7f",
    "/a/\u{80}".as_bytes(),
    "/a/\u{e000}".as_bytes(),
    "/a/\u{fff0}".as_bytes(),
    "/a/\u{1f600}".as_bytes(),
    b"/a/\xff\xfe",
    b"/a/\xc3",
];

fn bytes(text: &str) -> Path {
    Some(text.as_bytes().to_vec())
}

/// Picks a path, which may be valid, invalid or null.
pub fn path(random: &mut Random) -> Path {
    #[derive(Clone, Copy)]
    enum Kind {
        Ordinary,
        Sequential,
        Reserved,
        Invalid,
        Null,
    }

    let kinds = [
        (40, Kind::Ordinary),
        (15, Kind::Sequential),
        (25, Kind::Reserved),
        (18, Kind::Invalid),
        (2, Kind::Null),
    ];
    match random.pick_weighted(&kinds) {
        Kind::Ordinary => bytes(random.pick(&PATHS)),
        Kind::Sequential => bytes(random.pick(&SEQUENTIAL)),
        Kind::Reserved => bytes(random.pick(&RESERVED)),
        Kind::Invalid => Some(random.pick(&INVALID_PATHS).to_vec()),
        Kind::Null => None,
    }
}

/// Picks a prefix for a sequential create.
pub fn prefix(random: &mut Random) -> Path {
    bytes(random.pick(&PREFIXES))
}

/// Picks a value, which may be null or empty. Some lengths are near the size at which servers may switch storage.
pub fn data(random: &mut Random) -> Data {
    #[derive(Clone, Copy)]
    enum Size {
        Null,
        Empty,
        Short,
        Medium,
        AboutOnePage,
        Long,
    }

    let sizes = [
        (5, Size::Null),
        (10, Size::Empty),
        (60, Size::Short),
        (10, Size::Medium),
        (10, Size::AboutOnePage),
        (5, Size::Long),
    ];
    let length = match random.pick_weighted(&sizes) {
        Size::Null => return None,
        Size::Empty => 0,
        Size::Short => 1 + random.below(8),
        Size::Medium => 100 + random.below(900),
        Size::AboutOnePage => 4090 + random.below(12),
        Size::Long => 70_000,
    };
    let letter = b'a' + u8::try_from(random.below(26)).expect("less than 26");
    Some(vec![letter; length])
}

/// Picks a value for a quota node. It is never null and always parses.
pub fn quota(random: &mut Random) -> Data {
    let number = |random: &mut Random| random.pick(&["-1", "0", "1", "2", "3", "10", "100"]);
    let soft = format!("count={},bytes={}", number(random), number(random));
    let text = match random.below(4) {
        0 => soft,
        1 => format!(
            "{soft}=;byteHardLimit={};countHardLimit={}",
            number(random),
            number(random)
        ),
        2 => format!("countHardLimit={}", number(random)),
        _ => format!("byteHardLimit={},count=-1", number(random)),
    };
    Some(text.into_bytes())
}

/// Picks an expected version for a request. `current` is the version that the znode probably has.
pub fn version(random: &mut Random, current: i32) -> i32 {
    let matching = random.pick_weighted(&[(50, Some(ANY_VERSION)), (35, Some(current)), (15, None)]);
    matching.unwrap_or_else(|| random.pick(&[0, 1, 2, 3, -2, i32::MAX, i32::MIN]))
}

/// Picks a watch flag. Any byte other than 0 means true.
pub fn watch(random: &mut Random) -> u8 {
    random.pick(&[0, 0, 1, 1, 1, 2, 255])
}

/// A user and the SHA-1 of `bob:pw` in base64, as the digest scheme stores them.
pub const BOB: &str = "bob:ikIaKsbtGweaHnb/jKn7OHqbunM=";
/// The super user in the same format, for the servers' configuration.
pub const SUPER: &str = "super:Z3dqc6aPbvbSpFf45hrhLBB44xU=";

/// Picks credentials for the digest scheme: one of a few users (so that identities match ACLs), or the super user.
pub fn auth_data(random: &mut Random) -> Data {
    const CREDENTIALS: [(u32, Option<&[u8]>); 8] = [
        (40, Some(b"bob:pw")),
        (25, Some(b"amy:pw")),
        (15, Some(b"super:duper")),
        (5, Some(b"nocolon")),
        (5, Some(b"bob:")),
        (3, Some(b"")),
        (4, Some(b"\xff:\xfe")),
        (3, None),
    ];
    random.pick_weighted(&CREDENTIALS).map(<[u8]>::to_vec)
}

/// Returns the super user's credentials, which bypass all ACLs.
pub fn super_auth() -> Data {
    Some(b"super:duper".to_vec())
}

/// Returns the ACL that grants all permissions to all clients.
pub fn open_acl() -> AclList {
    Some(vec![world(ALL_PERMISSIONS)])
}

/// Picks an ACL list, usually the open one.
pub fn acl(random: &mut Random) -> AclList {
    if random.chance(84) {
        open_acl()
    } else {
        unusual_acl(random)
    }
}

/// Picks a restrictive or invalid ACL list.
pub fn unusual_acl(random: &mut Random) -> AclList {
    #[derive(Clone, Copy)]
    enum Kind {
        ReadOnly,
        Creator,
        SomePermissions,
        Arbitrary,
        Empty,
        Null,
    }

    let kinds = [
        (24, Kind::ReadOnly),
        (30, Kind::Creator),
        (10, Kind::SomePermissions),
        (30, Kind::Arbitrary),
        (3, Kind::Empty),
        (3, Kind::Null),
    ];
    match random.pick_weighted(&kinds) {
        Kind::ReadOnly => Some(vec![world(READ_PERMISSION)]),
        Kind::Creator => Some(vec![entry(ALL_PERMISSIONS, "auth", "")]),
        Kind::SomePermissions => Some(vec![world(random.pick(&PARTIAL_PERMISSIONS))]),
        Kind::Arbitrary => {
            let count = 1 + random.below(3);
            Some((0..count).map(|_| any_entry(random)).collect())
        }
        Kind::Empty => Some(Vec::new()),
        Kind::Null => None,
    }
}

fn world(perms: i32) -> Acl {
    entry(perms, "world", "anyone")
}

fn entry(perms: i32, scheme: &str, id: &str) -> Acl {
    Acl {
        perms,
        scheme: Some(scheme.to_owned()),
        id: Some(id.to_owned()),
    }
}

/// A variety of valid and invalid schemes and ids.
const ENTRIES: [(&str, &str); 35] = [
    ("world", "anyone"),
    ("world", "anyone"),
    ("world", "nobody"),
    ("world", ""),
    ("auth", ""),
    ("auth", "ignored"),
    ("digest", BOB),
    ("digest", BOB),
    ("digest", "bob:pw"),
    ("digest", "bob"),
    ("digest", "bob:"),
    ("digest", ":pw"),
    ("digest", "a:b:c"),
    ("digest", "a:b::"),
    ("digest", ""),
    ("ip", "127.0.0.1"),
    ("ip", "127.0.0.0/8"),
    ("ip", "10.0.0.0/8"),
    ("ip", "0.0.0.0/0"),
    ("ip", "127.0.0.1/33"),
    ("ip", "127.0.0.1/-1"),
    ("ip", "127.0.0"),
    ("ip", "::1"),
    ("ip", "fe80::/10"),
    ("ip", "::1/129"),
    ("ip", "name"),
    ("ip", ""),
    ("super", "super"),
    ("sasl", "me@REALM"),
    ("sasl", "me/a/b@REALM"),
    ("x509", "CN=me,O=Example"),
    ("x509", "CN=me,"),
    ("x509", ""),
    ("nosuch", "x"),
    ("", ""),
];

fn any_entry(random: &mut Random) -> Acl {
    #[derive(Clone, Copy)]
    enum Permissions {
        All,
        Subset,
        Unusual,
    }

    let choices = [
        (50, Permissions::All),
        (45, Permissions::Subset),
        (5, Permissions::Unusual),
    ];
    let perms = match random.pick_weighted(&choices) {
        Permissions::All => ALL_PERMISSIONS,
        Permissions::Subset => i32::try_from(random.below(32)).expect("less than 32"),
        Permissions::Unusual => random.pick(&[0, 32, -1, 0x40, i32::MIN]),
    };
    let (scheme, id) = random.pick(&ENTRIES);
    let mut acl = entry(perms, scheme, id);

    // Rarely, a field is null.
    match random.below(60) {
        0 => acl.scheme = None,
        1 => acl.id = None,
        _ => {}
    }
    acl
}
