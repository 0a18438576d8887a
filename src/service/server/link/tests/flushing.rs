//! Tests of when the link sends the bytes of a replica on the same executor.

use super::*;

#[test]
fn turns_that_are_ready_together_share_one_flush() {
    run(|| async {
        let (to_link, from_replica) = near(Rc::default());
        let (to_replica, inlet) = near(Rc::default());
        let ends = LinkEnds {
            from_replica,
            to_replica,
            mailbox_room: Rc::default(),
        };
        let stop = Stop::default();
        let links = Rc::new(Links::new(loopback(), ends, stop.clone()));
        links.spawn();
        let mut left = Member {
            links,
            inlet,
            received: VecDeque::new(),
            stop,
        };

        let mut right = Member::listening().await;
        let socket = left.dial(1, right.address(MemberPort::Quorum));
        left.expect_opened(socket).await;
        let accepted = right.expect_accepted().await;

        for turn in ["first", "second"] {
            to_link.post(ToLink::Send {
                socket,
                bytes: turn.into(),
            });
            left.links.receive_from_near_replica();
        }
        assert_eq!(right.expect_bytes(accepted, "firstsecond".len()).await, b"firstsecond");

        // Each flush reports `Drained` once.
        left.expect_drained(socket).await;
        left.expect_nothing().await;
    });
}

#[test]
fn an_unreported_send_causes_no_drained() {
    run(|| async {
        let mut pair = connected_pair().await;
        pair.left.command([ToLink::SendUnreported {
            socket: pair.dialled,
            bytes: "ack".into(),
        }]);
        assert_eq!(pair.right.expect_bytes(pair.accepted, 3).await, b"ack");
        pair.left.expect_nothing().await;
    });
}

#[test]
fn an_unreported_send_does_not_cancel_a_drained_that_is_due() {
    run(|| async {
        let mut pair = connected_pair().await;
        let len = 12 << 20;
        pair.left.send(pair.dialled, vec![7; len]);
        pair.left.command([ToLink::SendUnreported {
            socket: pair.dialled,
            bytes: "ack".into(),
        }]);
        pair.right.expect_bytes(pair.accepted, len + 3).await;
        pair.left.expect_drained(pair.dialled).await;
        pair.left.expect_nothing().await;
    });
}
