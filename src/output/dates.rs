//! Dates in local time, as java.util.Date prints them: `dump` has some.
//!
//! Zone       `TZ` as a JVM reads it: a name of the IANA list, with its daylight saving; `GMT+5`, east of Greenwich; else what
//!            the C library makes of it, a file or a POSIX rule, which is called by its offset. Without it the host's zone.
//! Invariant  the zone is looked for once, at the first date: as a JVM, the process keeps it.
//! Absent     Java's own abbreviations where the IANA list has none (`BRT`): Java shows offsets too, as `GMT-03:00`.

use std::path::Path;
use std::sync::LazyLock;
use std::{env, fs};

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

/// What the host's zone is, or points to.
const LOCALTIME: &str = "/etc/localtime";

/// When daylight saving begins and ends by a POSIX rule that does not say so: the C library's choice.
const DEFAULT_RULE: &str = ",M3.2.0,M11.1.0";

static ZONE: LazyLock<Zone> = LazyLock::new(|| Zone::of(&env::var("TZ").unwrap_or_default()));

/// `EEE MMM dd HH:mm:ss zzz yyyy`, for milliseconds since 1970; a time out of the calendar is given as a number.
pub fn java_date(wall_ms: i64) -> String {
    ZONE.java_date(wall_ms)
}

/// `yyyy-MM-dd HH:mm:ss,SSS`, as ZooKeeper's logs have it.
pub fn log_date(wall_ms: i64) -> String {
    let Ok(moment) = Timestamp::from_millisecond(wall_ms) else { return wall_ms.to_string() };
    moment.to_zoned(ZONE.rules.clone()).strftime("%Y-%m-%d %H:%M:%S,%3f").to_string()
}

/// A zone and how it is called.
#[derive(Debug)]
struct Zone {
    rules: TimeZone,
    /// By its abbreviation, instead of its offset.
    has_name: bool,
}

impl Zone {
    /// The zone that a value of `TZ` means. What nobody understands is GMT.
    fn of(tz: &str) -> Zone {
        let id = tz.strip_prefix(':').unwrap_or(tz);
        let id = id.strip_prefix("posix/").unwrap_or(id);
        let named = if id.is_empty() { of_host() } else { TimeZone::get(id).ok() };
        if let Some(rules) = named {
            return Zone { rules, has_name: true };
        }
        let unnamed = custom(id)
            .or_else(|| TimeZone::posix(id).ok())
            .or_else(|| TimeZone::posix(&format!("{id}{DEFAULT_RULE}")).ok())
            .or_else(|| of_file(Path::new(id)));
        Zone { rules: unnamed.unwrap_or(TimeZone::UTC), has_name: false }
    }

    fn java_date(&self, wall_ms: i64) -> String {
        let Ok(moment) = Timestamp::from_millisecond(wall_ms) else { return wall_ms.to_string() };
        let local = moment.to_zoned(self.rules.clone());
        let info = self.rules.to_offset_info(moment);
        let name = info.abbreviation();
        let name = if self.has_name && name.starts_with(|first: char| first.is_ascii_alphabetic()) {
            name.to_owned()
        } else {
            gmt(info.offset())
        };
        format!("{} {name} {}", local.strftime("%a %b %d %H:%M:%S"), local.year())
    }
}

/// The host's zone: by its name, which the link has though the file is not there, or as the file says.
fn of_host() -> Option<TimeZone> {
    let link = fs::read_link(LOCALTIME).ok();
    let name = link.as_ref().and_then(|link| link.to_str()?.rsplit_once("zoneinfo/"));
    name.and_then(|(_, name)| TimeZone::get(name).ok()).or_else(|| of_file(Path::new(LOCALTIME)))
}

fn of_file(path: &Path) -> Option<TimeZone> {
    let data = path.is_absolute().then(|| fs::read(path).ok())??;
    TimeZone::tzif("local", &data).ok()
}

/// `GMT+5`, `GMT-0530`, `GMT+5:30`: Java's own, in which `+` is east of Greenwich, against POSIX.
fn custom(id: &str) -> Option<TimeZone> {
    let time = id.strip_prefix("GMT")?;
    let (sign, time) = match time.strip_prefix('+') {
        Some(time) => (1, time),
        None => (-1, time.strip_prefix('-')?),
    };
    let digits = time.replacen(':', "", 1);
    if !digits.bytes().all(|byte| byte.is_ascii_digit()) || digits.len() > 4 {
        return None;
    }
    let (hours, minutes) = if digits.len() > 2 { digits.split_at(digits.len() - 2) } else { (&*digits, "0") };
    let (hours, minutes): (i32, i32) = (hours.parse().ok()?, minutes.parse().ok()?);
    let offset = Offset::from_seconds(sign * (hours * 60 + minutes) * 60).ok();
    offset.filter(|_| hours < 24 && minutes < 60).map(TimeZone::fixed)
}

