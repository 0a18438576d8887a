//! The eager ACL check (`enableEagerACLCheck`): rejects a write, based on the applied state, before it enters the
//! pipeline.
//!
//! It returns only NOAUTH and INVALIDACL, and takes no zxid. Prep finds all other errors. As in ZooKeeper,
//! createContainer, createTTL and multi are not checked.

use crate::acl::{AclEntry, Identity, perms};
use crate::built_in::is_built_in;
use crate::code::Code;
use crate::path;
use crate::prep::{EXPANSION_MAX_BYTES, PrepSettings};
use crate::request::{CreateKind, Request};
use crate::tree::Tree;

/// Checks a write against the applied tree.
///
/// # Errors
/// `NoAuth` or `InvalidAcl`. The caller replies with that code and zxid 0.
pub fn eager_check(
    tree: &Tree,
    settings: &PrepSettings,
    identities: &[Identity],
    request: &Request<'_>,
) -> Result<(), Code> {
    let (path, wanted) = match request {
        Request::Create(create) if matches!(create.kind, CreateKind::Create | CreateKind::Create2) => {
            let Some(parent) = checked_parent(create.path) else {
                return Ok(());
            };
            check_acl(tree, settings, identities, create.acl.as_deref())?;
            (Some(parent), perms::CREATE)
        }
        Request::Delete { path, .. } => (checked_parent(*path), perms::DELETE),
        Request::SetData { path, .. } => (*path, perms::WRITE),
        Request::SetAcl { path, acl, .. } => {
            check_acl(tree, settings, identities, acl.as_deref())?;
            (*path, perms::ADMIN)
        }
        _ => return Ok(()),
    };

    let Some(node) = path.and_then(|path| tree.get(path)) else {
        return Ok(());
    };
    if settings.schemes.allow(node.acl(), wanted, identities) {
        Ok(())
    } else {
        Err(Code::NoAuth)
    }
}

/// Rejects an invalid ACL. Other errors of the list are left to prep.
fn check_acl(
    tree: &Tree,
    settings: &PrepSettings,
    identities: &[Identity],
    acl: Option<&[AclEntry<'_>]>,
) -> Result<(), Code> {
    let mut expansion_left = EXPANSION_MAX_BYTES;
    match settings.schemes.fix_up(tree, acl, identities, &mut expansion_left) {
        Err(Code::InvalidAcl) => Err(Code::InvalidAcl),
        _ => Ok(()),
    }
}

/// Returns the parent whose ACL applies, or `None` if the path is malformed or built in.
fn checked_parent(path: Option<&str>) -> Option<&str> {
    let path = path?;
    if is_built_in(path) {
        return None;
    }
    path::parent_of_unchecked(path).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{OPEN, READ_ONLY, Server, create, create_acl, delete, set, set_acl};
    use crate::request::ANY_VERSION;

    #[test]
    fn rejects_only_acl_errors_against_the_applied_tree() {
        let mut server = Server::new();
        server.ok(&create_acl("/locked", &[READ_ONLY]));
        let eager = |request: &Request<'_>| eager_check(&server.tree, &server.settings, &server.identities, request);

        for request in [
            create("/locked/x"),
            delete("/locked/x", ANY_VERSION),
            set("/locked", "x", ANY_VERSION),
            set_acl("/locked", &[OPEN], ANY_VERSION),
        ] {
            assert_eq!(eager(&request), Err(Code::NoAuth), "{request:?}");
        }

        assert_eq!(eager(&create_acl("/n", &[])), Err(Code::InvalidAcl));
        for request in [
            create("/n"),
            create("/missing/n"),
            create("nopath"),
            delete("/", ANY_VERSION),
            set("/missing", "x", 9),
        ] {
            assert_eq!(eager(&request), Ok(()), "{request:?}");
        }
    }
}
