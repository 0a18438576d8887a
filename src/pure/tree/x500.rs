//! Checks whether Java can parse an X.500 name, which is the only requirement for an `x509` ACL entry.
//!
//! A name consists of `type=value` parts separated by `,`, `;` or `+`. A value is hex after `#`, quoted, or plain text
//! with escapes.
//!
//! The result matches `javax.security.auth.x500.X500Principal`, except where Java miscounts escapes: it treats a `+`
//! after an escaped backslash, or after a quoted value with escaped quotes, as part of the value.
//!
//! Each parsing function consumes its part of the text, and returns `None` if that part is invalid.
//!
//! Names are not interpreted. Identities and entries are compared byte for byte.

use core::iter::Peekable;
use core::str::Chars;

/// The attribute types that can be given by name.
const TYPES: [&str; 21] = [
    "CN",
    "C",
    "L",
    "S",
    "ST",
    "O",
    "OU",
    "T",
    "IP",
    "STREET",
    "DC",
    "DNQUALIFIER",
    "DNQ",
    "SURNAME",
    "GIVENNAME",
    "INITIALS",
    "GENERATION",
    "EMAIL",
    "EMAILADDRESS",
    "UID",
    "SERIALNUMBER",
];

/// Characters allowed after a backslash, besides two hex digits. The space is not allowed inside quotes.
const ESCAPABLE: &str = ",=\n+<>#;\\\" ";

/// Returns whether `text` is a valid name. The empty string is valid.
pub fn is_name(text: &str) -> bool {
    let mut rest = text.chars().peekable();
    text.is_empty() || parts(&mut rest).is_some()
}

/// Fuzz target: checks that a valid name stays valid when another part is prepended.
pub fn fuzz_x500_name(input: &[u8]) {
    let Ok(text) = core::str::from_utf8(input) else { return };
    if is_name(text) && !text.is_empty() {
        assert!(is_name(&alloc::format!("CN=a,{text}")), "{text}");
    }
}

/// Parses all remaining parts. Returns `None` if one is invalid.
fn parts(rest: &mut Peekable<Chars<'_>>) -> Option<()> {
    loop {
        attribute_type(rest)?;
        skip_blanks(rest);
        match rest.peek() {
            Some('#') => hex_value(rest)?,
            Some('"') => quoted_value(rest)?,
            _ => plain_value(rest)?,
        }
        match rest.next() {
            None => return Some(()),
            Some(separator) => debug_assert!(ends_value(separator), "a value ends at a separator"),
        }
    }
}

fn skip_blanks(rest: &mut Peekable<Chars<'_>>) {
    while let Some(' ' | '\n') = rest.peek() {
        rest.next();
    }
}

fn ends_value(next: char) -> bool {
    matches!(next, ',' | ';' | '+')
}

/// Parses an attribute type: a known name (case-insensitive) or a dotted object id.
fn attribute_type(rest: &mut Peekable<Chars<'_>>) -> Option<()> {
    let mut name = alloc::string::String::new();
    loop {
        match rest.next()? {
            '=' => break,
            next => name.push(next),
        }
    }

    let name = name.trim_matches(|c: char| c <= ' ');
    let is_known = TYPES.iter().any(|known| known.eq_ignore_ascii_case(name));
    // An object id may have this prefix, in any case.
    const OID_PREFIX: &str = "OID.";
    let number = match name.split_at_checked(OID_PREFIX.len()) {
        Some((prefix, number)) if prefix.eq_ignore_ascii_case(OID_PREFIX) => number,
        _ => name,
    };
    (is_known || is_object_id(number)).then_some(())
}

/// Returns whether `text` has two or more numbers separated by dots, of which the first two are valid arcs.
fn is_object_id(text: &str) -> bool {
    let mut arcs = text.split('.').map(arc);
    let (Some(Some(first)), Some(Some(second))) = (arcs.next(), arcs.next()) else {
        return false;
    };

    // X.660 has the roots 0 to 2, and allows at most 40 arcs below 0 and 1.
    let has_valid_root = first == 2 || (first < 2 && second < 40);
    has_valid_root && arcs.all(|arc| arc.is_some())
}

