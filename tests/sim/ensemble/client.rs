//! A simulated client. It pipelines random requests on one session, keeps the session and its watches when it reconnects, and
//! opens a new session when the old one ends.
//!
//! Every few milliseconds the client takes a step: it connects, sends requests, pings, or gives up on its connection. It checks
//! nothing itself, because the checks see its traffic.
//!
//! - [`workload`] has what all clients of a run have in common, and [`requests`] chooses the requests of one.
//! - [`link`] is one connection, and [`watches`] has the watches of the session.

pub mod link;
pub mod requests;
pub mod watches;
pub mod workload;

use support::random::Random;

use super::{CLIENT_PORT, Process, Report, Setup};
use crate::model::Data;
use crate::model::acl::User;
use crate::model::request::{ANY_VERSION, Action, Dialect, FLAGS_PATH, OpResult, Request};
use crate::model::wire::encode::Handshake;
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::stream::StreamId;
use crate::world::{Context, Event};
use link::{Link, Received};
use requests::{Kind, Requests};
use watches::Watches;

/// The maximum number of outstanding requests: for a normal client, and for an eager one that overloads its server.
const OUTSTANDING_MAX: (usize, usize) = (6, 40);
/// The percentage of clients, other than the first, that only sync and read. A write at a deposed leader is never
/// committed and holds up all later syncs, so clients that write rarely notice a stale one.
const READER_PERCENT: usize = 25;
/// The number of replies that a client must receive after the last fault, before its last write.
const REPLIES_TO_FINISH: usize = 5;
/// The timeout for connecting and completing the handshake.
const HANDSHAKE_TIMEOUT: Micros = SECOND;
/// The percentage of faults shortly before which a client takes a step, and the longest time before them.
const RUSH_PERCENT: usize = 60;
const RUSH_LEAD_MAX: Micros = 2 * MILLI;
/// The percentage of such steps that end with a close of the session, and with a reconnect.
const RUSH_CLOSE_PERCENT: usize = 15;
const RUSH_RECONNECT_PERCENT: usize = 20;
/// The percentage of closes after which a client that ever reconnects tries to resume the session.
const RESUME_AFTER_CLOSE_PERCENT: usize = 30;
/// The tokens of the timers for an ordinary step, and for one just before a fault.
const STEP: u64 = 0;
const RUSH: u64 = 1;
/// The percentage of abandoned connections whose other side is not notified.
const UNNOTICED_PERCENT: usize = 50;
/// The percentage of connections that go to the same node as the previous one.
const RETURN_PERCENT: usize = 20;
/// The percentage of connections that begin with a read of Keeper's feature flags, and with a sync.
const FLAGS_PERCENT: usize = 80;
const SYNC_PERCENT: usize = 50;
/// The percentage of connections on which requests follow at once, while those of the previous one may be in flight.
const FIRST_BURST_PERCENT: usize = 50;
/// The percentage of connections that authenticate as another user too, if they begin with an auth packet.
const SECOND_USER_PERCENT: usize = 35;
/// The users as whom clients authenticate.
const USERS: [User; 7] = [
    User::Alice,
    User::Alice,
    User::Alice,
    User::Bob,
    User::Bob,
    User::Impostor,
    User::Super,
];
/// The number of those before the super user.
const ORDINARY_USERS: usize = USERS.len() - 1;

/// A simulated client process.
pub struct Client {
    setup: Setup,
    behaviour: Behaviour,
    requests: Requests,
    link: Option<Link>,
    /// The handshake for the next connection. It has the session, and the last zxid that the client has seen.
    handshake: Handshake,
    next_xid: i32,
    watches: Watches,
    /// The node of the last connection.
    node: Option<NodeId>,
    /// A connection that it has left without closing it.
    abandoned: Option<StreamId>,
    /// Whether the connection is to a proxy, and whether it has authenticated.
    is_proxied: bool,
    is_authenticated: bool,
    /// The client takes no step before this time.
    sleeps_until: Micros,
    /// The number of replies since the last fault has ended.
    quiet_replies: usize,
    is_finished: bool,
}

