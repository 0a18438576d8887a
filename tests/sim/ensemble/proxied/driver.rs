//! A simulated proxy process: the driver that `proxy::core` describes, over simulated connections.
//!
//! It also observes the frames that pass, to report replaced xids and gaps, and to break connections at the moments that
//! a planned fault would rarely hit.

use std::collections::{BTreeMap, VecDeque};
use std::net::Ipv4Addr;
use std::rc::Rc;

use ids::{Millis, Sid};
use proto::jute::decode;
use proto::opcode::OpCode;
use proto::record::{ReplyHeader, RequestHeader, SetWatches, xid};
use proxy::core::{self, Action, Links, Offer, Pool, Session, SessionKey, Stats, Target};
use zab::config::EnsembleConfig;

use super::bugs::{PROBE_XID, ProxyBug, Tamperer};
use super::link::{Link, with_length};
use super::{ProxyEvent, ProxySetup};
use crate::check::Zxid;
use crate::ensemble::frames::{next_frame, split};
use crate::ensemble::write_ids::WriteIds;
use crate::ensemble::{CLIENT_PORT, Process, Report, Setup, host, log_capture, node_of};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros};
use crate::stream::StreamId;
use crate::world::{Context, Event};

/// How much more often a connection breaks after the reply to a probe than after a notification.
const PROBE_BREAK_FACTOR: usize = 10;

/// The token of the pool's timer. A session's timer has the id of its client connection.
const TICK_TOKEN: u64 = u64::MAX;

/// A simulated proxy.
pub struct Proxy {
    setup: ProxySetup,
    servers: usize,
    /// The version of the configuration from which the pool's members come.
    config_version: u64,
    pool: Pool,
    health_links: BTreeMap<Rc<str>, Link>,
    /// The sessions, by their client connection.
    sessions: BTreeMap<StreamId, (Session, Sockets)>,
    write_ids: WriteIds,
}

/// The connections of one session.
struct Sockets {
    client: StreamId,
    received: Vec<u8>,
    /// The client's frames that the session has not taken.
    waiting: VecDeque<Vec<u8>>,
    member: Option<(Rc<str>, Link)>,
    /// The deadline for which a timer is set.
    timer: Option<Millis>,
    /// The number of frames that were sent on the member connection.
    sent: usize,
    /// The xids of the client's unanswered requests, each with whether it was sent on the member connection.
    unanswered: Vec<(i32, bool)>,
    /// Whether the client has received its handshake.
    is_open: bool,
    /// Whether the client has received the reply to an auth packet.
    is_authenticated: bool,
    /// Whether a plain setWatches is unanswered.
    is_in_gap: bool,
    /// Whether the session has connected again, and has not taken a client's frame since.
    is_moving: bool,
    write_ids: WriteIds,
    tamperer: Tamperer,
}

/// A session's [`Links`] during one call.
struct Wires<'a, 'w> {
    sockets: &'a mut Sockets,
    context: &'a mut Context<'w, Process>,
}

impl Proxy {
    /// Starts the proxy process.
    pub fn boot(setup: &Setup, proxies: &ProxySetup, context: &mut Context<'_, Process>) -> Proxy {
        let mut proxy = Proxy {
            setup: proxies.clone(),
            servers: setup.servers,
            config_version: 0,
            pool: Pool::new(proxies.settings.clone(), context.random().bits()),
            health_links: BTreeMap::new(),
            sessions: BTreeMap::new(),
            write_ids: setup.write_ids.clone(),
        };
        context.listen(CLIENT_PORT);
        proxy.set_members(&setup.config, context);
        proxy.on_event(Event::Timer { token: TICK_TOKEN }, context);
        proxy
    }

    /// Returns the totals of this process.
    pub fn stats(&self) -> &Stats {
        self.pool.stats()
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        if !context.wants_notes() {
            return self.handle(event, context);
        }
        let lines = log_capture::capture(|| self.handle(event, context));
        lines.into_iter().for_each(|line| context.note(|| line));
    }

