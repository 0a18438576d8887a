//! Tests of a single member. The test acts as the log and the frontend, and any other members stay silent.

mod digests;
mod leader_stub;
mod resuming;
mod sessions;
mod suspension;
mod syncs;

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use codec::quorum::{Direction, ForwardedRequest, PeerPacket};
use config::LocalSessions;
use ids::{Epoch, SessionId, Sid, Xid};
use metrics::{Metrics, families};
use process::signals::Stop;
use proto::opcode::OpCode;
use shared::{LogRoom, Shared};
use status::roles::Mode;
use storage::Wait;
use tree::code::Code;
use tree::prep::PrepSettings;
use tree::tree::{Tree, TreeOptions};
use tree::txn::TxnOp;
use zab::config::EnsembleConfig;
use zab::election::ElectionSettings;
use zab::message::Packet;
use zab::origin::EnsembleId;
use zab::outbox::ServingState;
use zab::settings::ZabLimits;
use zab::standing::Standing;

use super::*;
use crate::link::messages::{FromLink, MemberPort, SocketId, ToLink};
use crate::mailbox::messages::{
    ClientConn, ConnId, NewSession, PasswordCheck, ReplyTo, Resume, ToFrontend, ToReplica, Write,
};
use crate::mailbox::{BATCH_MAX_BYTES, Inlet, Weigh, near};
use crate::replica::clients::syncs::{SyncWaiter, UnconfirmedSync};
use crate::replica::log_port::LogPort;
use crate::replica::member::MemberParts;
use crate::replica::member::connections::{IDENTIFY_TIMEOUT_MS, QuorumConnections};
use crate::replica::sessions::LearnerLink;
use crate::replica::sessions::pending::Resumption;
use crate::replica::{Replica, ReplicaParts};
use leader_stub::{EPOCH, SessionTxn, failed_write};

const VALID: bool = true;
const TICK_MS: i64 = 500;
/// The interval at which the harness runs the member's timers.
const STEP_MS: i64 = 10;
const HELLO_MS: i64 = 300;
const ONE_MEMBER: &str = "server.1=a:1:2\nversion=0";
const THREE_MEMBERS: &str = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nversion=0";

/// The flags of a create request.
const PERSISTENT: i32 = 0;
const EPHEMERAL: i32 = 1;

/// The link of the learner that creates [`SESSION`].
const CREATOR_LINK: LinkId = LinkId(7);

const FOLLOWING: ServingState = ServingState::Learning {
    leader: Sid::new(2),
    link: LinkId(9),
};

/// A member's replica, with the other ends of its mailboxes.
struct Harness {
    replica: Replica,
    to_frontends: Inlet<ToFrontend>,
    to_log: Inlet<ToLog>,
    to_link: Inlet<ToLink>,
    /// The connection to the last leader that the member dialled.
    leader_socket: Option<SocketId>,
    now_ms: i64,
    synced_bytes: u64,
    last_request_id: u32,
}

const ORIGIN: ClientConn = ClientConn {
    frontend: 0,
    conn: ConnId { slot: 0, generation: 1 },
};

impl Harness {
    fn new(config: &str, local_sessions: LocalSessions, read_only_after_ms: Option<i64>) -> Harness {
        Harness::with(config, |parts| {
            parts.local_sessions = local_sessions;
            parts.read_only_after_ms = read_only_after_ms;
        })
    }

    fn with(config: &str, adjust: impl FnOnce(&mut MemberParts)) -> Harness {
        let (serve, to_frontends) = near(Rc::default());
        let (log, to_log) = near(Rc::default());
        let (link, to_link) = near(Rc::default());
        let shared = Arc::new(Shared::new(1, 0));
        let limits = ZabLimits {
            tick_ms: TICK_MS,
            hello_ms: HELLO_MS,
            ..ZabLimits::default()
        };
        let mut member = MemberParts {
            me: Sid::new(1),
            is_dynamic: false,
            committed: None,
            superseded_config: 0,
            // The tests pass notifications around the election port, so a blank member would never pass its address check.
            standing: Standing::Founder,
            leader_priority: 1,
            voters_min: 2,
            config: Arc::new(EnsembleConfig::parse(config).expect("a list")),
            election: ElectionSettings::default(),
            limits,
            epochs: Epochs::default(),
            packet_limits: proto::quorum::Limits { data_len_max: 1 << 20 },
            dial_timeout_ms: 500,
            local_sessions: LocalSessions::Never,
            read_only_after_ms: None,
            first_counter: 0,
            new_id: EnsembleId::new(1),
            may_start_empty: true,
            stop: Stop::default(),
            link,
        };
        adjust(&mut member);
        let parts = ReplicaParts {
            tree: Rc::new(RefCell::new(Tree::new(7, TreeOptions::default()))),
            applies: true,
            log: Rc::new(LogPort::new(log, None, Arc::clone(&shared), 64 << 10)),
            frontends: vec![serve],
            shared,
            settings: PrepSettings::default(),
            behind_bytes: 1 << 20,
            first_session: SessionId::new(0x0100_0000_0000_0000),
            tick_ms: TICK_MS,
            snapshot_dir: PathBuf::new(),
            member: Some(member),
        };
        let replica = Replica::new(parts, Millis::new(0));
        Harness {
            replica,
            to_frontends,
            to_log,
            to_link,
            leader_socket: None,
            now_ms: 0,
            synced_bytes: 0,
            last_request_id: 0,
        }
    }

