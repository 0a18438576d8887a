//! Which ensemble a pool chooses, and what a session does with the answers of another.

use proto::record::ProxyEnsemble;

use super::*;
use crate::core::EnsembleChoice;

const NAMES: [&str; 3] = ["a:1", "b:1", "c:1"];
const UNKNOWN: i64 = ProxyEnsemble::UNKNOWN.id;
const STANDALONE: i64 = ProxyEnsemble::STANDALONE.id;

/// Returns the response to a handshake from a member of the ensemble `id`.
fn granted_by(id: i64) -> Vec<u8> {
    ProxyEnsemble { id }.append_to(granted(RINGKEEPER))
}

fn new_pool(choice: &EnsembleChoice) -> Pool {
    let mut pool = Pool::new(Settings::default(), 1);
    pool.set_choice(choice);
    pool.set_members(&NAMES.map(|name| (name, 1)), Millis::new(0));
    pool
}

/// Answers the health checks of the first members in turn. `None` is a member that is down.
fn answer(pool: &mut Pool, ids: &[Option<i64>], now: Millis) {
    for (name, id) in NAMES.into_iter().zip(ids) {
        match id {
            Some(id) => {
                pool.on_check_frame(name, &granted_by(*id), now);
                pool.on_check_frame(name, &reply(SYNC_XID, 0), now);
            }
            None => pool.on_check_closed(name, now),
        }
    }
}

/// Returns for each of [`NAMES`] whether the pool would give it a session.
fn usable(pool: &Pool) -> [bool; 3] {
    NAMES.map(|name| pool.is_ready() && pool.has_member(|member| *member.name == *name && member.is_in_step()))
}

#[test]
fn the_ensemble_that_most_members_name_is_chosen() {
    let cases: [(&[Option<i64>], _); 8] = [
        (&[Some(1)], [false; 3]),
        (&[Some(1), Some(1)], [true, true, false]),
        (&[Some(1), Some(2), Some(2)], [false, true, true]),
        (&[Some(1), None, None], [true, false, false]),
        (&[Some(1), Some(2), None], [false; 3]),
        (&[Some(1), Some(1), Some(UNKNOWN)], [true; 3]),
        (&[Some(1), Some(UNKNOWN), Some(UNKNOWN)], [true; 3]),
        (&[Some(STANDALONE), Some(1), Some(1)], [false, true, true]),
    ];
    for (ids, expected) in cases {
        let mut pool = new_pool(&EnsembleChoice::default());
        answer(&mut pool, ids, Millis::new(0));
        assert_eq!(usable(&pool), expected, "{ids:?}");
    }
}

/// Regression: while the ensemble had no leader, clients reached a ZooKeeper server at a configured address.
#[test]
fn a_fallback_address_is_used_only_if_it_names_the_ensemble() {
    for (id, is_used) in [(1, true), (UNKNOWN, false)] {
        let mut pool = new_pool(&EnsembleChoice::default());
        pool.mark_fallbacks(|name| name == NAMES[2]);
        answer(&mut pool, &[Some(1), Some(1), Some(id)], Millis::new(0));
        assert_eq!(usable(&pool), [true, true, is_used]);
    }
}

#[test]
fn a_third_member_ends_a_tie() {
    let mut pool = new_pool(&EnsembleChoice::default());
    let later = Millis::new(1_000);
    answer(&mut pool, &[Some(1), Some(2), None], Millis::new(0));
    for now in [later, later.plus(1_000)] {
        pool.on_tick(now);
        answer(&mut pool, &[Some(1), Some(2), Some(2)], now);
    }
    assert_eq!(usable(&pool), [false, true, true]);
}

#[test]
fn all_pools_use_the_first_choice() {
    let choice = EnsembleChoice::default();
    let mut first = new_pool(&choice);
    let mut second = new_pool(&choice);
    answer(&mut first, &[Some(1), Some(1)], Millis::new(0));
    answer(&mut second, &[Some(2), Some(2), Some(1)], Millis::new(0));
    assert_eq!(usable(&second), [false, false, true]);
}

/// The health connections still lead to the right members, but the names do not.
#[test]
fn a_client_receives_no_answer_of_another_ensemble() {
    let refused = ConnectResponse::refused(Some(false));
    let refused_by_other = ProxyEnsemble { id: 2 }.append_to(RINGKEEPER.unwrap().append_to(refused));
    for (frame, is_checked) in [
        (granted_by(2), true),
        (refused_by_other, true),
        (encode(&refused), false),
    ] {
        let mut rig = Rig::new(RINGKEEPER);
        rig.pool = new_pool(&EnsembleChoice::default());
        answer(&mut rig.pool, &[Some(1); 3], rig.now);
        while rig.pool.next_action().is_some() {}
        rig.session = Session::new(SessionKey(1), [127, 0, 0, 1].into(), &mut rig.pool, rig.now);
        rig.send(&encode(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 0,
            timeout_ms: TIMEOUT_MS,
            session_id: SESSION_ID,
            password: None,
            read_only: None,
        }));

        let first = rig.member().unwrap();
        if !is_checked {
            rig.pool.on_check_closed(&first, rig.now);
        }
        rig.receive(&frame);

        assert!(rig.wires.to_client.is_empty());
        assert!(rig.member().is_some_and(|next| next != first));
    }
}

