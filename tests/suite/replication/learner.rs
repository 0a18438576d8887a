//! The limit on concurrent state transfers. `tests/sim/scenario` has transfers that stall.

use std::io::{Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use codec::quorum::{PeerPacket, encode};
use ids::{Epoch, Sid, Zxid};
use proto::quorum::kind;
use support::ensemble::{Ensemble, Settings};
use zab::message::{Hello, Packet};

use crate::under_test;

/// The length of a LEADERINFO packet.
const INFO_LEN: usize = 24;
/// The length of LEADERINFO plus the SNAP header that follows it.
const HEADS_LEN: usize = INFO_LEN + 20;

/// Connects as an observer without data, and sends the handshake that makes the leader send its whole state.
fn connect_as_observer(leader: SocketAddr, sid: u64) -> TcpStream {
    let mut learner = TcpStream::connect(leader).expect("a leader listens");
    learner
        .set_read_timeout(Some(Duration::from_secs(60)))
        .expect("the timeout is not zero");
    let sid = Sid::new(sid);
    let accepted_epoch = Epoch::new(0);
    let hello = Hello {
        sid,
        is_observer: true,
        accepted_epoch,
        config_version: 0,
        is_ringkeeper: false,
        origin: None,
    };
    let mut said = Vec::new();
    encode(&PeerPacket::Zab(Packet::Hello(hello)), &mut said);
    encode(
        &PeerPacket::Zab(Packet::AckEpoch {
            last: Zxid::ZERO,
            current_epoch: None,
        }),
        &mut said,
    );
    learner.write_all(&said).expect("the leader reads");
    learner
}

/// An observer beyond `leader.maxConcurrentSnapSyncs` is sent no state, and has to reconnect.
#[test]
fn a_leader_limits_concurrent_state_transfers_to_observers() {
    let kind_of_all = under_test();
    let kinds = [kind_of_all.clone(), kind_of_all.clone(), kind_of_all];
    let ensemble = Ensemble::start(&kinds, Settings::new().line("leader.maxConcurrentSnapSyncs", 1));
    let address = ensemble.quorum_address(ensemble.wait_for_agreement());
    let mut first = connect_as_observer(address, 8);
    let mut heads = [0; HEADS_LEN];
    first.read_exact(&mut heads).expect("the leader answers");
    assert_eq!(heads[INFO_LEN..INFO_LEN + 4], kind::SNAP.to_be_bytes(), "{heads:?}");
    let mut said = Vec::new();
    // The connection may be closed or reset, before or after LEADERINFO.
    let _ = connect_as_observer(address, 9).read_to_end(&mut said);
    assert!(said.len() <= INFO_LEN, "{said:?}");
}