    fn now(&self) -> Now {
        let now = Millis::new(self.now_ms);
        Now {
            wall: now,
            monotonic: now,
            instant: Instant::now(),
        }
    }

    fn zab_handler(&mut self) -> ZabHandler<'_> {
        let now = self.now();
        self.replica.zab_handler(now).expect("it is a member")
    }

    fn requests(&mut self) -> Requests<'_> {
        let ZabHandler {
            member,
            state,
            clients,
            db,
            metrics,
            now,
            ..
        } = self.zab_handler();
        Requests {
            state,
            clients,
            db,
            member: Some(member),
            metrics,
            now,
        }
    }

    fn member(&mut self) -> &mut Member {
        self.zab_handler().member
    }

    /// Changes the state as a handover does, without the peer's knowledge.
    fn hand_over(&mut self, next: ServingState) {
        self.member().is_leader_ringkeeper = true;
        for action in [
            Action::Pause,
            Action::SetServing(ServingState::HandingOver),
            Action::SetServing(next),
        ] {
            self.zab_handler().run_action(action);
        }
        assert!(matches!(self.to_frontends.pop(), Some(ToFrontend::SetMode { .. })));
    }

    /// Advances time, with a disk that syncs instantly. Returns the messages sent to the frontend.
    fn advance_ms(&mut self, ms: i64) -> Vec<ToFrontend> {
        let end = self.now_ms + ms;
        let mut sent = Vec::new();
        while self.now_ms < end {
            self.now_ms += STEP_MS;
            let now = self.now();
            self.replica.on_member_tick(now);
            if self.now_ms % TICK_MS == 0 {
                self.replica.expire(now);
            }
            self.settle();
            sent.extend(self.take_sent());
        }
        sent
    }

    /// Executes everything that is pending, with a disk that syncs instantly.
    fn settle(&mut self) {
        let now = self.now();
        self.zab_handler().run_actions();
        loop {
            self.replica.dispatch(now);
            let Some(command) = self.to_log.pop() else { break };
            let report = match command {
                ToLog::Save { .. } => FromLog::Saved { snapshot_dir: None },
                ToLog::Entry { zxid, bytes } => {
                    self.synced_bytes += bytes.len() as u64;
                    FromLog::Durable {
                        upto: zxid,
                        stable: zxid,
                        synced_bytes: self.synced_bytes,
                        overlap: data_dir::server_log::OverlapTotals::default(),
                        took: Duration::ZERO,
                        batch: 1,
                        wait: Wait::Async,
                    }
                }
                ToLog::Truncate { last, reload: false } => FromLog::Truncated {
                    kept: Some(last),
                    tree: None,
                },
                ToLog::BeginState { .. } => continue,
                other => panic!("{other:?}"),
            };
            self.replica.on_log(report, now);
        }
        while self.replica.announce(now) {}
    }

    /// Takes the messages that were sent to the frontend since the last call.
    fn take_sent(&self) -> Vec<ToFrontend> {
        std::iter::from_fn(|| self.to_frontends.pop()).collect()
    }

    /// Passes the replica a request of the connection [`ORIGIN`], and returns the messages that it sends to the
    /// frontend.
    fn submit(&mut self, message: impl FnOnce(ReplyTo) -> ToReplica) -> Vec<ToFrontend> {
        self.last_request_id += 1;
        let message = message(reply_to(self.last_request_id));
        self.replica.handle(message, self.now());
        self.settle();
        self.take_sent()
    }

    /// Opens a local session.
    fn open(&mut self) -> SessionId {
        let sent = self.submit(|reply_to| ToReplica::Open {
            reply_to,
            terms: NEW_SESSION,
            seen: Zxid::ZERO,
        });
        let [ToFrontend::SessionGranted(_, session)] = sent[..] else {
            panic!("{sent:?}")
        };
        session
    }

    /// Sends a create request with the open ACL and the given flags.
    fn create(&mut self, session: SessionId, path: &str, flags: i32) -> Vec<ToFrontend> {
        self.submit(|reply_to| create_message(reply_to, session, path, flags))
    }
}

