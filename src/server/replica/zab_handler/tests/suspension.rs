//! Tests of a follower with one client while its leader is replaced. The test sends the packets of both leaders.

use tree::txn::Txn;
use zab::message::Hello;
use zab::origin::HeldData;
use zab::vote::{NOTIFICATION_VERSION, Notification, PeerState, Vote};

use super::*;

const EPOCH: u32 = 1;

impl Harness {
    /// Returns a member that follows member 2 in [`EPOCH`]. Its client has sent the writes 1 and 2.
    fn with_two_writes() -> Harness {
        Harness::with_two_writes_under(true)
    }

    fn with_two_writes_under(is_ringkeeper: bool) -> Harness {
        let mut bench = Harness::new(THREE, LocalSessions::Never, None);
        bench.elect_kind(2, EPOCH, is_ringkeeper);
        bench.diff(&[(
            Zxid::new(Epoch::new(EPOCH), 1),
            0,
            TxnOp::CreateSession { timeout_ms: TIMEOUT_MS },
        )]);
        bench.activate(EPOCH);
        bench.attach(1);
        bench.handler().on_revalidated(SESSION, true);
        if !is_ringkeeper {
            bench.handler().on_synced();
        }
        bench.write(1, 1);
        bench.write(1, 2);
        bench.sent();
        bench.requests();
        bench
    }

    fn lose_leader(&mut self) {
        let socket = self.leader_socket();
        let now = self.now();
        self.replica.on_link(
            [FromLink::Closed {
                socket,
                reason: "killed".into(),
            }]
            .into_iter(),
            now,
        );
        self.settle();
    }

    /// Lets the other two members agree on `leader`, which runs ZooKeeper and then proposes `epoch`.
    fn elect(&mut self, leader: u64, epoch: u32) {
        self.elect_kind(leader, epoch, false);
    }

    fn elect_kind(&mut self, leader: u64, epoch: u32, is_ringkeeper: bool) {
        let now = self.now();
        self.replica.on_member_tick(now);
        for from in [2, 3] {
            let notification = Notification {
                state: if from == leader {
                    PeerState::Leading
                } else {
                    PeerState::Following
                },
                vote: Vote::new(Sid::new(leader), Zxid::ZERO, Epoch::new(epoch)),
                round: 1,
                version: NOTIFICATION_VERSION,
                config: None,
                is_ringkeeper: false,
                holds: HeldData::Nothing,
            };
            self.zab_handler()
                .drive(|peer, at, out| peer.on_notification(Sid::new(from), &notification, at, out));
        }
        self.settle();
        let dialled = std::iter::from_fn(|| self.to_link.pop()).filter_map(|message| match message {
            ToLink::Dial {
                socket,
                member_port: MemberPort::Quorum,
                ..
            } => Some(socket),
            _ => None,
        });
        self.leader_socket = dialled.last();
        self.replica
            .on_link([FromLink::Opened(self.leader_socket())].into_iter(), now);
        self.receive(Packet::LeaderInfo {
            epoch: Epoch::new(epoch),
            is_ringkeeper,
        });
    }

    /// Sends DIFF and the given transactions of the session, each with its cxid.
    fn diff(&mut self, txns: &[(Zxid, i32, TxnOp)]) {
        self.receive(Packet::Diff {
            last: txns.last().map_or(Zxid::ZERO, |(zxid, ..)| *zxid),
        });
        for (zxid, cxid, op) in txns {
            self.proposal(*zxid, *cxid, op.clone());
            self.receive(Packet::Commit { zxid: *zxid });
        }
    }

    fn proposal(&mut self, zxid: Zxid, cxid: i32, op: TxnOp) {
        let mut entry = Vec::new();
        codec::txn::encode(
            &Txn {
                session: SESSION,
                cxid: Xid::new(cxid),
                zxid,
                time: 0,
                op,
                digest: None,
            },
            &mut entry,
        );
        self.receive(Packet::Proposal {
            zxid,
            entry: entry.into(),
        });
    }

