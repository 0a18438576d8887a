//! Clients reach the limits on watches, sessions, ephemerals and the memory of connections. Other clients continue.

use proto::record::{ANY_VERSION, NO_WATCH};
use support::client::Handshake;
use support::wire::{code, multi, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::{self, EPHEMERAL, PERSISTENT, WATCH};
use super::{Seed, for_seeds};
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

/// The length of names that fill a list quickly.
const LONG_NAME_LEN: usize = 1000;
/// The length of names with only one character before the sequence number.
const SHORT_NAME_LEN: usize = 11;
/// The value of `zk_writes_refused` at `ringkeeper.maxSessions`.
const SESSION_LIMIT: i64 = 7;

fn start(seed: Seed, lines: &[&str]) -> (SimEnsemble, NodeId) {
    let settings = Settings {
        request_len_max: Some(64 << 10),
        ..Settings::with(lines)
    };
    let ensemble = SimEnsemble::start(seed.with_log(), 3, settings);
    let leader = ensemble.wait_for_agreement();
    (ensemble, leader)
}

/// Creates a znode whose children's names have about `kib` KiB.
fn create_list(session: &mut Session, path: &str, name_len: usize, kib: usize) {
    const BATCH_KIB: usize = 8;
    const SEQUENCE_DIGITS: usize = 10;

    session.create(path, b"", PERSISTENT).expect("it is new");
    let prefix = format!("{path}/{}", "n".repeat(name_len - SEQUENCE_DIGITS));
    let names_per_batch = (BATCH_KIB << 10) / name_len;
    for _ in 0..kib / BATCH_KIB {
        assert!(session.create_many(&prefix, b"", names_per_batch));
    }
}

/// Regression: watches counted towards no limit, so one session could exhaust the memory.
#[test]
fn a_connection_that_leaks_watches_is_named_and_then_closed() {
    for_seeds(3, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.watchMemoryMb=1"]);
        let mut bystander = ensemble.session(leader);
        let mut leaking = ensemble.session(leader);
        assert_eq!(bystander.exists("/later", WATCH), Err(code::NO_NODE));

        let name = "w".repeat(500);
        let mut watches = 0;
        while watches < 4000 {
            let exists = request::read(&format!("/{name}{watches}"), WATCH);
            if leaking.try_call(opcode::EXISTS, &exists).is_err() {
                break;
            }
            watches += 1;
        }
        // Each path has at least 500 bytes, so the limit of 1 MiB holds at most 2100 of them.
        assert!((1000..2100).contains(&watches), "{watches} watches were set");
        ensemble.assert_logged(leader, "the watches are near their memory limit");
        ensemble.assert_logged(leader, &format!("session=0x{:x}", leaking.id()));

        ensemble.run_for(SECOND);
        assert_eq!(ensemble.metric(leader, "zk_watch_count"), 1);
        // Only the bystander's short watch remains.
        assert!(ensemble.metric(leader, "zk_watch_memory_bytes") < 1000);

        let mut resumed = ensemble
            .handshake(leader, &leaking.resume_handshake())
            .expect("the session is alive");
        resumed.create("/later", b"", PERSISTENT).expect("it is new");
        bystander.sync();
        assert_eq!(bystander.events.len(), 1);
    });
}

#[test]
fn an_address_that_leaks_sessions_gets_no_more_until_they_expire() {
    const LIMIT: usize = 400;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.maxSessions=400"]);
        let mut bystander = ensemble.session(leader);
        let handshake = Handshake {
            timeout_ms: 20_000,
            ..Handshake::default()
        };

        let mut opened = 0;
        while opened < 2 * LIMIT {
            if ensemble.handshake(leader, &handshake).is_err() {
                break;
            }
            opened += 1;
        }
        // The bystander has one of the sessions, and the server may exceed the limit by a tenth.
        let expected = LIMIT - 1..=LIMIT * 11 / 10;
        assert!(expected.contains(&opened), "{opened} sessions were opened");
        assert_eq!(ensemble.metric(leader, "zk_writes_refused"), SESSION_LIMIT);
        ensemble.assert_logged(leader, "stop the client that leaks sessions");

        bystander = ensemble
            .handshake(leader, &bystander.resume_handshake())
            .expect("an old session can reconnect");
        bystander.set("/", b"", ANY_VERSION).expect("it serves");

        // The leaked sessions expire within a tick after their timeout.
        ensemble.run_for(23 * SECOND);
        assert_eq!(ensemble.metric(leader, "zk_writes_refused"), 0);
        ensemble.session(leader).close();
    });
}

#[test]
fn a_session_has_a_limited_number_of_ephemerals() {
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.maxEphemeralsPerSession=5"]);
        let mut leaking = ensemble.session((leader + 1) % 3);

        for number in 0..5 {
            leaking
                .create(&format!("/e{number}"), b"", EPHEMERAL)
                .expect("there is room");
        }
        assert_eq!(leaking.create("/e5", b"", EPHEMERAL), Err(code::QUOTA_EXCEEDED));
        ensemble
            .session(leader)
            .create("/other", b"", EPHEMERAL)
            .expect("the limit is per session");

        leaking.delete("/e0", ANY_VERSION).expect("it exists");
        leaking.create("/e5", b"", EPHEMERAL).expect("there is room again");
        ensemble.run_for(3 * SECOND);
        ensemble.assert_logged(leader, "ringkeeper.maxEphemeralsPerSession");
    });
}

