//! An older copy replaces the files of a member, whose vote then elects a leader that lacks acknowledged writes. The
//! member that has them keeps them, and raises an alarm. Ordinary failovers raise none.

use std::path::PathBuf;

use proto::record::{ANY_VERSION, NO_WATCH};
use storage::MemDisk;
use support::wire::opcode;

use super::ensemble::{INIT_LIMIT, Settings, SimEnsemble};
use super::request::{self, PERSISTENT};
use super::{SEEDS, Seed, for_seeds};
use sim::faults::Crash;
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

const WRITES: usize = 50;
const LOST_HISTORIES_MAX: i64 = 8;
const UNTIL_SESSIONS_EXPIRE: Micros = 3 * INIT_LIMIT;

fn start(seed: Seed) -> SimEnsemble {
    let ensemble = SimEnsemble::start(seed, 3, Settings::with(&["snapCount=100"]));
    ensemble.create(0, "/app", b"");
    ensemble
}

/// Lets `intact` and one other member acknowledge `count` writes, cuts their power at once, and puts an older copy back
/// on that other member. Returns when the members without the writes have a leader.
fn lose_writes(ensemble: &mut SimEnsemble, intact: NodeId, prefix: &str, count: usize) {
    let others = ensemble.all_but(&[intact]);
    let behind = others[0];
    let replaced = others[1];
    let mut session = ensemble.session(intact);
    ensemble.run_for(SECOND);
    let copy = ensemble.disk(replaced, MemDisk::crash);
    ensemble.allow_data_loss();
    ensemble.kill(&[behind]);
    ensemble.run_for(2 * SECOND);

    if session.try_call(opcode::EXISTS, &request::read("/", NO_WATCH)).is_err() {
        session = ensemble.session(intact);
    }
    for number in 0..count {
        let created = session.create(&format!("{prefix}-{number}"), b"", PERSISTENT);
        created.expect("a quorum serves");
    }
    let power_cut = ensemble.crash(intact, Crash::Power);
    ensemble.kill(&[intact, replaced]);
    ensemble.lift(power_cut);

    ensemble.replace_files(replaced, copy);
    ensemble.restart(&others);
}

/// Writes until `leader` can bring a member up to date only with a snapshot.
fn write_until_purged(ensemble: &SimEnsemble, leader: NodeId) {
    let mut session = ensemble.session(leader);
    let is_own = |path: &PathBuf| !sim::files::is_set_aside(path);
    let newest = ensemble.files(leader, "segment.").into_iter().rfind(is_own);
    let newest = newest.expect("it has a log");
    while ensemble.files(leader, "segment.").contains(&newest) {
        session.set("/", &[7; 1000], ANY_VERSION).expect("it serves");
        ensemble.run_for(5 * MILLI);
    }
}

/// Starts `node`, and returns the value of its alarm once it has joined.
fn rejoin(ensemble: &mut SimEnsemble, node: NodeId) -> i64 {
    ensemble.restart(&[node]);
    ensemble.run_for(SECOND);
    ensemble.metric(node, "zk_lost_histories")
}

/// Asserts that a directory whose name starts with `prefix` has the write of `path`.
#[track_caller]
fn assert_kept(ensemble: &SimEnsemble, node: NodeId, path: &str, prefix: &str) {
    let has_write = |segment: &PathBuf| {
        let bytes = ensemble.disk(node, |disk| disk.bytes(segment)).expect("it was listed");
        bytes.windows(path.len()).any(|window| window == path.as_bytes())
    };
    let segments = kept_segments(ensemble, node, prefix);
    assert!(segments.iter().any(has_write), "{path} is not in {segments:?}");
}

fn kept_segments(ensemble: &SimEnsemble, node: NodeId, prefix: &str) -> Vec<PathBuf> {
    let mut segments = ensemble.files(node, "segment.");
    segments.retain(|path| path.to_string_lossy().contains(&format!("/{prefix}")));
    segments
}

/// Regression: the member truncated the last copy of the writes.
#[test]
fn a_member_keeps_the_committed_writes_that_its_leader_would_truncate() {
    // If the member that is behind was the leader, the epoch of the lost writes is used again.
    for intact in 0..3 {
        for_seeds(SEEDS, |seed| {
            let mut ensemble = start(seed);
            lose_writes(&mut ensemble, intact, "/app/lost", WRITES);

            assert_eq!(rejoin(&mut ensemble, intact), 1);
            assert_kept(&ensemble, intact, "/app/lost-48", "lost-");
            let children = ensemble.session(intact).children("/app", NO_WATCH);
            assert_eq!(children, Ok(Vec::new()));

            ensemble.kill(&[intact]);
            assert_eq!(rejoin(&mut ensemble, intact), 1, "the alarm outlasts a restart");
        });
    }
}

