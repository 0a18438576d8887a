//! Seeds from the test data of other crates: captures of ZooKeeper, certificates and key stores.

use std::fs;
use std::path::{Path, PathBuf};

use proto::election::{decode_notification, encode_notification};
use proto::frame::HEADER_LEN;
use proto::jute::Reader;

use crate::{home, write};

const PROTO_CAPTURES: &str = "../../net/proto/testdata";
/// The length of a quorum packet's type and zxid.
const PACKET_HEADER_LEN: usize = 12;
const SNAPSHOT_HEADER_LEN: usize = 16;
const JKS_MAGIC_LEN: usize = 4;

/// Writes the corpora of the protocols between members, of ZooKeeper's files, and of TLS.
pub(crate) fn write_seeds() {
    write("fuzz_quorum", &quorum());
    write("fuzz_election", &elections());
    write("fuzz_config_text", &ensemble_configs());
    write("fuzz_peer_packet", &captures("proto/testdata/"));
    write("fuzz_txn", &txns());
    write("fuzz_log_end", &txns());
    write("fuzz_snapshot", &snapshots());

    write("fuzz_x509_name", &subjects());
    write("fuzz_key_store", &files_in("../../src/base/tls/testdata"));
    write("fuzz_revocation", &files_in("../../src/base/tls/testdata/revoked"));
    let certificate = include_bytes!("../../../src/base/tls/testdata/constrained.der");
    write("fuzz_certificate", &[certificate]);
    let key_store = include_bytes!("../../../src/base/tls/testdata/both.jks");
    write("fuzz_jks", &[&key_store[JKS_MAGIC_LEN..]]);
}

/// Returns encoded certificate subjects, which are the first column of a table.
fn subjects() -> Vec<Vec<u8>> {
    let table = include_str!("../../../src/base/tls/testdata/names.tsv");
    let column = table.lines().filter_map(|line| line.split('\t').next());
    column.map(decode_hex).collect()
}

/// Returns the contents of the files in `folder`, without its subfolders.
fn files_in(folder: &str) -> Vec<Vec<u8>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(home().join(folder)).expect("the test data exists") {
        let path = entry.expect("the folder is readable").path();
        if path.is_file() {
            files.push(fs::read(path).expect("the file is readable"));
        }
    }
    files
}

fn decode_hex(hex: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for pair in hex.as_bytes().chunks(2) {
        let pair = str::from_utf8(pair).expect("hex is ASCII");
        bytes.push(u8::from_str_radix(pair, 16).expect("two hex digits"));
    }
    bytes
}

/// Reads a test's capture file, which is one line of hex.
fn captured(path: &Path) -> Vec<u8> {
    let hex = fs::read_to_string(path).expect("a capture is one line of hex");
    decode_hex(hex.trim())
}

/// Returns the codec tests' captures whose names contain `part`, sorted by name.
fn captures(part: &str) -> Vec<Vec<u8>> {
    captures_in(&["../../src/base/codec/testdata", PROTO_CAPTURES], part)
}

fn captures_in(folders: &[&str], part: &str) -> Vec<Vec<u8>> {
    let listed = folders
        .iter()
        .flat_map(|folder| fs::read_dir(home().join(folder)).expect("the captures are there"));
    let mut paths: Vec<PathBuf> = listed.map(|entry| entry.expect("listed").path()).collect();
    paths.sort();
    paths.retain(|path| path.to_string_lossy().contains(part));
    assert!(!paths.is_empty(), "no capture is named {part}");
    paths.iter().map(|path| captured(path)).collect()
}

/// Returns whole connections, and single notifications without their length prefix. One notification is in Ringkeeper's
/// extended form.
fn elections() -> Vec<Vec<u8>> {
    let notifications = captures_in(&[PROTO_CAPTURES], "_notification_");
    let mut seeds = Vec::new();
    for initial in captures_in(&[PROTO_CAPTURES], "_initial_") {
        seeds.push([initial, notifications.concat()].concat());
    }

    let mut extended = Vec::new();
    let mut notification = decode_notification(&notifications[0][HEADER_LEN..]).expect("a capture");
    notification.capabilities = Some(0);
    encode_notification(&notification, &mut extended);
    for frame in notifications.iter().chain([&extended]) {
        seeds.push(frame[HEADER_LEN..].to_vec());
    }
    seeds
}

/// Returns the configurations in the captured notifications, and one with every kind of line.
fn ensemble_configs() -> Vec<Vec<u8>> {
    let every = "server.1=a:1:2|b:3:4:observer;2181\nserver.2=[::1]:5:6;[::]:7\ngroup.1=1:2\nweight.2=3\nversion=1f";
    let mut seeds = Vec::new();
    for frame in captures_in(&[PROTO_CAPTURES], "_notification_") {
        let notification = decode_notification(&frame[HEADER_LEN..]).expect("a capture");
        if let Some(config) = notification.config {
            seeds.push(config.as_bytes().to_vec());
        }
    }
    seeds.push(every.as_bytes().to_vec());
    seeds
}

/// Returns each quorum port packet on its own, and all of them concatenated.
fn quorum() -> Vec<Vec<u8>> {
    let mut packets = captures_in(&[PROTO_CAPTURES], "");
    packets.push(packets.concat());
    packets
}

/// Returns the data of captured packets. A packet is a type (i32), a zxid (i64) and a data buffer.
fn txns() -> Vec<Vec<u8>> {
    let entry = |packet: Vec<u8>| {
        let mut reader = Reader::new(packet.get(PACKET_HEADER_LEN..).expect("a packet has a header"));
        reader
            .buffer()
            .expect("a packet's data is whole")
            .expect("and not null")
            .to_vec()
    };
    ["_INFORM_", "_PROPOSAL_"]
        .into_iter()
        .flat_map(captures)
        .map(entry)
        .collect()
}

/// Returns snapshot bodies. A file has a header before the body, and a stream has none.
fn snapshots() -> Vec<Vec<u8>> {
    let files = captures("_snapshot_")
        .into_iter()
        .map(|file| file[SNAPSHOT_HEADER_LEN..].to_vec());
    files.chain(captures("_SNAP_stream")).collect()
}
