//! Tracks which of ClickHouse Keeper's protocol extensions a client has negotiated, so that the next member can offer
//! the same ones after a move. The client's request for the extensions is called *discovery*.
//!
//! Invariant: the proxy and the member agree on the extensions, so both interpret each forwarded request in the same
//! way.

use proto::jute::decode;
use proto::keeper::{Extensions, FirstRequest, ProxyExtensions};
use proto::opcode::OpCode;
use proto::record::RequestHeader;

use super::frames::REQUEST_HEADER_LEN;

/// What the proxy knows about a connection's extensions.
#[derive(Clone, Copy)]
pub(crate) enum Discovery {
    /// The client can still ask for extensions.
    Open,
    /// The client has asked for extensions in the request `xid`. Its later requests wait for the reply.
    Pending { xid: i32 },
    /// The connection has these extensions, and keeps them.
    Decided(Extensions),
}

impl Discovery {
    /// Returns the extensions in use, which are off until they are decided.
    pub(crate) fn extensions(self) -> Extensions {
        let ProxyExtensions(decided) = self.for_handshake();
        decided.unwrap_or_default()
    }

    /// Returns what the handshake with a member says about the extensions.
    pub(crate) fn for_handshake(self) -> ProxyExtensions {
        match self {
            Discovery::Decided(extensions) => ProxyExtensions(Some(extensions)),
            Discovery::Open | Discovery::Pending { .. } => ProxyExtensions(None),
        }
    }

    /// Records a client's request. The first request that is not preliminary decides: either it asks for the
    /// extensions, or the connection has none.
    pub(crate) fn on_forwarded(&mut self, frame: &[u8]) {
        if let Discovery::Open = self
            && let Ok(RequestHeader { xid, op }) = decode(frame)
        {
            *self = match FirstRequest::new(xid, OpCode::from_wire(op), &frame[REQUEST_HEADER_LEN..]) {
                FirstRequest::Preliminary => Discovery::Open,
                FirstRequest::Discovery(_) => Discovery::Pending { xid },
                FirstRequest::Other => Discovery::Decided(Extensions::Off),
            };
        }
    }

    /// Records a member's reply, which decides the extensions if it answers the client's discovery.
    pub(crate) fn on_reply(&mut self, xid: i32, record: &[u8]) {
        if matches!(*self, Discovery::Pending { xid: pending } if pending == xid) {
            *self = Discovery::Decided(Extensions::announced_by(record));
        }
    }
}
