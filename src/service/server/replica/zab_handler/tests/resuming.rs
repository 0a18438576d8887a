//! Tests of sessions that resume on another connection: fences, moves by a proxy, and revalidation.

use zab::message::Hello;

use super::leader_stub::{EPOCH, NOTHING, Program, SessionTxn, failed_write};
use super::*;

#[test]
fn a_leader_resumes_a_session_only_after_its_fence_has_committed() {
    let mut harness = leader(LocalSessions::Never);
    harness.forward_from(CREATOR_LINK, OpCode::CreateSession);
    let now = harness.now();
    harness.replica.handle(ToReplica::Resume(resume(conn(1), SESSION)), now);
    assert_eq!(harness.sent_to_frontend(), NOTHING);

    harness.settle();
    let sent = harness.take_sent();
    let [ToFrontend::Committed(batch), ToFrontend::SessionGranted(..)] = &sent[..] else {
        panic!("{sent:?}")
    };
    assert!(batch[0].txn.is_fence());

    let mut sent = harness.resume_on(2);
    harness.settle();
    sent.extend(harness.take_sent());
    assert!(
        matches!(
            sent[..],
            [
                ToFrontend::Disconnect(_),
                ToFrontend::Committed(_),
                ToFrontend::SessionGranted(..)
            ]
        ),
        "{sent:?}"
    );
}

/// Regression: a proxy took a session back from its client's new connection, and sent writes that the client had given
/// up.
#[test]
fn a_move_is_refused_once_the_client_has_resumed_its_session() {
    let mut harness = leader(LocalSessions::Never);
    harness.forward_from(CREATOR_LINK, OpCode::CreateSession);
    let before = harness.replica.db.prepared();
    harness.resume_on(1);
    let after = harness.replica.db.prepared();

    let sent = harness.move_by_proxy(2, before);
    assert!(matches!(sent[..], [ToFrontend::SessionRefused(..)]), "{sent:?}");

    let sent = harness.move_by_proxy(2, after);
    assert!(
        matches!(sent[..], [ToFrontend::Disconnect(_), ToFrontend::SessionGranted(..)]),
        "{sent:?}"
    );
}

#[test]
fn a_move_does_not_overtake_the_writes_that_a_zookeeper_leader_has_queued() {
    let mut harness = Harness::with_two_writes_under(Program::ZooKeeper);
    let sent = harness.move_by_proxy(2, Zxid::new(Epoch::new(EPOCH), 1));
    assert!(
        matches!(
            sent[..],
            [
                ToFrontend::Disconnect(_),
                ToFrontend::Disconnect(ConnId { slot: 2, .. })
            ]
        ),
        "{sent:?}"
    );
    assert_eq!(harness.sent_to_leader(), NOTHING);
}

/// Regression: without the fence, the former member could forward an abandoned write to the next leader.
#[test]
fn a_leader_with_a_full_disk_fences_a_session_that_leaves_another_member() {
    let mut harness = leader(LocalSessions::Never);
    harness.forward_from(CREATOR_LINK, OpCode::CreateSession);
    harness.replica.shared.log_pressure.set_room(LogRoom::Out);
    // The leader finds that its quorum is full.
    harness.advance_ms(2 * STEP_MS);
    let before = harness.replica.db.prepared();
    for slot in [1, 2] {
        harness.resume_on(slot);
        assert_eq!(
            Some(harness.replica.db.prepared()),
            before.next(),
            "only the first resume changes the member"
        );
    }
}

/// Regression: a ZooKeeper leader handled the revalidation first, and then accepted a write of the old connection.
#[test]
fn a_revalidation_waits_for_the_requests_that_a_zookeeper_leader_has_queued() {
    let discard = |harness: &mut Harness| harness.replica.clients.abandon(SESSION);
    // The client has used the same cxids on another member.
    let mismatch = |harness: &mut Harness| {
        for cxid in [1, 2] {
            _ = harness.replica.clients.forwarded.take_match(SESSION, Xid::new(cxid));
        }
    };
    for forget in [|_: &mut Harness| {}, discard, mismatch] {
        let mut harness = Harness::with_two_writes_under(Program::ZooKeeper);
        forget(&mut harness);
        harness.resume_on(2);
        assert_eq!(harness.sent_to_leader(), ["write 0"], "only a sync is sent");
        harness.requests().on_synced();
        assert_eq!(harness.sent_to_leader(), ["revalidate"]);
    }
}

