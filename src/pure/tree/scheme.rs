//! ACL schemes: validates a client's ACL and matches entries against identities.
//!
//! Create and setACL call `fix_up` (ZooKeeper's `PrepRequestProcessor.fixupACL`) to get the list to store. Every
//! operation calls `allow`. Neither reads any node. Lists from requests have passed `fix_up`, but lists loaded from
//! disk may not have.
//!
//! Authentication happens elsewhere. Identities, including sasl and x509 ones, can also arrive with requests forwarded
//! by Java members.

use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::net::Ipv6Addr;

use crate::acl::{Acl, AclEntry, AclList, Identity, perms};
use crate::code::Code;
use crate::tree::Tree;
use crate::{acl_table, x500};

/// Which schemes are enabled, and whether ACLs are enforced.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Schemes {
    /// `DigestAuthenticationProvider.enabled`.
    pub digest: bool,
    /// `skipACL=yes`: every check passes.
    pub skip_acl: bool,
    /// `letAnySaslUserDoX`: `sasl` entries with this id apply to every client authenticated by SASL.
    pub any_sasl_user: Option<Arc<str>>,
}

impl Default for Schemes {
    fn default() -> Schemes {
        Schemes {
            digest: true,
            skip_acl: false,
            any_sasl_user: None,
        }
    }
}

/// The schemes that have an authentication provider.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Provider {
    Digest,
    Ip,
    Sasl,
    X509,
}

impl Schemes {
    fn provider(&self, scheme: &str) -> Option<Provider> {
        match scheme {
            "digest" if self.digest => Some(Provider::Digest),
            "ip" => Some(Provider::Ip),
            "sasl" => Some(Provider::Sasl),
            "x509" => Some(Provider::X509),
            _ => None,
        }
    }

    /// Returns whether `acl` grants any of the `wanted` permissions to any identity in `identities`.
    pub fn allow(&self, acl: &[Acl], wanted: i32, identities: &[Identity]) -> bool {
        if self.skip_acl || acl.is_empty() {
            return true;
        }
        // Check `world:anyone` first. It is the common case and needs no identities.
        let granting = || acl.iter().filter(|entry| entry.perms & wanted != 0);
        if granting().any(Acl::is_anyone) {
            return true;
        }

        let is_super = identities.iter().any(|identity| &*identity.scheme == "super");
        is_super || granting().any(|entry| self.matches_any(entry, identities))
    }

    /// Returns whether `identities` may read a node with `acl`. A quota's node also has the ACL of its target.
    #[inline]
    pub fn allow_read(&self, acl: &[Acl], target_acl: Option<&AclList>, identities: &[Identity]) -> bool {
        let allows = |acl: &[Acl]| self.allow(acl, perms::READ, identities);
        allows(acl) && target_acl.is_none_or(|acl| allows(acl))
    }

    /// Returns whether `entry` applies to any of the `identities`.
    fn matches_any(&self, entry: &Acl, identities: &[Identity]) -> bool {
        let Some(provider) = self.provider(&entry.scheme) else {
            return false;
        };
        let mut same_scheme = identities.iter().filter(|identity| identity.scheme == entry.scheme);
        same_scheme.any(|identity| self.id_matches(provider, &identity.id, &entry.id))
    }

    fn id_matches(&self, provider: Provider, identity: &str, entry: &str) -> bool {
        match provider {
            Provider::Digest | Provider::X509 => identity == entry,
            Provider::Ip => ip_matches(identity, entry),
            Provider::Sasl => {
                let is_for_all = self.any_sasl_user.as_deref() == Some(entry);
                is_for_all || identity == entry || identity == "super"
            }
        }
    }

    /// Returns whether the `auth` scheme expands to `identity`. An IP address does not qualify, as it involves no
    /// authentication.
    fn is_authenticated(&self, identity: &Identity) -> bool {
        self.provider(&identity.scheme)
            .is_some_and(|provider| provider != Provider::Ip)
    }

