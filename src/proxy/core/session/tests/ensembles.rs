//! Which ensemble a pool chooses, and what a session does with the answers of another.

use proto::record::ProxyEnsemble;

use super::*;
use crate::core::EnsembleChoice;

const NAMES: [&str; 3] = ["a:1", "b:1", "c:1"];
/// The ids of three ensembles.
const A: i64 = 1;
const B: i64 = 2;
const C: i64 = 3;
const UNKNOWN: i64 = ProxyEnsemble::UNKNOWN.id;
const STANDALONE: i64 = ProxyEnsemble::STANDALONE.id;

/// Results of [`usable`]: which of [`NAMES`] would get sessions.
const NONE_USABLE: [bool; 3] = [false; 3];
const ALL_USABLE: [bool; 3] = [true; 3];
const ONLY_FIRST: [bool; 3] = [true, false, false];
const ONLY_THIRD: [bool; 3] = [false, false, true];
const FIRST_AND_SECOND: [bool; 3] = [true, true, false];
const SECOND_AND_THIRD: [bool; 3] = [false, true, true];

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

/// Answers the health checks of the first members in turn, each with its ensemble id. `None` is a member that is down.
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
    // Each case has the answers of the members, and which of them are usable afterwards.
    let cases: [(&[Option<i64>], _); 8] = [
        (&[Some(A)], NONE_USABLE),
        (&[Some(A), Some(A)], FIRST_AND_SECOND),
        (&[Some(A), Some(B), Some(B)], SECOND_AND_THIRD),
        (&[Some(A), None, None], ONLY_FIRST),
        (&[Some(A), Some(B), None], NONE_USABLE),
        (&[Some(A), Some(A), Some(UNKNOWN)], ALL_USABLE),
        (&[Some(A), Some(UNKNOWN), Some(UNKNOWN)], ALL_USABLE),
        (&[Some(STANDALONE), Some(A), Some(A)], SECOND_AND_THIRD),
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
    for (id, expected) in [(A, ALL_USABLE), (UNKNOWN, FIRST_AND_SECOND)] {
        let mut pool = new_pool(&EnsembleChoice::default());
        pool.mark_fallbacks(|name| name == NAMES[2]);
        answer(&mut pool, &[Some(A), Some(A), Some(id)], Millis::new(0));
        assert_eq!(usable(&pool), expected);
    }
}

#[test]
fn a_third_member_ends_a_tie() {
    let mut pool = new_pool(&EnsembleChoice::default());
    let later = Millis::new(1_000);
    answer(&mut pool, &[Some(A), Some(B), None], Millis::new(0));
    for now in [later, later.plus(1_000)] {
        pool.on_tick(now);
        answer(&mut pool, &[Some(A), Some(B), Some(B)], now);
    }
    assert_eq!(usable(&pool), SECOND_AND_THIRD);
}

#[test]
fn all_pools_use_the_first_choice() {
    let choice = EnsembleChoice::default();
    let mut first = new_pool(&choice);
    let mut second = new_pool(&choice);
    answer(&mut first, &[Some(A), Some(A)], Millis::new(0));
    answer(&mut second, &[Some(B), Some(B), Some(A)], Millis::new(0));
    assert_eq!(usable(&second), ONLY_THIRD);
}

