//! The proxy in front of ZooKeeper members, which keep no history of results and events.
//!
//! The tests suspend processes and inspect socket queues to put each fault at an exact point of a request.

use std::fs;
use std::net::SocketAddr;

use support::client::{Received, Session};
use support::ensemble::{Ensemble, Settings};
use support::proxy::Proxy;
use support::server::{Kind, free_address};
use support::wait::until;
use support::wire::create_mode::{PERSISTENT, PERSISTENT_SEQUENTIAL};
use support::wire::{ANY_VERSION, Reader, Stat, code, opcode, record};

use super::cluster::{Cluster, forward};
use super::{authenticate, create_private, watch_everything};
use crate::command_line::commands::binary;
use crate::under_test;

/// The length of a value that stands out in a socket's queue, and still fits into its buffer.
pub(super) const LARGE_LEN: usize = 20_000;
/// The index of the member that the tests suspend. It is the Ringkeeper follower with the higher id. If it wins the
/// election that follows, no other member can claim a session before it does.
const FROZEN_MEMBER: usize = 1;
/// The ZooKeeper member of [`start_with_java_leader`].
const JAVA_LEADER: usize = 2;

// The types of watch events.
const CREATED: i32 = 1;
const DELETED: i32 = 2;
const DATA_CHANGED: i32 = 3;
const CHILDREN_CHANGED: i32 = 4;

/// Starts an ensemble in which a frozen member causes no election.
fn start(kinds: &[Kind]) -> Cluster {
    Cluster::start(kinds, Settings::new().property("ringkeeper.suspectAfterMs", 60_000))
}

/// Starts two Ringkeeper followers and a ZooKeeper leader, which is the last member.
fn start_with_java_leader() -> Cluster {
    let mut cluster = start(&[under_test(), under_test(), Kind::ZooKeeper395]);
    // Replace the leader until ZooKeeper wins an election.
    loop {
        let leader = cluster.ensemble.wait_for_agreement();
        if leader == JAVA_LEADER {
            break;
        }
        cluster.ensemble.kill(leader);
        cluster.ensemble.wait_for_leader();
        cluster.ensemble.restart(leader);
    }
    cluster.wait_until_all_are_in_step();
    cluster
}

/// Suspends [`FROZEN_MEMBER`], which has this session, and sends it a sequential create.
fn create_on_frozen_member(ensemble: &mut Ensemble, session: &mut Session) {
    ensemble.stop(FROZEN_MEMBER);
    session.send(opcode::CREATE, &record::create("/job-", b"", PERSISTENT_SEQUENTIAL));
}

/// Kills the ZooKeeper leader and resumes [`FROZEN_MEMBER`]. Counts the sequential znodes after the election.
fn count_after_election(ensemble: &mut Ensemble) -> usize {
    ensemble.kill(JAVA_LEADER);
    ensemble.cont(FROZEN_MEMBER);
    ensemble.wait_for_leader();
    // This write is ordered after any write that the member still held from before the election.
    let mut session = ensemble.session(FROZEN_MEMBER);
    session.set("/", b"", ANY_VERSION).expect("it serves");
    let children = session.children("/", false).expect("it serves");
    children.iter().filter(|name| name.starts_with("job-")).count()
}

fn send_large_set(session: &mut Session, path: &str) -> i32 {
    session.send(opcode::SET_DATA, &record::set_data(path, &[0; LARGE_LEN], ANY_VERSION))
}

/// Waits until a large value has arrived on a connection to this address, whose process is suspended.
pub(super) fn wait_for_unread_value(address: SocketAddr) {
    let local_port = format!(":{:04X}", address.port());
    let holds_value = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_slot, local, _remote, _state, queues, ..] = fields[..] else {
            return false;
        };
        let Some((_, unread)) = queues.split_once(':') else {
            return false;
        };
        local.ends_with(&local_port) && usize::from_str_radix(unread, 16).is_ok_and(|len| len >= LARGE_LEN)
    };
    until("the value has arrived", || {
        // Java uses IPv6 sockets for IPv4 too.
        let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
        tables.concat().lines().any(holds_value)
    });
}

/// Removes the events that the session has received, and returns the path and type of each, sorted.
fn take_events(session: &mut Session) -> Vec<(String, i32)> {
    session.sync();
    let mut events: Vec<_> = session.events.drain(..).map(|event| (event.path, event.kind)).collect();
    events.sort();
    events
}

#[test]
#[ignore = "takes long"]
fn one_shot_watches_and_digest_identities_move_between_java_members() {
    let mut cluster = start(&vec![Kind::ZooKeeper395; 3]);
    let (follower, leader) = cluster.follower_and_leader();
    let mut writer = cluster.ensemble.session(leader);
    let mut session = cluster.session_on(follower);
    authenticate(&mut session);
    create_private(&mut session, "/private");
    for path in ["/changed", "/deleted", "/parent", "/unchanged"] {
        session.create(path, b"", PERSISTENT).unwrap();
        session.exists(path, true).unwrap();
        session.children(path, true).unwrap();
    }
    assert_eq!(session.exists("/created", true), Err(code::NO_NODE));

    cluster.while_the_proxy_is_frozen(|ensemble| {
        ensemble.kill(follower);
        writer.set("/changed", b"", 0).unwrap();
        writer.create("/created", b"", PERSISTENT).unwrap();
        writer.delete("/deleted", 0).unwrap();
        writer.create("/parent/child", b"", PERSISTENT).unwrap();
    });
    until("the session has moved", || cluster.moves() > 0);
    let missed = [
        ("/changed", DATA_CHANGED),
        ("/created", CREATED),
        ("/deleted", DELETED),
        ("/parent", CHILDREN_CHANGED),
    ];
    assert_eq!(
        take_events(&mut session),
        missed.map(|(path, kind)| (path.to_owned(), kind))
    );

    for path in ["/changed", "/created", "/unchanged"] {
        session.set(path, b"", ANY_VERSION).unwrap();
    }
    assert_eq!(take_events(&mut session), [("/unchanged".to_owned(), DATA_CHANGED)]);
    assert!(session.get("/private", false).is_ok());
    assert_eq!(writer.get("/private", false), Err(code::NO_AUTH));
}

