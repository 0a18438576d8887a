//! The scrubber finds damage in the files of a running server, and afterwards a restart has all data.

use std::path::Path;

use proto::record::{ANY_VERSION, NO_WATCH};
use storage::MemDisk;
use support::wire::{code, opcode};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::{self, PERSISTENT};
use super::{Seed, for_seeds};
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

const SEEDS: u64 = 3;
/// This many znodes fill one segment and part of the next.
const ZNODES: usize = 30;
static VALUE: [u8; 3000] = [7; 3000];
/// A znode in the closed segment, and one in the open segment.
const IN_CLOSED_SEGMENT: &str = "/node05";
const IN_OPEN_SEGMENT: &str = "/node28";
/// Disables purging, so that the damaged files still exist at a restart.
const NO_PURGING: &str = "autopurge.purgeInterval=0";
const FREQUENT_SCRUBBING: [&str; 2] = [NO_PURGING, "ringkeeper.scrub.pauseMs=100"];
/// Enough time to find damage, and to write the snapshot that replaces it.
const HEALING_TIME: Micros = 3 * SECOND;
const DAMAGED_FILES: &str = "zk_scrub_damaged_files_count";
/// The default of `autopurge.snapRetainCount`.
const RETAINED_SNAPSHOTS: usize = 3;

fn fill(session: &mut Session) {
    for number in 0..ZNODES {
        let path = format!("/node{number:02}");
        session.create(&path, &VALUE, PERSISTENT).expect("it serves");
    }
}

fn start_filled(seed: Seed, lines: &[&str]) -> (SimEnsemble, Session) {
    let server = SimEnsemble::start(seed, 1, Settings::with(lines));
    let mut session = server.session(0);
    fill(&mut session);
    (server, session)
}

fn overwrite(disk: &MemDisk, path: &Path, offset: usize) {
    const GARBAGE: &[u8] = b"damage";
    disk.corrupt(path, |bytes| bytes[offset..][..GARBAGE.len()].copy_from_slice(GARBAGE));
}

fn damage_creation(ensemble: &SimEnsemble, node: NodeId, znode: &str) {
    let (segment, offset) = ensemble.find_in_log(node, znode).expect("the znode is in the log");
    ensemble.damage(node, |disk| overwrite(disk, &segment, offset));
}

fn assert_has_all_znodes(ensemble: &SimEnsemble, node: NodeId) {
    let mut session = ensemble.session(node);
    for number in 0..ZNODES {
        let path = format!("/node{number:02}");
        let (data, _) = session.get(&path, NO_WATCH).expect("the znode was acknowledged");
        let is_intact = data.is_some_and(|data| data == VALUE);
        assert!(is_intact, "the data of znode {number} has changed");
    }
}

fn assert_survives_kill(server: &mut SimEnsemble) {
    server.kill(&[0]);
    server.restart(&[0]);
    assert_has_all_znodes(server, 0);
}

/// What happens to a log segment.
#[derive(Clone, Copy)]
enum SegmentDamage {
    /// The record that creates a znode is overwritten.
    Record,
    Header,
    Emptied,
}

impl SegmentDamage {
    const ALL: [SegmentDamage; 3] = [Self::Record, Self::Header, Self::Emptied];

    /// Damages the segment of a standalone server that has the creation of `znode`.
    fn apply(self, server: &SimEnsemble, znode: &str) {
        const OFFSET_IN_HEADER: usize = 20;
        let (segment, in_record) = server.find_in_log(0, znode).expect("the znode is in the log");
        server.damage(0, |disk| match self {
            SegmentDamage::Record => overwrite(disk, &segment, in_record),
            SegmentDamage::Header => overwrite(disk, &segment, OFFSET_IN_HEADER),
            SegmentDamage::Emptied => disk.corrupt(&segment, Vec::clear),
        });
    }
}

#[test]
fn a_standalone_server_restarts_with_all_data_after_a_segment_was_damaged() {
    for znode in [IN_CLOSED_SEGMENT, IN_OPEN_SEGMENT] {
        for damage in SegmentDamage::ALL {
            for_seeds(SEEDS, |seed| {
                let (mut server, mut session) = start_filled(seed, &FREQUENT_SCRUBBING);

                damage.apply(&server, znode);
                server.run_for(HEALING_TIME);
                assert_eq!(server.metric(0, DAMAGED_FILES), 1);

                session.create("/later", b"", PERSISTENT).expect("it serves");
                assert_survives_kill(&mut server);
                assert!(server.session(0).exists("/later", NO_WATCH).is_ok());
            });
        }
    }
}

