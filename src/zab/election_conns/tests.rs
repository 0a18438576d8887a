//! Tests of one connection manager, event by event. `wires` tests several connected to each other.

mod wires;

use alloc::format;
use alloc::string::String;
use alloc::vec;

use super::*;
use crate::origin::HeldData;
use crate::vote::{PeerState, Vote};

fn sid(raw: u64) -> Sid {
    Sid::new(raw)
}

/// Servers 1 to `count`, of which server n listens at `hn:3000+n`.
fn config(count: u64) -> EnsembleConfig {
    let lines: String = (1..=count)
        .map(|raw| format!("server.{raw}=h{raw}:2:{}\n", 3000 + raw))
        .collect();
    EnsembleConfig::parse(&lines).unwrap()
}

fn address(host: &str, port: u16) -> DialAddress {
    DialAddress {
        host: host.into(),
        port,
    }
}

/// Returns a notification that is identified by its round.
fn message(round: i64) -> Notification {
    Notification {
        state: PeerState::Looking,
        vote: Vote::NONE,
        round,
        version: 2,
        config: None,
        is_ringkeeper: true,
        holds: HeldData::Nothing,
    }
}

/// Server 2 of three, under test.
struct Probe {
    board: ElectionConnManager,
    now: Millis,
    out: Vec<ElectionConnAction>,
}

impl Probe {
    fn new() -> Probe {
        let board = ElectionConnManager::new(sid(2), DialTiming::default());
        let mut probe = Probe {
            board,
            now: Millis::new(5000),
            out: Vec::new(),
        };
        probe.does(|board, now, out| board.on_config(&config(3), None, now, out));
        probe
    }

    /// Runs one input and returns the resulting actions.
    fn does(
        &mut self,
        input: impl FnOnce(&mut ElectionConnManager, Millis, &mut Vec<ElectionConnAction>),
    ) -> Vec<ElectionConnAction> {
        input(&mut self.board, self.now, &mut self.out);
        core::mem::take(&mut self.out)
    }

    fn sends(&mut self, to: u64, round: i64) -> Vec<ElectionConnAction> {
        self.does(|board, now, out| board.on_send(sid(to), message(round), now, out))
    }

    fn dialled(&mut self, to: u64, conn: u64) -> Vec<ElectionConnAction> {
        self.does(|board, now, out| board.on_dialled(sid(to), ElectionConnId(conn), now, out))
    }

    fn fails(&mut self, to: u64) -> Vec<ElectionConnAction> {
        self.does(|board, now, out| board.on_dial_failed(sid(to), now, out))
    }

    fn accepts(&mut self, from: u64, conn: u64, advertised: &[DialAddress]) -> Vec<ElectionConnAction> {
        self.does(|board, now, out| board.on_accepted(ElectionConnId(conn), sid(from), advertised.to_vec(), now, out))
    }

    fn loses(&mut self, conn: u64) -> Vec<ElectionConnAction> {
        self.does(|board, now, out| board.on_closed(ElectionConnId(conn), now, out))
    }

    fn wrote(&mut self, conn: u64) -> Vec<ElectionConnAction> {
        self.does(|board, _, out| board.on_written(ElectionConnId(conn), out))
    }

    fn looks(&mut self, is_looking: bool) -> Vec<ElectionConnAction> {
        self.does(|board, now, out| board.on_looking(is_looking, now, out))
    }

    fn after(&mut self, ms: i64) -> Vec<ElectionConnAction> {
        self.now = self.now.plus(ms);
        self.does(|board, now, out| board.on_tick(now, out))
    }

    /// Returns the time until the next deadline.
    fn waits(&self) -> Option<i64> {
        self.board.next_deadline().map(|at| at.to_i64() - self.now.to_i64())
    }
}

fn dial(to: u64) -> ElectionConnAction {
    ElectionConnAction::Dial {
        sid: sid(to),
        address: address(&format!("h{to}"), 3000 + to as u16),
    }
}

fn introduce(conn: u64) -> ElectionConnAction {
    ElectionConnAction::Introduce {
        conn: ElectionConnId(conn),
    }
}

fn write(conn: u64, round: i64) -> ElectionConnAction {
    ElectionConnAction::Write {
        conn: ElectionConnId(conn),
        notification: message(round),
    }
}

fn close(conn: u64) -> ElectionConnAction {
    ElectionConnAction::Close {
        conn: ElectionConnId(conn),
    }
}

fn reachability(of: u64, is_reachable: bool) -> ElectionConnAction {
    ElectionConnAction::Reachability {
        sid: sid(of),
        is_reachable,
    }
}