/// The health connections still lead to the right members, but the names do not.
#[test]
fn a_client_receives_no_answer_of_another_ensemble() {
    let refused = ConnectResponse::refused(Some(false));
    let refused_by_other = ProxyEnsemble { id: B }.append_to(RINGKEEPER.unwrap().append_to(refused));
    // A refusal that names no ensemble is distrusted only if the member's health check is failing.
    let check_passes = true;
    let check_fails = false;
    for (frame, is_checked) in [
        (granted_by(B), check_passes),
        (refused_by_other, check_passes),
        (encode(&refused), check_fails),
    ] {
        let mut fixture = Fixture::new(RINGKEEPER);
        fixture.pool = new_pool(&EnsembleChoice::default());
        answer(&mut fixture.pool, &[Some(A); 3], fixture.now);
        while fixture.pool.next_action().is_some() {}
        fixture.replace_session();
        fixture.send(&encode(&ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 0,
            timeout_ms: TIMEOUT_MS,
            session_id: SESSION_ID,
            password: None,
            read_only: None,
        }));

        let first = fixture.member().unwrap();
        if !is_checked {
            fixture.pool.on_check_closed(&first, fixture.now);
        }
        fixture.receive(&frame);

        assert!(fixture.links.to_client.is_empty());
        assert!(fixture.member().is_some_and(|next| next != first));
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

/// The pools of a proxy that has chosen the ensemble [`A`].
struct Threads {
    pools: [Pool; 2],
    now: Millis,
    forgotten_configs: usize,
    /// Whether an address without a server is silent instead of refusing connections.
    drops_packets: bool,
}

impl Threads {
    fn new(configured: &[&str]) -> Threads {
        let choice = EnsembleChoice::default();
        let mut pools = [new_pool(&choice), new_pool(&choice)];
        for pool in &mut pools {
            pool.set_configured_addresses(configured.iter().map(|name| (*name).to_owned()).collect());
        }

        let mut threads = Threads {
            pools,
            now: Millis::new(0),
            forgotten_configs: 0,
            drops_packets: false,
        };
        assert_eq!(threads.run_seconds(&[up(A, 1), up(A, 2), up(A, 3)], 1), ALL_USABLE);
        threads
    }

    /// Breaks all health connections, and lets the addresses lead to `servers`. Returns which are usable afterwards.
    fn run_seconds(&mut self, servers: &[Option<Server>; 3], seconds: i64) -> [bool; 3] {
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
        // The top byte of a session id is the id of its server.
        session_id: (server.sid << 56) + SESSION_ID,
        ..ConnectResponse::refused(Some(false))
    };
    let response = RINGKEEPER.unwrap().append_to(response);
    ProxyEnsemble { id: server.ensemble }.append_to(response)
}

/// Regression: after a restore or a recovery, a proxy served no client until it was restarted.
#[test]
fn the_proxy_follows_most_of_its_addresses_once_its_ensemble_has_been_absent_for_some_time() {
    for configured in [&NAMES[..], &NAMES[..2], &NAMES[..1]] {
        let mut threads = Threads::new(configured);
        let restored = [up(B, 1), up(B, 2), None];

        // The proxy follows after 10 s.
        assert_eq!(threads.run_seconds(&restored, 9), NONE_USABLE);
        assert_eq!(threads.run_seconds(&restored, 3), FIRST_AND_SECOND);
        assert_eq!(threads.forgotten_configs, threads.pools.len());
        assert_eq!(
            threads.run_seconds(&[up(B, 1), up(B, 2), up(A, 3)], 30),
            FIRST_AND_SECOND
        );
    }
}

#[test]
fn the_proxy_stays_unless_its_ensemble_is_absent_and_several_servers_at_most_addresses_agree() {
    // Each case has the addresses in --server, the servers at all addresses, and which are usable after a minute.
    let cases: [(&[&str], [Option<Server>; 3], _); 9] = [
        (&NAMES, [up(B, 1), None, None], NONE_USABLE),
        (&NAMES[..1], [up(B, 1), None, None], NONE_USABLE),
        (&NAMES, [up(B, 1); 3], NONE_USABLE),
        (&NAMES, [up(B, 1), up(C, 2), None], NONE_USABLE),
        (&NAMES[1..], [up(B, 1), up(B, 2), None], NONE_USABLE),
        (&NAMES[2..], [up(B, 1), up(B, 2), None], NONE_USABLE),
        (&NAMES, [up(STANDALONE, 1), up(STANDALONE, 2), None], NONE_USABLE),
        (&NAMES, [up(B, 1), up(B, 2), up(A, 3)], ONLY_THIRD),
        (&NAMES, [up(B, 1), up(B, 2), up(UNKNOWN, 3)], ONLY_THIRD),
    ];
    for (configured, servers, expected) in cases {
        assert_eq!(
            Threads::new(configured).run_seconds(&servers, 60),
            expected,
            "{configured:?} {servers:?}"
        );
    }
}

#[test]
fn an_address_that_no_longer_answers_does_not_support_another_ensemble() {
    for drops_packets in [false, true] {
        let mut threads = Threads::new(&NAMES);
        assert_eq!(threads.run_seconds(&[up(B, 1), up(B, 2), None], 5), NONE_USABLE);

        threads.drops_packets = drops_packets;
        assert_eq!(threads.run_seconds(&[up(B, 1), None, None], 60), NONE_USABLE);
    }
}
