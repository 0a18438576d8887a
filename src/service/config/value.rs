//! Parses one value and checks it against its key's type and range.
//!
//! Integers are parsed as ZooKeeper parses that key: with `Integer.parseInt` for keys that it knows by name, and with
//! `Integer.getInteger` for system properties, which also accepts 0x10, #10 and 010. Invalid values are handled in
//! `fallback`.

use std::fmt;
use std::ops::RangeInclusive;

use crate::keys::{Key, Scope, ValueKind};

const MS_PER_HOUR: i64 = 3_600_000;

/// The units of an interval with their length in ms. `ms` must precede `s`.
const TIME_UNITS: [(&str, i64); 5] = [
    ("ms", 1),
    ("s", 1000),
    ("m", 60_000),
    ("h", MS_PER_HOUR),
    ("d", 24 * MS_PER_HOUR),
];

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

/// A value that its key does not allow. It is displayed as a description of the allowed values.
#[derive(Clone, Copy, Debug, PartialEq, thiserror::Error)]
#[error("{}", allowed(self.kind))]
pub(super) struct InvalidValue {
    kind: ValueKind,
}

/// Parses `text` as a value of `key`, and checks its range.
pub(super) fn parse(key: &Key, text: &str) -> Result<Value, InvalidValue> {
    let integer_in = |range: RangeInclusive<i64>| integer(key, text).filter(|number| range.contains(number));
    let as_text = || Value::Text(text.into());

    let parsed = match key.kind {
        ValueKind::Int { min, max, .. } => integer_in(min..=max).map(Value::Int),
        ValueKind::Raised { floor, max, .. } => match integer_in(i64::MIN..=max) {
            Some(found) if found < floor => Some(Value::Raised { found, used: floor }),
            number => number.map(Value::Int),
        },
        ValueKind::IntOrAuto { .. } | ValueKind::Layout if text.eq_ignore_ascii_case("auto") => {
            Some(Value::Text("auto".into()))
        }
        ValueKind::IntOrAuto { max, .. } => integer_in(0..=max).map(Value::Int),
        ValueKind::Decimal { min, max } => decimal(text)
            .filter(|number| (min..=max).contains(number))
            .map(Value::Decimal),
        ValueKind::Interval { .. } => interval_ms(text).filter(|ms| *ms >= 0).map(Value::Int),
        ValueKind::Bool => boolean(text).map(Value::Bool),
        ValueKind::Word { words, ignores_case } => word(text, words, ignores_case),
        ValueKind::Layout => text.parse::<tuning::Layout>().is_ok().then(as_text),
        ValueKind::Path if text.is_empty() => None,
        ValueKind::Path | ValueKind::Text | ValueKind::Secret => Some(as_text()),
    };
    parsed.ok_or(InvalidValue { kind: key.kind })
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
    let is_enclosed_in = |quote: char| text.starts_with(quote) && text.ends_with(quote);
    let is_quoted = text.len() > 1 && (is_enclosed_in('"') || is_enclosed_in('\''));
    is_quoted.then_some("the quotes are part of the value")
}

/// Parses a finite number in Java's syntax, with an optional type suffix.
pub(super) fn decimal(text: &str) -> Option<f64> {
    let digits = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    digits.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Parses a Java `int` with an optional unit, which is hours by default. The result may be negative.
pub(super) fn interval_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_lowercase();
    let (digits, unit_ms) = TIME_UNITS
        .iter()
        .find_map(|(unit, unit_ms)| Some((text.strip_suffix(unit)?, *unit_ms)))
        .unwrap_or((&text, MS_PER_HOUR));
    let count: i32 = digits.parse().ok()?;
    Some(i64::from(count) * unit_ms)
}

/// Parses a Java `long`, without checking the key's range.
pub(super) fn integer(key: &Key, text: &str) -> Option<i64> {
    let (is_negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    let is_decimal_only = matches!(key.scope, Scope::File | Scope::Own);
    let (radix, digits) = if is_decimal_only { (10, digits) } else { radix(digits) };
    if !digits.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return None; // The parser below would accept a second sign.
    }
    let magnitude = i128::from_str_radix(digits, radix).ok()?;
    i64::try_from(if is_negative { -magnitude } else { magnitude }).ok()
}

/// Returns the radix that a prefix selects in Java's `Integer.decode`, and the digits after that prefix.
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
        Some(true)
    } else if text.eq_ignore_ascii_case("false") {
        Some(false)
    } else {
        None
    }
}

