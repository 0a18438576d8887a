//! Tests of a frontend in isolation, with fake client connections and a scripted replica.

mod limit;
mod order;
mod replay;
mod scans;

use std::cell::{Cell, RefMut};
use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use config::Define;
use ids::{Millis, Xid, Zxid};
use net::buffer::{Pool, ReplyBuffer};
use net::conn::Flushed;
use process::shared::Shared;
use proto::jute::{Reader, Record, Writer};
use proto::record::{
    Acl, AddWatchRequest, ConnectRequest, CreateRequest, ExistsRequest, GetDataRequest, GetDataResponse, ReplyHeader,
    Request, RequestHeader, SyncRequest, xid,
};
use tree::acl::AclList;
use tree::code::Code;
use tree::request::CreateKind;
use tree::tree::TreeOptions;
use tree::txn::{CreateTxn, Txn, TxnOp};

use super::connection::client_link::ClientLink;
use super::output::{FLUSH_TURN_MAX, UNFLUSHED_MAX_BYTES};
use super::settings::FrontendSettings;
use super::*;
use crate::mailbox::messages::{Committed, ReplyTo, ToFrontend};
use crate::mailbox::{Inlet, near};

/// A fake client connection that accepts and records everything sent to it.
struct FakeLink {
    outbox: RefCell<ReplyBuffer>,
    received: RefCell<Vec<u8>>,
    is_closed: Cell<bool>,
}

impl ClientLink for FakeLink {
    fn is_sealed(&self) -> bool {
        false
    }

    fn peer_addr(&self) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], 1))
    }

    fn outbox(&self) -> RefMut<'_, ReplyBuffer> {
        self.outbox.borrow_mut()
    }

    fn pending_bytes(&self) -> usize {
        self.outbox.borrow().pending_bytes()
    }

    fn try_flush(&self) -> io::Result<Flushed> {
        let mut outbox = self.outbox.borrow_mut();
        while !outbox.is_empty() {
            let mut slices = [io::IoSlice::new(&[]); 4];
            let used = outbox.slices(&mut slices, usize::MAX);
            let bytes: Vec<u8> = slices[..used].iter().flat_map(|slice| slice.iter().copied()).collect();
            outbox.advance(bytes.len());
            self.received.borrow_mut().extend(bytes);
        }
        Ok(Flushed::All)
    }

    fn flush_rest(self: Rc<Self>, _resume: Rc<Notify>) {
        unreachable!("try_flush sends everything");
    }

    fn close(&self) {
        self.is_closed.set(true);
    }

    fn abandon(&self) {
        self.close();
    }

    fn is_closed(&self) -> bool {
        self.is_closed.get()
    }
}

struct Client {
    id: ConnId,
    link: Rc<FakeLink>,
    inbox: ReceiveBuffer,
    session: SessionId,
}

impl Client {
    /// Returns the replies received since the last call, each as header and record.
    fn replies(&self) -> Vec<(ReplyHeader, Vec<u8>)> {
        let heard = self.link.received.take();
        let mut rest = &heard[..];
        let mut replies = Vec::new();
        while let Some((len, behind)) = rest.split_first_chunk() {
            let (frame, behind) = behind.split_at(u32::from_be_bytes(*len) as usize);
            let mut reader = Reader::new(frame);
            let header = ReplyHeader::decode(&mut reader).expect("a header");
            replies.push((header, reader.rest().to_vec()));
            rest = behind;
        }
        replies
    }

    /// Returns the xids of the replies, in order.
    fn reply_xids(&self) -> Vec<i32> {
        self.replies().into_iter().map(|(header, _)| header.xid).collect()
    }
}

/// A frontend and its messages to the replica.
struct Harness {
    frontend: Frontend,
    to_replica: Inlet<ToReplica>,
    pool: Rc<Pool>,
    committed: u64,
}

impl Harness {
    fn new() -> Harness {
        Harness::with(&[])
    }

    fn with(defines: &[&str]) -> Harness {
        let defines: Vec<Define> = ["dataDir=/nowhere"]
            .iter()
            .chain(defines)
            .map(|text| Define::parse(text))
            .collect();
        let config = config::load(None, &defines).expect("a configuration").config;
        let dir = Path::new("/nowhere");
        let settings = Rc::new(FrontendSettings::new(config, String::new(), dir, dir, Millis::new(0)));
        let tree = Rc::new(RefCell::new(Tree::new(7, TreeOptions::default())));
        let (outlet, to_replica) = near(Rc::default());
        let frontend = Frontend::new(Context::new(
            (0, 1),
            settings,
            tree,
            outlet,
            Arc::new(Shared::new(1, 0)),
        ));
        Harness {
            frontend,
            to_replica,
            pool: Pool::new(),
            committed: 0,
        }
    }