fn reply_to(request_id: u32) -> ReplyTo {
    ReplyTo {
        origin: ORIGIN,
        request_id,
    }
}

fn create_message(reply_to: ReplyTo, session: SessionId, path: &str, flags: i32) -> ToReplica {
    ToReplica::Write(Write {
        reply_to,
        session,
        cxid: Xid::new(1),
        op: OpCode::Create,
        extension: None,
        body: create_body(path, flags).into(),
        identities: Arc::from([]),
        received: Instant::now(),
    })
}

/// Returns the handshake of a client that has the right password and has seen no transaction.
fn resume(origin: ClientConn, session: SessionId) -> Resume {
    Resume {
        origin,
        session,
        timeout_ms: TIMEOUT_MS,
        seen: Zxid::ZERO,
        password: PasswordCheck::Right,
        moved_after: None,
    }
}

fn create_body(path: &str, flags: i32) -> Vec<u8> {
    let mut body = Vec::new();
    let mut writer = proto::jute::Writer::new(&mut body);
    writer.string(Some(path));
    writer.buffer(Some(b""));
    writer.count(Some(1));
    writer.i32(tree::acl::perms::ALL);
    writer.string(Some("world"));
    writer.string(Some("anyone"));
    writer.i32(flags);
    body
}

/// Returns the operations of the committed transactions, in order.
fn ops(sent: &[ToFrontend]) -> Vec<&TxnOp> {
    let committed = sent.iter().flat_map(|message| match message {
        ToFrontend::Committed(batch) => batch.iter().map(|committed| &committed.txn.op),
        other => panic!("{other:?}"),
    });
    committed.collect()
}

fn leader(local_sessions: LocalSessions) -> Harness {
    let mut harness = Harness::new(ONE_MEMBER, local_sessions, None);
    let sent = harness.advance_ms(1000);
    let is_leader = |message: &ToFrontend| matches!(message, ToFrontend::SetMode { mode: Mode::Leader, .. });
    assert!(sent.iter().any(is_leader), "{sent:?}");
    harness
}

#[test]
fn a_large_backlog_is_announced_in_bounded_batches_and_its_memory_is_released() {
    const BACKLOG_LEN: usize = 5000;
    let mut harness = leader(LocalSessions::Always);
    let session = harness.open();
    let now = harness.now();
    for request_id in 0..BACKLOG_LEN as u32 {
        let create = create_message(reply_to(request_id), session, "/a", PERSISTENT);
        harness.replica.handle(create, now);
    }
    let sent = harness.advance_ms(STEP_MS);
    assert_eq!(ops(&sent).len(), BACKLOG_LEN);

    let heaviest = sent.iter().map(Weigh::weight_bytes).max();
    assert_eq!(
        heaviest,
        Some(BATCH_MAX_BYTES),
        "a full message fills one batch of the mailbox"
    );
    assert!(harness.replica.db.outstanding().capacity() < BACKLOG_LEN);
}

/// A session created by another member.
const SESSION: SessionId = SessionId::new(0x0200_0000_0000_0001);
const TIMEOUT_MS: i32 = 1000;
const NEW_SESSION: NewSession = NewSession {
    timeout_ms: TIMEOUT_MS,
    password_hash: None,
};

/// Returns a follower of member 2. The test acts as the leader.
fn follower() -> Harness {
    let mut harness = Harness::new(THREE_MEMBERS, LocalSessions::Never, None);
    harness.hand_over(FOLLOWING);
    harness
}

/// Returns a learner whose server id is the number of its link.
fn learner_on(link: LinkId) -> LearnerLink {
    let sid = Sid::new(link.0);
    LearnerLink { sid, link }
}

fn conn(slot: u32) -> ClientConn {
    ClientConn {
        frontend: 0,
        conn: ConnId { slot, generation: 1 },
    }
}

