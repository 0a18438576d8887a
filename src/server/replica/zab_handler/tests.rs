//! Tests of a single member. The test acts as the log and the frontend, and any other members stay silent.

mod suspension;

use std::cell::RefCell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use codec::quorum::{Direction, ForwardedRequest, PeerPacket};
use config::LocalSessions;
use ids::{Epoch, SessionId, Sid, Xid};
use metrics::{Metrics, families};
use process::shared::{LogRoom, Shared};
use proto::opcode::OpCode;
use status::roles::Mode;
use storage::Wait;
use tree::code::Code;
use tree::prep::PrepSettings;
use tree::tree::{Tree, TreeOptions};
use tree::txn::TxnOp;
use zab::config::EnsembleConfig;
use zab::election::ElectionSettings;
use zab::message::{LinkId, Packet};
use zab::origin::EnsembleId;
use zab::outbox::{Epochs, ServingState};
use zab::settings::ZabLimits;

use super::*;
use crate::link::messages::{FromLink, MemberPort, ToLink};
use crate::mailbox::messages::{ClientConn, ConnId, ReplyTo, Resume, ToFrontend, ToReplica, Write};
use crate::mailbox::{BATCH_MAX_BYTES, Inlet, Weigh, near};
use crate::replica::clients::syncs::SyncWaiter;
use crate::replica::log_port::LogPort;
use crate::replica::member::connections::{IDENTIFY_TIMEOUT_MS, QuorumConnections};
use crate::replica::sessions::pending::Resumption;
use crate::replica::{Replica, ReplicaParts};

const TICK_MS: i64 = 500;
const HELLO_MS: i64 = 300;
const ALONE: &str = "server.1=a:1:2\nversion=0";
const THREE: &str = "server.1=a:1:2\nserver.2=b:1:2\nserver.3=c:1:2\nversion=0";

