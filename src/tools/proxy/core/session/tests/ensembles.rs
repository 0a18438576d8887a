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
        assert_eq!(usable(&pool), expected, "the fallback names the ensemble {id}");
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

/// The state of a member's health check when the member answers a client's handshake.
#[derive(Clone, Copy, PartialEq)]
enum HealthCheck {
    Passing,
    Failing,
}

/// Returns the response with which a member of the ensemble `id` refuses a handshake.
fn refused_by(id: i64) -> Vec<u8> {
    let refusal = ConnectResponse::refused(Some(false));
    let with_welcome = RINGKEEPER.unwrap().append_to(refusal);
    ProxyEnsemble { id }.append_to(with_welcome)
}

/// Returns a pool that has chosen the ensemble [`A`], and has no pending actions.
fn pool_of_ensemble_a(now: Millis) -> Pool {
    let mut pool = new_pool(&EnsembleChoice::default());
    answer(&mut pool, &[Some(A); 3], now);
    discard_actions(&mut pool);
    pool
}

/// Drops the pool's pending health checks. A [`Fixture`] would answer them without naming an ensemble.
fn discard_actions(pool: &mut Pool) {
    while pool.next_action().is_some() {}
}

/// Returns a fixture of the ensemble [`A`] whose client has asked to resume its session, and waits for the answer.
fn fixture_awaiting_handshake() -> Fixture {
    let mut fixture = Fixture::new(RINGKEEPER);
    fixture.pool = pool_of_ensemble_a(fixture.now);
    fixture.replace_session();

    let handshake = ConnectRequest {
        protocol_version: 0,
        last_zxid_seen: 0,
        timeout_ms: TIMEOUT_MS,
        session_id: SESSION_ID,
        password: None,
        read_only: None,
    };
    fixture.send(&encode(&handshake));
    fixture
}

/// The existing health connections still reach the chosen ensemble, but a new connection to the same name reaches
/// another ensemble.
#[test]
fn a_client_receives_no_answer_of_another_ensemble() {
    // The proxy distrusts a refusal that names no ensemble only if the member's health check is failing.
    let anonymous_refusal = encode(&ConnectResponse::refused(Some(false)));
    let cases = [
        ("granted by another ensemble", granted_by(B), HealthCheck::Passing),
        ("refused by another ensemble", refused_by(B), HealthCheck::Passing),
        ("refused without an ensemble", anonymous_refusal, HealthCheck::Failing),
    ];

    for (case, response, health_check) in cases {
        let mut fixture = fixture_awaiting_handshake();
        let first = fixture.member().unwrap();
        if health_check == HealthCheck::Failing {
            fixture.pool.on_check_closed(&first, fixture.now);
        }

        fixture.receive(&response);

        assert!(
            fixture.links.to_client.is_empty(),
            "{case}: the client got the response"
        );
        let tries_another_member = fixture.member().is_some_and(|next| next != first);
        assert!(tries_another_member, "{case}: the session did not try another member");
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

/// What happens to a health connection to an address without a server.
#[derive(Clone, Copy, Debug, PartialEq)]
enum VacantAddress {
    RefusesConnections,
    DropsPackets,
}

/// The pools of a proxy that has chosen the ensemble [`A`].
struct Threads {
    pools: [Pool; 2],
    now: Millis,
    /// How often a pool has asked for [`Action::ForgetConfig`].
    forgotten_configs: usize,
    vacant_address: VacantAddress,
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
            vacant_address: VacantAddress::RefusesConnections,
        };
        let original = [up(A, 1), up(A, 2), up(A, 3)];
        assert_eq!(
            threads.run_seconds(&original, 1),
            ALL_USABLE,
            "setup with {configured:?}"
        );
        threads
    }

    /// Lets the addresses lead to `servers` for `seconds`, and returns which addresses are usable afterwards.
    ///
    /// All health connections break first, unless vacant addresses drop packets.
    fn run_seconds(&mut self, servers: &[Option<Server>; 3], seconds: i64) -> [bool; 3] {
        if self.vacant_address == VacantAddress::RefusesConnections {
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
        assert_eq!(
            usable(&self.pools[0]),
            usable(&self.pools[1]),
            "the pools disagree about {servers:?}"
        );
        usable(&self.pools[0])
    }

    fn reload(&mut self) {
        for pool in &mut self.pools {
            pool.on_reload(self.now);
        }
    }

    /// Runs one tick of the pool at `index`, and lets `servers` answer its health checks.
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
                (None, _) if self.vacant_address == VacantAddress::RefusesConnections => {
                    pool.on_check_closed(&name, now);
                }
                (Some(server), HANDSHAKE_XID) => pool.on_check_frame(&name, &granted_by_server(server), now),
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
        let case = format!("--server has {configured:?}");

        // The proxy follows after 10 s.
        let after_9_s = threads.run_seconds(&restored, 9);
        assert_eq!(after_9_s, NONE_USABLE, "{case}");

        let after_12_s = threads.run_seconds(&restored, 3);
        assert_eq!(after_12_s, FIRST_AND_SECOND, "{case}");
        assert_eq!(threads.forgotten_configs, threads.pools.len(), "{case}");

        // The proxy stays with the new ensemble when a server of the old one returns.
        let with_old_server = [up(B, 1), up(B, 2), up(A, 3)];
        assert_eq!(threads.run_seconds(&with_old_server, 30), FIRST_AND_SECOND, "{case}");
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
        let mut threads = Threads::new(configured);
        let after_a_minute = threads.run_seconds(&servers, 60);
        assert_eq!(after_a_minute, expected, "{configured:?} {servers:?}");
    }
}

