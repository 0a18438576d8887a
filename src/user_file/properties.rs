//! Parses Java's properties format, as `java.util.Properties.load` does.
//!
//! The bytes are decoded and split into logical lines, with comments dropped and continuations joined. Each line is
//! then split into an unescaped key and value.
//!
//! Invariant: the only error is a malformed `\u` escape. Input that Java accepts yields the same keys and values as in
//! Java.
//!
//! The exception is the encoding. Java always assumes Latin-1, but paths today are UTF-8. This parser detects UTF-16
//! and UTF-8, and uses Latin-1 only for lines that are neither. A byte order mark is dropped.

use std::borrow::Cow;
use std::iter::Peekable;
use std::ops::Range;
use std::str::Chars;

use crate::utf16_unit;

/// The bytes of UTF-8's byte order mark, each read as one character.
const MARK_AS_LATIN1: &str = "\u{ef}\u{bb}\u{bf}";
/// The UTF-16 code units that begin a surrogate pair.
const HIGH_SURROGATES: Range<u16> = 0xd800..0xdc00;

/// One `key=value` of a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Property {
    /// The key, unescaped.
    pub key: String,
    /// The value, unescaped, including trailing white space.
    pub value: String,
    /// The number of the line on which the property begins, starting at 1.
    pub line: u32,
}

/// A `\u` escape that is not followed by four hexadecimal digits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("found a \\u escape without four hexadecimal digits; allowed: \\u0041, or \\\\ for a backslash")]
pub struct ParseError {
    /// The line number, starting at 1.
    pub line: u32,
}

/// Returns all properties in file order. Duplicates are included, and the last one takes effect.
///
/// # Errors
/// On a malformed `\u` escape, which is the format's only error.
pub fn parse(bytes: &[u8]) -> Result<Vec<Property>, ParseError> {
    let text = decode(bytes);
    let mut properties = Vec::new();
    let mut lines = NaturalLines {
        rest: text.trim_start_matches('\u{feff}'),
        number: 0,
    };
    while let Some((number, line)) = lines.next() {
        if let Some(property) = parse_line(number, line, &mut lines)? {
            properties.push(property);
        }
    }
    Ok(properties)
}

/// Returns the file without the properties whose key matches `is_dropped`. Everything else is preserved, including
/// comments, except that UTF-16 is converted to UTF-8 so that other tools can read it.
///
/// # Errors
/// On a malformed `\u` escape.
pub fn without(bytes: &[u8], is_dropped: impl Fn(&str) -> bool) -> Result<Vec<u8>, ParseError> {
    let converted = utf16(bytes);
    // Map each byte to one character, so that any encoding round-trips. Keys are ASCII.
    let text = latin1(converted.as_ref().map_or(bytes, |text| text.as_bytes()));
    let mut lines = NaturalLines {
        rest: text.trim_start_matches(MARK_AS_LATIN1),
        number: 0,
    };
    let mut kept = String::with_capacity(text.len());

    loop {
        let before = lines.rest;
        let Some((number, line)) = lines.next() else { break };
        let property = parse_line(number, line, &mut lines)?;
        if property.is_none_or(|property| !is_dropped(&property.key)) {
            kept.push_str(&before[..before.len() - lines.rest.len()]);
        }
    }
    Ok(kept.chars().map(|c| u8::try_from(c).expect("it was a byte")).collect())
}

/// Parses the property that begins at `line`, and takes its continuations from `lines`. Returns `None` for a blank line
/// or a comment.
fn parse_line<'a>(number: u32, line: &'a str, lines: &mut NaturalLines<'a>) -> Result<Option<Property>, ParseError> {
    let start = line.trim_start_matches(is_space);
    if start.is_empty() || start.starts_with(['#', '!']) {
        return Ok(None);
    }
    let logical = join_continuations(start, lines);
    split(&logical, number).map(Some)
}

fn decode(bytes: &[u8]) -> Cow<'_, str> {
    if let Some(text) = utf16(bytes) {
        return Cow::Owned(text);
    }
    if let Ok(text) = str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }

    // Decode each line separately, so that an old Latin-1 comment does not corrupt a UTF-8 path on another line.
    let lines = bytes.split_inclusive(|byte| matches!(byte, b'\n' | b'\r'));
    lines
        .map(|line| str::from_utf8(line).map_or_else(|_| latin1(line), str::to_owned))
        .collect()
}

