//! Follows the frames between a proxy and the members, to report auth packets and gaps, and to inject bugs.
//!
//! The PROXY protocol header names the client of each connection. A session has no header if the proxy opens it before
//! the member has reported its PROXY protocol port. Such a session is not followed until it moves.

use std::collections::BTreeMap;

use proto::jute::decode;
use proto::opcode::OpCode;
use proto::proxy_protocol::Header;
use proto::record::{ConnectRequest, ProxyMove, ReplyHeader, RequestHeader, SetWatches, xid};

use super::bugs::{PROBE_XID, ProxyBug, Tamperer};
use super::forwarding::Forwarding;
use super::{HEADER_PORT, ProxySetup};
use crate::check::event::{CheckEvent, ProxyEvent};
use crate::ensemble::machine::sockets::stream_from;
use crate::ensemble::program::Tap;
use crate::ensemble::{Process, Report};
use crate::model::wire::{frame, next_frame, split};
use crate::model::{Session, Zxid};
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
    /// Any frame that arrives while the client's own setWatches is unanswered, and the reply to it.
    Restoration,
    /// Any frame of a move, and any other frame that prepares a connection.
    Setup,
}

/// The connections of one proxy process to the members.
pub struct Wires {
    has_header_port: bool,
    pipelines_writes: bool,
    bug: Option<ProxyBug>,
    links: BTreeMap<StreamId, Link>,
    clients: BTreeMap<StreamId, Client>,
    /// The clients' connections that the proxy has just closed without passing on a member's refusal.
    withheld_refusals: Vec<StreamId>,
}

/// A connection to a member.
#[derive(Default)]
struct Link {
    member: NodeId,
    /// The client's connection, if a header has named it.
    client: Option<StreamId>,
    /// Whether the connection goes to the PROXY protocol port.
    has_header: bool,
    /// Whether the proxy has yet to send the PROXY protocol header.
    awaits_header: bool,
    /// The bytes after the last complete frame, in each direction.
    sent: Vec<u8>,
    received: Vec<u8>,
    has_handshake: bool,
    has_had_reply: bool,
    /// Whether a plain setWatches is unanswered.
    is_in_gap: bool,
    /// Whether the client's own setWatches or setWatches2 is unanswered.
    is_restoring: bool,
    /// Whether the session had another member before, and has sent no request of its client to this one.
    is_moving: bool,
}

/// What outlasts the moves of a client's session.
struct Client {
    tamperer: Tamperer,
    /// `None` if the session was not followed from its start, or an injected bug alters its frames.
    forwarding: Option<Forwarding>,
    has_had_member: bool,
    has_sent_auth: bool,
}

impl Wires {
    /// Creates the state for a new process.
    pub fn new(setup: &ProxySetup) -> Wires {
        Wires {
            has_header_port: setup.has_header_port,
            pipelines_writes: setup.pipelines_writes(),
            bug: setup.bug,
            links: BTreeMap::new(),
            clients: BTreeMap::new(),
            withheld_refusals: Vec::new(),
        }
    }

    /// Returns the clients' connections that the proxy has closed since the last call, instead of passing on a refusal.
    pub fn take_withheld_refusals(&mut self) -> Vec<StreamId> {
        std::mem::take(&mut self.withheld_refusals)
    }

    fn forwarding_of(&mut self, conn: StreamId) -> Option<&mut Forwarding> {
        self.clients.get_mut(&conn)?.forwarding.as_mut()
    }

    /// Returns whether `conn` is a session's connection to a member.
    pub fn carries_session(&self, conn: StreamId) -> bool {
        self.client_of(conn).is_some()
    }

    /// Returns the client's connection whose session a connection to a member carries.
    pub fn client_of(&self, conn: StreamId) -> Option<StreamId> {
        self.links.get(&conn)?.client
    }

    /// Returns the clients' connections for which the proxy has no connection to a member.
    pub(crate) fn clients_without_member(&self) -> Vec<StreamId> {
        let has_member = |client: StreamId| self.links.values().any(|link| link.client == Some(client));
        let clients = self.clients.keys().copied();
        clients.filter(|client| !has_member(*client)).collect()
    }

