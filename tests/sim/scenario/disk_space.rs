//! A small volume does not fill with files that a snapshot can replace, and one that is full frees itself.

mod quota;
mod retention;

use std::path::{Path, PathBuf};

use proto::record::{ANY_VERSION, NO_WATCH};
use storage::mem::block_on;
use storage::{Disk as _, MemDisk};
use support::client::Handshake;
use support::proxied::Proxied;
use support::wire::{code, opcode};

use super::ensemble::{INIT_LIMIT, SYNC_LIMIT, Session, Settings, SimEnsemble};
use super::request::{self, PERSISTENT};
use super::{SEEDS, Seed, for_seeds};
use sim::faults::Fault;
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const SEGMENT_BYTES: u64 = 64 << 10;
const VOLUME_BYTES: u64 = 32 * SEGMENT_BYTES;
const VALUE_LEN: usize = 10_000;
/// The number of values that fill a sixth of the volume.
const ZNODES: usize = 34;
/// The number of writes whose log is twice the size of the volume.
const WRITES: usize = 420;

/// The value of `zk_writes_refused` when the disk is full.
const DISK_FULL: i64 = 2;
/// The value of `zk_writes_refused` when the disk is full and purging is disabled.
const PURGING_OFF: i64 = 3;

fn start(seed: Seed, voters: usize, lines: &[&str]) -> SimEnsemble {
    let mut ensemble = SimEnsemble::prepare(seed, voters, Settings::with(lines));
    for node in ensemble.all() {
        ensemble.disk(node, |disk| disk.set_capacity(Some(VOLUME_BYTES)));
    }
    ensemble.restart(&ensemble.all());
    ensemble
}

fn used_bytes(disk: &MemDisk) -> u64 {
    let paths = disk.paths();
    let files = paths.iter().filter_map(|path| disk.bytes(path));
    files.map(|bytes| bytes.len() as u64).sum()
}

/// Shrinks a server's volume, so that only this many bytes are free.
fn leave_free(ensemble: &SimEnsemble, node: NodeId, free_bytes: u64) {
    ensemble.disk(node, |disk| disk.set_capacity(Some(used_bytes(disk) + free_bytes)));
}

/// Overwrites `/v` until that is refused, at most [`WRITES`] times. Returns the number of acknowledged writes.
fn overwrite_until_refused(session: &mut Session) -> usize {
    for written in 0..WRITES {
        if let Err(error) = session.set("/v", &[7; VALUE_LEN], ANY_VERSION) {
            assert_eq!(error, code::SYSTEM_ERROR, "only a full disk refuses it");
            return written;
        }
    }
    WRITES
}

/// Opens a session, and creates this many znodes. The first is `/v`, which is empty.
fn session_with_data(ensemble: &SimEnsemble, node: NodeId, znodes: usize) -> Session {
    let mut session = ensemble.session(node);
    session.create("/v", b"", PERSISTENT).expect("it is new");
    for _ in 1..znodes {
        assert!(session.create_many("/n", &[1; VALUE_LEN], 1));
    }
    session
}

/// Asserts that `/v` has this version on every server.
fn assert_version(ensemble: &SimEnsemble, version: usize) {
    for node in ensemble.all() {
        let mut session = ensemble.session(node);
        session.sync();
        let stat = session.exists("/v", NO_WATCH).expect("it exists");
        assert_eq!(stat.version as usize, version);
    }
}

/// Regression: the log filled the volume before `snapCount` or a timer asked for a snapshot, and no write succeeded
/// again.
#[test]
fn a_volume_of_six_times_the_data_refuses_no_write() {
    for voters in [1, 3] {
        for_seeds(3, |seed| {
            let mut ensemble = start(seed, voters, &[]);
            let mut session = session_with_data(&ensemble, 0, ZNODES);
            let before = ensemble.status();

            assert_eq!(overwrite_until_refused(&mut session), WRITES);
            assert_eq!(ensemble.status(), before);

            ensemble.kill(&ensemble.all());
            ensemble.restart(&ensemble.all());
            assert_version(&ensemble, WRITES);
        });
    }
}