fn latin1(bytes: &[u8]) -> String {
    bytes.iter().map(|&byte| char::from(byte)).collect()
}

/// Returns whether the file is UTF-16, as some Windows editors write it.
pub fn is_utf16(bytes: &[u8]) -> bool {
    utf16_unit(bytes).is_some()
}

fn utf16(bytes: &[u8]) -> Option<String> {
    let unit = utf16_unit(bytes)?;
    let (pairs, _) = bytes.as_chunks();
    let units = pairs.iter().map(|pair| unit(*pair));
    let chars = char::decode_utf16(units).map(|c| c.unwrap_or(char::REPLACEMENT_CHARACTER));
    Some(chars.collect())
}

/// Returns whether the format treats `c` as white space within a line.
fn is_space(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\u{c}')
}

/// An iterator over lines that end in `\n`, `\r` or `\r\n`, with line numbers starting at 1.
struct NaturalLines<'a> {
    rest: &'a str,
    number: u32,
}

impl<'a> Iterator for NaturalLines<'a> {
    type Item = (u32, &'a str);

    fn next(&mut self) -> Option<(u32, &'a str)> {
        if self.rest.is_empty() {
            return None;
        }
        self.number = self.number.saturating_add(1);
        let end = self.rest.find(['\n', '\r']).unwrap_or(self.rest.len());
        let (line, ending) = self.rest.split_at(end);
        self.rest = match ending.strip_prefix("\r\n") {
            Some(rest) => rest,
            None => ending.strip_prefix(['\n', '\r']).unwrap_or(ending),
        };
        Some((self.number, line))
    }
}

/// Joins continuation lines. A line that ends in an odd number of backslashes continues on the next line, without that
/// line's leading white space. A continuation line is never a comment. A backslash at the end of the file is ignored.
fn join_continuations<'a>(start: &'a str, lines: &mut NaturalLines<'a>) -> Cow<'a, str> {
    let mut logical = Cow::Borrowed(start);
    let mut piece = start;
    // Count only in the newest piece, because the text before it ends in an even number of backslashes.
    while is_continued(piece) {
        let joined = logical.to_mut();
        joined.pop();
        let Some((_, next)) = lines.next() else { break };
        piece = next.trim_start_matches(is_space);
        joined.push_str(piece);
    }
    logical
}

/// Returns whether `line` ends in an odd number of backslashes.
fn is_continued(line: &str) -> bool {
    let backslashes = line.bytes().rev().take_while(|&byte| byte == b'\\').count();
    backslashes % 2 == 1
}

/// Splits a logical line into key and value. The key ends at the first unescaped `=`, `:` or white space. One `=` or
/// `:` and the white space around it are dropped.
fn split(logical: &str, line: u32) -> Result<Property, ParseError> {
    let (key, rest) = logical.split_at(key_len(logical));
    let rest = rest.trim_start_matches(is_space);
    let value = rest
        .strip_prefix(['=', ':'])
        .unwrap_or(rest)
        .trim_start_matches(is_space);
    Ok(Property {
        key: unescape(key, line)?,
        value: unescape(value, line)?,
        line,
    })
}

/// Returns the position of the first unescaped separator, or the length of the line if it has none.
fn key_len(logical: &str) -> usize {
    let mut is_escaped = false;
    for (position, c) in logical.char_indices() {
        if !is_escaped && (is_space(c) || c == '=' || c == ':') {
            return position;
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    logical.len()
}

fn unescape(text: &str, line: u32) -> Result<String, ParseError> {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        if c != '\\' {
            plain.push(c);
            continue;
        }
        match chars.next() {
            Some('t') => plain.push('\t'),
            Some('n') => plain.push('\n'),
            Some('r') => plain.push('\r'),
            Some('f') => plain.push('\u{c}'),
            Some('u') => plain.push(unicode(&mut chars).ok_or(ParseError { line })?),
            Some(other) => plain.push(other),
            None => {}
        }
    }
    Ok(plain)
}

/// Decodes a `\u` escape, or two that form a surrogate pair. An unpaired surrogate becomes U+FFFD.
fn unicode(chars: &mut Peekable<Chars<'_>>) -> Option<char> {
    let unit = code_unit(chars)?;
    if !HIGH_SURROGATES.contains(&unit) {
        return Some(char::from_u32(u32::from(unit)).unwrap_or(char::REPLACEMENT_CHARACTER));
    }

    let mut ahead = chars.clone();
    if ahead.next() == Some('\\') && ahead.next() == Some('u') {
        let low = code_unit(&mut ahead)?;
        if let Some(Ok(pair)) = char::decode_utf16([unit, low]).next() {
            *chars = ahead;
            return Some(pair);
        }
    }
    Some(char::REPLACEMENT_CHARACTER)
}

fn code_unit(chars: &mut Peekable<Chars<'_>>) -> Option<u16> {
    let mut unit = 0;
    for _ in 0..4 {
        let digit = chars.next_if(|c| c.is_ascii_hexdigit())?.to_digit(16)?;
        unit = unit * 16 + digit;
    }
    Some(u16::try_from(unit).expect("four hexadecimal digits fit 16 bits"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pairs(text: &str) -> Vec<(String, String)> {
        parse(text.as_bytes())
            .unwrap()
            .into_iter()
            .map(|property| (property.key, property.value))
            .collect()
    }

    fn pair(text: &str) -> (String, String) {
        let all = pairs(text);
        assert_eq!(all.len(), 1, "{text:?} gave {all:?}");
        all.into_iter().next().unwrap()
    }

    fn owned(key: &str, value: &str) -> (String, String) {
        (key.to_owned(), value.to_owned())
    }

    #[test]
    fn every_separator_splits() {
        for text in [
            "Truth=Beauty",
            " Truth:Beauty",
            "Truth\t\t\t:Beauty",
            "Truth Beauty",
            "Truth = Beauty",
        ] {
            assert_eq!(pair(text), owned("Truth", "Beauty"), "{text:?}");
        }

        assert_eq!(pair("a==b"), owned("a", "=b"));
        assert_eq!(pair("a = : b"), owned("a", ": b"));
        assert_eq!(pair("cheeses"), owned("cheeses", ""));
        assert_eq!(pair("=x"), owned("", "x"));
        assert_eq!(pair("server.1=h:1:2;3"), owned("server.1", "h:1:2;3"));
    }

    #[test]
    fn continuations_join_without_the_indent() {
        assert_eq!(
            pair("fruits  apple, banana, \\\n   pear, \\\r\n\tcherry"),
            owned("fruits", "apple, banana, pear, cherry")
        );
        assert_eq!(pair("a=b\\\n# no comment"), owned("a", "b# no comment"));
        assert_eq!(pairs("a=b\\\\\nc=d"), [owned("a", "b\\"), owned("c", "d")]);
        assert_eq!(pair("a=b\\"), owned("a", "b"));
        assert_eq!(
            pairs("a=b\\\n\nc=d"),
            [owned("a", "b"), owned("c", "d")],
            "an empty line ends a continuation"
        );
    }

    /// Regression: each continuation counted all earlier backslashes again, so a file within the size limit took
    /// minutes.
    #[test]
    fn continuations_are_parsed_in_linear_time() {
        let count = 250_000;
        let text = format!("a={}\n{}b", "\\".repeat(2 * count + 1), "\\\n".repeat(count));
        let (key, value) = pair(&text);
        assert_eq!(key.as_str(), "a");
        assert_eq!(value.len(), count + 1);
        assert!(value.ends_with("\\b"));
    }

    #[test]
    fn comments_and_blank_lines_are_dropped() {
        assert_eq!(pairs("# a=b\n  ! c=d \\\n\n \t \ne=f # kept"), [owned("e", "f # kept")]);
    }

    #[test]
    fn escapes_are_undone() {
        assert_eq!(pair(r"a\ b\=c\:d=\t\n\\\q\u0041"), owned("a b=c:d", "\t\n\\qA"));
        assert_eq!(pair(r"a=\ud83d\ude00\ud83d!"), owned("a", "\u{1f600}\u{fffd}!"));
        assert_eq!(parse(b"x=1\na=\\u12g4"), Err(ParseError { line: 2 }));
        assert_eq!(parse(b"a=\\u12"), Err(ParseError { line: 1 }));
    }

    #[test]
    fn lines_are_counted_through_continuations_and_every_line_end() {
        let lines: Vec<u32> = parse(b"a=1\\\n2\r\nb=2\rc=3\n\nd=4")
            .unwrap()
            .iter()
            .map(|property| property.line)
            .collect();

        assert_eq!(lines, [1, 3, 4, 6]);
    }

    #[test]
    fn utf8_is_read_as_such_and_other_bytes_as_latin_1() {
        assert_eq!(pair("\u{feff}dir=/dätä"), owned("dir", "/dätä"));
        assert_eq!(parse(b"dir=/d\xe4t\xe4").unwrap()[0].value, "/dätä");
        // Regression: one Latin-1 comment corrupted every UTF-8 path.
        assert_eq!(parse("#\u{fc}\ndir=/d\u{e4}".as_bytes()).unwrap()[0].value, "/dä");
        assert_eq!(parse(b"# f\xfcr\r\ndir=/d\xc3\xa4").unwrap()[0].value, "/dä");
    }

    #[test]
    fn utf16_is_read_with_its_mark_and_without() {
        let text = "tickTime=2000\r\ndir=/d\u{e4}\u{1f600}\r\n";
        for mark in ["", "\u{feff}"] {
            let units: Vec<u16> = format!("{mark}{text}").encode_utf16().collect();
            for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
                let mut bytes: Vec<u8> = units.iter().flat_map(|unit| to_bytes(*unit)).collect();
                assert_eq!(parse(&bytes).unwrap(), parse(text.as_bytes()).unwrap());
                assert_eq!(
                    without(&bytes, |key| key == "tickTime").unwrap(),
                    "dir=/d\u{e4}\u{1f600}\r\n".as_bytes()
                );
                bytes.push(b'x');
                assert_eq!(
                    parse(&bytes).unwrap().len(),
                    2,
                    "an incomplete code unit at the end is ignored"
                );
            }
        }

        assert!(!is_utf16(b""));
        assert!(!is_utf16(b"a"));
        assert!(!is_utf16(b"\0\0"));
        assert!(!is_utf16(b"a=b"));
    }

    #[test]
    fn remaining_lines_are_preserved_byte_for_byte() {
        let text = b"# f\xfcr \xc3\xa4\r\ngone=1\ndir=/d\xc3\xa4";
        assert_eq!(
            without(text, |key| key == "gone").unwrap(),
            b"# f\xfcr \xc3\xa4\r\ndir=/d\xc3\xa4"
        );
        assert_eq!(
            without(b"\xef\xbb\xbfgone=1\na=1", |key| key == "gone").unwrap(),
            b"a=1"
        );
    }

    /// Escapes text as `Properties.store` does.
    fn escape(text: &str) -> String {
        let escaped = text.chars().map(|c| match c {
            '\n' => "\\n".to_owned(),
            '\r' => "\\r".to_owned(),
            '\t' => "\\t".to_owned(),
            '\u{c}' => "\\f".to_owned(),
            ' ' | '=' | ':' | '#' | '!' | '\\' => format!("\\{c}"),
            c if c.is_ascii() => c.to_string(),
            c => c
                .encode_utf16(&mut [0; 2])
                .iter()
                .map(|unit| format!("\\u{unit:04x}"))
                .collect(),
        });
        escaped.collect()
    }

    proptest! {
        #[test]
        fn what_was_escaped_is_read_back(entries in prop::collection::vec((".+", ".*"), 0..8)) {
            let mut text = String::new();
            for (key, value) in &entries {
                text += &format!("{}={}\n", escape(key), escape(value));
            }

            // Skip input that starts with a byte order mark, which is dropped, or that has a zero byte that makes it
            // look like UTF-16.
            prop_assume!(!text.starts_with('\u{feff}') && !is_utf16(text.as_bytes()));
            prop_assert_eq!(pairs(&text), entries);
        }
    }
}