/// `GMT`, `GMT+05:30`.
fn gmt(offset: Offset) -> String {
    let minutes = offset.seconds() / 60;
    match minutes {
        0 => "GMT".to_owned(),
        _ => format!("GMT{}{:02}:{:02}", if minutes < 0 { '-' } else { '+' }, minutes.abs() / 60, minutes.abs() % 60),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A day in November, and one in June.
    const WINTER: i64 = 1_795_168_776_000;
    const SUMMER: i64 = 1_782_000_000_000;

    /// As Java 17 printed them for the same `TZ`.
    #[test]
    fn a_date_reads_as_java_prints_it() {
        for (tz, winter, summer) in [
            ("UTC", "Fri Nov 20 09:59:36 UTC 2026", "Sun Jun 21 00:00:00 UTC 2026"),
            ("GMT", "Fri Nov 20 09:59:36 GMT 2026", "Sun Jun 21 00:00:00 GMT 2026"),
            ("Europe/Berlin", "Fri Nov 20 10:59:36 CET 2026", "Sun Jun 21 02:00:00 CEST 2026"),
            (":Europe/Berlin", "Fri Nov 20 10:59:36 CET 2026", "Sun Jun 21 02:00:00 CEST 2026"),
            ("posix/Asia/Tokyo", "Fri Nov 20 18:59:36 JST 2026", "Sun Jun 21 09:00:00 JST 2026"),
            ("America/New_York", "Fri Nov 20 04:59:36 EST 2026", "Sat Jun 20 20:00:00 EDT 2026"),
            ("EST5EDT", "Fri Nov 20 04:59:36 EST 2026", "Sat Jun 20 20:00:00 EDT 2026"),
            ("Asia/Kolkata", "Fri Nov 20 15:29:36 IST 2026", "Sun Jun 21 05:30:00 IST 2026"),
            ("Etc/GMT-3", "Fri Nov 20 12:59:36 GMT+03:00 2026", "Sun Jun 21 03:00:00 GMT+03:00 2026"),
            ("GMT-2", "Fri Nov 20 07:59:36 GMT-02:00 2026", "Sat Jun 20 22:00:00 GMT-02:00 2026"),
            ("GMT-5:30", "Fri Nov 20 04:29:36 GMT-05:30 2026", "Sat Jun 20 18:30:00 GMT-05:30 2026"),
            ("UTC-3", "Fri Nov 20 12:59:36 GMT+03:00 2026", "Sun Jun 21 03:00:00 GMT+03:00 2026"),
            ("<+03>-3", "Fri Nov 20 12:59:36 GMT+03:00 2026", "Sun Jun 21 03:00:00 GMT+03:00 2026"),
            ("MST7", "Fri Nov 20 02:59:36 GMT-07:00 2026", "Sat Jun 20 17:00:00 GMT-07:00 2026"),
            ("Nonsense/Zone", "Fri Nov 20 09:59:36 GMT 2026", "Sun Jun 21 00:00:00 GMT 2026"),
        ] {
            let zone = Zone::of(tz);
            assert_eq!((&*zone.java_date(WINTER), &*zone.java_date(SUMMER)), (winter, summer), "TZ={tz}");
        }
        assert_eq!(java_date(i64::MAX), i64::MAX.to_string());
    }

    /// Java keeps to the offset that such a rule had when the process began; here summer comes all the same.
    #[test]
    fn a_rule_has_its_daylight_saving_and_an_offset_for_a_name() {
        for tz in ["CET-1CEST,M3.5.0,M10.5.0/3", "CET-1CEST"] {
            let zone = Zone::of(tz);
            assert_eq!(zone.java_date(WINTER), "Fri Nov 20 10:59:36 GMT+01:00 2026", "{tz}");
            assert_eq!(zone.java_date(SUMMER), "Sun Jun 21 02:00:00 GMT+02:00 2026", "{tz}");
        }
    }

    #[test]
    fn a_file_is_a_zone_and_the_host_has_one() {
        // One type of local time of four letters, and no transitions, in both of the parts that a file has.
        let counts = [0, 0, 0, 0, 1, 4_u32].map(u32::to_be_bytes).concat();
        let part = [&b"TZif2"[..], &[0; 15], &counts, &14_400_i32.to_be_bytes(), &[0; 2], b"+04\0"].concat();
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), [&part, &part, &b"\n<+04>-4\n"[..]].concat()).expect("it is ours");
        let zone = Zone::of(&format!(":{}", file.path().display()));
        assert_eq!(zone.java_date(WINTER), "Fri Nov 20 13:59:36 GMT+04:00 2026");
        assert!(Zone::of("").java_date(WINTER).starts_with("Fri Nov "));
    }
}
