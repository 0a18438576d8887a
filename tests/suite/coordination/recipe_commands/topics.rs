//! Topics with missing messages, their retention, and copied topics.

use support::client::Session;

use super::Scripts;
use crate::command_line::exit_code;

#[test]
fn a_named_subscriber_stops_at_a_gap_until_it_is_given_a_start() {
    let scripts = Scripts::new();
    scripts.stdout("$RK topic subscribe /t --as r --count 0");
    scripts.stdout("$RK topic publish /t a b c; $RK topic publish /t d --keep 2");

    let error = "offsets 0 to 1 were deleted before this subscriber read them; continue after them with --from 2";
    for _ in 0..2 {
        let output = scripts.assert_exit(
            "$RK topic subscribe /t --as r --count 2",
            exit_code::RECIPE_FAILED,
            error,
        );
        assert_eq!(output, "");
    }
    assert_eq!(
        scripts.stdout("$RK topic subscribe /t --as r --from 2 --count 2"),
        "c\nd\n"
    );

    scripts.stdout("$RK cli deleteall /t/messages");
    scripts.assert_exit(
        "$RK topic subscribe /t --as r",
        exit_code::RECIPE_FAILED,
        "the saved offset is 4",
    );
}

/// Regression: a publisher without `--keep` cut the topic to the default of 10,000 messages.
#[test]
fn the_retention_belongs_to_the_topic() {
    let scripts = Scripts::new();
    let retained_after = |words: &str| {
        scripts.stdout(&format!("$RK topic publish /t {words}"));
        scripts
            .stdout("$RK topic subscribe /t --from first --timeout 0")
            .replace('\n', "")
    };
    assert_eq!(retained_after("a b --keep 2"), "ab");
    assert_eq!(retained_after("c"), "bc");
    assert_eq!(retained_after("d --keep-for 7d"), "cd");
    assert_eq!(retained_after("e --keep 10000"), "cde");

    let stored = || scripts.stdout("$RK cli get /t/retention");
    assert_eq!(stored(), "{\"count\":10000,\"age_ms\":604800000}\n");
    assert_eq!(retained_after("f --keep-for forever"), "cdef");
    assert_eq!(stored(), "{\"count\":10000,\"age_ms\":null}\n");

    scripts.stdout("$RK cli set /t/retention nonsense");
    assert_eq!(
        scripts.assert_fails("$RK topic publish /t g", "not a retention policy"),
        ""
    );
}

/// Version 0.5.0 did not store the `--keep` with which a topic was filled.
#[test]
fn a_topic_without_a_stored_retention_is_not_cut() {
    let scripts = Scripts::new();
    scripts.create(&["/t", "/t/messages"]);
    let mut session = Session::open(scripts.server.address());
    assert!(session.create_many("/t/messages/msg-", b"old", 10_100));

    scripts.stdout("$RK topic publish /t new");
    let oldest = scripts.stdout("$RK topic subscribe /t --from first --count 1 --json");
    assert!(oldest.contains(r#""offset":1,"#), "{oldest}");
}

/// Regression: the oldest offset was computed from the number of messages, so each gap hid one of the oldest.
#[test]
fn a_message_that_was_deleted_by_hand_hides_no_other() {
    let scripts = Scripts::new();
    scripts.stdout("$RK topic publish /t a b c d; $RK cli delete /t/messages/msg-0000000002");
    let output = scripts.assert_exit("$RK topic subscribe /t --from first --count 3", 0, "at offset 2");
    assert_eq!(output, "a\nb\nd\n");
}

/// Regression: the copy's sequence counter was behind, so subscribers saw no messages and offsets were used again.
#[test]
fn a_topic_that_was_copied_znode_by_znode_keeps_its_messages_and_offsets() {
    let scripts = Scripts::new();
    scripts.create(&[
        "/t",
        "/t/messages",
        "/t/messages/msg-0000000700",
        "/t/messages/msg-0000000701",
    ]);

    let old = scripts.stdout("$RK topic subscribe /t --as r --from first --count 2");
    assert_eq!(old, "msg-0000000700\nmsg-0000000701\n");
    let offsets = scripts.stdout("for name in a b c; do $RK topic publish /t $name & done | sort");
    assert_eq!(offsets, "702\n703\n704\n");
    let output = scripts.stdout("$RK topic subscribe /t --as r --count 3 | sort");
    assert_eq!(output, "a\nb\nc\n");
}

/// Regression: only the oldest offset of a copy was checked, and `publish` failed with "the znode already exists".
#[test]
fn a_copied_topic_with_gaps_accepts_messages() {
    let scripts = Scripts::new();
    // Each case has a topic, the offsets of its copied messages, and the offsets that three new messages get.
    let cases = [
        ("/a", [0, 2, 3], "4 5 6 "),
        ("/b", [0, 4, 5], "6 7 8 "),
        ("/c", [0, 2, 5], "3 4 6 "),
    ];
    for (topic, copied_offsets, new_offsets) in cases {
        scripts.create(&[topic, &format!("{topic}/messages")]);
        for offset in copied_offsets {
            scripts.create(&[&format!("{topic}/messages/msg-{offset:010}")]);
        }
        let offsets = scripts.stdout(&format!("$RK topic publish {topic} x y z"));
        assert_eq!(offsets.replace('\n', " "), new_offsets);
    }
}

#[test]
fn a_start_beyond_the_end_does_not_replace_the_saved_offset() {
    let scripts = Scripts::new();
    scripts.stdout("$RK topic publish /t a b c; $RK topic subscribe /t --as r --from first --count 1");

    let beyond_the_end = "$RK topic subscribe /t --as r --from 4 --count 0";
    scripts.assert_exit(beyond_the_end, exit_code::RECIPE_FAILED, "cannot save offset 4");
    assert_eq!(scripts.stdout("$RK topic subscribe /t --as r --count 1"), "b\n");
    scripts.stdout("$RK topic subscribe /t --as r --from 3 --count 0");
}

#[test]
fn a_message_is_reported_as_sent_even_if_old_ones_cannot_be_deleted() {
    let scripts = Scripts::new();
    scripts.stdout("$RK topic publish /t a; $RK cli setAcl /t/messages world:anyone:cr");

    let script = "echo b | $RK topic publish /t --lines --keep 1";
    let offsets = scripts.assert_fails(script, "lines sent before that: 1");
    assert_eq!(offsets, "1\n");
}
