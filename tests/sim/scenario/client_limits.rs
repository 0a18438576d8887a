//! Clients reach the limits on watches, sessions, ephemerals and the memory of connections. Other clients continue.

use support::client::{Handshake, Received};
use support::wire::{Writer, code, multi, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::{Seed, for_seeds};
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const EPHEMERAL: i32 = 1;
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

fn read(path: &str, watch: bool) -> Vec<u8> {
    Writer::new().string(path).byte(watch.into()).done()
}

/// Creates a znode whose children's names have about `kib` KiB.
fn create_list(session: &mut Session, path: &str, name_len: usize, kib: usize) {
    session.create(path, b"", 0).expect("it is new");
    let prefix = format!("{path}/{}", "n".repeat(name_len - 10));
    for _ in 0..kib / 8 {
        assert!(session.create_many(&prefix, b"", (8 << 10) / name_len));
    }
}

/// Regression: watches counted towards no limit, so one session could exhaust the memory.
#[test]
fn a_connection_that_leaks_watches_is_named_and_then_closed() {
    for_seeds(3, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.watchMemoryMb=1"]);
        let mut modest = ensemble.session(leader);
        let mut leaking = ensemble.session(leader);
        assert_eq!(modest.exists("/later", true), Err(code::NO_NODE));
        let name = "w".repeat(500);
        let is_answered = |number: &usize| {
            leaking
                .try_call(opcode::EXISTS, &read(&format!("/{name}{number}"), true))
                .is_ok()
        };
        let watches = (0..4000).take_while(is_answered).count();
        assert!((1000..2100).contains(&watches), "{watches} watches were set");
        ensemble.assert_logged(leader, "the watches are near their memory limit");
        ensemble.assert_logged(leader, &format!("session=0x{:x}", leaking.id()));
        ensemble.run_for(SECOND);
        assert_eq!(ensemble.metric(leader, "zk_watch_count"), 1);
        assert!(ensemble.metric(leader, "zk_watch_memory_bytes") < 1000);

        let mut resumed = ensemble
            .handshake(leader, &leaking.resume_handshake())
            .expect("the session is alive");
        resumed.create("/later", b"", 0).expect("it is new");
        modest.sync();
        assert_eq!(modest.events.len(), 1);
    });
}

#[test]
fn an_address_that_leaks_sessions_gets_no_more_until_they_expire() {
    const LIMIT: usize = 400;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.maxSessions=400"]);
        let mut modest = ensemble.session(leader);
        let handshake = Handshake {
            timeout_ms: 20_000,
            ..Handshake::default()
        };
        let opened = (0..2 * LIMIT)
            .take_while(|_| ensemble.handshake(leader, &handshake).is_ok())
            .count();
        assert!(
            (LIMIT - 1..=LIMIT * 11 / 10).contains(&opened),
            "{opened} sessions were opened"
        );
        assert_eq!(ensemble.metric(leader, "zk_writes_refused"), SESSION_LIMIT);
        ensemble.assert_logged(leader, "stop the client that leaks sessions");
        modest = ensemble
            .handshake(leader, &modest.resume_handshake())
            .expect("an old session can reconnect");
        modest.set("/", b"", -1).expect("it serves");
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
        let mut create = |number| leaking.create(&format!("/e{number}"), b"", EPHEMERAL).map(drop);
        assert_eq!((0..5).try_for_each(&mut create), Ok(()));
        assert_eq!(create(5), Err(code::QUOTA_EXCEEDED));
        ensemble
            .session(leader)
            .create("/other", b"", EPHEMERAL)
            .expect("the limit is per session");
        leaking.delete("/e0", -1).expect("it exists");
        leaking.create("/e5", b"", EPHEMERAL).expect("there is room again");
        ensemble.run_for(3 * SECOND);
        ensemble.assert_logged(leader, "ringkeeper.maxEphemeralsPerSession");
    });
}

/// Regression: the server closed the connection, and the client could only report that.
#[test]
fn a_list_that_exceeds_the_memory_of_connections_fails_with_its_cause() {
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.connectionMemoryMb=1"]);
        let mut session = ensemble.session(leader);
        create_list(&mut session, "/wide", 1000, 1500);
        assert_eq!(session.children("/wide", false), Err(code::MARSHALLING_ERROR));
        ensemble.assert_logged(leader, "its reply is too long");
        assert_eq!(session.children("/", false).map(|names| names.len()), Ok(2));
    });
}

#[test]
fn a_connection_that_holds_the_memory_of_connections_is_closed() {
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.connectionMemoryMb=1"]);
        let mut modest = ensemble.session(leader);
        let mut greedy = ensemble.session(leader);
        create_list(&mut modest, "/wide", 1000, 100);
        let before = ensemble.status();
        let set = Writer::new().string("/").buffer(None).int(-1).done();
        // The second write makes all replies due at once.
        let stall = ensemble.pause((leader + 1) % 3);
        let other_stall = ensemble.pause((leader + 2) % 3);
        greedy.send(opcode::SET_DATA, &set);
        for _ in 0..40 {
            _ = greedy.send(opcode::GET_CHILDREN, &read("/wide", false));
        }
        greedy.send(opcode::SET_DATA, &set);
        ensemble.run_for(20 * MILLI);
        ensemble.lift(stall);
        ensemble.lift(other_stall);
        assert_eq!(
            (0..42).try_for_each(|_| greedy.receive_reply().map(drop)),
            Err(Received::Closed)
        );
        assert_eq!(ensemble.metric(leader, "zk_connections_let_go"), 1);
        assert_eq!(modest.children("/wide", false).map(|names| names.len()), Ok(96));
        assert_eq!(ensemble.status(), before);
    });
}

/// Regression: when the tree kept too many earlier states, all long replies were completed in one turn, and the leader lost
/// its term. The check `long turn` reports that.
#[test]
fn many_long_reads_stay_sliced_while_their_data_is_overwritten() {
    const READERS: usize = 24;
    const VALUES: usize = 40;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, &["ringkeeper.connectionMemoryMb=8"]);
        let mut writer = ensemble.session(leader);
        create_list(&mut writer, "/wide", 11, 16);
        let paths: Vec<String> = (0..VALUES).map(|number| format!("/v{number}")).collect();
        for path in paths.iter() {
            _ = writer.create(path, &vec![1; 60_000], 0).expect("it is new");
        }
        let mut readers: Vec<Session> = (0..READERS).map(|_| ensemble.session(leader)).collect();
        let before = ensemble.status();
        for (number, reader) in readers.iter_mut().enumerate() {
            let lists = vec![(opcode::GET_CHILDREN, read("/wide", false)); 10];
            let values = paths[number..]
                .iter()
                .take(2)
                .map(|path| (opcode::GET_DATA, read(path, false)));
            reader.send(opcode::MULTI_READ, &multi(lists.into_iter().chain(values)));
        }
        for path in &paths {
            writer.send(
                opcode::SET_DATA,
                &Writer::new().string(path).buffer(Some(&vec![2; 60_000])).int(-1).done(),
            );
        }
        assert!((0..VALUES).all(|_| writer.receive_reply().is_ok_and(|reply| reply.err == code::OK)));
        let errors: Vec<i32> = readers
            .iter_mut()
            .map(|reader| reader.receive_reply().expect("it stays open").err)
            .collect();
        assert!(
            errors
                .iter()
                .all(|err| [code::OK, code::MARSHALLING_ERROR].contains(err)),
            "{errors:?}"
        );
        assert!(errors.contains(&code::OK));
        assert_eq!(ensemble.status(), before);
    });
}
