//! Parses Java's properties format, as `java.util.Properties.load` does.
//!
//! The bytes are decoded and split into logical lines, with comments dropped and continuations joined. Each line is
//! then split into an unescaped key and value.
//!
//! Invariant: input that Java accepts yields the same keys and values as in Java, except for the encoding. Java always
//! assumes Latin-1, but paths today are UTF-8. Keys and values are decoded like every other [text](crate::text), and
//! comments may have any bytes.

use std::borrow::Cow;
use std::iter::Peekable;
use std::ops::Range;
use std::str::Chars;

use crate::{Decoded, without_mark};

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

/// A property that cannot be parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{kind}")]
pub struct ParseError {
    /// The number of the line on which the property begins, starting at 1.
    pub line: u32,
    kind: ParseErrorKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum ParseErrorKind {
    #[error("found a \\u escape without four hexadecimal digits; allowed: \\u0041, or \\\\ for a backslash")]
    Escape,
    #[error("found bytes that are not UTF-8; save the file as UTF-8, or write an escape such as \\u00fc")]
    Encoding,
}

/// Returns all properties in file order. Duplicates are included, and the last one takes effect.
///
/// # Errors
/// If a key or a value has invalid bytes, or a malformed `\u` escape.
pub fn parse(bytes: &[u8]) -> Result<Vec<Property>, ParseError> {
    let file = Decoded::new(bytes);
    let mut properties = Vec::new();
    let mut lines = NaturalLines::new(&file.text);
    while let Some((number, line)) = lines.next() {
        if let Some(property) = parse_line(&file, number, line, &mut lines)? {
            properties.push(property);
        }
    }
    Ok(properties)
}

/// Returns the file without its byte order mark, and without the properties whose key matches `is_dropped`. Everything
/// else is preserved, including comments, except that UTF-16 is converted to UTF-8 so that other tools can read it.
///
/// # Errors
/// The same as [`parse`].
pub fn without(bytes: &[u8], is_dropped: impl Fn(&str) -> bool) -> Result<Vec<u8>, ParseError> {
    let file = Decoded::new(bytes);
    let mut lines = NaturalLines::new(&file.text);
    // Copy from the bytes, so that a comment keeps its encoding. They have the same line breaks as the text.
    let source = without_mark(bytes).unwrap_or(file.text.as_bytes());
    let mut pieces = source.split_inclusive(|byte| matches!(byte, b'\n' | b'\r'));
    let mut kept = Vec::with_capacity(source.len());

    loop {
        let before = lines.rest;
        let Some((number, line)) = lines.next() else { break };
        let property = parse_line(&file, number, line, &mut lines)?;
        let is_kept = property.is_none_or(|property| !is_dropped(&property.key));

        let parsed = &before[..before.len() - lines.rest.len()];
        let piece_count = parsed.split_inclusive(['\n', '\r']).count();
        for piece in pieces.by_ref().take(piece_count) {
            if is_kept {
                kept.extend_from_slice(piece);
            }
        }
    }
    Ok(kept)
}

/// Parses the property that begins at `line`, and takes its continuations from `lines`. Returns `None` for a blank line
/// or a comment.
fn parse_line<'a>(
    file: &Decoded<'_>,
    number: u32,
    line: &'a str,
    lines: &mut NaturalLines<'a>,
) -> Result<Option<Property>, ParseError> {
    let start = line.trim_start_matches(is_space);
    if start.is_empty() || start.starts_with(['#', '!']) {
        return Ok(None);
    }
    let logical = join_continuations(start, lines);
    if !file.is_valid(&logical) {
        return Err(ParseError {
            line: number,
            kind: ParseErrorKind::Encoding,
        });
    }
    split(&logical, number).map(Some)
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

impl<'a> NaturalLines<'a> {
    fn new(text: &'a str) -> NaturalLines<'a> {
        NaturalLines { rest: text, number: 0 }
    }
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
    let malformed = ParseError {
        line,
        kind: ParseErrorKind::Escape,
    };
    Ok(Property {
        key: unescape(key).ok_or(malformed)?,
        value: unescape(value).ok_or(malformed)?,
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

/// Returns `None` if a `\u` escape is malformed.
fn unescape(text: &str) -> Option<String> {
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
            Some('u') => plain.push(unicode(&mut chars)?),
            Some(other) => plain.push(other),
            None => {}
        }
    }
    Some(plain)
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
    use crate::tests::as_utf16;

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

    fn failure(bytes: &[u8]) -> (u32, ParseErrorKind) {
        let error = parse(bytes).unwrap_err();
        (error.line, error.kind)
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
        assert_eq!(failure(b"x=1\na=\\u12g4"), (2, ParseErrorKind::Escape));
        assert_eq!(failure(b"a=\\u12"), (1, ParseErrorKind::Escape));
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
    fn comments_may_have_any_encoding() {
        assert_eq!(pair("\u{feff}dir=/dätä"), owned("dir", "/dätä"));
        // Regression: one Latin-1 comment corrupted every UTF-8 path.
        assert_eq!(parse(b"# f\xfcr\r\ndir=/d\xc3\xa4").unwrap()[0].value, "/dä");
        // The comment ends with the first byte of a longer character.
        assert_eq!(parse(b"! caf\xe9\rdir=/d\xc3\xa4").unwrap()[0].value, "/dä");
    }

    #[test]
    fn invalid_bytes_in_a_property_are_reported_with_its_line() {
        assert_eq!(failure(b"# f\xfcr\ndir=/d\xe4t\xe4"), (2, ParseErrorKind::Encoding));
        assert_eq!(failure(b"a=1\r\rk\xe9y=2"), (3, ParseErrorKind::Encoding));
        assert_eq!(failure(b"a=1\\\n# \xe9"), (1, ParseErrorKind::Encoding));
        assert_eq!(parse(b"# f\xfcr\na=\\u00fc\\ufffd").unwrap()[0].value, "ü\u{fffd}");
    }

    #[test]
    fn utf16_is_read_and_rewritten_as_utf8() {
        let text = "tickTime=2000\r\ndir=/d\u{e4}\u{1f600}\r\n";
        for bytes in as_utf16(text) {
            assert_eq!(parse(&bytes).unwrap(), parse(text.as_bytes()).unwrap());
            assert_eq!(
                without(&bytes, |key| key == "tickTime").unwrap(),
                "dir=/d\u{e4}\u{1f600}\r\n".as_bytes()
            );
        }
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
        assert_eq!(
            without(b"#\xe9\rgone=1\\\r\n 2\r\n\n#\xe9", |key| key == "gone").unwrap(),
            b"#\xe9\r\n#\xe9"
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
            c if c.is_ascii() && c != '\0' => c.to_string(),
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

            prop_assert_eq!(pairs(&text), entries);
        }
    }
}