    /// Returns the health connections to the member of a session's connection.
    pub fn health_links_to_same_member(&self, conn: StreamId) -> Vec<StreamId> {
        if !self.carries_session(conn) {
            return Vec::new();
        }

        let member = self.links[&conn].member;
        let is_health = |link: &Link| link.member == member && link.client.is_none() && !link.awaits_header;
        self.links
            .iter()
            .filter(|(_, link)| is_health(link))
            .map(|(conn, _)| *conn)
            .collect()
    }

    /// Buffers bytes that have arrived on a session's connection.
    pub fn receive(&mut self, conn: StreamId, bytes: &[u8]) {
        if let Some(link) = self.links.get_mut(&conn) {
            link.received.extend_from_slice(bytes);
        }
    }

    /// Takes the member's next complete frame. Returns the bytes that the proxy receives for it, and the kind of the
    /// frame.
    pub fn next_frame(&mut self, conn: StreamId, context: &mut Context<'_, Process>) -> Option<(Vec<u8>, FrameKind)> {
        let link = self.links.get_mut(&conn)?;
        let received = next_frame(&mut link.received)?;
        let client_conn = link.client?;

        let header = decode::<ReplyHeader>(&received).ok();
        if let Some(header) = &header
            && header.xid == xid::SET_WATCHES
            && link.is_in_gap
        {
            link.is_in_gap = false;
            report(client_conn, ProxyEvent::GapEnds(header.zxid as Zxid), context);
        }

        let reply_xid = header.map(|header| header.xid);
        let kind = link.classify(reply_xid);
        if reply_xid == Some(xid::SET_WATCHES) {
            link.is_restoring = false;
        }
        link.has_had_reply |= kind == FrameKind::Reply;

        let client = self.clients.get_mut(&client_conn)?;
        client.has_had_member = true;
        if let Some(forwarding) = &mut client.forwarding {
            forwarding.on_member_frame(&received);
        }
        let delivered = client.tamperer.on_member_frame(received);
        Some((with_length_prefix(delivered), kind))
    }
}

impl Client {
    /// Creates the state of a session, given the first of its handshakes that has a header.
    fn new(handshake: &[u8], bug: Option<ProxyBug>, pipelines_writes: bool) -> Client {
        let is_checked = bug.is_none() && ProxyMove::find(handshake).is_none();
        Client {
            forwarding: is_checked.then(|| Forwarding::new(pipelines_writes)),
            tamperer: Tamperer::new(bug),
            has_had_member: false,
            has_sent_auth: false,
        }
    }
}

impl Link {
    /// Returns the kind of a member's frame with this xid. A frame that is too short has none.
    fn classify(&self, xid: Option<i32>) -> FrameKind {
        match xid {
            Some(PROBE_XID) => FrameKind::Auth,
            _ if self.is_moving => FrameKind::Setup,
            _ if self.is_restoring => FrameKind::Restoration,
            Some(xid::AUTH) if self.has_had_reply => FrameKind::Auth,
            Some(xid::NOTIFICATION) => FrameKind::Event,
            Some(1.. | xid::PING) => FrameKind::Reply,
            _ => FrameKind::Setup,
        }
    }

    /// Reports a move if the session had another member before. Returns what the member receives instead of the
    /// handshake.
    fn on_handshake(
        &mut self,
        handshake: Vec<u8>,
        conn: StreamId,
        client: &mut Client,
        context: &mut Context<'_, Process>,
    ) -> Vec<u8> {
        if let Some(forwarding) = &mut client.forwarding {
            forwarding.on_handshake(&handshake);
        }
        self.is_moving = client.has_had_member;
        if self.is_moving {
            report(conn, ProxyEvent::Moves(self.member), context);
        }

        // A session that was opened without a header may have authenticated already.
        let is_resumed = decode::<ConnectRequest<'_>>(&handshake).is_ok_and(|connect| connect.session_id != 0);
        let was_opened_without_header = is_resumed && self.has_header && !client.has_had_member;
        if was_opened_without_header {
            client.has_sent_auth = true;
        }
        client.tamperer.on_handshake(handshake)
    }

