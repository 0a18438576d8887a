//! Tests of outgoing connections: failures, host names, and closing during the attempt.

use super::*;

#[test]
fn a_failed_dial_reports_the_reason() {
    run(|| async {
        let mut member = Member::listening().await;
        let (unlistened, _socket) = unlistened_port();
        let socket = member.dial(1, unlistened);
        assert_eq!(member.expect_closed(socket).await, "refused");

        let socket = SocketId::dialled(2);
        member.command([dial_command(socket, "no\0name", 1, TIMEOUT)]);
        let reason = member.expect_closed(socket).await;
        assert!(reason.starts_with("no such host name"), "{reason}");

        let (full, _socket, _queued) = full_listener();
        let begun = Instant::now();
        let socket = member.dial_for(3, full, Duration::from_millis(100));
        assert_eq!(member.expect_closed(socket).await, "timed out");
        assert!(begun.elapsed() >= Duration::from_millis(100));

        let socket = member.dial_for(4, full, Duration::ZERO);
        assert_eq!(member.expect_closed(socket).await, "timed out");

        // None of these connections exists any more.
        for number in 1..5 {
            member.send(SocketId::dialled(number), "ignored");
            member.finish(SocketId::dialled(number));
        }
        member.expect_nothing().await;
        assert!(member.links.has_no_connections());
    });
}

#[test]
fn a_host_name_is_dialled_and_queued_bytes_are_sent() {
    run(|| async {
        let mut left = Member::listening().await;
        let mut right = Member::listening().await;
        let socket = SocketId::dialled(1);
        let port = right.address(MemberPort::Election).port();
        left.command([
            dial_command(socket, "localhost", port, TIMEOUT),
            ToLink::Send {
                socket,
                bytes: Bytes::from_static(b"hello"),
            },
        ]);
        left.expect_opened(socket).await;
        left.expect_drained(socket).await;

        let accepted = right.expect_accepted().await;
        assert_eq!(right.expect_bytes(accepted, 5).await, b"hello");
    });
}

#[test]
fn an_aborted_dial_reports_nothing() {
    run(|| async {
        let mut member = Member::listening().await;
        let (full, listener, queued) = full_listener();

        // Close one dial while it connects, one before it starts, and one before its host name is resolved.
        let socket = member.dial(1, full);
        sleep(Duration::from_millis(20)).await;
        member.abort(socket);

        let at_once = member.dial(2, full);
        member.finish(at_once);

        let by_name = SocketId::dialled(3);
        member.command([
            dial_command(by_name, "localhost", full.port(), TIMEOUT),
            ToLink::Close {
                socket: by_name,
                finish: false,
            },
        ]);

        sleep(Duration::from_millis(20)).await;
        drop(queued);
        drop(listener);
        member.expect_nothing().await;
        assert!(member.links.has_no_connections());
    });
}
