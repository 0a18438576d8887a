//! Tests of how connections end: on the replica's command, by the peer, and at shutdown.

use super::*;

#[test]
fn nothing_is_reported_after_the_replica_closes_a_connection() {
    run(|| async {
        for finish in [false, true] {
            let Pair {
                mut left,
                dialled,
                mut right,
                accepted,
            } = connected_pair().await;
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

            while let Some(received) = right.received.pop_front() {
                assert!(matches!(received, FromLink::Bytes(..)), "{received:?}");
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
        let Pair {
            left,
            dialled,
            mut right,
            accepted,
        } = connected_pair().await;
        left.send(dialled, vec![7; FLOOD_BYTES]);

        while right.recv_within(SILENCE).await.is_some() {}

        right.abort(accepted);
        right.until(Links::has_no_connections).await;
        left.until(Links::has_no_connections).await;
        right.expect_nothing().await;
    });
}

#[test]
fn queued_bytes_are_sent_before_a_graceful_close() {
    run(|| async {
        let Pair {
            mut left,
            dialled,
            mut right,
            accepted,
        } = connected_pair().await;
        let (sent, all) = pieces(3, 12 << 20);
        left.command(sent.into_iter().map(|bytes| ToLink::Send { socket: dialled, bytes }));
        left.finish(dialled);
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
        let _stalled_peer = TcpStream::connect(member.address(MemberPort::Election)).unwrap();
        let socket = member.expect_accepted().await;
        member.send(socket, vec![1; FLOOD_BYTES]);

        let begun = Instant::now();
        member.finish(socket);
        member.until(Links::has_no_connections).await;

        let waited = begun.elapsed();
        assert!((FINISH_MAX..FINISH_MAX * 3).contains(&waited), "{waited:?}");
        member.expect_nothing().await;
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

        member.send(socket, "ignored");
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
        peer.write_all(b"hello").unwrap();
        drop(peer);

        // The first send causes a reset, and the second fails.
        member.send(socket, "first");
        sleep(Duration::from_millis(5)).await;
        member.send(socket, "second");
        let received = member.expect_bytes(socket, 5).await;
        assert_eq!(received, b"hello");
        member.expect_closed(socket).await;
        member.expect_nothing().await;
    });
}

#[test]
fn end_flushes_and_closes_everything() {
    run(|| async {
        let Pair {
            left,
            dialled,
            mut right,
            accepted,
        } = connected_pair().await;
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
        left.links.ended().wait().await;
        assert!(right.expect_bytes(accepted, last.len()).await == last);
        assert_eq!(right.expect_closed(accepted).await, "closed by the peer");

        left.until(Links::has_no_connections).await;
        // Commands after `End` are ignored.
        left.command([dial_command(
            SocketId::dialled(3),
            "127.0.0.1",
            1,
            Duration::from_secs(1),
        )]);
        sleep(SILENCE).await;
        for address in ports {
            let refused = TcpStream::connect(address).unwrap_err();
            assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);
        }
    });
}
