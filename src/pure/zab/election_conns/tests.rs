//! Tests of one connection manager, event by event. `wires` tests several connected to each other.

mod wires;

use alloc::format;
use alloc::string::String;
use alloc::vec;

use super::*;
use crate::origin::HeldData;
use crate::vote::{PeerState, Vote};

/// The member that the server under test dials.
const SMALLER: u64 = 1;
/// The member that dials the server under test, which may only request a dial-back.
const LARGER: u64 = 3;

/// The default delays after consecutive failures.
const BACKOFF_MS: [i64; 7] = [50, 100, 200, 400, 800, 1000, 1000];

// Connection ids.
const CONN_A: u64 = 7;
const CONN_B: u64 = 8;
const CONN_C: u64 = 9;
const CONN_D: u64 = 10;
const CONN_E: u64 = 11;

fn sid(id: u64) -> Sid {
    Sid::new(id)
}

/// Returns the servers 1 to `count`, of which server n listens at `hn:3000+n`.
fn config(count: u64) -> EnsembleConfig {
    let lines: String = (1..=count)
        .map(|id| format!("server.{id}=h{id}:2:{}\n", 3000 + id))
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

    /// Queues the notification that `round` identifies.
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

    /// Reports that the peer has closed `conn`.
    fn lose(&mut self, conn: u64) -> Vec<ElectionConnAction> {
        self.act(|manager, now, out| manager.on_closed(ElectionConnId(conn), now, out))
    }

    fn write_done(&mut self, conn: u64) -> Vec<ElectionConnAction> {
        self.act(|manager, _, out| manager.on_written(ElectionConnId(conn), out))
    }

    fn begin_election(&mut self) -> Vec<ElectionConnAction> {
        self.act(|manager, now, out| manager.on_election_started(now, out))
    }

    fn end_election(&mut self) -> Vec<ElectionConnAction> {
        self.act(|manager, now, out| manager.on_looking(false, now, out))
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

/// Returns the action that writes the notification which `round` identifies.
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

fn reachable(server: u64) -> ElectionConnAction {
    ElectionConnAction::Reachability {
        sid: sid(server),
        is_reachable: true,
    }
}

fn unreachable(server: u64) -> ElectionConnAction {
    ElectionConnAction::Reachability {
        sid: sid(server),
        is_reachable: false,
    }
}

#[test]
fn a_message_for_a_smaller_sid_dials_it_and_stays_on() {
    let mut server = Server::new();
    assert_eq!(server.send(SMALLER, 1), [dial(SMALLER)]);
    assert_eq!(server.send(SMALLER, 2), [], "one dial at a time");
    assert_eq!(
        server.dialled(SMALLER, CONN_A),
        [introduce(CONN_A), write(CONN_A, 2)],
        "of two unsent messages only the newest is sent"
    );
    assert_eq!(server.manager.sid_of(ElectionConnId(CONN_A)), Some(sid(SMALLER)));
    assert_eq!(server.write_done(CONN_A), []);
    assert_eq!(server.send(SMALLER, 3), [write(CONN_A, 3)]);
}

#[test]
fn a_larger_sid_is_asked_to_dial_back() {
    let mut server = Server::new();
    assert_eq!(server.send(LARGER, 1), [dial(LARGER)]);
    assert_eq!(server.dialled(LARGER, CONN_A), [introduce(CONN_A), close(CONN_A)]);
    assert_eq!(server.manager.sid_of(ElectionConnId(CONN_A)), None);
    assert_eq!(server.accept(LARGER, CONN_B, &[]), [write(CONN_B, 1)]);
}

#[test]
fn a_dial_back_request_is_closed_and_answered_at_the_advertised_address() {
    let mut server = Server::new();
    let wildcard = address("0.0.0.0", 9);
    let moved = ElectionConnAction::Dial {
        sid: sid(SMALLER),
        address: address("new", 9),
    };
    assert_eq!(
        server.accept(SMALLER, CONN_A, &[wildcard.clone(), address("new", 9)]),
        [close(CONN_A), moved]
    );
    assert_eq!(server.dialled(SMALLER, CONN_B), [introduce(CONN_B)]);
    assert_eq!(
        server.accept(SMALLER, CONN_C, &[wildcard]),
        [close(CONN_B), close(CONN_C), dial(SMALLER)],
        "a dial-back request means that the peer has no connection"
    );
}

#[test]
fn a_dial_back_request_while_dialling_is_remembered() {
    let mut server = Server::new();
    server.send(SMALLER, 1);
    assert_eq!(server.accept(SMALLER, CONN_A, &[address("new", 9)]), [close(CONN_A)]);

    let moved = ElectionConnAction::Dial {
        sid: sid(SMALLER),
        address: address("new", 9),
    };
    assert_eq!(
        server.dial_fails(SMALLER),
        [moved],
        "the failed dial went to the old address"
    );
    assert_eq!(server.dialled(SMALLER, CONN_B), [introduce(CONN_B), write(CONN_B, 1)]);
}

#[test]
fn a_new_connection_replaces_the_old_one() {
    let mut server = Server::new();
    assert_eq!(server.accept(LARGER, CONN_A, &[]), []);
    assert_eq!(server.accept(LARGER, CONN_B, &[]), [close(CONN_A)]);
    assert_eq!(server.manager.sid_of(ElectionConnId(CONN_A)), None);
    assert_eq!(server.manager.sid_of(ElectionConnId(CONN_B)), Some(sid(LARGER)));
    assert_eq!(
        server.lose(CONN_A),
        [],
        "closing the old connection does not affect the new one"
    );
    assert_eq!(server.send(LARGER, 1), [write(CONN_B, 1)]);
}

#[test]
fn no_dial_back_is_requested_if_the_peer_connected_meanwhile() {
    let mut server = Server::new();
    server.send(LARGER, 1);
    assert_eq!(server.accept(LARGER, CONN_B, &[]), [write(CONN_B, 1)]);
    assert_eq!(
        server.dialled(LARGER, CONN_A),
        [close(CONN_A)],
        "a dial-back request would make the peer drop the existing connection"
    );
}

#[test]
fn the_newest_unsent_message_waits_for_the_one_under_way() {
    let mut server = Server::new();
    server.accept(LARGER, CONN_A, &[]);
    assert_eq!(server.send(LARGER, 1), [write(CONN_A, 1)]);
    assert_eq!(server.send(LARGER, 2), []);
    assert_eq!(server.send(LARGER, 3), []);
    assert_eq!(server.write_done(CONN_A), [write(CONN_A, 3)]);
    assert_eq!(server.write_done(CONN_A), []);
}

#[test]
fn a_new_connection_resends_the_last_notification() {
    let mut server = Server::new();
    server.accept(LARGER, CONN_A, &[]);
    server.send(LARGER, 1);
    server.write_done(CONN_A);
    assert_eq!(server.lose(CONN_A), [unreachable(LARGER)]);
    assert_eq!(
        server.accept(LARGER, CONN_B, &[]),
        [reachable(LARGER), write(CONN_B, 1)]
    );

    server.send(LARGER, 2);
    assert_eq!(
        server.accept(LARGER, CONN_C, &[]),
        [close(CONN_B), write(CONN_C, 2)],
        "a queued notification takes precedence"
    );
}

#[test]
fn failed_dials_are_retried_with_backoff_during_an_election() {
    let mut server = Server::new();
    assert_eq!(server.begin_election(), [dial(SMALLER), dial(LARGER)]);
    assert_eq!(server.dial_fails(SMALLER), [unreachable(SMALLER)]);

    let mut waits = vec![];
    for _ in 0..BACKOFF_MS.len() {
        let wait = server.next_wait_ms().unwrap();
        assert_eq!(
            server.send(SMALLER, 9),
            [],
            "a new notification does not shorten the backoff"
        );
        assert_eq!(server.after(wait - 1), []);
        assert_eq!(server.after(1), [dial(SMALLER)]);
        assert_eq!(server.dial_fails(SMALLER), [], "it is known to be unreachable");

        waits.push(wait);
    }
    assert_eq!(waits, BACKOFF_MS);

    // The retries end with the election.
    assert_eq!(server.end_election(), []);
    assert_eq!(server.next_wait_ms(), None, "there are no retries outside an election");
    assert_eq!(server.after(5000), []);
    assert_eq!(
        server.send(SMALLER, 10),
        [dial(SMALLER)],
        "a new notification still triggers a dial"
    );
    assert_eq!(server.dial_fails(SMALLER), []);
    assert_eq!(server.next_wait_ms(), None);
}

/// Regression: a proxy in front of a dead server was redialled without any delay.
#[test]
fn connections_that_are_accepted_and_closed_are_retried_with_backoff() {
    let mut server = Server::new();
    server.begin_election();
    server.dialled(SMALLER, CONN_A);
    assert_eq!(server.lose(CONN_A), [unreachable(SMALLER), dial(SMALLER)]);

    server.dialled(SMALLER, CONN_B);
    assert_eq!(server.lose(CONN_B), [unreachable(SMALLER)]);

    for (conn, wait) in (CONN_C..).zip(BACKOFF_MS) {
        assert_eq!(server.after(wait - 1), []);
        assert_eq!(server.after(1), [dial(SMALLER)]);
        assert_eq!(
            server.dialled(SMALLER, conn),
            [introduce(conn)],
            "the election does not wait for a proxy"
        );
        assert_eq!(server.lose(conn), []);
    }

    let request = 20;
    assert_eq!(
        server.accept(SMALLER, request, &[]),
        [reachable(SMALLER), close(request), dial(SMALLER)],
        "a dial-back request ends the backoff"
    );
}

#[test]
fn only_the_larger_sid_restores_a_connection_outside_an_election() {
    let mut server = Server::new();
    let mut keep = |to| {
        server.act(|manager, now, out| {
            let conn = manager.keep_connected(sid(to), now, out);
            assert_eq!(conn, None);
        })
    };

    assert_eq!(keep(SMALLER), [dial(SMALLER)]);
    assert_eq!(keep(SMALLER), []);
    assert_eq!(keep(LARGER), []);
}

#[test]
fn reachability_is_reported_when_it_changes() {
    let mut server = Server::new();
    server.begin_election();
    assert_eq!(server.dial_fails(SMALLER), [unreachable(SMALLER)]);
    assert_eq!(server.dial_fails(LARGER), [unreachable(LARGER)]);
    assert_eq!(server.accept(LARGER, CONN_A, &[]), [reachable(LARGER)]);

    server.after(50);
    assert_eq!(server.dialled(SMALLER, CONN_B), [reachable(SMALLER), introduce(CONN_B)]);
    assert_eq!(
        server.lose(CONN_B),
        [unreachable(SMALLER), dial(SMALLER)],
        "a dying process may still accept the next dial"
    );
    assert_eq!(server.dial_fails(SMALLER), []);
}

#[test]
fn a_lost_connection_is_redialled_only_during_an_election() {
    let mut server = Server::new();
    server.accept(LARGER, CONN_A, &[]);
    assert_eq!(server.lose(CONN_A), [unreachable(LARGER)]);
    assert_eq!(server.next_wait_ms(), None);

    server.accept(LARGER, CONN_B, &[]);
    assert_eq!(server.begin_election(), [dial(SMALLER)]);

    server.after(SETTLED_AGE_MS);
    assert_eq!(
        server.lose(CONN_B),
        [unreachable(LARGER), dial(LARGER)],
        "an old connection is redialled immediately"
    );

    server.dialled(LARGER, CONN_C);
    server.accept(LARGER, CONN_D, &[]);
    assert_eq!(
        server.lose(CONN_D),
        [unreachable(LARGER)],
        "a young connection is redialled after a delay"
    );
    assert_eq!(
        server.next_wait_ms(),
        Some(50),
        "a young connection is redialled after a delay"
    );
    assert_eq!(server.after(50), [dial(LARGER)]);
}

#[test]
fn a_peer_has_one_second_to_dial_back() {
    let mut server = Server::new();
    server.begin_election();
    server.dialled(LARGER, CONN_A);
    assert_eq!(server.send(LARGER, 1), []);
    assert_eq!(server.next_wait_ms(), Some(1000));
    assert_eq!(server.after(999), []);
    assert_eq!(server.after(1), [dial(LARGER)]);
}

#[test]
fn all_addresses_are_tried_in_turn() {
    let mut server = Server::new();
    let moved = EnsembleConfig::parse("server.1=h1:2:3999\nserver.2=h2:2:3002\nversion=1").unwrap();
    server.act(|manager, now, out| manager.on_config(&config(3), Some(&moved), now, out));
    let second = ElectionConnAction::Dial {
        sid: sid(SMALLER),
        address: address("h1", 3999),
    };
    for round in 0..2 {
        assert_eq!(server.send(SMALLER, round), [dial(SMALLER)]);

        server.dial_fails(SMALLER);
        server.now = server.now.plus(1000);
        assert_eq!(server.send(SMALLER, round), core::slice::from_ref(&second));

        server.dial_fails(SMALLER);
        server.now = server.now.plus(1000);
    }
}

#[test]
fn proposed_members_are_dialled_and_removed_members_disconnected() {
    let mut server = Server::new();
    server.accept(LARGER, CONN_A, &[]);
    assert_eq!(
        server.act(|manager, now, out| manager.on_config(&config(3), Some(&config(4)), now, out)),
        [dial(4)]
    );

    let two = config(2);
    assert_eq!(
        server.act(|manager, now, out| manager.on_config(&two, None, now, out)),
        [close(CONN_A)]
    );
    assert_eq!(
        server.dialled(4, CONN_B),
        [close(CONN_B)],
        "it is not a member any more"
    );
    assert_eq!(server.send(LARGER, 1), [], "server 3 is no longer a member either");
}

#[test]
fn unknown_peers_are_served_and_then_forgotten() {
    let smaller_stranger = 0;
    let larger_stranger = 9;
    let mut server = Server::new();
    let advertised = address("s", 1);
    let dial = ElectionConnAction::Dial {
        sid: sid(smaller_stranger),
        address: advertised.clone(),
    };
    assert_eq!(
        server.accept(smaller_stranger, CONN_A, &[advertised]),
        [close(CONN_A), dial]
    );
    assert_eq!(server.dialled(smaller_stranger, CONN_B), [introduce(CONN_B)]);
    assert_eq!(server.send(smaller_stranger, 1), [write(CONN_B, 1)]);
    assert_eq!(server.lose(CONN_B), []);
    assert_eq!(server.send(smaller_stranger, 2), []);
    assert_eq!(server.accept(larger_stranger, CONN_D, &[]), []);
    assert_eq!(
        server.send(larger_stranger, 1),
        [write(CONN_D, 1)],
        "a larger sid keeps its connection"
    );

    server.lose(CONN_D);
    assert_eq!(server.manager.peers.len(), 2, "only the members are left");
    assert_eq!(
        server.accept(smaller_stranger, CONN_E, &[]),
        [close(CONN_E)],
        "a peer without a known address cannot be dialled back"
    );
    assert_eq!(server.manager.peers.len(), 2);
}

#[test]
fn unknown_peers_are_bounded() {
    let mut server = Server::new();
    // The unknown peer `first_stranger + n` has the connection `n`.
    let first_stranger = 100;
    let count = UNKNOWN_PEERS_MAX as u64;
    for conn in 0..count {
        assert_eq!(server.accept(first_stranger + conn, conn, &[]), []);
    }

    assert_eq!(server.accept(first_stranger + count, count, &[]), [close(count)]);
    assert_eq!(server.accept(LARGER, count + 1, &[]), [], "members are always accepted");
    assert_eq!(
        server.accept(first_stranger, count + 2, &[]),
        [close(0)],
        "a connected unknown peer may reconnect"
    );
}

#[test]
fn a_peer_with_our_own_id_is_disconnected() {
    assert_eq!(Server::new().accept(2, CONN_A, &[address("h", 1)]), [close(CONN_A)]);
}

#[test]
fn unexpected_dial_results_are_dropped() {
    let mut server = Server::new();
    assert_eq!(server.dialled(SMALLER, CONN_A), [close(CONN_A)]);
    assert_eq!(server.dial_fails(SMALLER), []);
    assert_eq!(server.lose(CONN_B), []);
    assert_eq!(server.write_done(CONN_B), []);
}

/// Regression: a middlebox dropped the connection's state, so a looking member's notifications were lost until TCP
/// timed out. Found by the simulator (zab, chaos, seed 2310).
#[test]
fn a_silent_connection_is_replaced() {
    let mut server = Server::new();
    server.begin_election();
    server.dialled(SMALLER, CONN_D);
    server.send(SMALLER, 1);
    // The silence is measured from the first tick after the notification.
    assert_eq!(server.after(1), []);
    assert_eq!(server.after(SILENCE_MIN_MS - 1), []);
    assert_eq!(server.after(1), [close(CONN_D), dial(SMALLER)]);
    assert_eq!(server.dialled(SMALLER, CONN_E), [introduce(CONN_E), write(CONN_E, 1)]);

    server.after(1);
    assert_eq!(server.after(SILENCE_MIN_MS), [], "the timeout doubles the second time");

    server.act(|manager, _, _| manager.on_heard(ElectionConnId(CONN_E)));
    assert_eq!(server.after(SILENCE_MAX_MS), [], "it was answered");

    server.write_done(CONN_E);
    server.send(SMALLER, 2);
    server.end_election();
    server.after(1);
    assert_eq!(
        server.after(SILENCE_MAX_MS),
        [],
        "there is no timeout outside an election"
    );
}
