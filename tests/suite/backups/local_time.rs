//! Times without an offset, in a time zone other than UTC.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use jiff::Timestamp;
use jiff::tz::TimeZone;
use proto::record::NO_WATCH;
use support::command::{Finished, run};
use support::server::free_address;
use support::wait::until;
use support::wire::ANY_VERSION;
use support::wire::create_mode::PERSISTENT;

use super::backup::{backup, start, zxid};
use crate::command_line::assertions::{assert_contains, assert_failed};
use crate::command_line::commands::binary;
use crate::durability::saved::long_session;
use crate::under_test;

/// Runs the binary in `dir`, with `TZ` set to `zone`.
fn run_in_zone(zone: &str, dir: &Path, words: &str) -> Finished {
    let mut command = Command::new(binary());
    command.args(words.split(' ')).current_dir(dir).env("TZ", zone);
    run(&mut command, Duration::from_secs(60))
}

/// Regression: the time was read as UTC, so another state was restored.
#[test]
fn a_time_without_an_offset_is_local_time() {
    const ZONE: &str = "Asia/Kolkata";
    let (server, admin) = start(&under_test());
    let dir = server.directory();
    let in_zone = |words: &str| run_in_zone(ZONE, dir, words).expect_success(words).stdout;
    let mut session = long_session(server.address());
    backup(admin, &dir.join("backups")).expect_success("a backup");

    session.create("/a", b"then", PERSISTENT).unwrap();
    let zxid_then = zxid(&server);
    let created_ms = session.exists("/a", NO_WATCH).unwrap().ctime;
    until("a later millisecond", || Timestamp::now().as_millisecond() > created_ms);
    session.set("/a", b"now", ANY_VERSION).unwrap();
    backup(admin, &dir.join("backups")).expect_success("a backup");

    let created = Timestamp::from_millisecond(created_ms).unwrap();
    let then = created.to_zoned(TimeZone::get(ZONE).unwrap()).datetime();
    let clock = then.strftime("%H:%M:%S IST").to_string();
    assert_contains(&in_zone("cli --backup backups stat /a"), &clock);
    assert_eq!(in_zone(&format!("cli --backup backups get /a @{then}")), "then\n");
    assert_contains(&in_zone("verify backups"), " IST\n");

    fs::write(dir.join("restored.cfg"), "dataDir=restored\nclientPort=1\n").unwrap();
    let restored = in_zone(&format!("restore --at {then} backups restored.cfg"));
    assert_contains(&restored, &format!("zxid {zxid_then}\n"));
    assert_contains(
        &in_zone(&format!("backup --since {then} --server {admin} past")),
        "+05:30",
    );
}

#[test]
fn an_unknown_zone_or_an_ambiguous_time_needs_an_offset() {
    let dir = tempfile::tempdir().unwrap();
    let unused = free_address();
    for (zone, time) in [
        ("No/Where", "2020-12-21T14:00"),
        ("Europe/Berlin", "2020-10-25T02:30"),
        ("Europe/Berlin", "2020-03-29T02:30"),
    ] {
        for words in [
            format!("restore --at {time} backups zoo.cfg"),
            format!("cli --backup backups get /a @{time}"),
            format!("backup --since {time} --server {unused} backups"),
        ] {
            assert_failed(&run_in_zone(zone, dir.path(), &words), "add an offset");
        }
    }
}
