//! Adds to a copied ACL what the creator of a znode needs to use it, and to remove its children.
//!
//! An ancestor often lets its users create znodes, but not delete each other's, as `ip:10.0.0.0/8:cr` does. An exact
//! copy of that ACL would give a queue from which no client can take an item.
//!
//! Invariant: only one entry changes, and it applies to the creator. It is the first of these that exists:
//!
//! 1. An entry for one of the creator's authenticated identities.
//! 2. The `ip` entry for the smallest network from which the creator may create.
//! 3. A new entry for the creator's authenticated identities.
//! 4. `world:anyone`, if it may create and delete. It gains only the write permission, which allows nothing that a
//!    delete and a create could not do.

use client::{Acl, Client, ClientError};
use tree::acl::{Identity, perms};
use tree::scheme::Schemes;

use super::{is_anyone, perms_of_anyone};

/// The permissions that the recipes use.
const NEEDED: i32 = perms::CREATE | perms::DELETE | perms::READ | perms::WRITE;
/// The schemes that the server substitutes for `auth`.
const AUTHENTICATED_SCHEMES: [&str; 3] = ["digest", "sasl", "x509"];

/// Completes ACLs for one client. It asks for that client's identities at most once, and only if they matter.
pub(super) struct Completer<'a> {
    client: &'a Client,
    identities: Identities,
}

/// What the server has reported about the client.
enum Identities {
    NotAsked,
    Unknown,
    Known(Vec<Identity>),
}

