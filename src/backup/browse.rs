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

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::thread;

use codec::java_dir::UnreadableData;
use codec::reply::{encode_acl, encode_stat};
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
    pub fn open(&self, backups: &Path, moment: PointInTime) -> Result<SocketAddr, BrowseError> {
        let owners = OwnerRules {
            extended_types: true,
            ..OwnerRules::default()
        };
        let found = state::load(backups, moment, TreeOptions { owners, digest: true }).map_err(BrowseError::Find)?;
        for warning in found.warnings.iter() {
            tracing::warn!("{warning}");
        }
        let tree = Arc::new(found.tree);
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(BrowseError::Io)?;
        let address = listener.local_addr().map_err(BrowseError::Io)?;
        let secret: Arc<str> = self.secret.as_str().into();
        let accept = move || {
            for stream in listener.incoming().flatten() {
                let tree = Arc::clone(&tree);
                let secret = Arc::clone(&secret);
                // Errors are ignored: it is normal for a client to disconnect.
                let serve = move || {
                    drop(
                        Connection {
                            tree: &tree,
                            secret: &secret,
                            is_authenticated: false,
                        }
                        .serve(stream),
                    )
                };
                drop(thread::Builder::new().name("past".to_owned()).spawn(serve));
            }
        };
        thread::Builder::new()
            .name("past".to_owned())
            .spawn(accept)
            .map_err(BrowseError::Io)?;
        Ok(address)
    }
}

struct Connection<'t> {
    tree: &'t Tree,
    secret: &'t str,
    /// Whether the client has presented the secret.
    is_authenticated: bool,
}

fn receive(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut len = [0; HEADER_LEN];
    stream.read_exact(&mut len)?;
    let len = u32::from_be_bytes(len) as usize;
    if len > REQUEST_MAX {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut frame = vec![0; len];
    stream.read_exact(&mut frame)?;
    Ok(frame)
}

fn send(stream: &mut TcpStream, encode: impl FnOnce(&mut Writer<'_>)) -> io::Result<()> {
    let mut frame = vec![0; HEADER_LEN];
    encode(&mut Writer::new(&mut frame));
    let len = u32::try_from(frame.len() - HEADER_LEN).map_err(|_| io::ErrorKind::InvalidData)?;
    frame[..HEADER_LEN].copy_from_slice(&len.to_be_bytes());
    stream.write_all(&frame)
}

impl Connection<'_> {
    fn serve(&mut self, mut stream: TcpStream) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let first = receive(&mut stream)?;
        let request: ConnectRequest<'_> = decode(&first).map_err(|_| io::ErrorKind::InvalidData)?;
        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms: request.timeout_ms.max(1),
            session_id: 1,
            password: Some(&[0; 16]),
            read_only: request.read_only.map(|_| false),
        };
        send(&mut stream, |writer| response.encode(writer))?;
        loop {
            let frame = receive(&mut stream)?;
            let header: RequestHeader = decode(&frame).map_err(|_| io::ErrorKind::InvalidData)?;
            let mut body = Vec::new();
            let answer = match OpCode::from_wire(header.op) {
                Some(OpCode::CloseSession) => Ok(()),
                Some(op) => match Request::decode(op, &frame[8..]) {
                    Some(Ok(request)) => self.answer(&request, &mut Writer::new(&mut body)),
                    _ => Err(Code::Unimplemented),
                },
                None => Err(Code::Unimplemented),
            };
            let err = answer.err().map_or(0, Code::to_i32);
            send(&mut stream, |writer| {
                ReplyHeader {
                    xid: header.xid,
                    zxid: self.tree.last_zxid().to_wire(),
                    err,
                }
                .encode(writer);
                writer.raw(if err == 0 { &body } else { &[] });
            })?;
            if header.op == OpCode::CloseSession.to_wire() || err == Code::AuthFailed.to_i32() {
                return Ok(());
            }
        }
    }

    fn answer(&mut self, request: &Request<'_>, writer: &mut Writer<'_>) -> Result<(), Code> {
        let schemes = Schemes {
            skip_acl: true,
            ..Schemes::default()
        };
        let who = [Identity::new("super", "")];
        let node = |path: &str| self.tree.readable(path, &who, &schemes);
        let op = request.op();
        match request {
            Request::Auth(packet) => {
                self.is_authenticated |=
                    packet.scheme.as_deref() == Some(SCHEME) && packet.auth == Some(self.secret.as_bytes());
                return if self.is_authenticated {
                    Ok(())
                } else {
                    Err(Code::AuthFailed)
                };
            }
            _ if !self.is_authenticated => return Err(Code::AuthFailed),
            Request::Ping => {}
            Request::Sync(request) => writer.string(request.path.as_deref()),
            Request::Exists(request) => encode_stat(&node(&request.path)?.stat(), writer),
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
                let (acl, stat) = self.tree.read_acl(&request.path, &who, &schemes)?;
                encode_acl(&acl, writer);
                encode_stat(&stat, writer);
            }
            Request::GetAllChildrenNumber(request) => {
                let count = node(&request.path)?.descendant_count();
                GetAllChildrenNumberResponse {
                    total_number: i32::try_from(count).unwrap_or(i32::MAX),
                }
                .encode(writer);
            }
            _ if op.is_write() => return Err(Code::NotReadOnly),
            _ => return Err(Code::Unimplemented),
        }
        Ok(())
    }
}