    /// Validates and normalises a client's ACL, and returns the list to store.
    ///
    /// `expansion_left` is the request's remaining byte budget for `auth` entries. The budget is needed because such an
    /// entry takes only 16 bytes in the frame, but expands to all of the connection's authenticated identities.
    ///
    /// # Errors
    /// `InvalidAcl`, or `MarshallingError` for a null id in a scheme that uses ids, and for a null that ZooKeeper would
    /// hit while removing duplicates.
    pub(crate) fn fix_up(
        &self,
        tree: &Tree,
        requested: Option<&[AclEntry<'_>]>,
        identities: &[Identity],
        expansion_left: &mut usize,
    ) -> Result<AclList, Code> {
        let requested = requested.unwrap_or_default();
        if requested.is_empty() {
            return Err(Code::InvalidAcl);
        }

        let acls = tree.store().acls();
        if is_open_list(requested) {
            return Ok(acls.list(acl_table::OPEN).clone());
        }

        let unique = without_duplicates(requested)?;
        let mut fixed: Vec<Acl> = Vec::with_capacity(unique.len());
        for entry in unique {
            self.fix_up_entry(entry, identities, &mut fixed, expansion_left)?;
        }

        // If the list is unchanged and already interned, reuse it.
        match acls.find(requested) {
            Some(known) if **known == *fixed => Ok(known.clone()),
            _ => Ok(AclList::from(fixed)),
        }
    }

    /// Validates one entry, and appends what it stands for to `fixed`.
    fn fix_up_entry(
        &self,
        entry: &AclEntry<'_>,
        identities: &[Identity],
        fixed: &mut Vec<Acl>,
        expansion_left: &mut usize,
    ) -> Result<(), Code> {
        let scheme = entry.scheme.ok_or(Code::InvalidAcl)?;
        if scheme == "auth" {
            return self.expand_auth(entry.perms, identities, fixed, expansion_left);
        }

        let provider = self.provider(scheme);
        if provider.is_none() && scheme != "world" {
            return Err(Code::InvalidAcl);
        }

        let id = entry.id.ok_or(Code::MarshallingError)?;
        let is_valid = match provider {
            Some(Provider::Digest) => is_digest_id(id),
            Some(Provider::Ip) => parse_ip_entry(id).is_some(),
            Some(Provider::Sasl) => is_kerberos_name(id),
            Some(Provider::X509) => x500::is_name(id),
            // Only the `world` scheme is valid without a provider.
            None => id == "anyone",
        };
        if !is_valid {
            return Err(Code::InvalidAcl);
        }
        fixed.push(Acl::new(entry.perms, scheme, id));
        Ok(())
    }

    /// Appends an entry with `perms` for each authenticated identity. There must be at least one.
    fn expand_auth(
        &self,
        perms: i32,
        identities: &[Identity],
        fixed: &mut Vec<Acl>,
        expansion_left: &mut usize,
    ) -> Result<(), Code> {
        let len_before = fixed.len();
        for identity in identities.iter().filter(|identity| self.is_authenticated(identity)) {
            let bytes = identity.scheme.len() + identity.id.len() + size_of::<Acl>();
            *expansion_left = expansion_left.checked_sub(bytes).ok_or(Code::InvalidAcl)?;
            fixed.push(Acl::new(perms, &identity.scheme, &identity.id));
        }

        if fixed.len() == len_before {
            return Err(Code::InvalidAcl);
        }
        Ok(())
    }

    /// Returns the user name that whoAmI reports for an identity. It is empty if the scheme has no provider.
    pub fn user_name<'i>(&self, identity: &'i Identity) -> &'i str {
        match self.provider(&identity.scheme) {
            Some(Provider::Digest) => identity.id.split(':').next().unwrap_or_default(),
            Some(Provider::Ip | Provider::Sasl | Provider::X509) => &identity.id,
            None => "",
        }
    }
}

/// Returns whether the only entry grants all permissions to everyone, as in nearly every request.
fn is_open_list(requested: &[AclEntry<'_>]) -> bool {
    let [entry] = requested else { return false };
    entry.perms == perms::ALL && entry.scheme == Some("world") && entry.id == Some("anyone")
}

/// Removes duplicates, keeping the first of each. ZooKeeper compares each entry with all kept ones by permissions,
/// scheme and id, in that order, and fails if it reaches a null in the new entry.
fn without_duplicates<'s, 'a>(requested: &'s [AclEntry<'a>]) -> Result<Vec<&'s AclEntry<'a>>, Code> {
    // A frame can hold tens of thousands of entries, so a quadratic search would stall the server.
    let mut kept = BTreeSet::new();
    let mut unique = Vec::with_capacity(requested.len());
    for entry in requested {
        if compares_null(&kept, entry) {
            return Err(Code::MarshallingError);
        }
        if kept.insert(*entry) {
            unique.push(entry);
        }
    }
    Ok(unique)
}

/// Returns whether ZooKeeper would hit a null field of `entry` while comparing it with the `kept` entries. That happens
/// if a kept entry equals `entry` in all the fields that are compared before the null one.
fn compares_null<'a>(kept: &BTreeSet<AclEntry<'a>>, entry: &AclEntry<'a>) -> bool {
    if entry.scheme.is_some() && entry.id.is_some() {
        return false;
    }

    // `None` sorts before every string, so `lowest` sorts before all kept entries that share its leading fields. If
    // there is such an entry, it is the first one in the set from `lowest` on.
    let lowest = AclEntry { id: None, ..*entry };
    let Some(next) = kept.range(lowest..).next() else {
        return false;
    };
    next.perms == entry.perms && (entry.scheme.is_none() || next.scheme == entry.scheme)
}

