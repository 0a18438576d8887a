//! Transfers that take longer than every timeout, while their bytes keep arriving.
//!
//! Regression: the leader took such a learner for silent and started again, so that the learner never joined.

use proto::record::ANY_VERSION;

use super::ensemble::{Settings, SimEnsemble};
use super::request::PERSISTENT;
use super::{Seed, for_seeds};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

const LINES: [&str; 2] = ["initLimit=2", "syncLimit=1"];
/// `initLimit` ticks, as [`LINES`] sets them.
const INIT_LIMIT: Micros = 4 * SECOND;
/// How long a snapshot may make no progress.
const SNAPSHOT_STALL_MAX: Micros = 10 * SECOND;
/// How long a voter waits for the snapshot of an observer.
const VOTER_WAIT_MAX: Micros = 10 * SECOND;
/// The time of a byte on a narrow link.
const BYTE_US: Micros = 100;
/// One such value takes longer than [`INIT_LIMIT`] on a narrow link.
static VALUE: [u8; 50_000] = [7; 50_000];

/// What the leader can know about a transfer.
#[derive(Clone, Copy, Debug)]
enum Route {
    /// A relay takes all bytes at once, so only the learner's reports show progress.
    Buffered,
    /// The learner sends no reports, like ZooKeeper, so only the leader's socket shows progress.
    Unreported,
    /// The leader sees no progress, and closes the connection while the bytes are on their way.
    BufferedAndUnreported,
}

/// How a learner catches up.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Transfer {
    DiffFromMemory,
    DiffFromDisk,
    /// A snapshot that the leader queues all at once.
    Snapshot,
    /// A snapshot during which other learners must wait.
    SnapshotInPieces,
}

impl Transfer {
    const ALL: [Transfer; 4] = [
        Self::DiffFromMemory,
        Self::DiffFromDisk,
        Self::Snapshot,
        Self::SnapshotInPieces,
    ];

    fn is_snapshot(self) -> bool {
        matches!(self, Self::Snapshot | Self::SnapshotInPieces)
    }
}

/// Runs `scenario` with each route and each kind of transfer. It gets an ensemble that serves, and its leader.
fn for_each_transfer(voters: usize, scenario: impl Fn(&mut SimEnsemble, NodeId, Transfer)) {
    for route in [Route::Buffered, Route::Unreported] {
        for transfer in Transfer::ALL {
            println!("{route:?}, {transfer:?}");
            for_seeds(1, |seed| {
                let mut ensemble = start(seed, voters, route, transfer);
                let leader = ensemble.wait_for_agreement();
                scenario(&mut ensemble, leader, transfer);
            });
        }
    }
}

fn start(seed: Seed, voters: usize, route: Route, transfer: Transfer) -> SimEnsemble {
    start_with_observers(seed, voters, 0, route, transfer)
}

fn start_with_observers(seed: Seed, voters: usize, observers: usize, route: Route, transfer: Transfer) -> SimEnsemble {
    let settings = Settings {
        observers,
        request_len_max: Some(64 << 10),
        ..Settings::with(&LINES)
    };
    let mut ensemble = SimEnsemble::prepare(seed, voters, settings);
    ensemble.change_setup(|setup| {
        let deployment = &mut setup.deployment;
        deployment.limits.history_bytes = if transfer == Transfer::DiffFromMemory {
            256 << 10
        } else {
            16 << 10
        };
        if transfer.is_snapshot() {
            deployment.limits.short_log_bytes = 0;
            deployment.set("snapCount=2");
        }
        if transfer == Transfer::SnapshotInPieces {
            // A piece then has 128 KiB, and takes longer than `SNAPSHOT_STALL_MAX`.
            deployment.limits.slice_halvings = 2;
        }
        match route {
            Route::Buffered => deployment.send_buffer_len = 16 << 20,
            Route::BufferedAndUnreported => {
                deployment.send_buffer_len = 16 << 20;
                setup.without_extensions_percent = 100;
            }
            Route::Unreported => {
                deployment.send_buffer_len = 4 << 10;
                setup.without_extensions_percent = 100;
            }
        }
    });
    ensemble.restart(&ensemble.all());
    ensemble
}

fn narrow(ensemble: &SimEnsemble, from: NodeId, to: NodeId) {
    ensemble.inject(Fault::NarrowLink {
        from,
        to,
        byte_us: BYTE_US,
    });
}

/// Kills `learners`, narrows their links, and writes data that takes at least 15 s to reach each.
fn leave_behind(ensemble: &mut SimEnsemble, leader: NodeId, learners: &[NodeId], transfer: Transfer) {
    let mut session = ensemble.session(leader);
    ensemble.run_for(100 * MILLI);
    ensemble.kill(learners);
    // A piece can end only after several znodes.
    let (znodes, value) = match transfer {
        Transfer::SnapshotInPieces => (100, &VALUE[..2000]),
        _ => (3, &VALUE[..]),
    };
    for number in 0..znodes {
        session
            .create(&format!("/n{number}"), value, PERSISTENT)
            .expect("it serves");
        // The leader needs time for its snapshots.
        ensemble.run_for(SECOND / znodes);
    }
    for learner in learners {
        narrow(ensemble, leader, *learner);
    }
}

/// Starts `learners`, and asserts that each joins with one long transfer.
fn assert_join_at_first_attempt(ensemble: &mut SimEnsemble, learners: &[NodeId], transfer: Transfer) {
    let before = ensemble.status();
    ensemble.spawn(learners);
    let took = ensemble.wait_until_serving(learners);
    assert!(took > SNAPSHOT_STALL_MAX, "the transfer took only {took} us");
    ensemble.run_for(INIT_LIMIT);

    let after = ensemble.status();
    for &learner in learners {
        assert_eq!(after[learner].promises, before[learner].promises + 1);
        let has_adopted = after[learner].snapshots_adopted > before[learner].snapshots_adopted;
        assert_eq!(has_adopted, transfer.is_snapshot());
    }
}

