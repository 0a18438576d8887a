//! Certificate subjects and host names. The `x509` scheme identifies a client by its subject, formatted as Java does
//! (RFC 2253).
//!
//! Identities and ACLs are compared byte for byte, so the format matches Java exactly, including its quirks. For
//! example, every string is read as UTF-8, regardless of its declared type.

use std::borrow::Cow;
use std::net::IpAddr;

use rustls::pki_types::CertificateDer;
use unicode_normalization::UnicodeNormalization as _;
use x509_parser::asn1_rs::Tag;
use x509_parser::oid_registry::OID_X509_COMMON_NAME;
use x509_parser::prelude::{AttributeTypeAndValue, FromDer as _, GeneralName, X509Certificate, X509Name};

use crate::der;

/// The tag number that announces a number in further bytes.
const HIGH_TAG_NUMBER: u8 = 0x1f;

/// The attribute types that have a name. Other types are written as an OID, with the value in hexadecimal.
const ATTRIBUTE_NAMES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("2.5.4.9", "STREET"),
    ("0.9.2342.19200300.100.1.25", "DC"),
    ("0.9.2342.19200300.100.1.1", "UID"),
];

/// The tags of the string types: UTF-8, printable, T.61, IA5, general, universal and BMP.
const STRING_TAGS: [u32; 7] = [12, 19, 20, 22, 27, 28, 30];

/// Returns a certificate's subject, or `None` if the certificate cannot be parsed.
pub fn of(certificate: &CertificateDer<'_>) -> Option<String> {
    X509Certificate::from_der(certificate)
        .ok()
        .map(|(_, parsed)| text(parsed.subject()))
}

/// Returns whether a certificate is valid for a host name or IP address. If it has no DNS or IP subjectAltName, its
/// common name is used.
pub fn is_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let Ok((_, parsed)) = X509Certificate::from_der(certificate) else {
        return false;
    };
    let Ok(listed) = parsed.subject_alternative_name() else {
        return false;
    };
    let listed = listed.map_or(&[][..], |names| &names.value.general_names);
    let is_of_host = |name: &&GeneralName<'_>| matches!(name, GeneralName::DNSName(_) | GeneralName::IPAddress(_));
    let mut names = listed.iter().filter(is_of_host).peekable();
    if names.peek().is_none() {
        return common_name(parsed.subject()).is_some_and(|subject| matches_host(&subject, host));
    }
    let octets = host.parse().ok().map(octets);
    names.any(|name| match (name, &octets) {
        (GeneralName::IPAddress(known), Some(octets)) => **known == **octets,
        (GeneralName::DNSName(name), None) => matches_host(name, host),
        _ => false,
    })
}

/// Returns the most specific common name. If several parts of the subject have one, the last part counts. If that part
/// has several, the first of them counts.
///
/// A name in one of the legacy string types (T.61, general, BMP or universal) is returned only if it is a host.
pub(super) fn common_name<'n>(subject: &'n X509Name<'_>) -> Option<Cow<'n, str>> {
    let is_common_name = |attribute: &&AttributeTypeAndValue<'_>| *attribute.attr_type() == OID_X509_COMMON_NAME;
    let found = subject
        .iter_rdn()
        .filter_map(|part| part.iter().find(is_common_name))
        .last()?;
    let char_len = match found.attr_value().tag() {
        Tag::T61String | Tag::GeneralString => 1,
        Tag::BmpString => 2,
        Tag::UniversalString => 4,
        _ => return found.as_str().ok().map(Cow::Borrowed),
    };
    // Each character is a big-endian code point of `char_len` bytes.
    let decode = |bytes: &[u8]| char::from_u32(bytes.iter().fold(0, |code, byte| code << 8 | u32::from(*byte)));
    let text: String = found.as_slice().chunks(char_len).map(decode).collect::<Option<_>>()?;
    // Java drops a byte order mark from a UniversalString.
    let text = match text.strip_prefix('\u{feff}') {
        Some(rest) if found.attr_value().tag() == Tag::UniversalString => rest,
        _ => &text,
    };
    is_host(text).then(|| text.to_owned().into())
}