/// Regression: the fence and the end of the session were committed together, and the member then served the session.
#[test]
fn a_session_that_ends_before_the_leaders_reply_is_not_granted() {
    let mut harness = Harness::with_two_writes();
    harness.replica.clients.abandon(SESSION);
    harness.resume_on(2);
    let zxid = Zxid::new(Epoch::new(EPOCH), 2);
    harness.proposal(zxid, 0, TxnOp::CloseSession { paths: None });
    harness.receive(Packet::Commit { zxid });
    harness.confirm_session();
    assert_eq!(harness.sent_to_frontend(), ["apply", "close"]);
}

/// Regression: the client started its xids again, and its first write got the reply of one from its previous
/// connection.
#[test]
fn a_handshake_waits_for_the_writes_that_a_zookeeper_leader_has_accepted() {
    let mut harness = Harness::with_two_writes_under(Program::ZooKeeper);
    let SessionTxn { zxid, cxid, op } = failed_write(1, Code::NoNode);
    harness.replica.clients.abandon(SESSION);
    harness.resume_on(2);
    harness.requests().on_synced();
    harness.confirm_session();
    harness.proposal(zxid, cxid, op);
    harness.receive(Packet::Commit { zxid });
    assert_eq!(harness.sent_to_frontend(), ["apply"]);

    harness.requests().on_synced();
    assert!(harness.sent_to_frontend()[0].starts_with("SessionGranted"));
}

/// Regression: the client resumed its session while the leader's reply to a proxy's move was waiting. The reply still
/// accepted the move. If the dismissal that followed it was lost, the proxy wrote under the next leader.
#[test]
fn a_move_is_refused_if_the_client_resumes_its_session_while_the_reply_waits() {
    let mut harness = leader(LocalSessions::Never);
    let socket = SocketId::accepted(9);
    let link = LinkId(8);
    admit_learner(&mut harness, socket, link);
    harness.forward_from(CREATOR_LINK, OpCode::CreateSession);
    let resumption = Resumption {
        session: SESSION,
        timeout_ms: TIMEOUT_MS,
        moved_after: Some(harness.replica.db.prepared()),
    };
    harness.requests().on_revalidate(learner_on(link), resumption);
    harness.resume_on(1);
    let mut replies = harness.packets_to(socket, Direction::FromLeader);
    replies.retain(|packet| matches!(packet, PeerPacket::Revalidated { .. }));
    assert!(
        matches!(replies[..], [PeerPacket::Revalidated { is_valid: false, .. }]),
        "{replies:?}"
    );
}

#[test]
fn a_leader_that_is_stopping_confirms_no_session() {
    let mut harness = leader(LocalSessions::Never);
    let socket = SocketId::accepted(9);
    let link = LinkId(8);
    admit_learner(&mut harness, socket, link);
    harness.forward_from(CREATOR_LINK, OpCode::CreateSession);
    let resumption = Resumption {
        session: SESSION,
        timeout_ms: TIMEOUT_MS,
        moved_after: None,
    };

    harness.replica.db.stop_accepting();
    harness.requests().on_revalidate(learner_on(link), resumption);
    let mut replies = harness.packets_to(socket, Direction::FromLeader);
    replies.retain(|packet| matches!(packet, PeerPacket::Revalidated { .. }));
    assert!(replies.is_empty(), "{replies:?}");
}

#[test]
fn only_the_last_of_several_handshakes_gets_the_session() {
    let mut harness = Harness::with_two_writes();
    harness.resume_on(2);
    harness.resume_on(3);
    harness.confirm_session();
    assert_eq!(harness.sent_to_frontend(), ["close"]);
    harness.confirm_session();
    assert!(harness.sent_to_frontend()[0].starts_with("SessionGranted"));
}

/// Lets an empty learner join a leader that has no transactions yet.
fn admit_learner(harness: &mut Harness, socket: SocketId, link: LinkId) {
    harness
        .member()
        .connections
        .add(socket, link, Direction::FromLearner, "follower".into());
    let epoch = harness.member().peer().epochs().current;
    let hello = Hello {
        sid: Sid::new(2),
        is_observer: false,
        accepted_epoch: Epoch::default(),
        config_version: 0,
        is_ringkeeper: true,
        commits_early: false,
        origin: None,
    };
    let promise = Packet::AckEpoch {
        last: Zxid::ZERO,
        current_epoch: Some(Epoch::default()),
    };
    let ack = Packet::Ack {
        zxid: Zxid::new(epoch, 0),
    };

    for packet in [Packet::Hello(hello), promise, ack] {
        harness
            .member()
            .input(|peer, now, out| peer.on_packet(link, packet, now, out));
        harness.settle();
    }
    assert!(harness.member().is_serving(link));
}
