//! The log keeps several writes in flight, and still behaves as if it wrote one batch after another.

use proto::record::NO_WATCH;
use storage::MemDisk;
use support::wire::{ANY_VERSION, opcode, record};

use super::ensemble::{Session, Settings, SimEnsemble};
use super::request::{self, PERSISTENT};
use super::{SEEDS, Seed, for_seeds};
use sim::disk::{Calls, FileKind, LATENCY_MAX};
use sim::faults::{Crash, Fault};
use sim::files::zxid_in_name;
use sim::network::NodeId;
use sim::schedule::{MILLI, Micros, SECOND};

/// A durable write takes 0.3 to 1.5 s on a disk that is slower by this factor.
const SLOWNESS: u64 = 5000;
/// The time in which a request becomes durable on a normal disk, even with a latency spike.
const WRITE_TIME: Micros = 30 * MILLI;

const OVERLAP: &str = "ringkeeper.log.overlap=on";
const EARLIER: &str = "/earlier";
const LATER: &str = "/later";
const WON_COPIES: &str = "zk_log_resent_writes_won_count";

/// Starts servers that overlap their writes however fast their disks are.
fn start_overlapping(seed: Seed, voters: usize) -> SimEnsemble {
    start_with_depth(seed, voters, Settings::with(&[OVERLAP]))
}

fn start_with_depth(seed: Seed, voters: usize, settings: Settings<'_>) -> SimEnsemble {
    let mut ensemble = SimEnsemble::prepare(seed, voters, settings);
    ensemble.change_setup(|setup| setup.deployment.limits.overlap_depth = Some(4));
    ensemble.restart(&ensemble.all());
    ensemble
}

/// Opens a session at the leader, and waits until the logs are idle.
fn idle_session(ensemble: &SimEnsemble) -> Session {
    let session = ensemble.session(ensemble.wait_for_agreement());
    ensemble.run_for(3 * SECOND);
    session
}

/// Sends a create, and gives the servers time to log it.
fn send_create(ensemble: &SimEnsemble, session: &mut Session, path: &str) {
    session.send(opcode::CREATE, &request::create(path, None, PERSISTENT));
    ensemble.run_for(WRITE_TIME);
}

/// Sends a create whose write stays in flight on `node`.
fn send_slow_create(ensemble: &SimEnsemble, session: &mut Session, path: &str, node: NodeId) {
    let slow_disk = ensemble.inject(Fault::SlowDisk { node, times: SLOWNESS });
    send_create(ensemble, session, path);
    ensemble.lift(slow_disk);
}

/// Returns whether a durable file of `node` contains `text`.
fn is_durable(ensemble: &SimEnsemble, node: NodeId, text: &str) -> bool {
    let durable = ensemble.disk(node, MemDisk::crash);
    let mut files = durable.paths().into_iter().filter_map(|path| durable.bytes(&path));
    files.any(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes()))
}

/// Creates two znodes, of which the second becomes durable first on `node`. Neither is committed before both are.
fn create_out_of_order(ensemble: &SimEnsemble, node: NodeId, [earlier, later]: [&str; 2]) {
    let mut session = idle_session(ensemble);
    let applied = |server| ensemble.tree(server, |tree| tree.last_zxid());
    let applied_before = applied(node);

    send_slow_create(ensemble, &mut session, earlier, node);
    send_create(ensemble, &mut session, later);
    assert!(is_durable(ensemble, node, later), "the later write has not waited");
    assert!(!is_durable(ensemble, node, earlier));
    for server in ensemble.all() {
        assert_eq!(applied(server), applied_before, "n{server} is ahead of the log");
    }

    for _ in [earlier, later] {
        session.receive_reply().expect("it serves");
    }
    assert!(is_durable(ensemble, node, earlier));
}

fn cut_power(ensemble: &SimEnsemble, node: NodeId) {
    let power_failure = ensemble.crash(node, Crash::Power);
    ensemble.lift(power_failure);
}

#[test]
fn a_slow_write_holds_back_the_acknowledgement_of_a_later_one() {
    for_seeds(SEEDS, |seed| {
        // The leader of two voters needs its follower's ACK.
        for voters in [1, 2] {
            let ensemble = start_overlapping(seed, voters);
            let leader = ensemble.wait_for_agreement();
            create_out_of_order(&ensemble, (leader + 1) % voters, [EARLIER, LATER]);
        }
    });
}