#[test]
fn a_message_for_a_smaller_sid_dials_it_and_stays_on() {
    let mut probe = Probe::new();
    assert_eq!(probe.sends(1, 1), [dial(1)]);
    assert_eq!(probe.sends(1, 2), [], "one dial at a time");
    assert_eq!(
        probe.dialled(1, 7),
        [introduce(7), write(7, 2)],
        "of two unsent messages only the newest is sent"
    );
    assert_eq!(probe.board.sid_of(ElectionConnId(7)), Some(sid(1)));
    assert_eq!((probe.wrote(7), probe.sends(1, 3)), (vec![], vec![write(7, 3)]));
}

#[test]
fn a_larger_sid_is_knocked_at_and_dials_back() {
    let mut probe = Probe::new();
    assert_eq!(probe.sends(3, 1), [dial(3)]);
    assert_eq!(probe.dialled(3, 7), [introduce(7), close(7)]);
    assert_eq!(probe.board.sid_of(ElectionConnId(7)), None);
    assert_eq!(probe.accepts(3, 8, &[]), [write(8, 1)]);
}

#[test]
fn a_knock_is_closed_and_dialled_back_at_the_advertised_address() {
    let mut probe = Probe::new();
    let wildcard = address("0.0.0.0", 9);
    let moved = ElectionConnAction::Dial {
        sid: sid(1),
        address: address("new", 9),
    };
    assert_eq!(
        probe.accepts(1, 7, &[wildcard.clone(), address("new", 9)]),
        [close(7), moved]
    );
    assert_eq!(probe.dialled(1, 8), [introduce(8)]);
    assert_eq!(
        probe.accepts(1, 9, &[wildcard]),
        [close(8), close(9), dial(1)],
        "a knock means that the peer has no connection"
    );
}

#[test]
fn a_knock_while_dialling_is_remembered() {
    let mut probe = Probe::new();
    probe.sends(1, 1);
    assert_eq!(probe.accepts(1, 7, &[address("new", 9)]), [close(7)]);
    let moved = ElectionConnAction::Dial {
        sid: sid(1),
        address: address("new", 9),
    };
    assert_eq!(probe.fails(1), [moved], "the failed dial went to the old address");
    assert_eq!(probe.dialled(1, 8), [introduce(8), write(8, 1)]);
}

#[test]
fn a_new_connection_replaces_the_old_one() {
    let mut probe = Probe::new();
    assert_eq!(probe.accepts(3, 7, &[]), []);
    assert_eq!(probe.accepts(3, 8, &[]), [close(7)]);
    assert_eq!(
        (
            probe.board.sid_of(ElectionConnId(7)),
            probe.board.sid_of(ElectionConnId(8))
        ),
        (None, Some(sid(3)))
    );
    assert_eq!(
        probe.loses(7),
        [],
        "closing the old connection does not affect the new one"
    );
    assert_eq!(probe.sends(3, 1), [write(8, 1)]);
}

#[test]
fn no_knock_is_sent_if_the_peer_connected_meanwhile() {
    let mut probe = Probe::new();
    probe.sends(3, 1);
    assert_eq!(probe.accepts(3, 8, &[]), [write(8, 1)]);
    assert_eq!(
        probe.dialled(3, 7),
        [close(7)],
        "a knock would make the peer drop the existing connection"
    );
}

#[test]
fn the_newest_unsent_message_waits_for_the_one_under_way() {
    let mut probe = Probe::new();
    probe.accepts(3, 7, &[]);
    assert_eq!(probe.sends(3, 1), [write(7, 1)]);
    assert_eq!((probe.sends(3, 2), probe.sends(3, 3)), (vec![], vec![]));
    assert_eq!((probe.wrote(7), probe.wrote(7)), (vec![write(7, 3)], vec![]));
}

#[test]
fn a_new_connection_resends_the_last_notification() {
    let mut probe = Probe::new();
    probe.accepts(3, 7, &[]);
    probe.sends(3, 1);
    probe.wrote(7);
    assert_eq!(probe.loses(7), [reachability(3, false)]);
    assert_eq!(probe.accepts(3, 8, &[]), [reachability(3, true), write(8, 1)]);
    probe.sends(3, 2);
    assert_eq!(
        probe.accepts(3, 9, &[]),
        [close(8), write(9, 2)],
        "a queued notification takes precedence"
    );
}

