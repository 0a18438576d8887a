//! Members that start with empty data directories, and how an operator lets them vote: `initialize` and `recover`.

use std::path::Path;

use proto::record::{ANY_VERSION, NO_WATCH};
use storage::Disk as _;
use storage::mem::block_on;

use super::ensemble::{INIT_LIMIT, QUORUM_BOOTSTRAP, Settings, SimEnsemble};
use super::{SEEDS, Seed, for_seeds};
use sim::faults::damage::has_adopted_epoch;
use sim::faults::{Fault, Remedy};
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

const INITIALIZE_FILE: &str = "/data0/initialize";

/// Returns three stopped members. The first has `/kept`, and the others have no data.
fn with_two_wiped(seed: Seed) -> SimEnsemble {
    let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
    ensemble.create(0, "/kept", b"");
    ensemble.run_for(SECOND);
    ensemble.allow_data_loss();
    ensemble.kill(&[0]);
    ensemble.wipe(&[1, 2]);
    ensemble
}

fn create_initialize_file(ensemble: &SimEnsemble, node: NodeId) {
    ensemble.disk(node, |disk| {
        block_on(disk.create_dir(Path::new("/data0"))).expect("the disk works");
        block_on(disk.write_text(Path::new(INITIALIZE_FILE), "")).expect("the disk works");
    });
}

/// Lets `time` pass, and asserts that no member serves meanwhile.
fn assert_none_serves(ensemble: &SimEnsemble, time: Micros) {
    let before = ensemble.status();
    ensemble.run_for(time);
    assert!(before.iter().all(|status| !status.is_serving));
    assert_eq!(ensemble.status(), before);
}

/// Regression: after three seconds, the two empty members served an empty tree.
#[test]
fn a_wiped_majority_waits_for_the_absent_member_and_names_it() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = with_two_wiped(seed.with_log());
        ensemble.spawn(&[1, 2]);
        assert_none_serves(&ensemble, 2 * INIT_LIMIT);
        for node in [1, 2] {
            ensemble.assert_logged(node, "waits for member 1, which may have");
            let summary = ensemble.four_letter(node, "srvr");
            assert!(summary.contains("waits for member 1,"), "{summary}");
            assert!(summary.contains("empty file named initialize"), "{summary}");
        }

        // The advice for an ensemble whose absent member will not return.
        ensemble.kill(&[1, 2]);
        for node in [1, 2] {
            create_initialize_file(&ensemble, node);
        }
        ensemble.restart(&[1, 2]);
    });
}

/// Regression: two of three members restarted with empty disks and elected a leader. The third member discarded its
/// data to join them.
#[test]
fn a_wiped_majority_waits_for_an_operator_if_another_member_has_data() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = with_two_wiped(seed.with_log());
        ensemble.spawn(&[0, 1, 2]);
        assert_none_serves(&ensemble, 2 * INIT_LIMIT);
        for node in 1..3 {
            ensemble.assert_logged(node, "has no data but another member does");
        }

        ensemble.kill(&[2]);
        create_initialize_file(&ensemble, 2);
        ensemble.spawn(&[2]);
        for node in 0..3 {
            assert!(ensemble.session(node).exists("/kept", NO_WATCH).is_ok());
        }
        let has_marker = ensemble.disk(2, |disk| disk.exists(Path::new(INITIALIZE_FILE)));
        assert!(!has_marker, "the file must be used only once");
    });
}

#[test]
fn a_member_with_data_stops_instead_of_joining_a_new_ensemble() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = with_two_wiped(seed);
        ensemble.add_config_line(QUORUM_BOOTSTRAP);
        ensemble.restart(&[1, 2]);
        ensemble.spawn(&[0]);
        let cause = ensemble.wait_for_exit(0);
        assert!(cause.contains("Joining it would discard the data"), "{cause}");
        assert!(ensemble.find_in_log(0, "/kept").is_some());
    });
}

#[test]
fn without_autocreate_an_ensemble_starts_only_with_an_initialize_file() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed.with_log(), 3, Settings::with(&["db.autocreate=false"]));
        ensemble.spawn(&[0, 1, 2]);
        assert_none_serves(&ensemble, 2 * INIT_LIMIT);

        for node in 0..3 {
            ensemble.assert_logged(node, "does not vote (db.autocreate=false)");
        }

        ensemble.kill(&[0, 1]);
        for node in 0..2 {
            create_initialize_file(&ensemble, node);
        }
        ensemble.spawn(&[0, 1]);
        ensemble.wait_for_agreement();
    });
}

/// Regression: two empty members elected a leader at once if the member with data was slow to answer.
#[test]
fn empty_members_wait_for_a_slow_member_that_has_data() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = with_two_wiped(seed);
        ensemble.add_config_line(QUORUM_BOOTSTRAP);
        ensemble.spawn(&[0]);
        ensemble.run_for(SECOND);
        let pause = ensemble.pause(0);
        ensemble.spawn(&[1, 2]);
        // The empty members wait three seconds for an answer, so the pause ends in time.
        assert_none_serves(&ensemble, 2 * SECOND);
        ensemble.lift(pause);
        assert_none_serves(&ensemble, 2 * INIT_LIMIT);
    });
}