/// Whether Java takes a common name for a host: an IP address, or a DNS name without a wildcard or an underscore.
pub(super) fn is_host(text: &str) -> bool {
    let is_label = |label: &str| {
        label.starts_with(|char| char != '-') && label.chars().all(|char| char.is_ascii_alphanumeric() || char == '-')
    };
    let is_number = text.chars().all(|char| char.is_ascii_digit() || char == '.');
    text.parse::<IpAddr>().is_ok() || (!is_number && text.split('.').all(is_label))
}

/// Returns an address as a certificate stores it.
pub(super) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// Whether a name in a certificate matches a host. As in ZooKeeper, one `*` matches any text without a dot. It never
/// matches in an IP address.
pub(super) fn matches_host(name: &str, host: &str) -> bool {
    let name = name.to_ascii_lowercase();
    let host = host.to_ascii_lowercase();
    let Some((before, after)) = name.split_once('*') else {
        return name == host;
    };
    let middle = host.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
    host.parse::<IpAddr>().is_err() && middle.is_some_and(|middle| !middle.contains('.'))
}

/// Formats a distinguished name as Java does.
pub fn text(name: &X509Name<'_>) -> String {
    let mut parts = parts(name);
    parts.reverse();
    parts.join(",")
}

/// Returns the parts of a name, the most general first. They are normalized, so that names compare as they do in Java.
pub(super) fn comparable(name: &X509Name<'_>) -> Vec<String> {
    let mut parts = Vec::new();
    for part in name.iter_rdn() {
        let mut attributes: Vec<String> = part.iter().map(comparable_attribute).collect();
        attributes.sort();
        parts.push(attributes.join("+"));
    }
    parts
}

/// Whether a certificate's issuer is also its subject, as when an authority signs its new key with its old one.
pub(super) fn is_self_issued(certificate: &X509Certificate<'_>) -> bool {
    comparable(certificate.subject()) == comparable(certificate.issuer())
}

/// Returns the text of each part of a name, the most general first.
pub(super) fn parts(name: &X509Name<'_>) -> Vec<String> {
    name.iter_rdn()
        .map(|part| part.iter().map(attribute).collect::<Vec<_>>().join("+"))
        .collect()
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    format_attribute(attribute, &STRING_TAGS, escaped)
}

/// Normalizes an attribute. In UTF-8 and printable strings, Java ignores case, compatibility forms and extra spaces.
fn comparable_attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let strings = [Tag::Utf8String.0, Tag::PrintableString.0];
    let text = format_attribute(attribute, &strings, comparable_value);
    text.to_uppercase().to_lowercase().nfkd().collect()
}

/// Escapes a value, and reduces its spaces to one between words.
fn comparable_value(value: &[u8]) -> String {
    let value = String::from_utf8_lossy(value);
    let trimmed = value.trim_matches(|char| char <= ' ');
    let words: Vec<_> = trimmed.split(' ').filter(|word| !word.is_empty()).collect();

    // In the form that Java compares, `=` is never escaped, and `#` only at the start. Undo the other escapes, so that
    // after normalization both characters equal their full-width forms, as they do in Java.
    let text = escaped(words.join(" ").as_bytes());
    let text = text.replace("\\=", "=").replace("\\#", "#");
    if text.starts_with('#') {
        format!("\\{text}")
    } else {
        text
    }
}

/// Formats a value with `format` if its type has a name and its tag is in `strings`, and otherwise in hexadecimal.
fn format_attribute(attribute: &AttributeTypeAndValue<'_>, strings: &[u32], format: fn(&[u8]) -> String) -> String {
    let oid = attribute.attr_type().to_id_string();
    let value = attribute.attr_value();
    let name = ATTRIBUTE_NAMES
        .iter()
        .find(|(known, _)| *known == oid)
        .map(|(_, name)| *name);
    if let Some(name) = name
        && strings.contains(&value.tag().0)
    {
        return format!("{name}={}", format(value.data));
    }

    let mut tag = u8::try_from(value.tag().0).unwrap_or(HIGH_TAG_NUMBER);
    if value.header.is_constructed() {
        tag |= der::CONSTRUCTED;
    }
    let digits = hex::encode(der::element(tag, &[value.data]));
    format!("{}=#{digits}", name.unwrap_or(&oid))
}