#[test]
fn a_member_keeps_the_committed_writes_that_its_leaders_snapshot_lacks() {
    for intact in 0..3 {
        for_seeds(2, |seed| {
            let mut ensemble = start(seed);
            lose_writes(&mut ensemble, intact, "/app/lost", WRITES);
            write_until_purged(&ensemble, ensemble.wait_for_agreement());

            assert_eq!(rejoin(&mut ensemble, intact), 1);
            assert_kept(&ensemble, intact, "/app/lost-48", "lost-");
        });
    }
}

#[test]
fn lost_writes_survive_power_cuts_while_they_are_set_aside() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start(seed);
        lose_writes(&mut ensemble, 0, "/app/lost", WRITES);
        ensemble.spawn(&[0]);
        for delay_ms in 1..60 {
            ensemble.run_for(delay_ms * MILLI);
            let power_cut = ensemble.crash(0, Crash::Power);
            ensemble.lift(power_cut);
        }

        ensemble.kill(&[0]);
        assert_eq!(rejoin(&mut ensemble, 0), 1);
        assert_kept(&ensemble, 0, "/app/lost-48", "lost-");
    });
}

#[test]
fn a_last_write_whose_commit_was_not_recorded_is_kept_without_an_alarm() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start(seed);
        let [leader, ..] = ensemble.roles();
        lose_writes(&mut ensemble, leader, "/app/lost", 1);

        assert_eq!(rejoin(&mut ensemble, leader), 0);
        assert_kept(&ensemble, leader, "/app/lost-0", "truncated/");
    });
}

#[test]
fn each_loss_is_kept_until_the_limit_stops_the_member_from_joining() {
    for_seeds(1, |seed| {
        let mut ensemble = start(seed.with_log());
        for round in 1..=LOST_HISTORIES_MAX {
            lose_writes(&mut ensemble, 0, &format!("/app/round{round}"), 5);
            assert_eq!(rejoin(&mut ensemble, 0), round);
        }
        lose_writes(&mut ensemble, 0, "/app/last", 5);
        ensemble.spawn(&[0]);
        ensemble.run_for(INIT_LIMIT);
        assert!(!ensemble.status()[0].is_serving);
        ensemble.assert_logged(0, "move its lost-N directories elsewhere");
        let summary = ensemble.four_letter(0, "srvr");
        assert!(summary.contains("keeps 8 states with lost writes"), "{summary}");
        for round in 1..=LOST_HISTORIES_MAX {
            assert_kept(&ensemble, 0, &format!("/app/round{round}-3"), "lost-");
        }

        ensemble.disk(0, |disk| remove_dir(disk, "/data0/version-2/ringkeeper/lost-0"));
        ensemble.wait_until_serving(&[0]);
        ensemble.run_for(SECOND);
        assert_kept(&ensemble, 0, "/app/last-3", "lost-");
    });
}

fn remove_dir(disk: &MemDisk, dir: &str) {
    storage::mem::block_on(storage::remove_generation(disk, dir.as_ref())).expect("the disk works");
}

#[test]
fn a_deposed_leader_raises_no_alarm_for_proposals_that_were_never_committed() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start(seed);
        let [leader, one, other] = ensemble.roles();
        let mut session = ensemble.session(leader);
        let isolation = ensemble.isolate(leader);
        for number in 0..3 {
            let create = request::create(&format!("/app/proposed-{number}"), None, PERSISTENT);
            session.send(opcode::CREATE, &create);
            ensemble.run_for(20 * MILLI);
        }
        ensemble.run_for(3 * SECOND);
        ensemble.kill(&[leader]);
        ensemble.lift(isolation);
        ensemble.wait_for_leader_among(&[one, other]);

        assert_eq!(rejoin(&mut ensemble, leader), 0);
        assert_eq!(ensemble.status()[leader].snapshots_adopted, 0);
        assert_kept(&ensemble, leader, "/app/proposed-2", "truncated/");
    });
}

/// Lets `node` miss the start of an epoch and rejoin by a snapshot. Returns the value of its alarm.
fn rejoin_by_snapshot(ensemble: &mut SimEnsemble, node: NodeId) -> i64 {
    let before = ensemble.status()[node].snapshots_adopted;
    ensemble.kill(&ensemble.all());
    ensemble.restart(&ensemble.all_but(&[node]));
    write_until_purged(ensemble, ensemble.wait_for_agreement());
    let alarm = rejoin(ensemble, node);
    assert_eq!(ensemble.status()[node].snapshots_adopted, before + 1);
    alarm
}

