//! The limit on concurrent state transfers. `tests/sim/scenario` has transfers that stall.

use std::io::{ErrorKind, Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use codec::quorum::{PeerPacket, encode};
use ids::{Epoch, Sid, Zxid};
use proto::quorum::kind;
use support::ensemble::{Ensemble, Settings};
use zab::message::{Hello, Packet};

use crate::under_test;

/// How long a read may take. Only a hang reaches it.
const READ_LIMIT: Duration = Duration::from_secs(60);
/// The length of a LEADERINFO packet.
const LEADER_INFO_LEN: usize = 24;
/// The length of the SNAP packet that precedes the leader's state.
const SNAP_LEN: usize = 20;

fn send(stream: &mut TcpStream, packet: Packet) {
    let mut bytes = Vec::new();
    encode(&PeerPacket::Zab(packet), &mut bytes);
    stream.write_all(&bytes).expect("the leader reads");
}

/// Reads a packet of `len` bytes, and checks its kind.
#[track_caller]
fn expect_packet(stream: &mut TcpStream, kind: i32, len: usize) {
    let mut packet = vec![0; len];
    stream.read_exact(&mut packet).expect("the leader answers");
    assert!(packet.starts_with(&kind.to_be_bytes()), "{packet:?}");
}

/// Connects as an observer without data, and performs the handshake that asks the leader for its whole state.
fn connect_as_observer(leader: SocketAddr, sid: u64) -> TcpStream {
    let mut stream = TcpStream::connect(leader).expect("a leader listens");
    stream
        .set_read_timeout(Some(READ_LIMIT))
        .expect("the timeout is not zero");

    let hello = Hello {
        sid: Sid::new(sid),
        is_observer: true,
        accepted_epoch: Epoch::new(0),
        config_version: 0,
        is_ringkeeper: false,
        commits_early: false,
        origin: None,
    };
    send(&mut stream, Packet::Hello(hello));
    // Wait for this answer. A leader that refuses the next packet drops what it has not sent yet.
    expect_packet(&mut stream, kind::LEADER_INFO, LEADER_INFO_LEN);

    let ack_epoch = Packet::AckEpoch {
        last: Zxid::ZERO,
        current_epoch: None,
    };
    send(&mut stream, ack_epoch);
    stream
}

/// An observer beyond `leader.maxConcurrentSnapSyncs` is sent no state, and has to reconnect.
#[test]
fn a_leader_limits_concurrent_state_transfers_to_observers() {
    let kinds = [under_test(), under_test(), under_test()];
    let settings = Settings::new()
        .line("leader.maxConcurrentSnapSyncs", 1)
        .line("reconfigEnabled", true);
    let ensemble = Ensemble::start(&kinds, settings);
    let leader = ensemble.wait_for_agreement();
    let address = ensemble.quorum_address(leader);

    // This observer never acknowledges the state, so its transfer stays in progress.
    let unlisted_sid = 8;
    let mut first = connect_as_observer(address, unlisted_sid);
    expect_packet(&mut first, kind::SNAP, SNAP_LEN);

    let mut second = connect_as_observer(address, unlisted_sid + 1);
    let mut received = Vec::new();
    let end = second.read_to_end(&mut received).map_err(|error| error.kind());
    let is_closed = matches!(end, Ok(_) | Err(ErrorKind::ConnectionReset));
    assert!(is_closed, "the leader must close the connection: {end:?}");
    assert!(received.is_empty(), "{received:?}");
    // The limit is the reason, and not the timeout of the handshake.
    ensemble
        .member(leader)
        .wait_for_log("too many concurrent snapshot syncs");
}