#[test]
fn a_learner_joins_after_one_slow_transfer() {
    for_each_transfer(3, |ensemble, leader, transfer| {
        let learners = [(leader + 1) % 3];
        leave_behind(ensemble, leader, &learners, transfer);
        assert_join_at_first_attempt(ensemble, &learners, transfer);
    });
}

/// One learner waits for its turn to get a snapshot, and the other then waits for the quorum.
#[test]
fn a_new_leader_waits_for_the_slow_transfers_that_its_quorum_needs() {
    for_each_transfer(5, |ensemble, leader, transfer| {
        let followers = ensemble.all_but(&[leader]);
        let (learners, up_to_date) = followers.split_at(2);
        leave_behind(ensemble, leader, learners, transfer);
        ensemble.kill(up_to_date);
        ensemble.wait_for("resignation", |servers| !servers[leader].leads);
        assert_join_at_first_attempt(ensemble, learners, transfer);
    });
}

/// The leader regards the learner as up to date long before UPTODATE arrives.
#[test]
fn a_learner_joins_although_later_writes_delay_its_last_step() {
    for_seeds(2, |seed| {
        let mut ensemble = start(seed, 3, Route::Buffered, Transfer::Snapshot);
        let [leader, learner, _] = ensemble.roles();
        leave_behind(&mut ensemble, leader, &[learner], Transfer::Snapshot);
        let promises = ensemble.status()[learner].promises;
        ensemble.spawn(&[learner]);
        ensemble.run_for(INIT_LIMIT);
        let mut session = ensemble.session(leader);
        session.set("/n0", &VALUE, ANY_VERSION).expect("it serves");

        ensemble.wait_for("snapshot", |servers| servers[learner].snapshots_adopted > 0);
        ensemble.run_for(SECOND);
        session.set("/n1", b"", ANY_VERSION).expect("it serves");
        ensemble.wait_until_serving(&[learner]);
        ensemble.run_for(INIT_LIMIT);
        assert_eq!(ensemble.status()[learner].promises, promises + 1);
    });
}

#[test]
fn a_proposal_that_the_quorum_needs_may_take_longer_than_sync_limit() {
    for_seeds(2, |seed| {
        let mut ensemble = start(seed, 3, Route::Buffered, Transfer::DiffFromMemory);
        let [leader, follower, other] = ensemble.roles();
        ensemble.kill(&[other]);
        narrow(&ensemble, leader, follower);
        let before = ensemble.status();
        ensemble.create(leader, "/a", &VALUE);
        assert_eq!(ensemble.status(), before);
    });
}

/// Regression: the leader waited forever for a learner that had stopped during a transfer from disk.
#[test]
fn a_learner_that_stops_during_a_slow_transfer_is_dropped() {
    for_each_transfer(3, |ensemble, leader, transfer| {
        let learner = (leader + 1) % 3;
        leave_behind(ensemble, leader, &[learner], transfer);
        ensemble.spawn(&[learner]);
        ensemble.run_for(2 * SECOND);
        assert_eq!(ensemble.metric(leader, "zk_learners"), 2);

        ensemble.pause(learner);
        let limit = if transfer.is_snapshot() {
            SNAPSHOT_STALL_MAX
        } else {
            INIT_LIMIT
        };
        // The learner's kernel accepts bytes for up to a second more.
        ensemble.run_for(limit + SECOND);
        assert_eq!(ensemble.metric(leader, "zk_learners"), 1);
    });
}

/// Regression: the learner stored the whole snapshot, discarded it because of the close, and never joined.
#[test]
fn a_learner_adopts_a_snapshot_that_arrives_after_the_leader_has_given_up() {
    for_seeds(4, |seed| {
        let mut ensemble = start(seed, 3, Route::BufferedAndUnreported, Transfer::Snapshot);
        let [leader, learner, _] = ensemble.roles();
        leave_behind(&mut ensemble, leader, &[learner], Transfer::Snapshot);
        let adopted = ensemble.status()[learner].snapshots_adopted;
        ensemble.spawn(&[learner]);
        ensemble.run_for(2 * INIT_LIMIT);
        assert_eq!(ensemble.metric(leader, "zk_learners"), 1);

        // The close arrives while the snapshot is being stored.
        let log_stall = ensemble.stall(learner, "log");
        ensemble.run_for(3 * INIT_LIMIT);
        ensemble.lift(log_stall);
        let took = ensemble.wait_until_serving(&[learner]);
        assert!(took < INIT_LIMIT, "joining took another {took} us");
        assert_eq!(ensemble.status()[learner].snapshots_adopted, adopted + 1);
    });
}

/// Regression: the voter waited for the whole transfer of each observer that had connected before it.
#[test]
fn a_voter_gets_its_snapshot_before_slow_observers() {
    for_seeds(2, |seed| {
        let transfer = Transfer::SnapshotInPieces;
        let mut ensemble = start_with_observers(seed.with_log(), 3, 2, Route::Unreported, transfer);
        let leader = ensemble.wait_for_agreement();
        let voter = (leader + 1) % 3;
        let observers = [3, 4];
        ensemble.kill(&[voter]);
        leave_behind(&mut ensemble, leader, &observers, transfer);
        ensemble.spawn(&observers);
        ensemble.run_for(SECOND);

        ensemble.spawn(&[voter]);
        let took = ensemble.wait_until_serving(&[voter]);
        assert!(took < VOTER_WAIT_MAX + SECOND, "the voter waited for {took} us");
        ensemble.assert_logged(leader, "because a voter needs one");
        ensemble.wait_until_serving(&observers);
    });
}
