//! Prints and parses dates in local time.
//!
//! Invariant: only this file looks up the local time zone, once per process, so a date that one command prints means
//! the same to another. The zone is that of `TZ`, or else of `/etc/localtime`. If it is unknown, dates are printed in
//! UTC, and a local time is refused.

use std::sync::LazyLock;

use jiff::fmt::temporal::Pieces;
use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, Zoned};

static LOCAL_ZONE: LazyLock<Option<TimeZone>> = LazyLock::new(|| TimeZone::try_system().ok());

/// Why a text is not a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TimeError {
    /// The text is not in the format of ISO 8601, or is out of range.
    #[error("expected a time, as in 2026-12-21T14:00")]
    Syntax,
    /// The text has no offset, and its zone is unknown.
    #[error("the time zone is unknown; add an offset, as in 2026-12-21T14:00+01:00, or Z for UTC")]
    UnknownZone,
    /// The text has no offset, and the clocks of its zone skip or repeat that time.
    #[error(
        "the clocks change at that time, so it occurs twice or never; add an offset, as in 2026-10-25T02:30+01:00, or Z \
         for UTC"
    )]
    Ambiguous,
}

/// Parses a time in the format of ISO 8601. Without an offset or a zone in brackets, it is a local time.
///
/// # Errors
/// See [`TimeError`].
pub fn parse_time(text: &str) -> Result<Timestamp, TimeError> {
    parse_in(LOCAL_ZONE.as_ref(), text)
}

fn parse_in(local_zone: Option<&TimeZone>, text: &str) -> Result<Timestamp, TimeError> {
    let pieces = Pieces::parse(text).map_err(|_| TimeError::Syntax)?;
    if pieces.offset().is_some() {
        return text.parse().map_err(|_| TimeError::Syntax);
    }

    let named_zone = pieces.to_time_zone().map_err(|_| TimeError::UnknownZone)?;
    let zone = named_zone.as_ref().or(local_zone).ok_or(TimeError::UnknownZone)?;
    let civil = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let time = zone.to_ambiguous_timestamp(civil);
    if time.is_ambiguous() {
        return Err(TimeError::Ambiguous);
    }
    time.unambiguous().map_err(|_| TimeError::Syntax)
}

/// Formats milliseconds since 1970 by a `strftime` format. An out-of-range time is returned as a number.
pub fn format_local(wall_ms: i64, format: &str) -> String {
    local(wall_ms).map_or_else(|| wall_ms.to_string(), |time| time.strftime(format).to_string())
}

/// Formats milliseconds since 1970 as `yyyy-MM-dd HH:mm:ss,SSS`, the format of ZooKeeper's logs.
pub fn log_date(wall_ms: i64) -> String {
    format_local(wall_ms, "%Y-%m-%d %H:%M:%S,%3f")
}

/// Formats milliseconds since 1970 as `EEE MMM dd HH:mm:ss zzz yyyy`, as `java.util.Date` does. A zone that has no
/// abbreviation in the IANA database is printed as an offset, such as `GMT-03:00`.
pub fn java_date(wall_ms: i64) -> String {
    local(wall_ms).map_or_else(|| wall_ms.to_string(), |time| java_format(&time))
}

fn local(wall_ms: i64) -> Option<Zoned> {
    let time = Timestamp::from_millisecond(wall_ms).ok()?;
    Some(time.to_zoned(LOCAL_ZONE.clone().unwrap_or(TimeZone::UTC)))
}

fn java_format(time: &Zoned) -> String {
    let abbreviation = time.strftime("%Z").to_string();
    // A POSIX rule may use any abbreviation: `UTC-3` is three hours ahead of UTC.
    let is_named_zone = time.time_zone().iana_name().is_some();
    let zone = if is_named_zone && abbreviation.starts_with(|first: char| first.is_ascii_alphabetic()) {
        abbreviation
    } else {
        format_gmt_offset(time.offset())
    };
    format!("{} {zone} {}", time.strftime("%a %b %d %H:%M:%S"), time.year())
}

