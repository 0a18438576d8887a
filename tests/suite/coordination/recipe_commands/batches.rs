//! Messages that are published or read together have the same guarantees as single ones.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::thread;

use support::client::Session;
use support::round_trips::{Next, Relay};
use support::server::Settings;
use support::wire::{ANY_VERSION, opcode};

use super::Scripts;
use super::round_trips::{command, lines};
use crate::command_line::assertions::assert_contains;
use crate::command_line::exit_code;
use crate::command_line::frames::opcode_of;
use crate::command_line::interceptor::{Reply, start_proxy, start_proxy_with};

const READ_ALL: &str = "$RK topic subscribe /t --from first --timeout 0";

/// Publishes `input` to `/t`, and waits before each round trip until a message on `turns` is received.
fn publish_in_turns(server: SocketAddr, input: String, turns: &SyncSender<()>) {
    let relay = Relay::new(server).input(input);
    let words = "topic publish /t --lines --session-timeout 40s";
    let counted = relay.run_with(&mut command(&relay, words), |pause| {
        if pause.in_flight > 0 {
            // This fails once the subscriber has exited.
            let _ = turns.send(());
        }
        Next::Continue
    });
    counted.finished.expect_success("publish");
}

/// Regression: a transaction could exceed the retention, so its first messages were deleted before any subscriber
/// could read them. Here the publisher makes one round trip for each of the subscriber's.
#[test]
fn a_waiting_subscriber_keeps_up_with_a_publisher() {
    for (kept, count) in [(100, 400), (1_000, 3_000)] {
        let scripts = Scripts::new();
        scripts.stdout(&format!("$RK topic publish /t --keep {kept} first"));
        let server = scripts.server.address();
        let (sender, turns) = mpsc::sync_channel(0);
        let mut publish = Some(move || publish_in_turns(server, lines(0..count), &sender));
        let mut publisher = None;

        let relay = Relay::new(server);
        let words = format!("topic subscribe /t --as r --from 1 --count {count} --session-timeout 40s");
        let counted = relay.run_with(&mut command(&relay, &words), |pause| {
            let is_waiting = pause.round_trips > 0 && pause.in_flight == 0;
            if publisher.is_some() {
                // This fails once the publisher has exited.
                let _ = turns.recv();
            } else if is_waiting {
                publisher = publish.take().map(thread::spawn);
            }
            Next::Continue
        });
        drop(turns);

        publisher.expect("the subscriber has waited").join().unwrap();
        assert_eq!(counted.finished.expect_success("subscribe").stdout, lines(0..count));
    }
}

#[test]
fn a_batch_is_published_once_if_its_reply_or_its_request_is_lost() {
    for reply in [Reply::Lose, Reply::LoseWithRequest] {
        let scripts = Scripts::new();
        let proxy = start_proxy(scripts.server.address(), opcode::MULTI, || reply);
        let publish = format!("seq 0 699 > lines; $RK topic publish /t --lines --file lines --server {proxy}");
        let finished = scripts.run(&publish).expect_success("publish");

        if finished.stdout != lines(0..700) {
            assert_eq!(finished.stdout, lines(250..700));
            assert_contains(&finished.stderr, "250 messages were published");
        }
        assert_eq!(scripts.stdout(READ_ALL), lines(0..700));
    }
}

#[test]
fn the_lines_before_a_rejected_one_are_published_and_none_after_it() {
    let scripts = Scripts::with(Settings::new().property("jute.maxbuffer", 16_384));
    scripts.stdout(r"(seq 0 4; printf '%20000s\n' long; seq 2) > lines");

    let offsets = scripts.assert_fails("$RK topic publish /t --lines < lines", "lines sent before that: 5");
    assert_eq!(offsets, lines(0..5));
    assert_eq!(scripts.stdout(READ_ALL), lines(0..5));
}

#[test]
fn batches_shrink_to_a_low_size_limit() {
    let scripts = Scripts::with(Settings::new().property("jute.maxbuffer", 16_384));
    let offsets = scripts.stdout("seq 0 599 > lines; $RK topic publish /t --lines < lines");
    assert_eq!(offsets, lines(0..600));
    assert_eq!(scripts.stdout(READ_ALL), lines(0..600));
}

#[test]
fn a_batch_leaves_the_messages_that_single_publishes_would() {
    let scripts = Scripts::new();
    // Old messages are deleted after every 64th, so for the last time after the offset 576.
    scripts.stdout("seq 0 599 | $RK topic publish /t --lines --keep 10");
    assert_eq!(scripts.stdout(READ_ALL), lines(567..600));
}

#[test]
fn old_messages_are_deleted_although_another_publisher_deletes_one_first() {
    let scripts = Scripts::new();
    scripts.stdout("seq 0 299 | $RK topic publish /t --lines");

    let server = scripts.server.address();
    let multis = AtomicUsize::new(0);
    let proxy = start_proxy_with(server, move |request| {
        // The first multi publishes, and the second deletes.
        if opcode_of(request) == opcode::MULTI && multis.fetch_add(1, Ordering::SeqCst) == 1 {
            let oldest = "/t/messages/msg-0000000000";
            Session::open(server).delete(oldest, ANY_VERSION).unwrap();
        }
        Reply::Deliver
    });
    scripts.stdout(&format!("$RK topic publish /t 300 --keep 2 --server {proxy}"));
    assert_eq!(scripts.stdout(READ_ALL), lines(299..301));
}

#[test]
fn a_gap_within_a_backlog_is_reported_at_its_place() {
    let scripts = Scripts::new();
    scripts.stdout("seq 0 299 | $RK topic publish /t --lines; $RK cli delete /t/messages/msg-0000000150");

    let output = scripts.assert_exit(READ_ALL, 0, "skipped deleted messages at offset 150");
    assert_eq!(output, lines(0..150) + &lines(151..300));

    let named = format!("{READ_ALL} --as r");
    let output = scripts.assert_exit(&named, exit_code::RECIPE_FAILED, "--from 151");
    assert_eq!(output, lines(0..150));
    assert_eq!(scripts.stdout("$RK cli get /t/readers/r"), "150\n");
}

#[test]
fn a_backlog_is_read_completely_although_a_connection_is_lost() {
    let scripts = Scripts::new();
    scripts.stdout("seq 0 299 | $RK topic publish /t --lines");

    let reads = AtomicUsize::new(0);
    let proxy = start_proxy_with(scripts.server.address(), move |request| {
        let is_due = opcode_of(request) == opcode::GET_DATA && reads.fetch_add(1, Ordering::SeqCst) == 150;
        if is_due { Reply::LoseWithRequest } else { Reply::Deliver }
    });
    let output = scripts.stdout(&format!(
        "$RK topic subscribe /t --from first --count 300 --server {proxy}"
    ));
    assert_eq!(output, lines(0..300));
}

#[test]
fn a_subscriber_with_a_backlog_notices_a_topic_that_was_created_again() {
    let scripts = Scripts::new();
    scripts.stdout("seq 0 299 | $RK topic publish /t --lines");

    let relay = Relay::new(scripts.server.address());
    let words = "topic subscribe /t --from first --count 300 --session-timeout 40s";
    let mut is_replaced = false;
    let counted = relay.run_with(&mut command(&relay, words), |pause| {
        if pause.in_flight > 10 && !is_replaced {
            scripts.stdout("$RK cli deleteall /t; seq 1000 1299 | $RK topic publish /t --lines");
            is_replaced = true;
        }
        Next::Continue
    });

    assert_contains(&counted.finished.stderr, "has been replaced");
    assert!(lines(0..300).starts_with(&counted.finished.stdout), "{counted:?}");
}
