//! Tests of the order of syncs and commits, also across a handover.

use super::*;

fn sync_message(reply_to: ReplyTo) -> ToReplica {
    ToReplica::Sync {
        reply_to,
        session: SESSION,
        cxid: Xid::new(1),
        body: Bytes::new(),
        identities: Arc::from([]),
    }
}

#[test]
fn commits_are_announced_in_batches_that_a_sync_does_not_overtake() {
    let mut harness = leader(LocalSessions::Always);
    let session = harness.open();
    let now = harness.now();
    let create = |request_id, path| create_message(reply_to(request_id), session, path, PERSISTENT);
    let sync = ToReplica::Sync {
        reply_to: reply_to(12),
        session,
        cxid: Xid::new(1),
        body: Bytes::new(),
        identities: Arc::from([]),
    };

    harness.replica.handle(create(10, "/a"), now);
    harness.replica.handle(create(11, "/b"), now);
    harness.replica.handle(sync, now);
    // A later turn has another timing, so the latencies are recorded in two runs.
    let later = Now {
        instant: now.instant + Duration::from_millis(1),
        ..now
    };
    harness.replica.handle(create(13, "/c"), later);

    let sent = harness.advance_ms(STEP_MS);
    let [
        ToFrontend::Committed(before),
        ToFrontend::Synced(_, 12),
        ToFrontend::Committed(after),
    ] = &sent[..]
    else {
        panic!("{sent:?}")
    };
    assert_eq!(before.len(), 2);
    assert_eq!(after.len(), 1);

    let mut metrics = Metrics::new();
    let mut text = String::new();
    metrics.merge(&harness.replica.metrics);
    families::write_mntr(&metrics, &mut text);
    assert!(
        text.contains("zk_cnt_stage_sync_us\t3\n"),
        "each transaction is timed once:\n{text}"
    );
}

/// The first write of an epoch can be proposed while a sync waits for its confirmation.
#[test]
fn a_sync_from_before_the_first_write_of_an_epoch_is_answered_before_it() {
    let mut harness = leader(LocalSessions::Always);
    let session = harness.open();
    let now = harness.now();
    let upto = harness.replica.db.prepared();
    let create = create_message(reply_to(11), session, "/a", PERSISTENT);
    harness.replica.handle(create, now);
    let sync = UnconfirmedSync {
        round: 0,
        upto,
        waiter: SyncWaiter::Client(reply_to(10)),
    };
    harness.replica.clients.syncs.unconfirmed.push_back(sync);

    harness.requests().on_confirmed(0);
    let sent = harness.advance_ms(STEP_MS);
    assert!(
        matches!(sent[..], [ToFrontend::Synced(_, 10), ToFrontend::Committed(_)]),
        "{sent:?}"
    );
}

#[test]
fn a_new_leader_answers_the_syncs_that_it_had_forwarded() {
    let mut harness = leader(LocalSessions::Never);
    let leading = harness.member().serving_state();
    harness.hand_over(FOLLOWING);
    assert!(harness.submit(sync_message).is_empty());
    harness.hand_over(leading);
    let sent = harness.advance_ms(STEP_MS);
    assert!(matches!(sent[..], [ToFrontend::Synced(_, 1)]), "{sent:?}");
}

#[test]
fn a_former_leader_forwards_its_confirmed_and_unconfirmed_syncs() {
    let mut harness = leader(LocalSessions::Always);
    let session = harness.open();
    let now = harness.now();
    let create = create_message(reply_to(10), session, "/a", PERSISTENT);
    harness.replica.handle(create, now);
    harness.replica.handle(sync_message(reply_to(11)), now);

    // The term ends before the replica learns of it, so the next sync is not confirmed.
    harness
        .member()
        .input(|peer, clock, _| peer.resign(clock, &mut Outbox::new()));
    harness.replica.handle(sync_message(reply_to(12)), now);

    // A leader hands over when its writes are committed, but it may not have announced them.
    harness.replica.db.commit(harness.replica.db.prepared());
    harness.hand_over(FOLLOWING);
    harness.replica.announce(now);
    assert!(matches!(harness.to_frontends.pop(), Some(ToFrontend::Committed(_))));

    for expected in [11, 12] {
        assert!(
            harness.to_frontends.pop().is_none(),
            "the new leader has not answered yet"
        );

        harness.requests().on_synced();
        let sent = harness.to_frontends.pop();
        assert!(
            matches!(sent, Some(ToFrontend::Synced(_, request_id)) if request_id == expected),
            "{sent:?}"
        );
    }
}
