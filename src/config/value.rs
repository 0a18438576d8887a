//! Parses one value and checks it against its key's type and range.
//!
//! Integers are parsed as ZooKeeper parses that key: with `Integer.parseInt` for keys that it knows by name, and with
//! `Integer.getInteger` for system properties, which also accepts 0x10, #10 and 010. Invalid values are handled in
//! `fallback`.

use std::fmt;

use crate::keys::{Key, Scope, ValueKind};

/// A value that has its key's type and is in range.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Value {
    /// An integer, including an `IntOrAuto` that is not `auto`.
    Int(i64),
    /// A decimal number.
    Decimal(f64),
    /// A boolean.
    Bool(bool),
    /// Any other value, including `auto`.
    Text(Box<str>),
    /// An integer that was raised to its key's minimum.
    Raised {
        /// The value that was given.
        found: i64,
        /// The minimum, which is used instead.
        used: i64,
    },
}

impl fmt::Display for Value {
    /// Formats the value as it would appear in a file. An empty text is written as "nothing".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Int(number) | Value::Raised { used: number, .. } => write!(f, "{number}"),
            Value::Decimal(number) => write!(f, "{number}"),
            Value::Bool(truth) => write!(f, "{truth}"),
            Value::Text(text) if text.is_empty() => f.write_str("nothing"),
            Value::Text(text) => f.write_str(text),
        }
    }
}

/// Parses `text` as a value of `key`. The error describes the allowed values.
pub(super) fn parse(key: &Key, text: &str) -> Result<Value, String> {
    let parsed = match key.kind {
        ValueKind::Int { min, max, .. } => integer(key, text).filter(|n| (min..=max).contains(n)).map(Value::Int),
        ValueKind::Raised { floor, max, .. } => {
            integer(key, text)
                .filter(|n| *n <= max)
                .map(|found| match found < floor {
                    true => Value::Raised { found, used: floor },
                    false => Value::Int(found),
                })
        }
        ValueKind::IntOrAuto { max, .. } if text != "auto" => {
            integer(key, text).filter(|n| (0..=max).contains(n)).map(Value::Int)
        }
        ValueKind::Decimal { min, max } => decimal(text).filter(|n| (min..=max).contains(n)).map(Value::Decimal),
        ValueKind::Bool => boolean(text).map(Value::Bool),
        ValueKind::Word(words, any_case) => word(text, words, any_case),
        ValueKind::Layout => text.parse::<tuning::Layout>().ok().map(|_| Value::Text(text.into())),
        ValueKind::Path => (!text.is_empty()).then(|| Value::Text(text.into())),
        ValueKind::IntOrAuto { .. } | ValueKind::Text | ValueKind::Secret => Some(Value::Text(text.into())),
    };
    parsed.ok_or_else(|| allowed(key.kind))
}

/// Returns a warning if `text` has a trailing comment or quotes. Other formats strip those, but here they are part of
/// the value.
pub(super) fn syntax_warning(key: &Key, text: &str) -> Option<&'static str> {
    if !matches!(key.kind, ValueKind::Path | ValueKind::Text) {
        return None; // Other kinds reject such text, or must not be displayed.
    }
    if text.contains(" #") || text.contains("\t#") {
        return Some("the text after # is part of the value; put comments on their own line");
    }
    let is_quoted = text.len() > 1
        && ['"', '\'']
            .iter()
            .any(|quote| text.starts_with(*quote) && text.ends_with(*quote));
    is_quoted.then_some("the quotes are part of the value")
}

