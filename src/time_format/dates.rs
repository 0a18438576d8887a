//! Formats dates in local time as `java.util.Date` does, for output that must match ZooKeeper's, such as that of
//! `dump`.
//!
//! `TZ` is interpreted as a JVM does, in this order: an IANA name with its daylight saving rules; an offset such as
//! `GMT+5`, meaning east of Greenwich; or what the C library accepts, a POSIX rule or a file, which is displayed by its
//! offset. Without `TZ`, the host's zone is used.
//!
//! As in a JVM, the zone is determined once, when the first date is formatted.
//!
//! Java's own abbreviations for zones that have none in the IANA database (`BRT`) are not supported. Those zones are
//! shown as an offset in Java's format, such as `GMT-03:00`.

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs};

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

/// The host's time zone file, or a link to it.
const LOCALTIME: &str = "/etc/localtime";

/// The start and end of daylight saving time for a POSIX rule that omits them. This is the C library's default.
const DEFAULT_RULE: &str = ",M3.2.0,M11.1.0";

static ZONE: LazyLock<Zone> = LazyLock::new(|| Zone::from_tz(&env::var("TZ").unwrap_or_default()));

/// Formats milliseconds since 1970 as `EEE MMM dd HH:mm:ss zzz yyyy`. An out-of-range time is returned as a number.
pub fn java_date(wall_ms: i64) -> String {
    ZONE.java_date(wall_ms)
}

/// Formats milliseconds since 1970 as `yyyy-MM-dd HH:mm:ss,SSS`, the format of ZooKeeper's logs.
pub fn log_date(wall_ms: i64) -> String {
    let Ok(timestamp) = Timestamp::from_millisecond(wall_ms) else {
        return wall_ms.to_string();
    };
    timestamp
        .to_zoned(ZONE.rules.clone())
        .strftime("%Y-%m-%d %H:%M:%S,%3f")
        .to_string()
}

/// A time zone and how to display it.
#[derive(Debug)]
struct Zone {
    rules: TimeZone,
    /// Whether the zone is displayed by its abbreviation instead of its offset.
    has_name: bool,
}

impl Zone {
    /// Returns the zone for a value of `TZ`. An unrecognized value means GMT.
    fn from_tz(tz: &str) -> Zone {
        let id = tz.strip_prefix(':').unwrap_or(tz);
        let id = id.strip_prefix("posix/").unwrap_or(id);
        let named = if id.is_empty() {
            host_zone()
        } else {
            TimeZone::get(id).ok()
        };
        if let Some(rules) = named {
            return Zone { rules, has_name: true };
        }
        let unnamed = parse_java_custom_id(id)
            .or_else(|| TimeZone::posix(id).ok())
            .or_else(|| TimeZone::posix(&format!("{id}{DEFAULT_RULE}")).ok())
            .or_else(|| zone_from_file(Path::new(id)));
        Zone {
            rules: unnamed.unwrap_or(TimeZone::UTC),
            has_name: false,
        }
    }

    fn java_date(&self, wall_ms: i64) -> String {
        let Ok(timestamp) = Timestamp::from_millisecond(wall_ms) else {
            return wall_ms.to_string();
        };
        let local = timestamp.to_zoned(self.rules.clone());
        let info = self.rules.to_offset_info(timestamp);
        let name = info.abbreviation();
        let name = if self.has_name && name.starts_with(|first: char| first.is_ascii_alphabetic()) {
            name.to_owned()
        } else {
            format_gmt_offset(info.offset())
        };
        format!("{} {name} {}", local.strftime("%a %b %d %H:%M:%S"), local.year())
    }
}

/// Returns the host's zone. The name in the link's target is tried first, because it works even if the target file is
/// missing. Otherwise the file is read.
fn host_zone() -> Option<TimeZone> {
    let target = fs::read_link(LOCALTIME).unwrap_or_default();
    if let Some((_, name)) = target.to_str().and_then(|target| target.rsplit_once("zoneinfo/"))
        && let Ok(zone) = TimeZone::get(name)
    {
        return Some(zone);
    }
    zone_from_file(Path::new(LOCALTIME))
}

fn zone_from_file(path: &Path) -> Option<TimeZone> {
    if !path.is_absolute() {
        return None;
    }
    let data = fs::read(path).ok()?;
    TimeZone::tzif("local", &data).ok()
}

