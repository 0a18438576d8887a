//! Lets a test act as the leaders of a follower: it sends their packets, and reads what the follower sends.

use tree::txn::Txn;
use zab::origin::HeldData;
use zab::vote::{NOTIFICATION_VERSION, Notification, PeerState, Vote};

use super::*;
use crate::link::messages::Reached;

/// The epoch of the first leader.
pub(crate) const EPOCH: u32 = 1;

/// An empty summary of messages.
pub(crate) const NOTHING: [&str; 0] = [];

/// What a leader runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Program {
    Ringkeeper,
    ZooKeeper,
}

/// A transaction of the harness's session.
pub(crate) struct SessionTxn {
    pub zxid: Zxid,
    pub cxid: i32,
    pub op: TxnOp,
}

impl Harness {
    /// Returns a member that follows member 2 in [`EPOCH`]. Its client has sent the writes 1 and 2.
    pub(crate) fn with_two_writes() -> Harness {
        Harness::with_two_writes_under(Program::Ringkeeper)
    }

    /// Like [`with_two_writes`](Harness::with_two_writes), with a leader that runs `program`.
    pub(crate) fn with_two_writes_under(program: Program) -> Harness {
        let mut harness = Harness::new(THREE_MEMBERS, LocalSessions::Never, None);
        harness.elect_running(2, EPOCH, program);
        let create_session = SessionTxn {
            zxid: Zxid::new(Epoch::new(EPOCH), 1),
            cxid: 0,
            op: TxnOp::CreateSession {
                timeout_ms: TIMEOUT_MS,
                password_hash: None,
            },
        };
        harness.diff(&[create_session]);
        harness.activate(EPOCH);
        harness.resume_on(1);
        harness.confirm_session();
        if program == Program::ZooKeeper {
            harness.requests().on_synced();
        }
        harness.write(1, 1);
        harness.write(1, 2);

        // Discard the messages so far, so that a test sees only those that it causes.
        harness.sent_to_frontend();
        harness.sent_to_leader();
        harness
    }

    /// Closes the connection to the leader.
    pub(crate) fn lose_leader(&mut self) {
        let socket = self.leader_socket();
        let now = self.now();
        let closed = FromLink::Closed {
            socket,
            reason: "killed".into(),
        };
        self.replica.on_link([closed].into_iter(), now);
        self.settle();
    }

    /// Lets the other two members agree on `leader`, which runs ZooKeeper and then proposes `epoch`.
    pub(crate) fn elect(&mut self, leader: u64, epoch: u32) {
        self.elect_running(leader, epoch, Program::ZooKeeper);
    }

    /// Like [`elect`](Harness::elect), with a leader that runs `program`.
    pub(crate) fn elect_running(&mut self, leader: u64, epoch: u32, program: Program) {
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
        let opened = FromLink::Opened(self.leader_socket(), Reached::Name([127, 0, 0, 1].into()));
        self.replica.on_link([opened].into_iter(), now);
        self.receive(Packet::LeaderInfo {
            epoch: Epoch::new(epoch),
            is_ringkeeper: program == Program::Ringkeeper,
        });
    }

    /// Sends DIFF and the given transactions, each with its commit.
    pub(crate) fn diff(&mut self, txns: &[SessionTxn]) {
        let last = txns.last().map_or(Zxid::ZERO, |txn| txn.zxid);
        self.receive(Packet::Diff { last });
        for SessionTxn { zxid, cxid, op } in txns {
            self.proposal(*zxid, *cxid, op.clone());
            self.receive(Packet::Commit { zxid: *zxid });
        }
    }

    /// Proposes a transaction of the session.
    pub(crate) fn proposal(&mut self, zxid: Zxid, cxid: i32, op: TxnOp) {
        let txn = Txn {
            session: SESSION,
            cxid: Xid::new(cxid),
            zxid,
            time: 0,
            op,
            digest: None,
        };
        let mut entry = Vec::new();
        codec::txn::encode(&txn, &mut entry);
        self.receive(Packet::Proposal {
            zxid,
            entry: entry.into(),
        });
    }

    /// Completes the sync with the leader of `epoch`.
    pub(crate) fn activate(&mut self, epoch: u32) {
        self.receive(Packet::NewLeader {
            epoch: Epoch::new(epoch),
            config: None,
        });
        self.receive(Packet::UpToDate);
    }

    /// Passes the member a packet from its leader.
    pub(crate) fn receive(&mut self, packet: Packet) {
        let mut bytes = Vec::new();
        let unencoded = codec::quorum::encode_around(&PeerPacket::Zab(packet), usize::MAX, &mut bytes);
        assert!(unencoded.is_none());
        let now = self.now();
        self.replica.on_link(
            [FromLink::Bytes(self.leader_socket(), bytes.into(), now.monotonic)].into_iter(),
            now,
        );
        self.settle();
    }

    fn leader_socket(&self) -> SocketId {
        self.leader_socket.expect("the member has dialled a leader")
    }

    /// Moves the session to the connection in `slot`, for a proxy whose last zxid is `seen`.
    pub(crate) fn move_by_proxy(&mut self, slot: u32, seen: Zxid) -> Vec<ToFrontend> {
        let handshake = Resume {
            moved_after: Some(seen),
            ..resume(conn(slot), SESSION)
        };
        self.submit(|_| ToReplica::Resume(handshake))
    }

    /// Summarises the messages to the frontend since the last call.
    pub(crate) fn sent_to_frontend(&mut self) -> Vec<String> {
        let describe = |message| match message {
            ToFrontend::Committed(batch) => {
                let effect = |next: &Committed| if next.reply_to.is_some() { "reply" } else { "apply" };
                batch.iter().map(effect).map(str::to_owned).collect()
            }
            ToFrontend::SetMode { mode: Mode::Idle, .. } => vec!["close all".to_owned()],
            ToFrontend::SetMode { .. } => vec!["serve".to_owned()],
            ToFrontend::Disconnect(_) => vec!["close".to_owned()],
            ToFrontend::Dropped(..) => Vec::new(),
            other => vec![format!("{other:?}")],
        };
        self.take_sent().into_iter().flat_map(describe).collect()
    }

    /// Returns the packets that were sent on `peer` since the last call.
    pub(crate) fn packets_to(&mut self, peer: SocketId, direction: Direction) -> Vec<PeerPacket> {
        self.settle();
        let limits = proto::quorum::Limits { data_len_max: 1 << 20 };
        let (unused_link, _) = near(Rc::default());
        let mut connections = QuorumConnections::new(limits, unused_link, 0);
        connections.add(peer, LinkId(0), direction, "peer".into());
        let connection = connections.get_mut(peer).expect("just added");
        while let Some(message) = self.to_link.pop() {
            match message {
                ToLink::Send { socket, bytes } | ToLink::SendUnreported { socket, bytes } if socket == peer => {
                    connection.receive(&bytes);
                }
                _ => {}
            }
        }
        std::iter::from_fn(|| connection.next_packet().expect("valid packets")).collect()
    }

    /// Summarises what was sent to the leader on behalf of clients since the last call.
    pub(crate) fn sent_to_leader(&mut self) -> Vec<String> {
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
pub(crate) fn failed_write(cxid: i32, code: Code) -> SessionTxn {
    SessionTxn {
        zxid: Zxid::new(Epoch::new(EPOCH), 2),
        cxid,
        op: TxnOp::Error(code.to_i32()),
    }
}
