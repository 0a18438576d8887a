//! Evaluates the `nameConstraints` of an authority (RFC 5280, 4.2.1.10).
//!
//! DNS names, IP addresses, email addresses, URIs and directory names are compared. A name of another type, or a malformed one, is
//! refused if the authority constrains that type.
//!
//! Java ignores the constraints of a root. We apply them, but without those of Java's rules that refuse more than the plain names do.

use std::mem::discriminant;
use std::net::IpAddr;

use x509_parser::extensions::GeneralSubtree;
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{GeneralName, X509Certificate, X509Name};

use crate::{der, name};

/// The maximum number of names times subtrees, for one certificate and one authority.
const COMPARISONS_MAX: usize = 10_000;
/// The encoding of a subtree's `minimum` with the default value.
const MINIMUM_ZERO: [u8; 3] = [0x80, 1, 0];

/// The places of an authority and of a certificate below it in their path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The authority is in the trust store. Common names are not checked, because that would lock out users such as CN=alice.
    Root,
    /// Both are intermediate authorities.
    Intermediate,
    /// The authority is an intermediate one, and the certificate is the peer's.
    Peer,
}

/// Whether the constraints of `authority` allow all names in `certificate`.
pub(super) fn allow(authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>, scope: Scope) -> bool {
    let constraints = match authority.name_constraints() {
        Ok(Some(constraints)) => constraints.value,
        other => return other.is_ok(),
    };
    let [permitted, excluded] =
        [&constraints.permitted_subtrees, &constraints.excluded_subtrees].map(|list| list.as_deref().unwrap_or(&[]));
    // The parser silently drops a list that it cannot read, and the `minimum` and `maximum` that RFC 5280 forbids.
    let Some(limits) = subtree_limits(authority) else {
        return false;
    };
    let has_limit = limits
        .iter()
        .any(|limits| !limits.is_empty() && *limits != MINIMUM_ZERO);
    if limits.len() != permitted.len() + excluded.len() || (has_limit && scope != Scope::Root) {
        return false;
    }
    let Ok(listed) = certificate.subject_alternative_name() else {
        return false;
    };
    let listed = listed.map_or(&[][..], |names| &names.value.general_names);
    let subject = certificate.subject();
    let common_name = name::common_name(subject).filter(|text| match scope {
        Scope::Root => false,
        Scope::Intermediate => name::is_host(text),
        Scope::Peer => true,
    });
    let common_name = common_name.as_deref();
    let octets = common_name
        .and_then(|text| text.parse::<IpAddr>().ok())
        .map(name::octets);

    let emails = subject.iter_email().filter(|_| listed.is_empty());
    let mut implied: Vec<_> = emails
        .map(|email| GeneralName::RFC822Name(email.as_str().unwrap_or_default()))
        .collect();
    let is_host = |text: &&str| {
        text.chars()
            .all(|char| char.is_ascii_alphanumeric() || "-._*".contains(char))
    };
    implied.extend(
        octets
            .as_deref()
            .map(GeneralName::IPAddress)
            .or(common_name.filter(is_host).map(GeneralName::DNSName)),
    );
    implied.retain(|implied| listed.iter().all(|name| discriminant(name) != discriminant(implied)));
    implied.extend(
        subject
            .iter()
            .next()
            .map(|_| GeneralName::DirectoryName(subject.clone())),
    );

    (listed.len() + implied.len()) * (permitted.len() + excluded.len()) <= COMPARISONS_MAX
        && listed
            .iter()
            .chain(&implied)
            .all(|name| is_allowed(name, permitted, excluded, scope))
}

/// Returns the bytes after the name in each subtree of the encoded extension.
fn subtree_limits<'c>(authority: &X509Certificate<'c>) -> Option<Vec<&'c [u8]>> {
    let extension = authority.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS).ok()??;
    let (mut lists, _) = der::split(extension.value)?;
    let mut limits = Vec::new();
    while !lists.is_empty() {
        let mut subtrees;
        (subtrees, lists) = der::split(lists)?;
        while !subtrees.is_empty() {
            let subtree;
            (subtree, subtrees) = der::split(subtrees)?;
            limits.push(der::split(subtree)?.1);
        }
    }
    Some(limits)
}