    fn activate(&mut self, epoch: u32) {
        self.receive(Packet::NewLeader {
            epoch: Epoch::new(epoch),
            config: None,
        });
        self.receive(Packet::UpToDate);
    }

    fn receive(&mut self, packet: Packet) {
        let mut bytes = Vec::new();
        assert!(codec::quorum::encode_around(&PeerPacket::Zab(packet), usize::MAX, &mut bytes).is_none());
        let now = self.now();
        self.replica
            .on_link([FromLink::Bytes(self.leader_socket(), bytes.into())].into_iter(), now);
        self.settle();
    }

    fn leader_socket(&self) -> SocketId {
        self.leader_socket.expect("the member has dialled a leader")
    }

    /// Summarises the messages to the frontend since the last call.
    fn sent(&mut self) -> Vec<String> {
        let describe = |message| match message {
            ToFrontend::Committed(batch) => {
                let one = |next: &Committed| if next.reply_to.is_some() { "reply" } else { "apply" }.to_owned();
                batch.iter().map(one).collect()
            }
            ToFrontend::SetMode { mode: Mode::Idle, .. } => vec!["close all".to_owned()],
            ToFrontend::SetMode { .. } => vec!["serve".to_owned()],
            ToFrontend::Disconnect(_) => vec!["close".to_owned()],
            ToFrontend::Dropped(..) => Vec::new(),
            other => vec![format!("{other:?}")],
        };
        std::iter::from_fn(|| self.to_frontends.pop())
            .flat_map(describe)
            .collect()
    }

    /// Returns the packets that were sent on `peer` since the last call.
    fn packets_to(&mut self, peer: SocketId, direction: Direction) -> Vec<PeerPacket> {
        self.settle();
        let mut connections = QuorumConnections::new(
            proto::quorum::Limits { data_len_max: 1 << 20 },
            near(Rc::default()).0,
            0,
        );
        connections.add(peer, LinkId(0), direction, "peer".into());
        let connection = connections.get_mut(peer).expect("just added");
        while let Some(message) = self.to_link.pop() {
            match message {
                ToLink::Send { socket, bytes } if socket == peer => connection.receive(&bytes),
                _ => {}
            }
        }
        std::iter::from_fn(|| connection.next_packet().expect("valid packets")).collect()
    }

    /// Summarises what was sent to the leader on behalf of clients since the last call.
    fn requests(&mut self) -> Vec<String> {
        let packets = self
            .packets_to(self.leader_socket(), Direction::FromLearner)
            .into_iter();
        let describe = |packet| match packet {
            PeerPacket::Request(request) => Some(format!("write {}", request.cxid.to_i32())),
            PeerPacket::Pong { touched, .. } if !touched.is_empty() => Some("claim".to_owned()),
            PeerPacket::Revalidate { .. } => Some("revalidate".to_owned()),
            _ => None,
        };
        packets.filter_map(describe).collect()
    }
}

/// Returns the second transaction of the first epoch: a failed write of the session.
fn second(cxid: i32, code: Code) -> (Zxid, i32, TxnOp) {
    (Zxid::new(Epoch::new(EPOCH), 2), cxid, TxnOp::Error(code.to_i32()))
}

fn suspended() -> Harness {
    let mut bench = Harness::with_two_writes();
    bench.lose_leader();
    assert_eq!(bench.sent(), ["Suspend"]);
    bench
}

#[test]
fn a_write_in_the_new_history_is_answered_once_it_is_committed_and_the_others_are_repeated() {
    let mut bench = suspended();
    bench.write(1, 3);
    bench.elect(3, EPOCH + 1);
    bench.diff(&[second(1, Code::NoNode)]);
    assert_eq!(
        bench.sent(),
        [""; 0],
        "the new leader may still fail, and its history be replaced"
    );
    bench.activate(EPOCH + 1);
    assert_eq!(bench.sent(), ["reply", "serve"]);
    assert_eq!(bench.requests(), ["claim", "write 2", "write 3"]);
}

