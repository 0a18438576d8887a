//! Tests of a follower with one client while its leader is replaced.

use super::leader_stub::{EPOCH, NOTHING, Program, SessionTxn, failed_write};
use super::*;
use crate::replica::clients::syncs::SyncWaiter;

/// Like [`failed_write`], for the fence of a move to `member`. A fence's cxid is the sign bit plus the member's id.
fn fence_for(member: i32) -> SessionTxn {
    failed_write(i32::MIN + member, Code::SessionMoved)
}

/// Returns a member with two unanswered writes that has just lost its leader.
fn suspended() -> Harness {
    let mut harness = Harness::with_two_writes();
    harness.lose_leader();
    assert_eq!(harness.sent_to_frontend(), ["Suspend"]);
    harness
}

/// Lets the member join the leader that it has lost, and checks that it sends only its barrier.
fn rejoin(harness: &mut Harness) {
    harness.elect_running(2, EPOCH, Program::Ringkeeper);
    harness.diff(&[]);
    harness.activate(EPOCH);
    assert_eq!(harness.sent_to_leader(), ["write 0"]);
}

#[test]
fn a_write_in_the_new_history_is_answered_once_it_is_committed_and_the_others_are_repeated() {
    let mut harness = suspended();
    harness.write(1, 3);
    harness.elect(3, EPOCH + 1);
    harness.diff(&[failed_write(1, Code::NoNode)]);
    assert_eq!(
        harness.sent_to_frontend(),
        NOTHING,
        "the new leader may still fail, and its history be replaced"
    );

    harness.activate(EPOCH + 1);
    assert_eq!(harness.sent_to_frontend(), ["reply", "serve"]);
    assert_eq!(harness.sent_to_leader(), ["claim", "write 2", "write 3"]);
}

#[test]
fn a_write_whose_proposal_is_truncated_is_repeated() {
    let mut harness = Harness::with_two_writes();
    let SessionTxn { zxid, cxid, op } = failed_write(1, Code::NoNode);
    harness.proposal(zxid, cxid, op);
    harness.lose_leader();
    harness.elect(3, EPOCH + 1);
    harness.receive(Packet::Trunc {
        last: Zxid::new(Epoch::new(EPOCH), 1),
    });
    harness.activate(EPOCH + 1);
    assert_eq!(harness.sent_to_frontend(), ["Suspend", "serve"]);
    assert_eq!(harness.sent_to_leader(), ["claim", "write 1", "write 2"]);
}

/// Returns a [`suspended`] member that has last heard the other voters run these programs.
fn suspended_among(programs: [Program; 2]) -> Harness {
    let mut harness = suspended();
    for (sid, program) in (2..).zip(programs) {
        let is_ringkeeper = program == Program::Ringkeeper;
        harness.member().record_implementation(Sid::new(sid), is_ringkeeper);
    }
    harness
}

#[test]
fn connections_are_closed_after_a_skipped_epoch_that_zookeeper_may_have_led() {
    let unheard = suspended();
    let mixed = suspended_among([Program::ZooKeeper, Program::Ringkeeper]);
    for mut harness in [unheard, mixed] {
        harness.elect(3, EPOCH + 2);
        harness.diff(&[]);
        harness.activate(EPOCH + 2);
        assert_eq!(harness.sent_to_frontend(), ["close all", "serve"]);
        assert_eq!(harness.sent_to_leader(), NOTHING);
    }
}

#[test]
fn a_write_that_only_a_failed_leader_had_is_repeated_after_its_epoch_is_skipped() {
    let mut harness = suspended_among([Program::Ringkeeper; 2]);
    harness.elect(3, EPOCH + 1);
    harness.diff(&[failed_write(1, Code::NoNode)]);
    harness.lose_leader();

    harness.elect(2, EPOCH + 2);
    harness.receive(Packet::Trunc {
        last: Zxid::new(Epoch::new(EPOCH), 1),
    });
    harness.activate(EPOCH + 2);
    assert_eq!(harness.sent_to_frontend(), ["serve"]);
    assert_eq!(harness.sent_to_leader(), ["claim", "write 1", "write 2"]);
}