/// A running server.
#[derive(Clone, Copy, Debug)]
struct Server {
    ensemble: i64,
    sid: i64,
}

/// Returns what an address leads to if the server `sid` of `ensemble` runs there.
fn up(ensemble: i64, sid: i64) -> Option<Server> {
    Some(Server { ensemble, sid })
}

/// The pools of a proxy that has chosen ensemble 1.
struct Threads {
    pools: [Pool; 2],
    now: Millis,
    forgotten_configs: usize,
    /// Whether an address without a server is silent instead of refusing connections.
    drops_packets: bool,
}

impl Threads {
    fn new(given: &[&str]) -> Threads {
        let choice = EnsembleChoice::default();
        let mut pools = [new_pool(&choice), new_pool(&choice)];
        for pool in &mut pools {
            pool.set_given(given.iter().map(|name| (*name).to_owned()).collect());
        }

        let mut threads = Threads {
            pools,
            now: Millis::new(0),
            forgotten_configs: 0,
            drops_packets: false,
        };
        assert_eq!(threads.run(&[up(1, 1), up(1, 2), up(1, 3)], 1), [true; 3]);
        threads
    }

    /// Breaks all health connections, and lets the addresses lead to `servers`. Returns which are usable afterwards.
    fn run(&mut self, servers: &[Option<Server>; 3], seconds: i64) -> [bool; 3] {
        if !self.drops_packets {
            for pool in &mut self.pools {
                for name in NAMES {
                    pool.on_check_closed(name, self.now);
                }
            }
        }

        for _ in 0..seconds * 1_000 / TICK_MS {
            self.now = self.now.plus(TICK_MS);
            for index in 0..self.pools.len() {
                self.tick(index, servers);
            }
        }
        assert_eq!(usable(&self.pools[0]), usable(&self.pools[1]));
        usable(&self.pools[0])
    }

    fn tick(&mut self, index: usize, servers: &[Option<Server>; 3]) {
        let pool = &mut self.pools[index];
        let now = self.now;
        pool.on_tick(now);
        while let Some(action) = pool.next_action() {
            if action == Action::ForgetConfig {
                self.forgotten_configs += 1;
            }
            let Action::Send(name, frame) = action else { continue };
            let address = NAMES.iter().position(|known| **known == *name).unwrap();
            match (servers[address], header(&frame).xid) {
                (None, _) if !self.drops_packets => pool.on_check_closed(&name, now),
                (Some(server), 0) => pool.on_check_frame(&name, &granted_by_server(server), now),
                (Some(_), SYNC_XID) => pool.on_check_frame(&name, &reply(SYNC_XID, 0), now),
                _ => {}
            }
        }
    }
}

fn granted_by_server(server: Server) -> Vec<u8> {
    let response = ConnectResponse {
        timeout_ms: TIMEOUT_MS,
        session_id: (server.sid << 56) + SESSION_ID,
        ..ConnectResponse::refused(Some(false))
    };
    let response = RINGKEEPER.unwrap().append_to(response);
    ProxyEnsemble { id: server.ensemble }.append_to(response)
}

/// Regression: after a restore or a recovery, a proxy served no client until it was restarted.
#[test]
fn the_proxy_follows_most_of_its_addresses_once_its_ensemble_has_been_absent_for_some_time() {
    for given in [&NAMES[..], &NAMES[..2], &NAMES[..1]] {
        let mut threads = Threads::new(given);
        let restored = [up(2, 1), up(2, 2), None];
        assert_eq!(threads.run(&restored, 9), [false; 3]);
        assert_eq!(threads.run(&restored, 3), [true, true, false]);
        assert_eq!(threads.forgotten_configs, threads.pools.len());
        assert_eq!(threads.run(&[up(2, 1), up(2, 2), up(1, 3)], 30), [true, true, false]);
    }
}

#[test]
fn the_proxy_stays_unless_its_ensemble_is_absent_and_several_servers_at_most_addresses_agree() {
    let cases: [(&[&str], [Option<Server>; 3], _); 9] = [
        (&NAMES, [up(2, 1), None, None], [false; 3]),
        (&NAMES[..1], [up(2, 1), None, None], [false; 3]),
        (&NAMES, [up(2, 1); 3], [false; 3]),
        (&NAMES, [up(2, 1), up(3, 2), None], [false; 3]),
        (&NAMES[1..], [up(2, 1), up(2, 2), None], [false; 3]),
        (&NAMES[2..], [up(2, 1), up(2, 2), None], [false; 3]),
        (&NAMES, [up(STANDALONE, 1), up(STANDALONE, 2), None], [false; 3]),
        (&NAMES, [up(2, 1), up(2, 2), up(1, 3)], [false, false, true]),
        (&NAMES, [up(2, 1), up(2, 2), up(UNKNOWN, 3)], [false, false, true]),
    ];
    for (given, servers, expected) in cases {
        assert_eq!(Threads::new(given).run(&servers, 60), expected, "{given:?} {servers:?}");
    }
}

#[test]
fn an_address_that_no_longer_answers_does_not_support_another_ensemble() {
    for drops_packets in [false, true] {
        let mut threads = Threads::new(&NAMES);
        assert_eq!(threads.run(&[up(2, 1), up(2, 2), None], 5), [false; 3]);

        threads.drops_packets = drops_packets;
        assert_eq!(threads.run(&[up(2, 1), None, None], 60), [false; 3]);
    }
}