    fn handle(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        match event {
            Event::Timer { token: TICK_TOKEN } => {
                self.pool.on_tick(now(context));
                context.timer(self.setup.settings.check_interval_ms as Micros * MILLI, TICK_TOKEN);
            }
            Event::Timer { token } => {
                self.sessions.entry(StreamId(token)).and_modify(|(_, sockets)| sockets.timer = None);
                self.call(StreamId(token), context, Session::on_wake);
            }
            Event::Accepted { conn, from, .. } => self.accept(conn, from, context),
            Event::Opened { conn } | Event::Bytes { conn, .. } | Event::Closed { conn, .. } => {
                let is_member = |sockets: &Sockets| sockets.member.as_ref().is_some_and(|(_, link)| link.conn == conn);
                if self.sessions.contains_key(&conn) {
                    self.on_client_event(conn, event, context);
                } else if let Some((&client, _)) = self.sessions.iter().find(|(_, (_, sockets))| is_member(sockets)) {
                    self.on_member_event(client, event, context);
                } else if let Some((name, _)) = self.health_links.iter().find(|(_, link)| link.conn == conn) {
                    self.on_health_event(&Rc::clone(name), event, context);
                }
            }
            Event::Datagram { .. } | Event::Drained { .. } | Event::Disk => {}
        }
        self.run_actions(context);
    }

    fn accept(&mut self, client: StreamId, from: NodeId, context: &mut Context<'_, Process>) {
        let address = Ipv4Addr::new(10, 0, 0, from as u8).into();
        let session = Session::new(SessionKey(client.0), address, &mut self.pool, now(context));
        let sockets = Sockets {
            client,
            received: Vec::new(),
            waiting: VecDeque::new(),
            member: None,
            timer: None,
            sent: 0,
            unanswered: Vec::new(),
            is_open: false,
            is_authenticated: false,
            write_ids: self.write_ids.clone(),
            is_in_gap: false,
            is_moving: false,
            tamperer: Tamperer::new(self.setup.bug),
        };
        self.sessions.insert(client, (session, sockets));
        self.call(client, context, |_, _| {});
    }

    fn on_client_event(&mut self, client: StreamId, event: Event<()>, context: &mut Context<'_, Process>) {
        let (Event::Bytes { bytes, .. }, Some(sockets)) = (event, self.sockets(client)) else {
            return self.end(client, context);
        };
        sockets.received.extend(bytes);
        while let Some(frame) = next_frame(&mut sockets.received) {
            sockets.unanswered.extend(xid_of(&frame).filter(|xid| *xid > 0).map(|xid| (xid, false)));
            sockets.waiting.push_back(frame);
        }
        self.call(client, context, |_, _| {});
    }

    fn on_member_event(&mut self, client: StreamId, event: Event<()>, context: &mut Context<'_, Process>) {
        let Some((name, link)) = self.sockets(client).and_then(|sockets| sockets.member.as_mut()) else { return };
        let (name, conn) = (Rc::clone(name), link.conn);
        if !link.on_event(event, context) {
            if self.setup.bug == Some(ProxyBug::TakesSessionBack) {
                self.break_health_link(&name, context);
            }
            return self.call(client, context, Session::on_member_closed);
        }
        let break_percent = if context.is_quiet() { 0 } else { self.setup.break_percent };
        while let Some(sockets) = self.sockets(client)
            && let Some(frame) = sockets.next_member_frame(conn, context)
        {
            let percent = match xid_of(&frame) {
                // A connection has at most one probe, and only a move before its next reply depends on it.
                Some(PROBE_XID) => break_percent * PROBE_BREAK_FACTOR,
                Some(xid::NOTIFICATION | xid::AUTH) => break_percent,
                _ if sockets.is_moving => break_percent,
                _ => 0,
            };
            if let Some(frame) = sockets.tamperer.on_member_frame(frame) {
                self.call(client, context, |session, cx| session.on_member_frame(&frame, cx));
            }
            if percent > 0 && context.random().chance(percent) {
                return self.break_member_link(client, conn, context);
            }
        }
    }