const FOLLOWING: ServingState = ServingState::Learning {
    leader: Sid::new(2),
    link: LinkId(9),
};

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
            (parts.local_sessions, parts.read_only_after_ms) = (local_sessions, read_only_after_ms)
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
            may_begin: true,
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
            force_sync: true,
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
        let Replica {
            state,
            clients,
            db,
            controls,
            member,
            metrics,
            ..
        } = &mut self.replica;
        let (member, zab) = member.as_deref_mut().expect("it is a member");
        ZabHandler {
            zab,
            member,
            state,
            clients,
            db,
            controls,
            metrics,
            now,
        }
    }

    fn handler(&mut self) -> Requests<'_> {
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
            Action::Stand(ServingState::HandingOver),
            Action::Stand(next),
        ] {
            self.zab_handler().run_action(action);
        }
        assert!(matches!(self.to_frontends.pop(), Some(ToFrontend::SetMode { .. })));
    }

    /// Advances time, with a disk that syncs instantly. Returns the messages sent to the frontend.
    fn pass(&mut self, ms: i64) -> Vec<ToFrontend> {
        let end = self.now_ms + ms;
        let mut sent = Vec::new();
        while self.now_ms < end {
            self.now_ms += 10;
            let now = self.now();
            self.replica.on_member_tick(now);
            if self.now_ms % TICK_MS == 0 {
                self.replica.expire(now);
            }
            self.settle();
            sent.extend(std::iter::from_fn(|| self.to_frontends.pop()));
        }
        sent
    }

    fn settle(&mut self) {
        let now = self.now();
        self.zab_handler().run_actions();
        loop {
            self.replica.dispatch(now);
            let Some(order) = self.to_log.pop() else { break };
            let report = match order {
                ToLog::Save { .. } => FromLog::Saved { snapshot_dir: None },
                ToLog::Entry { zxid, bytes } => {
                    self.synced_bytes += bytes.len() as u64;
                    let synced_bytes = self.synced_bytes;
                    let took = Duration::ZERO;
                    FromLog::Durable {
                        upto: zxid,
                        synced_bytes,
                        took,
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

    fn ask(&mut self, message: impl FnOnce(ReplyTo) -> ToReplica) -> Vec<ToFrontend> {
        self.last_request_id += 1;
        let message = message(ReplyTo {
            origin: ORIGIN,
            request_id: self.last_request_id,
        });
        self.replica.handle(message, self.now());
        self.settle();
        std::iter::from_fn(|| self.to_frontends.pop()).collect()
    }

    fn open(&mut self) -> SessionId {
        let sent = self.ask(|reply_to| ToReplica::Open {
            reply_to,
            timeout_ms: 1000,
            seen: Zxid::ZERO,
        });
        let [ToFrontend::SessionGranted(_, session)] = sent[..] else {
            panic!("{sent:?}")
        };
        session
    }

    /// Sends a create request with the open ACL and the given flags.
    fn create(&mut self, session: SessionId, path: &str, flags: i32) -> Vec<ToFrontend> {
        self.ask(|reply_to| create_message(reply_to, session, path, flags))
    }
}

fn create_message(reply_to: ReplyTo, session: SessionId, path: &str, flags: i32) -> ToReplica {
    let cxid = Xid::new(1);
    let body = create(path, flags).into();
    let identities = Arc::from([]);
    ToReplica::Write(Write {
        reply_to,
        session,
        cxid,
        op: OpCode::Create,
        extension: None,
        body,
        identities,
        received: Instant::now(),
    })
}

fn create(path: &str, flags: i32) -> Vec<u8> {
    let mut body = Vec::new();
    let mut writer = proto::jute::Writer::new(&mut body);
    writer.string(Some(path));
    writer.buffer(Some(b""));
    writer.count(Some(1));
    writer.i32(31);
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
    let mut bench = Harness::new(ALONE, local_sessions, None);
    let sent = bench.pass(1000);
    assert!(
        sent.iter()
            .any(|message| matches!(message, ToFrontend::SetMode { mode: Mode::Leader, .. })),
        "{sent:?}"
    );
    bench
}

#[test]
fn a_local_session_comes_and_goes_without_a_transaction() {
    let mut bench = leader(LocalSessions::Always);
    let session = bench.open();
    let sent = bench.create(session, "/a", 0);
    assert!(matches!(ops(&sent)[..], [TxnOp::Create(_)]), "{sent:?}");
    let sent = bench.create(session, "/e", 1);
    assert!(
        matches!(sent[..], [ToFrontend::Refused(_, _, Code::EphemeralOnLocalSession)]),
        "{sent:?}"
    );
    let sent = bench.ask(|reply_to| ToReplica::Close {
        reply_to,
        session,
        cxid: Xid::new(2),
    });
    assert!(matches!(sent[..], [ToFrontend::Closed(..)]), "{sent:?}");
    let sent = bench.create(session, "/b", 0);
    assert!(
        matches!(sent[..], [ToFrontend::Dropped(..)]),
        "its session is gone: {sent:?}"
    );
    let silent = bench.open();
    let sent = bench.pass(2000);
    assert!(matches!(sent[..], [ToFrontend::Disconnect(_)]), "{sent:?}");
    assert!(!bench.replica.clients.sessions.is_local(silent));
}

#[test]
fn the_first_ephemeral_upgrades_a_local_session() {
    let mut bench = leader(LocalSessions::UntilEphemeral);
    let session = bench.open();
    let sent = bench.create(session, "/e", 1);
    assert!(
        matches!(
            ops(&sent)[..],
            [TxnOp::CreateSession { timeout_ms: 1000 }, TxnOp::Create(_)]
        ),
        "{sent:?}"
    );
    assert!(!bench.replica.clients.sessions.is_local(session));
    let sent = bench.create(session, "/f", 1);
    assert!(matches!(ops(&sent)[..], [TxnOp::Create(_)]), "once is enough: {sent:?}");
    let sent = bench.pass(2000);
    let paths = |op: &TxnOp| matches!(op, TxnOp::CloseSession { paths: Some(paths) } if paths.len() == 2);
    assert!(
        sent.iter()
            .any(|sent| matches!(sent, ToFrontend::Committed(end) if paths(&end[0].txn.op))),
        "{sent:?}"
    );
}

#[test]
fn commits_are_announced_in_batches_that_a_sync_does_not_overtake() {
    let mut bench = leader(LocalSessions::Always);
    let session = bench.open();
    let now = bench.now();
    let reply_to = |request_id| ReplyTo {
        origin: ORIGIN,
        request_id,
    };
    let cxid = Xid::new(1);
    let body = Bytes::new();
    let identities = Arc::from([]);
    bench
        .replica
        .handle(create_message(reply_to(10), session, "/a", 0), now);
    bench
        .replica
        .handle(create_message(reply_to(11), session, "/b", 0), now);
    bench.replica.handle(
        ToReplica::Sync {
            reply_to: reply_to(12),
            session,
            cxid,
            body,
            identities,
        },
        now,
    );
    // A later turn has another timing, so the latencies are recorded in two runs.
    let later = Now {
        instant: now.instant + Duration::from_millis(1),
        ..now
    };
    bench
        .replica
        .handle(create_message(reply_to(13), session, "/c", 0), later);
    let sent = bench.pass(10);
    let [
        ToFrontend::Committed(before),
        ToFrontend::Synced(_, 12),
        ToFrontend::Committed(after),
    ] = &sent[..]
    else {
        panic!("{sent:?}")
    };
    assert_eq!((before.len(), after.len()), (2, 1));
    let mut metrics = Metrics::new();
    let mut text = String::new();
    metrics.merge(&bench.replica.metrics);
    families::write_mntr(&metrics, &mut text);
    assert!(
        text.contains("zk_cnt_stage_sync_us\t3\n"),
        "each transaction is timed once:\n{text}"
    );
}

/// The first write of an epoch can be proposed while a sync waits for its confirmation.
#[test]
fn a_sync_from_before_the_first_write_of_an_epoch_is_answered_before_it() {
    let mut bench = leader(LocalSessions::Always);
    let session = bench.open();
    let now = bench.now();
    let upto = bench.replica.db.prepared();
    let reply_to = |request_id| ReplyTo {
        origin: ORIGIN,
        request_id,
    };
    bench
        .replica
        .handle(create_message(reply_to(11), session, "/a", 0), now);
    bench
        .replica
        .clients
        .syncs
        .unconfirmed
        .push_back((0, upto, SyncWaiter::Client(reply_to(10))));
    bench.handler().on_confirmed(0);
    let sent = bench.pass(10);
    assert!(
        matches!(sent[..], [ToFrontend::Synced(_, 10), ToFrontend::Committed(_)]),
        "{sent:?}"
    );
}

fn sync_message(reply_to: ReplyTo) -> ToReplica {
    ToReplica::Sync {
        reply_to,
        session: SESSION,
        cxid: Xid::new(1),
        body: Bytes::new(),
        identities: Arc::from([]),
    }
}

#[test]
fn a_new_leader_answers_the_syncs_that_it_had_forwarded() {
    let mut bench = leader(LocalSessions::Never);
    let leading = bench.member().standing();
    bench.hand_over(FOLLOWING);
    assert!(bench.ask(sync_message).is_empty());
    bench.hand_over(leading);
    let sent = bench.pass(10);
    assert!(matches!(sent[..], [ToFrontend::Synced(_, 1)]), "{sent:?}");
}

#[test]
fn a_former_leader_forwards_its_confirmed_and_unconfirmed_syncs() {
    let mut bench = leader(LocalSessions::Always);
    let session = bench.open();
    let now = bench.now();
    let reply_to = |request_id| ReplyTo {
        origin: ORIGIN,
        request_id,
    };
    bench
        .replica
        .handle(create_message(reply_to(10), session, "/a", 0), now);
    bench.replica.handle(sync_message(reply_to(11)), now);
    // The term ends before the replica learns of it, so the next sync is not confirmed.
    bench
        .member()
        .input(|peer, clock, _| peer.resign(clock, &mut Outbox::new()));
    bench.replica.handle(sync_message(reply_to(12)), now);
    // A leader hands over when its writes are committed, but it may not have announced them.
    bench.replica.db.commit(bench.replica.db.prepared());
    bench.hand_over(FOLLOWING);
    bench.replica.announce(now);
    assert!(matches!(bench.to_frontends.pop(), Some(ToFrontend::Committed(_))));
    for expected in [11, 12] {
        assert!(
            bench.to_frontends.pop().is_none(),
            "the new leader has not answered yet"
        );
        bench.handler().on_synced();
        let sent = bench.to_frontends.pop();
        assert!(
            matches!(sent, Some(ToFrontend::Synced(_, request_id)) if request_id == expected),
            "{sent:?}"
        );
    }
}

#[test]
fn a_large_backlog_is_announced_in_bounded_batches_and_its_memory_is_released() {
    let mut bench = leader(LocalSessions::Always);
    let session = bench.open();
    let now = bench.now();
    for request_id in 0..5000 {
        bench.replica.handle(
            create_message(
                ReplyTo {
                    origin: ORIGIN,
                    request_id,
                },
                session,
                "/a",
                0,
            ),
            now,
        );
    }
    let sent = bench.pass(10);
    assert_eq!(ops(&sent).len(), 5000);
    let heaviest = sent.iter().map(Weigh::weight_bytes).max();
    assert_eq!(
        heaviest,
        Some(BATCH_MAX_BYTES),
        "a full message fills one batch of the mailbox"
    );
    assert!(bench.replica.db.outstanding().capacity() < 5000);
}

#[test]
fn without_a_leader_the_last_state_is_served_read_only() {
    let mut bench = Harness::new(THREE, LocalSessions::Never, Some(2000));
    assert!(bench.pass(1900).is_empty());
    let sent = bench.pass(200);
    assert!(
        matches!(
            &sent[..],
            [ToFrontend::SetMode {
                mode: Mode::ReadOnly,
                config: Some(_)
            }]
        ),
        "{sent:?}"
    );
    let session = bench.open();
    bench.ask(|_| ToReplica::Touch(session));
    assert!(bench.pass(900).is_empty(), "the session has not timed out yet");
    let attach = |origin, is_password_right| {
        let timeout_ms = 1000;
        let seen = Zxid::ZERO;
        move |_| {
            ToReplica::Resume(Resume {
                origin,
                session,
                timeout_ms,
                seen,
                is_password_right,
                moved_after: None,
            })
        }
    };
    let sent = bench.ask(attach(ORIGIN, false));
    assert!(matches!(sent[..], [ToFrontend::SessionRefused(..)]), "{sent:?}");
    let other = ClientConn {
        frontend: 0,
        conn: ConnId { slot: 1, generation: 1 },
    };
    let sent = bench.ask(attach(other, true));
    assert!(
        matches!(sent[..], [ToFrontend::Disconnect(_), ToFrontend::SessionGranted(..)]),
        "{sent:?}"
    );
    bench
        .zab_handler()
        .run_action(Action::Tell(ZabEvent::Elected { leader: Sid::new(2) }));
    bench.settle();
    let sent: Vec<ToFrontend> = std::iter::from_fn(|| bench.to_frontends.pop()).collect();
    assert!(
        matches!(sent[..], [ToFrontend::SetMode { mode: Mode::Idle, .. }]),
        "{sent:?}"
    );
    assert!(
        !bench.replica.clients.sessions.is_local(session),
        "the leader would know nothing of it"
    );
}

/// A session created by another member.
const SESSION: SessionId = SessionId::new(0x0200_0000_0000_0001);
const TIMEOUT_MS: i32 = 1000;

/// Returns a follower of member 2. The test acts as the leader.
fn follower() -> Harness {
    let mut bench = Harness::new(THREE, LocalSessions::Never, None);
    bench.hand_over(FOLLOWING);
    bench
}

fn conn(slot: u32) -> ClientConn {
    ClientConn {
        frontend: 0,
        conn: ConnId { slot, generation: 1 },
    }
}

impl Harness {
    fn attach(&mut self, slot: u32) -> Vec<ToFrontend> {
        let origin = conn(slot);
        let session = SESSION;
        let seen = Zxid::ZERO;
        let timeout_ms = TIMEOUT_MS;
        let is_password_right = true;
        self.ask(|_| {
            ToReplica::Resume(Resume {
                origin,
                session,
                timeout_ms,
                seen,
                is_password_right,
                moved_after: None,
            })
        })
    }

    fn write(&mut self, slot: u32, cxid: i32) {
        self.ask(|reply_to| {
            let cxid = Xid::new(cxid);
            let identities = Arc::from([]);
            let reply_to = ReplyTo {
                origin: conn(slot),
                ..reply_to
            };
            ToReplica::Write(Write {
                extension: None,
                reply_to,
                session: SESSION,
                cxid,
                op: OpCode::Delete,
                body: Bytes::new(),
                identities,
                received: Instant::now(),
            })
        });
    }

    /// Returns the cxids of the forwarded requests that are still unanswered.
    fn forwarded(&mut self) -> Vec<i32> {
        self.replica.clients.forwarded.cxids(SESSION)
    }

    /// Passes this leader a request forwarded by a learner.
    fn request(&mut self, link: LinkId, op: OpCode) -> Vec<ToFrontend> {
        let body = Bytes::copy_from_slice(&TIMEOUT_MS.to_be_bytes());
        let session = SESSION;
        let cxid = Xid::new(1);
        let opcode = op.to_wire();
        let request = ForwardedRequest {
            session,
            cxid,
            opcode,
            body,
            identities: None,
        };
        self.handler().leading().expect("it leads").on_request(link, &request);
        self.settle();
        std::iter::from_fn(|| self.to_frontends.pop()).collect()
    }
}

/// Regression test. A client wrote on one connection, moved to another member, wrote there, and came back. The old
/// connection's requests could be read after the new connection's handshake. They were then forwarded after the
/// revalidation, and applied after the newer writes.
#[test]
fn an_old_connection_writes_nothing_once_its_session_is_presented_by_another() {
    let mut bench = follower();
    bench.attach(1);
    bench.handler().on_revalidated(SESSION, true);
    bench.write(1, 1);
    let sent = bench.attach(2);
    assert!(
        matches!(sent[..], [.., ToFrontend::Disconnect(ConnId { slot: 1, .. })]),
        "{sent:?}"
    );
    bench.write(1, 2);
    assert_eq!(bench.forwarded(), [1]);
    bench.handler().on_revalidated(SESSION, true);
    bench.write(2, 3);
    assert_eq!(bench.forwarded(), [1, 3]);
}

/// Regression test. A late `Release` of the old connection removed the session's timeout. The member then stopped
/// reporting the session to the leader, and it expired while in use.
#[test]
fn a_late_detach_does_not_stop_session_heartbeats() {
    let mut bench = follower();
    for slot in [1, 2] {
        bench.attach(slot);
        bench.handler().on_revalidated(SESSION, true);
    }
    for (slot, touched) in [(1, vec![(SESSION, TIMEOUT_MS)]), (2, vec![])] {
        bench.ask(|_| ToReplica::Release {
            origin: conn(slot),
            session: SESSION,
        });
        bench.ask(|_| ToReplica::Touch(SESSION));
        assert_eq!(bench.replica.clients.sessions.take_touched(), touched);
    }
}

/// Regression test. A stalled member forwards requests that its clients sent before they moved. Writes were rejected,
/// but a close was accepted and ended a session that was still in use.
#[test]
fn a_late_close_does_not_end_a_session_that_has_moved() {
    let before = LinkId(7);
    let after = LinkId(8);
    let mut bench = leader(LocalSessions::Never);
    let sent = bench.request(before, OpCode::CreateSession);
    assert!(matches!(ops(&sent)[..], [TxnOp::CreateSession { .. }]), "{sent:?}");
    bench.handler().on_revalidate(
        after,
        Resumption {
            session: SESSION,
            timeout_ms: TIMEOUT_MS,
            moved_after: None,
        },
    );
    assert_eq!(ops(&bench.pass(10)).len(), 1, "the fence");
    let sent = bench.request(before, OpCode::CloseSession);
    assert_eq!(ops(&sent), [&TxnOp::Error(Code::SessionMoved.to_i32())]);
    let sent = bench.request(after, OpCode::CloseSession);
    assert!(matches!(ops(&sent)[..], [TxnOp::CloseSession { .. }]), "{sent:?}");
}

/// The election port uses `quorumCnxnTimeoutMs`. The quorum port has its own timeout.
#[test]
fn silent_connections_time_out_on_both_ports() {
    let mut bench = Harness::new(THREE, LocalSessions::Never, None);
    let connection = SocketId::accepted(1);
    let learner = SocketId::accepted(2);
    let from = ([127, 0, 0, 1], 9).into();
    let accepted = [(connection, MemberPort::Election), (learner, MemberPort::Quorum)].map(|(socket, member_port)| {
        FromLink::Accepted {
            socket,
            member_port,
            from,
        }
    });
    let now = bench.now();
    bench.replica.on_link(accepted.into_iter(), now);
    let mut stand = |ms| {
        bench.pass(ms);
        let ZabHandler { zab, member, .. } = bench.zab_handler();
        (
            zab.election.owns(&FromLink::Opened(connection)),
            member.connections.get_mut(learner).is_some(),
        )
    };
    assert_eq!(stand(HELLO_MS), (true, true));
    assert_eq!(stand(10), (false, true));
    assert_eq!(stand(IDENTIFY_TIMEOUT_MS), (false, false));
}

/// Regression: the only voter was elected before its first tick, and put its stale configured list in `/zookeeper/config`.
#[test]
fn the_stored_list_applies_before_the_peer_handles_anything() {
    let stored = Arc::new(EnsembleConfig::parse("server.1=a:1:2\nversion=100000005").expect("a list"));
    let mut bench = Harness::with(THREE, |parts| {
        (parts.is_dynamic, parts.committed) = (true, Some(Arc::clone(&stored)))
    });
    bench.zab_handler().drive(|_, _, _| {});
    assert_eq!(*bench.member().config_text().to_owned(), stored.to_text());
}
