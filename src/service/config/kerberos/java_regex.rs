//! Java's regular expressions and replacement strings, on top of the `regex` crate.
//!
//! Invariant: syntax that the two read differently is translated or rejected.
//!
//! Look-around, back references and possessive quantifiers are not supported and are rejected. Unlike in Java, `(?i)`
//! also folds letters outside ASCII.

use regex::Regex;

/// Java's POSIX classes, which cover ASCII only.
const POSIX_CLASSES: [&str; 13] = [
    "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl", "XDigit",
    "Space",
];

/// A pattern that is invalid, or uses syntax that cannot be translated.
#[derive(Debug, thiserror::Error)]
#[error("the regular expression is invalid or not supported: {reason}")]
pub(crate) struct PatternError {
    reason: String,
}

/// A part of a template.
#[derive(Clone, Debug)]
pub(crate) enum Piece {
    /// Text that is copied unchanged.
    Literal(String),
    /// The text of the group with this index.
    Group(usize),
}

impl Piece {
    /// Returns the literal, or the text that `group` returns for the index.
    pub(crate) fn text<'t>(&'t self, group: impl FnOnce(usize) -> &'t str) -> &'t str {
        match self {
            Piece::Literal(text) => text,
            Piece::Group(index) => group(*index),
        }
    }
}

/// Java's `replaceFirst` or `replaceAll`.
#[derive(Clone, Debug)]
pub(crate) struct Replacement {
    pattern: Regex,
    /// `None` if Java would throw an exception at the first match.
    template: Option<Vec<Piece>>,
    is_global: bool,
}

impl Replacement {
    /// Compiles the replacement of the first match of `pattern`, or of every match if `is_global` is set.
    pub(crate) fn new(pattern: &str, template: &str, is_global: bool) -> Result<Replacement, PatternError> {
        let pattern = compile(&translate(pattern)?)?;
        Ok(Replacement {
            template: parse_template(template, &pattern),
            pattern,
            is_global,
        })
    }

    /// Returns whether every `$` and `\` in the template refers to something.
    pub(crate) fn is_valid(&self) -> bool {
        self.template.is_some()
    }

    /// Replaces the matches in `text`. Returns `None` if the pattern matches and the template is invalid.
    pub(crate) fn apply(&self, text: &str) -> Option<String> {
        let mut out = String::new();
        let mut copied_len = 0;
        let mut search_from = 0;
        // Unlike the `regex` crate, Java also replaces an empty match that directly follows another match.
        while let Some(groups) = self.pattern.captures_at(text, search_from) {
            let found = groups.get_match();
            out += &text[copied_len..found.start()];
            let group = |index| groups.get(index).map_or("", |group| group.as_str());
            for piece in self.template.as_ref()? {
                out += piece.text(group);
            }
            copied_len = found.end();
            if !self.is_global {
                break;
            }

            search_from = copied_len;
            // Step over one character, or the same empty match would be found again.
            if found.is_empty() {
                let Some(next) = text[copied_len..].chars().next() else {
                    break;
                };
                search_from += next.len_utf8();
            }
        }
        Some(out + &text[copied_len..])
    }
}

/// Compiles a pattern that must match a whole text, as for Java's `matches`.
pub(crate) fn compile_anchored(pattern: &str) -> Result<Regex, PatternError> {
    let pattern = translate(pattern)?;
    // Compile the pattern on its own first. Otherwise, unbalanced parentheses as in `a)(b` would pair up with those
    // added below, and the pattern would be accepted.
    compile(&pattern)?;
    compile(&format!(r"\A(?:{pattern})\z"))
}

fn compile(pattern: &str) -> Result<Regex, PatternError> {
    Regex::new(pattern).map_err(|error| {
        let text = error.to_string();
        let last_line = text.lines().last().unwrap_or_default();
        unsupported(last_line.trim_start_matches("error: "))
    })
}

fn unsupported(reason: &str) -> PatternError {
    PatternError {
        reason: reason.to_owned(),
    }
}

