//! An ensemble keeps its leader during large amounts of work, and its metrics show that no turn was long.

use support::wire::{Writer, code, frame, multi, opcode};

use super::ensemble::{SHORT_TIMEOUT_MS, Session, Settings, SimEnsemble};
use super::request::{self, EPHEMERAL, PERSISTENT};
use super::{Seed, for_seeds};
use sim::ensemble::monitor::TURN_UNITS_MAX;
use sim::model::acl;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

/// The lowest value of `zk_max_turn_work` that a test must reach. With less, the test has not caused enough work to
/// prove anything.
const LARGE_TURN_UNITS_MIN: i64 = 1024;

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
        (LARGE_TURN_UNITS_MIN..=work_max).contains(&work),
        "the largest turn did {work} units of work"
    );
}

fn create_ephemerals(session: &mut Session, count: usize) {
    let mut creates = Vec::new();
    for number in 0..count {
        let path = format!("/{:x}-{number}", session.id());
        creates.push((opcode::CREATE, request::create(&path, None, EPHEMERAL)));
    }
    session.call(opcode::MULTI, &multi(creates)).expect("the names are new");
}

/// Creates znodes that only the session's authenticated users may access.
fn create_private(session: &mut Session, paths: &[String]) {
    let entries = 1;
    let private_acl = Writer::new()
        .int(entries)
        .int(acl::ALL)
        .string("auth")
        .string("")
        .done();

    let mut creates = Vec::new();
    for path in paths {
        let create = Writer::new()
            .string(path)
            .buffer(None)
            .raw(&private_acl)
            .int(PERSISTENT);
        creates.push((opcode::CREATE, create.done()));
    }
    session.call(opcode::MULTI, &multi(creates)).expect("they are new");
}

/// Encodes a setWatches2 that watches this many missing znodes.
fn watch_missing(count: usize) -> Vec<u8> {
    let exist_watches: Vec<String> = (0..count).map(|number| format!("/w{number}")).collect();
    // The lists are those of data, exist, child, persistent and recursive watches.
    request::set_watches(&[&[], &exist_watches, &[], &[], &[]])
}

/// Receives this many replies, and returns their zxids.
fn receive_zxids(session: &mut Session, count: usize) -> Vec<i64> {
    let replies = (0..count).map(|_| session.receive_reply().expect("the connection stays open"));
    replies.map(|reply| reply.zxid).collect()
}

/// Regression: the leader closed all expired sessions in one turn, which took so long that its followers left. The next
/// leader renewed the timeouts, and the same happened again.
#[test]
fn sessions_that_expire_together_are_closed_in_slices() {
    const SESSIONS: usize = 50;
    const EPHEMERALS: usize = 300;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, None);
        let before = ensemble.status();

        for _ in 0..SESSIONS {
            let mut session = ensemble.session_with_timeout(leader, SHORT_TIMEOUT_MS);
            create_ephemerals(&mut session, EPHEMERALS);
        }
        let ephemerals = ensemble.metric(leader, "zk_ephemerals_count");
        assert_eq!(ephemerals, (SESSIONS * EPHEMERALS) as i64);

        // The sessions expire within their timeout of 4 s and a tick of 2 s.
        ensemble.run_for(7 * SECOND);
        for node in ensemble.all() {
            assert_eq!(ensemble.metric(node, "zk_ephemerals_count"), 0);
            assert_short_turns(&ensemble, node, TURN_UNITS_MAX as i64);
        }
        assert_eq!(ensemble.status(), before);
    });
}

