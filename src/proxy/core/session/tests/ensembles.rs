//! Which ensemble a pool chooses, and what a session does with the answers of another.

use proto::record::ProxyEnsemble;

use super::*;
use crate::core::EnsembleChoice;

const NAMES: [&str; 3] = ["a:1", "b:1", "c:1"];
const UNKNOWN: i64 = ProxyEnsemble::UNKNOWN.id;
const STANDALONE: i64 = ProxyEnsemble::STANDALONE.id;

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
                for it in [granted_by(*id), reply(SYNC_XID, 0)].iter() {
                    pool.on_check_frame(name, it, now);
                }
            }
            None => pool.on_check_closed(name, now),
        }
    }
}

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
            session_id: 7,
            password: None,
            read_only: None,
        }));
        let first = rig.member().unwrap();
        if !is_checked {
            rig.pool.on_check_closed(&first, rig.now);
        }
        rig.receive(&frame);
        assert!(rig.wires.to_client.is_empty() && rig.member().is_some_and(|next| next != first));
    }
}

/// What an address leads to: a server's ensemble and its own id, or nothing.
type Server = Option<(i64, i64)>;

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
        assert_eq!(threads.run(&[Some((1, 1)), Some((1, 2)), Some((1, 3))], 1), [true; 3]);
        threads
    }

    /// Breaks all health connections, and lets the addresses lead to `servers`. Returns which are usable afterwards.
    fn run(&mut self, servers: &[Server; 3], seconds: i64) -> [bool; 3] {
        for pool in &mut self.pools {
            for name in NAMES.into_iter().filter(|_| !self.drops_packets) {
                pool.on_check_closed(name, self.now);
            }
        }
        for _ in 0..10 * seconds {
            self.now = self.now.plus(100);
            for index in 0..self.pools.len() {
                self.tick(index, servers);
            }
        }
        assert_eq!(usable(&self.pools[0]), usable(&self.pools[1]));
        usable(&self.pools[0])
    }

    fn tick(&mut self, index: usize, servers: &[Server; 3]) {
        let pool = &mut self.pools[index];
        let now = self.now;
        pool.on_tick(now);
        while let Some(action) = pool.next_action() {
            self.forgotten_configs += usize::from(action == Action::ForgetConfig);
            let Action::Send(name, frame) = action else { continue };
            match (
                servers[NAMES.iter().position(|known| **known == *name).unwrap()],
                header(&frame).xid,
            ) {
                (None, _) if !self.drops_packets => pool.on_check_closed(&name, now),
                (Some((id, sid)), 0) => pool.on_check_frame(&name, &granted_by_server(id, sid), now),
                (Some(_), SYNC_XID) => pool.on_check_frame(&name, &reply(SYNC_XID, 0), now),
                _ => {}
            }
        }
    }
}

fn granted_by_server(id: i64, sid: i64) -> Vec<u8> {
    let response = ConnectResponse {
        timeout_ms: TIMEOUT_MS,
        session_id: (sid << 56) + 7,
        ..ConnectResponse::refused(Some(false))
    };
    ProxyEnsemble { id }.append_to(RINGKEEPER.unwrap().append_to(response))
}

/// Regression: after a restore or a recovery, a proxy served no client until it was restarted.
#[test]
fn the_proxy_follows_most_of_its_addresses_once_its_ensemble_has_been_absent_for_some_time() {
    for given in [&NAMES[..], &NAMES[..2], &NAMES[..1]] {
        let mut threads = Threads::new(given);
        let restored = [Some((2, 1)), Some((2, 2)), None];
        assert_eq!(threads.run(&restored, 9), [false; 3]);
        assert_eq!(threads.run(&restored, 3), [true, true, false]);
        assert_eq!(threads.forgotten_configs, threads.pools.len());
        assert_eq!(
            threads.run(&[Some((2, 1)), Some((2, 2)), Some((1, 3))], 30),
            [true, true, false]
        );
    }
}

#[test]
fn the_proxy_stays_unless_its_ensemble_is_absent_and_several_servers_at_most_addresses_agree() {
    let cases: [(&[&str], [Server; 3], _); 9] = [
        (&NAMES, [Some((2, 1)), None, None], [false; 3]),
        (&NAMES[..1], [Some((2, 1)), None, None], [false; 3]),
        (&NAMES, [Some((2, 1)); 3], [false; 3]),
        (&NAMES, [Some((2, 1)), Some((3, 2)), None], [false; 3]),
        (&NAMES[1..], [Some((2, 1)), Some((2, 2)), None], [false; 3]),
        (&NAMES[2..], [Some((2, 1)), Some((2, 2)), None], [false; 3]),
        (&NAMES, [Some((STANDALONE, 1)), Some((STANDALONE, 2)), None], [false; 3]),
        (&NAMES, [Some((2, 1)), Some((2, 2)), Some((1, 3))], [false, false, true]),
        (
            &NAMES,
            [Some((2, 1)), Some((2, 2)), Some((UNKNOWN, 3))],
            [false, false, true],
        ),
    ];
    for (given, servers, expected) in cases {
        assert_eq!(Threads::new(given).run(&servers, 60), expected, "{given:?} {servers:?}");
    }
}

#[test]
fn an_address_that_no_longer_answers_does_not_support_another_ensemble() {
    for drops_packets in [false, true] {
        let mut threads = Threads::new(&NAMES);
        assert_eq!(threads.run(&[Some((2, 1)), Some((2, 2)), None], 5), [false; 3]);
        threads.drops_packets = drops_packets;
        assert_eq!(threads.run(&[Some((2, 1)), None, None], 60), [false; 3]);
    }
}
