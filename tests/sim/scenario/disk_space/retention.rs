//! Snapshots that `autopurge.snapRetainCount` retains are removed only if writes need their space, and the log
//! that a backup needs is kept.

use sim::faults::Crash;

use super::*;

const RETAINED: usize = 8;
const WARNING: &str = "removed a snapshot that autopurge.snapRetainCount retains";

/// Starts a server on a large volume, and writes until it has all the snapshots that it retains.
fn start_with_snapshots(seed: Seed, znodes: usize) -> (SimEnsemble, Session) {
    let server = start(seed.with_log(), 1, &["autopurge.snapRetainCount=8", "snapCount=2"]);
    server.disk(0, |disk| disk.set_capacity(Some(4 * VOLUME_BYTES)));
    let mut session = session_with_data(&server, 0, znodes);
    let value = vec![7; 1000 + (znodes - 1) * 1000];
    while server.files(0, "snapshot.").len() < RETAINED {
        session.set("/v", &value, ANY_VERSION).expect("it serves");
        server.run_for(100 * MILLI);
    }
    server.run_for(SECOND);
    (server, session)
}

/// Regression: the server removed all snapshots but the newest, although no write needed the space.
#[test]
fn a_volume_that_is_full_for_a_while_costs_no_snapshot() {
    for znodes in [1, 8] {
        for_seeds(2, |seed| {
            let (server, mut session) = start_with_snapshots(seed, znodes);
            let snapshots = server.files(0, "snapshot.");

            for free_segments in [4, 2, 0] {
                leave_free(&server, 0, free_segments * SEGMENT_BYTES);
                server.run_for(5 * SECOND);
                session.exists("/v", NO_WATCH).expect("it serves");
                assert_eq!(server.files(0, "snapshot."), snapshots);
            }
        });
    }
}

#[test]
fn retained_snapshots_go_with_a_warning_when_writes_need_their_space() {
    for_seeds(2, |seed| {
        let (server, mut session) = start_with_snapshots(seed, 8);
        leave_free(&server, 0, 0);
        server.run_for(2 * SECOND);
        assert_eq!(server.metric(0, "zk_disk_space_low"), 0, "it can still free space");

        assert_eq!(overwrite_until_refused(&mut session), WRITES);
        server.assert_logged(0, WARNING);
    });
}

/// Regression: the server trusted the newest snapshot because it had written it, and removed the only readable one.
#[test]
fn the_only_readable_snapshot_is_kept_on_a_full_volume() {
    for_seeds(3, |seed| {
        let mut server = start(seed, 1, &["snapCount=2"]);
        let mut session = session_with_data(&server, 0, ZNODES);
        server.run_for(SECOND);
        let snapshots = server.files(0, "snapshot.");
        let newest = snapshots.last().expect("there are snapshots");
        server.damage(0, |disk| disk.corrupt(newest, |bytes| bytes[5000] ^= 1));

        // Another program takes all space, also what the server frees.
        for _ in 0..20 {
            leave_free(&server, 0, 0);
            session.send(opcode::SET_DATA, &request::set_data("/v", Some(&[7; VALUE_LEN])));
            for _ in 0..100 {
                server.run_for(MILLI);
                assert_ne!(server.files(0, "snapshot."), [newest.as_path()]);
            }
        }

        server.kill(&[0]);
        server.disk(0, |disk| disk.set_capacity(Some(VOLUME_BYTES)));
        server.restart(&[0]);
        let names = server.session(0).children("/", NO_WATCH).expect("the root exists");
        assert_eq!(names.len(), ZNODES + 1, "there is also /zookeeper");
    });
}

/// Regression: the server kept the snapshot open, to restore it if another program removed it. Its own removal
/// therefore freed no space, and it refused writes.
#[test]
fn a_held_snapshot_is_closed_before_it_is_removed_for_its_space() {
    for_seeds(2, |seed| {
        let server = start(seed, 1, &["snapCount=2"]);
        server.disk(0, |disk| disk.set_capacity(Some(4 * VOLUME_BYTES)));
        let mut session = session_with_data(&server, 0, ZNODES);
        // The server looks for a newer snapshot to hold every five seconds.
        server.run_for(6 * SECOND);
        let newest = || server.files(0, "snapshot.").pop().expect("there are snapshots");
        let path = newest();
        let file = server.disk(0, |disk| disk.metadata(&path)).expect("it exists");
        while newest() == path {
            session.set("/v", &[7; VALUE_LEN], ANY_VERSION).expect("it serves");
            server.run_for(10 * MILLI);
        }
        assert!(server.disk(0, |disk| disk.is_held(&file)));

        // Another program takes all space, also what the server frees.
        let is_removed = (0..200).any(|_| {
            leave_free(&server, 0, 0);
            session.send(opcode::SET_DATA, &request::set_data("/v", Some(&[7; VALUE_LEN])));
            server.run_for(5 * MILLI);
            !server.files(0, "snapshot.").contains(&path)
        });
        assert!(is_removed);
        assert!(!server.disk(0, |disk| disk.is_held(&file)));
    });
}

/// Regression: a restart made the server forget its backups, so it purged the log that the next run needed.
#[test]
fn the_log_for_a_backup_is_kept_after_a_power_cut() {
    for backup_position in [None, Some(0)] {
        for_seeds(3, |seed| {
            let mut server = SimEnsemble::prepare(seed, 1, Settings::with(&["snapCount=2"]));
            server.change_setup(|setup| setup.backup_position = backup_position);
            server.restart(&[0]);
            server.create(0, "/v", b"");
            server.run_for(SECOND);
            let first_segment = server.files(0, "segment.").remove(0);

            server.change_setup(|setup| setup.backup_position = None);
            server.lift(server.crash(0, Crash::Power));
            let mut session = server.session(0);
            for _ in 0..40 {
                session.set("/v", &[7; VALUE_LEN], ANY_VERSION).expect("it serves");
                server.run_for(100 * MILLI);
            }

            let is_kept = server.files(0, "segment.").contains(&first_segment);
            assert_eq!(is_kept, backup_position.is_some());
        });
    }
}