/// What distinguishes a client from the others.
struct Behaviour {
    user: User,
    outstanding_max: usize,
    /// Whether it only syncs and reads.
    is_reader: bool,
    xids: Xids,
}

/// The first xid on a new connection.
#[derive(Clone, Copy)]
enum Xids {
    /// The one after the last, as in the Java client.
    Continue,
    /// 1, as in kazoo.
    Restart,
    /// That of the oldest request without a reply, so that late writes have the same xids as new requests.
    Reuse,
}

impl Behaviour {
    fn draw(setup: &Setup, context: &mut Context<'_, Process>) -> Behaviour {
        let is_first = context.id() == setup.servers;
        let random = context.random();
        let has_operators = setup.operator.is_some() || setup.workload.control_percent > 0;
        let is_operator = has_operators && (is_first || random.chance(60));
        let is_reader = !is_first && random.chance(READER_PERCENT);
        Behaviour {
            user: if is_operator { User::Super } else { random.pick(&USERS) },
            outstanding_max: if is_reader || random.chance(setup.workload.eager_percent) {
                OUTSTANDING_MAX.1
            } else {
                OUTSTANDING_MAX.0
            },
            is_reader,
            xids: random.pick(&[Xids::Continue, Xids::Restart, Xids::Reuse]),
        }
    }
}