#[test]
fn a_damaged_snapshot_is_replaced_at_the_same_zxid_and_set_aside_at_a_later_one() {
    for_seeds(SEEDS, |seed| {
        // With the log damaged, every restart depends on the snapshot. The session is closed, so that it cannot expire.
        let (mut server, session) = start_filled(seed.with_log(), &FREQUENT_SCRUBBING);
        session.close();
        damage_creation(&server, 0, IN_CLOSED_SEGMENT);
        server.run_for(HEALING_TIME);

        // No write has happened since, so the new snapshot replaces the damaged one under the same name.
        let snapshots = server.files(0, "snapshot.");
        let offset_in_chunk = 30_000;
        server.damage(0, |disk| overwrite(disk, &snapshots[0], offset_in_chunk));
        server.run_for(HEALING_TIME);
        assert_eq!(server.metric(0, DAMAGED_FILES), 2);
        assert_eq!(server.files(0, "snapshot."), snapshots);
        server.assert_logged(0, "a chunk's checksum is wrong");

        // After further transactions, the new snapshot has another name, and the damaged one is set aside.
        server.session(0).close();
        server.damage(0, |disk| overwrite(disk, &snapshots[0], 0));
        server.run_for(HEALING_TIME);
        assert_eq!(server.metric(0, DAMAGED_FILES), 3);
        assert_eq!(server.files(0, "damaged-snapshot").len(), 1);
        assert!(!server.files(0, "snapshot.").contains(&snapshots[0]));
        assert_survives_kill(&mut server);
    });
}

/// Regression: the purge at startup kept the newest three snapshots, although they were damaged. It removed the intact
/// one that the server had just started from.
#[test]
fn a_purge_never_leaves_only_damaged_snapshots() {
    for_seeds(SEEDS, |seed| {
        let lines = [NO_PURGING, "ringkeeper.scrub.pauseMs=0", "snapCount=2"];
        let (mut server, mut session) = start_filled(seed.with_log(), &lines);
        while server.files(0, "snapshot.").len() <= RETAINED_SNAPSHOTS {
            session.set("/node00", &VALUE, ANY_VERSION).expect("it serves");
            server.run_for(10 * MILLI);
        }
        assert_eq!(server.metric(0, "zk_scrub_bytes_count"), 0, "the scrubber is disabled");

        server.kill(&[0]);
        let snapshots = server.files(0, "snapshot.");
        server.damage(0, |disk| {
            let offset_in_chunk = 5000;
            for path in snapshots.iter().rev().take(RETAINED_SNAPSHOTS) {
                overwrite(disk, path, offset_in_chunk);
            }
        });

        server.add_config_line("snapCount=100000");
        server.add_config_line("autopurge.purgeInterval=1");
        server.restart(&[0]);
        server.run_for(HEALING_TIME);
        server.assert_logged(0, "nothing is purged until the next snapshot");
        assert_survives_kill(&mut server);
    });
}

#[test]
fn a_member_heals_without_a_leader_and_then_leads_a_follower_past_the_damage() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = SimEnsemble::start(seed, 3, Settings::with(&FREQUENT_SCRUBBING));
        let [leader, damaged, lagging] = ensemble.roles();
        ensemble.kill(&[lagging]);
        fill(&mut ensemble.session(leader));
        ensemble.run_for(10 * MILLI);
        ensemble.kill(&[leader]);

        damage_creation(&ensemble, damaged, IN_CLOSED_SEGMENT);
        ensemble.run_for(HEALING_TIME);
        ensemble.kill(&[damaged]);

        ensemble.restart(&[damaged, lagging]);
        assert_has_all_znodes(&ensemble, lagging);
        assert_eq!(ensemble.status()[lagging].snapshots_adopted, 1);
        ensemble.run_for(HEALING_TIME);
        let damaged_files = ensemble.metric(lagging, DAMAGED_FILES);
        assert_eq!(damaged_files, 0, "its generation was replaced, not damaged");
    });
}

/// A snapshot replaces the damaged segment only if it covers the segment's last transaction. A snapshot from before
/// that transaction is committed would still make recovery start in the damaged segment.
#[test]
fn healing_waits_until_the_damaged_segment_is_committed() {
    for_seeds(SEEDS, |seed| {
        let layout = Some("replica+link+serve=0/log=1");
        let settings = Settings {
            layout,
            ..Settings::with(&FREQUENT_SCRUBBING)
        };
        let mut ensemble = SimEnsemble::start(seed, 3, settings);
        let [leader, first, second] = ensemble.roles();
        let mut session = ensemble.session(leader);
        fill(&mut session);

        let stalls = [first, second].map(|node| ensemble.stall(node, "log"));
        session.send(opcode::CREATE, &request::create("/uncommitted", None, PERSISTENT));
        // One sync in a hundred takes up to 15 ms, and the write may have to wait for an earlier one.
        ensemble.run_for(40 * MILLI);
        assert!(ensemble.find_in_log(leader, "/uncommitted").is_some());

        damage_creation(&ensemble, leader, IN_OPEN_SEGMENT);
        ensemble.run_for(HEALING_TIME);
        assert_eq!(ensemble.metric(leader, DAMAGED_FILES), 1);
        assert!(ensemble.files(leader, "snapshot.").is_empty());

        ensemble.lift_all(stalls);
        assert_eq!(session.receive_reply().expect("there is a quorum").err, code::OK);
        ensemble.run_for(HEALING_TIME);

        ensemble.kill(&[0, 1, 2]);
        // This proves that the former leader has healed: a member that finds damage at its start cannot form a quorum
        // with only one other member.
        ensemble.restart(&[leader, first]);
        assert_has_all_znodes(&ensemble, leader);
    });
}
