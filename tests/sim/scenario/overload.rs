//! An ensemble keeps its leader during large amounts of work, and its metrics show that no turn was long.

use support::client::Handshake;
use support::wire::{Writer, frame, length, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::{Seed, for_seeds};
use sim::ensemble::monitor::TURN_UNITS_MAX;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const EPHEMERAL: i32 = 1;

fn start(seed: Seed, layout: Option<&'static str>) -> (SimEnsemble, NodeId) {
    let settings = Settings {
        layout,
        request_len_max: Some(64 << 10),
        ..Settings::with(&["maxClientCnxns=0"])
    };
    let ensemble = SimEnsemble::start(seed, 3, settings);
    let leader = ensemble.wait_for_agreement();
    (ensemble, leader)
}

fn assert_short_turns(ensemble: &SimEnsemble, node: NodeId, work_max: i64) {
    let work = ensemble.metric(node, "zk_max_turn_work");
    assert!(
        (1024..=work_max).contains(&work),
        "the largest turn did {work} units of work"
    );
}

fn create_ephemerals(session: &mut Session, count: usize) {
    let mut multi = Writer::new();
    for number in 0..count {
        let header = multi.int(opcode::CREATE).byte(0).int(-1);
        multi = header
            .string(&format!("/{:x}-{number}", session.id()))
            .buffer(None)
            .open_acl()
            .int(EPHEMERAL);
    }
    session
        .call(opcode::MULTI, &multi.int(-1).byte(1).int(-1).done())
        .expect("the names are new");
}

/// The leader closed all expired sessions in one turn. Its followers left, the next leader renewed the timeouts, and the
/// same happened again.
#[test]
fn sessions_that_expire_together_are_closed_in_slices() {
    const SESSIONS: usize = 50;
    const EPHEMERALS: usize = 300;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, None);
        let before = ensemble.status();
        for _ in 0..SESSIONS {
            let handshake = Handshake {
                timeout_ms: 4000,
                ..Handshake::default()
            };
            create_ephemerals(&mut ensemble.session_with(leader, &handshake), EPHEMERALS);
        }
        assert_eq!(
            ensemble.metric(leader, "zk_ephemerals_count"),
            (SESSIONS * EPHEMERALS) as i64
        );
        ensemble.run_for(7 * SECOND);
        for node in ensemble.all() {
            assert_eq!(ensemble.metric(node, "zk_ephemerals_count"), 0);
            assert_short_turns(&ensemble, node, TURN_UNITS_MAX as i64);
        }
        assert_eq!(ensemble.status(), before);
    });
}

/// When a follower died, its clients restored their watches at the leader, which handled all of them before it sent its
/// next heartbeat.
#[test]
fn clients_that_restore_their_watches_together_take_turns_with_the_heartbeats() {
    const CLIENTS: usize = 30;
    const WATCHES: usize = 3000;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, Some("single"));
        let mut sessions: Vec<Session> = (0..CLIENTS).map(|_| ensemble.session(leader)).collect();
        let before = ensemble.status();
        let start = Writer::new().long(0).int(0).int(length(WATCHES));
        let request = (0..WATCHES)
            .fold(start, |all, number| all.string(&format!("/w{number}")))
            .int(0)
            .int(0)
            .int(0)
            .done();
        for session in sessions.iter_mut() {
            _ = session.send(opcode::SET_WATCHES2, &request);
        }
        for session in &mut sessions {
            assert_eq!(session.receive_reply().expect("the connection stays open").err, 0);
        }
        assert_eq!(ensemble.metric(leader, "zk_watch_count"), (CLIENTS * WATCHES) as i64);
        assert!(
            ensemble.metric(leader, "zk_client_turn_pause_count") > 0,
            "the clients never paused for other work"
        );
        drop(sessions);
        ensemble.run_for(500 * MILLI);
        assert_eq!(ensemble.metric(leader, "zk_watch_count"), 0);
        assert_short_turns(&ensemble, leader, WATCHES as i64 / 2);
        assert_eq!(ensemble.status(), before);
    });
}