/// Events and steps.
impl Client {
    /// Starts the client process.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Client {
        context.timer(1 + context.steady() % (100 * MILLI), STEP);
        Client {
            setup: setup.clone(),
            behaviour: Behaviour::draw(setup, context),
            requests: Requests::new(setup, Random::new(context.random().bits())),
            link: None,
            handshake: Handshake::default(),
            next_xid: 1,
            watches: Watches::default(),
            node: None,
            abandoned: None,
            is_proxied: false,
            is_authenticated: false,
            sleeps_until: 0,
            quiet_replies: 0,
            is_finished: false,
        }
    }

    /// Handles an event.
    pub fn on_event(&mut self, event: Event<()>, context: &mut Context<'_, Process>) {
        match (event, &mut self.link) {
            (Event::Timer { token: RUSH }, _) => self.rush(context),
            (Event::Timer { .. }, _) => self.step(context),
            (Event::Opened { conn }, Some(link)) if link.conn == conn => self.send_handshake(conn, context),
            (Event::Bytes { conn, bytes }, Some(link)) if link.conn == conn => {
                link.on_bytes(&bytes);
                while let Some(received) = self.link.as_mut().and_then(|link| link.receive(context)) {
                    self.on_received(received, context);
                }
            }
            (Event::Closed { conn, .. }, Some(link)) if link.conn == conn => self.forget_link(context),
            _ => {}
        }
    }

    fn step(&mut self, context: &mut Context<'_, Process>) {
        let longest = self.setup.workload.think_time_max;
        let mean = longest / 2;
        let pause = if self.setup.workload.are_in_step {
            // Clocks drift, so a timer may fire shortly before its moment.
            mean + mean / 2 - (context.world_time() + mean / 2) % mean
        } else {
            1 + context.random().bits() % longest
        };
        context.timer(pause, STEP);
        if let Some(time) = context.time_to_next_fault().filter(|time| *time <= pause)
            && context.random().chance(RUSH_PERCENT)
        {
            let lead = context.random().bits() % RUSH_LEAD_MAX;
            context.timer(time.saturating_sub(lead), RUSH);
        }
        let now = context.steady();
        match &self.link {
            _ if now < self.sleeps_until => {}
            None => self.dial(context),
            Some(link) if link.is_established => self.step_connected(context),
            Some(link) if now >= link.sent_at + HANDSHAKE_TIMEOUT => self.hang_up(context),
            Some(_) => {}
        }
    }

    fn step_connected(&mut self, context: &mut Context<'_, Process>) {
        let now = context.steady();
        let workload = &self.setup.workload;
        let link = self.link.as_ref().expect("the client is connected");
        let timeout = self.handshake.timeout_ms as Micros * MILLI;
        let read_timeout = timeout * 2 / 3;
        let is_idle = link.outstanding().is_empty();
        if now > link.received_at + read_timeout && !is_idle {
            return self.hang_up(context);
        }
        if self.is_closing() {
            return;
        }
        let must_ping = now > link.sent_at + read_timeout / 3;
        if context.is_quiet() && self.quiet_replies >= REPLIES_TO_FINISH {
            if is_idle && !self.is_finished {
                self.send(last_write(), context);
            }
        } else if context.random().chance(workload.reconnect_percent) {
            if context.random().chance(60) {
                self.send_burst(context);
            }
            self.reconnect(context);
            return;
        } else if context.random().below(1000) < workload.nap_permille {
            return self.nap(timeout, context);
        } else if self.send_requests(context) {
            if self.is_closing() && self.may_reconnect() && context.random().chance(RESUME_AFTER_CLOSE_PERCENT) {
                self.reconnect(context);
            }
            return;
        }
        if must_ping {
            self.send(Request::Ping, context);
        }
    }

    /// Sends requests that are in flight when a fault begins.
    fn rush(&mut self, context: &mut Context<'_, Process>) {
        let is_connected = self.link.as_ref().is_some_and(|link| link.is_established);
        if !is_connected || self.is_closing() || context.steady() < self.sleeps_until {
            return;
        }
        if self.setup.operator.is_some() && context.random().chance(self.setup.workload.rush_reconfig_percent) {
            self.send(workload::add_last_server(self.setup.servers), context);
        }
        self.send_burst(context);
        if !self.is_closing() && context.random().chance(RUSH_CLOSE_PERCENT) {
            self.send(Request::Close, context);
        } else if self.may_reconnect() && context.random().chance(RUSH_RECONNECT_PERCENT) {
            self.reconnect(context);
        }
    }

    fn is_closing(&self) -> bool {
        self.link
            .as_ref()
            .is_some_and(|link| link.outstanding().back() == Some(&Request::Close))
    }

    fn may_reconnect(&self) -> bool {
        self.setup.workload.reconnect_percent > 0
    }

    /// The next server may be behind what this client has seen. After a pause, its watches have missed changes instead.
    fn reconnect(&mut self, context: &mut Context<'_, Process>) {
        self.abandon(context);
        if context.random().chance(60) {
            self.dial(context);
        }
    }

    /// Returns whether it has sent any request that gets a reply in turn.
    fn send_requests(&mut self, context: &mut Context<'_, Process>) -> bool {
        let outstanding = self.link.as_ref().map_or(0, |link| link.outstanding().len());
        // The checks can tell when a proxy's member learns of an identity only for the first one.
        let may_authenticate = !self.is_proxied || !self.is_authenticated;
        if may_authenticate && context.random().chance(self.setup.workload.late_auth_percent) {
            let user = if self.is_authenticated {
                context.random().pick(&USERS[..ORDINARY_USERS])
            } else {
                self.behaviour.user
            };
            self.authenticate(user, context);
        }
        if outstanding >= self.behaviour.outstanding_max || !context.random().chance(70) {
            return false;
        }
        let control_percent = if context.is_quiet() {
            0
        } else {
            self.setup.workload.control_percent
        };
        if context.random().chance(control_percent) {
            self.send(
                self.setup.workload.choose_control(self.setup.servers, context.random()),
                context,
            );
        } else {
            self.send_burst(context);
        }
        true
    }

    fn send_burst(&mut self, context: &mut Context<'_, Process>) {
        // A reader spreads its requests, so that it still sends some late in a server's pause.
        let burst_max = if self.behaviour.is_reader {
            2
        } else {
            self.behaviour.outstanding_max / 2
        };
        for _ in 0..1 + context.random().below(burst_max) {
            let request = self.choose_request(context);
            let is_last = request == Request::Close;
            // The session ends while changes to its ephemerals are in flight.
            if is_last && context.random().chance(60) {
                let change = self
                    .requests
                    .choose_of(context.random().pick(&[Kind::Replace, Kind::Create]));
                self.send(change, context);
            }
            self.send(request, context);
            if is_last {
                break;
            }
        }
    }

    fn choose_request(&mut self, context: &mut Context<'_, Process>) -> Request {
        let may_reconfigure = self.setup.operator.is_some() && !context.is_quiet();
        let random = context.random();
        if self.behaviour.is_reader {
            self.requests.choose_of(random.pick(&[Kind::Sync, Kind::Read]))
        } else if random.chance(self.setup.workload.audit_percent) {
            self.watches
                .choose_audit(random)
                .filter(|_| random.chance(80))
                .unwrap_or(Request::WhoAmI)
        } else if may_reconfigure && random.chance(self.setup.workload.reconfig_percent) {
            workload::choose_reconfig(self.setup.servers, random)
        } else {
            self.requests.choose()
        }
    }

    /// Falls silent for about the session's `timeout`, with or without its connection.
    fn nap(&mut self, timeout: Micros, context: &mut Context<'_, Process>) {
        if context.random().chance(50) {
            self.abandon(context);
        }
        self.sleeps_until = context.steady() + timeout / 2 + context.random().bits() % (timeout + SECOND / 2);
    }
}

