//! Tests of the link role over loopback, against another link and against plain blocking sockets.

mod dialling;
mod flushing;
mod observer_master;

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::rc::Rc;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use config::{MemberLogin, MemberVerifier};
use futures_lite::future;
use net::dns::KnownNames;
use process::signals::{Stop, StopReason};
use runtime::notify::Notify;
use runtime::{Executor, sleep};
use rustix::net::{AddressFamily, SocketType, sockopt};

use super::links::{FINISH_MAX, Links};
use super::messages::{FromLink, LinkEnds, MemberPort, SocketId, ToLink, UNREAD_MAX_BYTES};
use super::{Endpoint, LinkSettings};
use crate::mailbox::{Inlet, MailboxEnds, near};

/// A timeout that is long enough even on a busy host.
const TIMEOUT: Duration = Duration::from_secs(20);

/// How long to wait before concluding that no message comes.
const SILENCE: Duration = Duration::from_millis(150);

/// More than the kernel buffers for a connection whose peer does not read.
const FLOOD_BYTES: usize = 48 << 20;

/// A link role, with the test acting as its replica.
struct Member {
    links: Rc<Links>,
    inlet: Inlet<FromLink>,
    heard: VecDeque<FromLink>,
    stop: Stop,
}

fn loopback() -> LinkSettings {
    let here = vec![Endpoint {
        host: Some("127.0.0.1".into()),
        port: 0,
    }];
    LinkSettings {
        tls: None,
        election: here.clone(),
        quorum: here,
        observer_master: None,
        bind_retries: Some(0),
        keepalive: true,
        login: None,
        accepted_max: 100,
        names: KnownNames::default(),
    }
}

impl Member {
    fn of(settings: LinkSettings) -> Member {
        let (_, from_replica) = near(Rc::default());
        let (to_replica, inlet) = near(Rc::default());
        let ends = LinkEnds {
            from_replica,
            to_replica,
            mailbox_room: Rc::default(),
        };
        let stop = Stop::default();
        let links = Rc::new(Links::new(settings, ends, stop.clone()));
        links.take([ToLink::Listen].into_iter());
        Member {
            links,
            inlet,
            heard: VecDeque::new(),
            stop,
        }
    }

    async fn listening() -> Member {
        let member = Member::of(loopback());
        member.until(|links| links.listening().len() == 2).await;
        member
    }

    async fn until(&self, what: impl Fn(&Links) -> bool) {
        let begun = Instant::now();
        while !what(&self.links) {
            assert!(begun.elapsed() < TIMEOUT, "timed out waiting for the condition");
            sleep(Duration::from_millis(1)).await;
        }
    }

    fn address(&self, member_port: MemberPort) -> SocketAddr {
        self.links
            .listening()
            .iter()
            .find(|listed| listed.0 == member_port)
            .expect("it listens there")
            .1
    }

    fn command(&self, messages: impl IntoIterator<Item = ToLink>) {
        self.links.take(messages.into_iter());
    }

    fn dial(&self, number: u64, to: SocketAddr) -> SocketId {
        self.dial_for(number, to, TIMEOUT)
    }

    fn dial_for(&self, number: u64, to: SocketAddr, timeout: Duration) -> SocketId {
        let socket = SocketId::dialled(number);
        let timeout_ms = timeout.as_millis() as u32;
        self.command([ToLink::Dial {
            socket,
            member_port: MemberPort::Quorum,
            host: to.ip().to_string().into(),
            port: to.port(),
            timeout_ms,
        }]);
        socket
    }

    fn send(&self, socket: SocketId, bytes: impl Into<Bytes>) {
        self.command([ToLink::Send {
            socket,
            bytes: bytes.into(),
        }]);
    }

    async fn recv(&mut self) -> FromLink {
        self.recv_within(TIMEOUT).await.expect("the link sends a message")
    }