#[test]
fn connections_are_closed_if_the_same_leader_lacks_the_capability() {
    let mut harness = suspended();
    harness.elect_running(2, EPOCH, Program::ZooKeeper);
    harness.diff(&[]);
    harness.activate(EPOCH);
    assert_eq!(harness.sent_to_frontend(), ["close all", "serve"]);
    assert_eq!(harness.sent_to_leader(), NOTHING);
}

#[test]
fn a_write_that_the_same_leader_has_ordered_before_the_barrier_is_not_repeated() {
    let mut harness = suspended();
    rejoin(&mut harness);
    let SessionTxn { zxid, cxid, op } = failed_write(1, Code::NoNode);
    harness.proposal(zxid, cxid, op);
    harness.requests().on_synced_after(zxid);
    harness.settle();
    assert_eq!(harness.sent_to_leader(), NOTHING, "the write is not committed yet");

    harness.receive(Packet::Commit { zxid });
    assert_eq!(harness.sent_to_frontend(), ["reply", "serve"]);
    assert_eq!(harness.sent_to_leader(), ["claim", "write 2"]);
}

/// Regression: a request that was too large for the leader broke the link again and again, and blocked all other
/// clients.
#[test]
fn a_request_is_repeated_to_the_same_leader_only_once() {
    let mut harness = suspended();
    rejoin(&mut harness);
    harness.requests().on_synced();
    harness.settle();
    assert_eq!(harness.sent_to_leader(), ["claim", "write 1", "write 2"]);

    harness.lose_leader();
    rejoin(&mut harness);
    harness.requests().on_synced();
    harness.settle();
    assert_eq!(harness.sent_to_leader(), NOTHING);
    assert!(harness.sent_to_frontend().contains(&"close".to_owned()));
}

#[test]
fn the_answer_to_an_abandoned_barrier_completes_no_other_sync() {
    let mut harness = suspended();
    rejoin(&mut harness);
    harness.zab_handler().while_looking(|waiting| waiting.abandon("a test"));
    harness.settle();
    assert_eq!(harness.sent_to_frontend(), ["close all", "serve"]);

    let (sender, mut synced) = futures_channel::oneshot::channel();
    harness.requests().sync(SyncWaiter::Backup(sender));
    harness.requests().on_synced();
    assert_eq!(synced.try_recv(), Ok(None));
    harness.requests().on_synced();
    assert!(matches!(synced.try_recv(), Ok(Some(_))));
}

#[test]
fn connections_are_closed_before_a_snapshot() {
    let mut harness = suspended();
    harness.elect(3, EPOCH + 1);
    harness.receive(Packet::Snap {
        last: Zxid::new(Epoch::new(EPOCH), 9),
    });
    assert_eq!(harness.sent_to_frontend(), ["close all", "Discard"]);
}

#[test]
fn connections_are_closed_if_too_much_would_be_withheld() {
    let mut harness = suspended();
    harness.elect(3, EPOCH + 1);
    harness
        .replica
        .db
        .on_logged(crate::replica::looking::WITHHELD_MAX_BYTES as usize);
    harness.diff(&[failed_write(1, Code::NoNode)]);
    assert_eq!(harness.sent_to_frontend(), ["close all", "apply"]);
}

#[test]
fn a_client_waits_for_three_fifths_of_its_timeout_since_its_last_report() {
    let mut harness = Harness::with_two_writes();
    let waited_ms = 100;
    harness.advance_ms(waited_ms);
    harness.lose_leader();
    assert_eq!(harness.sent_to_frontend(), ["Suspend"]);
    let remaining_ms = i64::from(TIMEOUT_MS) * 3 / 5 - waited_ms;
    assert!(harness.advance_ms(remaining_ms - STEP_MS).is_empty());

    let sent = harness.advance_ms(STEP_MS);
    assert!(
        matches!(
            sent[..],
            [ToFrontend::Disconnect(_), ToFrontend::SetMode { mode: Mode::Idle, .. }]
        ),
        "{sent:?}"
    );
}

#[test]
fn a_session_that_has_moved_is_neither_claimed_nor_repeated() {
    let fence_for_member_3 = fence_for(3);
    let write_through_another_member = failed_write(7, Code::NoNode);
    for evidence in [fence_for_member_3, write_through_another_member] {
        let mut harness = suspended();
        harness.elect(3, EPOCH + 1);
        harness.diff(&[evidence]);
        harness.activate(EPOCH + 1);
        let mut sent = harness.sent_to_frontend();
        sent.dedup();
        assert_eq!(sent, ["close", "apply", "serve"]);
        assert_eq!(harness.sent_to_leader(), NOTHING);
    }
}