    /// Returns what the member receives instead of a frame of the session on the client's connection `conn`.
    fn on_request(
        &mut self,
        request: Vec<u8>,
        conn: StreamId,
        client: &mut Client,
        context: &mut Context<'_, Process>,
    ) -> Option<Vec<u8>> {
        if !self.has_handshake {
            return Some(self.on_handshake(request, conn, client, context));
        }

        let (header, body): (RequestHeader, _) = split(&request).expect("a request has a header");
        if let Some(forwarding) = &mut client.forwarding {
            forwarding.on_request(header);
        }

        let is_from_client = header.xid > 0;
        if is_from_client {
            self.is_moving = false;
        }
        if header.xid == xid::AUTH && !client.has_sent_auth {
            client.has_sent_auth = true;
            report(conn, ProxyEvent::AuthForwarded(self.member), context);
        }

        if header.xid == xid::SET_WATCHES && !self.is_moving {
            self.is_restoring = true;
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
        let has_header = port == HEADER_PORT;
        let link = Link {
            member,
            has_header,
            awaits_header: has_header || !self.has_header_port,
            ..Link::default()
        };
        self.links.insert(stream, link);
    }

    fn on_send(&mut self, stream: StreamId, bytes: Vec<u8>, context: &mut Context<'_, Process>) -> Vec<u8> {
        if let Some(forwarding) = self.forwarding_of(stream) {
            forwarding.on_client_bytes(&bytes);
        }
        let Some(link) = self.links.get_mut(&stream) else {
            return bytes;
        };
        link.sent.extend(bytes);
        let mut forwarded_bytes = Vec::new();
        if link.awaits_header {
            let Some((header, len)) = Header::decode(&link.sent).expect("the header is valid") else {
                return forwarded_bytes;
            };
            link.awaits_header = false;
            link.client = header.addresses.map(|(client, _)| stream_from(client));
            let header_bytes = link.sent.drain(..len);
            // Without such a port, the proxy sends the header only for this tap, and the member must not get the
            // header.
            if self.has_header_port {
                forwarded_bytes.extend(header_bytes);
            }
        }

        while let Some(request) = next_frame(&mut link.sent) {
            if !link.has_handshake {
                report_if_move(&request, context);
            }
            let forwarded = match link.client {
                Some(conn) => {
                    let new_client = || Client::new(&request, self.bug, self.pipelines_writes);
                    let client = self.clients.entry(conn).or_insert_with(new_client);
                    link.on_request(request, conn, client, context)
                }
                None => Some(request),
            };
            link.has_handshake = true;
            forwarded_bytes.extend(with_length_prefix(forwarded));
        }
        forwarded_bytes
    }

    fn on_close(&mut self, stream: StreamId) {
        let client = self.links.remove(&stream).and_then(|link| link.client);
        if let Some(forwarding) = client.and_then(|conn| self.forwarding_of(conn)) {
            forwarding.on_link_closed();
        }
        if let Some(forwarding) = self.forwarding_of(stream)
            && forwarding.withholds_refusal()
        {
            self.withheld_refusals.push(stream);
        }
    }
}

/// Returns a frame with its length prefix, or nothing.
fn with_length_prefix(body: Option<Vec<u8>>) -> Vec<u8> {
    match body {
        Some(body) => frame(|writer| writer.raw(&body)),
        None => Vec::new(),
    }
}

/// Reports a handshake that moves a session, whether or not a header has named its client.
fn report_if_move(handshake: &[u8], context: &mut Context<'_, Process>) {
    let Some(ProxyMove { seen_zxid }) = ProxyMove::find(handshake) else {
        return;
    };
    let request: ConnectRequest<'_> = decode(handshake).expect("the proxy sends a valid handshake");
    context.report(Report::Check(CheckEvent::RequestsMove {
        session: request.session_id as Session,
        seen: seen_zxid as Zxid,
    }));
}

/// Reports what the proxy does for the client on `conn`.
pub(super) fn report(conn: StreamId, event: ProxyEvent, context: &mut Context<'_, Process>) {
    context.report(Report::Check(CheckEvent::Proxied(conn, event)));
}