#[test]
fn a_server_that_starts_on_a_full_volume_frees_it() {
    for voters in [1, 3] {
        for_seeds(3, |seed| {
            let mut ensemble = SimEnsemble::start(seed, voters, Settings::default());
            assert_eq!(overwrite_until_refused(&mut session_with_data(&ensemble, 0, 1)), WRITES);

            ensemble.kill(&ensemble.all());
            for node in ensemble.all() {
                // What is left is less than a segment.
                leave_free(&ensemble, node, 48 << 10);
            }

            ensemble.restart(&ensemble.all());
            assert_eq!(overwrite_until_refused(&mut ensemble.session(0)), WRITES);
            assert_version(&ensemble, 2 * WRITES);
        });
    }
}

#[test]
fn without_purging_nothing_is_deleted_and_enabling_it_frees_the_volume() {
    for_seeds(SEEDS, |seed| {
        let mut server = start(seed.with_log(), 1, &["autopurge.purgeInterval=0"]);
        let mut session = session_with_data(&server, 0, ZNODES);
        let segments: Vec<PathBuf> = server.files(0, "segment.");

        let written = overwrite_until_refused(&mut session);
        server.run_for(3 * SECOND);
        assert!(written < WRITES);
        assert!(server.files(0, "segment.").starts_with(&segments));
        assert_eq!(server.metric(0, "zk_writes_refused"), PURGING_OFF);
        server.assert_logged(0, "remove autopurge.purgeInterval=0");

        server.terminate(0);
        server.add_config_line("autopurge.purgeInterval=1");
        server.restart(&[0]);
        server.run_for(3 * SECOND);
        assert_eq!(overwrite_until_refused(&mut server.session(0)), WRITES);
        assert_eq!(server.metric(0, "zk_writes_refused"), 0);
        assert_version(&server, written + WRITES);
    });
}

/// Regression: the log also left room for two segments, which it could never use.
#[test]
fn without_purging_the_log_leaves_room_only_for_a_snapshot() {
    for_seeds(2, |seed| {
        let server = start(seed, 1, &["autopurge.purgeInterval=0"]);
        let mut session = session_with_data(&server, 0, ZNODES);
        assert!(overwrite_until_refused(&mut session) < WRITES);
        let free_bytes = VOLUME_BYTES - server.disk(0, used_bytes);
        let data_bytes = (ZNODES * VALUE_LEN) as u64;
        let expected = data_bytes..data_bytes + 2 * SEGMENT_BYTES;
        assert!(expected.contains(&free_bytes), "{free_bytes} bytes are free");
    });
}

#[test]
fn metrics_report_the_free_space() {
    for_seeds(1, |seed| {
        let server = start(seed, 1, &[]);
        let free_bytes = || ["zk_log_free_bytes", "zk_snapshot_free_bytes"].map(|name| server.metric(0, name));
        server.run_for(2 * SECOND);

        leave_free(&server, 0, 1_000_000);
        server.run_for(2 * SECOND);
        assert_eq!(free_bytes(), [1_000_000; 2]);

        server.disk(0, |disk| disk.set_capacity(None));
        server.run_for(2 * SECOND);
        assert_eq!(free_bytes(), [-1; 2]);
    });
}

#[test]
fn data_that_outgrows_its_volume_is_kept_and_a_larger_volume_resumes_writes() {
    for_seeds(SEEDS, |seed| {
        let server = start(seed, 1, &[]);
        let mut session = session_with_data(&server, 0, 1);

        let mut created = 0;
        while created < WRITES {
            if !session.create_many("/n", &[1; VALUE_LEN], 1) {
                break;
            }
            created += 1;
        }
        server.run_for(3 * SECOND);
        assert_eq!(server.metric(0, "zk_writes_refused"), DISK_FULL);

        server.disk(0, |disk| disk.set_capacity(Some(6 * VOLUME_BYTES)));
        server.run_for(3 * SECOND);
        assert_eq!(overwrite_until_refused(&mut session), WRITES);
        let names = session.children("/", NO_WATCH).expect("the root exists");
        assert_eq!(names.len(), created + 2, "there are also /v and /zookeeper");
    });
}

/// The follower needs a snapshot, because its log ends before the leader's log begins. Its volume has no room for a
/// second copy of both the snapshot and the log.
#[test]
fn a_follower_on_a_tight_volume_receives_a_snapshot() {
    for_seeds(3, |seed| {
        let mut ensemble = start(seed, 3, &[]);
        let [leader, follower, _] = ensemble.roles();
        let mut session = session_with_data(&ensemble, leader, ZNODES);
        assert_eq!(overwrite_until_refused(&mut session), WRITES);

        ensemble.kill(&[follower]);
        assert_eq!(overwrite_until_refused(&mut session), WRITES);
        ensemble.restart(&[follower]);
        assert!(ensemble.status()[follower].snapshots_adopted > 0);
        assert_version(&ensemble, 2 * WRITES);
    });
}