/// Connections and sessions.
impl Client {
    fn dial(&mut self, context: &mut Context<'_, Process>) {
        let random = context.random();
        let node = match (self.node, &self.setup.proxies) {
            (Some(last), _) if random.chance(RETURN_PERCENT) => last,
            (_, Some(proxies)) => proxies.choose_node(self.setup.servers, random),
            (_, None) => random.below(self.setup.servers),
        };
        self.node = Some(node);
        if self.handshake.session == 0 || random.chance(self.setup.workload.renegotiation_percent) {
            let spread_ms = random.pick(&[800, 3000]);
            self.handshake.timeout_ms = self.setup.workload.timeout_min_ms + random.below(spread_ms) as i32;
        }
        // A read-only member cannot know whether a session is still open.
        self.handshake.accepts_read_only = random.pick(&[None, Some(false), Some(self.handshake.session != 0)]);
        let conn = context.dial(node, CLIENT_PORT, HANDSHAKE_TIMEOUT);
        context.note(|| format!("c{} goes to n{node}", conn.0));
        self.link = Some(Link::new(conn, context.steady()));
        self.is_proxied = node >= self.setup.servers;
        self.is_authenticated = false;
        self.sleeps_until = 0;
    }

    /// The reset of the previous connection may race with the handshake.
    fn send_handshake(&mut self, conn: StreamId, context: &mut Context<'_, Process>) {
        context.send(conn, self.handshake.encode());
        if let Some(abandoned) = self.abandoned.take().filter(|_| context.random().chance(50)) {
            context.abort(abandoned);
        }
    }

    /// Resets the connection.
    fn hang_up(&mut self, context: &mut Context<'_, Process>) {
        if let Some(link) = &self.link {
            context.abort(link.conn);
        }
        self.forget_link(context);
    }

    /// Leaves a working connection. Its reset may be lost, so that the other side still regards it as open.
    fn abandon(&mut self, context: &mut Context<'_, Process>) {
        if context.random().chance(UNNOTICED_PERCENT) {
            self.abandoned = self.link.as_ref().map(|link| link.conn);
            self.forget_link(context);
        } else {
            self.hang_up(context);
        }
    }

