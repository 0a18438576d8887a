//! Serves states of a backup read-only on loopback ports, so that any client command can read them like a live
//! ensemble.
//!
//! Each state is loaded into a tree and gets its own port, on which this process answers requests like a read-only
//! server.
//!
//! Invariant: only clients that present this process's secret are served, because other users of the host can reach the
//! port.
//!
//! Watches are not supported, since they would never fire. A session ends with its connection.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use codec::java_dir::UnreadableData;
use codec::reply::{encode_acl, encode_kind_if_asked, encode_stat};
use ids::SessionId;
use proto::frame::HEADER_LEN;
use proto::jute::{Record as _, Writer, decode};
use proto::opcode::OpCode;
use proto::record::{
    ConnectRequest, ConnectResponse, GetAllChildrenNumberResponse, ReplyHeader, Request, RequestHeader,
};
use tree::acl::Identity;
use tree::code::Code;
use tree::owner::OwnerRules;
use tree::scheme::Schemes;
use tree::tree::{Tree, TreeOptions};

use crate::point_in_time::{FindError, PointInTime};
use crate::state;

/// The authentication scheme with which clients present the secret.
pub const SCHEME: &str = "past";
/// Maximum request length in bytes. No read request is longer.
const REQUEST_MAX: usize = 1 << 20;
/// The length of a request's xid and opcode.
const REQUEST_HEADER_LEN: usize = 8;
const THREAD_NAME: &str = "past";

/// Why a state of a backup cannot be served.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BrowseError {
    /// The backup cannot provide the state.
    #[error("{0}")]
    Find(FindError),
    /// The state cannot be read.
    #[error("{}: {}", .0.path.display(), .0.problem)]
    Unreadable(UnreadableData),
    /// The loopback port cannot be opened.
    #[error("cannot open a loopback port to read the backup: {0}")]
    Io(io::Error),
}

/// Serves states of backups within this process. One secret protects all of them.
pub struct BackupBrowser {
    secret: String,
}

impl BackupBrowser {
    /// Creates a browser with a new secret.
    ///
    /// # Errors
    /// The kernel provides no random numbers.
    pub fn new() -> io::Result<BackupBrowser> {
        Ok(BackupBrowser {
            secret: random::nonce()?,
        })
    }

    /// Returns the secret that clients must present with [`SCHEME`].
    pub fn secret(&self) -> &str {
        &self.secret
    }

    /// Loads the state at a point in time and serves it until the process exits. Returns the address to connect to.
    ///
    /// # Errors
    /// See [`BrowseError`].
    pub fn open(&self, backups: &Path, point: PointInTime) -> Result<SocketAddr, BrowseError> {
        let owners = OwnerRules {
            extended_types: true,
            ..OwnerRules::default()
        };
        let options = TreeOptions { owners, digest: true };
        let state = state::load(backups, point, options).map_err(BrowseError::Find)?;
        for warning in &state.warnings {
            tracing::warn!("{warning}");
        }

        let tree = Arc::new(state.tree);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(BrowseError::Io)?;
        let address = listener.local_addr().map_err(BrowseError::Io)?;
        let secret: Arc<str> = self.secret.as_str().into();
        spawn(move || accept_clients(&listener, &tree, &secret)).map_err(BrowseError::Io)?;
        Ok(address)
    }
}

/// Runs `task` on a detached thread.
fn spawn(task: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name(THREAD_NAME.to_owned()).spawn(task)?;
    Ok(())
}

/// Serves each client on its own thread.
fn accept_clients(listener: &TcpListener, tree: &Arc<Tree>, secret: &Arc<str>) {
    for stream in listener.incoming().flatten() {
        let tree = Arc::clone(tree);
        let secret = Arc::clone(secret);
        // If no thread can be started, the stream is dropped, which disconnects the client.
        _ = spawn(move || {
            let mut connection = Connection {
                tree: &tree,
                secret: &secret,
                is_authenticated: false,
            };
            // Errors are ignored: it is normal for a client to disconnect.
            _ = connection.serve(&stream);
        });
    }
}

/// One client's session on a loaded state.
struct Connection<'t> {
    tree: &'t Tree,
    secret: &'t str,
    /// Whether the client has presented the secret.
    is_authenticated: bool,
}

/// Reads one frame, and returns it without its length prefix.
fn receive(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut prefix = [0; HEADER_LEN];
    stream.read_exact(&mut prefix)?;
    let len = u32::from_be_bytes(prefix) as usize;
    if len > REQUEST_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut frame = vec![0; len];
    stream.read_exact(&mut frame)?;
    Ok(frame)
}

/// Returns whether `bytes` start with a complete frame.
fn has_frame(bytes: &[u8]) -> bool {
    let frame = bytes.split_first_chunk::<HEADER_LEN>();
    frame.is_some_and(|(prefix, rest)| rest.len() >= u32::from_be_bytes(*prefix) as usize)
}

