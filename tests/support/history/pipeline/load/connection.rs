//! Encodes the requests of one pipelining session, and records them together with the server's frames.

use crate::client::{Handshake, Received, Reply, Session};
use crate::history::pipeline::{Exchange, Frame, Node, Request};
use crate::wire::{Reader, Stat, Writer, code, frame, length, opcode};

/// Both are long enough for the server to build the reply in slices.
const CHILDREN: usize = 2000;
const MULTI_READ_LEN: usize = 300;

const VALUES: &str = "/values";
const LIST: &str = "/list";
const SHARED: &str = "/shared";

/// Creates the znodes that all sessions use.
pub(super) fn create_nodes(mut session: Session) {
    let parents = [VALUES, LIST, SHARED].map(String::from);
    let paths: Vec<String> = parents.into_iter().chain((0..CHILDREN).map(child)).collect();
    for paths in paths.chunks(50) {
        let body = multi(paths.iter().map(|path| create(path)));
        session.call(opcode::MULTI, &body).expect("the server accepts writes");
    }
    assert_eq!(session.children(LIST, false).map(|names| names.len()), Ok(CHILDREN));
    session.close();
}

/// A session with its own value and marker.
pub(super) struct Pipeline {
    session: Session,
    /// The number of the marker after all multis that were sent.
    marker: i32,
    replies: usize,
    pub exchange: Exchange,
}

impl Pipeline {
    /// Creates the session's znodes. Returns `None` if the connection is lost.
    pub fn new(session: Session) -> Option<Self> {
        let exchange = Exchange {
            session: session.id(),
            ..Exchange::default()
        };
        let mut pipeline = Self {
            session,
            marker: 0,
            replies: 0,
            exchange,
        };
        let body = multi([create(&pipeline.path(Node::Value)), create(&pipeline.marker_path())]);
        pipeline
            .session
            .try_call(opcode::MULTI, &body)
            .ok()
            .filter(|reply| reply.err == 0)?;
        Some(pipeline)
    }

    pub fn resume_handshake(&self) -> Handshake {
        self.session.resume_handshake()
    }

    /// Sends the requests with one write.
    pub fn send(&mut self, requests: &[Request]) {
        let mut bytes = Vec::new();
        for request in requests {
            self.exchange.requests.push(*request);
            let (op, body) = self.encode(*request);
            bytes.extend(frame(
                &Writer::new()
                    .int(length(self.exchange.requests.len()))
                    .int(op)
                    .raw(&body)
                    .done(),
            ));
        }
        self.session.connection().send(&bytes);
    }

    /// Reads frames until there are as many replies as requests. Returns `false` if the connection closes or is silent.
    pub fn receive(&mut self) -> bool {
        while self.replies < self.exchange.requests.len() {
            match self.session.connection().receive() {
                Received::Frame(bytes) => self.record(&Reply::decode(&bytes).expect("a frame has a header")),
                end => {
                    self.exchange.is_closed = end == Received::Closed;
                    return false;
                }
            }
        }
        true
    }

    fn record(&mut self, reply: &Reply) {
        let frame = if let Some(event) = reply.as_event() {
            let node = [Node::Value, Node::List, Node::Shared]
                .into_iter()
                .find(|node| self.path(*node) == event.path);
            Frame::Event(node.unwrap_or_else(|| panic!("no watch was set for {event:?}")))
        } else {
            self.replies += 1;
            self.session.last_zxid = self.session.last_zxid.max(reply.zxid);
            let request = usize::try_from(reply.xid - 1)
                .ok()
                .and_then(|at| self.exchange.requests.get(at));
            let version = request.and_then(|request| self.decode_version(*request, &mut Reader::new(&reply.body)));
            Frame::Reply {
                xid: reply.xid,
                zxid: reply.zxid,
                code: error_code(request, reply),
                version,
            }
        };
        self.exchange.frames.push(frame);
    }

