//! How a simulated client opens and leaves connections, keeps its session across them, and handles what arrives.

use super::link::{Link, Received};
use super::watches::Watches;
use super::{Client, FirstXid, HANDSHAKE_TIMEOUT, ORDINARY_USERS, RESUME_AFTER_CLOSE_PERCENT, USERS, last_write};
use crate::ensemble::{CLIENT_PORT, Process, Report};
use crate::faults::Fault;
use crate::faults::ranges::RandomRanges;
use crate::model::request::{Action, Dialect, FLAGS_PATH, OpResult, Request};
use crate::model::wire::encode::Handshake;
use crate::schedule::{MILLI, Micros};
use crate::stream::StreamId;
use crate::world::Context;

/// The percentage of abandoned connections whose other side is not notified.
const UNNOTICED_PERCENT: usize = 50;
/// The percentage of connections that begin with a read of Keeper's feature flags.
const FLAGS_PERCENT: usize = 80;
/// The percentage of connections that begin with a sync.
const SYNC_PERCENT: usize = 50;
/// The percentage of connections on which requests follow at once, while those of the previous one may be in flight.
const FIRST_BURST_PERCENT: usize = 50;
/// The percentage of connections that authenticate as another user too, if they begin with an auth packet.
const SECOND_USER_PERCENT: usize = 35;
/// The percentage of abandoned connections that are reset together with the next handshake.
const LATE_RESET_PERCENT: usize = 50;
/// The percentage of direct connections without an early auth packet that send one after restoring their watches.
const AUTH_AFTER_WATCHES_PERCENT: usize = 50;
/// The ranges within which a requested session timeout exceeds the minimum of the workload.
const TIMEOUT_SPREADS_MS: [usize; 2] = [800, 3000];
/// The longest time for which a client waits after the end of a connection.
const BACKOFF_MAX: Micros = 200 * MILLI;

impl Client {
    /// Chooses a server or a proxy and the terms of the handshake, and starts to connect.
    pub(super) fn dial(&mut self, context: &mut Context<'_, Process>) {
        let sole_survivor = context.faults().iter().find_map(Fault::sole_survivor);
        let random = context.random();
        let node = match (self.node, &self.setup.proxies) {
            (Some(last), _) if random.chance(self.setup.workload.return_percent) => last,
            (_, Some(proxies)) => proxies.choose_node(self.setup.servers, random),
            (_, None) => sole_survivor.unwrap_or_else(|| random.below(self.setup.servers)),
        };
        self.node = Some(node);

        let has_session = self.handshake.session != 0;
        if !has_session || random.chance(self.setup.workload.renegotiation_percent) {
            let spread_ms = random.pick(&TIMEOUT_SPREADS_MS);
            self.handshake.timeout_ms = self.setup.workload.timeout_min_ms + random.below(spread_ms) as i32;
        }
        // Only a client that already has a session accepts a read-only member. Such a member cannot know whether that
        // session is still open.
        self.handshake.accepts_read_only = random.pick(&[None, Some(false), Some(has_session)]);

        let conn = context.dial(node, CLIENT_PORT, HANDSHAKE_TIMEOUT);
        context.note(|| format!("c{} goes to n{node}", conn.0));
        self.link = Some(Link::new(conn, context.steady()));
        self.is_proxied = node >= self.setup.servers;
        self.is_authenticated = false;
        self.sleeps_until = 0;
    }

    /// Sends the handshake. Sometimes it resets an abandoned connection too, so that the two race.
    pub(super) fn send_handshake(&mut self, conn: StreamId, context: &mut Context<'_, Process>) {
        context.send(conn, self.handshake.encode());
        if let Some(abandoned) = self.abandoned.take()
            && context.random().chance(LATE_RESET_PERCENT)
        {
            context.abort(abandoned);
        }
    }

    /// Resets the connection.
    pub(super) fn reset_link(&mut self, context: &mut Context<'_, Process>) {
        if let Some(link) = &self.link {
            context.abort(link.conn);
        }
        self.on_link_ended(context);
    }