    /// Resets a session's connection, and its member's health connection so that the session moves.
    fn break_member_link(&mut self, client: StreamId, conn: StreamId, context: &mut Context<'_, Process>) {
        let member = self.sockets(client).and_then(|sockets| sockets.member.take_if(|(_, link)| link.conn == conn));
        let Some((name, _)) = member else { return };
        context.note(|| format!("FAULT the connection of c{} to {name} breaks", client.0));
        context.abort(conn);
        self.break_health_link(&name, context);
        self.call(client, context, Session::on_member_closed);
    }

    fn break_health_link(&mut self, name: &str, context: &mut Context<'_, Process>) {
        if let Some(link) = self.health_links.remove(name) {
            context.abort(link.conn);
            self.pool.on_check_closed(name, now(context));
        }
    }

    fn on_health_event(&mut self, name: &str, event: Event<()>, context: &mut Context<'_, Process>) {
        if self.health_links.get_mut(name).is_some_and(|link| !link.on_event(event, context)) {
            return self.break_health_link(name, context);
        }
        while let Some(frame) = self.health_links.get_mut(name).and_then(Link::next_frame) {
            self.pool.on_check_frame(name, &frame, now(context));
            self.run_actions(context);
        }
    }

    fn run_actions(&mut self, context: &mut Context<'_, Process>) {
        while let Some(action) = self.pool.next_action() {
            let replaced = match action {
                Action::Connect(name) => self.health_links.insert(Rc::clone(&name), Link::dial(&name, context)),
                Action::Disconnect(name) => self.health_links.remove(&name),
                Action::Send(name, frame) => {
                    self.health_links.entry(name).and_modify(|link| link.send(&frame, context));
                    None
                }
                Action::Wake(key) => {
                    self.call(StreamId(key.0), context, Session::on_wake);
                    None
                }
                Action::Config(_, text) => {
                    let newer =
                        EnsembleConfig::parse(&text).into_iter().find(|new| new.version() > self.config_version);
                    newer.inspect(|config| self.set_members(config, context));
                    None
                }
            };
            replaced.inspect(|link| context.abort(link.conn));
        }
    }

    fn set_members(&mut self, config: &EnsembleConfig, context: &Context<'_, Process>) {
        let is_member = |node: &NodeId| config.member(Sid::new(*node as u64 + 1)).is_some();
        let names: Vec<String> = (0..self.servers).filter(is_member).map(host).collect();
        self.pool.set_members(&names.iter().map(|name| (name.as_str(), 1)).collect::<Vec<_>>(), now(context));
        self.config_version = config.version();
    }