/// Parses one number of an object id. It may have any length, so the result saturates.
fn arc(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

/// Parses a hex value, which must be exactly one DER value.
fn hex_value(rest: &mut Peekable<Chars<'_>>) -> Option<()> {
    rest.next(); // Skip the `#`.
    let mut der = alloc::vec::Vec::new();
    while let Some(high) = rest.next_if(|next| !ends_value(*next)) {
        der.push(hex_pair(high, rest)?);
    }
    is_der(&der).then_some(())
}

/// Returns whether `der` is a tag, a length, and a value of exactly that length.
fn is_der(der: &[u8]) -> bool {
    /// Set in the first byte of a length if its other bits are the number of bytes that hold the length.
    const LONG_FORM: u8 = 0x80;

    let [_tag, first, rest @ ..] = der else { return false };
    if first & LONG_FORM == 0 {
        return rest.len() == usize::from(*first);
    }

    let len_size = usize::from(first & !LONG_FORM);
    if !(1..=size_of::<u32>()).contains(&len_size) {
        return false;
    }

    let Some((len_bytes, value)) = rest.split_at_checked(len_size) else {
        return false;
    };
    let len = len_bytes.iter().fold(0, |len, &byte| len << 8 | usize::from(byte));
    value.len() == len
}

fn hex_pair(high: char, rest: &mut Peekable<Chars<'_>>) -> Option<u8> {
    let high = high.to_digit(16)?;
    let low = rest.next()?.to_digit(16)?;
    u8::try_from(high << 4 | low).ok()
}

/// Parses the escape sequence after a backslash.
fn escaped(rest: &mut Peekable<Chars<'_>>, allowed: &str) -> Option<()> {
    let next = rest.next()?;
    if next.is_ascii_hexdigit() {
        return hex_pair(next, rest).map(|_| ());
    }
    allowed.contains(next).then_some(())
}

/// Parses a value in quotes, after which only blanks may follow.
fn quoted_value(rest: &mut Peekable<Chars<'_>>) -> Option<()> {
    rest.next(); // Skip the opening quote.
    loop {
        match rest.next()? {
            '"' => break,
            '\\' => escaped(rest, ESCAPABLE.trim_end_matches(' '))?,
            _ => {}
        }
    }
    skip_blanks(rest);
    rest.peek().is_none_or(|next| ends_value(*next)).then_some(())
}

/// Parses a value without quotes, up to the next separator.
fn plain_value(rest: &mut Peekable<Chars<'_>>) -> Option<()> {
    while let Some(next) = rest.next_if(|next| !ends_value(*next)) {
        match next {
            '\\' => escaped(rest, ESCAPABLE)?,
            '<' | '>' | '"' => return None,
            _ => {}
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected results were obtained from Java 17.
    #[test]
    fn names_are_what_java_can_parse() {
        for good in [
            "",
            "CN=alice,OU=Ops,O=Example,L=Berlin,ST=Berlin,C=DE",
            "cn = bob ; OID.2.5.4.3=x+1.2.3=y",
            r"O=Example\, Inc.,UID=\20a\ ",
            r#"CN="x,y" ,O="a\"b""#,
            "CN=,O==a#b",
            "1.2.840.113549.1.9.1=#160161,C=#0c810161",
        ] {
            assert!(is_name(good), "{good}");
        }

        for bad in [
            "alice",
            "E=a",
            "TITLE=a",
            "/CN=a",
            "CN=a,",
            "CN=a+",
            ",",
            "3.1=a",
            "1=a",
            "1.40=a",
            r"CN=\zz",
            r"CN=\2",
            r"CN=a\",
            "CN=a<b",
            r#"CN="a"#,
            r#"CN="a"b"#,
            "CN=#",
            "CN=#1",
            "CN=#0c0261",
            "CN=#04818100",
        ] {
            assert!(!is_name(bad), "{bad}");
        }
    }
}
