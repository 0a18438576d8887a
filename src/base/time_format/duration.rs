//! Parses the durations that users type, such as `5s`, `500ms` and `1h30m`. The inverse is `{:?}` of a [`Duration`].
//!
//! A plain number is in the unit that its option documents, so there is one function for each such unit.

use std::time::Duration;

use jiff::{Span, SpanRelativeTo};

/// The longest duration, about 136 years. It can be added to any clock without overflow.
pub(crate) const DURATION_MAX: Duration = Duration::from_secs(u32::MAX as u64);

/// A text is not a duration, is negative, or is longer than [`DURATION_MAX`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("expected a duration from 0 to 136 years, as in 500ms, 5s, 2m or 1h, or a number of {unit}")]
pub struct DurationError {
    /// The unit of a plain number.
    unit: &'static str,
}

/// Parses a duration. A plain number is in seconds.
///
/// # Errors
/// If `text` is not a duration, is negative, or is longer than [`DURATION_MAX`].
pub fn seconds(text: &str) -> Result<Duration, DurationError> {
    parse(text, 1.0, "seconds")
}

/// Parses a duration. A plain number is in milliseconds.
///
/// # Errors
/// If `text` is not a duration, is negative, or is longer than [`DURATION_MAX`].
pub fn millis(text: &str) -> Result<Duration, DurationError> {
    parse(text, 1e3, "milliseconds")
}

/// Returns whole milliseconds. It rounds up, so that a short wait does not become no wait.
pub fn to_millis(duration: Duration) -> i64 {
    let millis = duration.min(DURATION_MAX).as_nanos().div_ceil(1_000_000);
    i64::try_from(millis).expect("DURATION_MAX fits")
}

fn parse(text: &str, units_per_second: f64, unit: &'static str) -> Result<Duration, DurationError> {
    let duration = match text.parse::<f64>() {
        Ok(number) => Duration::try_from_secs_f64(number / units_per_second).ok(),
        Err(_) => with_units(text),
    };
    match duration {
        Some(duration) if duration <= DURATION_MAX => Ok(duration),
        _ => Err(DurationError { unit }),
    }
}

fn with_units(text: &str) -> Option<Duration> {
    let span: Span = text.parse().ok()?;
    let signed = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    signed.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_number_has_the_unit_of_its_option() {
        assert_eq!(seconds("5").map(to_millis), Ok(5_000));
        assert_eq!(seconds("0.1").map(to_millis), Ok(100));
        assert_eq!(millis("10001").map(to_millis), Ok(10_001));
        for (text, ms) in [
            ("500ms", 500),
            ("1.5s", 1_500),
            ("1h30m", 5_400_000),
            ("2d", 172_800_000),
            ("1us", 1),
        ] {
            assert_eq!(seconds(text).map(to_millis), Ok(ms), "{text}");
            assert_eq!(millis(text), seconds(text));
        }
    }

    #[test]
    fn negative_endless_and_malformed_durations_are_rejected() {
        for text in [
            "",
            "-1",
            "-1s",
            "1s ago",
            "inf",
            "NaN",
            "1e30",
            "4294967296",
            "5x",
            "s",
            "1 month",
        ] {
            let error = seconds(text).expect_err(text);
            assert!(error.to_string().contains("500ms"), "{text}");
        }
    }
}