/// Regression: only a complete request kept a session alive. A busy server needs several rounds to read a large one, and the
/// client's pings wait behind it.
#[test]
fn a_session_stays_alive_while_a_large_request_arrives_but_not_while_it_trickles() {
    const PART: usize = 16 << 10;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, None);
        let handshake = Handshake {
            timeout_ms: 4000,
            ..Handshake::default()
        };
        let [mut steady, mut trickling] = [(); 2].map(|()| ensemble.session_with(leader, &handshake));
        let header = Writer::new().int(1).int(opcode::SET_DATA);
        let request = frame(&header.string("/").buffer(Some(&[0; 3 * PART])).int(-1).done());
        for (part, few_bytes) in request.chunks(PART).zip(request.chunks(8)) {
            if ensemble.metric(leader, "zk_global_sessions") == 2 {
                trickling.connection().send(few_bytes);
            }
            steady.connection().send(part);
            ensemble.run_for(5 * SECOND / 2);
        }
        assert_eq!(steady.receive_reply().expect("the connection stays open").err, 0);
        assert_eq!(ensemble.metric(leader, "zk_global_sessions"), 1);
    });
}

/// These commands collected and formatted all their data in one turn.
#[test]
fn monitoring_lists_many_ephemerals_and_watches_in_slices() {
    const CLIENTS: usize = 25;
    const EACH: usize = 300;
    const TOTAL: usize = CLIENTS * EACH;
    for layout in ["single", "replica=0/link=1/log=2/serve=3-5"] {
        for_seeds(1, |seed| {
            let (ensemble, leader) = start(seed, Some(layout));
            let mut sessions: Vec<Session> = (0..CLIENTS).map(|_| ensemble.session(leader)).collect();
            let start = Writer::new().long(0).int(0).int(length(EACH));
            let request = (0..EACH)
                .fold(start, |all, number| all.string(&format!("/w{number}")))
                .int(0)
                .int(0)
                .int(0)
                .done();
            for session in &mut sessions {
                create_ephemerals(session, EACH);
                session
                    .call(opcode::SET_WATCHES2, &request)
                    .expect("the paths are valid");
            }
            ensemble.run_for(SECOND);
            let count = |node, command, parts: [&str; 2]| {
                let output = ensemble.ask(node, command);
                parts.map(|part| output.matches(part).count())
            };
            assert_eq!(count(leader, "wchc", ["0x", "\t/w"]), [CLIENTS, TOTAL]);
            assert_eq!(count(leader, "wchp", ["/w", "\t0x"]), [EACH, TOTAL]);
            assert_eq!(count(leader, "dump", ["\t0x", "\t/"]), [CLIENTS, TOTAL]);
            assert_eq!(count((leader + 1) % 3, "dump", ["ms\n", "\t/"]), [CLIENTS, TOTAL]);
            let totals = format!("{CLIENTS} connections watching {EACH} paths\nTotal watches:{TOTAL}\n");
            assert_eq!(ensemble.ask(leader, "wchs"), totals);
            assert_short_turns(&ensemble, leader, TURN_UNITS_MAX as i64);
        });
    }
}

/// After the timeout of its status query, `cons` returned an empty list that looked valid.
#[test]
fn a_list_that_lacks_a_stalled_threads_data_is_marked_as_incomplete() {
    for_seeds(2, |seed| {
        let settings = Settings {
            layout: Some("replica+link+log=0/serve=1"),
            ..Settings::default()
        };
        let server = SimEnsemble::start(seed, 1, settings);
        let _session = server.session(0);
        let stall = server.stall(0, "replica");
        assert!(server.ask(0, "cons").contains("This output is incomplete"));
        server.lift(stall);
        let output = server.ask(0, "cons");
        assert!(output.contains("sid=0x") && output.ends_with(")\n\n"), "{output}");
    });
}