/// Parses a finite number in Java's syntax, with an optional type suffix.
pub(super) fn decimal(text: &str) -> Option<f64> {
    let digits = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    digits.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Parses a Java `long`, without checking the key's range.
pub(super) fn integer(key: &Key, text: &str) -> Option<i64> {
    let (negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let by_name = matches!(key.scope, Scope::File | Scope::Own);
    let (radix, digits) = if by_name { (10, digits) } else { radix(digits) };
    if !digits.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None; // The parser below would accept a second sign.
    }
    let magnitude = i128::from_str_radix(digits, radix).ok()?;
    i64::try_from(if negative { -magnitude } else { magnitude }).ok()
}

/// Splits off the radix prefixes that Java's `Integer.decode` accepts.
fn radix(digits: &str) -> (u32, &str) {
    let hex = digits
        .strip_prefix("0x")
        .or_else(|| digits.strip_prefix("0X"))
        .or_else(|| digits.strip_prefix('#'));
    match (hex, digits.strip_prefix('0')) {
        (Some(digits), _) => (16, digits),
        (None, Some(octal)) if !octal.is_empty() => (8, octal),
        _ => (10, digits),
    }
}

fn boolean(text: &str) -> Option<bool> {
    if text.eq_ignore_ascii_case("true") {
        return Some(true);
    }
    text.eq_ignore_ascii_case("false").then_some(false)
}

fn word(text: &str, words: &[&str], any_case: bool) -> Option<Value> {
    let found = words
        .iter()
        .find(|word| **word == text || (any_case && word.eq_ignore_ascii_case(text)))?;
    Some(Value::Text((*found).into()))
}

/// Describes the allowed values, for error messages.
pub(super) fn allowed(kind: ValueKind) -> String {
    let in_unit = |unit: &str| {
        if unit.is_empty() {
            String::new()
        } else {
            format!(" ({unit})")
        }
    };
    match kind {
        ValueKind::Int { min, max, unit } if min == max => format!("{min}{}", in_unit(unit)),
        ValueKind::Int {
            min: i64::MIN, unit, ..
        } => format!("a whole number{}", in_unit(unit)),
        ValueKind::Int { min, max, unit } => format!("a whole number from {min} to {max}{}", in_unit(unit)),
        ValueKind::Raised { floor, max, unit } => format!("a whole number from {floor} to {max}{}", in_unit(unit)),
        ValueKind::IntOrAuto { max, unit } => format!("auto, or a whole number from 0 to {max}{}", in_unit(unit)),
        ValueKind::Decimal { min, max } if min == f64::MIN && max == f64::MAX => "a number".to_owned(),
        ValueKind::Decimal { min, max } => format!("a number from {min} to {max}"),
        ValueKind::Bool => "true or false".to_owned(),
        ValueKind::Word(words, _) => {
            let shown: Vec<&str> = words
                .iter()
                .map(|word| if word.is_empty() { "nothing" } else { word })
                .collect();
            shown.join(", ")
        }
        ValueKind::Layout => tuning::LayoutParseError.to_string(),
        ValueKind::Path => "a path".to_owned(),
        ValueKind::Text | ValueKind::Secret => "any text".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys;

    #[test]
    fn every_default_is_valid_without_adjustment() {
        for key in keys::all() {
            if let Some(default) = key.default {
                let value = parse(key, default);
                assert!(
                    matches!(value, Ok(ref value) if !matches!(value, Value::Raised { .. })),
                    "{}: {value:?}",
                    key.name
                );
            }
        }
    }

    /// For every number in the table, both bounds are accepted and the values just outside them are rejected.
    #[test]
    fn every_bound_holds() {
        let mut checked = 0;
        for key in keys::all() {
            let at = |n: i128| parse(key, &n.to_string());
            match key.kind {
                ValueKind::Int { min, max, .. } => {
                    assert_eq!(at(max.into()), Ok(Value::Int(max)), "{}", key.name);
                    assert!(at(i128::from(max) + 1).is_err(), "{}", key.name);
                    assert_eq!(at(min.into()), Ok(Value::Int(min)), "{}", key.name);
                    assert!(at(i128::from(min) - 1).is_err(), "{}", key.name);
                }
                ValueKind::Raised { floor, max, .. } => {
                    assert_eq!(at(floor.into()), Ok(Value::Int(floor)), "{}", key.name);
                    let below = Value::Raised {
                        found: floor - 1,
                        used: floor,
                    };
                    assert_eq!(at(i128::from(floor) - 1), Ok(below), "{}", key.name);
                    assert!(at(i128::from(max) + 1).is_err(), "{}", key.name);
                }
                ValueKind::IntOrAuto { max, .. } => {
                    assert_eq!(at(max.into()), Ok(Value::Int(max)), "{}", key.name);
                    assert!(at(i128::from(max) + 1).is_err() && at(-1).is_err(), "{}", key.name);
                    assert_eq!(parse(key, "auto"), Ok(Value::Text("auto".into())));
                }
                ValueKind::Decimal { min, max } => {
                    assert_eq!(parse(key, &min.to_string()), Ok(Value::Decimal(min)), "{}", key.name);
                    assert_eq!(parse(key, &max.to_string()), Ok(Value::Decimal(max)), "{}", key.name);
                    for beyond in ["-1.5e308", "1.5", "NaN", "inf"] {
                        assert!(parse(key, beyond).is_err() || max == f64::MAX, "{} {beyond}", key.name);
                    }
                }
                ValueKind::Bool => {
                    assert_eq!(parse(key, "TRUE"), Ok(Value::Bool(true)), "{}", key.name);
                    assert_eq!(parse(key, "False"), Ok(Value::Bool(false)), "{}", key.name);
                    for other in ["", "yes", "1", "on"] {
                        assert_eq!(
                            parse(key, other),
                            Err("true or false".to_owned()),
                            "{} {other}",
                            key.name
                        );
                    }
                }
                ValueKind::Word(words, any_case) => {
                    for word in words {
                        assert_eq!(parse(key, word), Ok(Value::Text((*word).into())), "{}", key.name);
                        let changed = word.to_ascii_uppercase();
                        assert!(
                            parse(key, &changed).is_ok() == any_case || changed == *word,
                            "{}",
                            key.name
                        );
                    }
                    assert!(parse(key, "no such word").is_err(), "{}", key.name);
                }
                ValueKind::Layout => assert!(parse(key, "both").is_err()),
                ValueKind::Path => assert!(parse(key, "").is_err(), "{}", key.name),
                ValueKind::Text | ValueKind::Secret => assert!(parse(key, "").is_ok(), "{}", key.name),
            }
            if matches!(
                key.kind,
                ValueKind::Int { .. }
                    | ValueKind::Raised { .. }
                    | ValueKind::IntOrAuto { .. }
                    | ValueKind::Decimal { .. }
            ) {
                for nonsense in [
                    "",
                    "-",
                    "--1",
                    "+-1",
                    "1k",
                    "0x",
                    "#",
                    "1 000",
                    "1_000",
                    "99999999999999999999",
                ] {
                    assert!(
                        parse(key, nonsense).is_err() || key.kind == keys::find("snapshotSizeFactor").unwrap().kind
                    );
                }
            }
            checked += 1;
        }
        assert!(checked > 200, "the table has lost entries: {checked}");
    }

    #[test]
    fn system_properties_take_java_s_prefixes_and_named_keys_do_not() {
        let property = keys::find("jute.maxbuffer").unwrap();
        for text in ["4194304", "+4194304", "0x400000", "0X400000", "#400000", "020000000"] {
            assert_eq!(parse(property, text), Ok(Value::Int(4_194_304)), "{text}");
        }
        let named = keys::find("tickTime").unwrap();
        assert_eq!(parse(named, "010"), Ok(Value::Int(10)));
        assert!(parse(named, "0x10").is_err());
        assert_eq!(
            parse(keys::find("throttled_op_wait_time").unwrap(), "0"),
            Ok(Value::Int(0))
        );
    }
}