/// Regression: when a follower died, its clients restored their watches at the leader. The leader handled all of those
/// requests before it sent its next heartbeat.
#[test]
fn clients_that_restore_their_watches_together_take_turns_with_the_heartbeats() {
    const CLIENTS: usize = 30;
    const WATCHES: usize = 3000;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, Some("single"));
        let mut sessions: Vec<Session> = (0..CLIENTS).map(|_| ensemble.session(leader)).collect();
        let before = ensemble.status();

        let set_watches = watch_missing(WATCHES);
        for session in &mut sessions {
            session.send(opcode::SET_WATCHES2, &set_watches);
        }
        for session in &mut sessions {
            let reply = session.receive_reply().expect("the connection stays open");
            assert_eq!(reply.err, code::OK);
        }
        assert_eq!(ensemble.metric(leader, "zk_watch_count"), (CLIENTS * WATCHES) as i64);
        let pauses = ensemble.metric(leader, "zk_client_turn_pause_count");
        assert!(pauses > 0, "the clients never paused for other work");

        drop(sessions);
        ensemble.run_for(500 * MILLI);
        assert_eq!(ensemble.metric(leader, "zk_watch_count"), 0);
        assert_short_turns(&ensemble, leader, WATCHES as i64 / 2);
        assert_eq!(ensemble.status(), before);
    });
}

/// Regression: only a complete request kept a session alive. A busy server needs several rounds to read a large
/// request, and the client's pings are queued after that request.
#[test]
fn a_session_stays_alive_while_a_large_request_arrives_but_not_while_it_trickles() {
    const PART_LEN: usize = 16 << 10;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, None);
        let mut steady = ensemble.session_with_timeout(leader, SHORT_TIMEOUT_MS);
        let mut trickling = ensemble.session_with_timeout(leader, SHORT_TIMEOUT_MS);
        let xid = 1;
        let body = request::set_data("/", Some(&[0; 3 * PART_LEN]));
        let large = frame(&Writer::new().int(xid).int(opcode::SET_DATA).raw(&body).done());

        // The request takes longer than the session timeout. One client sends a large part at a time, and the other
        // only a few bytes.
        for (part, few_bytes) in large.chunks(PART_LEN).zip(large.chunks(8)) {
            let are_both_alive = ensemble.metric(leader, "zk_global_sessions") == 2;
            if are_both_alive {
                trickling.connection().send(few_bytes);
            }
            steady.connection().send(part);
            ensemble.run_for(2500 * MILLI);
        }

        let reply = steady.receive_reply().expect("the connection stays open");
        assert_eq!(reply.err, code::OK);
        assert_eq!(ensemble.metric(leader, "zk_global_sessions"), 1);
    });
}

/// Regression: the four-letter commands collected and formatted all their data in one turn.
#[test]
fn monitoring_lists_many_ephemerals_and_watches_in_slices() {
    const CLIENTS: usize = 25;
    const PER_CLIENT: usize = 300;
    const TOTAL: usize = CLIENTS * PER_CLIENT;
    for layout in ["single", "replica=0/link=1/log=2/serve=3-5"] {
        for_seeds(1, |seed| {
            let (ensemble, leader) = start(seed, Some(layout));
            let mut sessions: Vec<Session> = (0..CLIENTS).map(|_| ensemble.session(leader)).collect();
            let set_watches = watch_missing(PER_CLIENT);
            for session in &mut sessions {
                create_ephemerals(session, PER_CLIENT);
                session
                    .call(opcode::SET_WATCHES2, &set_watches)
                    .expect("the paths are valid");
            }
            ensemble.run_for(SECOND);

            let by_session = ensemble.four_letter(leader, "wchc");
            assert_eq!(by_session.matches("0x").count(), CLIENTS);
            assert_eq!(by_session.matches("\t/w").count(), TOTAL);

            let by_path = ensemble.four_letter(leader, "wchp");
            assert_eq!(by_path.matches("/w").count(), PER_CLIENT);
            assert_eq!(by_path.matches("\t0x").count(), TOTAL);

            let leader_dump = ensemble.four_letter(leader, "dump");
            assert_eq!(leader_dump.matches("\t0x").count(), CLIENTS);
            assert_eq!(leader_dump.matches("\t/").count(), TOTAL);

            let follower_dump = ensemble.four_letter((leader + 1) % 3, "dump");
            assert_eq!(follower_dump.matches("ms\n").count(), CLIENTS);
            assert_eq!(follower_dump.matches("\t/").count(), TOTAL);

            let totals = format!("{CLIENTS} connections watching {PER_CLIENT} paths\nTotal watches:{TOTAL}\n");
            assert_eq!(ensemble.four_letter(leader, "wchs"), totals);
            assert_short_turns(&ensemble, leader, TURN_UNITS_MAX as i64);
        });
    }
}