#[test]
fn failed_dials_are_retried_with_backoff_during_an_election() {
    let mut probe = Probe::new();
    assert_eq!(probe.looks(true), [dial(1), dial(3)]);
    assert_eq!(probe.fails(1), [reachability(1, false)]);
    let mut waits = vec![];
    for _ in 0..7 {
        let wait = probe.waits().unwrap();
        assert_eq!(probe.sends(1, 9), [], "a new notification does not shorten the backoff");
        assert_eq!(probe.after(wait - 1), []);
        assert_eq!(probe.after(1), [dial(1)]);
        assert_eq!(probe.fails(1), [], "it is known to be unreachable");
        waits.push(wait);
    }
    assert_eq!(waits, [50, 100, 200, 400, 800, 1000, 1000]);
    assert_eq!(probe.looks(false), []);
    assert_eq!(probe.waits(), None, "there are no retries outside an election");
    assert_eq!(probe.after(5000), []);
    assert_eq!(
        probe.sends(1, 10),
        [dial(1)],
        "a new notification still triggers a dial"
    );
    assert_eq!((probe.fails(1), probe.waits()), (vec![], None));
}

/// Regression: a proxy in front of a dead server was redialled without any delay.
#[test]
fn connections_that_are_accepted_and_closed_are_retried_with_backoff() {
    let mut probe = Probe::new();
    probe.looks(true);
    probe.dialled(1, 7);
    assert_eq!(probe.loses(7), [reachability(1, false), dial(1)]);
    probe.dialled(1, 8);
    assert_eq!(probe.loses(8), [reachability(1, false)]);
    for (conn, wait) in (9..).zip([50, 100, 200, 400, 800, 1000, 1000]) {
        assert_eq!((probe.after(wait - 1), probe.after(1)), (vec![], vec![dial(1)]));
        assert_eq!(
            probe.dialled(1, conn),
            [introduce(conn)],
            "the election does not wait for a proxy"
        );
        assert_eq!(probe.loses(conn), []);
    }
    assert_eq!(
        probe.accepts(1, 20, &[]),
        [reachability(1, true), close(20), dial(1)],
        "a knock ends the backoff"
    );
}

#[test]
fn only_the_larger_sid_restores_a_connection_outside_an_election() {
    let mut probe = Probe::new();
    let mut keep = |to| probe.does(|board, now, out| assert_eq!(board.keep_connected(sid(to), now, out), None));
    assert_eq!((keep(1), keep(1), keep(3)), (vec![dial(1)], vec![], vec![]));
}

#[test]
fn reachability_is_reported_when_it_changes() {
    let mut probe = Probe::new();
    probe.looks(true);
    assert_eq!(
        (probe.fails(1), probe.fails(3)),
        (vec![reachability(1, false)], vec![reachability(3, false)])
    );
    assert_eq!(probe.accepts(3, 7, &[]), [reachability(3, true)]);
    probe.after(50);
    assert_eq!(probe.dialled(1, 8), [reachability(1, true), introduce(8)]);
    assert_eq!(
        probe.loses(8),
        [reachability(1, false), dial(1)],
        "a dying process may still accept the next dial"
    );
    assert_eq!(probe.fails(1), []);
}

#[test]
fn a_lost_connection_is_redialled_only_during_an_election() {
    let mut probe = Probe::new();
    probe.accepts(3, 7, &[]);
    assert_eq!((probe.loses(7), probe.waits()), (vec![reachability(3, false)], None));
    probe.accepts(3, 8, &[]);
    assert_eq!(probe.looks(true), [dial(1)]);
    probe.after(SETTLED_AGE_MS);
    assert_eq!(
        probe.loses(8),
        [reachability(3, false), dial(3)],
        "an old connection is redialled immediately"
    );
    probe.dialled(3, 9);
    probe.accepts(3, 10, &[]);
    assert_eq!(
        (probe.loses(10), probe.waits()),
        (vec![reachability(3, false)], Some(50)),
        "a young connection is redialled after a delay"
    );
    assert_eq!(probe.after(50), [dial(3)]);
}

#[test]
fn a_knocked_peer_has_one_second_to_dial_back() {
    let mut probe = Probe::new();
    probe.looks(true);
    probe.dialled(3, 7);
    assert_eq!((probe.sends(3, 1), probe.waits()), (vec![], Some(1000)));
    assert_eq!(probe.after(999), []);
    assert_eq!(probe.after(1), [dial(3)]);
}