    fn encode(&mut self, request: Request) -> (i32, Vec<u8>) {
        match request {
            Request::Set(node) => set(&self.path(node)),
            Request::Multi => {
                let delete = (opcode::DELETE, Writer::new().string(&self.marker_path()).int(-1).done());
                self.marker += 1;
                (
                    opcode::MULTI,
                    multi([set(&self.path(Node::Value)), delete, create(&self.marker_path())]),
                )
            }
            Request::Read {
                node: Node::List,
                watch,
            } => (opcode::GET_CHILDREN, read(LIST, watch)),
            Request::Read { node, watch } => (opcode::GET_DATA, read(&self.path(node), watch)),
            Request::MultiRead => {
                let paths = (1..MULTI_READ_LEN).map(child).chain([self.path(Node::Value)]);
                (
                    opcode::MULTI_READ,
                    multi(paths.map(|path| (opcode::GET_DATA, read(&path, false)))),
                )
            }
            Request::Sync => (opcode::SYNC, Writer::new().string("/").done()),
            Request::Close => (opcode::CLOSE_SESSION, Vec::new()),
        }
    }

    fn decode_version(&self, request: Request, reader: &mut Reader<'_>) -> Option<i32> {
        match request {
            Request::Read { node: Node::List, .. } => {
                let names = reader.vector(Reader::string)??;
                let prefix = self.marker_prefix();
                let mut markers = names.iter().filter_map(|name| name.strip_prefix(&prefix));
                let marker = markers
                    .next()
                    .filter(|_| names.len() > CHILDREN && markers.next().is_none());
                return marker?.parse().ok();
            }
            Request::Read { .. } => _ = reader.buffer()?,
            Request::Set(_) => {}
            Request::Multi => _ = multi_header(reader)?,
            Request::MultiRead => {
                for _ in 1..MULTI_READ_LEN {
                    _ = (multi_header(reader)?, reader.buffer()?, Stat::read(reader)?);
                }
                _ = (multi_header(reader)?, reader.buffer()?);
            }
            Request::Sync | Request::Close => return None,
        }
        Stat::read(reader).map(|stat| stat.version)
    }

    fn path(&self, node: Node) -> String {
        match node {
            Node::Value => format!("{VALUES}/{:x}", self.exchange.session),
            Node::List => LIST.to_owned(),
            Node::Shared => SHARED.to_owned(),
        }
    }

    fn marker_prefix(&self) -> String {
        format!("{:x}-", self.exchange.session)
    }

    fn marker_path(&self) -> String {
        format!("{LIST}/{}{}", self.marker_prefix(), self.marker)
    }
}

/// Returns the code of a reply. That of a failed multi is in its body.
fn error_code(request: Option<&Request>, reply: &Reply) -> i32 {
    match (request, multi_header(&mut Reader::new(&reply.body))) {
        (Some(Request::Multi), Some((-1, 0))) => code::RUNTIME_INCONSISTENCY,
        (Some(Request::Multi), Some((-1, code))) => code,
        _ => reply.err,
    }
}

/// Reads the opcode and the error code that precede a result.
fn multi_header(reader: &mut Reader<'_>) -> Option<(i32, i32)> {
    let op = reader.int()?;
    let _is_done = reader.byte()?;
    let code = reader.int()?;
    Some((op, code))
}

fn multi(ops: impl IntoIterator<Item = (i32, Vec<u8>)>) -> Vec<u8> {
    let writer = ops.into_iter().fold(Writer::new(), |writer, (op, body)| {
        writer.int(op).byte(0).int(-1).raw(&body)
    });
    writer.int(-1).byte(1).int(-1).done()
}

fn create(path: &str) -> (i32, Vec<u8>) {
    (
        opcode::CREATE,
        Writer::new().string(path).buffer(Some(b"")).open_acl().int(0).done(),
    )
}

fn set(path: &str) -> (i32, Vec<u8>) {
    (
        opcode::SET_DATA,
        Writer::new().string(path).buffer(Some(b"data")).int(-1).done(),
    )
}

fn read(path: &str, watch: bool) -> Vec<u8> {
    Writer::new().string(path).byte(watch.into()).done()
}

fn child(number: usize) -> String {
    format!("{LIST}/child{number}")
}