/// Writes what `encode` produces as one frame.
fn send(stream: &mut impl Write, encode: impl FnOnce(&mut Writer<'_>)) -> io::Result<()> {
    let mut frame = vec![0; HEADER_LEN];
    encode(&mut Writer::new(&mut frame));
    let len = u32::try_from(frame.len() - HEADER_LEN).map_err(|_| io::ErrorKind::InvalidData)?;
    frame[..HEADER_LEN].copy_from_slice(&len.to_be_bytes());
    stream.write_all(&frame)
}

/// Reads the client's handshake, and grants it a session.
fn handshake(mut stream: &TcpStream) -> io::Result<()> {
    let frame = receive(&mut stream)?;
    let request: ConnectRequest<'_> = decode(&frame).map_err(|_| io::ErrorKind::InvalidData)?;
    // No state belongs to a session, so all clients can have the same one. Our client sends its extensions only to a
    // server that derives the password from the id.
    let session = SessionId::new(1);
    let response = ConnectResponse {
        protocol_version: 0,
        timeout_ms: request.timeout_ms.max(1),
        session_id: session.to_i64(),
        password: Some(&tree::password::computed(session)),
        read_only: request.read_only.map(|_| false),
    };
    send(&mut stream, |writer| response.encode(writer))
}

impl Connection<'_> {
    /// Answers requests until the client closes its session or fails to authenticate.
    fn serve(&mut self, stream: &TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        handshake(stream)?;
        let mut requests = BufReader::new(stream);
        let mut replies = BufWriter::new(stream);
        loop {
            // Requests that arrived together are answered together.
            if !has_frame(requests.buffer()) {
                replies.flush()?;
            }
            let frame = receive(&mut requests)?;
            let header: RequestHeader = decode(&frame).map_err(|_| io::ErrorKind::InvalidData)?;
            let op = OpCode::from_wire(header.op);
            let request_body = &frame[REQUEST_HEADER_LEN..];
            let mut body = Vec::new();
            let result = match op {
                Some(OpCode::CloseSession) => Ok(()),
                Some(op) => match Request::decode(op, request_body) {
                    Some(Ok(request)) => self.answer(&request, request_body, &mut Writer::new(&mut body)),
                    _ => Err(Code::Unimplemented),
                },
                None => Err(Code::Unimplemented),
            };

            let reply = ReplyHeader {
                xid: header.xid,
                zxid: self.tree.last_zxid().to_wire(),
                err: result.err().map_or(0, Code::to_i32),
            };
            send(&mut replies, |writer| {
                reply.encode(writer);
                if result.is_ok() {
                    writer.raw(&body);
                }
            })?;
            if op == Some(OpCode::CloseSession) || result == Err(Code::AuthFailed) {
                return replies.flush();
            }
        }
    }

    /// Writes the body of the reply to `request`, which was decoded from `body`, or returns the error code.
    fn answer(&mut self, request: &Request<'_>, body: &[u8], writer: &mut Writer<'_>) -> Result<(), Code> {
        if let Request::Auth(packet) = request
            && packet.scheme.as_deref() == Some(SCHEME)
            && packet.auth == Some(self.secret.as_bytes())
        {
            self.is_authenticated = true;
        }
        if !self.is_authenticated {
            return Err(Code::AuthFailed);
        }
        self.read_tree(request, body, writer)
    }

    /// Answers a request of an authenticated client. The secret grants access to every znode, whatever its ACL.
    fn read_tree(&self, request: &Request<'_>, body: &[u8], writer: &mut Writer<'_>) -> Result<(), Code> {
        let schemes = Schemes {
            skip_acl: true,
            ..Schemes::default()
        };
        let superuser = [Identity::new("super", "")];
        let node = |path: &str| self.tree.readable(path, &superuser, &schemes);

        let op = request.op();
        match request {
            Request::Auth(_) | Request::Ping => {}
            Request::Sync(request) => writer.string(request.path.as_deref()),
            Request::Exists(request) => {
                encode_stat(&node(&request.path)?.stat(), writer);
                encode_kind_if_asked(body, self.tree, &request.path, writer);
            }
            Request::GetData(request) => {
                let node = node(&request.path)?;
                writer.buffer(node.data().as_ref().map(|data| data.as_slice()));
                encode_stat(&node.stat(), writer);
            }
            Request::GetChildren(request) | Request::GetChildren2(request) => {
                let node = node(&request.path)?;
                let names = node.children();
                writer.count(Some(names.len()));
                for name in names {
                    writer.string(Some(name));
                }
                if op == OpCode::GetChildren2 {
                    encode_stat(&node.stat(), writer);
                }
            }
            Request::GetAcl(request) => {
                let (acl, stat) = self.tree.read_acl(&request.path, &superuser, &schemes)?;
                encode_acl(&acl, writer);
                encode_stat(&stat, writer);
            }
            Request::GetAllChildrenNumber(request) => {
                let count = node(&request.path)?.descendant_count();
                let total_number = i32::try_from(count).unwrap_or(i32::MAX);
                GetAllChildrenNumberResponse { total_number }.encode(writer);
            }
            _ if op.is_write() => return Err(Code::NotReadOnly),
            _ => return Err(Code::Unimplemented),
        }
        Ok(())
    }
}