    /// Passes an event to a session, offers it the waiting frames, and then closes it or sets its timer.
    fn call(
        &mut self,
        client: StreamId,
        context: &mut Context<'_, Process>,
        event: impl FnOnce(&mut Session, &mut core::Context<'_>),
    ) {
        let Some((session, sockets)) = self.sessions.get_mut(&client) else { return };
        let (pool, now) = (&mut self.pool, now(context));
        event(session, &mut core::Context { pool, links: &mut Wires { sockets, context }, now });
        while let Some(frame) = sockets.waiting.pop_front() {
            let cx = &mut core::Context { pool, links: &mut Wires { sockets, context }, now };
            if session.on_client_frame(&frame, cx) == Offer::Later {
                sockets.waiting.push_front(frame);
                break;
            }
            sockets.is_moving = false;
        }
        if session.close_reason().is_some() {
            self.end(client, context);
        } else if let Some(deadline) = session.deadline().filter(|deadline| sockets.timer != Some(*deadline)) {
            sockets.timer = Some(deadline);
            context.timer((deadline.to_i64() - now.to_i64()).max(0) as Micros * MILLI, client.0);
        }
    }

    fn end(&mut self, client: StreamId, context: &mut Context<'_, Process>) {
        let Some((session, sockets)) = self.sessions.remove(&client) else { return };
        context.close(client);
        sockets.member.inspect(|(_, link)| context.close(link.conn));
        session.end(&mut self.pool);
    }

    fn sockets(&mut self, client: StreamId) -> Option<&mut Sockets> {
        self.sessions.get_mut(&client).map(|(_, sockets)| sockets)
    }
}

impl Sockets {
    /// Returns the member's next frame, unless the session has left the connection `conn`.
    fn next_member_frame(&mut self, conn: StreamId, context: &mut Context<'_, Process>) -> Option<Vec<u8>> {
        let frame = self.member.as_mut().filter(|(_, link)| link.conn == conn)?.1.next_frame()?;
        if let Ok(ReplyHeader { xid: xid::SET_WATCHES, zxid, .. }) = decode(&frame)
            && std::mem::take(&mut self.is_in_gap)
        {
            context.report(Report::Proxied(self.client, ProxyEvent::GapEnds(zxid as Zxid)));
        }
        Some(frame)
    }
}

impl Links for Wires<'_, '_> {
    fn send_to_client(&mut self, parts: &[&[u8]]) {
        let (sockets, frame) = (&mut *self.sockets, parts.concat());
        sockets.is_open = true;
        sockets.is_authenticated |= xid_of(&frame) == Some(xid::AUTH);
        sockets.unanswered.retain(|(xid, _)| Some(*xid) != xid_of(&frame));
        self.context.send(sockets.client, with_length(&frame));
    }

    fn send_to_member(&mut self, parts: &[&[u8]]) {
        let (sockets, frame) = (&mut *self.sockets, parts.concat());
        let (name, link) = sockets.member.as_mut().expect("a session connects before it sends");
        sockets.sent += 1;
        if sockets.sent == 1 {
            return link.send(&sockets.tamperer.on_handshake(frame), self.context);
        }
        let (header, body): (RequestHeader, _) = split(&frame).expect("a request has a header");
        if let Some((client_xid, is_sent)) = sockets.unanswered.iter_mut().find(|entry| header.xid > 0 && !entry.1) {
            *is_sent = true;
            sockets.write_ids.on_forwarded(sockets.client, *client_xid, header.xid);
        }
        if let Some(node) = node_of(name).filter(|_| header.xid == xid::AUTH && !sockets.is_authenticated) {
            self.context.report(Report::Proxied(sockets.client, ProxyEvent::AuthForwarded(node)));
        }
        if header.op == OpCode::SetWatches.to_wire() {
            let SetWatches { relative_zxid, .. } = decode(body).expect("the proxy sends a valid request");
            self.context.report(Report::Proxied(sockets.client, ProxyEvent::GapBegins(relative_zxid as Zxid)));
            sockets.is_in_gap = true;
        }
        if let Some(frame) = sockets.tamperer.on_request(frame, sockets.is_moving) {
            link.send(&frame, self.context);
        }
    }

    fn connect(&mut self, target: &Target) {
        let sockets = &mut *self.sockets;
        self.context.note(|| format!("connecting c{} to {}", sockets.client.0, target.name));
        sockets.member = Some((Rc::clone(&target.name), Link::dial(&target.name, self.context)));
        (sockets.sent, sockets.is_in_gap, sockets.is_moving) = (0, false, sockets.is_open);
        sockets.unanswered.iter_mut().for_each(|(_, is_sent)| *is_sent = false);
    }

    fn disconnect(&mut self) {
        self.sockets.member.take().inspect(|(_, link)| self.context.abort(link.conn));
    }
}

fn xid_of(frame: &[u8]) -> Option<i32> {
    frame.first_chunk().copied().map(i32::from_be_bytes)
}

fn now(context: &Context<'_, Process>) -> Millis {
    Millis::new((context.steady() / MILLI) as i64)
}
