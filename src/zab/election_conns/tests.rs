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

/// Returns the servers 1 to `count`, of which server n listens at `hn:3000+n`.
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
struct Server {
    manager: ElectionConnManager,
    now: Millis,
    out: Vec<ElectionConnAction>,
}

impl Server {
    fn new() -> Server {
        let manager = ElectionConnManager::new(sid(2), DialTiming::default());
        let mut server = Server {
            manager,
            now: Millis::new(5000),
            out: Vec::new(),
        };
        server.act(|manager, now, out| manager.on_config(&config(3), None, now, out));
        server
    }

    /// Runs one input and returns the resulting actions.
    fn act(
        &mut self,
        input: impl FnOnce(&mut ElectionConnManager, Millis, &mut Vec<ElectionConnAction>),
    ) -> Vec<ElectionConnAction> {
        input(&mut self.manager, self.now, &mut self.out);
        core::mem::take(&mut self.out)
    }

    fn send(&mut self, to: u64, round: i64) -> Vec<ElectionConnAction> {
        self.act(|manager, now, out| manager.on_send(sid(to), message(round), now, out))
    }

    fn dialled(&mut self, to: u64, conn: u64) -> Vec<ElectionConnAction> {
        self.act(|manager, now, out| manager.on_dialled(sid(to), ElectionConnId(conn), now, out))
    }

    fn dial_fails(&mut self, to: u64) -> Vec<ElectionConnAction> {
        self.act(|manager, now, out| manager.on_dial_failed(sid(to), now, out))
    }

    fn accept(&mut self, from: u64, conn: u64, advertised: &[DialAddress]) -> Vec<ElectionConnAction> {
        self.act(|manager, now, out| {
            manager.on_accepted(ElectionConnId(conn), sid(from), advertised.to_vec(), now, out);
        })
    }

    fn lose(&mut self, conn: u64) -> Vec<ElectionConnAction> {
        self.act(|manager, now, out| manager.on_closed(ElectionConnId(conn), now, out))
    }

    fn write_done(&mut self, conn: u64) -> Vec<ElectionConnAction> {
        self.act(|manager, _, out| manager.on_written(ElectionConnId(conn), out))
    }

    fn set_looking(&mut self, is_looking: bool) -> Vec<ElectionConnAction> {
        self.act(|manager, now, out| manager.on_looking(is_looking, now, out))
    }

    fn after(&mut self, ms: i64) -> Vec<ElectionConnAction> {
        self.now = self.now.plus(ms);
        self.act(|manager, now, out| manager.on_tick(now, out))
    }

