//! Seeded tests of several connection managers on an in-memory network, where dials, data and closes are delayed.
//!
//! On each connection, data arrives in order, and the close arrives last.

use std::collections::{BTreeMap, VecDeque};
use std::vec::Vec;

use super::*;

/// Returns the opposite end of a connection. The two ends of connection `n` are numbered `2n` and `2n + 1`.
fn other_end(ElectionConnId(end): ElectionConnId) -> ElectionConnId {
    ElectionConnId(end ^ 1)
}

/// Returns whether this is the end that has dialled, which has the even number.
fn is_diallers_end(ElectionConnId(end): ElectionConnId) -> bool {
    end.is_multiple_of(2)
}

/// Reports to a manager that an election has begun.
fn begin_election(manager: &mut ElectionConnManager, now: Millis, out: &mut Vec<ElectionConnAction>) {
    manager.on_election_started(now, out);
}

#[derive(Clone, Debug)]
enum Payload {
    Introduction(Sid),
    Notification { round: i64 },
    End,
}

#[derive(Clone, Debug)]
enum Event {
    Dial { from: Sid, to: Sid },
    Arrival { conn: ElectionConnId },
    Written { conn: ElectionConnId },
}

struct Wires {
    seed: u64,
    now: Millis,
    managers: BTreeMap<Sid, ElectionConnManager>,
    down: Option<Sid>,
    events: BTreeMap<(Millis, u64), Event>,
    /// The last number given to an event or a connection.
    last_number: u64,
    /// The data in flight to each connection end.
    in_flight: BTreeMap<ElectionConnId, VecDeque<Payload>>,
    /// The server that owns each open connection end.
    owners: BTreeMap<ElectionConnId, Sid>,
    /// The last round received, by sender and recipient.
    heard: BTreeMap<(Sid, Sid), i64>,
    dials: u64,
}

impl Wires {
    fn new(seed: u64, count: u64) -> Wires {
        let managers = (1..=count)
            .map(|id| (sid(id), ElectionConnManager::new(sid(id), DialTiming::default())))
            .collect();
        let mut wires = Wires {
            seed,
            now: Millis::new(0),
            managers,
            down: None,
            events: BTreeMap::new(),
            last_number: 0,
            in_flight: BTreeMap::new(),
            owners: BTreeMap::new(),
            heard: BTreeMap::new(),
            dials: 0,
        };
        for me in wires.all_sids() {
            wires.act(me, |manager, now, out| {
                manager.on_config(&config(count), None, now, out);
            });
        }
        wires
    }

    fn all_sids(&self) -> Vec<Sid> {
        self.managers.keys().copied().collect()
    }

    /// Returns the servers that are not down.
    fn running(&self) -> Vec<Sid> {
        let mut sids = self.all_sids();
        sids.retain(|sid| self.down != Some(*sid));
        sids
    }

    /// Schedules `event` after a random delay of 1 to 20 ms. The generator is linear congruential.
    fn schedule(&mut self, event: Event) {
        self.seed = self
            .seed
            .wrapping_mul(0x5851_f42d_4c95_7f2d)
            .wrapping_add(0x1405_7b7e_f767_814f);
        let delay_ms = 1 + (self.seed >> 33) % 20;
        let at = self.now.plus(delay_ms as i64);
        self.last_number += 1;
        self.events.insert((at, self.last_number), event);
    }

    fn send(&mut self, from: ElectionConnId, payload: Payload) {
        let to = other_end(from);
        self.in_flight.entry(to).or_default().push_back(payload);
        self.schedule(Event::Arrival { conn: to });
    }

    fn act(&mut self, me: Sid, input: impl FnOnce(&mut ElectionConnManager, Millis, &mut Vec<ElectionConnAction>)) {
        let mut out = Vec::new();
        input(self.managers.get_mut(&me).unwrap(), self.now, &mut out);
        for action in out {
            match action {
                ElectionConnAction::Dial { sid, .. } => {
                    self.dials += 1;
                    self.schedule(Event::Dial { from: me, to: sid });
                }
                ElectionConnAction::Introduce { conn } => self.send(conn, Payload::Introduction(me)),
                ElectionConnAction::Write { conn, notification } => {
                    self.send(
                        conn,
                        Payload::Notification {
                            round: notification.round,
                        },
                    );
                    self.schedule(Event::Written { conn });
                }
                ElectionConnAction::Close { conn } => {
                    self.owners.remove(&conn);
                    self.send(conn, Payload::End);
                }
                ElectionConnAction::Reachability { .. } => {}
            }
        }
    }

    /// Returns the earliest deadline of a running server, and that server.
    fn next_deadline(&self) -> Option<(Millis, Sid)> {
        let deadline_of = |sid: Sid| self.managers[&sid].next_deadline().map(|at| (at, sid));
        self.running().into_iter().filter_map(deadline_of).min()
    }

