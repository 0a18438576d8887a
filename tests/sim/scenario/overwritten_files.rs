//! Another program writes into the files of a server, or adds the files of another one. A running server saves its own
//! state again, and a start never serves a mixture.
//!
//! Regression: a server kept acknowledging writes into an overwritten segment, and did not start again. After a copy
//! from another server, it served that server's snapshot with its own log.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use proto::record::NO_WATCH;
use storage::disk::BLOCK;
use storage::mem::{Call, block_on};
use storage::{Disk, MemDisk};
use support::wire::{code, opcode};

use super::ensemble::{Settings, SimEnsemble};
use super::removed_files::{
    FEW_SNAPSHOTS, MANY_SNAPSHOTS, NO_PURGING, assert_has_znodes, assert_survives_kill, fill, start_filled,
};
use super::request::{self, PERSISTENT};
use super::{Seed, for_seeds};
use sim::network::NodeId;
use sim::schedule::SECOND;

const SEEDS: u64 = 2;
const NO_DIGESTS: &str = "digest.enabled=false";
const OVERWRITTEN: &str = "was overwritten";
const SAVED_AGAIN: &str = "writes are acknowledged again";
const MIXED: &str = "does not continue the snapshot";

/// The contents of files, by path.
type Files = BTreeMap<PathBuf, Vec<u8>>;

/// How a program copies a file over another.
#[derive(Clone, Copy)]
enum Tool {
    /// It writes into the existing file, as `cp -a` and `rsync --inplace` do.
    InPlace,
    /// It renames a new file, as `rsync` does.
    Renaming,
}

/// Replaces each file of a stopped server with a new one that has the same contents, as a move to another disk does.
pub(crate) fn move_to_new_disk(ensemble: &SimEnsemble, node: NodeId) {
    let files = read_files(ensemble, node, "");
    write_files(ensemble, node, &files, Tool::Renaming);
}

fn read_files(ensemble: &SimEnsemble, node: NodeId, prefix: &str) -> Files {
    let read = |path: PathBuf| {
        let bytes = ensemble.disk(node, |disk| disk.bytes(&path)).expect("it was listed");
        (path, bytes)
    };
    ensemble.files(node, prefix).into_iter().map(read).collect()
}

fn write_files(ensemble: &SimEnsemble, node: NodeId, files: &Files, tool: Tool) {
    ensemble.allow_data_loss();
    ensemble.damage(node, |disk| {
        for (path, bytes) in files {
            write_file(disk, path, bytes, tool);
        }
    });
}

fn write_file(disk: &MemDisk, path: &Path, bytes: &[u8], tool: Tool) {
    if matches!(tool, Tool::Renaming) && disk.exists(path) {
        disk.remove_unrecorded(path);
    }
    if !disk.exists(path) {
        block_on(disk.create_dir(path.parent().expect("it is in a directory"))).expect("the disk works");
        block_on(disk.write_text(path, "")).expect("the disk has room");
    }
    disk.corrupt(path, |old| *old = bytes.to_vec());
}

/// Returns the files of another standalone server, which has created znodes with each of the `prefixes`.
fn files_of_another_server(seed: Seed, lines: &[&str], prefixes: &[&str]) -> Files {
    let number = seed.number + 1000;
    let mut other = SimEnsemble::start(Seed { number, ..seed }, 1, Settings::with(lines));
    // All simulated clocks start at the same time, so both servers could otherwise make identical transactions.
    other.run_for(SECOND);
    let mut session = other.session(0);
    fill(&mut session, "/before");
    other.run_for(SECOND);
    for prefix in prefixes {
        fill(&mut session, prefix);
    }
    other.run_for(SECOND);
    other.kill(&[0]);
    read_files(&other, 0, "")
}

fn only_snapshots(mut files: Files) -> Files {
    files.retain(|path, _| path.file_stem().is_some_and(|stem| stem == "snapshot"));
    files
}

/// Starts a standalone server that must refuse its files, and returns its error.
fn refusal(server: &mut SimEnsemble) -> String {
    server.change_setup(|setup| setup.may_fail = 1);
    server.spawn(&[0]);
    server.wait_for_exit(0)
}