/// To free its volume, the former leader keeps only a snapshot with writes that the new leader lacks. It cannot
/// truncate these writes, so it needs the new leader's state.
#[test]
fn a_former_leader_rejoins_after_it_has_freed_its_volume_alone() {
    for_seeds(3, |seed| {
        let mut ensemble = start(seed, 3, &[]);
        let [leader, follower, _] = ensemble.roles();
        // With ample space, the leader takes no snapshot of its own accord, which would make a later one needless.
        ensemble.disk(leader, |disk| disk.set_capacity(None));
        let mut session = session_with_data(&ensemble, leader, ZNODES);

        let isolation = ensemble.isolate(leader);
        for _ in 0..10 {
            session.send(opcode::SET_DATA, &request::set_data("/v", Some(&[7; VALUE_LEN])));
        }
        ensemble.run_for(SECOND / 2);
        ensemble.kill(&[leader]);
        ensemble.wait_for_agreement();
        ensemble
            .session(follower)
            .set("/v", b"", ANY_VERSION)
            .expect("it serves");

        // The free space is little more than one snapshot needs.
        leave_free(&ensemble, leader, 450 << 10);
        ensemble.spawn(&[leader]);
        ensemble.run_for(5 * SECOND);
        // On such a disk, even an idle log needs free space, for which the old snapshots go.
        ensemble.disk(leader, MemDisk::copy_on_write);
        for _ in 0..3 {
            leave_free(&ensemble, leader, 0);
            ensemble.run_for(2 * SECOND);
        }
        assert_eq!(ensemble.files(leader, "snapshot.").len(), 1);

        ensemble.disk(leader, |disk| disk.set_capacity(Some(VOLUME_BYTES)));
        ensemble.lift(isolation);
        assert_version(&ensemble, 1);
        assert!(ensemble.status()[leader].snapshots_adopted > 0);
    });
}

/// Regression: the log took all the space that another program's file had left free. No snapshot fitted on the volume
/// then, even after that file was removed.
#[test]
fn a_volume_recovers_when_another_programs_file_is_gone() {
    for_seeds(SEEDS, |seed| {
        let server = start(seed, 1, &[]);
        let mut session = session_with_data(&server, 0, 2 * ZNODES);
        assert_eq!(overwrite_until_refused(&mut session), WRITES);

        // The other file is a little smaller than a snapshot.
        let other = Path::new("/data0/other");
        let text = "x".repeat(640 << 10);
        server.run_for(SECOND);
        while server.disk(0, used_bytes) + text.len() as u64 > VOLUME_BYTES {
            session.set("/v", &[7; VALUE_LEN], ANY_VERSION).expect("it serves");
            server.run_for(SECOND);
        }
        let written = server.disk(0, |disk| block_on(disk.write_text(other, &text)));
        written.expect("it fits");
        assert!(overwrite_until_refused(&mut session) < WRITES);

        server.disk(0, |disk| block_on(disk.remove(other))).expect("it exists");
        server.run_for(3 * SECOND);
        assert_eq!(overwrite_until_refused(&mut session), WRITES);
    });
}

/// Regression: the follower had stopped reading from the leader, and panicked when a send failed too.
#[test]
fn a_follower_whose_disk_stays_full_survives_the_loss_of_its_leader() {
    const LARGE_WRITES: usize = 400;
    for_seeds(2, |seed| {
        let settings = Settings {
            request_len_max: Some(128 << 10),
            ..Settings::default()
        };
        let ensemble = SimEnsemble::start(seed, 3, settings);
        let [leader, follower, _] = ensemble.roles();
        let mut session = session_with_data(&ensemble, leader, 1);

        let full = ensemble.inject(Fault::FullDisk { node: follower });
        let value = vec![7; 100_000];
        for _ in 0..LARGE_WRITES {
            session.set("/v", &value, ANY_VERSION).expect("the others are a quorum");
        }
        ensemble.run_for(2 * SYNC_LIMIT);
        ensemble.lift(full);
        ensemble.run_for(SYNC_LIMIT);
        assert_version(&ensemble, LARGE_WRITES);
    });
}

