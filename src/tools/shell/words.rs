//! Splits a command line into words, using zkCli's quoting rules.

/// The most words of one line. A short word needs many times the memory of its text.
const WORDS_MAX: usize = 100_000;

/// A line has too many words.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the line has more than the limit of {WORDS_MAX} words; quote a value that contains spaces")]
pub(crate) struct TooManyWords;

/// Splits `line` at ASCII whitespace. A word that starts with a quote extends to the next matching quote, and may
/// contain whitespace. A quote without a match is ignored.
///
/// A line that starts with `#` is a comment. Elsewhere, `#` can be a value, which an ACL may follow.
///
/// # Errors
/// The line has too many words.
pub(crate) fn words(line: &str) -> Result<Vec<String>, TooManyWords> {
    let mut words = Vec::new();
    let mut rest = line.trim_matches(is_blank);
    while let Some(first) = rest.chars().next() {
        if first == '#' && words.is_empty() {
            break;
        }
        let (word, after) = match first {
            '"' | '\'' => match rest[1..].split_once(first) {
                Some(quoted) => quoted,
                None => {
                    rest = rest[1..].trim_start_matches(is_blank);
                    continue;
                }
            },
            _ => rest.split_at(rest.find(is_blank).unwrap_or(rest.len())),
        };
        if words.len() == WORDS_MAX {
            return Err(TooManyWords);
        }
        words.push(word.to_owned());
        rest = after.trim_start_matches(is_blank);
    }
    Ok(words)
}

/// Quotes `word` if necessary, so that [`words`] parses it back unchanged. Double quotes are used unless the word
/// contains one.
pub(crate) fn quoted(word: &str) -> String {
    let is_plain = !word.is_empty() && !word.contains(is_blank) && !word.starts_with(['"', '\'', '#']);
    if is_plain {
        word.to_owned()
    } else if word.contains('"') {
        format!("'{word}'")
    } else {
        format!("\"{word}\"")
    }
}

/// Returns whether `character` separates words. As in zkCli, a no-break space and other Unicode spaces do not.
pub(super) fn is_blank(character: char) -> bool {
    character.is_ascii_whitespace() || character == '\x0b'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_preserve_whitespace() {
        assert_eq!(
            words(r#"  create /a "one two"  'three "3"' x"y "#).unwrap(),
            ["create", "/a", "one two", r#"three "3""#, r#"x"y"#]
        );
        assert_eq!(words(r#"get "/a b"#).unwrap(), ["get", "/a", "b"]);
        assert_eq!(words(r#"set /a """#).unwrap(), ["set", "/a", ""]);
        assert!(words("   ").unwrap().is_empty());
    }

    #[test]
    fn quoted_words_parse_back_unchanged() {
        for word in ["plain", "", "with blank", "it's", "\"", "say \"x\"", "é\u{a0}é"] {
            assert_eq!(words(&quoted(word)).unwrap(), [word], "{word:?}");
        }
    }
}
