//! Tests of sending and receiving: order, backpressure, and independence of connections.

use super::*;

const FLOODING_PEERS: usize = 40;

#[test]
fn bytes_arrive_complete_and_in_order_in_both_directions_at_once() {
    run(|| async {
        let Pair {
            mut left,
            dialled,
            mut right,
            accepted,
        } = connected_pair().await;
        let (left_pieces, left_bytes) = pieces(1, 8 << 20);
        let (right_pieces, right_bytes) = pieces(2, 8 << 20);
        let turns = left_pieces.chunks(20).zip(right_pieces.chunks(20)).count();
        assert!(turns > 10, "sent in many turns");

        let send = |socket, bytes: &Bytes| ToLink::Send {
            socket,
            bytes: bytes.clone(),
        };
        for turn in left_pieces.chunks(20) {
            left.command(turn.iter().map(|bytes| send(dialled, bytes)));
        }
        for turn in right_pieces.chunks(20) {
            right.command(turn.iter().map(|bytes| send(accepted, bytes)));
        }

        let at_right = right.expect_bytes(accepted, left_bytes.len());
        let at_left = left.expect_bytes(dialled, right_bytes.len());
        let (at_right, at_left) = future::zip(at_right, at_left).await;
        assert!(at_right == left_bytes, "what has arrived is what was sent");
        assert!(at_left == right_bytes, "what has arrived is what was sent");
    });
}

#[test]
fn small_sends_leave_in_the_same_turn_and_report_drained() {
    run(|| async {
        let mut member = Member::listening().await;
        let mut peer = TcpStream::connect(member.address(MemberPort::Election)).unwrap();
        let received = member.recv().await;
        let local = peer.local_addr().unwrap();
        let FromLink::Accepted {
            socket,
            member_port: MemberPort::Election,
            from,
        } = received
        else {
            panic!("{received:?}")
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
        let Pair {
            mut left,
            dialled,
            mut right,
            accepted,
        } = connected_pair().await;
        left.send(dialled, vec![7; FLOOD_BYTES]);
        let mut in_flight = 0;
        while let Some(received) = right.recv_within(SILENCE).await {
            let FromLink::Bytes(_, bytes, _) = received else {
                panic!("{received:?}")
            };
            in_flight += bytes.len();
        }
        assert_eq!(in_flight, UNREAD_MAX_BYTES);
        assert!(
            left.recv_within(SILENCE).await.is_none(),
            "not drained: the peer's socket is full"
        );

        right.acknowledge(accepted, 10);
        let received = right.recv().await;
        assert!(
            matches!(&received, FromLink::Bytes(_, bytes, _) if bytes.len() == 10),
            "{received:?}"
        );
        right.expect_nothing().await;

        right.acknowledge(accepted, UNREAD_MAX_BYTES);
        let rest = FLOOD_BYTES - UNREAD_MAX_BYTES - 10;
        let received = right.expect_bytes(accepted, rest).await;
        assert!(received.iter().all(|byte| *byte == 7));
        left.expect_drained(dialled).await;
    });
}

#[test]
fn a_peer_that_does_not_read_blocks_no_other_connection() {
    run(|| async {
        let Pair {
            mut left,
            dialled,
            mut right,
            accepted,
        } = connected_pair().await;
        let _stalled_peer = TcpStream::connect(left.address(MemberPort::Election)).unwrap();
        let stalled = left.expect_accepted().await;
        left.send(stalled, vec![1; FLOOD_BYTES]);
        for round in 0..100_u8 {
            left.send(dialled, vec![round; 3]);
            assert_eq!(right.expect_bytes(accepted, 3).await, [round; 3]);
        }
    });
}

/// Forty connections deliver more than the mailbox between two executors holds, while the replica is not receiving.
#[test]
fn a_slow_replica_on_another_executor_loses_no_bytes() {
    let (to_link, from_replica) = MailboxEnds::between_executors();
    let (to_replica, from_link) = MailboxEnds::between_executors();
    let link = on_thread(move || run_flooded_link(from_replica, to_replica));
    let replica = on_thread(move || run_slow_replica(to_link, from_link));
    link.join().unwrap();
    replica.join().unwrap();
}

/// Runs a link to which each peer sends as much as may be in flight, with its own number in every byte.
async fn run_flooded_link(from_replica: MailboxEnds<ToLink>, to_replica: MailboxEnds<FromLink>) {
    let mailbox_room = Rc::new(Notify::default());
    let (_, from_replica) = from_replica.connect(&mailbox_room).await;
    let (to_replica, _) = to_replica.connect(&mailbox_room).await;
    let ends = LinkEnds {
        from_replica: from_replica.expect("the link receives commands"),
        to_replica: to_replica.expect("the link sends events"),
        mailbox_room,
    };
    let links = Rc::new(Links::new(loopback(), ends, Stop::default()));
    links.spawn();
    while links.listening().len() < 2 {
        sleep(Duration::from_millis(1)).await;
    }

    let (_, address) = links.listening()[0];
    for number in 0..FLOODING_PEERS {
        let bytes = vec![number as u8; UNREAD_MAX_BYTES];
        thread::spawn(move || {
            let mut peer = TcpStream::connect(address).unwrap();
            peer.write_all(&bytes).unwrap();
            assert_eq!(peer.read(&mut [0; 1]).unwrap(), 0, "closed at the end");
        });
    }

    links.ended().wait().await;
    while !links.has_no_connections() {
        sleep(Duration::from_millis(1)).await;
    }
}

/// Acts as a replica that starts to receive late, and checks that the bytes of every peer arrive.
async fn run_slow_replica(to_link: MailboxEnds<ToLink>, from_link: MailboxEnds<FromLink>) {
    let (to_link, _) = to_link.connect(&Rc::default()).await;
    let to_link = to_link.expect("the replica sends commands");
    let (_, from_link) = from_link.connect(&Rc::default()).await;
    let from_link = from_link.expect("the replica receives events");
    to_link.post(ToLink::Listen);
    to_link.dispatch();
    sleep(SILENCE * 3).await;

    let mut by_socket = HashMap::new();
    let mut total = 0;
    while total < FLOODING_PEERS * UNREAD_MAX_BYTES {
        for message in from_link.receive().await.unwrap() {
            let FromLink::Bytes(socket, bytes, _) = message else {
                continue;
            };
            let len = bytes.len();
            let (peer, peer_total) = by_socket.entry(socket).or_insert((bytes[0], 0));
            assert!(bytes.iter().all(|byte| byte == peer), "bytes of another connection");
            *peer_total += len;
            total += len;
            to_link.post(ToLink::Taken { socket, len });
        }
        to_link.dispatch();
    }
    assert_eq!(by_socket.len(), FLOODING_PEERS);
    assert!(by_socket.values().all(|(_, len)| *len == UNREAD_MAX_BYTES));

    to_link.post(ToLink::End);
    to_link.dispatch();
    while !to_link.is_drained() {
        sleep(Duration::from_millis(1)).await;
    }
}