    /// The client tries another server shortly afterwards.
    fn forget_link(&mut self, context: &mut Context<'_, Process>) {
        let link = self.link.take().expect("the client has a connection");
        context.note(|| format!("c{} is over", link.conn.0));
        self.handshake.seen = self.handshake.seen.max(link.seen);
        self.next_xid = match self.behaviour.xids {
            Xids::Continue => self.next_xid.max(link.next_xid),
            Xids::Restart => 1,
            Xids::Reuse => (link.next_xid - link.outstanding().len() as i32).max(1),
        };
        self.sleeps_until = self
            .sleeps_until
            .max(context.steady() + context.random().bits() % (200 * MILLI));
    }

    fn forget_session(&mut self) {
        self.handshake = Handshake {
            seen: self.handshake.seen,
            ..Handshake::default()
        };
        self.watches = Watches::default();
        self.next_xid = 1;
    }

    fn send(&mut self, request: Request, context: &mut Context<'_, Process>) {
        self.link
            .as_mut()
            .expect("the client is connected")
            .send(request, context);
    }

    fn authenticate(&mut self, user: User, context: &mut Context<'_, Process>) {
        self.is_authenticated = true;
        self.send(Request::Auth(user), context);
    }

    fn on_received(&mut self, received: Received, context: &mut Context<'_, Process>) {
        match received {
            Received::Granted(granted) => self.begin_connection(granted, context),
            Received::Expired => {
                self.hang_up(context);
                self.forget_session();
                // Like the real clients, it forgets its zxid, which a recovery may have lost.
                self.handshake.seen = 0;
            }
            Received::Event(kind, path) => self.watches.on_event(kind, &path),
            Received::Reply(request, result) => self.on_reply(&request, &result, context),
            Received::Other => {}
        }
    }

    /// Authenticates, reads Keeper's feature flags and restores the watches. Some clients authenticate only afterwards.
    fn begin_connection(&mut self, granted: Handshake, context: &mut Context<'_, Process>) {
        if self.handshake.session == 0 {
            self.setup.workload.roster.add(granted.session);
        }
        self.handshake = Handshake {
            seen: self.handshake.seen,
            ..granted
        };
        if let Some(link) = &mut self.link {
            link.next_xid = self.next_xid;
        }
        if context.random().chance(self.setup.workload.early_auth_percent) {
            self.authenticate(self.behaviour.user, context);
            if context.random().chance(SECOND_USER_PERCENT) {
                self.authenticate(context.random().pick(&USERS[..ORDINARY_USERS]), context);
            }
        }
        self.requests.dialect = Dialect::ZooKeeper;
        if self.setup.workload.uses_extensions && context.random().chance(FLAGS_PERCENT) {
            self.requests.dialect = self.setup.deployment.service().offered;
            self.send(Request::one(FLAGS_PATH, Action::GetData { watch: false }), context);
        }
        if let Some(request) = self.watches.restore(self.handshake.seen) {
            self.send(request, context);
        }
        if !self.is_authenticated && !self.is_proxied && context.random().chance(50) {
            self.authenticate(self.behaviour.user, context);
        }
        if context.random().chance(SYNC_PERCENT) {
            self.send(Request::one("/", Action::Sync), context);
        }
        if !context.is_quiet() && context.random().chance(FIRST_BURST_PERCENT) {
            self.send_burst(context);
        }
    }

    fn on_reply(&mut self, request: &Request, result: &OpResult, context: &mut Context<'_, Process>) {
        self.quiet_replies += usize::from(context.is_quiet());
        self.watches.on_reply(request, result);
        match (request, result) {
            (Request::Close, Ok(_)) => {
                context.close(self.link.as_ref().expect("it has received the reply").conn);
                self.forget_link(context);
                self.forget_session();
            }
            (_, Ok(_)) if *request == last_write() => {
                self.is_finished = true;
                context.report(Report::Finished);
            }
            (Request::One(op), _) => self.requests.on_result(op, result),
            _ => {}
        }
    }
}

/// Returns the write with which a client finishes. No limit and no ACL can reject it.
fn last_write() -> Request {
    Request::one(
        "/",
        Action::SetData {
            data: Data::of(b""),
            version: ANY_VERSION,
        },
    )
}