    fn run_for(&mut self, ms: i64) {
        let end = self.now.plus(ms);
        loop {
            let event_at = self.events.keys().next().map(|(at, _)| *at);
            let deadline = self.next_deadline();
            let deadline_at = deadline.map(|(at, _)| at);
            let next = match [event_at, deadline_at].into_iter().flatten().min() {
                Some(next) if next <= end => next,
                _ => break,
            };

            self.now = self.now.max(next);
            if event_at == Some(next) {
                let (_, event) = self.events.pop_first().unwrap();
                self.handle(event);
            } else if let Some((_, me)) = deadline {
                self.act(me, |manager, now, out| manager.on_tick(now, out));
            }
        }
        self.now = end;
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Dial { from, .. } if self.down == Some(from) => {}
            Event::Dial { from, to } if self.down == Some(to) => {
                self.act(from, |manager, now, out| manager.on_dial_failed(to, now, out));
            }
            Event::Dial { from, to } => {
                self.last_number += 1;
                let conn = ElectionConnId(2 * self.last_number);
                self.owners.extend([(conn, from), (other_end(conn), to)]);
                self.act(from, |manager, now, out| manager.on_dialled(to, conn, now, out));
            }
            Event::Written { conn } => {
                if let Some(me) = self.owners.get(&conn).copied() {
                    self.act(me, |manager, _, out| manager.on_written(conn, out));
                }
            }
            Event::Arrival { conn } => {
                let payload = self.in_flight.get_mut(&conn).and_then(VecDeque::pop_front).unwrap();
                if let Some(me) = self.owners.get(&conn).copied() {
                    self.receive(me, conn, payload);
                }
            }
        }
    }

    fn receive(&mut self, me: Sid, conn: ElectionConnId, payload: Payload) {
        match payload {
            Payload::Introduction(from) => {
                self.act(me, |manager, now, out| {
                    manager.on_accepted(conn, from, Vec::new(), now, out);
                });
            }
            Payload::Notification { round } => {
                if let Some(from) = self.managers[&me].sid_of(conn) {
                    self.heard.insert((from, me), round);
                    self.act(me, |manager, _, _| manager.on_heard(conn));
                }
            }
            Payload::End => {
                self.owners.remove(&conn);
                self.act(me, |manager, now, out| manager.on_closed(conn, now, out));
            }
        }
    }

    fn all_send(&mut self, round: i64) {
        for me in self.running() {
            for to in self.all_sids().into_iter().filter(|to| *to != me) {
                self.act(me, |manager, now, out| manager.on_send(to, message(round), now, out));
            }
        }
    }

    fn all_look(&mut self) {
        for me in self.all_sids() {
            self.act(me, begin_election);
        }
    }

    /// Kills a server: its connections close, and dials to it are refused.
    fn kill(&mut self, gone: Sid) {
        self.down = Some(gone);
        let ends: Vec<ElectionConnId> = self
            .owners
            .iter()
            .filter(|(_, owner)| **owner == gone)
            .map(|(conn, _)| *conn)
            .collect();
        for conn in ends {
            self.owners.remove(&conn);
            self.send(conn, Payload::End);
        }
    }

    fn revive(&mut self) {
        let revived = self.down.take().unwrap();
        let count = self.managers.len() as u64;
        self.managers
            .insert(revived, ElectionConnManager::new(revived, DialTiming::default()));
        self.act(revived, |manager, now, out| {
            manager.on_config(&config(count), None, now, out);
        });
        self.act(revived, begin_election);
    }

    /// Asserts that each pair has one connection, dialled by the larger sid, and that both sides received `round`.
    fn assert_connected(&self, seed: u64, round: i64) {
        let up = self.running();
        let link = |me: &Sid, of: &Sid| self.managers[me].peers[of].conn();
        for larger in &up {
            for smaller in up.iter().filter(|smaller| *smaller < larger) {
                let ours = link(larger, smaller);
                let theirs = link(smaller, larger);
                assert!(ours.is_some_and(is_diallers_end), "seed {seed}: the larger sid dials");
                assert_eq!(
                    ours.map(other_end),
                    theirs,
                    "seed {seed}: {larger:?} and {smaller:?} use the same connection"
                );
                for pair in [(*larger, *smaller), (*smaller, *larger)] {
                    assert_eq!(self.heard.get(&pair), Some(&round), "seed {seed}: {pair:?}");
                }
            }
        }
    }
}

#[test]
fn each_pair_converges_on_one_connection_and_the_latest_notification() {
    for seed in 0..300 {
        let mut wires = Wires::new(seed, 4);
        wires.all_look();
        wires.all_send(1);
        // The second round is sent while connections are still being established.
        wires.run_for(15);
        wires.all_send(2);
        wires.run_for(3000);
        wires.assert_connected(seed, 2);

        // Four servers make six pairs. Reaching ten dials per pair would mean that the servers keep replacing each
        // other's connections.
        let dials_limit = 6 * 10;
        assert!(wires.dials < dials_limit, "seed {seed}: {} dials", wires.dials);
    }
}

#[test]
fn a_restarted_server_is_reconnected_within_1500_ms() {
    for seed in 0..300 {
        let mut wires = Wires::new(seed, 3);
        wires.all_look();
        wires.all_send(1);
        wires.run_for(2000 + seed as i64);

        let gone = sid(1 + seed % 3);
        wires.kill(gone);
        wires.run_for(10_000);
        let dials = wires.dials;
        wires.run_for(10_000);
        // In ten seconds, each of the two survivors dials the dead server at most eleven times.
        let dials_to_dead_max = 2 * 11;
        // The two survivors also redial each other once or twice, because their idle connection looks dead.
        let redials_max = 4;
        assert!(
            wires.dials - dials <= dials_to_dead_max + redials_max,
            "seed {seed}: each survivor dials once per second"
        );

        wires.all_send(2);
        wires.revive();
        wires.all_send(3);
        wires.run_for(1500);
        wires.assert_connected(seed, 3);
    }
}