    /// Connects a client and establishes its session.
    fn connect(&mut self) -> Client {
        let outbox = RefCell::new(ReplyBuffer::new(&self.pool));
        let link = Rc::new(FakeLink {
            outbox,
            received: RefCell::default(),
            is_closed: Cell::new(false),
        });
        self.frontend.context.shared.assign();
        let (id, _) = self.frontend.connect(link.clone(), Now::read()).expect("there is room");
        let mut client = Client {
            id,
            link,
            inbox: ReceiveBuffer::new(&self.pool),
            session: SessionId::NONE,
        };
        let handshake = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 0,
            timeout_ms: 10_000,
            session_id: 0,
            password: None,
            read_only: None,
        };
        self.receive(&mut client, |writer| handshake.encode(writer));
        let Some(ToReplica::Open {
            reply_to, timeout_ms, ..
        }) = self.to_replica.pop()
        else {
            panic!("expected a request to open a session");
        };
        client.session = SessionId::new(100 + i64::from(id.slot));
        self.commit(client.session, Some(reply_to), TxnOp::CreateSession { timeout_ms });
        assert!(
            !client.link.received.take().is_empty(),
            "the client gets a ConnectResponse"
        );
        client
    }

    fn receive(&mut self, client: &mut Client, write: impl FnOnce(&mut Writer<'_>)) {
        let mut frame = Vec::new();
        let mut writer = Writer::new(&mut frame);
        writer.i32(0);
        write(&mut writer);
        let len = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&len.to_be_bytes());
        client.inbox.space()[..frame.len()].copy_from_slice(&frame);
        client.inbox.received(frame.len());
        self.frontend.on_bytes(client.id, &mut client.inbox, Now::read());
        self.frontend.end_turn();
    }

    fn send(&mut self, client: &mut Client, xid: i32, request: &Request<'_>) {
        self.receive(client, |writer| {
            RequestHeader {
                xid,
                op: request.op().to_wire(),
            }
            .encode(writer);
            request.encode(writer);
        });
    }

    /// Sends a create request. Returns the id that the replica's response must carry.
    fn send_create(&mut self, client: &mut Client, xid: i32, path: &str) -> ReplyTo {
        let path = Some(path.into());
        let data = Some(&b"new"[..]);
        let acl = Some(vec![Acl::open()]);
        self.send(
            client,
            xid,
            &Request::Create(CreateRequest {
                path,
                data,
                acl,
                flags: 0,
            }),
        );
        loop {
            match self.to_replica.pop() {
                Some(ToReplica::Write(write)) => return write.reply_to,
                Some(ToReplica::Touch(_)) => {}
                other => panic!("expected a write, got {other:?}"),
            }
        }
    }

    fn deliver(&mut self, message: ToFrontend) {
        self.frontend.take([message].into_iter(), Now::read());
        self.frontend.end_turn();
    }

    fn commit(&mut self, session: SessionId, reply_to: Option<ReplyTo>, op: TxnOp) {
        self.committed += 1;
        let zxid = Zxid::from_wire(self.committed as i64);
        let txn = Txn {
            session,
            cxid: Xid::new(1),
            zxid,
            time: 0,
            op,
            digest: None,
        };
        self.deliver(ToFrontend::Committed(Arc::new([Committed::new(
            txn,
            None,
            reply_to,
            Instant::now(),
        )])));
    }

    fn commit_create(&mut self, client: &Client, reply_to: ReplyTo, path: &str) {
        self.commit(client.session, Some(reply_to), create_txn(path));
    }
}

fn create_txn(path: &str) -> TxnOp {
    let kind = CreateKind::Create;
    let data = Some(Bytes::from_static(b"new"));
    let acl = AclList::open();
    TxnOp::Create(CreateTxn {
        kind,
        path: path.into(),
        data,
        acl,
        ephemeral: false,
        parent_cversion: 1,
        ttl: 0,
    })
}

fn get_data(path: &str) -> Request<'_> {
    Request::GetData(GetDataRequest {
        path: path.into(),
        watch: false,
    })
}