/// Formats an offset as `GMT` or `GMT+05:30`.
fn format_gmt_offset(offset: Offset) -> String {
    let minutes = offset.seconds() / 60;
    if minutes == 0 {
        return "GMT".to_owned();
    }
    let sign = if minutes < 0 { '-' } else { '+' };
    format!("GMT{sign}{:02}:{:02}", minutes.abs() / 60, minutes.abs() % 60)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn java_date_in(zone: TimeZone, time: &str) -> String {
        java_format(&time.parse::<Timestamp>().unwrap().to_zoned(zone))
    }

    /// The expected strings were printed by Java 17 with the same `TZ`.
    #[test]
    fn dates_match_javas_output() {
        // The zone, the time on a day in winter, and the day and time in summer.
        for (name, winter, summer) in [
            ("UTC", "09:59:36 UTC", "Sun Jun 21 00:00:00 UTC"),
            ("GMT", "09:59:36 GMT", "Sun Jun 21 00:00:00 GMT"),
            ("Europe/Berlin", "10:59:36 CET", "Sun Jun 21 02:00:00 CEST"),
            ("America/New_York", "04:59:36 EST", "Sat Jun 20 20:00:00 EDT"),
            ("Asia/Kolkata", "15:29:36 IST", "Sun Jun 21 05:30:00 IST"),
            ("Etc/GMT-3", "12:59:36 GMT+03:00", "Sun Jun 21 03:00:00 GMT+03:00"),
        ] {
            let date = |time| java_date_in(TimeZone::get(name).unwrap(), time);
            assert_eq!(date("2026-11-20T09:59:36Z"), format!("Fri Nov 20 {winter} 2026"));
            assert_eq!(date("2026-06-21T00:00Z"), format!("{summer} 2026"));
        }

        assert_eq!(java_date(i64::MAX), i64::MAX.to_string());
    }

    #[test]
    fn a_posix_rule_is_printed_as_an_offset() {
        for (rule, expected) in [
            ("UTC-3", "Sun Jun 21 03:00:00 GMT+03:00 2026"),
            ("CET-1CEST,M3.5.0,M10.5.0/3", "Sun Jun 21 02:00:00 GMT+02:00 2026"),
        ] {
            let zone = TimeZone::posix(rule).unwrap();
            assert_eq!(java_date_in(zone, "2026-06-21T00:00Z"), expected);
        }
    }

    #[test]
    fn a_time_without_an_offset_is_local_unless_that_is_ambiguous() {
        let berlin = TimeZone::get("Europe/Berlin").unwrap();
        for (text, expected) in [
            ("2026-12-21T14:00", Ok("2026-12-21T13:00Z")),
            ("2026-06-21 14:00:05", Ok("2026-06-21T12:00:05Z")),
            ("2026-12-21", Ok("2026-12-20T23:00Z")),
            ("2026-12-21T14:00[Asia/Tokyo]", Ok("2026-12-21T05:00Z")),
            ("2026-10-25T02:30+01:00", Ok("2026-10-25T01:30Z")),
            ("2026-10-25T02:30", Err(TimeError::Ambiguous)),
            ("2026-03-29T02:30", Err(TimeError::Ambiguous)),
            ("2026-12-21T14:00[No/Where]", Err(TimeError::UnknownZone)),
            ("90m", Err(TimeError::Syntax)),
        ] {
            let expected = expected.map(|time| time.parse::<Timestamp>().unwrap());
            assert_eq!(parse_in(Some(&berlin), text), expected, "{text}");
        }
    }

    #[test]
    fn without_a_local_zone_a_time_needs_an_offset() {
        assert_eq!(parse_in(None, "2026-12-21T14:00"), Err(TimeError::UnknownZone));
        assert!(parse_in(None, "2026-12-21T14:00Z").is_ok());
    }
}