#[test]
#[ignore = "takes long"]
fn a_write_in_flight_or_a_persistent_watch_closes_the_connection_if_all_members_are_java() {
    let mut cluster = start(&vec![Kind::ZooKeeper395; 3]);
    let (follower, _) = cluster.follower_and_leader();
    let mut writing = cluster.session_on(follower);
    let mut watching = cluster.session_on(follower);
    writing.create("/node", b"", PERSISTENT).unwrap();
    watch_everything(&mut watching);

    // With all members frozen, the session cannot move before its write is in flight.
    for member in 0..3 {
        cluster.ensemble.stop(member);
    }
    send_large_set(&mut writing, "/node");
    wait_for_unread_value(cluster.ensemble.address(follower));
    cluster.ensemble.kill(follower);
    for member in (0..3).filter(|member| *member != follower) {
        cluster.ensemble.cont(member);
    }

    for session in [&mut writing, &mut watching] {
        assert_eq!(session.connection().receive(), Received::Closed);
    }
    until("both closes are counted", || {
        cluster.proxy.sum("closes_total", "no_history") == 2
    });
    let mut resumed = writing.reattach(cluster.address()).unwrap();
    assert_eq!(resumed.id(), writing.id());
    assert_eq!(resumed.exists("/node", false).unwrap().version, 0);
}

#[test]
#[ignore = "takes long"]
fn a_write_in_flight_on_a_java_member_is_recovered_by_a_ringkeeper_member() {
    // The member with the lowest id does not win the first election.
    let mut cluster = start(&[Kind::ZooKeeper395, under_test(), under_test()]);
    let java = 0;
    let leader = cluster.ensemble.wait_for_agreement();
    assert_ne!(leader, java);
    let mut session = cluster.session_on(java);
    let mut observer = cluster.ensemble.session(leader);
    session.create("/node", b"", PERSISTENT).unwrap();
    session.get("/node", true).unwrap();

    // The first write reaches the leader. The second does not get beyond the Java member.
    cluster.ensemble.stop(leader);
    let applied_xid = send_large_set(&mut session, "/node");
    wait_for_unread_value(cluster.ensemble.quorum_address(leader));
    cluster.ensemble.stop(java);
    let lost_xid = send_large_set(&mut session, "/node");
    wait_for_unread_value(cluster.ensemble.address(java));
    let applied = cluster.while_the_proxy_is_frozen(|ensemble| {
        ensemble.cont(leader);
        let stat = ensemble.wait_for("write", |_| {
            observer.exists("/node", false).ok().filter(|stat| stat.version == 1)
        });
        ensemble.kill(java);
        stat
    });

    let mut receive_stat = |xid| {
        let reply = session.receive_reply().unwrap();
        assert_eq!(reply.xid, xid);
        assert_eq!(reply.err, code::OK);
        assert_eq!(session.events.len(), 1);
        Stat::read(&mut Reader::new(&reply.body)).unwrap()
    };
    let first = receive_stat(applied_xid);
    let second = receive_stat(lost_xid);
    assert_eq!(first, applied);
    assert_eq!(second.version, 2);
    assert_eq!(take_events(&mut session), [("/node".to_owned(), DATA_CHANGED)]);
    assert_eq!(session.exists("/node", false), Ok(second));
    until("the recovered write is counted", || {
        cluster.proxy.metric("recovered_writes_total") == 1
    });
}

/// Regression: the follower kept the old connection through the election, and forwarded its write to the next leader.
#[test]
#[ignore = "takes long"]
fn a_write_that_was_repeated_under_a_java_leader_is_applied_once() {
    let mut cluster = start_with_java_leader();
    let route = free_address();
    forward(route, cluster.ensemble.address(FROZEN_MEMBER));
    cluster.proxy = Proxy::start(binary(), &[route, cluster.ensemble.address(0)], &["--fixed-members"]);
    let mut session = cluster.session_on(FROZEN_MEMBER);
    create_on_frozen_member(&mut cluster.ensemble, &mut session);
    assert_eq!(session.receive_reply().map(|reply| reply.err), Ok(code::OK));
    assert_eq!(count_after_election(&mut cluster.ensemble), 1);
    // The members closed their connections during the election, but the client's connection to the proxy must still
    // work.
    assert!(session.set("/", b"", ANY_VERSION).is_ok());
}

/// Regression: a follower forwarded a write from an abandoned connection to the next leader. The client had already
/// seen that its write was not applied.
#[test]
#[ignore = "takes long"]
fn a_write_that_its_client_abandoned_under_a_java_leader_is_not_applied_later() {
    let mut ensemble = start_with_java_leader().ensemble;
    let mut old = ensemble.session(FROZEN_MEMBER);
    create_on_frozen_member(&mut ensemble, &mut old);
    let mut new = ensemble.moved(&old, JAVA_LEADER);
    new.sync();
    assert_eq!(new.children("/", false).unwrap(), ["zookeeper"]);
    assert_eq!(count_after_election(&mut ensemble), 0);
}