/// Regression: the leader counted only applied writes, so all of these creates succeeded.
#[test]
fn pipelined_creates_stop_at_a_hard_quota() {
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["enforceQuota=true"]);
        let mut session = ensemble.session((leader + 1) % 3);
        for (path, data) in [
            ("/q", ""),
            ("/zookeeper/quota/q", ""),
            ("/zookeeper/quota/q/zookeeper_limits", "countHardLimit=4"),
            ("/zookeeper/quota/q/zookeeper_stats", "count=0,bytes=0"),
        ] {
            session.create(path, data.as_bytes(), PERSISTENT).expect("it is new");
        }

        for number in 0..10 {
            let create = request::create(&format!("/q/{number}"), None, PERSISTENT);
            session.send(opcode::CREATE, &create);
        }
        for number in 0..10 {
            // The quota also counts `/q`.
            let expected = if number < 3 { code::OK } else { code::QUOTA_EXCEEDED };
            assert_eq!(session.receive_reply().expect("it stays open").err, expected);
        }
    });
}

/// Regression: the server closed the connection instead of returning an error, so the client could not report the
/// cause.
#[test]
fn a_list_that_exceeds_the_memory_of_connections_fails_with_its_cause() {
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.connectionMemoryMb=1"]);
        let mut session = ensemble.session(leader);
        let list_kib = 1500;
        create_list(&mut session, "/wide", LONG_NAME_LEN, list_kib);

        assert_eq!(session.children("/wide", NO_WATCH), Err(code::MARSHALLING_ERROR));
        ensemble.assert_logged(leader, "its reply is too long");
        let root_children = session.children("/", NO_WATCH).expect("the connection stays open");
        assert_eq!(root_children.len(), 2, "the root has /wide and /zookeeper");
    });
}

/// Regression: the replies were all built when the second write was applied, and the connection was closed.
#[test]
fn reads_between_two_writes_may_exceed_the_memory_of_connections() {
    // Together, the replies need four times the memory of all connections.
    const LISTS: usize = 40;
    const LIST_KIB: usize = 100;
    const WRITES: usize = 2;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.connectionMemoryMb=1"]);
        let mut bystander = ensemble.session(leader);
        let mut greedy = ensemble.session(leader);
        create_list(&mut bystander, "/wide", LONG_NAME_LEN, LIST_KIB);
        let before = ensemble.status();

        // While the followers are paused, the first write cannot commit, and the reads queue up after it. All reads
        // must be executed before the second write applies.
        let set = request::set_data("/", None);
        let followers = ensemble.all_but(&[leader]);
        let pauses: Vec<_> = followers.into_iter().map(|node| ensemble.pause(node)).collect();
        greedy.send(opcode::SET_DATA, &set);
        for _ in 0..LISTS {
            greedy.send(opcode::GET_CHILDREN, &request::read("/wide", NO_WATCH));
        }
        greedy.send(opcode::SET_DATA, &set);
        ensemble.run_for(20 * MILLI);
        ensemble.lift_all(pauses);

        for _ in 0..LISTS + WRITES {
            assert_eq!(greedy.receive_reply().expect("it stays open").err, code::OK);
        }
        assert_eq!(ensemble.metric(leader, "zk_connections_let_go"), 0);

        // The other client and the ensemble are unaffected.
        let names = bystander.children("/wide", NO_WATCH).expect("it still serves the list");
        assert_eq!(names.len(), 96, "100 KiB are 12 batches of 8 names");
        assert_eq!(ensemble.status(), before);
    });
}

/// Regression: when the tree kept too many earlier states, all long replies were completed in one turn, and the leader
/// lost its term. The check `long turn` reports that.
#[test]
fn many_long_reads_stay_sliced_while_their_data_is_overwritten() {
    const READERS: usize = 24;
    const VALUES: usize = 40;
    const VALUE_LEN: usize = 60_000;
    const LIST_KIB: usize = 16;
    const LISTS_PER_READER: usize = 10;
    const VALUES_PER_READER: usize = 2;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.connectionMemoryMb=8"]);
        let mut writer = ensemble.session(leader);
        create_list(&mut writer, "/wide", SHORT_NAME_LEN, LIST_KIB);
        let paths: Vec<String> = (0..VALUES).map(|number| format!("/v{number}")).collect();
        for path in &paths {
            writer.create(path, &vec![1; VALUE_LEN], PERSISTENT).expect("it is new");
        }
        let mut readers: Vec<Session> = (0..READERS).map(|_| ensemble.session(leader)).collect();
        let before = ensemble.status();

        // The lists make each multiRead take many turns, during which the writer replaces the values.
        for (number, reader) in readers.iter_mut().enumerate() {
            let mut reads = vec![(opcode::GET_CHILDREN, request::read("/wide", NO_WATCH)); LISTS_PER_READER];
            for path in &paths[number..number + VALUES_PER_READER] {
                reads.push((opcode::GET_DATA, request::read(path, NO_WATCH)));
            }
            reader.send(opcode::MULTI_READ, &multi(reads));
        }
        let new_value = vec![2; VALUE_LEN];
        for path in &paths {
            writer.send(opcode::SET_DATA, &request::set_data(path, Some(&new_value)));
        }

        for _ in 0..VALUES {
            assert_eq!(writer.receive_reply().expect("it stays open").err, code::OK);
        }

        for reader in &mut readers {
            assert_eq!(reader.receive_reply().expect("it stays open").err, code::OK);
        }
        assert_eq!(ensemble.status(), before);
    });
}