    async fn recv_within(&mut self, time: Duration) -> Option<FromLink> {
        if self.heard.is_empty() {
            let too_late = async {
                sleep(time).await;
                None
            };
            self.heard.extend(future::or(self.inlet.receive(), too_late).await?);
        }
        self.heard.pop_front()
    }

    /// Returns the next message other than `Drained`.
    async fn recv_skipping_drained(&mut self) -> FromLink {
        loop {
            match self.recv().await {
                FromLink::Drained(_) => {}
                other => return other,
            }
        }
    }

    async fn expect_closed(&mut self, of: SocketId) -> String {
        match self.recv_skipping_drained().await {
            FromLink::Closed { socket, reason } if socket == of => reason.to_string(),
            other => panic!("{other:?} instead of the end of {of:?}"),
        }
    }

    async fn expect_accepted(&mut self) -> SocketId {
        match self.recv_skipping_drained().await {
            FromLink::Accepted { socket, .. } => socket,
            other => panic!("{other:?} instead of a connection"),
        }
    }

    async fn expect_opened(&mut self, socket: SocketId) {
        let heard = self.recv_skipping_drained().await;
        assert!(
            matches!(heard, FromLink::Opened(opened) if opened == socket),
            "{heard:?}"
        );
    }

    /// Receives `len` bytes, and acknowledges each piece with `Taken`.
    async fn expect_bytes(&mut self, of: SocketId, len: usize) -> Vec<u8> {
        let mut all = Vec::with_capacity(len);
        while all.len() < len {
            match self.recv_skipping_drained().await {
                FromLink::Bytes(socket, bytes) if socket == of => {
                    self.command([ToLink::Taken {
                        socket,
                        len: bytes.len(),
                    }]);
                    all.extend_from_slice(&bytes);
                }
                other => panic!("{other:?} after {} of {len} bytes", all.len()),
            }
        }
        assert_eq!(all.len(), len, "received more bytes than were sent");
        all
    }

    async fn expect_drained(&mut self, of: SocketId) {
        let heard = self.recv().await;
        assert!(matches!(heard, FromLink::Drained(socket) if socket == of), "{heard:?}");
    }

    async fn expect_nothing(&mut self) {
        if let Some(heard) = self.recv_within(SILENCE).await {
            panic!("{heard:?}");
        }
    }
}

/// Returns two connected members, each with its id for the connection. The first is the one that dialled.
async fn pair() -> (Member, SocketId, Member, SocketId) {
    let mut left = Member::listening().await;
    let mut right = Member::listening().await;
    let dialled = left.dial(1, right.address(MemberPort::Quorum));
    left.expect_opened(dialled).await;
    let accepted = right.expect_accepted().await;
    (left, dialled, right, accepted)
}

fn on_thread<F: Future<Output = ()>>(test: impl FnOnce() -> F + Send + 'static) -> thread::JoinHandle<()> {
    thread::spawn(|| run(test))
}

fn run<F: Future<Output = ()>>(test: impl FnOnce() -> F) {
    Executor::new(None).unwrap().run(test());
}

/// Returns pieces of random lengths, and their concatenation.
fn pieces(seed: u32, total_bytes: usize) -> (Vec<Bytes>, Vec<u8>) {
    let mut state = seed | 1;
    let mut next = move || {
        state ^= state << 13;
        state ^= state >> 17;
        state ^= state << 5;
        state as usize
    };
    let mut pieces = Vec::new();
    let mut all = Vec::new();
    while all.len() < total_bytes {
        let len = match next() % 16 {
            0 => next() % 200_000,
            1..3 => next() % 20_000,
            _ => next() % 200,
        };
        let piece: Vec<u8> = (0..len).map(|_| next() as u8).collect();
        all.extend_from_slice(&piece);
        pieces.push(Bytes::from(piece));
    }
    (pieces, all)
}