#[test]
fn a_write_whose_proposal_is_truncated_is_repeated() {
    let mut bench = Harness::with_two_writes();
    let (zxid, cxid, op) = second(1, Code::NoNode);
    bench.proposal(zxid, cxid, op);
    bench.lose_leader();
    bench.elect(3, EPOCH + 1);
    bench.receive(Packet::Trunc {
        last: Zxid::new(Epoch::new(EPOCH), 1),
    });
    bench.activate(EPOCH + 1);
    assert_eq!(bench.sent(), ["Suspend", "serve"]);
    assert_eq!(bench.requests(), ["claim", "write 1", "write 2"]);
}

#[test]
fn connections_are_closed_unless_the_next_epoch_follows_directly() {
    for epoch in [EPOCH, EPOCH + 2] {
        let mut bench = suspended();
        bench.elect(3, epoch);
        bench.diff(&[]);
        bench.activate(epoch);
        assert_eq!(bench.sent(), ["close all", "serve"], "epoch {epoch}");
        assert_eq!(bench.requests(), [""; 0]);
    }
}

#[test]
fn connections_are_closed_before_a_snapshot() {
    let mut bench = suspended();
    bench.elect(3, EPOCH + 1);
    bench.receive(Packet::Snap {
        last: Zxid::new(Epoch::new(EPOCH), 9),
    });
    assert_eq!(bench.sent(), ["close all", "Discard"]);
}

#[test]
fn connections_are_closed_if_too_much_would_be_withheld() {
    let mut bench = suspended();
    bench.elect(3, EPOCH + 1);
    bench
        .replica
        .db
        .on_logged(crate::replica::looking::WITHHELD_MAX_BYTES as usize);
    bench.diff(&[second(1, Code::NoNode)]);
    assert_eq!(bench.sent(), ["close all", "apply"]);
}

#[test]
fn a_client_waits_for_a_quarter_of_its_timeout_since_its_oldest_request() {
    let mut bench = Harness::with_two_writes();
    bench.pass(100);
    bench.lose_leader();
    assert_eq!(bench.sent(), ["Suspend"]);
    assert!(bench.pass(i64::from(TIMEOUT_MS) / 4 - 110).is_empty());
    let sent = bench.pass(10);
    assert!(
        matches!(
            sent[..],
            [ToFrontend::Disconnect(_), ToFrontend::SetMode { mode: Mode::Idle, .. }]
        ),
        "{sent:?}"
    );
}

#[test]
fn a_session_that_has_moved_is_neither_claimed_nor_repeated() {
    let fence_for_member_3 = second(i32::MIN + 3, Code::SessionMoved);
    let write_through_another_member = second(7, Code::NoNode);
    for evidence in [fence_for_member_3, write_through_another_member] {
        let mut bench = suspended();
        bench.elect(3, EPOCH + 1);
        bench.diff(&[evidence]);
        bench.activate(EPOCH + 1);
        let mut sent = bench.sent();
        sent.dedup();
        assert_eq!(sent, ["close", "apply", "serve"]);
        assert_eq!(bench.requests(), [""; 0]);
    }
}

#[test]
fn the_fence_of_a_move_to_this_member_closes_nothing() {
    let mut bench = suspended();
    bench.elect(3, EPOCH + 1);
    bench.diff(&[second(i32::MIN + 1, Code::SessionMoved)]);
    bench.activate(EPOCH + 1);
    assert_eq!(bench.sent(), ["apply", "serve"]);
}

#[test]
fn handshakes_do_not_wait_for_the_next_leader() {
    let mut bench = Harness::with_two_writes();
    bench.ask(|reply_to| ToReplica::Open {
        reply_to,
        timeout_ms: TIMEOUT_MS,
        seen: Zxid::ZERO,
    });
    bench.lose_leader();
    assert_eq!(bench.sent(), ["close", "close", "Suspend"]);
    assert!(matches!(
        bench.attach(2)[..],
        [ToFrontend::Disconnect(ConnId { slot: 2, .. })]
    ));
}