#[test]
fn the_fence_of_a_move_to_this_member_closes_nothing() {
    let mut harness = suspended();
    harness.elect(3, EPOCH + 1);
    harness.diff(&[fence_for(1)]);
    harness.activate(EPOCH + 1);
    assert_eq!(harness.sent_to_frontend(), ["apply", "serve"]);
}

#[test]
fn handshakes_do_not_wait_for_the_next_leader() {
    let mut harness = Harness::with_two_writes();
    harness.submit(|reply_to| ToReplica::Open {
        reply_to,
        terms: NEW_SESSION,
        seen: Zxid::ZERO,
    });
    harness.lose_leader();
    assert_eq!(harness.sent_to_frontend(), ["close", "close", "Suspend"]);
    assert!(matches!(
        harness.resume_on(2)[..],
        [ToFrontend::Disconnect(ConnId { slot: 2, .. })]
    ));
}

/// kazoo restarts its xids on each connection. The transactions of the new connection must not be mistaken for the
/// results of the abandoned connection's requests.
#[test]
fn the_writes_of_a_moved_session_answer_no_request_here() {
    let mut harness = suspended();
    harness.write(1, 3);
    harness.elect(3, EPOCH + 1);
    let write = |counter, cxid| SessionTxn {
        zxid: Zxid::new(Epoch::new(EPOCH + 1), counter),
        cxid,
        op: TxnOp::Error(Code::NoNode.to_i32()),
    };
    // The client's new connection has used the cxids of this member's two unanswered writes, in the opposite order.
    harness.diff(&[write(1, 2), write(2, 1)]);
    harness.activate(EPOCH + 1);
    assert!(!harness.sent_to_frontend().contains(&"reply".to_owned()));
    assert_eq!(harness.sent_to_leader(), NOTHING);
}

/// Regression: a closed session's timeout was kept, and the session was claimed after every election.
#[test]
fn a_closed_session_is_forgotten() {
    let mut harness = Harness::with_two_writes();
    let zxid = Zxid::new(Epoch::new(EPOCH), 2);
    harness.proposal(zxid, 0, TxnOp::CloseSession { paths: None });
    harness.receive(Packet::Commit { zxid });
    assert!(harness.replica.clients.sessions.reports_mut().is_empty());
}

#[test]
fn nothing_beyond_a_truncation_is_applied_when_the_clients_give_up() {
    let mut harness = suspended();
    harness.elect(3, EPOCH + 1);
    harness.diff(&[failed_write(1, Code::NoNode)]);
    harness.lose_leader();
    harness.elect(2, EPOCH + 2);
    let last = Zxid::new(Epoch::new(EPOCH), 1);
    let now = harness.now();
    harness.zab_handler().run_action(Action::Truncate { last });
    harness
        .zab_handler()
        .while_looking(|waiting| waiting.abandon("the test"));
    harness.replica.announce(now);
    assert_eq!(harness.sent_to_frontend(), ["close all"]);
}

/// Regression: the leader refused a late write of the previous connection, and the client received that refusal as the
/// result of a new write with the same cxid, which was then applied.
#[test]
fn the_refusal_of_a_moved_session_answers_no_request() {
    let mut harness = suspended();
    harness.elect(3, EPOCH + 1);
    harness.diff(&[failed_write(1, Code::SessionMoved)]);
    harness.activate(EPOCH + 1);
    let sent = harness.sent_to_frontend();
    assert!(sent.contains(&"close".to_owned()), "{sent:?}");
    assert!(!sent.contains(&"reply".to_owned()), "{sent:?}");
}

/// Regression: the session had moved without a fence, and its old connection wrote under the next leader.
#[test]
fn no_connection_outlives_a_zookeeper_leader() {
    let mut harness = Harness::with_two_writes_under(Program::ZooKeeper);
    harness.lose_leader();
    assert_eq!(harness.sent_to_frontend(), ["close all"]);
    harness.elect_running(3, EPOCH + 1, Program::Ringkeeper);
    harness.diff(&[]);
    harness.activate(EPOCH + 1);
    assert_eq!(harness.sent_to_leader(), NOTHING);
}