/// Regression: the follower did not read the leader's first packet, because its log had no room. It then reported that
/// the leader did not answer.
#[test]
fn a_follower_with_a_full_disk_does_not_blame_its_leader() {
    for_seeds(2, |seed| {
        let ensemble = SimEnsemble::start(seed.with_log(), 3, Settings::default());
        let [leader, follower, _] = ensemble.roles();
        let mut session = session_with_data(&ensemble, leader, 1);

        let full = ensemble.inject(Fault::FullDisk { node: follower });
        assert_eq!(overwrite_until_refused(&mut session), WRITES);
        let cut = ensemble.isolate(follower);
        ensemble.run_for(2 * SYNC_LIMIT);
        ensemble.lift(cut);
        ensemble.run_for(3 * INIT_LIMIT);
        assert!(!ensemble.status()[follower].is_serving, "the disk had room");
        for blame in ["quorum port does not answer", "without a reply"] {
            assert!(!ensemble.has_logged(follower, blame), "{blame}");
        }

        ensemble.lift(full);
        ensemble.wait_until_serving(&[follower]);
        assert_version(&ensemble, WRITES);
    });
}

/// Regression: the follower applied the leader's transactions far ahead of its own log. The follower's snapshot then
/// waited for that log to catch up, and the log filled the volume.
#[test]
fn a_follower_catches_up_with_more_log_than_its_volume_holds() {
    for_seeds(3, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&["snapshotSizeFactor=1000"]));
        let [leader, follower, _] = ensemble.roles();
        let mut session = session_with_data(&ensemble, leader, 1);

        ensemble.kill(&[follower]);
        ensemble.disk(follower, |disk| disk.set_capacity(Some(VOLUME_BYTES / 2)));
        assert_eq!(overwrite_until_refused(&mut session), WRITES);
        ensemble.restart(&[follower]);
        assert_version(&ensemble, WRITES);
        assert_eq!(ensemble.metric(follower, "zk_writes_refused"), 0);
        let snapshots_adopted = ensemble.status()[follower].snapshots_adopted;
        assert_eq!(snapshots_adopted, 0, "the leader did not send its log");
    });
}

/// Regression: a leader with a full disk logs no fence for a resume. Its reply to the resume then overtook the commits
/// that waited for room on the link.
#[test]
fn a_follower_has_the_writes_of_a_session_that_is_resumed_while_the_leaders_disk_is_full() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, other] = ensemble.roles();
        // The leader stays despite its full disk once its probes have found that neither follower could succeed it.
        ensemble.partition([follower], [other]);
        ensemble.run_for(10 * SECOND);

        let mut old = session_with_data(&ensemble, leader, 1);
        ensemble.slow_link(leader, follower, 20 * MILLI);

        // Together, these writes exceed the link's buffers.
        for _ in 0..20 {
            old.set("/v", &[7; VALUE_LEN], ANY_VERSION).expect("it serves");
        }
        ensemble.inject(Fault::FullDisk { node: leader });
        assert!(overwrite_until_refused(&mut old) < WRITES);

        let committed = ensemble.tree(leader, |tree| tree.last_zxid());
        let resume = Handshake {
            last_zxid_seen: 0,
            ..old.resume_handshake()
        };
        ensemble.handshake(follower, &resume).expect("the follower answers");
        assert!(ensemble.tree(follower, |tree| tree.last_zxid()) >= committed);
    });
}

/// Regression: the leader relied on the follower to refuse the proxy's move. The follower had not seen the client's
/// resume, which had happened in the earlier epoch.
#[test]
fn a_proxy_cannot_take_back_a_session_that_was_resumed_while_the_disks_were_full() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::default());
        let [leader, follower, other] = ensemble.roles();
        let mut abandoned = Proxied::open_on(ensemble.connection(leader));
        let mut writer = session_with_data(&ensemble, leader, 1);

        // The leader stays despite its full disk once its probes have found that neither follower could succeed it.
        let cut = ensemble.partition([follower], [other]);
        ensemble.run_for(10 * SECOND);
        let full = ensemble.inject(Fault::FullDisk { node: leader });
        assert!(overwrite_until_refused(&mut writer) < WRITES);
        let (_, old_zxid) = abandoned.sync();
        abandoned.moved_to(ensemble.connection(leader));

        ensemble.lift_all([full, cut]);
        ensemble.kill(&[follower, other]);
        ensemble.wait_for("the end of the term", |servers| !servers[leader].leads);
        ensemble.restart(&[follower, other]);
        assert_eq!(ensemble.wait_for_agreement(), leader);
        assert!(!abandoned.is_movable_to(ensemble.connection(follower), old_zxid));
    });
}