fn word(text: &str, words: &[&str], ignores_case: bool) -> Option<Value> {
    // Charts and playbooks pass settings through YAML, which turns `on` and `off` into `true` and `false`.
    let text = match boolean(text) {
        Some(true) => "on",
        Some(false) => "off",
        None => text,
    };
    let found = words
        .iter()
        .find(|word| **word == text || (ignores_case && word.eq_ignore_ascii_case(text)))?;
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
        ValueKind::Interval { note } => format!("a whole number of hours, or of ms, s, m, h or d, as in 30m ({note})"),
        ValueKind::Bool => "true or false".to_owned(),
        ValueKind::Word { words, .. } => {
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
                let value = parse(key, default).expect(key.name);
                assert!(!matches!(value, Value::Raised { .. }), "{}: {value:?}", key.name);
            }
        }
    }

    /// For every number in the table, both bounds are accepted and the values just outside them are rejected.
    #[test]
    fn every_bound_holds() {
        let mut checked = 0;
        for key in keys::all() {
            match key.kind {
                ValueKind::Int { min, max, .. } => check_range(key, min, max),
                ValueKind::Raised { floor, max, .. } => check_raised(key, floor, max),
                ValueKind::IntOrAuto { max, .. } => {
                    check_range(key, 0, max);
                    assert_eq!(parse(key, "Auto"), Ok(Value::Text("auto".into())));
                }
                ValueKind::Decimal { min, max } => check_decimal(key, min, max),
                ValueKind::Interval { .. } => check_malformed_numbers(key),
                ValueKind::Bool => check_boolean(key),
                ValueKind::Word { words, ignores_case } => check_words(key, words, ignores_case),
                ValueKind::Layout => assert!(parse(key, "both").is_err()),
                ValueKind::Path => assert!(parse(key, "").is_err(), "{}", key.name),
                ValueKind::Text | ValueKind::Secret => assert!(parse(key, "").is_ok(), "{}", key.name),
            }
            checked += 1;
        }

        // The bound is well below the size of the table. It only guards against a loop that checks almost nothing.
        assert!(checked > 200, "the table has lost entries: {checked}");
    }

    fn parse_number(key: &Key, number: impl Into<i128>) -> Result<Value, InvalidValue> {
        parse(key, &number.into().to_string())
    }

    fn check_range(key: &Key, min: i64, max: i64) {
        assert_eq!(parse_number(key, min), Ok(Value::Int(min)), "{}", key.name);
        assert_eq!(parse_number(key, max), Ok(Value::Int(max)), "{}", key.name);
        assert!(parse_number(key, i128::from(min) - 1).is_err(), "{}", key.name);
        assert!(parse_number(key, i128::from(max) + 1).is_err(), "{}", key.name);
        check_malformed_numbers(key);
    }

    fn check_raised(key: &Key, floor: i64, max: i64) {
        let raised = Value::Raised {
            found: floor - 1,
            used: floor,
        };
        assert_eq!(parse_number(key, floor), Ok(Value::Int(floor)), "{}", key.name);
        assert_eq!(parse_number(key, floor - 1), Ok(raised), "{}", key.name);
        assert!(parse_number(key, i128::from(max) + 1).is_err(), "{}", key.name);
        check_malformed_numbers(key);
    }

    fn check_decimal(key: &Key, min: f64, max: f64) {
        assert_eq!(parse(key, &min.to_string()), Ok(Value::Decimal(min)), "{}", key.name);
        assert_eq!(parse(key, &max.to_string()), Ok(Value::Decimal(max)), "{}", key.name);

        let is_bounded = max < f64::MAX;
        if is_bounded {
            for beyond in ["-1.5e308", "1.5", "NaN", "inf"] {
                assert!(parse(key, beyond).is_err(), "{} {beyond}", key.name);
            }
            check_malformed_numbers(key);
        }
    }

    fn check_malformed_numbers(key: &Key) {
        for text in [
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
            assert!(parse(key, text).is_err(), "{} {text}", key.name);
        }
    }

    fn check_boolean(key: &Key) {
        assert_eq!(parse(key, "TRUE"), Ok(Value::Bool(true)), "{}", key.name);
        assert_eq!(parse(key, "False"), Ok(Value::Bool(false)), "{}", key.name);
        for other in ["", "yes", "1", "on"] {
            let error = parse(key, other).expect_err(key.name);
            assert_eq!(error.to_string(), "true or false", "{} {other}", key.name);
        }
    }

    fn check_words(key: &Key, words: &[&str], ignores_case: bool) {
        for &word in words {
            assert_eq!(parse(key, word), Ok(Value::Text(word.into())), "{}", key.name);
            let upper = word.to_ascii_uppercase();
            if upper != word {
                assert_eq!(parse(key, &upper).is_ok(), ignores_case, "{}", key.name);
            }
        }
        assert!(parse(key, "no such word").is_err(), "{}", key.name);
    }

    /// Regression: a chart turned `off` into `false`, and the server did not start.
    #[test]
    fn on_and_off_may_be_written_as_booleans_and_in_any_case() {
        let parsed = |name, text| parse(keys::find(name).unwrap(), text).ok();
        for name in ["ringkeeper.log.overlap", "ringkeeper.earlyCommit"] {
            for (text, word) in [("false", "off"), ("True", "on"), ("OFF", "off"), ("Auto", "auto")] {
                assert_eq!(parsed(name, text), Some(Value::Text(word.into())), "{name}={text}");
            }
        }

        let extensions = "ringkeeper.keeperExtensions";
        assert_eq!(parsed(extensions, "False"), Some(Value::Text("off".into())));
        assert_eq!(parsed(extensions, "true"), None, "it could mean reads or all");
    }

    #[test]
    fn an_interval_is_in_hours_unless_it_has_a_unit() {
        let key = keys::find("autopurge.purgeInterval").unwrap();
        for text in [
            "24",
            "+24",
            "1d",
            "1D",
            "24h",
            "1440m",
            "86400s",
            "86400000ms",
            "86400000MS",
        ] {
            assert_eq!(parse(key, text), Ok(Value::Int(86_400_000)), "{text}");
        }
        for text in ["m", "1.5h", "30 m", "1w", "1hm", "2147483648s"] {
            assert!(parse(key, text).is_err(), "{text}");
        }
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

        let allows_zero = keys::find("throttled_op_wait_time").unwrap();
        assert_eq!(parse(allows_zero, "0"), Ok(Value::Int(0)));
    }
}