#[test]
fn an_address_that_no_longer_answers_does_not_support_another_ensemble() {
    let two_servers = [up(B, 1), up(B, 2), None];
    let one_server = [up(B, 1), None, None];

    for vacant_address in [VacantAddress::RefusesConnections, VacantAddress::DropsPackets] {
        let mut threads = Threads::new(&NAMES);
        // The second server disappears before the 10 s after which the proxy would follow.
        assert_eq!(threads.run_seconds(&two_servers, 5), NONE_USABLE, "{vacant_address:?}");

        threads.vacant_address = vacant_address;
        assert_eq!(threads.run_seconds(&one_server, 60), NONE_USABLE, "{vacant_address:?}");
    }
}

/// Regression: after a recovery to a single member, only a restart of the proxy helped.
#[test]
fn a_reload_lets_the_proxy_follow_a_single_server_once_its_ensemble_has_been_absent_for_some_time() {
    let survivor = [up(B, 1), None, None];
    for (seconds_before, seconds_after) in [(60, 3), (1, 12)] {
        let mut threads = Threads::new(&NAMES);
        assert_eq!(threads.run_seconds(&survivor, seconds_before), NONE_USABLE);
        threads.reload();
        assert_eq!(threads.run_seconds(&survivor, seconds_after), ONLY_FIRST);
    }
}

#[test]
fn a_reload_changes_the_ensemble_only_to_the_one_candidate_of_that_time() {
    let single = [up(B, 1), None, None];
    let with_own_member = [up(B, 1), None, up(A, 3)];
    let two_candidates = [up(B, 1), up(C, 2), None];
    // Each case has the addresses in --server, and the servers before the reload, in the 20 s after it, and later.
    let cases: [(&[&str], [_; 3]); 5] = [
        (&NAMES, [with_own_member, single, single]),
        (&NAMES, [single, with_own_member, single]),
        (&NAMES, [[None; 3], [None; 3], single]),
        (&NAMES, [two_candidates; 3]),
        (&NAMES[1..], [single; 3]),
    ];
    for (configured, phases @ [before, after, later]) in cases {
        let mut threads = Threads::new(configured);
        threads.run_seconds(&before, 3);
        threads.reload();
        threads.run_seconds(&after, 20);
        assert_eq!(
            threads.run_seconds(&later, 20),
            NONE_USABLE,
            "{configured:?} {phases:?}"
        );
    }
}