/// Returns a listening socket whose backlog is full, so that the kernel drops new connection attempts.
fn full_listener() -> (SocketAddr, OwnedFd, Vec<TcpStream>) {
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    rustix::net::listen(&socket, 0).unwrap();
    let address = SocketAddr::try_from(rustix::net::getsockname(&socket).unwrap()).unwrap();
    let mut queued = Vec::new();
    while let Ok(stream) = TcpStream::connect_timeout(&address, Duration::from_millis(200)) {
        queued.push(stream);
        assert!(queued.len() < 10, "a backlog of 0 should fill quickly");
    }
    (address, socket, queued)
}

/// Returns a port that is bound but not listening.
fn unlistened_port() -> (SocketAddr, OwnedFd) {
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    rustix::net::bind(&socket, &SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    (
        SocketAddr::try_from(rustix::net::getsockname(&socket).unwrap()).unwrap(),
        socket,
    )
}

#[test]
fn bytes_arrive_complete_and_in_order_in_both_directions_at_once() {
    run(|| async {
        let (mut left, dialled, mut right, accepted) = pair().await;
        let (there, there_all) = pieces(1, 8 << 20);
        let (back, back_all) = pieces(2, 8 << 20);
        let turns = there.chunks(20).zip(back.chunks(20)).count();
        assert!(turns > 10, "sent in many turns");
        for turn in there.chunks(20) {
            left.command(turn.iter().map(|b| ToLink::Send {
                socket: dialled,
                bytes: b.clone(),
            }))
        }
        for turn in back.chunks(20) {
            right.command(turn.iter().map(|b| ToLink::Send {
                socket: accepted,
                bytes: b.clone(),
            }))
        }
        let (at_right, at_left) = future::zip(
            right.expect_bytes(accepted, there_all.len()),
            left.expect_bytes(dialled, back_all.len()),
        )
        .await;
        assert!(
            at_right == there_all && at_left == back_all,
            "what has arrived is what was sent"
        );
    });
}

#[test]
fn small_sends_leave_in_the_same_turn_and_report_drained() {
    run(|| async {
        let mut member = Member::listening().await;
        let mut peer = TcpStream::connect(member.address(MemberPort::Election)).unwrap();
        let heard = member.recv().await;
        let local = peer.local_addr().unwrap();
        let FromLink::Accepted {
            socket,
            member_port: MemberPort::Election,
            from,
        } = heard
        else {
            panic!("{heard:?}")
        };
        assert_eq!(from, local);
        let bytes = |text: &'static [u8]| ToLink::Send {
            socket,
            bytes: Bytes::from_static(text),
        };
        member.command([bytes(b"small "), bytes(b"pieces")]);
        // No other task has run since.
        let mut read = [0; 12];
        peer.read_exact(&mut read).unwrap();
        assert_eq!(&read, b"small pieces");
        member.expect_drained(socket).await;
        member.expect_nothing().await;
    });
}

#[test]
fn no_more_is_read_than_the_replica_takes() {
    run(|| async {
        let (mut left, dialled, mut right, accepted) = pair().await;
        left.send(dialled, vec![7; FLOOD_BYTES]);
        let mut under_way = 0;
        while let Some(heard) = right.recv_within(SILENCE).await {
            let FromLink::Bytes(_, bytes) = heard else {
                panic!("{heard:?}")
            };
            under_way += bytes.len();
        }
        assert_eq!(under_way, UNREAD_MAX_BYTES);
        assert!(
            left.recv_within(SILENCE).await.is_none(),
            "not drained: the peer's socket is full"
        );
        right.command([ToLink::Taken {
            socket: accepted,
            len: 10,
        }]);
        let heard = right.recv().await;
        assert!(
            matches!(&heard, FromLink::Bytes(_, bytes) if bytes.len() == 10),
            "{heard:?}"
        );
        right.expect_nothing().await;
        right.command([ToLink::Taken {
            socket: accepted,
            len: UNREAD_MAX_BYTES,
        }]);
        let rest = FLOOD_BYTES - UNREAD_MAX_BYTES - 10;
        assert!(right.expect_bytes(accepted, rest).await.iter().all(|byte| *byte == 7));
        left.expect_drained(dialled).await;
    });
}