    /// Returns the time until the next deadline.
    fn next_wait_ms(&self) -> Option<i64> {
        self.manager.next_deadline().map(|at| at.to_i64() - self.now.to_i64())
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
    let mut server = Server::new();
    assert_eq!(server.send(1, 1), [dial(1)]);
    assert_eq!(server.send(1, 2), [], "one dial at a time");
    assert_eq!(
        server.dialled(1, 7),
        [introduce(7), write(7, 2)],
        "of two unsent messages only the newest is sent"
    );
    assert_eq!(server.manager.sid_of(ElectionConnId(7)), Some(sid(1)));
    assert_eq!(server.write_done(7), []);
    assert_eq!(server.send(1, 3), [write(7, 3)]);
}

#[test]
fn a_larger_sid_is_knocked_at_and_dials_back() {
    let mut server = Server::new();
    assert_eq!(server.send(3, 1), [dial(3)]);
    assert_eq!(server.dialled(3, 7), [introduce(7), close(7)]);
    assert_eq!(server.manager.sid_of(ElectionConnId(7)), None);
    assert_eq!(server.accept(3, 8, &[]), [write(8, 1)]);
}

#[test]
fn a_knock_is_closed_and_dialled_back_at_the_advertised_address() {
    let mut server = Server::new();
    let wildcard = address("0.0.0.0", 9);
    let moved = ElectionConnAction::Dial {
        sid: sid(1),
        address: address("new", 9),
    };
    assert_eq!(
        server.accept(1, 7, &[wildcard.clone(), address("new", 9)]),
        [close(7), moved]
    );
    assert_eq!(server.dialled(1, 8), [introduce(8)]);
    assert_eq!(
        server.accept(1, 9, &[wildcard]),
        [close(8), close(9), dial(1)],
        "a knock means that the peer has no connection"
    );
}

#[test]
fn a_knock_while_dialling_is_remembered() {
    let mut server = Server::new();
    server.send(1, 1);
    assert_eq!(server.accept(1, 7, &[address("new", 9)]), [close(7)]);

    let moved = ElectionConnAction::Dial {
        sid: sid(1),
        address: address("new", 9),
    };
    assert_eq!(server.dial_fails(1), [moved], "the failed dial went to the old address");
    assert_eq!(server.dialled(1, 8), [introduce(8), write(8, 1)]);
}

#[test]
fn a_new_connection_replaces_the_old_one() {
    let mut server = Server::new();
    assert_eq!(server.accept(3, 7, &[]), []);
    assert_eq!(server.accept(3, 8, &[]), [close(7)]);
    assert_eq!(server.manager.sid_of(ElectionConnId(7)), None);
    assert_eq!(server.manager.sid_of(ElectionConnId(8)), Some(sid(3)));
    assert_eq!(
        server.lose(7),
        [],
        "closing the old connection does not affect the new one"
    );
    assert_eq!(server.send(3, 1), [write(8, 1)]);
}

#[test]
fn no_knock_is_sent_if_the_peer_connected_meanwhile() {
    let mut server = Server::new();
    server.send(3, 1);
    assert_eq!(server.accept(3, 8, &[]), [write(8, 1)]);
    assert_eq!(
        server.dialled(3, 7),
        [close(7)],
        "a knock would make the peer drop the existing connection"
    );
}

#[test]
fn the_newest_unsent_message_waits_for_the_one_under_way() {
    let mut server = Server::new();
    server.accept(3, 7, &[]);
    assert_eq!(server.send(3, 1), [write(7, 1)]);
    assert_eq!(server.send(3, 2), []);
    assert_eq!(server.send(3, 3), []);
    assert_eq!(server.write_done(7), [write(7, 3)]);
    assert_eq!(server.write_done(7), []);
}

#[test]
fn a_new_connection_resends_the_last_notification() {
    let mut server = Server::new();
    server.accept(3, 7, &[]);
    server.send(3, 1);
    server.write_done(7);
    assert_eq!(server.lose(7), [reachability(3, false)]);
    assert_eq!(server.accept(3, 8, &[]), [reachability(3, true), write(8, 1)]);

    server.send(3, 2);
    assert_eq!(
        server.accept(3, 9, &[]),
        [close(8), write(9, 2)],
        "a queued notification takes precedence"
    );
}

#[test]
fn failed_dials_are_retried_with_backoff_during_an_election() {
    let mut server = Server::new();
    assert_eq!(server.set_looking(true), [dial(1), dial(3)]);
    assert_eq!(server.dial_fails(1), [reachability(1, false)]);

    let mut waits = vec![];
    for _ in 0..7 {
        let wait = server.next_wait_ms().unwrap();
        assert_eq!(server.send(1, 9), [], "a new notification does not shorten the backoff");
        assert_eq!(server.after(wait - 1), []);
        assert_eq!(server.after(1), [dial(1)]);
        assert_eq!(server.dial_fails(1), [], "it is known to be unreachable");

        waits.push(wait);
    }
    assert_eq!(waits, [50, 100, 200, 400, 800, 1000, 1000]);
    assert_eq!(server.set_looking(false), []);
    assert_eq!(server.next_wait_ms(), None, "there are no retries outside an election");
    assert_eq!(server.after(5000), []);
    assert_eq!(
        server.send(1, 10),
        [dial(1)],
        "a new notification still triggers a dial"
    );
    assert_eq!(server.dial_fails(1), []);
    assert_eq!(server.next_wait_ms(), None);
}

/// Regression: a proxy in front of a dead server was redialled without any delay.
#[test]
fn connections_that_are_accepted_and_closed_are_retried_with_backoff() {
    let mut server = Server::new();
    server.set_looking(true);
    server.dialled(1, 7);
    assert_eq!(server.lose(7), [reachability(1, false), dial(1)]);

    server.dialled(1, 8);
    assert_eq!(server.lose(8), [reachability(1, false)]);

    for (conn, wait) in (9..).zip([50, 100, 200, 400, 800, 1000, 1000]) {
        assert_eq!(server.after(wait - 1), []);
        assert_eq!(server.after(1), [dial(1)]);
        assert_eq!(
            server.dialled(1, conn),
            [introduce(conn)],
            "the election does not wait for a proxy"
        );
        assert_eq!(server.lose(conn), []);
    }
    assert_eq!(
        server.accept(1, 20, &[]),
        [reachability(1, true), close(20), dial(1)],
        "a knock ends the backoff"
    );
}

#[test]
fn only_the_larger_sid_restores_a_connection_outside_an_election() {
    let mut server = Server::new();
    let mut keep = |to| server.act(|manager, now, out| assert_eq!(manager.keep_connected(sid(to), now, out), None));
    assert_eq!(keep(1), [dial(1)]);
    assert_eq!(keep(1), []);
    assert_eq!(keep(3), []);
}

#[test]
fn reachability_is_reported_when_it_changes() {
    let mut server = Server::new();
    server.set_looking(true);
    assert_eq!(server.dial_fails(1), [reachability(1, false)]);
    assert_eq!(server.dial_fails(3), [reachability(3, false)]);
    assert_eq!(server.accept(3, 7, &[]), [reachability(3, true)]);

    server.after(50);
    assert_eq!(server.dialled(1, 8), [reachability(1, true), introduce(8)]);
    assert_eq!(
        server.lose(8),
        [reachability(1, false), dial(1)],
        "a dying process may still accept the next dial"
    );
    assert_eq!(server.dial_fails(1), []);
}

#[test]
fn a_lost_connection_is_redialled_only_during_an_election() {
    let mut server = Server::new();
    server.accept(3, 7, &[]);
    assert_eq!(server.lose(7), [reachability(3, false)]);
    assert_eq!(server.next_wait_ms(), None);

    server.accept(3, 8, &[]);
    assert_eq!(server.set_looking(true), [dial(1)]);

    server.after(SETTLED_AGE_MS);
    assert_eq!(
        server.lose(8),
        [reachability(3, false), dial(3)],
        "an old connection is redialled immediately"
    );

    server.dialled(3, 9);
    server.accept(3, 10, &[]);
    assert_eq!(
        server.lose(10),
        [reachability(3, false)],
        "a young connection is redialled after a delay"
    );
    assert_eq!(
        server.next_wait_ms(),
        Some(50),
        "a young connection is redialled after a delay"
    );
    assert_eq!(server.after(50), [dial(3)]);
}

#[test]
fn a_knocked_peer_has_one_second_to_dial_back() {
    let mut server = Server::new();
    server.set_looking(true);
    server.dialled(3, 7);
    assert_eq!(server.send(3, 1), []);
    assert_eq!(server.next_wait_ms(), Some(1000));
    assert_eq!(server.after(999), []);
    assert_eq!(server.after(1), [dial(3)]);
}

#[test]
fn all_addresses_are_tried_in_turn() {
    let mut server = Server::new();
    let moved = EnsembleConfig::parse("server.1=h1:2:3999\nserver.2=h2:2:3002\nversion=1").unwrap();
    server.act(|manager, now, out| manager.on_config(&config(3), Some(&moved), now, out));
    let second = ElectionConnAction::Dial {
        sid: sid(1),
        address: address("h1", 3999),
    };
    for round in 0..2 {
        assert_eq!(server.send(1, round), [dial(1)]);

        server.dial_fails(1);
        server.now = server.now.plus(1000);
        assert_eq!(server.send(1, round), core::slice::from_ref(&second));

        server.dial_fails(1);
        server.now = server.now.plus(1000);
    }
}

#[test]
fn proposed_members_are_dialled_and_removed_members_disconnected() {
    let mut server = Server::new();
    server.accept(3, 7, &[]);
    assert_eq!(
        server.act(|manager, now, out| manager.on_config(&config(3), Some(&config(4)), now, out)),
        [dial(4)]
    );

    let two = config(2);
    assert_eq!(
        server.act(|manager, now, out| manager.on_config(&two, None, now, out)),
        [close(7)]
    );
    assert_eq!(server.dialled(4, 8), [close(8)], "it is not a member any more");
    assert_eq!(server.send(3, 1), [], "server 3 is no longer a member either");
}

#[test]
fn unknown_peers_are_served_and_then_forgotten() {
    let mut server = Server::new();
    let advertised = address("s", 1);
    let dial = ElectionConnAction::Dial {
        sid: sid(0),
        address: advertised.clone(),
    };
    assert_eq!(server.accept(0, 7, &[advertised]), [close(7), dial]);
    assert_eq!(server.dialled(0, 8), [introduce(8)]);
    assert_eq!(server.send(0, 1), [write(8, 1)]);
    assert_eq!(server.lose(8), []);
    assert_eq!(server.send(0, 2), []);
    assert_eq!(server.accept(9, 10, &[]), []);
    assert_eq!(server.send(9, 1), [write(10, 1)], "a larger sid keeps its connection");

    server.lose(10);
    assert_eq!(server.manager.peers.len(), 2, "only the members are left");
    assert_eq!(
        server.accept(0, 11, &[]),
        [close(11)],
        "a peer without a known address cannot be dialled back"
    );
    assert_eq!(server.manager.peers.len(), 2);
}

#[test]
fn unknown_peers_are_bounded() {
    let mut server = Server::new();
    for raw in 0..UNKNOWN_PEERS_MAX as u64 {
        assert_eq!(server.accept(100 + raw, raw, &[]), []);
    }
    assert_eq!(server.accept(5000, 5000, &[]), [close(5000)]);
    assert_eq!(server.accept(3, 5001, &[]), [], "members are always accepted");
    assert_eq!(
        server.accept(100, 5002, &[]),
        [close(0)],
        "a connected unknown peer may reconnect"
    );
}

#[test]
fn a_peer_with_our_own_id_is_disconnected() {
    assert_eq!(Server::new().accept(2, 7, &[address("h", 1)]), [close(7)]);
}

#[test]
fn unexpected_dial_results_are_dropped() {
    let mut server = Server::new();
    assert_eq!(server.dialled(1, 7), [close(7)]);
    assert_eq!(server.dial_fails(1), []);
    assert_eq!(server.lose(99), []);
    assert_eq!(server.write_done(99), []);
}

/// Regression: a middlebox dropped the connection's state, so a looking member's notifications were lost until TCP
/// timed out. Found by the simulator (zab, chaos, seed 2310).
#[test]
fn a_silent_connection_is_replaced() {
    let mut server = Server::new();
    server.set_looking(true);
    server.dialled(1, 10);
    server.send(1, 1);
    assert_eq!(server.after(1), []);
    assert_eq!(server.after(SILENCE_MIN_MS - 1), []);
    assert_eq!(server.after(1), [close(10), dial(1)]);
    assert_eq!(server.dialled(1, 11), [introduce(11), write(11, 1)]);

    server.after(1);
    assert_eq!(server.after(SILENCE_MIN_MS), [], "the timeout doubles the second time");

    server.act(|manager, _, _| manager.on_heard(ElectionConnId(11)));
    assert_eq!(server.after(SILENCE_MAX_MS), [], "it was answered");

    server.write_done(11);
    server.send(1, 2);
    server.set_looking(false);
    server.after(1);
    assert_eq!(
        server.after(SILENCE_MAX_MS),
        [],
        "there is no timeout outside an election"
    );
}