#[test]
fn a_leader_resumes_a_session_only_after_its_fence_has_committed() {
    let mut bench = leader(LocalSessions::Never);
    bench.request(LinkId(7), OpCode::CreateSession);
    let timeout_ms = TIMEOUT_MS;
    let seen = Zxid::ZERO;
    let is_password_right = true;
    let now = bench.now();
    bench.replica.handle(
        ToReplica::Resume(Resume {
            origin: conn(1),
            session: SESSION,
            timeout_ms,
            seen,
            is_password_right,
            moved_after: None,
        }),
        now,
    );
    assert_eq!(bench.sent(), [""; 0]);
    bench.settle();
    let sent: Vec<ToFrontend> = std::iter::from_fn(|| bench.to_frontends.pop()).collect();
    let [ToFrontend::Committed(batch), ToFrontend::SessionGranted(..)] = &sent[..] else {
        panic!("{sent:?}")
    };
    assert!(batch[0].txn.is_fence());
    let mut sent = bench.attach(2);
    bench.settle();
    sent.extend(std::iter::from_fn(|| bench.to_frontends.pop()));
    assert!(
        matches!(
            sent[..],
            [
                ToFrontend::Disconnect(_),
                ToFrontend::Committed(_),
                ToFrontend::SessionGranted(..)
            ]
        ),
        "{sent:?}"
    );
}

/// kazoo starts its xids again on each connection. They must not be taken for those of the abandoned one.
#[test]
fn the_writes_of_a_moved_session_answer_no_request_here() {
    let mut bench = suspended();
    bench.write(1, 3);
    bench.elect(3, EPOCH + 1);
    let write = |counter, cxid| {
        (
            Zxid::new(Epoch::new(EPOCH + 1), counter),
            cxid,
            TxnOp::Error(Code::NoNode.to_i32()),
        )
    };
    bench.diff(&[write(1, 2), write(2, 1)]);
    bench.activate(EPOCH + 1);
    assert!(!bench.sent().contains(&"reply".to_owned()));
    assert_eq!(bench.requests(), [""; 0]);
}

/// The session's timeout used to stay behind, and was claimed after every election.
#[test]
fn a_closed_session_is_forgotten() {
    let mut bench = Harness::with_two_writes();
    let zxid = Zxid::new(Epoch::new(EPOCH), 2);
    bench.proposal(zxid, 0, TxnOp::CloseSession { paths: None });
    bench.receive(Packet::Commit { zxid });
    bench.replica.clients.sessions.touch_all();
    assert!(bench.replica.clients.sessions.take_touched().is_empty());
}

#[test]
fn nothing_beyond_a_truncation_is_applied_when_the_clients_give_up() {
    let mut bench = suspended();
    bench.elect(3, EPOCH + 1);
    bench.diff(&[second(1, Code::NoNode)]);
    bench.lose_leader();
    bench.elect(2, EPOCH + 2);
    let last = Zxid::new(Epoch::new(EPOCH), 1);
    let now = bench.now();
    bench.zab_handler().run_action(Action::Truncate { last });
    bench.zab_handler().while_looking(|waiting| waiting.abandon("the test"));
    bench.replica.announce(now);
    assert_eq!(bench.sent(), ["close all"]);
}

/// Regression: the leader refused a late write of the previous connection, and the client received that refusal as the
/// result of a new write with the same cxid, which was then applied.
#[test]
fn the_refusal_of_a_moved_session_answers_no_request() {
    let mut bench = suspended();
    bench.elect(3, EPOCH + 1);
    bench.diff(&[second(1, Code::SessionMoved)]);
    bench.activate(EPOCH + 1);
    let sent = bench.sent();
    assert!(
        sent.contains(&"close".to_owned()) && !sent.contains(&"reply".to_owned()),
        "{sent:?}"
    );
}