/// Returns whether `id` has exactly two parts under Java's `split(":")`, which drops trailing empty parts.
fn is_digest_id(id: &str) -> bool {
    let trimmed = id.trim_end_matches(':');
    !trimmed.is_empty() && trimmed.split(':').count() == 2
}

/// Returns whether `id` is `service[/host]@realm`, or any name without a realm.
pub(crate) fn is_kerberos_name(id: &str) -> bool {
    let Some((principal, realm)) = id.split_once('@') else {
        return true;
    };
    principal.matches('/').count() <= 1 && !realm.contains(['/', '@'])
}

/// An IPv4 or IPv6 address.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Address {
    bits: u128,
    bit_len: u32,
}

fn parse_address(text: &str) -> Option<Address> {
    if let Some(v4) = parse_ipv4(text) {
        return Some(Address {
            bits: u128::from(v4),
            bit_len: u32::BITS,
        });
    }
    if text.contains('.') {
        return None; // IPv4 notation inside an IPv6 address is not accepted.
    }

    let v6: Ipv6Addr = text.parse().ok()?;
    Some(Address {
        bits: v6.to_bits(),
        bit_len: Ipv6Addr::BITS,
    })
}

/// Parses four decimal numbers as Java's `Integer.parseInt` does, allowing leading zeros and a plus sign.
fn parse_ipv4(text: &str) -> Option<u32> {
    let mut parts = text.split('.');
    let mut bits = 0;
    for _ in 0..4 {
        let part: u8 = parse_java_int(parts.next()?)?.try_into().ok()?;
        bits = (bits << 8) | u32::from(part);
    }
    parts.next().is_none().then_some(bits)
}

fn parse_java_int(text: &str) -> Option<i32> {
    text.parse().ok()
}

/// The addresses that share their first `prefix_len` bits with `base`.
struct Network {
    base: Address,
    prefix_len: u32,
}

/// Parses the id of an `ip` entry: `address/prefix length`, or a single address.
fn parse_ip_entry(id: &str) -> Option<Network> {
    let Some((text, prefix_len)) = id.split_once('/') else {
        let base = parse_address(id)?;
        return Some(Network {
            base,
            prefix_len: base.bit_len,
        });
    };

    let base = parse_address(text)?;
    let prefix_len = u32::try_from(parse_java_int(prefix_len)?).ok()?;
    (prefix_len <= base.bit_len).then_some(Network { base, prefix_len })
}