impl Harness {
    /// Resumes [`SESSION`] on the connection in `slot`.
    fn resume_on(&mut self, slot: u32) -> Vec<ToFrontend> {
        self.submit(|_| ToReplica::Resume(resume(conn(slot), SESSION)))
    }

    /// Passes this learner the leader's reply that [`SESSION`] is valid.
    fn confirm_session(&mut self) {
        self.requests().on_revalidated(SESSION, VALID);
    }

    /// Sends a write of [`SESSION`] on the connection in `slot`.
    fn write(&mut self, slot: u32, cxid: i32) {
        self.submit(|reply_to| {
            ToReplica::Write(Write {
                reply_to: ReplyTo {
                    origin: conn(slot),
                    ..reply_to
                },
                session: SESSION,
                cxid: Xid::new(cxid),
                op: OpCode::Delete,
                extension: None,
                body: Bytes::new(),
                identities: Arc::from([]),
                received: Instant::now(),
            })
        });
    }

    /// Returns the cxids of the forwarded requests that are still unanswered.
    fn forwarded_cxids(&mut self) -> Vec<i32> {
        self.replica.clients.forwarded.cxids(SESSION)
    }

    /// Passes this leader a request forwarded by a learner.
    fn forward_from(&mut self, link: LinkId, op: OpCode) -> Vec<ToFrontend> {
        let request = ForwardedRequest {
            session: SESSION,
            cxid: Xid::new(1),
            opcode: op.to_wire(),
            body: Bytes::copy_from_slice(&TIMEOUT_MS.to_be_bytes()),
            identities: None,
        };
        self.requests()
            .leading()
            .expect("it leads")
            .on_request(learner_on(link), &request);
        self.settle();
        self.take_sent()
    }
}

/// Regression: a leader sent the truncated zxid again, and a snapshot with it was published before the log had it.
#[test]
fn a_snapshot_waits_again_for_a_zxid_that_was_truncated() {
    let mut harness = Harness::with_two_writes();
    let SessionTxn { zxid, cxid, op } = failed_write(1, Code::NoNode);
    harness.proposal(zxid, cxid, op);
    assert!(!harness.replica.snapshots().is_ahead_of_log(zxid));

    harness.lose_leader();
    harness.elect(3, EPOCH + 1);
    let last = Zxid::new(Epoch::new(EPOCH), 1);
    harness.receive(Packet::Trunc { last });
    assert!(harness.replica.snapshots().is_ahead_of_log(zxid));
    assert!(!harness.replica.snapshots().is_ahead_of_log(last));
}

/// The election port uses `quorumCnxnTimeoutMs`. The quorum port has its own timeout.
#[test]
fn silent_connections_time_out_on_both_ports() {
    let mut harness = Harness::new(THREE_MEMBERS, LocalSessions::Never, None);
    let election = SocketId::accepted(1);
    let quorum = SocketId::accepted(2);
    let from = ([127, 0, 0, 1], 9).into();
    let accepted = |socket, member_port| FromLink::Accepted {
        socket,
        member_port,
        from,
    };
    let messages = [
        accepted(election, MemberPort::Election),
        accepted(quorum, MemberPort::Quorum),
    ];
    let now = harness.now();
    harness.replica.on_link(messages.into_iter(), now);

    let has_election = |harness: &mut Harness| harness.zab_handler().zab.election.owns(&FromLink::Drained(election));
    let has_quorum = |harness: &mut Harness| harness.member().connections.get_mut(quorum).is_some();

    harness.advance_ms(HELLO_MS);
    assert!(has_election(&mut harness));
    assert!(has_quorum(&mut harness));

    harness.advance_ms(STEP_MS);
    assert!(!has_election(&mut harness));
    assert!(has_quorum(&mut harness));

    harness.advance_ms(IDENTIFY_TIMEOUT_MS);
    assert!(!has_election(&mut harness));
    assert!(!has_quorum(&mut harness));
}

/// Regression: the only voter was elected before its first tick, and put its stale configured list in
/// `/zookeeper/config`.
#[test]
fn the_stored_list_applies_before_the_peer_handles_anything() {
    let stored = Arc::new(EnsembleConfig::parse("server.1=a:1:2\nversion=100000005").expect("a list"));
    let mut harness = Harness::with(THREE_MEMBERS, |parts| {
        parts.is_dynamic = true;
        parts.committed = Some(Arc::clone(&stored));
    });
    harness.zab_handler().drive(|_, _, _| {});
    assert_eq!(*harness.member().config_text().to_owned(), stored.to_text());
}
