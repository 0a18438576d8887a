//! Large values in an ensemble must not cause a member to be dropped.
//!
//! The tests write large values from many clients at once, or over slow links. All writes must succeed, and the
//! members' logs must show no new election.

use std::fs;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use support::client::Session;
use support::ensemble::{self, Ensemble};
use support::server::{Server, Settings, free_address};
use support::wire::create_mode::PERSISTENT;
use support::wire::{ANY_VERSION, code, opcode, record};

use crate::under_test;

/// Close to the default limit of a request.
const VALUE_LEN: usize = 1_000_000;
/// The number of writers, and of outstanding requests per writer. Together they are several times what a leader keeps
/// in memory.
const WRITERS: usize = 20;
const REQUESTS: usize = 5;
/// A slow link pauses after each piece of this length. A value of [`VALUE_LEN`] bytes has 61 full pieces, so it takes
/// 1.5 s, which is three times as long as a leader may be silent.
const PIECE_LEN: usize = 16 * 1024;
const PIECE_PAUSE: Duration = Duration::from_millis(25);
/// The ensemble size.
const MEMBERS: usize = 3;

/// Waits until a member has begun to serve clients, and returns how many elections its log reports.
fn election_count(member: &Server) -> usize {
    member
        .wait_for_log("serving clients")
        .matches("looking for a leader")
        .count()
}

fn write_large_values(mut session: Session, path: &str) {
    session.connection().set_limit(ensemble::LIMIT);
    session.create(path, b"", PERSISTENT).expect("the name is new");
    let body = record::set_data(path, &vec![7; VALUE_LEN], ANY_VERSION);
    for _ in 0..REQUESTS {
        session.send(opcode::SET_DATA, &body);
    }
    for _ in 0..REQUESTS {
        let reply = session
            .receive_reply()
            .unwrap_or_else(|end| panic!("{path}: {end:?} instead of a reply"));
        assert_eq!(reply.err, code::OK, "{path}");
    }
}

/// Followers that fell behind the leader's in-memory history were served from its disk, and used to be disconnected for
/// acknowledging what they had been sent. Stopping one follower during the writes guarantees that it falls behind.
#[test]
fn many_megabyte_writes_do_not_disconnect_a_follower() {
    let kind = under_test();
    let settings = ensemble::Settings::new().line("syncLimit", 200);
    let mut ensemble = Ensemble::start(&[kind.clone(), kind.clone(), kind], settings);
    let leader = ensemble.wait_for_agreement();
    let slow = (leader + 1) % MEMBERS;
    let counts = |ensemble: &Ensemble| [0, 1, 2].map(|index| election_count(ensemble.member(index)));
    let before = counts(&ensemble);

    ensemble.stop(slow);
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let session = ensemble.session(leader);
            scope.spawn(move || write_large_values(session, &format!("/writer-{writer}")));
        }
    });
    ensemble.cont(slow);

    let mut session = ensemble.session(slow);
    session.connection().set_limit(ensemble::LIMIT);
    session.sync();
    // The root has one child for each writer, and `zookeeper`.
    assert_eq!(
        session.children("/", false).expect("the root is there").len(),
        WRITERS + 1
    );
    assert_eq!(counts(&ensemble), before, "{}", ensemble.logs());
}

/// Starts a slow proxy to `to` and returns its address. It runs until the test process exits.
fn slow_proxy(to: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("loopback has free ports");
    let address = listener.local_addr().expect("it is bound");
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(to) else { continue };
            for (source, target) in [(&client, &server), (&server, &client)] {
                let source = source.try_clone().expect("the socket can be duplicated");
                let target = target.try_clone().expect("the socket can be duplicated");
                thread::spawn(move || trickle(source, target));
            }
        }
    });
    address
}

/// Copies `source` to `target`, and pauses after each full piece.
fn trickle(mut source: TcpStream, mut target: TcpStream) {
    let mut piece = [0; PIECE_LEN];
    while let Ok(len @ 1..) = source.read(&mut piece) {
        if target.write_all(&piece[..len]).is_err() {
            break;
        }
        if len == PIECE_LEN {
            thread::sleep(PIECE_PAUSE);
        }
    }
    // Shut down both sides. Ignore errors, because one may already be closed.
    let _ = source.shutdown(Shutdown::Both);
    let _ = target.shutdown(Shutdown::Both);
}

/// Starts members that reach each other's quorum port through slow proxies.
fn start_with_slow_links() -> Vec<Server> {
    let quorum: [SocketAddr; MEMBERS] = std::array::from_fn(|_| free_address());
    let election: [SocketAddr; MEMBERS] = std::array::from_fn(|_| free_address());
    let proxies = quorum.map(slow_proxy);

    let mut members = Vec::new();
    for (own_index, own_address) in quorum.iter().enumerate() {
        let mut settings = Settings::new().logged().line("initLimit", 40).line("syncLimit", 20);
        for (other_index, proxy) in proxies.iter().enumerate() {
            let route = if other_index == own_index { own_address } else { proxy };
            let addresses = format!("{route}:{}", election[other_index].port());
            settings = settings.line(&format!("server.{}", other_index + 1), addresses);
        }
        let member = Server::prepare(&under_test(), settings);
        fs::create_dir_all(member.data_dir()).expect("the directory is ours");
        fs::write(member.data_dir().join("myid"), format!("{}\n", own_index + 1)).expect("the directory is ours");
        members.push(member);
    }

    for member in &mut members {
        member.spawn().unwrap_or_else(|problem| panic!("{problem}"));
    }
    for member in &mut members {
        member
            .wait_until_serving()
            .unwrap_or_else(|problem| panic!("{problem}\n{}", member.log_tail(30)));
    }
    members
}

/// Pings are queued after a large value, and only complete packets used to count as a sign of life. Writing through
/// every member, including the leader, sends values over the slow links in both directions.
#[test]
fn a_slow_transfer_is_not_mistaken_for_a_silent_member() {
    let members = start_with_slow_links();
    let counts = || members.iter().map(election_count).collect::<Vec<_>>();
    let before = counts();
    for (index, member) in members.iter().enumerate() {
        let mut session = Session::open(member.address());
        let created = session.create(&format!("/from-{index}"), &vec![7; VALUE_LEN], PERSISTENT);
        assert!(created.is_ok(), "{created:?}\n{}", member.log_tail(30));
    }
    let logs: Vec<String> = members.iter().map(|member| member.log_tail(20)).collect();
    assert_eq!(counts(), before, "{}", logs.join("\n---\n"));
}
