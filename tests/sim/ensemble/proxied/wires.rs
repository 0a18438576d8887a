//! Follows the frames between a proxy and the members, to report auth packets and gaps, and to inject bugs.
//!
//! The PROXY protocol header names the client of each connection. A session that is opened before its member has reported
//! the port for that has no header, and is left alone until it moves.

use std::collections::BTreeMap;

use proto::jute::decode;
use proto::opcode::OpCode;
use proto::proxy_protocol::Header;
use proto::record::{ConnectRequest, ReplyHeader, RequestHeader, SetWatches, xid};

use super::bugs::{PROBE_XID, ProxyBug, Tamperer};
use super::{HEADER_PORT, ProxySetup};
use crate::check::event::{CheckEvent, ProxyEvent};
use crate::ensemble::machine::sockets::stream_from;
use crate::ensemble::program::Tap;
use crate::ensemble::{Process, Report};
use crate::model::Zxid;
use crate::model::wire::{frame, next_frame, split};
use crate::network::NodeId;
use crate::stream::StreamId;
use crate::world::Context;

/// What a member's frame means to a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameKind {
    /// The reply to a request of the client.
    Reply,
    /// A notification.
    Event,
    /// The reply to a client's auth packet, or to the request that the proxy adds after it.
    Auth,
    /// Any frame of a move, and any other frame that prepares a connection.
    Setup,
}

/// The connections of one proxy process to the members.
pub struct Wires {
    has_header_port: bool,
    bug: Option<ProxyBug>,
    links: BTreeMap<StreamId, Link>,
    clients: BTreeMap<StreamId, Client>,
}

/// A connection to a member.
#[derive(Default)]
struct Link {
    member: NodeId,
    /// The client's connection, if a header has named it.
    client: Option<StreamId>,
    /// Whether it goes to the PROXY protocol port.
    has_header: bool,
    awaits_header: bool,
    /// The bytes after the last complete frame, in each direction.
    sent: Vec<u8>,
    received: Vec<u8>,
    has_handshake: bool,
    has_had_reply: bool,
    /// Whether a plain setWatches is unanswered.
    is_in_gap: bool,
    /// Whether the session had another member before, and has sent no request of its client to this one.
    is_moving: bool,
}

/// What outlasts the moves of a client's session.
struct Client {
    tamperer: Tamperer,
    has_had_member: bool,
    has_sent_auth: bool,
}

impl Wires {
    /// Creates the state for a new process.
    pub fn new(setup: &ProxySetup) -> Wires {
        let (links, clients) = Default::default();
        Wires {
            has_header_port: setup.has_header_port,
            bug: setup.bug,
            links,
            clients,
        }
    }

    /// Returns whether `conn` is a session's connection to a member.
    pub fn carries_session(&self, conn: StreamId) -> bool {
        self.links.get(&conn).is_some_and(|link| link.client.is_some())
    }

    /// Returns the health connections to the member of a session's connection.
    pub fn health_links_beside(&self, conn: StreamId) -> Vec<StreamId> {
        let member = self
            .links
            .get(&conn)
            .filter(|link| link.client.is_some())
            .map(|link| link.member);
        let is_health = |link: &Link| Some(link.member) == member && link.client.is_none() && !link.awaits_header;
        self.links
            .iter()
            .filter(|(_, link)| is_health(link))
            .map(|(conn, _)| *conn)
            .collect()
    }

    /// Buffers bytes that have arrived on a session's connection.
    pub fn receive(&mut self, conn: StreamId, bytes: &[u8]) {
        self.links
            .entry(conn)
            .and_modify(|link| link.received.extend_from_slice(bytes));
    }