/// Escapes the special characters of RFC 2253, and blanks at both ends.
fn escaped(value: &[u8]) -> String {
    let value = String::from_utf8_lossy(value);
    let is_blank = |char: char| matches!(char, ' ' | '\r');
    let start = value.len() - value.trim_start_matches(is_blank).len();
    let end = value.trim_end_matches(is_blank).len();

    let mut text = String::new();
    for (index, char) in value.char_indices() {
        let is_special = matches!(char, ',' | '=' | '+' | '<' | '>' | '#' | ';' | '"' | '\\');
        let is_outer_blank = index < start || index >= end;
        match char {
            '\0' => text.push_str("\\00"),
            _ if is_special || is_outer_blank => text.extend(['\\', char]),
            _ => text.push(char),
        }
    }
    text
}

/// Fuzz target: formats any bytes that parse as a distinguished name.
pub fn fuzz_x509_name(bytes: &[u8]) {
    // A generous bound on the growth through escapes, hexadecimal and Unicode normalization.
    const EXPANSION_MAX: usize = 64;

    if let Ok((_, name)) = X509Name::from_der(bytes) {
        let text = text(&name);
        assert!(
            text.len() <= bytes.len() * EXPANSION_MAX,
            "the text's length is bounded by the input's"
        );
        assert!(
            comparable(&name).concat().len() <= bytes.len() * EXPANSION_MAX,
            "the comparable form's length is bounded by the input's"
        );
        common_name(&name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_names_match_wildcards_as_in_zookeeper() {
        for (name, host) in [
            ("zk1.example.com", "ZK1.example.com"),
            ("*.example.com", "zk1.example.com"),
            ("zk*.example.com", "zk1.example.com"),
            ("10.0.0.1", "10.0.0.1"),
            ("*.zk-hs", "m1.zk-hs"),
            ("zk*", "zk"),
        ] {
            assert!(matches_host(name, host), "{name} {host}");
        }
        for (name, host) in [
            ("*.example.com", "a.b.example.com"),
            ("*.example.com", "example.com"),
            ("*.0.0.1", "10.0.0.1"),
            ("zk2*.example.com", "zk1.example.com"),
        ] {
            assert!(!matches_host(name, host), "{name} {host}");
        }
    }

    /// Regression: the first common name was used, so `/CN=member/CN=alice` passed as a member and
    /// `/CN=Computers/CN=member` did not.
    #[test]
    fn the_last_common_name_is_the_host() {
        use crate::der::{SEQUENCE, element};
        const SET: u8 = 0x31;
        const UTF8_STRING: u8 = 12;
        const COMMON_NAME_OID: [u8; 5] = [6, 3, 0x55, 4, 3];

        let part = |text: &[u8]| {
            let attribute = element(SEQUENCE, &[&COMMON_NAME_OID, &element(UTF8_STRING, &[text])]);
            element(SET, &[&attribute])
        };
        let der = element(SEQUENCE, &[&part(b"Computers"), &part(b"member")]);
        let (_, name) = X509Name::from_der(&der).unwrap();

        assert_eq!(common_name(&name).as_deref(), Some("member"));
    }

    /// Compares with the text that Java 17 produced for each DER name.
    #[test]
    fn names_are_those_of_java() {
        for line in include_str!("testdata/names.tsv").lines() {
            let (hex, expected) = line.split_once('\t').unwrap();
            let der = hex::decode(hex).unwrap();
            let (_, name) = X509Name::from_der(&der).unwrap();
            assert_eq!(text(&name), expected, "{hex}");
        }
    }
}
