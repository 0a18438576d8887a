//! Tests of local sessions, read-only mode, and sessions that change their connection.

use super::*;

#[test]
fn a_local_session_comes_and_goes_without_a_transaction() {
    let mut harness = leader(LocalSessions::Always);
    let session = harness.open();
    let sent = harness.create(session, "/a", PERSISTENT);
    assert!(matches!(ops(&sent)[..], [TxnOp::Create(_)]), "{sent:?}");

    let sent = harness.create(session, "/e", EPHEMERAL);
    assert!(
        matches!(sent[..], [ToFrontend::Refused(_, _, Code::EphemeralOnLocalSession)]),
        "{sent:?}"
    );

    let sent = harness.submit(|reply_to| ToReplica::Close {
        reply_to,
        session,
        cxid: Xid::new(2),
    });
    assert!(matches!(sent[..], [ToFrontend::Closed(..)]), "{sent:?}");

    let sent = harness.create(session, "/b", PERSISTENT);
    assert!(
        matches!(sent[..], [ToFrontend::Dropped(..)]),
        "its session is gone: {sent:?}"
    );

    let silent = harness.open();
    let sent = harness.advance_ms(2000);
    assert!(matches!(sent[..], [ToFrontend::Disconnect(_)]), "{sent:?}");
    assert!(!harness.replica.clients.sessions.is_local(silent));
}

#[test]
fn the_first_ephemeral_upgrades_a_local_session() {
    let mut harness = leader(LocalSessions::UntilEphemeral);
    let session = harness.open();
    let sent = harness.create(session, "/e", EPHEMERAL);
    assert!(
        matches!(
            ops(&sent)[..],
            [
                TxnOp::CreateSession {
                    timeout_ms: TIMEOUT_MS,
                    password_hash: None
                },
                TxnOp::Create(_)
            ]
        ),
        "{sent:?}"
    );
    assert!(!harness.replica.clients.sessions.is_local(session));

    let sent = harness.create(session, "/f", EPHEMERAL);
    assert!(matches!(ops(&sent)[..], [TxnOp::Create(_)]), "once is enough: {sent:?}");
    let sent = harness.advance_ms(2000);
    let deletes_both = |op: &TxnOp| matches!(op, TxnOp::CloseSession { paths: Some(paths) } if paths.len() == 2);
    let is_close =
        |message: &ToFrontend| matches!(message, ToFrontend::Committed(batch) if deletes_both(&batch[0].txn.op));
    assert!(sent.iter().any(is_close), "{sent:?}");
}

#[test]
fn without_a_leader_the_last_state_is_served_read_only() {
    let mut harness = Harness::new(THREE_MEMBERS, LocalSessions::Never, Some(2000));
    assert!(harness.advance_ms(1900).is_empty());
    let sent = harness.advance_ms(200);
    assert!(
        matches!(
            &sent[..],
            [ToFrontend::SetMode {
                mode: Mode::ReadOnly,
                ensemble: Some(_)
            }]
        ),
        "{sent:?}"
    );

    let session = harness.open();
    harness.submit(|_| ToReplica::Touch(session));
    assert!(harness.advance_ms(900).is_empty(), "the session has not timed out yet");

    let wrong_password = Resume {
        password: PasswordCheck::Wrong,
        ..resume(ORIGIN, session)
    };
    let sent = harness.submit(|_| ToReplica::Resume(wrong_password));
    assert!(matches!(sent[..], [ToFrontend::SessionRefused(..)]), "{sent:?}");

    let sent = harness.submit(|_| ToReplica::Resume(resume(conn(1), session)));
    assert!(
        matches!(sent[..], [ToFrontend::Disconnect(_), ToFrontend::SessionGranted(..)]),
        "{sent:?}"
    );

    harness
        .zab_handler()
        .run_action(Action::LogEvent(ZabEvent::Elected { leader: Sid::new(2) }));
    harness.settle();
    let sent = harness.take_sent();
    assert!(
        matches!(sent[..], [ToFrontend::SetMode { mode: Mode::Idle, .. }]),
        "{sent:?}"
    );
    assert!(
        !harness.replica.clients.sessions.is_local(session),
        "the leader would know nothing of it"
    );
}

/// Regression test. A client wrote on one connection, moved to another member, wrote there, and came back. The old
/// connection's requests could be read after the new connection's handshake. They were then forwarded after the
/// revalidation, and applied after the newer writes.
#[test]
fn an_old_connection_writes_nothing_once_its_session_is_presented_by_another() {
    let mut harness = follower();
    harness.resume_on(1);
    harness.confirm_session();
    harness.write(1, 1);
    let sent = harness.resume_on(2);
    assert!(
        matches!(sent[..], [.., ToFrontend::Disconnect(ConnId { slot: 1, .. })]),
        "{sent:?}"
    );

    harness.write(1, 2);
    assert_eq!(harness.forwarded_cxids(), [1]);
    harness.confirm_session();
    harness.write(2, 3);
    assert_eq!(harness.forwarded_cxids(), [1, 3]);
}

/// Regression test. A late `Release` of the old connection removed the session's timeout. The member then stopped
/// reporting the session to the leader, and it expired while in use.
#[test]
fn a_late_detach_does_not_stop_session_heartbeats() {
    let mut harness = follower();
    for slot in [1, 2] {
        harness.resume_on(slot);
        harness.confirm_session();
    }
    for (slot, touched) in [(1, vec![(SESSION, TIMEOUT_MS)]), (2, vec![])] {
        harness.submit(|_| ToReplica::Release {
            origin: conn(slot),
            session: SESSION,
        });
        harness.submit(|_| ToReplica::Touch(SESSION));
        let now = harness.now().monotonic;
        let reports = harness.replica.clients.sessions.reports_mut();
        assert_eq!(reports.take_touched(now), touched);
    }
}

/// Regression test. A stalled member forwards requests that its clients sent before they moved. Writes were rejected,
/// but a close was accepted and ended a session that was still in use.
#[test]
fn a_late_close_does_not_end_a_session_that_has_moved() {
    let old_member = LinkId(7);
    let new_member = LinkId(8);
    let mut harness = leader(LocalSessions::Never);
    let sent = harness.forward_from(old_member, OpCode::CreateSession);
    assert!(matches!(ops(&sent)[..], [TxnOp::CreateSession { .. }]), "{sent:?}");

    let resumption = Resumption {
        session: SESSION,
        timeout_ms: TIMEOUT_MS,
        moved_after: None,
    };
    harness.requests().on_revalidate(learner_on(new_member), resumption);
    assert_eq!(ops(&harness.advance_ms(STEP_MS)).len(), 1, "the fence");

    let sent = harness.forward_from(old_member, OpCode::CloseSession);
    assert_eq!(ops(&sent), [&TxnOp::Error(Code::SessionMoved.to_i32())]);
    let sent = harness.forward_from(new_member, OpCode::CloseSession);
    assert!(matches!(ops(&sent)[..], [TxnOp::CloseSession { .. }]), "{sent:?}");
}
