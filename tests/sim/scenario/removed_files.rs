//! Another program removes or replaces the files of a running server, and afterwards a restart has all data.
//!
//! Regression: a cleanup job removed the directories of all members. They kept acknowledging writes into the removed
//! files, and none of them started again.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use proto::record::NO_WATCH;
use storage::mem::{Call, block_on};
use storage::{Disk, MemDisk};
use support::wire::{code, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::{self, PERSISTENT};
use super::{Seed, for_seeds};
use sim::network::NodeId;
use sim::schedule::{MILLI, SECOND};

const SEEDS: u64 = 2;
/// This many znodes fill one segment and part of the next.
const ZNODES: usize = 30;
static VALUE: [u8; 3000] = [7; 3000];
pub(crate) const FEW_SNAPSHOTS: &str = "snapCount=100000";
pub(crate) const MANY_SNAPSHOTS: &str = "snapCount=8";
pub(crate) const NO_PURGING: &str = "autopurge.purgeInterval=0";
const LOSS_FOUND: &str = "was removed or replaced";
const SNAPSHOT_NEEDED: &str = "cannot be copied back";

/// Creates [`ZNODES`] znodes whose paths start with `prefix`.
pub(crate) fn fill(session: &mut Session, prefix: &str) {
    for number in 0..ZNODES {
        let path = format!("{prefix}{number}");
        session.create(&path, &VALUE, PERSISTENT).expect("it serves");
    }
}

/// Starts servers that may lose files, and [fills](fill) them with the prefix `/before`.
pub(crate) fn start_filled(seed: Seed, voters: usize, lines: &[&str]) -> (SimEnsemble, Session) {
    let mut ensemble = SimEnsemble::prepare(seed.with_log(), voters, Settings::with(lines));
    ensemble.change_setup(|setup| setup.may_lose_files = true);
    ensemble.restart(&ensemble.all());
    let mut session = ensemble.session(0);
    fill(&mut session, "/before");
    ensemble.run_for(SECOND);
    (ensemble, session)
}

fn remove(ensemble: &SimEnsemble, node: NodeId, paths: &[PathBuf]) {
    assert!(!paths.is_empty());
    ensemble.damage(node, |disk| {
        for path in paths {
            disk.remove_unrecorded(path);
        }
    });
}

/// Does what `rm -rf` does.
fn remove_tree(disk: &MemDisk, path: &Path) {
    if !disk.is_dir(path) {
        return block_on(disk.remove(path)).expect("the file exists");
    }
    for name in disk.names(path).expect("it is a directory") {
        remove_tree(disk, &path.join(name));
    }
    block_on(disk.remove_dir(path)).expect("it is empty");
}

fn remove_version_2(ensemble: &SimEnsemble, node: NodeId) {
    // The checks would report the disk as it is before the files are restored.
    ensemble.allow_data_loss();
    let identity = ensemble.files(node, "identity").pop().expect("the server has started");
    let dir = identity.ancestors().nth(2).expect("it is in version-2/ringkeeper");
    ensemble.damage(node, |disk| remove_tree(disk, dir));
}

/// Checks that a server has what [`fill`] has created for each of the `prefixes`.
pub(crate) fn assert_has_znodes(ensemble: &SimEnsemble, node: NodeId, prefixes: &[&str]) {
    let mut session = ensemble.session(node);
    for prefix in prefixes {
        for number in 0..ZNODES {
            let path = format!("{prefix}{number}");
            let (data, _) = session.get(&path, NO_WATCH).expect("the znode was acknowledged");
            assert!(data.is_some_and(|data| data == VALUE), "{path} has changed");
        }
    }
}

/// Kills and restarts all servers, and checks that each [has the znodes](assert_has_znodes).
pub(crate) fn assert_survives_kill(ensemble: &mut SimEnsemble, prefixes: &[&str]) {
    let all = ensemble.all();
    ensemble.kill(&all);
    ensemble.restart(&all);
    for node in all {
        assert_has_znodes(ensemble, node, prefixes);
    }
}

#[test]
fn a_standalone_server_restores_each_needed_file_within_a_second() {
    let cases = [
        (FEW_SNAPSHOTS, "segment."),
        (FEW_SNAPSHOTS, "identity"),
        (MANY_SNAPSHOTS, "snapshot."),
    ];
    for (line, prefix) in cases {
        for_seeds(SEEDS, |seed| {
            let (mut server, mut session) = start_filled(seed, 1, &[line]);
            // The server has then seen its newest snapshot.
            server.run_for(5 * SECOND);
            let files = server.files(0, prefix);

            remove(&server, 0, &files);
            session.create("/unnoticed", b"", PERSISTENT).expect("it serves");
            server.run_for(SECOND);
            server.assert_logged(0, LOSS_FOUND);
            assert!(server.files(0, prefix).last() >= files.last());

            fill(&mut session, "/after");
            assert_survives_kill(&mut server, &["/before", "/after"]);
            assert!(server.session(0).exists("/unnoticed", NO_WATCH).is_ok());
        });
    }
}

#[test]
fn members_that_all_lose_their_directories_keep_their_writes_and_their_promises() {
    for line in [FEW_SNAPSHOTS, MANY_SNAPSHOTS] {
        for_seeds(SEEDS, |seed| {
            let (mut ensemble, mut session) = start_filled(seed, 3, &[line]);
            for node in ensemble.all() {
                remove_version_2(&ensemble, node);
            }
            session.create("/unnoticed", b"", PERSISTENT).expect("it serves");
            let is_unnoticed = |node| !ensemble.has_logged(node, LOSS_FOUND);
            assert!(
                ensemble.all().into_iter().any(is_unnoticed),
                "the write must precede a restoration"
            );
            ensemble.run_for(SECOND);
            fill(&mut session, "/after");

            // Without its stamp, a copy of the directory would not be recognised.
            for node in ensemble.all() {
                assert_eq!(ensemble.files(node, "stamp").len(), 1);
            }

            // The next epoch must reach the restored register.
            let [leader, follower, _] = ensemble.roles();
            let read_epochs = |ensemble: &SimEnsemble| {
                let register = ensemble.files(follower, "epochs").pop().expect("it was restored");
                ensemble.disk(follower, |disk| disk.bytes(&register))
            };
            let old_epochs = read_epochs(&ensemble);
            ensemble.kill(&[leader]);
            ensemble.wait_for_leader_among(&ensemble.all_but(&[leader]));
            ensemble.wait_for_agreement();
            assert!(read_epochs(&ensemble) != old_epochs);

            assert_survives_kill(&mut ensemble, &["/before", "/after"]);
            for node in ensemble.all() {
                assert!(ensemble.session(node).exists("/unnoticed", NO_WATCH).is_ok());
            }
        });
    }
}

#[test]
fn a_member_restores_the_generation_that_it_has_adopted_without_a_leader() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::prepare(seed.with_log(), 3, Settings::with(&[MANY_SNAPSHOTS]));
        // The leader then sends a snapshot instead of its log.
        ensemble.change_setup(|setup| {
            setup.deployment.limits.history_bytes = 2 << 10;
            setup.deployment.limits.short_log_bytes = 0;
        });
        ensemble.restart(&ensemble.all());
        let [leader, adopter, other] = ensemble.roles();
        ensemble.kill(&[adopter]);
        fill(&mut ensemble.session(leader), "/before");
        ensemble.run_for(SECOND);
        ensemble.restart(&[adopter]);
        assert_eq!(ensemble.status()[adopter].snapshots_adopted, 1);
        ensemble.kill(&[other]);
        fill(&mut ensemble.session(leader), "/after");
        ensemble.kill(&[leader]);

        remove_version_2(&ensemble, adopter);
        ensemble.run_for(SECOND);
        ensemble.kill(&[adopter]);
        ensemble.restart(&[adopter, other]);
        assert_has_znodes(&ensemble, other, &["/before", "/after"]);
    });
}