/// The next leader sends the lost batch again, so the batch after it would continue the chain of checksums.
#[test]
fn a_batch_after_a_lost_one_does_not_return_at_the_second_power_failure() {
    for_seeds(SEEDS, |seed| {
        let mut ensemble = start_overlapping(seed, 3);
        let [leader, follower, successor] = ensemble.roles();
        let mut session = idle_session(&ensemble);
        send_slow_create(&ensemble, &mut session, EARLIER, follower);
        ensemble.partition([leader], [successor]);
        send_create(&ensemble, &mut session, LATER);
        assert!(is_durable(&ensemble, follower, LATER));

        let power_failure = ensemble.crash(follower, Crash::Power);
        ensemble.kill(&[leader]);
        // Tear the write that was in flight, unless the power failure has lost it.
        if let Some((path, offset)) = ensemble.find_in_log(follower, EARLIER) {
            ensemble.disk(follower, |disk| disk.corrupt(&path, |bytes| bytes[offset] = 0));
        }
        ensemble.lift(power_failure);
        assert_eq!(ensemble.wait_for_agreement(), successor);
        assert!(is_durable(&ensemble, follower, EARLIER));

        cut_power(&ensemble, follower);
        let mut session = ensemble.session(follower);
        assert!(session.exists(EARLIER, NO_WATCH).is_ok());
        assert!(session.exists(LATER, NO_WATCH).is_err());
        assert_eq!(ensemble.find_in_log(follower, LATER), None);
    });
}

/// Creates [`EARLIER`] with a write that stays in flight after its copy has made it durable.
fn create_by_a_copy(server: &SimEnsemble) -> Session {
    // The server learns that a write takes 15 to 75 ms, so the copy starts after the disk has recovered.
    let slow_disk = server.inject(Fault::SlowDisk { node: 0, times: 250 });
    let mut session = server.session(0);
    for _ in 0..100 {
        session.set("/", b"", ANY_VERSION).expect("it serves");
    }
    server.lift(slow_disk);
    // Its copies were useless while it learned that, so it has paused them.
    session.close();
    server.run_for(10 * SECOND);

    let mut session = server.session(0);
    let won_before = server.metric(0, WON_COPIES);
    let late_disk = server.inject(Fault::SlowDisk { node: 0, times: 50_000 });
    send_create(server, &mut session, EARLIER);
    server.lift(late_disk);
    session.receive_reply().expect("it serves");
    assert_eq!(server.metric(0, WON_COPIES), won_before + 1);
    session
}

#[test]
fn a_write_that_its_copy_has_overtaken_overwrites_nothing() {
    for_seeds(SEEDS, |seed| {
        for crash in [None, Some(Crash::Process), Some(Crash::Power)] {
            let server = start_overlapping(seed, 1);
            let mut session = create_by_a_copy(&server);
            session.create(LATER, b"", PERSISTENT).expect("it serves");
            if let Some(crash) = crash {
                server.lift(server.crash(0, crash));
                server.wait_until_serving(&[0]);
            }
            server.create(0, "/last", b"");
            server.run_for(LATENCY_MAX);

            cut_power(&server, 0);
            let mut session = server.session(0);
            for path in [EARLIER, LATER, "/last"] {
                assert!(session.exists(path, NO_WATCH).is_ok(), "{crash:?}: {path} is lost");
            }
        }
    });
}

#[test]
fn the_failure_of_a_write_that_its_copy_has_overtaken_stops_the_server() {
    for_seeds(SEEDS, |seed| {
        let mut server = start_overlapping(seed, 1);
        let _session = create_by_a_copy(&server);
        let calls = Calls::Syncs(FileKind::Segment);
        let _failure = server.inject(Fault::FailingCall { node: 0, calls });
        let exit = server.wait_for_exit(0);
        assert!(exit.contains("cannot write and sync"), "{exit}");
    });
}

