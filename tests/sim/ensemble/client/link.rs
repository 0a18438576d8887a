//! One connection of a client: its frames, its xids and its outstanding requests. It checks nothing.

use std::collections::VecDeque;

use proto::jute::decode;
use proto::record::{ConnectResponse, ReplyHeader};

use crate::ensemble::Process;
use crate::model::request::{Dialect, OpResult, Request};
use crate::model::state::EventKind;
use crate::model::wire::encode::{Handshake, encode};
use crate::model::wire::replies::{decode_event, decode_results};
use crate::model::wire::{self, AUTH_XID, NOTIFICATION_XID, PING_XID, SET_WATCHES_XID};
use crate::model::{Path, Session, Zxid};
use crate::schedule::Micros;
use crate::stream::StreamId;
use crate::world::Context;

/// A connection.
pub struct Link {
    /// Its stream.
    pub conn: StreamId,
    /// Whether the handshake has been answered.
    pub is_established: bool,
    /// The xid of the next request.
    pub next_xid: i32,
    /// The highest zxid that it has received.
    pub seen: Zxid,
    /// When it last received a frame.
    pub received_at: Micros,
    /// When it last sent a frame.
    pub sent_at: Micros,
    received: Vec<u8>,
    outstanding: VecDeque<Request>,
}

/// A frame from the server.
pub enum Received {
    /// The session is granted.
    Granted(Handshake),
    /// The session has expired.
    Expired,
    /// A watch has fired.
    Event(EventKind, Path),
    /// The reply to a request, with the result of its first operation.
    Reply(Request, Box<OpResult>),
    /// Anything else.
    Other,
}

impl Link {
    /// Creates the state of a connection that was dialed at the time `now`.
    pub fn new(conn: StreamId, now: Micros) -> Link {
        Link {
            conn,
            is_established: false,
            next_xid: 1,
            seen: 0,
            received_at: now,
            sent_at: now,
            received: Vec::new(),
            outstanding: VecDeque::new(),
        }
    }

    /// Returns the requests without a reply, oldest first.
    pub fn outstanding(&self) -> &VecDeque<Request> {
        &self.outstanding
    }

    /// Sends a request.
    pub fn send(&mut self, request: Request, context: &mut Context<'_, Process>) {
        let xid = match request {
            Request::Ping => PING_XID,
            Request::Auth(_) => AUTH_XID,
            Request::SetWatches { .. } => SET_WATCHES_XID,
            _ => self.next_xid,
        };

        // The reserved xids are negative.
        if xid > 0 {
            self.next_xid += 1;
        }

        self.sent_at = context.steady();
        context.note(|| format!("c{} sends {xid}: {:.300}", self.conn.0, format!("{request:x?}")));
        context.send(self.conn, encode(xid, &request));
        // An auth packet is answered out of turn.
        if xid != AUTH_XID {
            self.outstanding.push_back(request);
        }
    }

    /// Buffers bytes from the server.
    pub fn on_bytes(&mut self, bytes: &[u8]) {
        self.received.extend_from_slice(bytes);
    }

    /// Returns the next complete frame.
    pub fn receive(&mut self, context: &mut Context<'_, Process>) -> Option<Received> {
        let frame = wire::next_frame(&mut self.received)?;
        self.received_at = context.steady();
        let received = if self.is_established {
            self.on_frame(&frame, context)
        } else {
            self.is_established = true;
            self.on_handshake(&frame, context)
        };
        // The checks report an invalid frame.
        Some(received.unwrap_or(Received::Other))
    }

    fn on_handshake(&self, frame: &[u8], context: &mut Context<'_, Process>) -> Option<Received> {
        let response: ConnectResponse<'_> = decode(frame).ok()?;
        context.note(|| {
            format!(
                "c{} has session {:#x} for {} ms",
                self.conn.0, response.session_id, response.timeout_ms
            )
        });

        if response.session_id == 0 {
            return Some(Received::Expired);
        }
        Some(Received::Granted(Handshake {
            session: response.session_id as Session,
            password: response.password?.try_into().ok()?,
            timeout_ms: response.timeout_ms,
            ..Handshake::default()
        }))
    }

    /// Decodes a frame after the handshake. Returns `None` for an invalid frame, and for the reply to an auth packet.
    fn on_frame(&mut self, frame: &[u8], context: &mut Context<'_, Process>) -> Option<Received> {
        let (ReplyHeader { xid, zxid, err }, body) = wire::split(frame)?;
        let event = if xid == NOTIFICATION_XID {
            decode_event(body)
        } else {
            None
        };

        context.note(|| match &event {
            Some((kind, path)) => format!("c{} receives {kind:?} of {path} at {zxid:#x}", self.conn.0),
            None => format!("c{} receives {xid} at {zxid:#x}, with the error {err}", self.conn.0),
        });

        // A frame that reflects no state has a negative zxid.
        if let Ok(zxid) = Zxid::try_from(zxid) {
            self.seen = self.seen.max(zxid);
        }
        match xid {
            AUTH_XID => None,
            NOTIFICATION_XID => event.map(|(kind, path)| Received::Event(kind, path)),
            _ => {
                let request = self.outstanding.pop_front()?;
                // Only the results of a multiRead depend on the dialect, and no client needs them.
                let results = decode_results(&request, Dialect::ZooKeeper, err, body)?;
                let first = results.into_iter().next()?;
                Some(Received::Reply(request, Box::new(first)))
            }
        }
    }
}