#[test]
fn a_peer_that_does_not_read_blocks_no_other_connection() {
    run(|| async {
        let (mut left, dialled, mut right, accepted) = pair().await;
        let _deaf = TcpStream::connect(left.address(MemberPort::Election)).unwrap();
        let deaf = left.expect_accepted().await;
        left.send(deaf, vec![1; FLOOD_BYTES]);
        for round in 0..100_u8 {
            left.send(dialled, vec![round; 3]);
            assert_eq!(right.expect_bytes(accepted, 3).await, [round; 3]);
        }
    });
}

#[test]
fn nothing_is_reported_after_the_replica_closes_a_connection() {
    run(|| async {
        for finish in [false, true] {
            let (mut left, dialled, mut right, accepted) = pair().await;
            left.send(dialled, vec![1; 100_000]);
            left.expect_drained(dialled).await;
            left.send(dialled, "more");
            // The bytes are in the socket, and may have been partly read.
            right.command([ToLink::Close {
                socket: accepted,
                finish,
            }]);
            right.command([
                ToLink::Taken {
                    socket: accepted,
                    len: 5,
                },
                ToLink::Send {
                    socket: accepted,
                    bytes: Bytes::from_static(b"no"),
                },
                ToLink::Close {
                    socket: accepted,
                    finish,
                },
            ]);
            while let Some(heard) = right.heard.pop_front() {
                assert!(matches!(heard, FromLink::Bytes(..)), "{heard:?}");
            }
            left.expect_closed(dialled).await;
            right.expect_nothing().await;
            right.until(Links::has_no_connections).await;
            left.until(Links::has_no_connections).await;
        }
    });
}

#[test]
fn closing_ends_a_reader_under_backpressure() {
    run(|| async {
        let (left, dialled, mut right, accepted) = pair().await;
        left.send(dialled, vec![7; FLOOD_BYTES]);
        while right.recv_within(SILENCE).await.is_some() {}
        right.command([ToLink::Close {
            socket: accepted,
            finish: false,
        }]);
        right.until(Links::has_no_connections).await;
        left.until(Links::has_no_connections).await;
        right.expect_nothing().await;
    });
}

#[test]
fn queued_bytes_are_sent_before_a_graceful_close() {
    run(|| async {
        let (mut left, dialled, mut right, accepted) = pair().await;
        let (sent, all) = pieces(3, 12 << 20);
        left.command(sent.into_iter().map(|bytes| ToLink::Send { socket: dialled, bytes }));
        left.command([ToLink::Close {
            socket: dialled,
            finish: true,
        }]);
        assert!(right.expect_bytes(accepted, all.len()).await == all);
        assert_eq!(right.expect_closed(accepted).await, "closed by the peer");
        left.until(Links::has_no_connections).await;
        left.expect_nothing().await;
    });
}

#[test]
fn a_finish_waits_a_second_for_a_peer_that_does_not_read() {
    run(|| async {
        let mut member = Member::listening().await;
        let _deaf = TcpStream::connect(member.address(MemberPort::Election)).unwrap();
        let socket = member.expect_accepted().await;
        member.send(socket, vec![1; FLOOD_BYTES]);
        let begun = Instant::now();
        member.command([ToLink::Close { socket, finish: true }]);
        member.until(Links::has_no_connections).await;
        assert!(
            begun.elapsed() >= FINISH_MAX && begun.elapsed() < FINISH_MAX * 3,
            "{:?}",
            begun.elapsed()
        );
        member.expect_nothing().await;
    });
}

