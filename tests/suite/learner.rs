//! State transfers that stall: a learner completes the handshake and then stops reading, or the leader stops sending.

use std::fs;
use std::io::{Read, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use codec::quorum::{PeerPacket, encode};
use ids::{Epoch, Sid, Zxid};
use proto::quorum::kind;
use support::ensemble::{Ensemble, Settings};
use support::wire::{Writer, opcode};
use zab::message::{Hello, Packet};

use crate::under_test;

/// ZooKeeper's error code for a znode that already exists.
const NODE_EXISTS: i32 = -110;
/// The length of a LEADERINFO packet.
const INFO_LEN: usize = 24;
/// The length of LEADERINFO plus the SNAP header that follows it.
const HEADS_LEN: usize = INFO_LEN + 20;

/// Returns a member's quorum address from its configuration.
pub fn quorum_address(ensemble: &Ensemble, index: usize) -> SocketAddr {
    let config = fs::read_to_string(ensemble.member(index).config_path()).expect("every member has one");
    let key = format!("server.{}=", index + 1);
    let line = config.lines().find_map(|line| line.strip_prefix(&key)).expect("it lists itself");
    line.rsplit_once(':').expect("the election port is last").0.parse().expect("an address")
}

/// Connects as an observer without data, and sends the handshake that makes the leader send its whole state.
fn connect_as_observer(leader: SocketAddr, sid: u64) -> TcpStream {
    let mut learner = TcpStream::connect(leader).expect("a leader listens");
    learner.set_read_timeout(Some(Duration::from_secs(60))).expect("the timeout is not zero");
    let (sid, accepted_epoch) = (Sid::new(sid), Epoch::new(0));
    let hello = Hello { sid, is_observer: true, accepted_epoch, config_version: 0, is_ringkeeper: false, origin: None };
    let mut said = Vec::new();
    encode(&PeerPacket::Zab(Packet::Hello(hello)), &mut said);
    encode(&PeerPacket::Zab(Packet::AckEpoch { last: Zxid::ZERO, current_epoch: None }), &mut said);
    learner.write_all(&said).expect("the leader reads");
    learner
}

/// The server used to stop when a snapshot became due while it was sending the tree to a learner.
#[test]
fn a_learner_that_does_not_read_does_not_block_the_leader() {
    let kind_of_all = under_test();
    let kinds = [kind_of_all.clone(), kind_of_all.clone(), kind_of_all];
    let ensemble = Ensemble::start(&kinds, Settings::new().line("snapCount", 300));
    let leader = ensemble.wait_for_agreement();
    let mut client = ensemble.session(leader);
    // Together these znodes exceed the socket buffers.
    for parent in 0..30 {
        let mut multi = Writer::new();
        for number in 0..500 {
            multi = multi.int(opcode::CREATE).byte(0).int(-1);
            multi = multi.string(&format!("/n{parent}-{number}")).buffer(Some(&[7; 900])).open_acl().int(0);
        }
        client.call(opcode::MULTI, &multi.int(-1).byte(1).int(-1).done()).expect("all paths are new");
    }

    let mut learner = connect_as_observer(quorum_address(&ensemble, leader), 9);
    let mut heads = [0; HEADS_LEN];
    learner.read_exact(&mut heads).expect("the leader answers");
    assert_eq!(heads[INFO_LEN..INFO_LEN + 4], kind::SNAP.to_be_bytes(), "{heads:?}");

    for _ in 0..1_000 {
        client.set("/n0-0", &[7; 10_000], -1).expect("the leader accepts writes");
    }
    assert_eq!(ensemble.wait_for_agreement(), leader);
    client.close();
}

/// An observer beyond `leader.maxConcurrentSnapSyncs` is sent no state, and has to reconnect.
#[test]
fn a_leader_limits_concurrent_state_transfers_to_observers() {
    let kind_of_all = under_test();
    let kinds = [kind_of_all.clone(), kind_of_all.clone(), kind_of_all];
    let ensemble = Ensemble::start(&kinds, Settings::new().line("leader.maxConcurrentSnapSyncs", 1));
    let address = quorum_address(&ensemble, ensemble.wait_for_agreement());
    let mut first = connect_as_observer(address, 8);
    let mut heads = [0; HEADS_LEN];
    first.read_exact(&mut heads).expect("the leader answers");
    assert_eq!(heads[INFO_LEN..INFO_LEN + 4], kind::SNAP.to_be_bytes(), "{heads:?}");
    let mut said = Vec::new();
    // The connection may be closed or reset, before or after LEADERINFO.
    let _ = connect_as_observer(address, 9).read_to_end(&mut said);
    assert!(said.len() <= INFO_LEN, "{said:?}");
}

/// Returns how many elections a member has started.
fn elections(ensemble: &Ensemble, index: usize) -> usize {
    ensemble.member(index).log().matches("looking for a leader").count()
}

/// Creates `/n0`, `/n1` and so on, of one megabyte each. The busy disks may make a leader step down, which is the only
/// accepted reason for it to close the connection.
fn create_large_nodes(ensemble: &Ensemble, count: usize) {
    // Elections are counted once per connection, because a leader may answer one write and step down before the next is
    // sent.
    let connect = || {
        let leader = ensemble.wait_for_agreement();
        (leader, elections(ensemble, leader), ensemble.session(leader))
    };
    let (mut leader, mut searched, mut client) = connect();
    for number in 0..count {
        let body = Writer::new().string(&format!("/n{number}")).buffer(Some(&[7; 1_000_000])).open_acl().int(0).done();
        let mut codes = vec![0];
        let code = loop {
            if let Ok(reply) = client.try_call(opcode::CREATE, &body) {
                break reply.err;
            }
            ensemble.wait_for("an election on the leader that closed the connection", |_| {
                (elections(ensemble, leader) > searched).then_some(())
            });
            codes.push(NODE_EXISTS);
            (leader, searched, client) = connect();
        };
        assert!(codes.contains(&code), "/n{number}: {code}");
    }
}

/// A leader that stalls while it sends its state counts as lost, like any silent leader. The learner then finds the
/// next one.
#[test]
fn a_learner_leaves_a_leader_that_falls_silent_while_it_sends_its_state() {
    const OBSERVER: usize = 3;
    let kind_of_all = under_test();
    let kinds = [kind_of_all.clone(), kind_of_all.clone(), kind_of_all.clone(), kind_of_all];
    let mut ensemble = Ensemble::start(&kinds, Settings::new().observers(1).line("snapCount", 20));
    create_large_nodes(&ensemble, 80);
    let leader = ensemble.wait_for_agreement();
    // With a snapshot on disk, and a log that is not much shorter, the leader sends its state instead of its history.
    let snapshots = ensemble.member(leader).data_dir().join("version-2/ringkeeper/snapshots");
    ensemble.wait_for("a snapshot", |_| {
        let mut names = fs::read_dir(&snapshots).ok()?.flatten().map(|entry| entry.file_name());
        names.any(|name| !name.to_string_lossy().ends_with(".tmp")).then_some(())
    });
    ensemble.kill(OBSERVER);
    ensemble.wipe(OBSERVER);
    ensemble.spawn(OBSERVER);
    let receives =
        |ensemble: &Ensemble| ensemble.member(OBSERVER).log().contains("receiving a snapshot from the leader");
    ensemble.wait_for("the state transfer", |ensemble| receives(ensemble).then_some(()));
    ensemble.stop(leader);
    ensemble.wait_until_serving(OBSERVER);
    assert_ne!(ensemble.wait_for_leader(), leader);
    let mut client = ensemble.session(OBSERVER);
    client.sync();
    assert!(client.get("/n79", false).is_ok());
}