fn is_allowed(
    name: &GeneralName<'_>,
    permitted: &[GeneralSubtree<'_>],
    excluded: &[GeneralSubtree<'_>],
    scope: Scope,
) -> bool {
    let is_invalid = |name: &GeneralName<'_>| matches!(name, GeneralName::Invalid(..));
    if is_invalid(name)
        || permitted
            .iter()
            .chain(excluded)
            .any(|subtree| is_invalid(&subtree.base))
    {
        return false;
    }
    let applies = |subtree: &&GeneralSubtree<'_>| discriminant(&subtree.base) == discriminant(name);
    let mut permitted = permitted.iter().filter(applies).peekable();
    let permits = |subtree: &GeneralSubtree<'_>| match (name, &subtree.base) {
        (GeneralName::DirectoryName(own), GeneralName::DirectoryName(base)) if is_below(own, base) => true,
        (GeneralName::DirectoryName(_), _) if scope != Scope::Root => false,
        (name, base) => is_within(name, base) == Some(true),
    };
    let is_permitted = permitted.peek().is_none() || permitted.any(permits);
    let is_excluded = |subtree: &GeneralSubtree<'_>| match (name, &subtree.base) {
        (GeneralName::DNSName(pattern), GeneralName::DNSName(base)) if may_match_within(pattern, base) => true,
        (GeneralName::DirectoryName(own), GeneralName::DirectoryName(base))
            if scope != Scope::Root && is_below(own, base) =>
        {
            true
        }
        (name, base) => is_within(name, base) != Some(false),
    };
    is_permitted && !excluded.iter().filter(applies).any(is_excluded)
}

/// Whether Java finds the directory name `own` in the subtree `base`.
fn is_below(own: &X509Name<'_>, base: &X509Name<'_>) -> bool {
    name::comparable(own).starts_with(&name::comparable(base))
}

/// Whether a name with a wildcard, in any label, can match a host in the subtree `base`.
fn may_match_within(pattern: &str, base: &str) -> bool {
    let mut labels = pattern.trim_end_matches('.').rsplit('.');
    let mut wanted = base.trim_start_matches('.').rsplit('.');
    wanted.all(|label| labels.next().is_some_and(|own| name::matches_host(own, label)))
        && (!base.starts_with('.') || labels.next().is_some())
}

/// Whether `name` is in the subtree `base`. Returns `None` if they cannot be compared.
///
/// Directory names are compared as text, like `x509` identities. Otherwise another string type would yield an excluded identity.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    Some(match (name, base) {
        (GeneralName::DNSName(host), GeneralName::DNSName(base)) => {
            base.is_empty() || is_host_within(host, base) || is_host_within(host, &format!(".{base}"))
        }
        (GeneralName::RFC822Name(email), GeneralName::RFC822Name(base)) => {
            let (_, host) = email.rsplit_once('@')?;
            if base.contains('@') {
                email.eq_ignore_ascii_case(base)
            } else {
                is_host_within(host, base)
            }
        }
        (GeneralName::URI(uri), GeneralName::URI(base)) => {
            let authority = uri.split_once("://")?.1.split(['/', '?', '#']).next()?;
            is_host_within(authority.rsplit('@').next()?.split(':').next()?, base)
        }
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base)) => {
            let (network, mask) = base.split_at(base.len() / 2);
            base.len() == 2 * address.len()
                && address
                    .iter()
                    .zip(network)
                    .zip(mask)
                    .all(|((address, network), mask)| (address ^ network) & mask == 0)
        }
        (GeneralName::DirectoryName(subject), GeneralName::DirectoryName(base)) => {
            let subject = name::parts(subject);
            let base = name::parts(base);
            subject.len() >= base.len()
                && subject
                    .iter()
                    .zip(&base)
                    .all(|(own, base)| own.eq_ignore_ascii_case(base))
        }
        _ => return None,
    })
}

/// A `base` with a leading dot matches its subdomains. Any other matches only itself.
fn is_host_within(host: &str, base: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let base = base.to_ascii_lowercase();
    if base.starts_with('.') {
        host.ends_with(&base)
    } else {
        host == base
    }
}