    /// Returns what the proxy receives for the next complete frame.
    pub fn next_frame(&mut self, conn: StreamId, context: &mut Context<'_, Process>) -> Option<(Vec<u8>, FrameKind)> {
        let link = self.links.get_mut(&conn)?;
        let received = next_frame(&mut link.received)?;
        let conn = link.client?;
        let header = decode::<ReplyHeader>(&received).ok();
        if let Some(ReplyHeader {
            xid: xid::SET_WATCHES,
            zxid,
            ..
        }) = header
            && std::mem::take(&mut link.is_in_gap)
        {
            report(conn, ProxyEvent::GapEnds(zxid as Zxid), context);
        }
        let kind = match header.map(|header| header.xid) {
            Some(PROBE_XID) => FrameKind::Auth,
            _ if link.is_moving => FrameKind::Setup,
            Some(xid::AUTH) if link.has_had_reply => FrameKind::Auth,
            Some(xid::NOTIFICATION) => FrameKind::Event,
            Some(1.. | xid::PING) => FrameKind::Reply,
            _ => FrameKind::Setup,
        };
        link.has_had_reply |= kind == FrameKind::Reply;
        let client = self.clients.get_mut(&conn)?;
        client.has_had_member = true;
        Some((with_length(client.tamperer.on_member_frame(received)), kind))
    }
}

impl Link {
    /// Returns what the member receives instead of a frame of the session on the client's connection `conn`.
    fn on_request(
        &mut self,
        request: Vec<u8>,
        (conn, client): (StreamId, &mut Client),
        context: &mut Context<'_, Process>,
    ) -> Option<Vec<u8>> {
        if !std::mem::replace(&mut self.has_handshake, true) {
            self.is_moving = client.has_had_member;
            if self.is_moving {
                report(conn, ProxyEvent::Moves(self.member), context);
            }
            // A session that was opened without a header may have authenticated already.
            let is_resumed = decode::<ConnectRequest<'_>>(&request).is_ok_and(|it| it.session_id != 0);
            client.has_sent_auth |= is_resumed && self.has_header && !client.has_had_member;
            return Some(client.tamperer.on_handshake(request));
        }
        let (header, body): (RequestHeader, _) = split(&request).expect("a request has a header");
        self.is_moving &= header.xid <= 0;
        if header.xid == xid::AUTH && !std::mem::replace(&mut client.has_sent_auth, true) {
            report(conn, ProxyEvent::AuthForwarded(self.member), context);
        }
        if header.op == OpCode::SetWatches.to_wire() {
            let SetWatches { relative_zxid, .. } = decode(body).expect("the proxy sends a valid request");
            report(conn, ProxyEvent::GapBegins(relative_zxid as Zxid), context);
            self.is_in_gap = true;
        }
        client.tamperer.on_request(request, self.is_moving)
    }
}

impl Tap for Wires {
    fn on_dial(&mut self, stream: StreamId, member: NodeId, port: u16) {
        let awaits_header = port == HEADER_PORT || !self.has_header_port;
        self.links.insert(
            stream,
            Link {
                member,
                has_header: port == HEADER_PORT,
                awaits_header,
                ..Link::default()
            },
        );
    }

    fn on_send(&mut self, stream: StreamId, bytes: Vec<u8>, context: &mut Context<'_, Process>) -> Vec<u8> {
        let Some(link) = self.links.get_mut(&stream) else {
            return bytes;
        };
        link.sent.extend(bytes);
        let mut passed = Vec::new();
        if link.awaits_header {
            let Some((header, len)) = Header::decode(&link.sent).expect("the header is valid") else {
                return passed;
            };
            link.awaits_header = false;
            link.client = header.addresses.map(|(client, _)| stream_from(client));
            passed.extend(link.sent.drain(..len).filter(|_| self.has_header_port));
        }
        while let Some(request) = next_frame(&mut link.sent) {
            let new = || Client {
                tamperer: Tamperer::new(self.bug),
                has_had_member: false,
                has_sent_auth: false,
            };
            passed.extend(with_length(match link.client {
                Some(conn) => link.on_request(request, (conn, self.clients.entry(conn).or_insert_with(new)), context),
                None => Some(request),
            }));
        }
        passed
    }

    fn on_close(&mut self, stream: StreamId) {
        self.links.remove(&stream);
    }
}

/// Returns a frame with its length prefix, or nothing.
fn with_length(body: Option<Vec<u8>>) -> Vec<u8> {
    body.map(|body| frame(|writer| writer.raw(&body))).unwrap_or_default()
}

fn report(conn: StreamId, event: ProxyEvent, context: &mut Context<'_, Process>) {
    context.report(Report::Check(CheckEvent::Proxied(conn, event)));
}