#[test]
fn all_addresses_are_tried_in_turn() {
    let mut probe = Probe::new();
    let moved = EnsembleConfig::parse("server.1=h1:2:3999\nserver.2=h2:2:3002\nversion=1").unwrap();
    probe.does(|board, now, out| board.on_config(&config(3), Some(&moved), now, out));
    let second = ElectionConnAction::Dial {
        sid: sid(1),
        address: address("h1", 3999),
    };
    for round in 0..2 {
        assert_eq!(probe.sends(1, round), [dial(1)]);
        probe.fails(1);
        probe.now = probe.now.plus(1000);
        assert_eq!(probe.sends(1, round), core::slice::from_ref(&second));
        probe.fails(1);
        probe.now = probe.now.plus(1000);
    }
}

#[test]
fn proposed_members_are_dialled_and_removed_members_disconnected() {
    let mut probe = Probe::new();
    probe.accepts(3, 7, &[]);
    assert_eq!(
        probe.does(|board, now, out| board.on_config(&config(3), Some(&config(4)), now, out)),
        [dial(4)]
    );
    let two = config(2);
    assert_eq!(
        probe.does(|board, now, out| board.on_config(&two, None, now, out)),
        [close(7)]
    );
    assert_eq!(probe.dialled(4, 8), [close(8)], "it is not a member any more");
    assert_eq!(probe.sends(3, 1), [], "server 3 is no longer a member either");
}

#[test]
fn unknown_peers_are_served_and_then_forgotten() {
    let mut probe = Probe::new();
    let its = address("s", 1);
    let dial = ElectionConnAction::Dial {
        sid: sid(0),
        address: its.clone(),
    };
    assert_eq!(probe.accepts(0, 7, &[its]), [close(7), dial]);
    assert_eq!(probe.dialled(0, 8), [introduce(8)]);
    assert_eq!(probe.sends(0, 1), [write(8, 1)]);
    assert_eq!((probe.loses(8), probe.sends(0, 2)), (vec![], vec![]));
    assert_eq!(probe.accepts(9, 10, &[]), []);
    assert_eq!(probe.sends(9, 1), [write(10, 1)], "a larger sid keeps its connection");
    probe.loses(10);
    assert_eq!(probe.board.peers.len(), 2, "only the members are left");
    assert_eq!(
        probe.accepts(0, 11, &[]),
        [close(11)],
        "a peer without a known address cannot be dialled back"
    );
    assert_eq!(probe.board.peers.len(), 2);
}

#[test]
fn unknown_peers_are_bounded() {
    let mut probe = Probe::new();
    for raw in 0..UNKNOWN_PEERS_MAX as u64 {
        assert_eq!(probe.accepts(100 + raw, raw, &[]), []);
    }
    assert_eq!(probe.accepts(5000, 5000, &[]), [close(5000)]);
    assert_eq!(probe.accepts(3, 5001, &[]), [], "members are always accepted");
    assert_eq!(
        probe.accepts(100, 5002, &[]),
        [close(0)],
        "a connected unknown peer may reconnect"
    );
}

#[test]
fn a_peer_with_our_own_id_is_disconnected() {
    assert_eq!(Probe::new().accepts(2, 7, &[address("h", 1)]), [close(7)]);
}

#[test]
fn unexpected_dial_results_are_dropped() {
    let mut probe = Probe::new();
    assert_eq!(probe.dialled(1, 7), [close(7)]);
    assert_eq!(probe.fails(1), []);
    assert_eq!((probe.loses(99), probe.wrote(99)), (vec![], vec![]));
}

/// Regression: a middlebox dropped the connection's state, so a looking member's notifications were lost until TCP
/// timed out. Found by the simulator (zab, chaos, seed 2310).
#[test]
fn a_silent_connection_is_replaced() {
    let mut probe = Probe::new();
    probe.looks(true);
    probe.dialled(1, 10);
    probe.sends(1, 1);
    assert_eq!(probe.after(1), []);
    assert_eq!(probe.after(SILENCE_MIN_MS - 1), []);
    assert_eq!(probe.after(1), [close(10), dial(1)]);
    assert_eq!(probe.dialled(1, 11), [introduce(11), write(11, 1)]);
    probe.after(1);
    assert_eq!(probe.after(SILENCE_MIN_MS), [], "the timeout doubles the second time");
    probe.does(|board, _, _| board.on_heard(ElectionConnId(11)));
    assert_eq!(probe.after(SILENCE_MAX_MS), [], "it was answered");
    probe.wrote(11);
    probe.sends(1, 2);
    probe.looks(false);
    probe.after(1);
    assert_eq!(
        probe.after(SILENCE_MAX_MS),
        [],
        "there is no timeout outside an election"
    );
}