#[test]
fn nothing_is_acknowledged_until_the_files_are_restored() {
    assert_waits_for_restoration(&[Call::Open]);
}

/// Regression: the search for lost files failed without a message, and the server kept acknowledging writes.
#[test]
fn removed_files_are_noticed_without_a_free_descriptor() {
    assert_waits_for_restoration(&[Call::Open, Call::List]);
}

/// Removes the log of a server whose `failing` calls fail, and asserts that a write waits until they succeed again.
fn assert_waits_for_restoration(failing: &[Call]) {
    for_seeds(SEEDS, |seed| {
        let (mut server, mut session) = start_filled(seed, 1, &[FEW_SNAPSHOTS]);
        remove(&server, 0, &server.files(0, "segment."));
        server.disk(0, |disk| {
            let successes_before = 0;
            for &call in failing {
                disk.fail(call, successes_before, usize::MAX, ErrorKind::PermissionDenied);
            }
        });
        server.run_for(SECOND);
        server.assert_logged(0, "cannot restore the files");

        session.send(opcode::CREATE, &request::create("/waiting", None, PERSISTENT));
        server.run_for(3 * SECOND);
        assert!(server.tree(0, |tree| tree.get("/waiting").is_none()));

        server.disk(0, MemDisk::clear_faults);
        assert_eq!(session.receive_reply().expect("it serves").err, code::OK);
        assert_survives_kill(&mut server, &["/before"]);
        assert!(server.session(0).exists("/waiting", NO_WATCH).is_ok());
    });
}