#[test]
fn a_member_that_has_only_missed_an_epoch_keeps_nothing() {
    for idle in [SECOND, UNTIL_SESSIONS_EXPIRE] {
        for_seeds(2, |seed| {
            let mut ensemble = start(seed);
            ensemble.run_for(idle);
            assert_eq!(rejoin_by_snapshot(&mut ensemble, 0), 0);
            assert!(!ensemble.files(0, "").iter().any(|path| sim::files::is_set_aside(path)));
        });
    }
}

fn create_children(ensemble: &SimEnsemble, node: NodeId, prefix: &str, count: usize) {
    let mut session = ensemble.session(node);
    for number in 0..count {
        let created = session.create(&format!("/app/{prefix}-{number}"), b"", PERSISTENT);
        created.expect("a quorum serves");
    }
    ensemble.run_for(SECOND);
}

/// Regression: without a session, the leader's tree did not record where the epoch had ended. The member kept its state
/// only in doubt, and removed it at its next catch-up.
#[test]
fn writes_that_are_lost_while_no_session_is_open_raise_the_alarm() {
    for_seeds(2, |seed| {
        let mut ensemble = start(seed);
        ensemble.run_for(UNTIL_SESSIONS_EXPIRE);
        let [intact, behind, replaced] = ensemble.roles();
        let copy = ensemble.disk(replaced, MemDisk::crash);
        ensemble.allow_data_loss();
        ensemble.kill(&[behind]);
        create_children(&ensemble, intact, "lost", WRITES);
        ensemble.kill(&[intact, replaced]);
        ensemble.replace_files(replaced, copy);

        ensemble.restart(&[behind, replaced]);
        // With as many children, the parent's version does not show the loss.
        create_children(&ensemble, behind, "later", WRITES);
        write_until_purged(&ensemble, ensemble.wait_for_agreement());
        assert_eq!(rejoin(&mut ensemble, intact), 1);

        ensemble.run_for(UNTIL_SESSIONS_EXPIRE);
        assert_eq!(rejoin_by_snapshot(&mut ensemble, intact), 1);
        assert_kept(&ensemble, intact, "/app/lost-49", "lost-");
    });
}

/// Lets members 0 and 1 create `WRITES` znodes in a new epoch. Member 1 then gets an older copy, and creates
/// `second_count` others with member 2, in the same epoch. Member 0 stays down.
fn use_epoch_twice(seed: Seed, second_count: usize) -> SimEnsemble {
    let mut ensemble = start(seed.with_log());
    ensemble.run_for(SECOND);
    ensemble.kill(&ensemble.all());
    let copy = ensemble.disk(1, MemDisk::crash);
    ensemble.allow_data_loss();

    ensemble.restart(&[0, 1]);
    create_children(&ensemble, 0, "first", WRITES);
    ensemble.kill(&[0, 1]);
    ensemble.replace_files(1, copy);

    ensemble.restart(&[1, 2]);
    create_children(&ensemble, 1, "second", second_count);
    ensemble
}

/// Asserts that `node` serves exactly `count` children, whose names all start with `prefix`.
#[track_caller]
fn assert_children(ensemble: &SimEnsemble, node: NodeId, prefix: &str, count: usize) {
    let children = ensemble.session(node).children("/app", NO_WATCH).expect("it exists");
    assert_eq!(children.len(), count, "{children:?}");
    assert!(children.iter().all(|name| name.starts_with(prefix)), "{children:?}");
}

/// Regression: the learners applied a DIFF on top of their other history, served the mixture, and outvoted the leader.
#[test]
fn a_learner_does_not_continue_another_history_with_the_same_zxids() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = use_epoch_twice(seed, 10);
        ensemble.kill(&[1, 2]);
        ensemble.spawn(&[0]);

        for learner in [1, 2] {
            assert_eq!(rejoin(&mut ensemble, learner), 1);
            assert_children(&ensemble, learner, "first", WRITES);
            assert_kept(&ensemble, learner, "/app/second-9", "lost-");
        }
        ensemble.assert_logged(0, "other transactions with the same zxids");
        assert_children(&ensemble, 0, "first", WRITES);
        assert_eq!(ensemble.metric(0, "zk_lost_histories"), 0);
    });
}

/// Regression: the member served its own history, and then set it aside as damaged, without an alarm.
#[test]
fn a_member_keeps_its_writes_if_its_leader_has_others_with_the_same_zxids() {
    for second_count in [WRITES, 2 * WRITES] {
        for_seeds(SEEDS, |seed| {
            let mut ensemble = use_epoch_twice(seed, second_count);
            ensemble.restart(&[0]);
            assert_children(&ensemble, 0, "second", second_count);

            ensemble.run_for(SECOND);
            assert_eq!(ensemble.metric(0, "zk_lost_histories"), 1);
            assert_kept(&ensemble, 0, "/app/first-49", "lost-");
        });
    }
}