    /// Leaves a working connection. Its reset may be lost, so that the other side still regards it as open.
    pub(super) fn abandon_link(&mut self, context: &mut Context<'_, Process>) {
        if context.random().chance(UNNOTICED_PERCENT) {
            self.abandoned = self.link.as_ref().map(|link| link.conn);
            self.on_link_ended(context);
        } else {
            self.reset_link(context);
        }
    }

    /// Drops the state of the connection. The client tries another server shortly afterwards.
    pub(super) fn on_link_ended(&mut self, context: &mut Context<'_, Process>) {
        let link = self.link.take().expect("the client has a connection");
        context.note(|| format!("c{} is over", link.conn.0));

        self.handshake.seen = self.handshake.seen.max(link.seen);
        self.next_xid = match self.behaviour.first_xid {
            FirstXid::Continue => self.next_xid.max(link.next_xid),
            FirstXid::Restart => 1,
            // Pings are outstanding too, but use no xid. The difference can therefore fall below the first xid.
            FirstXid::Reuse => (link.next_xid - link.outstanding().len() as i32).max(1),
        };

        let retries_at = context.steady() + context.random().micros_in(0..BACKOFF_MAX);
        self.sleeps_until = self.sleeps_until.max(retries_at);
    }

    /// Handles one frame from the server.
    pub(super) fn on_received(&mut self, received: Received, context: &mut Context<'_, Process>) {
        match received {
            Received::Granted(granted) => {
                self.accept_session(granted);
                self.send_first_requests(context);
            }
            Received::Expired => {
                self.reset_link(context);
                self.forget_session();
                // Like the real clients, forget the last zxid. The ensemble may have lost that transaction in a
                // recovery.
                self.handshake.seen = 0;
            }
            Received::Event(kind, path) => self.watches.on_event(kind, &path),
            Received::Reply(request, result) => self.on_reply(&request, &result, context),
            Received::Other => {}
        }
    }

    fn accept_session(&mut self, granted: Handshake) {
        // A visitor could take over a session that has the computed password.
        let is_secret = granted.password != support::wire::session_password(granted.session.cast_signed());
        if self.handshake.session == 0 && is_secret {
            self.setup.workload.opened_sessions.add(granted.session);
        }
        self.handshake = Handshake {
            seen: self.handshake.seen,
            ..granted
        };
        if let Some(link) = &mut self.link {
            link.next_xid = self.next_xid;
        }
    }

    fn forget_session(&mut self) {
        self.handshake = Handshake {
            seen: self.handshake.seen,
            ..Handshake::default()
        };
        self.watches = Watches::default();
        self.next_xid = 1;
    }

    /// Authenticates, reads Keeper's feature flags and restores the watches. Some clients authenticate only afterwards.
    fn send_first_requests(&mut self, context: &mut Context<'_, Process>) {
        if context.random().chance(self.setup.workload.early_auth_percent) {
            self.authenticate(self.behaviour.user, context);
            if context.random().chance(SECOND_USER_PERCENT) {
                let user = context.random().pick(&USERS[..ORDINARY_USERS]);
                self.authenticate(user, context);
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
        if !self.is_authenticated && !self.is_proxied && context.random().chance(AUTH_AFTER_WATCHES_PERCENT) {
            self.authenticate(self.behaviour.user, context);
        }

        if context.random().chance(SYNC_PERCENT) {
            self.send(Request::one("/", Action::Sync), context);
        }
        if !context.is_quiet() && !self.is_in_lull(context) && context.random().chance(FIRST_BURST_PERCENT) {
            self.send_burst(context);
        }
    }

    fn on_reply(&mut self, request: &Request, result: &OpResult, context: &mut Context<'_, Process>) {
        if context.is_quiet() {
            self.quiet_replies += 1;
        }
        self.watches.on_reply(request, result);

        match (request, result) {
            (Request::Close, Ok(_)) => {
                let link = self.link.as_ref().expect("it has received the reply");
                context.close(link.conn);
                self.on_link_ended(context);
                // A client that has not read this reply would try to resume the session.
                let tries_again = self.may_reconnect() && context.random().chance(RESUME_AFTER_CLOSE_PERCENT);
                if !tries_again {
                    self.forget_session();
                }
            }
            (Request::Ping, _)
                if !context.is_quiet() && context.random().chance(self.setup.workload.last_ping_percent) =>
            {
                self.fall_silent(context);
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