/// Regression: when its status query timed out, `cons` returned an empty list that looked valid.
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
        assert!(server.four_letter(0, "cons").contains("This output is incomplete"));

        server.lift(stall);
        let output = server.four_letter(0, "cons");
        assert!(output.contains("sid=0x"), "{output}");
        assert!(output.ends_with(")\n\n"), "{output}");
    });
}

/// Regression: at `globalOutstandingLimit`, a connection that had just been answered took the free capacity again,
/// ahead of the connections that were waiting.
#[test]
fn clients_that_pipeline_beyond_the_limit_advance_together() {
    const CLIENTS: usize = 8;
    const WRITES: usize = 200;
    /// The most writes that a client gets in one turn. Waiting clients get equally many turns, but not equally many
    /// writes: each turn uses whatever capacity is free, from 1 write to this many.
    const TURN_WRITES_MAX: i64 = 26;
    for_seeds(4, |seed| {
        let settings = Settings {
            layout: Some("single"),
            ..Settings::with(&["globalOutstandingLimit=20"])
        };
        let ensemble = SimEnsemble::start(seed, 3, settings);
        let leader = ensemble.wait_for_agreement();
        let mut sessions: Vec<Session> = (0..CLIENTS).map(|_| ensemble.session(leader)).collect();

        let set = request::set_data("/", None);
        for _ in 0..WRITES {
            for session in &mut sessions {
                session.send(opcode::SET_DATA, &set);
            }
        }
        let zxids_by_client: Vec<_> = sessions
            .iter_mut()
            .map(|session| receive_zxids(session, WRITES))
            .collect();

        let first_finish_zxid = zxids_by_client.iter().map(|zxids| zxids[WRITES - 1]).min().unwrap();
        let round_writes_max = TURN_WRITES_MAX * CLIENTS as i64;
        for zxids in &zxids_by_client {
            let done = zxids.partition_point(|zxid| *zxid <= first_finish_zxid);
            assert!(done >= WRITES / 4, "only {done} writes when the first client was done");

            let longest_wait = zxids.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap();
            assert!(
                longest_wait <= 2 * round_writes_max,
                "a client waited for {longest_wait} writes of others"
            );
        }
    });
}

/// The auth packet is pipelined between two writes. The withheld events must therefore follow the reply to the first
/// write, and precede the reply to the second.
#[test]
fn withheld_events_are_sent_in_slices_when_the_client_authenticates() {
    const BATCHES: usize = 10;
    const ZNODES: usize = 400;
    for_seeds(2, |seed| {
        let (ensemble, leader) = start(seed, None);
        let auth_type = 0;
        let auth_packet = Writer::new()
            .int(auth_type)
            .string("digest")
            .string("owner:secret")
            .done();
        let mut owner = ensemble.session(leader);
        let mut session = ensemble.session(leader);
        owner.call(opcode::AUTH, &auth_packet).expect("any digest is accepted");

        for batch in 0..BATCHES {
            let paths: Vec<String> = (0..ZNODES).map(|number| format!("/{batch}-{number}")).collect();
            create_private(&mut owner, &paths);
            session.sync();
            // Each znode gets a data watch, an exist watch and a child watch.
            let set_watches = request::set_watches(&[&paths, &paths, &paths]);
            session
                .call(opcode::SET_WATCHES, &set_watches)
                .expect("the paths are valid");
        }
        assert_eq!(session.events.len(), 0);

        let set = request::set_data("/", None);
        session.send(opcode::SET_DATA, &set);
        session.send(opcode::AUTH, &auth_packet);
        session.send(opcode::SET_DATA, &set);

        // The replies are those to the first write, the auth packet and the second write.
        for events_before_reply in [0, 0, 3 * BATCHES * ZNODES] {
            let reply = session.receive_reply().expect("the connection stays open");
            assert_eq!(reply.err, code::OK);
            assert_eq!(session.events.len(), events_before_reply);
        }
        assert_short_turns(&ensemble, leader, TURN_UNITS_MAX as i64);
    });
}