#[test]
fn a_server_saves_its_state_again_after_an_older_copy_was_written_into_its_files() {
    for voters in [1, 3] {
        for line in [FEW_SNAPSHOTS, MANY_SNAPSHOTS] {
            for_seeds(SEEDS, |seed| {
                let (mut ensemble, mut session) = start_filled(seed, voters, &[line]);
                let copies: Vec<Files> = (0..voters).map(|node| read_files(&ensemble, node, "")).collect();
                // These stay in one segment, and the write after the copy restores only its last block.
                for path in ["/one", "/two", "/three"] {
                    session.create(path, &[1; 3000], PERSISTENT).expect("it serves");
                }
                for (node, files) in copies.iter().enumerate() {
                    write_files(&ensemble, node, files, Tool::InPlace);
                }
                session.create("/unnoticed", b"", PERSISTENT).expect("it serves");

                ensemble.run_for(SECOND);
                ensemble.assert_logged(0, OVERWRITTEN);
                fill(&mut session, "/after");
                assert_survives_kill(&mut ensemble, &["/before", "/after"]);
                for path in ["/one", "/three", "/unnoticed"] {
                    assert!(ensemble.session(0).exists(path, NO_WATCH).is_ok(), "{path}");
                }
            });
        }
    }
}

#[test]
fn a_member_keeps_its_promise_when_older_epochs_are_written_into_the_file() {
    for_seeds(SEEDS, |seed| {
        let (mut ensemble, _session) = start_filled(seed, 3, &[FEW_SNAPSHOTS]);
        let [leader, follower, _] = ensemble.roles();
        let old = read_files(&ensemble, follower, "epochs");
        ensemble.kill(&[leader]);
        ensemble.wait_for_leader_among(&ensemble.all_but(&[leader]));
        ensemble.wait_for_agreement();
        let promised = read_files(&ensemble, follower, "epochs");

        write_files(&ensemble, follower, &old, Tool::InPlace);
        ensemble.run_for(SECOND);
        assert!(old != promised);
        assert!(read_files(&ensemble, follower, "epochs") == promised);
    });
}

#[test]
fn nothing_is_acknowledged_until_an_emptied_file_is_replaced() {
    for (line, prefix) in [(FEW_SNAPSHOTS, "segment."), (MANY_SNAPSHOTS, "snapshot.")] {
        for_seeds(SEEDS, |seed| {
            let (mut server, mut session) = start_filled(seed, 1, &[line]);
            let mut files = read_files(&server, 0, prefix);
            for bytes in files.values_mut() {
                bytes.clear();
            }
            write_files(&server, 0, &files, Tool::InPlace);
            let successes_before = 0;
            server.disk(0, |disk| {
                disk.fail(Call::Open, successes_before, usize::MAX, ErrorKind::Other);
            });
            server.run_for(SECOND);
            server.assert_logged(0, OVERWRITTEN);

            session.send(opcode::CREATE, &request::create("/waiting", None, PERSISTENT));
            server.run_for(3 * SECOND);
            assert!(server.tree(0, |tree| tree.get("/waiting").is_none()));

            // A failed snapshot is repeated after two seconds.
            server.disk(0, MemDisk::clear_faults);
            server.run_for(3 * SECOND);
            server.assert_logged(0, SAVED_AGAIN);
            assert_eq!(session.receive_reply().expect("it has replied").err, code::OK);
            assert_survives_kill(&mut server, &["/before"]);
            assert!(server.session(0).exists("/waiting", NO_WATCH).is_ok());
        });
    }
}

#[test]
fn a_server_that_is_stopped_at_once_saves_its_state_first() {
    // The seed chooses whether the log has its own executor.
    for_seeds(super::SEEDS, |seed| {
        let (mut server, mut session) = start_filled(seed, 1, &[FEW_SNAPSHOTS]);
        let copy = read_files(&server, 0, "");
        fill(&mut session, "/after");
        write_files(&server, 0, &copy, Tool::InPlace);
        server.terminate(0);
        assert_survives_kill(&mut server, &["/before", "/after"]);
    });
}

#[test]
fn a_running_server_sets_the_files_of_another_one_aside() {
    for (voters, tool) in [(1, Tool::Renaming), (1, Tool::InPlace), (3, Tool::Renaming)] {
        for_seeds(SEEDS, |seed| {
            let foreign = files_of_another_server(seed, &[MANY_SNAPSHOTS], &["/foreign", "/more"]);
            let (mut ensemble, mut session) = start_filled(seed, voters, &[FEW_SNAPSHOTS]);
            write_files(&ensemble, 0, &foreign, tool);
            ensemble.run_for(SECOND);
            ensemble.assert_logged(0, SAVED_AGAIN);
            assert!(!ensemble.files(0, "replaced.snapshot.").is_empty());

            for prefix in ["/after", "/later", "/last"] {
                fill(&mut session, prefix);
            }
            assert_survives_kill(&mut ensemble, &["/before", "/after", "/last"]);
            assert!(ensemble.tree(0, |tree| tree.get("/foreign0").is_none()));
            assert!(!ensemble.has_logged(0, "data is damaged"));
        });
    }
}

