//! One rule of `security.auth_to_local`.
//!
//! ```text
//! DEFAULT                                  the first component, for a principal of the default realm
//! RULE:[n:format](regex)s/from/to/g/L      for a principal of n components; everything after ] is optional
//! ```
//! In `format`, `$0` is the realm, and `$1` and `$2` are the components. The rule applies if `regex` matches the whole
//! formatted name. `/L` converts the result to lower case, as in Hadoop. ZooKeeper has no `/L`, and no parentheses
//! inside `regex`.

use regex::Regex;

use super::java_regex::{self, PatternError, Piece, Replacement};

/// The characters that Java's `.` and `$` treat as line ends. The `regex` crate knows only `\n`, so the two could
/// disagree about a name that contains one. Such a name is not mapped.
const JAVA_LINE_ENDS: [char; 5] = ['\n', '\r', '\u{85}', '\u{2028}', '\u{2029}'];

/// Why a rule cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ParseRuleError {
    #[error("allowed: DEFAULT, and RULE:[n:format](regex)s/from/to/g")]
    Syntax,
    #[error(transparent)]
    Pattern(#[from] PatternError),
}

/// A parsed rule.
#[derive(Clone, Debug)]
pub(crate) enum Rule {
    Default,
    Custom(Box<Custom>),
}

/// A rule that begins with `RULE:`.
#[derive(Clone, Debug)]
pub(crate) struct Custom {
    /// The `n` of `[n:format]`: the rule applies only to principals with this many components.
    components: usize,
    /// `None` if the format names a component that does not exist.
    format: Option<Vec<Piece>>,
    /// The `(regex)` that the formatted name must match.
    filter: Option<Regex>,
    /// The `s/from/to/g` that is applied to the formatted name.
    substitution: Option<Replacement>,
    /// Whether the rule ends with `/L`.
    is_lower_case: bool,
}

/// The result of a rule that applies. Later rules are not tried in either case.
pub(crate) enum Outcome {
    Mapped(String),
    /// The rule is defective, or its result is empty or contains `/` or `@`.
    Failed,
}

impl Rule {
    /// Parses the rule at the start of `text`, and returns it with the remaining text.
    pub(crate) fn parse(text: &str) -> Result<(Rule, &str), ParseRuleError> {
        if let Some(rest) = text.strip_prefix("DEFAULT") {
            return Ok((Rule::Default, rest));
        }
        let (head, rest) = text
            .strip_prefix("RULE:[")
            .and_then(|rest| rest.split_once(']'))
            .ok_or(ParseRuleError::Syntax)?;
        let (components, format) = head.split_once(':').ok_or(ParseRuleError::Syntax)?;
        let components = components.parse().map_err(|_| ParseRuleError::Syntax)?;
        let (filter, rest) = parse_filter(rest)?;
        let (substitution, rest) = parse_substitution(rest)?;
        let rest = rest.strip_prefix('/').unwrap_or(rest);
        let (is_lower_case, rest) = take_flag(rest, 'L');

        let rule = Custom {
            components,
            format: parse_format(format, components),
            filter,
            substitution,
            is_lower_case,
        };
        Ok((Rule::Custom(Box::new(rule)), rest))
    }

    /// Describes why the rule cannot produce a name, if so.
    pub(crate) fn defect(&self) -> Option<&'static str> {
        let Rule::Custom(rule) = self else { return None };
        if rule.format.is_none() {
            return Some("has a $ in its format that is not the number of a component");
        }
        let is_invalid = rule
            .substitution
            .as_ref()
            .is_some_and(|substitution| !substitution.is_valid());
        is_invalid.then_some("has a $ or \\ in its replacement that refers to nothing")
    }

    /// Applies the rule to a realm followed by the components of a principal. Returns `None` if the next rule is to be
    /// tried.
    pub(crate) fn apply(&self, parts: &[&str], default_realm: Option<&str>) -> Option<Outcome> {
        match self {
            Rule::Default => {
                let realm = parts[0];
                let first_component = parts[1];
                (default_realm == Some(realm)).then(|| Outcome::Mapped(first_component.to_owned()))
            }
            Rule::Custom(rule) => rule.apply(parts),
        }
    }
}

impl Custom {
    fn apply(&self, parts: &[&str]) -> Option<Outcome> {
        // The first part is the realm.
        let components = parts.len() - 1;
        if self.components != components {
            return None;
        }
        let Some(format) = &self.format else {
            return Some(Outcome::Failed);
        };

        if parts.iter().any(|part| part.contains(JAVA_LINE_ENDS)) {
            return Some(Outcome::Failed);
        }

        let name: String = format.iter().map(|piece| piece.text(|index| parts[index])).collect();
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }

        let name = match &self.substitution {
            Some(substitution) => substitution.apply(&name),
            None => Some(name),
        };
        let valid_name = name.filter(|name| !name.is_empty() && !name.contains(['/', '@']));
        match valid_name {
            Some(name) if self.is_lower_case => Some(Outcome::Mapped(name.to_lowercase())),
            Some(name) => Some(Outcome::Mapped(name)),
            None => Some(Outcome::Failed),
        }
    }
}

/// Returns whether `text` starts with `flag`, and the text after it.
fn take_flag(text: &str, flag: char) -> (bool, &str) {
    match text.strip_prefix(flag) {
        Some(rest) => (true, rest),
        None => (false, text),
    }
}

/// Parses an optional `(regex)`, which ends at the first `)` that is not part of the expression.
fn parse_filter(text: &str) -> Result<(Option<Regex>, &str), ParseRuleError> {
    let Some(text) = text.strip_prefix('(') else {
        return Ok((None, text));
    };
    // Try each `)` in turn. The expression before an inner one is unbalanced, and does not compile.
    let mut problem = ParseRuleError::Syntax;
    for (end, _) in text.match_indices(')') {
        match java_regex::compile_anchored(&text[..end]) {
            Ok(filter) => return Ok((Some(filter), &text[end + 1..])),
            Err(error) => problem = error.into(),
        }
    }
    Err(problem)
}

/// Parses an optional `s/from/to/g`.
fn parse_substitution(text: &str) -> Result<(Option<Replacement>, &str), ParseRuleError> {
    let Some(text) = text.strip_prefix("s/") else {
        return Ok((None, text));
    };
    let (from, rest) = text.split_once('/').ok_or(ParseRuleError::Syntax)?;
    let (to, rest) = rest.split_once('/').ok_or(ParseRuleError::Syntax)?;
    let (is_global, rest) = take_flag(rest, 'g');
    Ok((Some(Replacement::new(from, to, is_global)?), rest))
}

/// Splits a format into literals and `$n` references. Returns `None` if a `$` names no component.
fn parse_format(format: &str, components: usize) -> Option<Vec<Piece>> {
    let mut sections = format.split('$');
    let mut pieces = vec![Piece::Literal(sections.next()?.to_owned())];
    for section in sections {
        let literal = section.trim_start_matches(|c: char| c.is_ascii_digit());
        let digits = &section[..section.len() - literal.len()];
        let index = digits.parse().ok().filter(|index| *index <= components)?;
        pieces.push(Piece::Group(index));
        pieces.push(Piece::Literal(literal.to_owned()));
    }
    Some(pieces)
}