#[test]
fn a_port_that_stays_taken_stops_the_server() {
    run(|| async {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let mut settings = loopback();
        settings.election[0].port = port;
        let member = Member::of(settings);
        let StopReason::Fatal(reason) = member.stop.wait().await else {
            panic!("no signal was sent")
        };
        let begin = format!("cannot listen on 127.0.0.1:{port} for elections: ");
        assert!(reason.starts_with(&begin) && reason.contains("in use"), "{reason}");
    });
}

#[test]
fn a_port_that_becomes_free_is_listened_on() {
    run(|| async {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut settings = loopback();
        settings.quorum[0].port = taken.local_addr().unwrap().port();
        settings.bind_retries = None;
        let member = Member::of(settings);
        sleep(SILENCE).await;
        assert_eq!(member.links.listening().len(), 1);
        drop(taken);
        member.until(|links| links.listening().len() == 2).await;
        assert_eq!(member.stop.reason(), None);
    });
}

#[test]
fn a_reset_closes_the_connection() {
    run(|| async {
        let mut member = Member::listening().await;
        let mut peer = TcpStream::connect(member.address(MemberPort::Quorum)).unwrap();
        let socket = member.expect_accepted().await;
        peer.write_all(b"last words").unwrap();
        assert_eq!(member.expect_bytes(socket, 10).await, b"last words");
        sockopt::set_socket_linger(&peer, Some(Duration::ZERO)).unwrap();
        drop(peer);
        assert_eq!(member.expect_closed(socket).await, "reset by the peer");
        member.send(socket, "nobody hears");
        member.expect_nothing().await;
        assert!(member.links.has_no_connections());
    });
}

#[test]
fn what_a_peer_sent_before_it_closed_arrives_though_nothing_can_be_sent_to_it() {
    run(|| async {
        let mut member = Member::listening().await;
        let mut peer = TcpStream::connect(member.address(MemberPort::Election)).unwrap();
        let socket = member.expect_accepted().await;
        peer.write_all(b"knock").unwrap();
        drop(peer);
        // The first send causes a reset, and the second fails.
        member.send(socket, "who is there?");
        sleep(Duration::from_millis(5)).await;
        member.send(socket, "who?");
        let heard = member.expect_bytes(socket, 5).await;
        assert_eq!(heard, b"knock");
        member.expect_closed(socket).await;
        member.expect_nothing().await;
    });
}

/// If authentication is optional, a connecting peer may wait for us to send first.
#[test]
fn a_silent_peer_is_accepted_if_login_is_optional() {
    run(|| async {
        for is_required in [false, true] {
            let login = Some(MemberLogin {
                own: None,
                others: MemberVerifier::Users(BTreeMap::new()),
                is_required,
            });
            let mut member = Member::of(LinkSettings { login, ..loopback() });
            member.until(|links| links.listening().len() == 2).await;
            let mut peer = TcpStream::connect(member.address(MemberPort::Quorum)).unwrap();
            if is_required {
                peer.write_all(b"no login").unwrap();
                member.expect_nothing().await;
                assert_eq!(peer.read(&mut [0; 1]).unwrap(), 0, "it was closed");
            } else {
                let socket = member.expect_accepted().await;
                member.send(socket, "hello");
                peer.read_exact(&mut [0; 5]).unwrap();
            }
        }
    });
}

#[test]
fn incoming_connections_are_limited() {
    run(|| async {
        let mut member = Member::of(LinkSettings {
            accepted_max: 2,
            ..loopback()
        });
        member.until(|links| links.listening().len() == 2).await;
        let address = member.address(MemberPort::Election);
        let first = TcpStream::connect(address).unwrap();
        let _second = TcpStream::connect(address).unwrap();
        let first_wire = member.expect_accepted().await;
        let _ = member.expect_accepted().await;
        let mut third = TcpStream::connect(address).unwrap();
        member.expect_nothing().await;
        assert_eq!(third.read(&mut [0; 1]).unwrap(), 0, "it was closed");
        drop(first);
        member.expect_closed(first_wire).await;
        let _fourth = TcpStream::connect(address).unwrap();
        member.expect_accepted().await;
    });
}