/// Regression: the survivor continued in an epoch that the lost members had already used. A client that had seen a
/// later zxid was then refused without an answer.
#[test]
fn recovery_from_a_lost_majority_continues_above_the_lost_zxids_and_expires_lost_sessions() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        ensemble.create(0, "/kept", b"");
        ensemble.run_for(SECOND);

        // The other two members advance by three epochs without member 0.
        for _ in 0..3 {
            ensemble.kill(&[0, 1, 2]);
            ensemble.restart(&[1, 2]);
        }
        let mut lost_session = ensemble.session(1);
        let lost_zxid = lost_session
            .set("/kept", b"lost", ANY_VERSION)
            .expect("it serves")
            .mzxid;

        ensemble.allow_data_loss();
        ensemble.wipe(&[1, 2]);
        create_initialize_file(&ensemble, 1);
        // The survivor starts first, so that the founder hears of its data before it votes.
        ensemble.spawn(&[0]);
        ensemble.run_for(SECOND);
        ensemble.spawn(&[1, 2]);

        for node in 0..3 {
            let resumed = ensemble.session_with(node, &lost_session.resume_handshake());
            assert_eq!(resumed.granted.timeout_ms, 0, "it has expired");
        }
        let new_zxid = ensemble
            .session(0)
            .set("/kept", b"new", ANY_VERSION)
            .expect("it serves")
            .mzxid;
        assert!(new_zxid > lost_zxid, "{new_zxid:#x} after {lost_zxid:#x}");
    });
}

/// The checks stay on: they follow the founders' attempt, and then the history of the member with data.
#[test]
fn founders_that_have_not_served_give_up_for_a_member_with_data() {
    for_seeds(2, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&[QUORUM_BOOTSTRAP]));
        ensemble.create(0, "/kept", b"");
        ensemble.run_for(SECOND);
        ensemble.kill(&[0]);
        ensemble.wipe(&[1, 2]);

        // Member 2 wins, and begins its epoch. Member 1 does not learn of that.
        let promises = ensemble.status()[1].promises;
        ensemble.spawn(&[1, 2]);
        ensemble.wait_for("promise", |servers| servers[1].promises > promises);
        let slow_link = ensemble.slow_link(2, 1, 5 * SECOND);
        ensemble.run_for(300 * MILLI);
        ensemble.kill(&[1]);
        ensemble.lift(slow_link);
        assert!(ensemble.disk(2, has_adopted_epoch));

        ensemble.restart(&[0, 1]);
        assert_eq!(ensemble.wait_for_agreement(), 0);
        assert!(ensemble.session(2).exists("/kept", NO_WATCH).is_ok());
    });
}

/// Recovers member 0, and lets `interrupt` end its first term before the empty members have received `/kept`. All
/// members must then serve that znode.
fn interrupt_first_term(seed: Seed, interrupt: impl FnOnce(&mut SimEnsemble)) {
    let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
    ensemble.create(0, "/kept", b"");
    ensemble.run_for(SECOND);
    let remedy = Remedy::Recover { survivor: 0 };
    let disaster = ensemble.inject(Fault::Disaster { servers: 3, remedy });
    ensemble.wait_for_exit(0);
    ensemble.spawn(&[0]);
    ensemble.run_for(SECOND);

    let before = ensemble.status();
    ensemble.lift(disaster);
    ensemble.wait_for("promise", |servers| {
        (1..3).any(|node| servers[node].promises > before[node].promises)
    });
    let slow_links = [1, 2].map(|node| ensemble.slow_link(0, node, 5 * SECOND));
    ensemble.run_for(300 * MILLI);
    interrupt(&mut ensemble);
    assert!((1..3).all(|node| !ensemble.disk(node, has_adopted_epoch)));
    ensemble.lift_all(slow_links);

    ensemble.wait_for_agreement();
    for node in 0..3 {
        assert!(ensemble.session(node).exists("/kept", NO_WATCH).is_ok());
    }
}

/// Regression: the survivor gave up its seed before another member had the data, and the empty members then abstained.
#[test]
fn a_recovery_continues_after_a_restart_during_the_first_transfer() {
    for nodes in [&[0][..], &[0, 1, 2]] {
        for_seeds(1, |seed| {
            interrupt_first_term(seed, |ensemble| {
                ensemble.kill(nodes);
                ensemble.spawn(nodes);
            });
        });
    }
}

#[test]
fn a_recovery_continues_after_a_partition_during_the_first_transfer() {
    for_seeds(1, |seed| {
        interrupt_first_term(seed, |ensemble| {
            let partition = ensemble.isolate(0);
            ensemble.run_for(INIT_LIMIT + 5 * SECOND);
            ensemble.lift(partition);
        });
    });
}