/// Parses Java's custom zone ids: `GMT+5`, `GMT-0530`, `GMT+5:30`. Unlike in POSIX, `+` means east of Greenwich.
fn parse_java_custom_id(id: &str) -> Option<TimeZone> {
    let time = id.strip_prefix("GMT")?;
    let (sign, time) = match time.strip_prefix('+') {
        Some(time) => (1, time),
        None => (-1, time.strip_prefix('-')?),
    };
    let digits = time.replacen(':', "", 1);
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) || digits.len() > 4 {
        return None;
    }

    let (hours, minutes) = if digits.len() > 2 {
        digits.split_at(digits.len() - 2)
    } else {
        (&*digits, "0")
    };
    let hours: i32 = hours.parse().ok()?;
    let minutes: i32 = minutes.parse().ok()?;
    if hours >= 24 || minutes >= 60 {
        return None;
    }
    let offset = Offset::from_seconds(sign * (hours * 60 + minutes) * 60).ok()?;
    Some(TimeZone::fixed(offset))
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

    /// A day in November, and one in June.
    const WINTER: i64 = 1_795_168_776_000;
    const SUMMER: i64 = 1_782_000_000_000;

    /// The expected strings were printed by Java 17 with the same `TZ`.
    #[test]
    fn dates_match_javas_output() {
        // The value of `TZ`, the time on the day in winter, and the day and time in summer.
        for (tz, winter, summer) in [
            ("UTC", "09:59:36 UTC", "Sun Jun 21 00:00:00 UTC"),
            ("GMT", "09:59:36 GMT", "Sun Jun 21 00:00:00 GMT"),
            ("Europe/Berlin", "10:59:36 CET", "Sun Jun 21 02:00:00 CEST"),
            (":Europe/Berlin", "10:59:36 CET", "Sun Jun 21 02:00:00 CEST"),
            ("posix/Asia/Tokyo", "18:59:36 JST", "Sun Jun 21 09:00:00 JST"),
            ("America/New_York", "04:59:36 EST", "Sat Jun 20 20:00:00 EDT"),
            ("EST5EDT", "04:59:36 EST", "Sat Jun 20 20:00:00 EDT"),
            ("Asia/Kolkata", "15:29:36 IST", "Sun Jun 21 05:30:00 IST"),
            ("Etc/GMT-3", "12:59:36 GMT+03:00", "Sun Jun 21 03:00:00 GMT+03:00"),
            ("GMT-2", "07:59:36 GMT-02:00", "Sat Jun 20 22:00:00 GMT-02:00"),
            ("GMT-5:30", "04:29:36 GMT-05:30", "Sat Jun 20 18:30:00 GMT-05:30"),
            ("UTC-3", "12:59:36 GMT+03:00", "Sun Jun 21 03:00:00 GMT+03:00"),
            ("<+03>-3", "12:59:36 GMT+03:00", "Sun Jun 21 03:00:00 GMT+03:00"),
            ("MST7", "02:59:36 GMT-07:00", "Sat Jun 20 17:00:00 GMT-07:00"),
            ("Nonsense/Zone", "09:59:36 GMT", "Sun Jun 21 00:00:00 GMT"),
        ] {
            let zone = Zone::from_tz(tz);
            assert_eq!(zone.java_date(WINTER), format!("Fri Nov 20 {winter} 2026"), "TZ={tz}");
            assert_eq!(zone.java_date(SUMMER), format!("{summer} 2026"), "TZ={tz}");
        }

        assert_eq!(java_date(i64::MAX), i64::MAX.to_string());
    }

    /// Java keeps the offset that a POSIX rule had when the process started. Ringkeeper applies daylight saving time.
    #[test]
    fn a_posix_rule_applies_daylight_saving_and_is_shown_as_an_offset() {
        for tz in ["CET-1CEST,M3.5.0,M10.5.0/3", "CET-1CEST"] {
            let zone = Zone::from_tz(tz);
            assert_eq!(zone.java_date(WINTER), "Fri Nov 20 10:59:36 GMT+01:00 2026", "{tz}");
            assert_eq!(zone.java_date(SUMMER), "Sun Jun 21 02:00:00 GMT+02:00 2026", "{tz}");
        }
    }

    #[test]
    fn zones_load_from_a_file_and_from_the_host() {
        // A TZif file with no transitions and one local time type with a four-byte name, in both its version 1 and
        // version 2 parts.
        let reserved = [0; 15];
        let counts = [0, 0, 0, 0, 1, 4_u32].map(u32::to_be_bytes).concat();
        let utc_offset_s = (4 * 3600_i32).to_be_bytes();
        let dst_flag_and_name_index = [0; 2];
        let part = [
            &b"TZif2"[..],
            &reserved,
            &counts,
            &utc_offset_s,
            &dst_flag_and_name_index,
            b"+04\0",
        ]
        .concat();
        let contents = [&part, &part, &b"\n<+04>-4\n"[..]].concat();
        let file = tempfile::NamedTempFile::new().expect("cannot create a temporary file");
        fs::write(file.path(), contents).expect("cannot write the temporary file");

        let zone = Zone::from_tz(&format!(":{}", file.path().display()));
        assert_eq!(zone.java_date(WINTER), "Fri Nov 20 13:59:36 GMT+04:00 2026");
        assert!(Zone::from_tz("").java_date(WINTER).starts_with("Fri Nov "));
    }
}
