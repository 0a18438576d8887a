//! `backup --since`: parses the option, and reports how far back the backup reaches.

use std::io;

use backup::point_in_time::{ParsePointError, PointInTime, format_time_exact, time_ago};
use backup::runner::BackupRunner;
use backup::start::Since;
use ids::Zxid;
use jiff::{Span, Timestamp};

/// By how much `--since` may precede the period of `--keep`. The same age in both is evaluated at different moments.
const KEEP_TOLERANCE_MS: i64 = 60_000;

/// Why the value of `--since` cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum SinceError {
    #[error(transparent)]
    Syntax(#[from] ParsePointError),
    #[error("a backup always has the newest state: omit --since, or pass an age such as 1h")]
    Newest,
    #[error("{} is in the future: check the time zone, or pass an age such as 1h", format_time_exact(*.0))]
    Future(i64),
    #[error("--keep would remove states that --since asks for: pass a longer --keep, or a later --since")]
    NotKept,
}

/// Why the backup lacks states that `--since` asks for.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReachError {
    #[error("cannot read the backup: {0}")]
    Io(#[from] io::Error),
    #[error("the backup has no snapshot: run `ringkeeper verify`")]
    Empty,
    #[error(
        "the backup does not reach back to {0}, because no server that was used has older files. It has every state \
         from {1} on. If other members were not used, select them with --all or --server, because they may reach \
         further"
    )]
    Short(String, String),
    #[error("the server has not reached the zxid {0} of --since: check the zxid, or pass an age such as 1h")]
    Future(Zxid),
}

/// Parses a point in time as `cli --backup` does, with or without its `@`.
pub(super) fn parse(text: &str) -> Result<Since, SinceError> {
    match text.strip_prefix('@').unwrap_or(text).parse()? {
        PointInTime::Newest => Err(SinceError::Newest),
        PointInTime::Zxid(zxid) => Ok(Since::Zxid(zxid)),
        PointInTime::Time(time_ms) if time_ms > Timestamp::now().as_millisecond() => Err(SinceError::Future(time_ms)),
        PointInTime::Time(time_ms) => Ok(Since::Time(time_ms)),
    }
}

/// Fails if `since` is before the period that `keep` retains.
pub(super) fn check_keep(since: Since, keep: Span) -> Result<(), SinceError> {
    match (since, time_ago(keep)) {
        (Since::Time(time_ms), Some(horizon)) if time_ms + KEEP_TOLERANCE_MS < horizon.as_millisecond() => {
            Err(SinceError::NotKept)
        }
        _ => Ok(()),
    }
}

/// Passes a description of the backup's first state to `print`, and fails if that state is after `since`, or if
/// `since` is after its `last` state.
pub(super) fn report(
    runner: &BackupRunner,
    since: Since,
    last: Zxid,
    print: impl FnOnce(&str),
) -> Result<(), ReachError> {
    let start = runner.start()?.ok_or(ReachError::Empty)?;
    let time = format_time_exact(start.time_ms);
    if start.is_beginning() {
        print(&format!("{time}, the first transaction"));
    } else {
        print(&format!("{time}, zxid {}", start.zxid));
    }

    match since {
        Since::Zxid(zxid) if zxid > last => Err(ReachError::Future(zxid)),
        _ if start.reaches(since) => Ok(()),
        Since::Zxid(zxid) => Err(ReachError::Short(zxid.to_string(), start.zxid.to_string())),
        Since::Time(time_ms) => Err(ReachError::Short(format_time_exact(time_ms), time)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn since_is_a_past_point_in_time() {
        for text in ["1h", "@1h", "0s", "0x5", "2020-12-21T13:00Z"] {
            assert!(parse(text).is_ok(), "{text}");
        }
        for text in ["", "newest", "-1h", "60", "9000-01-01T00:00Z"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn keep_must_not_be_shorter_than_since() {
        let check = |since, keep: &str| check_keep(parse(since).unwrap(), keep.parse().unwrap());
        assert!(check("1h", "1h").is_ok());
        assert!(check("2h", "1h").is_err());
    }
}
