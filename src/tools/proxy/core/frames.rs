//! The requests that the proxy makes itself, for health checks and for moving a session.

use proto::jute::{Record, Writer, encode};
use proto::opcode::OpCode;
use proto::record::{
    ConnectRequest, ConnectResponse, ExistsRequest, PASSWORD_LEN, ProxyHello, ProxyMove, RequestHeader, SyncRequest,
};

/// The length of a request's header: its xid and its opcode.
pub(crate) const REQUEST_HEADER_LEN: usize = 8;
/// The length of a reply's header: its xid, its zxid and its error code.
pub(crate) const REPLY_HEADER_LEN: usize = 16;

/// The xid of the proxy's own syncs, next to those that ZooKeeper reserves.
pub(crate) const SYNC_XID: i32 = -9;
/// The xid of the proxy's own [probes](probe).
pub(crate) const PROBE_XID: i32 = -10;

/// The `replays_after` of a member that keeps no history, and so can replay nothing.
pub(crate) const NO_HISTORY: i64 = i64::MAX;

/// A proxy's answer to another proxy's handshake. It is too short to be a ConnectResponse.
pub(crate) const NOT_A_MEMBER: &[u8] = b"RNGKproxy";

/// What it takes to open a session, or to resume it on another connection.
#[derive(Clone)]
pub(crate) struct Credentials {
    pub session_id: i64,
    pub timeout_ms: i32,
    password: Box<[u8]>,
}

impl Credentials {
    /// Returns the credentials that ask for a new session.
    pub(crate) fn for_new_session(timeout_ms: i32) -> Credentials {
        Credentials {
            session_id: 0,
            timeout_ms,
            password: [0; PASSWORD_LEN].into(),
        }
    }

    /// Returns the session that a member has granted, or `None` if it refused.
    pub(crate) fn granted(response: &ConnectResponse<'_>) -> Option<Credentials> {
        if response.timeout_ms <= 0 {
            return None;
        }
        Some(Credentials {
            session_id: response.session_id,
            timeout_ms: response.timeout_ms,
            password: response.password.unwrap_or_default().into(),
        })
    }

    /// Encodes the handshake with which the proxy opens or resumes this session.
    ///
    /// The handshake's `last_zxid_seen` is 0, because a member that lags by microseconds would otherwise refuse the
    /// session. The sync that follows the handshake waits for the member to catch up instead.
    ///
    /// `seen_zxid` is the highest zxid that the client has received. It is sent as [`ProxyMove::seen_zxid`], so that a
    /// Ringkeeper member can refuse the move if the client has resumed the session itself since then.
    pub(crate) fn handshake(&self, hello: ProxyHello, seen_zxid: i64) -> Vec<u8> {
        let mut frame = hello.append_to(ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 0,
            timeout_ms: self.timeout_ms,
            session_id: self.session_id,
            password: Some(&self.password),
            read_only: Some(false),
        });
        ProxyMove { seen_zxid }.encode(&mut Writer::new(&mut frame));
        frame
    }
}

/// Encodes a request with its header, and without a length prefix.
pub(crate) fn request<'a>(xid: i32, op: i32, record: &impl Record<'a>) -> Vec<u8> {
    let mut frame = encode(&RequestHeader { xid, op });
    record.encode(&mut Writer::new(&mut frame));
    frame
}

/// Returns a `sync` of the proxy's own, whose reply proves that the member is in step with a leader.
pub(crate) fn sync() -> Vec<u8> {
    let record = SyncRequest { path: Some("/".into()) };
    request(SYNC_XID, OpCode::Sync.to_wire(), &record)
}

/// Returns a read that is sent only for the zxid in its reply.
pub(crate) fn probe() -> Vec<u8> {
    let record = ExistsRequest {
        path: "/".into(),
        watch: false,
    };
    request(PROBE_XID, OpCode::Exists.to_wire(), &record)
}
