//! A value that changes in a server's memory, as with a faulty module.

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use support::client::Session;
use support::ensemble::Ensemble;
use support::server::{Server, Settings};
use support::wait;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, opcode, record};

use super::{HEALED, damage_log, settings, three_members};

const INTACT_VALUE: &[u8] = b"a value that a faulty memory module changes";
const CORRUPTED: &str = "a znode has been corrupted in memory";

/// Creates `/node`, and then writes more than a block of other data. The log keeps its last block in memory, so without
/// the padding [`flip_bit`] would also change the log's copy of the value.
fn create_node(session: &mut Session) {
    session.create("/node", INTACT_VALUE, PERSISTENT).expect("it serves");
    session.create("/padding", &[7; 5000], PERSISTENT).expect("it serves");
}

/// Returns the address range of a line in `/proc/<pid>/maps`, if it is writable memory without a file.
fn heap_range(line: &str) -> Option<Range<u64>> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    // The permissions `rw-p` mean writable and private, and the inode 0 means that no file is mapped.
    let [range, "rw-p", _offset, _device, "0", ..] = fields[..] else {
        return None;
    };
    let (start, end) = range.split_once('-').expect("it is a range");
    let address = |hex| u64::from_str_radix(hex, 16).expect("it is an address");
    Some(address(start)..address(end))
}

/// Flips a bit in every copy of [`INTACT_VALUE`] on the server's heap.
fn flip_bit(server: &Server) {
    let process = format!("/proc/{}", server.process_id().expect("it runs"));
    let memory = File::options()
        .read(true)
        .write(true)
        .open(format!("{process}/mem"))
        .expect("the process is ours");
    let literal = str::from_utf8(INTACT_VALUE).expect("it is text");
    let pattern = regex::bytes::Regex::new(literal).expect("it is a literal");
    let flipped = [INTACT_VALUE[0] ^ 1];
    let mut chunk = vec![0; 4 << 20];
    // The chunks overlap, so that no copy is split between two.
    let stride = chunk.len() - INTACT_VALUE.len();

    let maps = fs::read_to_string(format!("{process}/maps")).expect("it runs");
    for Range { start, end } in maps.lines().filter_map(heap_range) {
        for chunk_start in (start..end).step_by(stride) {
            let remaining_len = (end - chunk_start) as usize;
            let len = remaining_len.min(chunk.len());
            // The mapping may have been removed meanwhile.
            let Ok(len) = memory.read_at(&mut chunk[..len], chunk_start) else {
                break;
            };
            for found in pattern.find_iter(&chunk[..len]) {
                let address = chunk_start + found.start() as u64;
                memory.write_all_at(&flipped, address).expect("the mapping is writable");
            }
        }
    }
    assert_ne!(read_value(server), INTACT_VALUE, "the tree has no copy");
}

fn read_value(server: &Server) -> Vec<u8> {
    let (data, _) = Session::open(server.address()).get("/node", false).expect("it exists");
    data.expect("it has data")
}

/// Regression: the leader's digest came from cached checksums. The follower was blamed for the value that it had
/// received, and fetched it again and again, while the leader went on serving it.
#[test]
fn a_leader_reloads_a_corrupt_tree_instead_of_sending_it() {
    let mut ensemble = Ensemble::start(&three_members(), settings());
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
    assert_eq!(
        ensemble.check_equal().nodes["/node"].data.as_deref(),
        Some(INTACT_VALUE)
    );
    assert_eq!(ensemble.member(0).log().matches(HEALED).count(), 1);
}

/// Regression: each further snapshot was unusable, and replaced a usable one.
#[test]
fn a_standalone_server_stops_instead_of_writing_a_corrupt_snapshot() {
    let mut server = crate::start(Settings::new().line("snapCount", 100));
    let mut session = Session::open(server.address());
    create_node(&mut session);
    flip_bit(&server);

    let set_root = record::set_data("/", b"", ANY_VERSION);
    // Ten times `snapCount` writes are certain to start a snapshot.
    let has_stopped = (0..1000).any(|_| session.try_call(opcode::SET_DATA, &set_root).is_err());
    assert!(has_stopped, "{}", server.log());
    server.wait_for_log(CORRUPTED);
    let status = wait::value("it exits", || server.ended());
    assert_eq!(status.code(), Some(1));

    server.restart();
    assert_eq!(read_value(&server), INTACT_VALUE);
}