fn watch(path: &str) -> Request<'_> {
    Request::Exists(ExistsRequest {
        path: path.into(),
        watch: true,
    })
}

#[test]
fn answers_keep_the_order_of_requests_when_a_refusal_overtakes_a_commit() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    let first = harness.send_create(&mut client, 1, "/a");
    let second = harness.send_create(&mut client, 2, "/a/b/c");
    harness.send(&mut client, 3, &get_data("/a"));
    harness.deliver(ToFrontend::Refused(client.id, second.request_id, Code::SystemError));
    assert!(client.replies().is_empty(), "the first has no answer yet");
    harness.commit_create(&client, first, "/a");
    assert_eq!(client.reply_xids(), [1, 2, 3]);
}

#[test]
fn a_read_after_a_write_waits_for_it_and_sees_it() {
    let mut harness = Harness::new();
    let mut writer = harness.connect();
    let mut reader = harness.connect();
    let reply_to = harness.send_create(&mut writer, 1, "/a");
    harness.send(&mut writer, 2, &get_data("/a"));
    assert!(writer.replies().is_empty(), "the write is not committed");
    harness.send(&mut reader, 1, &get_data("/a"));
    assert_eq!(
        reader.replies()[0].0.err,
        Code::NoNode.to_i32(),
        "a client without pending writes does not wait"
    );
    harness.commit_create(&writer, reply_to, "/a");
    let replies = writer.replies();
    let (header, record) = replies.last().expect("two answers");
    let found: GetDataResponse<'_> = proto::jute::decode(record).expect("a znode");
    assert_eq!((header.xid, header.err, found.data), (2, 0, Some(&b"new"[..])));
}

#[test]
fn a_notification_is_sent_before_the_reply_that_reflects_its_change() {
    let mut harness = Harness::new();
    let mut writer = harness.connect();
    let mut watcher = harness.connect();
    harness.send(&mut writer, 1, &watch("/a"));
    harness.send(&mut watcher, 1, &watch("/a"));
    assert_eq!((writer.reply_xids(), watcher.reply_xids()), (vec![1], vec![1]));
    let reply_to = harness.send_create(&mut writer, 2, "/a");
    harness.commit_create(&writer, reply_to, "/a");
    harness.send(&mut watcher, 2, &get_data("/a"));
    assert_eq!(writer.reply_xids(), [xid::NOTIFICATION, 2]);
    assert_eq!(watcher.reply_xids(), [xid::NOTIFICATION, 2]);
}

#[test]
fn a_closed_connection_detaches_its_session_and_gets_no_notifications() {
    let mut harness = Harness::new();
    let mut writer = harness.connect();
    let mut watcher = harness.connect();
    harness.send(&mut watcher, 1, &watch("/a"));
    watcher.replies();
    let reply_to = harness.send_create(&mut writer, 1, "/a");
    assert!(!harness.frontend.disconnect(watcher.id));
    let Some(ToReplica::Release { origin, session }) = harness.to_replica.pop() else {
        panic!("expected a Detach message");
    };
    assert_eq!((origin.conn, session), (watcher.id, watcher.session));
    harness.commit_create(&writer, reply_to, "/a");
    assert!(watcher.link.is_closed());
    assert_eq!((writer.reply_xids(), watcher.replies().len()), (vec![1], 0));
}

#[test]
fn a_session_is_kept_alive_while_its_connection_is_paused() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    harness.frontend.context.shared.set_log_is_behind(true);
    let path = Some("/a".into());
    let acl = Some(vec![Acl::open()]);
    harness.send(
        &mut client,
        1,
        &Request::Create(CreateRequest {
            path,
            data: None,
            acl,
            flags: 0,
        }),
    );
    assert!(harness.to_replica.pop().is_none(), "the write is not read");
    let now = Now::read();
    harness.frontend.check_connections(Now {
        monotonic: now.monotonic.plus(60_000),
        ..now
    });
    let told = harness.to_replica.pop();
    assert!(
        matches!(told, Some(ToReplica::Touch(session)) if session == client.session),
        "{told:?}"
    );
}

