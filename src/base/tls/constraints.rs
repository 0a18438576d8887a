//! Evaluates the `nameConstraints` of an authority (RFC 5280, 4.2.1.10).
//!
//! DNS names, IP addresses, email addresses, URIs and directory names are compared. A name of another type, or a
//! malformed one, is refused if the authority constrains that type.
//!
//! Java ignores the constraints of a root. We apply them to the names as written, without Java's additional rules
//! for common names and directory names, which would refuse more certificates.

use std::mem::discriminant;
use std::net::IpAddr;

use x509_parser::extensions::GeneralSubtree;
use x509_parser::oid_registry::OID_X509_EXT_NAME_CONSTRAINTS;
use x509_parser::prelude::{GeneralName, X509Certificate, X509Name};

use crate::{der, name};

/// The maximum number of comparisons (names times subtrees) for one certificate and one authority. A certificate that
/// needs more is refused.
const COMPARISONS_MAX: usize = 10_000;
/// The encoding of a subtree's `minimum` with the default value.
const MINIMUM_ZERO: [u8; 3] = [0x80, 1, 0];

/// The places of an authority and of a certificate below it in their path.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The authority is in the trust store. Common names are not checked, because that would lock out users such as
    /// CN=alice.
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
        Ok(None) => return true,
        Err(_) => return false,
    };
    let permitted = constraints.permitted_subtrees.as_deref().unwrap_or_default();
    let excluded = constraints.excluded_subtrees.as_deref().unwrap_or_default();
    let subtree_count = permitted.len() + excluded.len();
    if !is_fully_parsed(authority, subtree_count, scope) {
        return false;
    }

    let listed = match certificate.subject_alternative_name() {
        Ok(Some(names)) => &names.value.general_names[..],
        Ok(None) => &[],
        Err(_) => return false,
    };
    let subject = certificate.subject();
    let common_name = name::common_name(subject).filter(|text| is_common_name_constrained(text, scope));
    let address = common_name.as_deref().and_then(|text| text.parse::<IpAddr>().ok());
    let octets = address.map(name::octets);
    let host = match (&octets, common_name.as_deref()) {
        (Some(octets), _) => Some(GeneralName::IPAddress(octets)),
        (None, Some(text)) if is_host_pattern(text) => Some(GeneralName::DNSName(text)),
        (None, _) => None,
    };
    let implied = implied_names(subject, host, listed);

    let comparisons = (listed.len() + implied.len()) * subtree_count;
    if comparisons > COMPARISONS_MAX {
        return false;
    }
    let mut names = listed.iter().chain(&implied);
    names.all(|name| is_allowed(name, permitted, excluded, scope))
}

/// Whether constraints apply to the common name `text` of a certificate in this scope.
fn is_common_name_constrained(text: &str, scope: Scope) -> bool {
    match scope {
        Scope::Root => false,
        Scope::Intermediate => name::is_host(text),
        Scope::Peer => true,
    }
}

/// Returns the names in a subject to which constraints apply besides those `listed` in the `subjectAltName`. `host` is
/// the common name as a host.
fn implied_names<'n>(
    subject: &'n X509Name<'n>,
    host: Option<GeneralName<'n>>,
    listed: &[GeneralName<'n>],
) -> Vec<GeneralName<'n>> {
    let mut implied = Vec::new();
    if listed.is_empty() {
        for email in subject.iter_email() {
            implied.push(GeneralName::RFC822Name(email.as_str().unwrap_or_default()));
        }
    }
    if let Some(host) = host
        && !listed.iter().any(|name| has_same_type(name, &host))
    {
        implied.push(host);
    }
    if subject.iter().next().is_some() {
        implied.push(GeneralName::DirectoryName(subject.clone()));
    }
    implied
}

fn is_host_pattern(text: &str) -> bool {
    text.chars()
        .all(|char| char.is_ascii_alphanumeric() || "-._*".contains(char))
}

fn has_same_type<'n>(left: &GeneralName<'n>, right: &GeneralName<'n>) -> bool {
    discriminant(left) == discriminant(right)
}

/// Whether the parser has read the whole extension, in which it found `subtree_count` subtrees.
///
/// The parser silently drops a list that it cannot read. It also drops the `minimum` and `maximum` fields, which
/// RFC 5280 forbids. Those fields are tolerated only in a root.
fn is_fully_parsed(authority: &X509Certificate<'_>, subtree_count: usize, scope: Scope) -> bool {
    let Some(limits) = subtree_limits(authority) else {
        return false;
    };
    let has_limit = limits
        .iter()
        .any(|limits| !limits.is_empty() && *limits != MINIMUM_ZERO);
    limits.len() == subtree_count && (!has_limit || scope == Scope::Root)
}

