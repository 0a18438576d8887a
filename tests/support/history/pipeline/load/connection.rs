//! Encodes the requests of one pipelining session, and records them together with the server's frames.

use crate::client::{Event, Handshake, Received, Reply, Session};
use crate::history::pipeline::{Exchange, Frame, Node, Request};
use crate::wire::{
    self, ANY_VERSION, MultiHeader, Reader, Stat, code, create_mode, frame, length, multi, opcode, record,
};

/// The number of permanent children of the list. It is large enough for the server to build the reply in slices.
const CHILDREN: usize = 2000;
/// The number of reads in a multiRead, which is large for the same reason.
const MULTI_READ_LEN: usize = 300;
/// The number of znodes that one transaction of the setup creates.
const CREATES_PER_MULTI: usize = 50;

const VALUES: &str = "/values";
const LIST: &str = "/list";
const SHARED: &str = "/shared";

/// Creates the znodes that all sessions use.
pub(super) fn create_nodes(mut session: Session) {
    let mut paths = vec![VALUES.to_owned(), LIST.to_owned(), SHARED.to_owned()];
    paths.extend((0..CHILDREN).map(child));
    for paths in paths.chunks(CREATES_PER_MULTI) {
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
    /// The number of replies received.
    replies: usize,
    pub exchange: Exchange,
}

impl Pipeline {
    /// Creates the session's znodes. Returns `None` if the connection is lost.
    pub(crate) fn new(session: Session) -> Option<Self> {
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

        let value = create(&pipeline.path(Node::Value));
        let marker = create(&pipeline.marker_path());
        let reply = pipeline.session.try_call(opcode::MULTI, &multi([value, marker])).ok()?;
        if reply.err != code::OK {
            return None;
        }
        Some(pipeline)
    }

    /// Returns the handshake with which another connection takes over the session.
    pub(crate) fn resume_handshake(&self) -> Handshake {
        self.session.resume_handshake()
    }

    /// Sends the requests with one write.
    pub(crate) fn send(&mut self, requests: &[Request]) {
        let mut bytes = Vec::new();
        for request in requests {
            self.exchange.requests.push(*request);
            let (op, body) = self.encode(*request);
            let xid = length(self.exchange.requests.len());
            bytes.extend(frame(&wire::request(xid, op, &body)));
        }
        self.session.connection().send(&bytes);
    }

    /// Reads frames until there are as many replies as requests. Returns `false` if the connection closes or is silent.
    pub(crate) fn receive(&mut self) -> bool {
        while self.replies < self.exchange.requests.len() {
            match self.session.connection().receive() {
                Received::Frame(bytes) => self.on_frame(&bytes),
                end => {
                    self.exchange.is_closed = end == Received::Closed;
                    return false;
                }
            }
        }
        true
    }

    fn on_frame(&mut self, bytes: &[u8]) {
        let reply = Reply::decode(bytes).expect("a frame has a header");
        match reply.as_event() {
            Some(event) => self.on_event(&event),
            None => self.on_reply(&reply),
        }
    }

    fn on_event(&mut self, event: &Event) {
        let node = [Node::Value, Node::List, Node::Shared]
            .into_iter()
            .find(|node| self.path(*node) == event.path)
            .unwrap_or_else(|| panic!("no watch was set for {event:?}"));
        self.exchange.frames.push(Frame::Event(node));
    }

    fn on_reply(&mut self, reply: &Reply) {
        self.replies += 1;
        self.session.last_zxid = self.session.last_zxid.max(reply.zxid);

        let request = self.request_with(reply.xid);
        let version = request.and_then(|request| self.decode_version(request, &reply.body));
        self.exchange.frames.push(Frame::Reply {
            xid: reply.xid,
            zxid: reply.zxid,
            code: error_code(request, reply),
            version,
        });
    }

    fn request_with(&self, xid: i32) -> Option<Request> {
        let index = usize::try_from(xid - 1).ok()?;
        self.exchange.requests.get(index).copied()
    }

    /// Returns the opcode and the record of a request.
    fn encode(&mut self, request: Request) -> (i32, Vec<u8>) {
        match request {
            Request::Set(node) => set(&self.path(node)),
            Request::Multi => {
                let set_value = set(&self.path(Node::Value));
                let delete_marker = (opcode::DELETE, record::delete(&self.marker_path(), ANY_VERSION));
                self.marker += 1;
                let create_marker = create(&self.marker_path());
                (opcode::MULTI, multi([set_value, delete_marker, create_marker]))
            }
            Request::Read {
                node: Node::List,
                watch,
            } => (opcode::GET_CHILDREN, record::read(LIST, watch)),
            Request::Read { node, watch } => (opcode::GET_DATA, record::read(&self.path(node), watch)),
            Request::MultiRead => {
                let mut paths: Vec<String> = (1..MULTI_READ_LEN).map(child).collect();
                paths.push(self.path(Node::Value));
                let reads = paths.iter().map(|path| (opcode::GET_DATA, record::read(path, false)));
                (opcode::MULTI_READ, multi(reads))
            }
            Request::Sync => (opcode::SYNC, record::path("/")),
            Request::Close => (opcode::CLOSE_SESSION, Vec::new()),
        }
    }

    /// Returns the version of the znode that `request` reports, from the body of its reply.
    fn decode_version(&self, request: Request, body: &[u8]) -> Option<i32> {
        let reader = &mut Reader::new(body);
        // Skip to the Stat of that znode.
        match request {
            Request::Sync | Request::Close => return None,
            Request::Read { node: Node::List, .. } => return self.decode_marker(reader),
            Request::Set(_) => {}
            Request::Read { .. } => {
                reader.buffer()?;
            }
            Request::Multi => {
                MultiHeader::read(reader)?;
            }
            Request::MultiRead => {
                for _ in 1..MULTI_READ_LEN {
                    MultiHeader::read(reader)?;
                    reader.buffer()?;
                    Stat::read(reader)?;
                }
                MultiHeader::read(reader)?;
                reader.buffer()?;
            }
        }
        Stat::read(reader).map(|stat| stat.version)
    }

    /// Returns the number of this session's marker, if the list is complete and has exactly one such marker.
    fn decode_marker(&self, reader: &mut Reader<'_>) -> Option<i32> {
        let names = reader.vector(Reader::string)??;
        if names.len() <= CHILDREN {
            return None;
        }
        let prefix = self.marker_prefix();
        let markers: Vec<&str> = names.iter().filter_map(|name| name.strip_prefix(&prefix)).collect();
        match markers[..] {
            [marker] => marker.parse().ok(),
            _ => None,
        }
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
fn error_code(request: Option<Request>, reply: &Reply) -> i32 {
    if request != Some(Request::Multi) {
        return reply.err;
    }
    match MultiHeader::read(&mut Reader::new(&reply.body)) {
        // The first operation was rolled back, because a later one failed.
        Some(MultiHeader {
            op: opcode::ERROR,
            err: code::OK,
            ..
        }) => code::RUNTIME_INCONSISTENCY,
        Some(MultiHeader {
            op: opcode::ERROR, err, ..
        }) => err,
        _ => reply.err,
    }
}

fn create(path: &str) -> (i32, Vec<u8>) {
    (opcode::CREATE, record::create(path, b"", create_mode::PERSISTENT))
}

fn set(path: &str) -> (i32, Vec<u8>) {
    (opcode::SET_DATA, record::set_data(path, b"data", ANY_VERSION))
}

fn child(number: usize) -> String {
    format!("{LIST}/child{number}")
}