/// Regression: they stayed missing, so that the member could not start again, or forgot its edited list.
#[test]
fn a_member_writes_myid_and_the_record_of_its_list_again_but_accepts_a_replacement() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed, 3, Settings::with(&["reconfigEnabled=true"]));
        let record = ensemble.files(0, "member-list").remove(0);
        let data_dir = record.ancestors().nth(3).expect("it is in version-2/ringkeeper");
        let files = [data_dir.join("myid"), record.clone()];
        let write_my_id = |text| ensemble.disk(0, |disk| block_on(disk.write_text(&files[0], text)));
        let read_all = || ensemble.disk(0, |disk| files.each_ref().map(|path| disk.read_text(path).ok()));

        // A simulated server gets its id without the file, and finds the file when it next looks for a snapshot.
        write_my_id("1").expect("the disk has room");
        ensemble.run_for(6 * SECOND);
        let before = read_all();
        remove(&ensemble, 0, &files);
        ensemble.run_for(SECOND);
        assert_eq!(read_all(), before);

        remove(&ensemble, 0, &files[..1]);
        write_my_id("1\n").expect("the disk has room");
        ensemble.run_for(SECOND);
        assert_eq!(read_all()[0].as_deref(), Some(&b"1\n"[..]));
    });
}

/// Regression: a copy of another member's directory brought its `myid` last. That stayed, and the next start failed.
#[test]
fn a_member_restores_a_myid_that_was_replaced_after_its_other_files() {
    for_seeds(SEEDS, |seed| {
        let ensemble = SimEnsemble::start(seed.with_log(), 3, Settings::with(&[]));
        let segment = ensemble.files(0, "segment.").remove(0);
        let version_2 = segment.ancestors().find(|path| path.ends_with("version-2"));
        let my_id = version_2.expect("the log is below it").with_file_name("myid");
        let write_my_id = |text| ensemble.disk(0, |disk| block_on(disk.write_text(&my_id, text)));
        write_my_id("1").expect("the disk has room");
        ensemble.run_for(6 * SECOND);

        remove(&ensemble, 0, &[segment]);
        ensemble.run_for(3 * SECOND);
        ensemble.assert_logged(0, LOSS_FOUND);
        write_my_id("2").expect("the disk has room");
        ensemble.run_for(6 * SECOND);
        let found = ensemble.disk(0, |disk| disk.read_text(&my_id).ok());
        assert_eq!(found.as_deref(), Some(&b"1"[..]));
    });
}

#[test]
fn a_server_that_is_stopped_at_once_restores_its_files_first() {
    for_seeds(SEEDS, |seed| {
        let (mut server, _session) = start_filled(seed, 1, &[FEW_SNAPSHOTS]);
        remove_version_2(&server, 0);
        server.terminate(0);
        assert_survives_kill(&mut server, &["/before"]);
    });
}

#[test]
fn a_file_that_has_replaced_a_needed_one_is_set_aside() {
    for_seeds(SEEDS, |seed| {
        let (mut server, mut session) = start_filled(seed, 1, &[FEW_SNAPSHOTS]);
        let (segment, _) = server.find_in_log(0, "/before29").expect("the znode is in the log");
        remove(&server, 0, std::slice::from_ref(&segment));
        server.disk(0, |disk| block_on(disk.write_text(&segment, "foreign")).unwrap());
        server.run_for(SECOND);

        let aside = server.files(0, "replaced.").pop().expect("it was kept");
        assert_eq!(server.disk(0, |disk| disk.read_text(&aside)).unwrap(), b"foreign");
        fill(&mut session, "/after");
        assert_survives_kill(&mut server, &["/before", "/after"]);
    });
}

#[test]
fn a_snapshot_replaces_removed_segments_that_cannot_be_read() {
    for_seeds(SEEDS, |seed| {
        let (mut server, mut session) = start_filled(seed, 1, &[FEW_SNAPSHOTS]);
        let segments = server.files(0, "segment.");
        server.damage(0, |disk| {
            for path in &segments {
                disk.corrupt(path, Vec::clear);
            }
        });
        remove(&server, 0, &segments);
        server.run_for(8 * SECOND);
        server.assert_logged(0, SNAPSHOT_NEEDED);
        server.assert_logged(0, "no longer needs the missing files");

        fill(&mut session, "/after");
        assert_survives_kill(&mut server, &["/before", "/after"]);
    });
}

#[test]
fn the_removal_of_old_snapshots_and_segments_raises_no_alarm() {
    for_seeds(SEEDS, |seed| {
        let lines = [MANY_SNAPSHOTS, NO_PURGING, "ringkeeper.scrub.pauseMs=100"];
        let (mut server, mut session) = start_filled(seed, 1, &lines);
        for prefix in ["/more", "/after"] {
            fill(&mut session, prefix);
            server.run_for(100 * MILLI);
        }

        let mut old = server.files(0, "snapshot.");
        old.pop();
        old.push(server.files(0, "segment.").remove(0));
        remove(&server, 0, &old);
        server.run_for(6 * SECOND);

        for alarm in [LOSS_FOUND, SNAPSHOT_NEEDED, "the scrubber"] {
            assert!(!server.has_logged(0, alarm), "{alarm}");
        }
        assert_survives_kill(&mut server, &["/before", "/more", "/after"]);
    });
}