/// Returns whether the address `identity` is in the network that `entry` describes.
fn ip_matches(identity: &str, entry: &str) -> bool {
    let Some(Network { base, prefix_len }) = parse_ip_entry(entry) else {
        return false;
    };
    let Some(client) = parse_address(identity) else {
        return false;
    };

    let host_len = base.bit_len - prefix_len;
    // The shift overflows only for an IPv6 prefix of length 0, in which no bit can differ.
    let differing_prefix_bits = (base.bits ^ client.bits).checked_shr(host_len).unwrap_or(0);
    base.bit_len == client.bit_len && differing_prefix_bits == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::acl_entry;
    use crate::tree::TreeOptions;

    fn null_id(perms: i32, scheme: &str) -> AclEntry<'_> {
        AclEntry {
            perms,
            scheme: Some(scheme),
            id: None,
        }
    }

    /// Fixes up a list with the default schemes, and a budget of 4 KiB for `auth` entries.
    fn fix_up(requested: &[AclEntry<'_>], identities: &[Identity]) -> Result<Vec<Acl>, Code> {
        let tree = Tree::new(1, TreeOptions::default());
        let mut expansion_left = 4096;
        Schemes::default()
            .fix_up(&tree, Some(requested), identities, &mut expansion_left)
            .map(|list| list.to_vec())
    }

    #[test]
    fn fix_up_drops_duplicates_and_expands_auth() {
        let identities = [
            Identity::new("ip", "127.0.0.1"),
            Identity::new("digest", "a:h"),
            Identity::new("super", ""),
        ];
        let world = acl_entry(perms::READ, "world", "anyone");

        assert_eq!(
            fix_up(&[world, world], &identities),
            Ok(Vec::from([Acl::new(perms::READ, "world", "anyone")]))
        );

        let auth = null_id(perms::ALL, "auth");
        let explicit = acl_entry(perms::ALL, "digest", "a:h");
        let fixed = fix_up(&[auth, explicit], &identities).unwrap();
        assert_eq!(fixed.len(), 2, "duplicates created by expansion are kept");
        assert_eq!(
            fix_up(&[auth], &identities[..1]),
            Err(Code::InvalidAcl),
            "an IP address is not an authenticated identity"
        );
    }

    /// Regression: each 16-byte `auth` entry expanded to all identities, so a 1 MB request grew to gigabytes.
    #[test]
    fn auth_expands_within_its_budget_only() {
        let identities = [Identity::new("digest", &alloc::format!("{}:h", "u".repeat(1000)))];
        // Each entry expands to slightly more than 1 KiB, so three fit in the budget. Their permissions differ, so that
        // none is a duplicate.
        let auth = |perms| null_id(perms, "auth");
        assert_eq!(fix_up(&[auth(1), auth(2), auth(3)], &identities).unwrap().len(), 3);
        assert_eq!(
            fix_up(&[auth(1), auth(2), auth(3), auth(4)], &identities),
            Err(Code::InvalidAcl)
        );
    }

    /// Regression: each entry was compared with all previous ones, so one request stalled the server for many seconds.
    #[test]
    fn many_entries_are_deduplicated_without_quadratic_time() {
        let ids: Vec<_> = (0..40_000).map(|id| alloc::format!("{id}:x")).collect();
        let mut requested: Vec<_> = ids.iter().map(|id| acl_entry(perms::READ, "digest", id)).collect();
        requested.extend_from_within(..100);
        assert_eq!(fix_up(&requested, &[]).unwrap().len(), ids.len());
    }

    #[test]
    fn fix_up_rejects_unknown_schemes_and_invalid_ids() {
        for bad in [
            acl_entry(perms::READ, "world", "me"),
            acl_entry(perms::READ, "super", "x"),
            acl_entry(perms::READ, "sasl", "a@b@c"),
            acl_entry(perms::READ, "x509", "x"),
            acl_entry(perms::READ, "key", "x"),
            acl_entry(perms::READ, "digest", "a"),
        ] {
            assert_eq!(fix_up(&[bad], &[]), Err(Code::InvalidAcl), "{bad:?}");
        }

        assert_eq!(fix_up(&[], &[]), Err(Code::InvalidAcl));
        let null_scheme = AclEntry {
            perms: perms::READ,
            scheme: None,
            id: Some("x"),
        };

        assert_eq!(fix_up(&[null_scheme], &[]), Err(Code::InvalidAcl));
        assert_eq!(
            fix_up(&[null_id(perms::READ, "digest")], &[]),
            Err(Code::MarshallingError)
        );
        assert_eq!(fix_up(&[null_id(perms::READ, "key")], &[]), Err(Code::InvalidAcl));
    }

    #[test]
    fn a_null_fails_when_it_is_compared() {
        let no_id = null_id(perms::READ, "digest");
        let no_scheme = AclEntry { scheme: None, ..no_id };
        let valid = acl_entry(perms::READ, "digest", "a:b");
        let other_perms = acl_entry(perms::WRITE, "digest", "a:b");
        let unknown_scheme = acl_entry(perms::READ, "nosuch", "x");

        assert_eq!(fix_up(&[valid, no_scheme], &[]), Err(Code::MarshallingError));
        assert_eq!(fix_up(&[no_scheme, no_scheme], &[]), Err(Code::MarshallingError));
        assert_eq!(fix_up(&[no_scheme, valid], &[]), Err(Code::InvalidAcl));
        assert_eq!(fix_up(&[other_perms, no_scheme], &[]), Err(Code::InvalidAcl));

        // The null is detected before the unknown scheme.
        assert_eq!(
            fix_up(&[unknown_scheme, valid, no_id], &[]),
            Err(Code::MarshallingError)
        );
        assert_eq!(fix_up(&[unknown_scheme, no_id], &[]), Err(Code::InvalidAcl));
    }

    #[test]
    fn digest_ids_have_two_parts() {
        assert!(is_digest_id("a:b"));
        assert!(is_digest_id(":b"));
        assert!(is_digest_id("a:b::"));
        assert!(!is_digest_id("a"));
        assert!(!is_digest_id("a:"));
        assert!(!is_digest_id("a:b:c"));
        assert!(!is_digest_id(":"));
    }

    /// Regression: these identities, forwarded by Java members, matched no entry, so clients lost access under a
    /// Ringkeeper leader.
    #[test]
    fn sasl_and_x509_identities_match_entries() {
        let alice = "CN=alice,O=x";
        let bob = "bob/host@REALM";
        let identities = [
            Identity::new("ip", "::1"),
            Identity::new("x509", alice),
            Identity::new("sasl", bob),
        ];
        let auth = fix_up(&[acl_entry(perms::ALL, "auth", "")], &identities);

        let expected = Vec::from([Acl::new(perms::ALL, "x509", alice), Acl::new(perms::ALL, "sasl", bob)]);
        assert_eq!(auth, Ok(expected));

        let allows = |scheme, id, identities: &[Identity]| {
            let acl = [Acl::new(perms::READ, scheme, id)];
            Schemes::default().allow(&acl, perms::READ, identities)
        };
        assert!(allows("x509", alice, &identities));
        assert!(!allows("x509", "O=x,CN=alice", &identities));
        assert!(!allows("x509", bob, &identities));
        assert!(allows("sasl", bob, &identities));
        assert!(!allows("sasl", "bob", &identities));
        assert!(!allows("digest", bob, &identities));
        assert!(allows("sasl", bob, &[Identity::new("sasl", "super")]));

        assert!(!allows("x509", alice, &[Identity::new("x509", "super")]));
    }

    #[test]
    fn an_entry_for_any_sasl_user_matches_only_sasl_identities() {
        let for_all = Schemes {
            any_sasl_user: Some("staff".into()),
            ..Schemes::default()
        };

        let allows_bob = |entry_id: &str, bobs_scheme: &str| {
            let acl = [Acl::new(perms::READ, "sasl", entry_id)];
            for_all.allow(&acl, perms::READ, &[Identity::new(bobs_scheme, "bob")])
        };

        assert!(allows_bob("staff", "sasl"));
        assert!(!allows_bob("eve", "sasl"));
        assert!(!allows_bob("staff", "digest"));
    }

    #[test]
    fn sasl_ids_must_be_kerberos_names() {
        for good in ["", "bob", "a/b/c", "bob@R", "a/b@", "@"] {
            assert!(fix_up(&[acl_entry(perms::READ, "sasl", good)], &[]).is_ok(), "{good}");
        }

        for bad in ["a@b@c", "a/b/c@R", "a@b/c"] {
            assert_eq!(
                fix_up(&[acl_entry(perms::READ, "sasl", bad)], &[]),
                Err(Code::InvalidAcl),
                "{bad}"
            );
        }
    }

    #[test]
    fn addresses_match_by_leading_bits_within_their_family() {
        assert!(ip_matches("10.1.2.3", "10.1.0.0/16"));
        assert!(!ip_matches("10.2.2.3", "10.1.0.0/16"));
        assert!(ip_matches("10.1.2.3", "0.0.0.0/0"));
        assert!(!ip_matches("::1", "0.0.0.0/0"));
        assert!(ip_matches("0:0:0:0:0:0:0:1", "::1"));
        assert!(ip_matches("fe80::1", "fe80::/10"));
        assert!(ip_matches("1.2.3.4", "1.2.3.4"));
        assert!(!ip_matches("1.2.3.5", "1.2.3.4"));
    }

    #[test]
    fn malformed_ip_entries_are_rejected() {
        for bad in [
            "1.2.3",
            "1.2.3.4.5",
            "1.2.3.256",
            "1.2.3.4/33",
            "1.2.3.4/-1",
            "::ffff:1.2.3.4",
            "x",
            "::/129",
            "",
        ] {
            assert!(parse_ip_entry(bad).is_none(), "{bad}");
        }
    }

    #[test]
    fn one_common_bit_is_enough_and_super_passes() {
        let schemes = Schemes::default();
        let acl = [Acl::new(perms::ADMIN, "digest", "a:h")];
        let admin = [Identity::new("digest", "a:h")];
        assert!(schemes.allow(&acl, perms::READ | perms::ADMIN, &admin));
        assert!(!schemes.allow(&acl, perms::READ, &admin));
        assert!(schemes.allow(&acl, perms::READ, &[Identity::new("super", "")]));
        assert!(schemes.allow(&[], perms::READ, &[]));
        assert!(!schemes.allow(&acl, perms::ADMIN, &[]));
    }

    #[test]
    fn settings_can_skip_all_checks_or_disable_the_digest_scheme() {
        let acl = [Acl::new(perms::ADMIN, "digest", "a:h")];
        let admin = [Identity::new("digest", "a:h")];

        let skipping = Schemes {
            skip_acl: true,
            ..Schemes::default()
        };
        assert!(skipping.allow(&acl, perms::READ, &[]));

        let without_digest = Schemes {
            digest: false,
            ..Schemes::default()
        };
        assert!(!without_digest.allow(&acl, perms::ADMIN, &admin));
    }
}