/// Rewrites a pattern from the syntax of Java to that of the `regex` crate.
fn translate(pattern: &str) -> Result<String, PatternError> {
    let mut out = String::new();
    let mut rest = pattern;
    // Character classes nest.
    let mut class_depth = 0usize;
    while let Some(next) = rest.chars().next() {
        rest = &rest[next.len_utf8()..];
        match next {
            '\\' => rest = translate_escape(rest, &mut out)?,
            '[' => {
                // A `]` at the start of a class is a literal.
                let literal_bracket = ["^]", "]"]
                    .into_iter()
                    .find(|start| rest.starts_with(start))
                    .unwrap_or_default();
                class_depth += 1;
                rest = &rest[literal_bracket.len()..];
                out.push('[');
                out.push_str(literal_bracket);
            }
            ']' if class_depth > 0 => {
                class_depth -= 1;
                out.push(']');
            }
            // `[[:alpha:]]`, `~~` and `--` are operators only in the `regex` crate.
            ':' | '~' if class_depth > 0 => out.extend(['\\', next]),
            '-' if class_depth > 0 && rest.starts_with('-') => return Err(unsupported("-- in a class")),
            '*' | '+' | '?' | '}' if class_depth == 0 && rest.starts_with('+') => {
                return Err(unsupported("possessive quantifier"));
            }
            _ => out.push(next),
        }
    }
    Ok(out)
}

/// Translates what follows a backslash, and returns the remaining text.
fn translate_escape<'p>(text: &'p str, out: &mut String) -> Result<&'p str, PatternError> {
    let escaped = text.chars().next().ok_or_else(|| unsupported("\\ at the end"))?;
    let rest = &text[escaped.len_utf8()..];
    // Java's predefined classes cover ASCII only, like the `[[:name:]]` classes here. An upper-case letter negates one.
    let negation = if escaped.is_uppercase() { "^" } else { "" };
    let class = |name: &str| format!("[[:{negation}{name}:]]");

    let (translated, rest) = match escaped {
        'd' | 'D' => (class("digit"), rest),
        'w' | 'W' => (class("word"), rest),
        's' | 'S' => (class("space"), rest),
        'p' | 'P' => match split_braces(rest) {
            Some((name, rest)) if POSIX_CLASSES.contains(&name) => (class(&name.to_lowercase()), rest),
            Some((name, rest)) => (format!("\\{escaped}{{{name}}}"), rest),
            None => (format!("\\{escaped}"), rest),
        },
        'x' if let Some((code, rest)) = split_braces(rest) => (format!("\\x{{{code}}}"), rest),
        'Q' => {
            let (quoted, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
            (regex::escape(quoted), rest)
        }
        'v' => return Err(unsupported("\\v")),
        _ if escaped.is_ascii_alphanumeric() => (format!("\\{escaped}"), rest),
        // Any other escaped character is a literal. Its code point cannot be mistaken for an operator.
        _ => (format!("\\x{{{:x}}}", u32::from(escaped)), rest),
    };
    out.push_str(&translated);
    Ok(rest)
}

/// Splits `{inside}rest` into its two parts.
fn split_braces(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix('{')?.split_once('}')
}

/// Parses a replacement string. In Java, `$1_x` is group 1 followed by `_x`, `${name}` is a named group, and a
/// backslash makes the next character a literal.
fn parse_template(template: &str, pattern: &Regex) -> Option<Vec<Piece>> {
    let mut pieces = Vec::new();
    let mut chars = template.chars();
    while let Some(next) = chars.next() {
        let piece = match next {
            '\\' => Piece::Literal(chars.next()?.into()),
            '$' => {
                let (index, rest) = parse_reference(chars.as_str(), pattern)?;
                chars = rest.chars();
                Piece::Group(index)
            }
            _ => Piece::Literal(next.into()),
        };
        pieces.push(piece);
    }
    Some(pieces)
}

/// Parses what follows a `$`, and returns the group's index with the remaining text.
fn parse_reference<'t>(text: &'t str, pattern: &Regex) -> Option<(usize, &'t str)> {
    let by_number = |digits: &str| digits.parse().ok().filter(|index| *index < pattern.captures_len());
    let by_name = |name: &str| pattern.capture_names().position(|known| known == Some(name));

    if let Some((name, rest)) = split_braces(text) {
        // Java rejects a number in braces, such as `${1}`. It is accepted here, because its meaning is clear.
        let index = by_number(name).or_else(|| by_name(name))?;
        return Some((index, rest));
    }

    // Take the longest run of digits that is the number of a group. With one group, `$12` is group 1 followed by `2`.
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let mut longest = None;
    for len in 1..=digits {
        let Some(index) = by_number(&text[..len]) else { break };
        longest = Some((index, &text[len..]));
    }
    longest
}
