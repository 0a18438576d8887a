//! The users of a run, and what ACLs allow them. Only the schemes `world`, `digest` and `auth` are modelled.

use std::fmt;
use std::rc::Rc;

use support::wire::code::INVALID_ACL;

/// The permission to read data and children, and to receive events.
pub const READ: i32 = 1;
/// The permission to set data.
pub const WRITE: i32 = 2;
/// The permission to create a child.
pub const CREATE: i32 = 4;
/// The permission to delete a child.
pub const DELETE: i32 = 8;
/// The permission to set the ACL, and to see its digests.
pub const ADMIN: i32 = 16;
/// All permissions.
pub const ALL: i32 = 31;

/// An identity of the scheme `digest`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum User {
    /// An ordinary user.
    Alice,
    /// Another one.
    Bob,
    /// Alice's name with a wrong password. The server accepts it as an identity that no ACL names.
    Impostor,
    /// The user whom no ACL restricts.
    Super,
}

impl User {
    /// Returns the user with these credentials.
    pub fn with_credentials(credentials: &[u8]) -> Option<User> {
        let all = [User::Alice, User::Bob, User::Impostor, User::Super];
        all.into_iter()
            .find(|user| user.credentials().as_bytes() == credentials)
    }

    /// Returns what an auth packet contains.
    pub fn credentials(self) -> &'static str {
        match self {
            User::Alice => "alice:secret",
            User::Bob => "bob:secret",
            User::Impostor => "alice:guess",
            User::Super => "super:secret",
        }
    }

    /// Returns the name that whoAmI reports.
    pub fn name(self) -> &'static str {
        let (name, _) = self.digest().split_once(':').expect("a digest starts with a name");
        name
    }

    /// Returns the id in an ACL.
    pub fn digest(self) -> &'static str {
        match self {
            User::Alice => "alice:aYXlLOpEooaV1cRAvUL1fp9Qt7E=",
            User::Bob => "bob:fyVmFCwVbTJYrznoSu1koqYEYF0=",
            User::Impostor => "alice:WvLUNB0rmjmNl4Fu/uc5wYLJyCk=",
            User::Super => "super:lK75jTNcA+U9vtVEw5vB51mj/w4=",
        }
    }
}

/// What a connection may do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rights {
    /// The users as whom it has authenticated, in order.
    pub users: Rc<[User]>,
    /// Whether the server has `skipACL=yes`.
    pub skips_acl: bool,
}

impl Rights {
    /// Adds an identity.
    pub fn add(&mut self, user: User) {
        if !self.users.contains(&user) {
            self.users = self.users.iter().copied().chain([user]).collect();
        }
    }

    /// Returns whether `acl` grants any of the `wanted` permissions.
    pub fn allow(&self, acl: &Acl, wanted: i32) -> bool {
        if self.skips_acl || self.users.contains(&User::Super) {
            return true;
        }
        acl.0
            .iter()
            .any(|entry| entry.perms & wanted != 0 && self.is_grantee(entry))
    }

    fn is_grantee(&self, entry: &AclEntry) -> bool {
        entry.scheme == "world" || self.users.iter().any(|user| user.digest() == entry.id)
    }
}

/// An access control list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acl(pub Rc<[AclEntry]>);

/// One entry of a list.
#[derive(Clone, PartialEq, Eq)]
pub struct AclEntry {
    /// The permissions that it grants.
    pub perms: i32,
    /// The scheme of `id`.
    pub scheme: String,
    /// The grantee.
    pub id: String,
}

impl AclEntry {
    /// Creates an entry.
    pub fn new(perms: i32, scheme: &str, id: &str) -> AclEntry {
        AclEntry {
            perms,
            scheme: scheme.to_owned(),
            id: id.to_owned(),
        }
    }

    /// Creates an entry for all clients.
    pub fn anyone(perms: i32) -> AclEntry {
        AclEntry::new(perms, "world", "anyone")
    }

    /// Creates an entry for one user.
    pub fn user(perms: i32, user: User) -> AclEntry {
        AclEntry::new(perms, "digest", user.digest())
    }
}

impl fmt::Debug for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{:.10}={:05b}", self.scheme, self.id, self.perms)
    }
}

impl Acl {
    /// Returns the list that allows everything.
    pub fn open() -> Acl {
        Acl([AclEntry::anyone(ALL)].into())
    }

    /// Returns the list that is stored if a connection sends this one.
    ///
    /// # Errors
    /// If the list is invalid.
    pub fn to_stored(&self, rights: &Rights) -> Result<Acl, i32> {
        let mut stored = Vec::new();
        for (index, entry) in self.0.iter().enumerate() {
            let is_duplicate = self.0[..index].contains(entry);
            if is_duplicate {
                continue;
            }
            match entry.scheme.as_str() {
                "auth" if !rights.users.is_empty() => {
                    stored.extend(rights.users.iter().map(|user| AclEntry::user(entry.perms, *user)));
                }
                "world" if entry.id == "anyone" => stored.push(entry.clone()),
                "digest" if entry.id.contains(':') => stored.push(entry.clone()),
                _ => return Err(INVALID_ACL),
            }
        }

        if stored.is_empty() {
            return Err(INVALID_ACL);
        }
        Ok(Acl(stored.into()))
    }

    /// Returns the list as a client without [`ADMIN`] sees it.
    pub fn masked(&self) -> Acl {
        let mask = |entry: &AclEntry| match entry.id.split_once(':') {
            Some((name, _)) => AclEntry::new(entry.perms, &entry.scheme, &format!("{name}:x")),
            None => entry.clone(),
        };
        Acl(self.0.iter().map(mask).collect())
    }
}
