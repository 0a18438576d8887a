//! A member whose `jute.maxbuffer` is lower than the others' applies it only to its own clients.
//!
//! Such a member used to disconnect its leader at the first long write, and to rejoin in an endless loop.

use std::io::Write as _;
use std::net::TcpStream;

use proto::record::NO_WATCH;
use support::client::Connection;
use support::ensemble::{Ensemble, Settings};
use support::server::Kind;
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, Writer, opcode, record};

use crate::under_test;

/// The member that has the default limit.
const LIMITED: usize = 0;
const HIGH_LIMIT: usize = 16 << 20;
/// More than the default limit between members, which is 2 MiB.
const VALUE_LEN: usize = 3_000_000;
const WARNING: &str = "start all members with the same -Djute.maxbuffer";

/// Starts [`LIMITED`] with the leader priority `priority`, and two members of `others` with a higher limit.
fn start(others: &Kind, priority: u8) -> Ensemble {
    let mut ensemble = Ensemble::prepare(&[under_test(), others.clone(), others.clone()], Settings::new());
    ensemble.change_settings(LIMITED, |settings| settings.line("ringkeeper.leaderPriority", priority));
    for index in [1, 2] {
        ensemble.change_settings(index, |settings| settings.property("jute.maxbuffer", HIGH_LIMIT));
    }
    for index in 0..3 {
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();
    ensemble
}

fn write_elsewhere(ensemble: &Ensemble, path: &str) {
    let created = ensemble.session(1).create(path, &vec![7; VALUE_LEN], PERSISTENT);
    created.expect("that member allows it");
}

#[track_caller]
fn assert_has(ensemble: &Ensemble, path: &str) {
    let mut session = ensemble.session(LIMITED);
    session.sync();
    let stat = session.exists(path, NO_WATCH).expect("it was replicated");
    assert_eq!(stat.data_length as usize, VALUE_LEN);
}

fn warnings(ensemble: &Ensemble) -> usize {
    ensemble.member(LIMITED).wait_for_log(WARNING).matches(WARNING).count()
}

/// Checks that [`LIMITED`] gets long writes as proposals, from its own files, in a DIFF, and in a snapshot.
fn assert_follows(others: &Kind) {
    let mut ensemble = start(others, 0);
    write_elsewhere(&ensemble, "/first");
    write_elsewhere(&ensemble, "/second");
    assert_has(&ensemble, "/second");
    assert_eq!(warnings(&ensemble), 1);

    let mut session = ensemble.session(LIMITED);
    let refused = session.try_call(
        opcode::SET_DATA,
        &record::set_data("/first", &vec![7; 1 << 20], ANY_VERSION),
    );
    assert!(refused.is_err(), "the limit applies to its own clients");

    ensemble.kill(LIMITED);
    write_elsewhere(&ensemble, "/missed");
    ensemble.restart(LIMITED);
    assert_has(&ensemble, "/first");
    assert_has(&ensemble, "/missed");

    ensemble.kill(LIMITED);
    ensemble.wipe(LIMITED);
    ensemble.restart(LIMITED);
    assert_has(&ensemble, "/missed");
    ensemble.wait_for("one warning in each run", |ensemble| {
        (warnings(ensemble) == 3).then_some(())
    });
    ensemble.kill(LIMITED);
    ensemble.restart(LIMITED);
    assert_has(&ensemble, "/missed");
}

#[test]
fn a_member_with_a_lower_limit_follows_and_warns_once() {
    assert_follows(&under_test());
}

#[test]
#[ignore = "needs other programs"]
fn a_member_with_a_lower_limit_follows_zookeeper() {
    assert_follows(&Kind::ZooKeeper395);
}

#[test]
fn a_leader_with_a_lower_limit_orders_the_long_writes_of_other_members() {
    let ensemble = start(&under_test(), 9);
    ensemble.wait_for("the preferred leader", |ensemble| {
        ensemble.leader().filter(|leader| *leader == LIMITED)
    });
    write_elsewhere(&ensemble, "/forwarded");
    assert_has(&ensemble, "/forwarded");
    assert_eq!(warnings(&ensemble), 1);
}

#[test]
fn a_peer_that_has_not_joined_cannot_send_a_long_packet() {
    const FOLLOWER_INFO: i32 = 11;

    let ensemble = Ensemble::start(&vec![under_test(); 3], Settings::new());
    let leader = ensemble.wait_for_leader();
    let mut stream = TcpStream::connect(ensemble.quorum_address(leader)).expect("the leader listens");
    let zxid = 0;
    let head = Writer::new().int(FOLLOWER_INFO).long(zxid).int(VALUE_LEN as i32).done();
    stream.write_all(&head).expect("it is connected");

    ensemble.member(leader).wait_for_log("invalid data length 3000000");
    assert!(Connection::new(stream).closes());
}
