//! Tests of a frontend in isolation, with fake client connections and a scripted replica. This file has the harness.

mod herds;
mod limit;
mod notifications;
mod order;
mod replay;
mod scans;
mod waiting;
mod writes;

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
use proto::jute::{Reader, Record, Writer};
use proto::record::{
    Acl, ConnectRequest, CreateRequest, ExistsRequest, GetDataRequest, ReplyHeader, Request, RequestHeader, xid,
};
use shared::{MemberLease, Shared};
use tree::acl::AclList;
use tree::code::Code;
use tree::request::CreateKind;
use tree::tree::TreeOptions;
use tree::txn::{CreateTxn, Txn, TxnOp};

use super::connection::client_link::ClientLink;
use super::settings::FrontendSettings;
use super::*;
use crate::mailbox::messages::{Committed, ReplyTo, ToFrontend};
use crate::mailbox::{Inlet, near};

/// The data of every znode that a test creates.
const DATA: &[u8] = b"new";
const SESSION_TIMEOUT_MS: i32 = 10_000;
/// The session of the connection in slot 0.
const FIRST_SESSION: i64 = 100;
/// The error code of a successful reply.
const OK: i32 = 0;
const HASH_SEED: u64 = 7;

/// A fake client connection that records everything sent to it.
struct FakeLink {
    outbox: RefCell<ReplyBuffer>,
    received: RefCell<Vec<u8>>,
    is_closed: Cell<bool>,
    /// Whether the client has stopped reading.
    is_stalled: Cell<bool>,
    on_flushed: Cell<Option<Box<dyn FnOnce()>>>,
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
        if self.is_stalled.get() && !outbox.is_empty() {
            return Ok(Flushed::Remainder);
        }
        while !outbox.is_empty() {
            let mut slices = [io::IoSlice::new(&[]); 4];
            let used = outbox.slices(&mut slices, usize::MAX);
            let bytes: Vec<u8> = slices[..used].iter().flat_map(|slice| slice.iter().copied()).collect();
            outbox.advance(bytes.len());
            self.received.borrow_mut().extend(bytes);
        }
        Ok(Flushed::All)
    }

    fn flush_rest(self: Rc<Self>, on_end: Box<dyn FnOnce()>) {
        self.on_flushed.set(Some(on_end));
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

/// A client with a session, and its connection to the frontend.
struct Client {
    id: ConnId,
    link: Rc<FakeLink>,
    inbox: ReceiveBuffer,
    session: SessionId,
}

/// A reply or a notification, as a client receives it.
struct Reply {
    header: ReplyHeader,
    record: Vec<u8>,
}

impl Client {
    fn stop_reading(&self) {
        self.link.is_stalled.set(true);
    }

    fn resume_reading(&self) {
        self.link.is_stalled.set(false);
        assert_eq!(self.link.try_flush().unwrap(), Flushed::All);
        if let Some(on_flushed) = self.link.on_flushed.take() {
            on_flushed();
        }
    }

    /// Takes the replies that were received since the last call.
    fn replies(&self) -> Vec<Reply> {
        let received = self.link.received.take();
        let mut rest = &received[..];
        let mut replies = Vec::new();
        while let Some((len, after_len)) = rest.split_first_chunk() {
            let (frame, after_frame) = after_len.split_at(u32::from_be_bytes(*len) as usize);
            let mut reader = Reader::new(frame);
            let header = ReplyHeader::decode(&mut reader).expect("a header");
            let record = reader.rest().to_vec();
            replies.push(Reply { header, record });
            rest = after_frame;
        }
        replies
    }

    /// Takes the replies, and returns their xids.
    fn reply_xids(&self) -> Vec<i32> {
        self.replies().iter().map(|reply| reply.header.xid).collect()
    }

    /// Takes the replies, and returns the xid and the error code of each.
    fn xids_and_errors(&self) -> Vec<(i32, i32)> {
        let replies = self.replies();
        replies
            .iter()
            .map(|reply| (reply.header.xid, reply.header.err))
            .collect()
    }
}

/// A frontend and its messages to the replica.
struct Harness {
    frontend: Frontend,
    to_replica: Inlet<ToReplica>,
    pool: Rc<Pool>,
    /// The zxid of the last transaction.
    last_zxid: u64,
}

impl Harness {
    fn new() -> Harness {
        Harness::with(&[])
    }

    /// Creates the only frontend of a standalone server, with settings given as `key=value`.
    fn with(settings: &[&str]) -> Harness {
        let mut defines = vec![Define::parse("dataDir=/nowhere")];
        defines.extend(settings.iter().map(|text| Define::parse(text)));
        let config = config::load(None, &defines).expect("a configuration").config;
        let dir = Path::new("/nowhere");
        let settings = Rc::new(FrontendSettings::new(config, String::new(), dir, dir, Millis::new(0)));

        let tree = Rc::new(RefCell::new(Tree::new(HASH_SEED, TreeOptions::default())));
        let (outlet, to_replica) = near(Rc::default());
        let frontend_index = 0;
        let frontend_count = 1;
        let trace_mask = 0;
        let mut shared = Shared::new(frontend_count, trace_mask);
        shared.lease = MemberLease::standalone();
        let shared = Arc::new(shared);
        let context = Context::new((frontend_index, frontend_count), settings, tree, outlet, shared);
        Harness {
            frontend: Frontend::new(context),
            to_replica,
            pool: Pool::new(),
            last_zxid: 0,
        }
    }

    /// Connects a client and establishes its session.
    fn connect(&mut self) -> Client {
        let outbox = RefCell::new(ReplyBuffer::new(&self.pool));
        let link = Rc::new(FakeLink {
            outbox,
            received: RefCell::default(),
            is_closed: Cell::new(false),
            is_stalled: Cell::new(false),
            on_flushed: Cell::new(None),
        });
        self.frontend.context.shared.connections.assign();
        let (id, _) = self.frontend.connect(link.clone(), Now::read()).expect("there is room");
        let mut client = Client {
            id,
            link,
            inbox: ReceiveBuffer::new(&self.pool),
            session: SessionId::NONE,
        };
        self.open_session(&mut client);
        client
    }

    /// Sends a client's handshake, and commits the transaction that creates its session.
    fn open_session(&mut self, client: &mut Client) {
        let handshake = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 0,
            timeout_ms: SESSION_TIMEOUT_MS,
            session_id: 0,
            password: None,
            read_only: None,
        };
        self.receive(client, |writer| handshake.encode(writer));
        let Some(ToReplica::Open { reply_to, terms, .. }) = self.to_replica.pop() else {
            panic!("expected a request to open a session");
        };

        client.session = SessionId::new(FIRST_SESSION + i64::from(client.id.slot));
        let op = TxnOp::CreateSession {
            timeout_ms: terms.timeout_ms,
            password_hash: terms.password_hash,
        };
        self.commit(client.session, Some(reply_to), op);
        let response = client.link.received.take();
        assert!(!response.is_empty(), "the client gets a ConnectResponse");
    }

    /// Lets the frontend receive a frame with the body that `write` encodes, in a turn of its own.
    fn receive(&mut self, client: &mut Client, write: impl FnOnce(&mut Writer<'_>)) {
        let mut body = Vec::new();
        write(&mut Writer::new(&mut body));
        let len = body.len() as u32;
        let frame = [&len.to_be_bytes()[..], &body].concat();

        client.inbox.space()[..frame.len()].copy_from_slice(&frame);
        client.inbox.received(frame.len());
        self.read(client);
        self.frontend.end_turn();
    }

    /// Runs the connection's reader once, without flushing its replies.
    fn read(&mut self, client: &mut Client) -> ReaderAction {
        let now = Now::read();
        let next = self.frontend.on_bytes(client.id, &mut client.inbox, now);
        self.frontend.record_passes(now);
        next
    }

    fn send(&mut self, client: &mut Client, xid: i32, request: &Request<'_>) {
        let header = RequestHeader {
            xid,
            op: request.op().to_wire(),
        };
        self.receive(client, |writer| {
            header.encode(writer);
            request.encode(writer);
        });
    }

    /// Sends a create request. Returns the id that the replica's response must carry.
    fn send_create(&mut self, client: &mut Client, xid: i32, path: &str) -> ReplyTo {
        self.send(client, xid, &create(path));
        loop {
            match self.to_replica.pop() {
                Some(ToReplica::Write(write)) => return write.reply_to,
                Some(ToReplica::Touch(_)) => {}
                other => panic!("expected a write, got {other:?}"),
            }
        }
    }

    /// Discards the replica's messages up to the next write, and returns where that is answered.
    fn take_write(&mut self) -> Option<ReplyTo> {
        loop {
            if let ToReplica::Write(write) = self.to_replica.pop()? {
                return Some(write.reply_to);
            }
        }
    }

    /// Runs the task that builds waiting replies, for as long as the frontend wakes it.
    fn build_replies(&mut self) {
        while self.frontend.context.wakeups.long_reply.take() || self.frontend.has_unsent() {
            self.frontend.step_long_replies(Now::read());
            self.frontend.end_turn();
            self.frontend.check();
        }
    }

    fn discard_replica_messages(&mut self) {
        while self.to_replica.pop().is_some() {}
    }

    /// Removes a connection, all of whose watches fit into one slice.
    fn disconnect(&mut self, client: &Client) {
        let has_more = self.frontend.disconnect(client.id);
        assert!(!has_more);
    }

    /// Lets the frontend handle a message from the replica, in a turn of its own.
    fn deliver(&mut self, message: ToFrontend) {
        self.frontend.take([message].into_iter(), Now::read());
        self.frontend.end_turn();
    }

    /// Commits `op` with the next zxid.
    fn commit(&mut self, session: SessionId, reply_to: Option<ReplyTo>, op: TxnOp) {
        self.last_zxid += 1;
        let zxid = Zxid::from_wire(self.last_zxid as i64);
        let txn = Txn {
            session,
            cxid: Xid::new(1),
            zxid,
            time: 0,
            op,
            digest: None,
        };
        let committed = Committed::new(txn, None, reply_to, Instant::now());
        self.deliver(ToFrontend::Committed(Arc::new([committed])));
    }

    fn commit_create(&mut self, client: &Client, reply_to: ReplyTo, path: &str) {
        self.commit(client.session, Some(reply_to), create_txn(path));
    }
}

fn create_txn(path: &str) -> TxnOp {
    create_txn_with_acl(path, AclList::open())
}

fn create_txn_with_acl(path: &str, acl: AclList) -> TxnOp {
    TxnOp::Create(CreateTxn {
        kind: CreateKind::Create,
        path: path.into(),
        data: Some(Bytes::from_static(DATA)),
        acl,
        ephemeral: false,
        parent_cversion: 1,
        ttl: 0,
    })
}

fn create(path: &str) -> Request<'_> {
    Request::Create(CreateRequest {
        path: Some(path.into()),
        data: Some(DATA),
        acl: Some(vec![Acl::open()]),
        flags: 0,
    })
}

fn get_data(path: &str) -> Request<'_> {
    Request::GetData(GetDataRequest {
        path: path.into(),
        watch: false,
    })
}

/// Returns an `exists` that sets a watch.
fn watch(path: &str) -> Request<'_> {
    Request::Exists(ExistsRequest {
        path: path.into(),
        watch: true,
    })
}