/// Regression: a proxy took a session back from its client's new connection, and sent writes that the client had given up.
#[test]
fn a_move_is_refused_once_the_client_has_resumed_its_session() {
    let mut bench = leader(LocalSessions::Never);
    bench.request(LinkId(7), OpCode::CreateSession);
    let before = bench.replica.db.prepared();
    bench.attach(1);
    let after = bench.replica.db.prepared();
    let mut moves = |moved_after| {
        let origin = conn(2);
        let session = SESSION;
        let timeout_ms = TIMEOUT_MS;
        let seen = Zxid::ZERO;
        bench.ask(|_| {
            ToReplica::Resume(Resume {
                origin,
                session,
                timeout_ms,
                seen,
                is_password_right: true,
                moved_after,
            })
        })
    };
    assert!(matches!(moves(Some(before))[..], [ToFrontend::SessionRefused(..)]));
    assert!(matches!(
        moves(Some(after))[..],
        [ToFrontend::Disconnect(_), ToFrontend::SessionGranted(..)]
    ));
}

/// Regression: the session had moved without a fence, and its old connection wrote under the next leader.
#[test]
fn no_connection_outlives_a_zookeeper_leader() {
    let mut bench = Harness::with_two_writes_under(false);
    bench.lose_leader();
    assert_eq!(bench.sent(), ["close all"]);
    bench.elect_kind(3, EPOCH + 1, true);
    bench.diff(&[]);
    bench.activate(EPOCH + 1);
    assert_eq!(bench.requests(), [""; 0]);
}

#[test]
fn a_move_does_not_overtake_the_writes_that_a_zookeeper_leader_has_queued() {
    let mut bench = Harness::with_two_writes_under(false);
    let origin = conn(2);
    let session = SESSION;
    let timeout_ms = TIMEOUT_MS;
    let seen = Zxid::ZERO;
    let moved_after = Some(Zxid::new(Epoch::new(EPOCH), 1));
    let sent = bench.ask(|_| {
        ToReplica::Resume(Resume {
            origin,
            session,
            timeout_ms,
            seen,
            is_password_right: true,
            moved_after,
        })
    });
    assert!(
        matches!(
            sent[..],
            [
                ToFrontend::Disconnect(_),
                ToFrontend::Disconnect(ConnId { slot: 2, .. })
            ]
        ),
        "{sent:?}"
    );
    assert_eq!(bench.requests(), [""; 0]);
}

/// Regression: without the fence, the former member could forward an abandoned write to the next leader.
#[test]
fn a_leader_with_a_full_disk_fences_a_session_that_leaves_another_member() {
    let mut bench = leader(LocalSessions::Never);
    bench.request(LinkId(7), OpCode::CreateSession);
    bench.replica.shared.set_log_room(LogRoom::Out);
    let before = bench.replica.db.prepared();
    for slot in [1, 2] {
        bench.attach(slot);
        assert_eq!(
            Some(bench.replica.db.prepared()),
            before.next(),
            "only the first resume changes the member"
        );
    }
}

/// Regression: a ZooKeeper leader handled the revalidation first, and then accepted a write of the old connection.
#[test]
fn a_revalidation_waits_for_the_requests_that_a_zookeeper_leader_has_queued() {
    let discard = |bench: &mut Harness| bench.replica.clients.abandon(SESSION);
    // The client has used the same cxids on another member.
    let mismatch = |bench: &mut Harness| {
        for cxid in [1, 2] {
            _ = bench.replica.clients.forwarded.take_match(SESSION, Xid::new(cxid));
        }
    };
    for forget in [|_: &mut Harness| {}, discard, mismatch] {
        let mut bench = Harness::with_two_writes_under(false);
        forget(&mut bench);
        bench.attach(2);
        assert_eq!(bench.requests(), ["write 0"], "only a sync is sent");
        bench.handler().on_synced();
        assert_eq!(bench.requests(), ["revalidate"]);
    }
}

