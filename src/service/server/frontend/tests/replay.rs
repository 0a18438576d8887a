//! Tests of a replay that takes several slices, with commits between them.

use proto::record::{ConnectResponse, ProxyHello, ProxyWelcome, RESUME_OP, ResumeRequest, SetWatches2};

use super::*;
use crate::frontend::connection::backpressure::OUTBOX_HIGH_BYTES;
use crate::frontend::replay::welcome;

const RESUME_XID: i32 = -8;
/// The session that makes the changes which a resuming client has missed.
const WRITER: SessionId = SessionId::new(1);
const SHORT_PATH_LEN: usize = 8;
const LONG_PATH_LEN: usize = 100_000;

impl Harness {
    /// Connects a client as if through a proxy, which starts the ring.
    fn connect_proxy(&mut self) -> Client {
        let client = self.connect();
        let conn = self.frontend.conns.get(client.id).expect("it is connected");
        conn.set_proxy(ProxyHello { is_health_check: false });
        self.welcome();
        client
    }

    /// Returns the welcome that a proxy would get now.
    fn welcome(&mut self) -> ProxyWelcome {
        let frontend = &mut self.frontend;
        let sender = [127, 0, 0, 1].into();
        let response = ConnectResponse::refused(None);
        frontend.context.shared.observations.set_has_proxy();
        let frame = welcome(&frontend.context, &mut frontend.results, sender, response);
        ProxyWelcome::find(&frame).expect("it follows the response")
    }

    /// Commits `count` creates whose paths have at least `len` bytes.
    fn create_nodes(&mut self, count: usize, len: usize) {
        for _ in 0..count {
            let path = format!("/{}{}", self.last_zxid, "x".repeat(len));
            self.commit(WRITER, None, create_txn(&path));
        }
    }

    fn set_mode(&mut self, mode: Mode) {
        self.deliver(ToFrontend::SetMode { mode, ensemble: None });
    }

    /// Starts to resume a recursive watch on the root.
    fn send_resume(&mut self, client: &mut Client, relative_zxid: u64) {
        let watches = SetWatches2 {
            relative_zxid: relative_zxid as i64,
            data_watches: Some(Vec::new()),
            exist_watches: Some(Vec::new()),
            child_watches: Some(Vec::new()),
            persistent_watches: Some(Vec::new()),
            persistent_recursive_watches: Some(vec![Some("/".into())]),
        };
        let header = RequestHeader {
            xid: RESUME_XID,
            op: RESUME_OP,
        };
        let request = ResumeRequest {
            watches,
            results_after: 0,
            write_xids: Vec::new(),
            is_last: true,
            wants_stats: true,
        };
        self.receive(client, |writer| {
            header.encode(writer);
            request.encode(writer);
        });
    }
}

#[test]
fn commits_during_a_replay_are_sent_once_and_in_order() {
    const MISSED_COMMITS: usize = 5_000;
    const COMMITS_PER_SLICE: usize = 10;
    let mut harness = Harness::new();
    let mut client = harness.connect_proxy();
    let last_seen = harness.last_zxid;
    harness.create_nodes(MISSED_COMMITS, SHORT_PATH_LEN);

    harness.send_resume(&mut client, last_seen);
    let mut slices = 1;
    while harness.read(&mut client) == ReaderAction::Yield {
        harness.create_nodes(COMMITS_PER_SLICE, SHORT_PATH_LEN);
        slices += 1;
    }
    let resumed = harness.last_zxid as i64;
    harness.create_nodes(1, SHORT_PATH_LEN);

    assert!(slices >= 4, "{slices} slices");

    let missed = last_seen as i64 + 1..=resumed;
    let mut expected: Vec<_> = missed.map(|zxid| (xid::NOTIFICATION, zxid)).collect();
    expected.push((RESUME_XID, resumed));
    expected.push((xid::NOTIFICATION, resumed + 1));
    let replies = client.replies();
    let received: Vec<_> = replies
        .iter()
        .map(|reply| (reply.header.xid, reply.header.zxid))
        .collect();
    assert_eq!(received, expected);
}

#[test]
fn a_replay_that_the_ring_overtakes_fails_and_leaves_its_slot_usable() {
    /// Too many to replay in one slice.
    const MISSED_COMMITS: usize = 2_000;
    /// Enough long paths to fill the ring.
    const LARGE_COMMITS: usize = 10;
    let mut harness = Harness::with(&["ringkeeper.resultBufferMb=1"]);
    let mut client = harness.connect_proxy();
    let last_seen = harness.last_zxid;
    harness.create_nodes(MISSED_COMMITS, SHORT_PATH_LEN);
    harness.send_resume(&mut client, last_seen);

    // These push the rest of the replay out of the ring.
    harness.create_nodes(LARGE_COMMITS, LONG_PATH_LEN);
    assert_eq!(harness.read(&mut client), ReaderAction::Finish);
    harness.frontend.end_turn();
    let failure = ReplyHeader {
        xid: RESUME_XID,
        zxid: 0,
        err: Code::RuntimeInconsistency.to_i32(),
    };
    assert_eq!(client.replies().pop().unwrap().header, failure);

    // The next connection gets the same slot, and its watches must not be paused.
    while harness.frontend.disconnect(client.id) {}
    harness.discard_replica_messages();
    let mut next = harness.connect();
    assert_eq!(next.id.slot, client.id.slot);
    harness.send(&mut next, 1, &watch("/a"));
    harness.commit(WRITER, None, create_txn("/a"));
    assert_eq!(next.reply_xids(), [1, xid::NOTIFICATION]);
}

#[test]
fn a_replay_waits_for_a_client_that_does_not_read() {
    const EVENTS: usize = 100;
    let mut harness = Harness::new();
    let mut client = harness.connect_proxy();
    let last_seen = harness.last_zxid;
    harness.create_nodes(EVENTS, LONG_PATH_LEN);

    harness.send_resume(&mut client, last_seen);
    while harness.read(&mut client) == ReaderAction::Yield {}
    assert_eq!(harness.read(&mut client), ReaderAction::ReadAhead);
    let pending_bytes = client.link.pending_bytes();
    assert!((OUTBOX_HIGH_BYTES..3 * OUTBOX_HIGH_BYTES).contains(&pending_bytes));
    assert!(harness.frontend.budget.held_bytes() >= pending_bytes);

    // The client reads at the end of each turn.
    while harness.read(&mut client) != ReaderAction::Receive {
        harness.frontend.end_turn();
    }
    harness.frontend.end_turn();
    assert_eq!(client.replies().len(), EVENTS + 1, "all events and the reply");
}

#[test]
fn the_ring_skips_the_catch_up_after_a_snapshot_but_not_one_from_the_log() {
    let mut harness = Harness::new();
    harness.connect_proxy();
    let ring_started = harness.last_zxid as i64;

    // The member catches up from the leader's log.
    harness.set_mode(Mode::Idle);
    harness.create_nodes(3, SHORT_PATH_LEN);
    harness.set_mode(Mode::Follower);
    harness.create_nodes(1, SHORT_PATH_LEN);
    assert_eq!(harness.welcome().replays_after, ring_started);

    // It catches up from a snapshot, and the transactions that follow it.
    harness.set_mode(Mode::Idle);
    harness.deliver(ToFrontend::Replaced);
    harness.create_nodes(3, SHORT_PATH_LEN);
    let caught_up = harness.last_zxid as i64;
    harness.set_mode(Mode::Follower);
    harness.create_nodes(1, SHORT_PATH_LEN);
    assert_eq!(harness.welcome().replays_after, caught_up);
}