#[test]
fn end_flushes_and_closes_everything() {
    run(|| async {
        let (left, dialled, mut right, accepted) = pair().await;
        let (full, _socket, _queued) = full_listener();
        left.dial(2, full);
        let ports = [left.address(MemberPort::Election), left.address(MemberPort::Quorum)];
        let last = vec![9; 3 << 20];
        left.command([
            ToLink::Send {
                socket: dialled,
                bytes: last.clone().into(),
            },
            ToLink::End,
        ]);
        left.links.ended.wait().await;
        assert!(right.expect_bytes(accepted, last.len()).await == last);
        assert_eq!(right.expect_closed(accepted).await, "closed by the peer");
        left.until(Links::has_no_connections).await;
        left.command([ToLink::Dial {
            socket: SocketId::dialled(3),
            member_port: MemberPort::Quorum,
            host: "127.0.0.1".into(),
            port: 1,
            timeout_ms: 1000,
        }]);
        sleep(SILENCE).await;
        for member_port in ports {
            let refused = TcpStream::connect(member_port).unwrap_err();
            assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
        }
    });
}

/// Forty connections deliver more than the mailbox between two executors holds, while the replica is not receiving.
#[test]
fn a_slow_replica_on_another_executor_loses_no_bytes() {
    const PEERS: usize = 40;
    let (to_link, from_replica) = MailboxEnds::<ToLink>::between_executors();
    let (to_replica, from_link) = MailboxEnds::<FromLink>::between_executors();
    let link = on_thread(move || async move {
        let mailbox_room = Rc::new(Notify::default());
        let from_replica = from_replica.connect(&mailbox_room).await.1.expect("it hears");
        let to_replica = to_replica.connect(&mailbox_room).await.0.expect("it posts");
        let links = Rc::new(Links::new(
            loopback(),
            LinkEnds {
                from_replica,
                to_replica,
                mailbox_room,
            },
            Stop::default(),
        ));
        links.spawn();
        while links.listening().len() < 2 {
            sleep(Duration::from_millis(1)).await;
        }
        let address = links.listening()[0].1;
        for number in 0..PEERS {
            let bytes = vec![number as u8; UNREAD_MAX_BYTES];
            thread::spawn(move || {
                let mut peer = TcpStream::connect(address).unwrap();
                peer.write_all(&bytes).unwrap();
                assert_eq!(peer.read(&mut [0; 1]).unwrap(), 0, "closed at the end");
            });
        }
        links.ended.wait().await;
        while !links.has_no_connections() {
            sleep(Duration::from_millis(1)).await;
        }
    });
    let replica = on_thread(move || async move {
        let to_link = to_link.connect(&Rc::default()).await.0.expect("it posts");
        let from_link = from_link.connect(&Rc::default()).await.1.expect("it hears");
        to_link.post(ToLink::Listen);
        to_link.dispatch();
        sleep(SILENCE * 3).await;
        let mut by_socket = HashMap::new();
        let mut total = 0;
        while total < PEERS * UNREAD_MAX_BYTES {
            for message in from_link.receive().await.unwrap() {
                let FromLink::Bytes(socket, bytes) = message else {
                    continue;
                };
                total += bytes.len();
                let (first, len) = by_socket.entry(socket).or_insert((bytes[0], 0));
                assert!(bytes.iter().all(|byte| byte == first), "bytes of another connection");
                *len += bytes.len();
                to_link.post(ToLink::Taken {
                    socket,
                    len: bytes.len(),
                });
            }
            to_link.dispatch();
        }
        assert!(by_socket.len() == PEERS && by_socket.values().all(|(_, len)| *len == UNREAD_MAX_BYTES));
        to_link.post(ToLink::End);
        to_link.dispatch();
        while !to_link.is_drained() {
            sleep(Duration::from_millis(1)).await;
        }
    });
    link.join().unwrap();
    replica.join().unwrap();
}