/// Regression: with `autopurge.purgeInterval=24`, gaps made the log eight times as large until the next purge.
#[test]
fn gaps_at_most_triple_a_log_that_is_purged_at_intervals() {
    const WRITES: i64 = 3_000;
    const VALUE: [u8; 100] = [7; 100];
    const ENTRY_LEN_MAX: i64 = 200;
    const SEGMENT_KIB: u32 = 1024;
    let padding_bytes = |seed, overlap| {
        let mut server = SimEnsemble::prepare(seed, 1, Settings::with(&["autopurge.purgeInterval=24", overlap]));
        server.change_setup(|setup| setup.deployment.limits.overlap_depth = Some(8));
        server.set_segment_kib(SEGMENT_KIB);
        server.restart(&[0]);
        let mut session = idle_session(&server);
        let _slow_disk = server.inject(Fault::SlowDisk { node: 0, times: 10 });
        for _ in 0..WRITES {
            session.send(opcode::SET_DATA, &record::set_data("/", &VALUE, ANY_VERSION));
            server.run_for(MILLI / 2);
        }
        for _ in 0..WRITES {
            session.receive_reply().expect("it serves");
        }
        server.metric(0, "zk_log_padding_bytes")
    };

    let limit = 2 * WRITES * ENTRY_LEN_MAX + i64::from(SEGMENT_KIB << 10);
    for_seeds(2, |seed| {
        let unlimited = padding_bytes(seed, "ringkeeper.log.overlap=on");
        assert!(unlimited > 2 * limit, "{unlimited}");
        let rationed = padding_bytes(seed, "ringkeeper.log.overlap=auto");
        assert!((limit / 2..=limit).contains(&rationed), "{rationed}");
    });
}

/// Regression: the tree's size gave all members the same interval, so they wrote their snapshots together.
#[test]
fn the_interval_between_the_snapshots_of_a_large_tree_varies() {
    const VALUE: [u8; 2_000] = [7; 2_000];
    for_seeds(2, |seed| {
        let lines = ["snapCount=4", "autopurge.purgeInterval=0"];
        let server = SimEnsemble::start(seed, 1, Settings::with(&lines));
        let mut session = server.session(0);
        for number in 0..100 {
            session
                .create(&format!("/{number}"), &VALUE, PERSISTENT)
                .expect("it serves");
        }
        for _ in 0..700 {
            session.set("/0", &VALUE, ANY_VERSION).expect("it serves");
            server.run_for(5 * MILLI);
        }

        let snapshots = server.files(0, "snapshot.");
        let mut zxids: Vec<_> = snapshots
            .iter()
            .filter_map(|path| zxid_in_name(path.file_name()?.to_str()?))
            .collect();
        zxids.retain(|zxid| *zxid > 100);
        zxids.sort_unstable();
        let mut intervals: Vec<_> = zxids.windows(2).map(|pair| pair[1] - pair[0]).collect();
        intervals.sort_unstable();
        assert!(intervals[intervals.len() - 1] >= intervals[0] + 10, "{intervals:?}");
    });
}

#[test]
fn overlap_can_be_switched_off_and_on_again() {
    for_seeds(SEEDS, |seed| {
        let mut server = start_overlapping(seed, 1);
        create_out_of_order(&server, 0, [EARLIER, LATER]);

        server.terminate(0);
        server.add_config_line("ringkeeper.log.overlap=off");
        server.restart(&[0]);
        server.create(0, "/without", b"");
        server.run_for(3 * SECOND);
        server.terminate(0);

        server.add_config_line("ringkeeper.log.overlap=on");
        server.restart(&[0]);
        // The log leaves its old segment at a write, once the next segment is prepared.
        server.run_for(3 * SECOND);
        create_out_of_order(&server, 0, ["/third", "/fourth"]);

        cut_power(&server, 0);
        let mut session = server.session(0);
        for path in [EARLIER, LATER, "/without", "/third", "/fourth"] {
            assert!(session.exists(path, NO_WATCH).is_ok(), "{path} is lost");
        }
    });
}

/// Regression: if the task that marks an idle log wrote the backlog, the log's room was not published again. The member
/// then read nothing from any leader.
#[test]
fn a_follower_rejoins_after_its_disk_has_stalled_with_a_full_log() {
    for_seeds(SEEDS, |seed| {
        let settings = Settings {
            request_len_max: Some(8 << 10),
            ..Settings::with(&[OVERLAP])
        };
        let ensemble = start_with_depth(seed, 3, settings);
        let [leader, follower, _] = ensemble.roles();
        let mut session = idle_session(&ensemble);

        let stall = ensemble.inject(Fault::SlowDisk {
            node: follower,
            times: 1_000_000,
        });
        // These fit into the log's buffer, but leave no room for the longest write.
        for _ in 0..24 {
            session.set("/", &[7; 1000], ANY_VERSION).expect("the others commit");
        }
        let cut = ensemble.isolate(follower);
        ensemble.run_for(4 * LATENCY_MAX);
        ensemble.lift_all([stall, cut]);
        ensemble.run_for(LATENCY_MAX);

        ensemble.create(leader, LATER, b"");
        ensemble.run_for(SECOND);
        assert!(ensemble.status()[follower].is_serving);
        assert!(is_durable(&ensemble, follower, LATER));
    });
}
