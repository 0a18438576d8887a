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

/// A part of a template.
#[derive(Clone, Debug)]
pub(crate) enum Piece {
    Literal(String),
    Group(usize),
}

impl Piece {
    /// Returns the literal, or the text that `group` returns for the index.
    pub fn text<'t>(&'t self, group: impl FnOnce(usize) -> &'t str) -> &'t str {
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
    pub fn new(pattern: &str, template: &str, is_global: bool) -> Result<Replacement, String> {
        let pattern = compile(&translate(pattern)?)?;
        Ok(Replacement {
            template: parse_template(template, &pattern),
            pattern,
            is_global,
        })
    }

    pub fn is_valid(&self) -> bool {
        self.template.is_some()
    }

    /// Returns `None` if the pattern matches and the template is invalid.
    pub fn apply(&self, text: &str) -> Option<String> {
        let mut out = String::new();
        let mut copied = 0;
        let mut from = Some(0);
        // Unlike the `regex` crate, Java also replaces an empty match that directly follows another match.
        while let Some(groups) = from.and_then(|from| self.pattern.captures_at(text, from)) {
            let found = groups.get_match();
            out += &text[copied..found.start()];
            let group = |index| groups.get(index).map_or("", |group| group.as_str());
            out.extend(self.template.as_ref()?.iter().map(|piece| piece.text(group)));
            copied = found.end();
            let step = if found.is_empty() {
                text[copied..].chars().next().map(char::len_utf8)
            } else {
                Some(0)
            };
            from = step.filter(|_| self.is_global).map(|step| copied + step);
        }
        Some(out + &text[copied..])
    }
}

/// Compiles a pattern that must match a whole text, as for Java's `matches`.
pub(crate) fn compile_anchored(pattern: &str) -> Result<Regex, String> {
    let pattern = translate(pattern)?;
    // Unbalanced parentheses must not pair up with the ones added here.
    compile(&pattern)?;
    compile(&format!(r"\A(?:{pattern})\z"))
}

fn compile(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| {
        let text = error.to_string();
        unsupported(text.lines().last().unwrap_or_default().trim_start_matches("error: "))
    })
}

fn unsupported(what: &str) -> String {
    format!("the regular expression is invalid or not supported: {what}")
}

fn translate(pattern: &str) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = pattern;
    // Character classes nest.
    let mut depth = 0usize;
    while let Some(next) = rest.chars().next() {
        rest = &rest[next.len_utf8()..];
        match next {
            '\\' => rest = translate_escape(rest, &mut out)?,
            '[' => {
                // A `]` at the start of a class is a literal.
                let start = ["^]", "]"]
                    .into_iter()
                    .find(|start| rest.starts_with(start))
                    .unwrap_or_default();
                depth = depth + 1;
                rest = &rest[start.len()..];
                out.extend(["[", start]);
            }
            ']' if depth > 0 => {
                depth -= 1;
                out.push(']');
            }
            // `[[:alpha:]]`, `~~` and `--` are operators only in the `regex` crate.
            ':' | '~' if depth > 0 => out.extend(['\\', next]),
            '-' if depth > 0 && rest.starts_with('-') => return Err(unsupported("-- in a class")),
            '*' | '+' | '?' | '}' if depth == 0 && rest.starts_with('+') => {
                return Err(unsupported("possessive quantifier"));
            }
            _ => out.push(next),
        }
    }
    Ok(out)
}

/// Translates what follows a backslash, and returns the remaining text.
fn translate_escape<'p>(text: &'p str, out: &mut String) -> Result<&'p str, String> {
    let escaped = text.chars().next().ok_or_else(|| unsupported("\\ at the end"))?;
    let rest = &text[escaped.len_utf8()..];
    let class = |name: &str| format!("[[:{}{name}:]]", if escaped.is_uppercase() { "^" } else { "" });
    let (translated, rest) = match escaped {
        'd' | 'D' => (class("digit"), rest),
        'w' | 'W' => (class("word"), rest),
        's' | 'S' => (class("space"), rest),
        'p' | 'P' => match rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) {
            Some((name, rest)) if POSIX_CLASSES.contains(&name) => (class(&name.to_lowercase()), rest),
            Some((name, rest)) => (format!("\\{escaped}{{{name}}}"), rest),
            None => (format!("\\{escaped}"), rest),
        },
        'x' if let Some((code, rest)) = rest.strip_prefix('{').and_then(|rest| rest.split_once('}')) => {
            (format!("\\x{{{code}}}"), rest)
        }
        'Q' => {
            let (quoted, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
            (regex::escape(quoted), rest)
        }
        'v' => return Err(unsupported("\\v")),
        _ if escaped.is_ascii_alphanumeric() => (format!("\\{escaped}"), rest),
        _ => (format!("\\x{{{:x}}}", u32::from(escaped)), rest),
    };
    out.push_str(&translated);
    Ok(rest)
}

/// In Java, `$1_x` is group 1 followed by `_x`, `${name}` is a named group, and a backslash makes the next character a literal.
fn parse_template(template: &str, pattern: &Regex) -> Option<Vec<Piece>> {
    let mut pieces = Vec::new();
    let mut chars = template.chars();
    while let Some(next) = chars.next() {
        pieces.push(match next {
            '\\' => Piece::Literal(chars.next()?.into()),
            '$' => {
                let (index, rest) = parse_reference(chars.as_str(), pattern)?;
                chars = rest.chars();
                Piece::Group(index)
            }
            _ => Piece::Literal(next.into()),
        });
    }
    Some(pieces)
}

/// A group number takes as many digits as still name a group.
fn parse_reference<'t>(text: &'t str, pattern: &Regex) -> Option<(usize, &'t str)> {
    if let Some(text) = text.strip_prefix('{') {
        let (name, rest) = text.split_once('}')?;
        // `${1}` is an error in Java, and has only one possible meaning.
        let number = name.parse().ok().filter(|index| *index < pattern.captures_len());
        return Some((
            number.or_else(|| pattern.capture_names().position(|known| known == Some(name)))?,
            rest,
        ));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let group = |len: usize| text[..len].parse().ok().filter(|index| *index < pattern.captures_len());
    (1..=digits).map_while(|len| Some((group(len)?, &text[len..]))).last()
}