#[test]
fn a_server_does_not_start_from_the_snapshot_of_another_one() {
    for digests in [NO_PURGING, NO_DIGESTS] {
        // The foreign snapshot is within the log, or after its end.
        for prefixes in [&[][..], &["/foreign", "/more"]] {
            for_seeds(SEEDS, |seed| {
                let foreign = only_snapshots(files_of_another_server(seed, &[MANY_SNAPSHOTS, digests], prefixes));
                let (mut server, mut session) = start_filled(seed, 1, &[FEW_SNAPSHOTS, digests]);
                fill(&mut session, "/after");
                write_files(&server, 0, &foreign, Tool::Renaming);
                server.kill(&[0]);

                let error = refusal(&mut server);
                assert!(error.contains(MIXED), "{error}");

                server.disk(0, |disk| {
                    for path in foreign.keys() {
                        disk.remove_unrecorded(path);
                    }
                });
                server.restart(&[0]);
                assert_has_znodes(&server, 0, &["/before", "/after"]);
            });
        }
    }
}

/// A copy of a server has the same log, up to the point at which it was made.
#[test]
fn a_server_does_not_start_from_the_snapshot_of_its_own_copy() {
    for_seeds(SEEDS, |seed| {
        let (mut server, _session) = start_filled(seed, 1, &[MANY_SNAPSHOTS, NO_DIGESTS]);
        server.kill(&[0]);
        let original = read_files(&server, 0, "");
        server.restart(&[0]);
        fill(&mut server.session(0), "/copy");
        server.kill(&[0]);
        let of_copy = only_snapshots(read_files(&server, 0, ""));

        server.disk(0, |disk| {
            for path in disk.paths() {
                disk.remove_unrecorded(&path);
            }
        });
        write_files(&server, 0, &original, Tool::Renaming);
        server.add_config_line(FEW_SNAPSHOTS);
        server.restart(&[0]);
        for prefix in ["/after", "/later"] {
            fill(&mut server.session(0), prefix);
        }
        server.kill(&[0]);

        write_files(&server, 0, &of_copy, Tool::Renaming);
        let error = refusal(&mut server);
        assert!(error.contains(MIXED), "{error}");
    });
}

/// Regression: a standalone server recorded the end of its log only when it started and stopped. After a kill, it took
/// the zeros for space that it had never used, and served without the writes.
#[test]
fn a_killed_server_refuses_a_log_whose_last_blocks_are_zeros() {
    for_seeds(SEEDS, |seed| {
        let (mut server, mut session) = start_filled(seed, 1, &[FEW_SNAPSHOTS]);
        for path in ["/one", "/two", "/three"] {
            session.create(path, &[1; 3000], PERSISTENT).expect("it serves");
        }
        server.run_for(3 * SECOND);
        server.kill(&[0]);

        let (segment, offset) = server.find_in_log(0, "/three").expect("the server has logged it");
        let erase_end = |bytes: &mut Vec<u8>| bytes[offset - offset % BLOCK..].fill(0);
        server.damage(0, |disk| disk.corrupt(&segment, erase_end));
        let error = refusal(&mut server);
        assert!(error.contains("this server had already reached"), "{error}");
    });
}

#[test]
fn a_member_that_finds_the_snapshot_of_another_server_heals() {
    for_seeds(SEEDS, |seed| {
        let foreign = only_snapshots(files_of_another_server(seed, &[MANY_SNAPSHOTS], &["/foreign"]));
        let (mut ensemble, _session) = start_filled(seed, 3, &[FEW_SNAPSHOTS]);
        ensemble.kill(&[0]);
        write_files(&ensemble, 0, &foreign, Tool::Renaming);
        ensemble.restart(&[0]);

        ensemble.assert_logged(0, MIXED);
        assert_has_znodes(&ensemble, 0, &["/before"]);
        assert!(ensemble.tree(0, |tree| tree.get("/foreign0").is_none()));
    });
}
