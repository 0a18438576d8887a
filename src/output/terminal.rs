//! Makes stored data safe to show on a terminal, where control characters could move the cursor, hide text or set the
//! clipboard. Output to a pipe or a file is never changed.

use std::borrow::Cow;
use std::fmt::Write as _;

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
}
