//! A value that changes in a server's memory, as with a faulty module.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;

use support::client::Session;
use support::ensemble::Ensemble;
use support::server::{Server, Settings};
use support::wire::{Writer, opcode};

use super::{HEALED, damage_log, settings, three};

const RIGHT: &[u8] = b"a value that a faulty memory module changes";
const CORRUPTED: &str = "a znode has been corrupted in memory";

/// Creates `/node`, and writes more than a block after it, because the log keeps its last block in memory too.
fn create_node(session: &mut Session) {
    session.create("/node", RIGHT, 0).expect("it serves");
    session.create("/padding", &[7; 5000], 0).expect("it serves");
}

/// Flips a bit in every copy of [`RIGHT`] on the server's heap.
fn flip_bit(server: &Server) {
    let process = format!("/proc/{}", server.process_id().expect("it runs"));
    let memory = File::options()
        .read(true)
        .write(true)
        .open(format!("{process}/mem"))
        .expect("the process is ours");
    let pattern = regex::bytes::Regex::new(str::from_utf8(RIGHT).expect("it is text")).expect("it is a literal");
    let mut piece = vec![0; 4 << 20];
    for line in fs::read_to_string(format!("{process}/maps")).expect("it runs").lines() {
        let [range, "rw-p", _, _, "0", ..] = line.split_whitespace().collect::<Vec<_>>()[..] else {
            continue;
        };
        let (start, end) = range.split_once('-').expect("it is a range");
        let [start, end] = [start, end].map(|hex| u64::from_str_radix(hex, 16).expect("it is an address"));
        for at in (start..end).step_by(piece.len() - RIGHT.len()) {
            let len = piece.len().min((end - at) as usize);
            // The mapping may have been removed meanwhile.
            let Ok(len) = memory.read_at(&mut piece[..len], at) else {
                break;
            };
            for found in pattern.find_iter(&piece[..len]) {
                memory
                    .write_all_at(&[RIGHT[0] ^ 1], at + found.start() as u64)
                    .expect("the mapping is writable");
            }
        }
    }
    assert_ne!(value(server), RIGHT, "the tree has no copy");
}

fn value(server: &Server) -> Vec<u8> {
    Session::open(server.address())
        .get("/node", false)
        .expect("it exists")
        .0
        .expect("it has data")
}

/// Regression: the leader's digest came from cached checksums. The follower was blamed for the value that it had
/// received, and fetched it again and again, while the leader went on serving it.
#[test]
fn a_leader_reloads_a_corrupt_tree_instead_of_sending_it() {
    let mut ensemble = Ensemble::start(&three(), settings());
    create_node(&mut ensemble.session(0));
    ensemble.check_equal();
    // After a restart, the leader has the transaction only on disk.
    for index in 0..3 {
        ensemble.terminate(index);
    }
    damage_log(&ensemble, 0);
    for index in [1, 2] {
        ensemble.spawn(index);
    }
    let leader = ensemble.wait_for_leader();
    flip_bit(ensemble.member(leader));

    ensemble.spawn(0);
    ensemble.member(leader).wait_for_log(CORRUPTED);
    ensemble.member(0).wait_for_log(HEALED);
    ensemble.wait_until_all_serve();
    assert_eq!(ensemble.check_equal().nodes["/node"].data.as_deref(), Some(RIGHT));
    assert_eq!(ensemble.member(0).log().matches(HEALED).count(), 1);
}

/// Regression: each further snapshot was unusable, and replaced a usable one.
#[test]
fn a_standalone_server_stops_instead_of_writing_a_corrupt_snapshot() {
    let mut server = crate::start(Settings::new().line("snapCount", 100));
    let mut session = Session::open(server.address());
    create_node(&mut session);
    flip_bit(&server);
    let has_stopped = (0..1000).any(|_| session.try_call(opcode::SET_DATA, &set_root()).is_err());
    assert!(has_stopped, "{}", server.log());
    server.wait_for_log(CORRUPTED);
    let mut status = None;
    support::wait::until("it exits", || {
        status = server.ended();
        status.is_some()
    });
    assert_eq!(status.and_then(|status| status.code()), Some(1));
    server.restart();
    assert_eq!(value(&server), RIGHT);
}

fn set_root() -> Vec<u8> {
    Writer::new().string("/").buffer(Some(b"")).int(-1).done()
}