/// Regression: the fence and the end of the session were committed together, and the member then served the session.
#[test]
fn a_session_that_ends_before_the_leaders_reply_is_not_granted() {
    let mut bench = Harness::with_two_writes();
    bench.replica.clients.abandon(SESSION);
    bench.attach(2);
    let zxid = Zxid::new(Epoch::new(EPOCH), 2);
    bench.proposal(zxid, 0, TxnOp::CloseSession { paths: None });
    bench.receive(Packet::Commit { zxid });
    bench.handler().on_revalidated(SESSION, true);
    assert_eq!(bench.sent(), ["apply", "close"]);
}

/// Regression: the client started its xids again, and its first write got the reply of one from its previous connection.
#[test]
fn a_handshake_waits_for_the_writes_that_a_zookeeper_leader_has_accepted() {
    let mut bench = Harness::with_two_writes_under(false);
    let (zxid, cxid, op) = second(1, Code::NoNode);
    bench.replica.clients.abandon(SESSION);
    bench.attach(2);
    bench.handler().on_synced();
    bench.handler().on_revalidated(SESSION, true);
    bench.proposal(zxid, cxid, op);
    bench.receive(Packet::Commit { zxid });
    assert_eq!(bench.sent(), ["apply"]);
    bench.handler().on_synced();
    assert!(bench.sent()[0].starts_with("SessionGranted"));
}

/// Regression: the reply was valid, and if the dismissal after it was lost, the proxy wrote under the next leader.
#[test]
fn a_move_is_refused_if_the_client_resumes_its_session_while_the_reply_waits() {
    let mut bench = leader(LocalSessions::Never);
    let socket = SocketId::accepted(9);
    let link = LinkId(8);
    admit_learner(&mut bench, socket, link);
    bench.request(LinkId(7), OpCode::CreateSession);
    let resumption = Resumption {
        session: SESSION,
        timeout_ms: TIMEOUT_MS,
        moved_after: Some(bench.replica.db.prepared()),
    };
    bench.handler().on_revalidate(link, resumption);
    bench.attach(1);
    let mut replies = bench.packets_to(socket, Direction::FromLeader);
    replies.retain(|packet| matches!(packet, PeerPacket::Revalidated { .. }));
    assert!(
        matches!(replies[..], [PeerPacket::Revalidated { is_valid: false, .. }]),
        "{replies:?}"
    );
}

/// Lets an empty learner join a leader that has no transactions yet.
fn admit_learner(bench: &mut Harness, socket: SocketId, link: LinkId) {
    bench
        .member()
        .connections
        .add(socket, link, Direction::FromLearner, "follower".into());
    let epoch = bench.member().peer().epochs().current;
    let hello = Hello {
        sid: Sid::new(2),
        is_observer: false,
        accepted_epoch: Epoch::default(),
        config_version: 0,
        is_ringkeeper: true,
        origin: None,
    };
    let promise = Packet::AckEpoch {
        last: Zxid::ZERO,
        current_epoch: Some(Epoch::default()),
    };
    for packet in [
        Packet::Hello(hello),
        promise,
        Packet::Ack {
            zxid: Zxid::new(epoch, 0),
        },
    ] {
        bench
            .member()
            .input(|peer, now, out| peer.on_packet(link, packet, now, out));
        bench.settle();
    }
    assert!(bench.member().is_serving(link));
}

#[test]
fn only_the_last_of_several_handshakes_gets_the_session() {
    let mut bench = Harness::with_two_writes();
    bench.attach(2);
    bench.attach(3);
    bench.handler().on_revalidated(SESSION, true);
    assert_eq!(bench.sent(), ["close"]);
    bench.handler().on_revalidated(SESSION, true);
    assert!(bench.sent()[0].starts_with("SessionGranted"));
}