#[test]
fn the_auditor_forgets_finished_writes() {
    let mut harness = Harness::with(&["zookeeper.audit.enable=true"]);
    let mut client = harness.connect();
    let reply_to = [1, 2, 3].map(|xid| harness.send_create(&mut client, xid, &format!("/{xid}")));
    assert_eq!(harness.frontend.output.audit.pending_count(), 3);
    harness.commit_create(&client, reply_to[0], "/1");
    let conn = client.id;
    harness.deliver(ToFrontend::Refused(conn, reply_to[1].request_id, Code::SystemError));
    harness.deliver(ToFrontend::Dropped(conn, reply_to[2].request_id));
    assert_eq!(harness.frontend.output.audit.pending_count(), 0);
}

/// A leader can fail after it has proposed a write, but before it has answered the sync that preceded it.
#[test]
fn a_read_between_an_unanswered_sync_and_a_write_does_not_see_the_write() {
    let mut harness = Harness::new();
    let mut client = harness.connect();
    harness.send(&mut client, 1, &Request::Sync(SyncRequest { path: Some("/".into()) }));
    harness.send(
        &mut client,
        2,
        &Request::Exists(ExistsRequest {
            path: "/a".into(),
            watch: false,
        }),
    );
    while harness.to_replica.pop().is_some() {}
    let reply_to = harness.send_create(&mut client, 3, "/a");
    harness.commit_create(&client, reply_to, "/a");
    let replies: Vec<(i32, i32)> = client
        .replies()
        .iter()
        .map(|(header, _)| (header.xid, header.err))
        .collect();
    assert_eq!(replies, [(1, 0), (2, Code::NoNode.to_i32()), (3, 0)]);
}

#[test]
fn a_commit_sends_the_oldest_pending_notifications_but_not_all_of_them() {
    let mut harness = Harness::with(&["maxClientCnxns=0"]);
    let mut writer = harness.connect();
    let mut watchers: Vec<Client> = (0..4 * FLUSH_TURN_MAX).map(|_| harness.connect()).collect();
    for watcher in &mut watchers {
        harness.send(watcher, 1, &watch("/a"));
        watcher.replies();
    }
    while harness.to_replica.pop().is_some() {}
    let reply_to = [(1, "/a"), (2, "/b")].map(|(xid, path)| (harness.send_create(&mut writer, xid, path), path));
    for (reply_to, path) in reply_to {
        harness.commit_create(&writer, reply_to, path);
    }
    assert_eq!(writer.reply_xids(), [1, 2], "replies do not wait for the notifications");
    let notified: Vec<bool> = watchers.iter().map(|watcher| !watcher.replies().is_empty()).collect();
    assert!(
        notified[0] && notified[notified.len() - 1] && notified.contains(&false),
        "{notified:?}"
    );
}

/// Each commit notified all watchers but flushed only a few, so their notifications accumulated without a limit.
#[test]
fn notifications_that_wait_for_a_flush_are_bounded() {
    const WATCHERS: usize = 8 * FLUSH_TURN_MAX;
    const COMMITS: usize = 8;
    const NAME_LEN: usize = 4000;
    const PERSISTENT_RECURSIVE: i32 = 1;
    let mut harness = Harness::with(&["maxClientCnxns=0"]);
    let mut watchers: Vec<Client> = (0..WATCHERS).map(|_| harness.connect()).collect();
    let request = Request::AddWatch(AddWatchRequest {
        path: Some("/".into()),
        mode: PERSISTENT_RECURSIVE,
    });
    for watcher in watchers.iter_mut() {
        harness.send(watcher, 1, &request);
    }
    let one_commit_bytes = WATCHERS * (NAME_LEN + 64);
    for number in 0..COMMITS {
        harness.commit(watchers[0].session, None, create_txn(&format!("/{number:0NAME_LEN$}")));
        let pending: usize = watchers.iter().map(|watcher| watcher.link.pending_bytes()).sum();
        assert!(
            pending <= UNFLUSHED_MAX_BYTES + one_commit_bytes,
            "{pending} bytes after commit {number}"
        );
    }
    let waiting = watchers
        .iter()
        .position(|watcher| watcher.link.pending_bytes() > 0)
        .expect("most are not flushed");
    assert!(!harness.frontend.disconnect(watchers.swap_remove(waiting).id));
    while harness.frontend.has_unsent() {
        harness.frontend.end_turn();
    }
    harness.frontend.output.check(&harness.frontend.conns);
    assert!(
        watchers.iter().all(|watcher| watcher.replies().len() == 1 + COMMITS),
        "the reply and all notifications"
    );
}