/// At `globalOutstandingLimit`, a connection that had just been answered took the free places again.
#[test]
fn clients_that_pipeline_beyond_the_limit_advance_together() {
    const CLIENTS: usize = 8;
    const WRITES: usize = 200;
    for_seeds(4, |seed| {
        let settings = Settings {
            layout: Some("single"),
            ..Settings::with(&["globalOutstandingLimit=20"])
        };
        let ensemble = SimEnsemble::start(seed, 3, settings);
        let leader = ensemble.wait_for_agreement();
        let mut sessions: Vec<Session> = (0..CLIENTS).map(|_| ensemble.session(leader)).collect();
        let set = Writer::new().string("/").buffer(None).int(-1).done();
        for at in 0..CLIENTS * WRITES {
            _ = sessions[at % CLIENTS].send(opcode::SET_DATA, &set);
        }
        let zxids = |session: &mut Session| Vec::from_iter((0..WRITES).map(|_| session.receive_reply().unwrap().zxid));
        let zxids: Vec<_> = sessions.iter_mut().map(zxids).collect();
        let first_end = zxids.iter().map(|own| own[WRITES - 1]).min().unwrap();
        let done: Vec<_> = zxids
            .iter()
            .map(|own| own.partition_point(|zxid| *zxid <= first_end))
            .collect();
        // The queue gives equal turns, not equal shares: a turn takes the places that are free, from 1 to 26.
        assert!(
            done.iter().all(|count| *count >= WRITES / 4),
            "when the first client was done: {done:?}"
        );
        let waits = zxids
            .iter()
            .flat_map(|own| own.windows(2).map(|pair| pair[1] - pair[0]));
        let longest = waits.max().unwrap();
        let round = 26 * CLIENTS as i64;
        assert!(longest <= 2 * round, "a client waited for {longest} writes of others");
    });
}

/// The auth packet is pipelined between two writes, so the events wait for the first and must precede the second.
#[test]
fn withheld_events_are_sent_in_slices_when_the_client_authenticates() {
    const BATCHES: usize = 10;
    const ZNODES: usize = 400;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, None);
        let log_in = Writer::new().int(0).string("digest").string("owner:secret").done();
        let mut owner = ensemble.session(leader);
        let mut session = ensemble.session(leader);
        owner.call(opcode::AUTH, &log_in).expect("any digest is accepted");
        for batch in 0..BATCHES {
            let mut multi = Writer::new();
            let mut paths = Writer::new().int(length(ZNODES));
            for path in (0..ZNODES).map(|number| format!("/{batch}-{number}")) {
                let create = multi.int(opcode::CREATE).byte(0).int(-1).string(&path).buffer(None);
                multi = create.int(1).int(31).string("auth").string("").int(0);
                paths = paths.string(&path);
            }
            owner
                .call(opcode::MULTI, &multi.int(-1).byte(1).int(-1).done())
                .expect("they are new");
            let paths = paths.done();
            let request = Writer::new().long(0).raw(&paths).raw(&paths).raw(&paths).done();
            session.sync();
            session
                .call(opcode::SET_WATCHES, &request)
                .expect("the paths are valid");
        }
        assert_eq!(session.events.len(), 0);

        let set = Writer::new().string("/").buffer(None).int(-1).done();
        for (op, body) in [
            (opcode::SET_DATA, &set),
            (opcode::AUTH, &log_in),
            (opcode::SET_DATA, &set),
        ] {
            session.send(op, body);
        }
        for events in [0, 0, 3 * BATCHES * ZNODES] {
            assert_eq!(session.receive_reply().map(|reply| reply.err), Ok(0));
            assert_eq!(session.events.len(), events);
        }
        assert_short_turns(&ensemble, leader, TURN_UNITS_MAX as i64);
    });
}
