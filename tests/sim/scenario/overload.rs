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
    let settings = Settings { layout, request_len_max: Some(64 << 10), ..Settings::with(&["maxClientCnxns=0"]) };
    let ensemble = SimEnsemble::start(seed, 3, settings);
    let leader = ensemble.wait_for_agreement();
    (ensemble, leader)
}

fn assert_short_turns(ensemble: &SimEnsemble, node: NodeId, work_max: i64) {
    let work = ensemble.metric(node, "zk_max_turn_work");
    assert!((1024..=work_max).contains(&work), "the largest turn did {work} units of work");
}

fn create_ephemerals(session: &mut Session, count: usize) {
    let mut multi = Writer::new();
    for number in 0..count {
        let header = multi.int(opcode::CREATE).byte(0).int(-1);
        multi = header.string(&format!("/{:x}-{number}", session.id())).buffer(None).open_acl().int(EPHEMERAL);
    }
    session.call(opcode::MULTI, &multi.int(-1).byte(1).int(-1).done()).expect("the names are new");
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
            let handshake = Handshake { timeout_ms: 4000, ..Handshake::default() };
            create_ephemerals(&mut ensemble.session_with(leader, &handshake), EPHEMERALS);
        }
        assert_eq!(ensemble.metric(leader, "zk_ephemerals_count"), (SESSIONS * EPHEMERALS) as i64);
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
        let request =
            (0..WATCHES).fold(start, |all, number| all.string(&format!("/w{number}"))).int(0).int(0).int(0).done();
        sessions.iter_mut().for_each(|session| _ = session.send(opcode::SET_WATCHES2, &request));
        for session in &mut sessions {
            assert_eq!(session.receive_reply().expect("the connection stays open").err, 0);
        }
        assert_eq!(ensemble.metric(leader, "zk_watch_count"), (CLIENTS * WATCHES) as i64);
        assert!(ensemble.metric(leader, "zk_client_turn_pause_count") > 0, "the clients never paused for other work");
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
        let handshake = Handshake { timeout_ms: 4000, ..Handshake::default() };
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
