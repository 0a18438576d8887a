//! The recipes' commands do not wait for each znode, and one that is killed at any round trip leaves a valid state.

use std::ops::Range;
use std::process::Command;

use proto::record::NO_WATCH;
use support::client::Session;
use support::round_trips::{Counted, Relay, floor};
use support::server::{Kind, Server, Settings};
use support::wire::create_mode::PERSISTENT;

use crate::start;

/// The levels of a topic or a queue: its root, the parent of the messages or items, and those.
const TOPIC_LEVELS: usize = 3;
/// The most messages that a named subscriber prints again after a crash.
const UNSAVED_MAX: usize = 100;

/// Returns one line for each number.
pub(super) fn lines(numbers: Range<usize>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

/// Returns a command with these words, which connects to `relay`.
pub(super) fn command(relay: &Relay, words: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    command.args(words.split(' '));
    command.env("RINGKEEPER_CONNECT", relay.connect_string());
    command
}

fn count(server: &Server, words: &str, input: &str) -> Counted {
    let relay = Relay::new(server.address()).input(input);
    relay.run(&mut command(&relay, words))
}

/// Runs a command that must stay near `floor`, and returns its output.
#[track_caller]
fn near_floor(server: &Server, words: &str, input: &str, floor: usize) -> String {
    let counted = count(server, words, input);
    println!("{words:.60}: {} round trips, floor {floor}", counted.round_trips);
    counted.expect_near_floor(floor).stdout
}

/// Creates `parent`, and `count` sequential children whose names start with `prefix`.
fn create_children(server: &Server, parent: &str, prefix: &str, data: &[u8], count: usize) {
    let mut session = Session::open(server.address());
    session.create(parent, b"", PERSISTENT).expect("the path is new");
    assert!(session.create_many(&format!("{parent}/{prefix}"), data, count));
}

fn children(server: &Server, path: &str) -> Vec<String> {
    let listed = Session::open(server.address()).children(path, NO_WATCH);
    let mut names = listed.unwrap_or_default();
    names.sort_unstable();
    names
}

/// Returns the number in the znode at `path`, if it has one.
fn number_in(session: &mut Session, path: &str) -> Option<usize> {
    let (data, _) = session.get(path, NO_WATCH).ok()?;
    String::from_utf8(data?).ok()?.parse().ok()
}

/// Returns the arguments that give `name` a value in each of `count` sections.
fn settings(name: &str, count: usize) -> String {
    let settings: Vec<String> = (0..count).map(|number| format!("app.{number}.{name}=x")).collect();
    settings.join(" ")
}

fn assert_topics_are_near_their_floor(server: &Server) {
    for (path, message_count) in [("/small", 500), ("/large", 3_000)] {
        let messages = lines(0..message_count);
        let floor = floor(TOPIC_LEVELS, message_count);
        let offsets = near_floor(server, &format!("topic publish {path} --lines"), &messages, floor);
        assert_eq!(offsets, messages);

        let subscribe = format!("topic subscribe {path} --from first --count {message_count}");
        assert_eq!(near_floor(server, &subscribe, "", floor), messages);
        // A name adds two levels: the subscription and its lock.
        let named = format!("{subscribe} --as r");
        assert_eq!(near_floor(server, &named, "", floor + 2), messages);
    }

    // One read of the input returns only about 65 of these lines.
    let long_lines = format!("{:1000}\n", "x").repeat(500);
    let offsets = near_floor(
        server,
        "topic publish /small --lines",
        &long_lines,
        floor(TOPIC_LEVELS, 500),
    );
    assert_eq!(offsets, lines(500..1_000));

    // The first command deletes by count. The second reads the age of each message before it deletes it.
    near_floor(
        server,
        "topic publish /large x --keep 2001",
        "",
        floor(TOPIC_LEVELS, 1_000),
    );
    assert_eq!(children(server, "/large/messages").len(), 2_001);
    let floor = floor(TOPIC_LEVELS, 2 * 2_000);
    near_floor(server, "topic publish /large y --keep-for 0", "", floor);
    assert_eq!(children(server, "/large/messages"), ["msg-0000003001"]);
}

fn assert_settings_are_near_their_floor(server: &Server) {
    const SECTIONS: usize = 500;
    const LEVELS: usize = 4;
    let create = format!("config set /c {}", settings("a", SECTIONS));
    near_floor(server, &create, "", floor(LEVELS, 1));

    // This reads and lists each section, reads its setting, and reads its ACL for the new one.
    let extend = format!("config set /c {}", settings("b", SECTIONS));
    near_floor(server, &extend, "", floor(LEVELS, 4 * SECTIONS));
    let printed = near_floor(server, "config get /c", "", floor(LEVELS, 4 * SECTIONS));
    assert_eq!(printed.lines().count(), 2 * SECTIONS);
}

fn assert_listings_are_near_their_floor(server: &Server) {
    const COUNT: usize = 1_000;
    near_floor(
        server,
        "queue push /q --lines",
        &lines(0..COUNT),
        floor(TOPIC_LEVELS, 1),
    );
    let listed = near_floor(server, "queue list /q", "", floor(TOPIC_LEVELS, 2));
    assert_eq!(listed.lines().count(), COUNT);
    assert_eq!(near_floor(server, "queue pop /q", "", floor(TOPIC_LEVELS, 5)), "0\n");

    create_children(server, "/many", "x-lock-", br#"{"address":"host"}"#, COUNT);
    for words in [
        "group list /many",
        "discover list /many",
        "discover pick /many",
        "lock /many --show",
        "elect /many --show",
    ] {
        assert_ne!(near_floor(server, words, "", floor(2, COUNT)), "");
    }
}

#[test]
fn topics_are_near_their_floor() {
    assert_topics_are_near_their_floor(&start(Settings::new()));
}

#[test]
fn settings_are_near_their_floor() {
    assert_settings_are_near_their_floor(&start(Settings::new()));
}

#[test]
fn listings_are_near_their_floor() {
    assert_listings_are_near_their_floor(&start(Settings::new()));
}

#[test]
#[ignore = "needs other programs"]
fn recipes_are_near_their_floor_on_zookeeper() {
    let server = Server::start(&Kind::ZooKeeper395, Settings::new());
    assert_topics_are_near_their_floor(&server);
    assert_settings_are_near_their_floor(&server);
    assert_listings_are_near_their_floor(&server);
}

#[test]
fn a_barrier_does_not_wait_for_each_participant_to_find_a_stale_ready() {
    const COUNT: usize = 1_000;
    let server = start(Settings::new());
    let mut session = Session::open(server.address());
    for path in ["/b", "/b/ready"] {
        session.create(path, b"", PERSISTENT).unwrap();
    }
    assert!(session.create_many("/b/later-", b"", COUNT));

    let counted = count(&server, "barrier pass /b --members 2000 --timeout 0 -- true", "");
    assert!(counted.requests > COUNT, "{counted:?}");
    assert!(counted.round_trips <= 3 * floor(2, COUNT), "{counted:?}");
}

/// Kills a command after each number of round trips in turn, until it finishes first. `words` and `check` get that
/// number, and `check` also gets the output.
fn kill_at_each_round_trip(relay: &Relay, words: impl Fn(usize) -> String, check: impl Fn(usize, &str)) {
    for round_trips in 0.. {
        let finished = relay
            .kill_after(round_trips, &mut command(relay, &words(round_trips)))
            .finished;
        check(round_trips, &finished.stdout);
        if finished.status.code().is_some() {
            finished.expect_success("the command");
            return;
        }
    }
}

#[test]
fn a_killed_publisher_leaves_its_first_lines_in_order_and_deletes_only_the_oldest() {
    const KEPT: usize = 100;
    let server = start(Settings::new());
    let relay = Relay::new(server.address()).input(lines(0..140));
    let words = |run| format!("topic publish /t{run} --lines --keep {KEPT}");
    kill_at_each_round_trip(&relay, words, |run, printed| {
        let parent = format!("/t{run}/messages");
        let mut session = Session::open(server.address());
        let mut stored = Vec::new();
        for name in children(&server, &parent) {
            let line = number_in(&mut session, &format!("{parent}/{name}")).unwrap();
            assert_eq!(name, format!("msg-{line:010}"));
            stored.push(line);
        }

        let end = stored.last().map_or(0, |last| last + 1);
        assert_eq!(stored, Vec::from_iter(end - stored.len()..end));
        assert!(stored.len() >= end.min(KEPT), "{stored:?}");
        assert!(lines(0..end).starts_with(printed), "{printed}");
    });
}

/// Checks that a killed subscriber has saved no offset beyond its output, and at most `unsaved_max` less.
fn assert_killed_subscribers_lose_nothing(message_count: usize, job: &str, unsaved_max: usize) {
    let server = start(Settings::new());
    let published = count(&server, "topic publish /t --lines", &lines(0..message_count));
    published.finished.expect_success("publish");

    let words = |run| format!("topic subscribe /t --from first --count {message_count} --as r{run}{job}");
    kill_at_each_round_trip(&Relay::new(server.address()), words, |run, printed| {
        let printed_count = printed.lines().count();
        assert_eq!(printed, lines(0..printed_count));
        let mut session = Session::open(server.address());
        let saved = number_in(&mut session, &format!("/t/readers/r{run}")).unwrap_or(0);
        let expected = saved..=saved + unsaved_max;
        assert!(
            expected.contains(&printed_count),
            "{printed_count} printed, {saved} saved"
        );
    });
}

#[test]
fn a_killed_subscriber_skips_no_message_and_repeats_few() {
    assert_killed_subscribers_lose_nothing(400, "", UNSAVED_MAX);
}

#[test]
fn a_killed_subscriber_repeats_at_most_one_command() {
    assert_killed_subscribers_lose_nothing(4, " -- printenv RINGKEEPER_OFFSET", 1);
}

#[test]
fn a_killed_config_set_leaves_all_settings_or_none() {
    const SECTIONS: usize = 300;
    let server = start(Settings::new());
    let words = |run| format!("config set /c{run} {}", settings("a", SECTIONS));
    kill_at_each_round_trip(&Relay::new(server.address()), words, |run, _| {
        let sections = children(&server, &format!("/c{run}/app"));
        assert!([0, SECTIONS].contains(&sections.len()), "{sections:?}");
    });
}