/// Returns the bytes after the name in each subtree of the encoded extension.
fn subtree_limits<'c>(authority: &X509Certificate<'c>) -> Option<Vec<&'c [u8]>> {
    let Ok(Some(extension)) = authority.get_extension_unique(&OID_X509_EXT_NAME_CONSTRAINTS) else {
        return None;
    };
    let (mut lists, _) = der::split(extension.value)?;
    let mut limits = Vec::new();
    while !lists.is_empty() {
        let (mut subtrees, later_lists) = der::split(lists)?;
        lists = later_lists;
        while !subtrees.is_empty() {
            let (subtree, later_subtrees) = der::split(subtrees)?;
            subtrees = later_subtrees;
            let (_name, after_name) = der::split(subtree)?;
            limits.push(after_name);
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
    let mut all = permitted.iter().chain(excluded);
    if is_invalid(name) || all.any(|subtree| is_invalid(&subtree.base)) {
        return false;
    }

    let applies = |subtree: &&GeneralSubtree<'_>| has_same_type(&subtree.base, name);
    let mut permitted = permitted.iter().filter(applies).peekable();
    let mut excluded = excluded.iter().filter(applies);
    let is_unconstrained = permitted.peek().is_none();
    let is_permitted = is_unconstrained || permitted.any(|subtree| permits(&subtree.base, name, scope));
    is_permitted && !excluded.any(|subtree| excludes(&subtree.base, name, scope))
}

/// Whether the permitted subtree `base` contains `name`. A name that cannot be compared is not permitted.
fn permits(base: &GeneralName<'_>, name: &GeneralName<'_>, scope: Scope) -> bool {
    match (name, base) {
        (GeneralName::DirectoryName(own), GeneralName::DirectoryName(base)) if is_below(own, base) => true,
        // The comparison by Java's rules above has failed. For the constraints of an intermediate authority, that is
        // final. For those of a root, the next arm also accepts a match as text.
        (GeneralName::DirectoryName(_), _) if scope != Scope::Root => false,
        _ => is_within(name, base) == Some(true),
    }
}

/// Whether the excluded subtree `base` may contain `name`. A name that cannot be compared is excluded.
fn excludes(base: &GeneralName<'_>, name: &GeneralName<'_>, scope: Scope) -> bool {
    let matches_loosely = match (name, base) {
        (GeneralName::DNSName(pattern), GeneralName::DNSName(base)) => may_match_within(pattern, base),
        (GeneralName::DirectoryName(own), GeneralName::DirectoryName(base)) => {
            scope != Scope::Root && is_below(own, base)
        }
        _ => false,
    };
    matches_loosely || is_within(name, base) != Some(false)
}

/// Whether Java finds the directory name `own` in the subtree `base`.
fn is_below(own: &X509Name<'_>, base: &X509Name<'_>) -> bool {
    name::comparable(own).starts_with(&name::comparable(base))
}

/// Whether a name with a wildcard, in any label, can match a host in the subtree `base`.
fn may_match_within(pattern: &str, base: &str) -> bool {
    let mut labels = pattern.trim_end_matches('.').rsplit('.');
    for wanted in base.trim_start_matches('.').rsplit('.') {
        if !labels.next().is_some_and(|label| name::matches_host(label, wanted)) {
            return false;
        }
    }
    let needs_subdomain = base.starts_with('.');
    !needs_subdomain || labels.next().is_some()
}

/// Whether `name` is in the subtree `base`. Returns `None` if they cannot be compared.
///
/// Directory names are compared as text, like `x509` identities. Otherwise a certificate could obtain an
/// excluded identity by encoding the same text as another string type.
fn is_within(name: &GeneralName<'_>, base: &GeneralName<'_>) -> Option<bool> {
    let is_within = match (name, base) {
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
        (GeneralName::URI(uri), GeneralName::URI(base)) => is_host_within(uri_host(uri)?, base),
        (GeneralName::IPAddress(address), GeneralName::IPAddress(base)) => is_address_within(address, base),
        (GeneralName::DirectoryName(subject), GeneralName::DirectoryName(base)) => {
            let subject = name::parts(subject);
            let base = name::parts(base);
            let mut pairs = subject.iter().zip(&base);
            subject.len() >= base.len() && pairs.all(|(own, base)| own.eq_ignore_ascii_case(base))
        }
        _ => return None,
    };
    Some(is_within)
}

/// Returns the host in `scheme://user@host:port/path`.
fn uri_host(uri: &str) -> Option<&str> {
    let (_scheme, rest) = uri.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host_and_port = authority.rsplit('@').next()?;
    host_and_port.split(':').next()
}

/// Whether `address` is in `base`, which is a network followed by its mask.
fn is_address_within(address: &[u8], base: &[u8]) -> bool {
    if base.len() != 2 * address.len() {
        return false;
    }
    let (network, mask) = base.split_at(address.len());
    (0..address.len()).all(|index| (address[index] ^ network[index]) & mask[index] == 0)
}

/// Whether `base` matches `host`. A `base` with a leading dot matches its subdomains, and any other only itself.
fn is_host_within(host: &str, base: &str) -> bool {
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let base = base.to_ascii_lowercase();
    if base.starts_with('.') {
        host.ends_with(&base)
    } else {
        host == base
    }
}
