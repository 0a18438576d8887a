//! Makes stored data safe to show on a terminal, where control characters could move the cursor, hide text or set the
//! clipboard. Output to a pipe or a file is changed only in the fields of a listing, where a line break would forge a
//! row.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};

/// Replaces control characters, and bytes that are not UTF-8, with escapes such as `\x1b`. Tabs and line endings are
/// kept.
pub fn escape(data: &[u8]) -> String {
    let mut escaped = String::with_capacity(data.len());
    for chunk in data.utf8_chunks() {
        let mut characters = chunk.valid().chars().peekable();
        while let Some(character) = characters.next() {
            match character {
                '\n' | '\t' => escaped.push(character),
                '\r' if characters.peek() == Some(&'\n') => escaped.push(character),
                _ if character.is_control() => push_hex(&mut escaped, character.into()),
                _ => escaped.push(character),
            }
        }
        for byte in chunk.invalid() {
            push_hex(&mut escaped, (*byte).into());
        }
    }
    escaped
}

/// Escapes a name or value for one field of a listing. Unlike [`escape`], it also replaces tabs and all line breaks.
pub fn escape_field(data: impl AsRef<[u8]>) -> String {
    let mut escaped = String::new();
    for character in escape(data.as_ref()).chars() {
        match character {
            '\u{2028}' | '\u{2029}' => escaped.extend(character.escape_unicode()),
            _ if character.is_control() => push_hex(&mut escaped, character.into()),
            _ => escaped.push(character),
        }
    }
    escaped
}

/// Formats compact JSON without the control characters that its strings may contain. [`escape`] would replace them with
/// escapes that JSON does not have.
pub fn json_line(json: &impl Display) -> String {
    let text = json.to_string();
    if !text.contains(char::is_control) {
        return text;
    }
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() {
            write!(escaped, "\\u{:04x}", u32::from(character)).expect("writing to a String cannot fail");
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Returns `data`, escaped if it goes to a terminal.
pub(crate) fn escape_if(is_terminal: bool, data: &[u8]) -> Cow<'_, [u8]> {
    if is_terminal {
        escape(data).into_bytes().into()
    } else {
        data.into()
    }
}

fn push_hex(text: &mut String, value: u32) {
    write!(text, "\\x{value:02x}").expect("writing to a String cannot fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_text_tabs_and_line_endings_are_kept() {
        assert_eq!(escape("é\ta\r\nb\n".as_bytes()), "é\ta\r\nb\n");
        assert_eq!(escape(b"\x1b[2J\rx\x07\x9b\xc2\x9b"), r"\x1b[2J\x0dx\x07\x9b\x9b");
    }

    #[test]
    fn json_needs_no_escapes_on_a_terminal() {
        let line = json_line(&"\"é\x7f\u{85}\u{9b}\"");
        assert_eq!(line, r#""é\u007f\u0085\u009b""#);
        assert_eq!(escape(line.as_bytes()), line);
    }

    #[test]
    fn a_field_stays_in_its_row_and_column() {
        assert_eq!(escape_field("é\ta\r\n\u{2028}"), r"é\x09a\x0d\x0a\u{2028}");
        assert_eq!(escape_field(b"\x1b\xff"), r"\x1b\xff");
    }
}
