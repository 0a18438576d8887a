//! Tests of a resume that takes several slices, with commits between them.

use proto::record::{ConnectResponse, ProxyHello, ProxyWelcome, RESUME_OP, ResumeRequest, SetWatches2};

use super::*;
use crate::frontend::connection::backpressure::OUTBOX_HIGH_BYTES;
use crate::frontend::replay::welcome;

const RESUME_XID: i32 = -8;

impl Harness {
    fn connect_proxy(&mut self) -> Client {
        let client = self.connect();
        self.frontend.conns.get(client.id).expect("it is connected").proxy =
            Some(ProxyHello { is_health_check: false });
        self.welcome();
        client
    }

    fn welcome(&mut self) -> ProxyWelcome {
        let response = ConnectResponse::refused(None);
        let frame = welcome(
            &self.frontend.context,
            &mut self.frontend.results,
            [127, 0, 0, 1].into(),
            response,
        );
        ProxyWelcome::find(&frame).expect("it follows the response")
    }

    /// Commits `count` creates whose paths have at least `len` bytes.
    fn create_nodes(&mut self, count: usize, len: usize) {
        for _ in 0..count {
            self.commit(
                SessionId::new(1),
                None,
                create_txn(&format!("/{}{}", self.committed, "x".repeat(len))),
            );
        }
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
        self.receive(client, |writer| {
            RequestHeader {
                xid: RESUME_XID,
                op: RESUME_OP,
            }
            .encode(writer);
            ResumeRequest {
                watches,
                results_after: 0,
                write_xids: Vec::new(),
                is_last: true,
            }
            .encode(writer);
        });
    }

    /// Runs the connection's next slice without flushing its replies.
    fn step(&mut self, client: &mut Client) -> ReaderAction {
        self.frontend.on_bytes(client.id, &mut client.inbox, Now::read())
    }
}

#[test]
fn commits_during_a_replay_are_sent_once_and_in_order() {
    let mut harness = Harness::new();
    let mut client = harness.connect_proxy();
    let after = harness.committed;
    harness.create_nodes(5_000, 8);
    harness.send_resume(&mut client, after);
    let mut slices = 1;
    while harness.step(&mut client) == ReaderAction::Yield {
        harness.create_nodes(10, 8);
        slices += 1;
    }
    assert!(slices >= 4, "{slices} slices");
    let resumed = harness.committed as i64;
    harness.create_nodes(1, 8);
    let events = (after as i64 + 1..=resumed).map(|zxid| (xid::NOTIFICATION, zxid));
    let expected = events.chain([(RESUME_XID, resumed), (xid::NOTIFICATION, resumed + 1)]);
    assert!(
        client
            .replies()
            .iter()
            .map(|(header, _)| (header.xid, header.zxid))
            .eq(expected)
    );
}

#[test]
fn a_replay_that_the_ring_overtakes_fails_and_leaves_its_slot_usable() {
    let mut harness = Harness::with(&["ringkeeper.resultBufferMb=1"]);
    let mut client = harness.connect_proxy();
    let after = harness.committed;
    harness.create_nodes(2_000, 8);
    harness.send_resume(&mut client, after);
    harness.create_nodes(10, 100_000);
    assert_eq!(harness.step(&mut client), ReaderAction::Finish);
    harness.frontend.end_turn();
    let (last, _) = client.replies().pop().unwrap();
    assert_eq!(
        last,
        ReplyHeader {
            xid: RESUME_XID,
            zxid: 0,
            err: Code::RuntimeInconsistency.to_i32()
        }
    );

    while harness.frontend.disconnect(client.id) {}
    while harness.to_replica.pop().is_some() {}
    let mut next = harness.connect();
    assert_eq!(next.id.slot, client.id.slot);
    harness.send(&mut next, 1, &watch("/a"));
    harness.commit(SessionId::new(1), None, create_txn("/a"));
    assert_eq!(next.reply_xids(), [1, xid::NOTIFICATION]);
}

#[test]
fn a_replay_waits_for_a_client_that_does_not_read() {
    let mut harness = Harness::new();
    let mut client = harness.connect_proxy();
    let after = harness.committed;
    harness.create_nodes(100, 100_000);
    harness.send_resume(&mut client, after);
    while harness.step(&mut client) == ReaderAction::Yield {}
    assert_eq!(harness.step(&mut client), ReaderAction::Wait);
    assert!((OUTBOX_HIGH_BYTES..3 * OUTBOX_HIGH_BYTES).contains(&client.link.pending_bytes()));
    assert!(harness.frontend.budget.held_bytes() >= client.link.pending_bytes());
    while harness.step(&mut client) != ReaderAction::Receive {
        harness.frontend.end_turn();
    }
    harness.frontend.end_turn();
    assert_eq!(client.replies().len(), 101);
}

#[test]
fn the_ring_skips_the_catch_up_after_a_snapshot_but_not_one_from_the_log() {
    let mut harness = Harness::new();
    harness.connect_proxy();
    let mut catch_up = |first: Option<ToFrontend>| {
        harness.deliver(ToFrontend::SetMode {
            mode: Mode::Idle,
            config: None,
        });
        for message in first {
            harness.deliver(message);
        }
        harness.create_nodes(3, 8);
        harness.deliver(ToFrontend::SetMode {
            mode: Mode::Follower,
            config: None,
        });
        harness.create_nodes(1, 8);
        harness.welcome().replays_after
    };
    assert_eq!(catch_up(None), 1);
    assert_eq!(catch_up(Some(ToFrontend::Replaced)), 8);
}