impl<'a> Completer<'a> {
    /// Creates a completer for the znodes that `client` creates.
    pub(super) fn new(client: &'a Client) -> Completer<'a> {
        Completer {
            client,
            identities: Identities::NotAsked,
        }
    }

    /// Returns a handle that creates znodes with the completed `acl`.
    pub(super) async fn creator_with(&mut self, mut acl: Vec<Acl<'static>>) -> Result<Client, ClientError> {
        if creators(&acl).all(|entry| is_complete(entry, &acl)) {
            return Ok(self.client.with_acl(acl));
        }

        if matches!(self.identities, Identities::NotAsked) {
            let reported = Box::pin(self.client.identities()).await?;
            self.identities = reported.map_or(Identities::Unknown, Identities::Known);
        }
        match &self.identities {
            Identities::Known(identities) => complete(&mut acl, identities),
            Identities::NotAsked | Identities::Unknown => complete_only_creator(&mut acl),
        }
        Ok(self.client.with_acl(acl))
    }

    /// Returns whether the client is known to have the delete permission in an `acl` that this has completed.
    pub(super) fn may_delete(&self, acl: &[Acl<'_>]) -> bool {
        let Identities::Known(identities) = &self.identities else {
            return false;
        };
        let is_own = |entry: &Acl<'_>| scheme_of(entry) == "auth" || applies_to(entry, identities);
        let grants_delete = |entry: &Acl<'_>| entry.perms & perms::DELETE != 0 && is_own(entry);
        is_super(identities) || acl.iter().any(grants_delete)
    }
}

fn is_super(identities: &[Identity]) -> bool {
    identities.iter().any(|identity| &*identity.scheme == "super")
}

/// Grants a client with these `identities` what it lacks.
fn complete(acl: &mut Vec<Acl<'static>>, identities: &[Identity]) {
    let own_entries = acl.iter().filter(|entry| applies_to(entry, identities));
    let granted = own_entries.fold(0, |granted, entry| granted | entry.perms);
    let missing = NEEDED & !granted;
    if missing == 0 || is_super(identities) {
        return;
    }

    let is_authenticated = |identity: &Identity| AUTHENTICATED_SCHEMES.contains(&&*identity.scheme);
    if let Some(entry) = narrowest_own_entry(acl, identities) {
        entry.perms |= missing;
    } else if identities.iter().any(is_authenticated) {
        // Without the admin permission, the creator could not read its own digest to copy it again.
        acl.push(Acl::new(perms::ALL, "auth", ""));
    } else {
        complete_anyone(acl);
    }
}

/// Completes an ACL without the creator's identities. Its entry is certain only if no other one may create.
fn complete_only_creator(acl: &mut [Acl<'static>]) {
    if creators(acl).count() > 1 {
        return;
    }
    let missing = (perms::DELETE | perms::WRITE) & !perms_of_anyone(acl);
    match acl.iter_mut().find(|entry| may_create(entry) && !is_anyone(entry)) {
        Some(entry) => entry.perms |= missing,
        None => complete_anyone(acl),
    }
}

fn complete_anyone(acl: &mut [Acl<'static>]) {
    let replacing = perms::CREATE | perms::DELETE;
    let may_replace = perms_of_anyone(acl) & replacing == replacing;
    if may_replace && let Some(entry) = acl.iter_mut().find(|entry| is_anyone(entry)) {
        entry.perms |= perms::WRITE;
    }
}

/// Returns the entry for an authenticated identity, or else for the smallest network from which the client may create.
fn narrowest_own_entry<'e>(acl: &'e mut [Acl<'static>], identities: &[Identity]) -> Option<&'e mut Acl<'static>> {
    let is_candidate = |entry: &Acl<'_>| {
        let is_own = !is_anyone(entry) && applies_to(entry, identities);
        is_own && (scheme_of(entry) != "ip" || may_create(entry))
    };
    let candidates = acl.iter_mut().filter(|entry| is_candidate(entry));
    candidates.max_by_key(|entry| (scheme_of(entry) != "ip", prefix_len(entry)))
}

/// Returns whether `entry` applies to one of the `identities`, in which a digest is only a user's name.
fn applies_to(entry: &Acl<'_>, identities: &[Identity]) -> bool {
    let scheme = scheme_of(entry);
    let mut id = entry.id.id.as_deref().unwrap_or_default();
    if scheme == "digest" {
        id = id.split(':').next().unwrap_or_default();
    }
    let entry = tree::acl::Acl::new(perms::ALL, scheme, id);
    Schemes::default().allow(&[entry], perms::ALL, identities)
}

/// Returns the prefix length of an `ip` entry. A single address has the greatest.
fn prefix_len(entry: &Acl<'_>) -> u32 {
    let network = entry.id.id.as_deref().and_then(|id| id.split_once('/'));
    network.and_then(|(_, len)| len.parse().ok()).unwrap_or(u32::MAX)
}

fn creators<'e>(acl: &'e [Acl<'static>]) -> impl Iterator<Item = &'e Acl<'static>> {
    acl.iter().filter(|entry| may_create(entry))
}

/// Returns whether `acl` grants all needed permissions to the clients of its `entry`.
fn is_complete(entry: &Acl<'_>, acl: &[Acl<'_>]) -> bool {
    (entry.perms | perms_of_anyone(acl)) & NEEDED == NEEDED
}

fn may_create(entry: &Acl<'_>) -> bool {
    entry.perms & perms::CREATE != 0
}

fn scheme_of<'e>(entry: &'e Acl<'_>) -> &'e str {
    entry.id.scheme.as_deref().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use tree::acl::letters;

    use super::*;

    fn parse(text: &'static str) -> Vec<Acl<'static>> {
        let parse_entry = |entry: &'static str| {
            let (scheme, rest) = entry.split_once(':').unwrap();
            let (id, granted) = rest.rsplit_once(':').unwrap();
            let bits = perms::LETTERS.iter().filter(|(_, letter)| granted.contains(*letter));
            Acl::new(bits.map(|(bit, _)| bit).sum(), scheme, id)
        };
        text.split(',').map(parse_entry).collect()
    }

    fn format(acl: &[Acl<'_>]) -> String {
        let format_entry = |entry: &Acl<'_>| {
            let id = entry.id.id.as_deref().unwrap();
            format!("{}:{id}:{}", scheme_of(entry), letters(entry.perms))
        };
        acl.iter().map(format_entry).collect::<Vec<_>>().join(",")
    }

    /// Returns `acl` as it is completed for a client at 10.1.2.3, which has also the `identity` unless that is empty.
    fn completed(acl: &'static str, identity: &str) -> String {
        let mut identities = vec![Identity::new("ip", "10.1.2.3")];
        if let Some((scheme, id)) = identity.split_once(':') {
            identities.push(Identity::new(scheme, id));
        }
        let mut acl = parse(acl);
        complete(&mut acl, &identities);
        format(&acl)
    }

    #[test]
    fn only_the_creators_narrowest_entry_grows() {
        let cases = [
            (
                "ip:10.0.0.0/8:cr,ip:11.0.0.0/8:cr",
                "",
                "ip:10.0.0.0/8:cdrw,ip:11.0.0.0/8:cr",
            ),
            (
                "ip:10.1.2.3:cr,ip:10.0.0.0/8:cr",
                "",
                "ip:10.1.2.3:cdrw,ip:10.0.0.0/8:cr",
            ),
            ("ip:10.1.0.0/16:c,ip:10.1.2.3:r", "", "ip:10.1.0.0/16:cdw,ip:10.1.2.3:r"),
            ("sasl:amy:cr,sasl:bob:cr", "sasl:amy", "sasl:amy:cdrw,sasl:bob:cr"),
            ("sasl:amy:r,ip:10.1.2.3:c", "sasl:amy", "sasl:amy:drw,ip:10.1.2.3:c"),
            ("x509:CN=a:cdr,x509:CN=b:cr", "x509:CN=a", "x509:CN=a:cdrw,x509:CN=b:cr"),
            (
                "digest:amy:H:ca,world:anyone:r",
                "digest:amy",
                "digest:amy:H:cdwa,world:anyone:r",
            ),
            ("world:anyone:cr", "sasl:amy", "world:anyone:cr,auth::cdrwa"),
            ("world:anyone:cdr", "", "world:anyone:cdrw"),
        ];
        for (acl, identity, expected) in cases {
            assert_eq!(completed(acl, identity), expected);
        }
    }

    #[test]
    fn an_acl_stays_if_it_suffices_or_only_strangers_could_gain() {
        let cases = [
            ("sasl:amy:cdrw,sasl:bob:cr", "sasl:amy"),
            ("ip:10.0.0.0/8:cr,sasl:amy:dw", "sasl:amy"),
            ("ip:10.0.0.0/8:cr", "super:"),
            ("sasl:amy:cdrwa,world:anyone:cr", ""),
            ("sasl:amy:cr,ip:10.0.0.0/8:r", ""),
        ];
        for (acl, identity) in cases {
            assert_eq!(completed(acl, identity), acl);
        }
    }

    #[test]
    fn without_identities_only_a_single_creator_is_completed() {
        let cases = [
            ("ip:10.0.0.0/8:cr,sasl:bob:r", "ip:10.0.0.0/8:cdrw,sasl:bob:r"),
            ("sasl:amy:cr,sasl:bob:cr", "sasl:amy:cr,sasl:bob:cr"),
            ("world:anyone:cr", "world:anyone:cr"),
        ];
        for (acl, expected) in cases {
            let mut acl = parse(acl);
            complete_only_creator(&mut acl);
            assert_eq!(format(&acl), expected);
        }
    }
}
