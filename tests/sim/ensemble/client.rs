//! A simulated client. It pipelines random requests on one session, keeps the session and its watches when it
//! reconnects, and opens a new session when the old one ends.
//!
//! Every few milliseconds the client takes a step: it connects, sends requests, pings, or gives up on its connection.
//! It checks nothing itself, because the checks see its traffic.
//!
//! - [`workload`] has what all clients of a run have in common, and [`requests`] chooses the requests of one.
//! - [`link`] is one connection, and [`watches`] has the watches of the session.
//! - `connection` opens and leaves connections, and handles what arrives on them.

mod connection;
pub mod link;
pub mod requests;
pub mod watches;
pub mod workload;

use support::random::Random;

use super::{Process, Setup};
use crate::choice::RandomDuration;
use crate::faults::ranges::RandomRanges;
use crate::model::Data;
use crate::model::acl::User;
use crate::model::request::{ANY_VERSION, Action, Request};
use crate::model::wire::encode::Handshake;
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::stream::StreamId;
use crate::world::{Context, Event};
use link::Link;
use requests::{Kind, Requests};
use watches::Watches;

/// The maximum number of outstanding requests of a normal client.
const OUTSTANDING_MAX: usize = 6;
/// The maximum number of outstanding requests of an eager client, which overloads its server.
const EAGER_OUTSTANDING_MAX: usize = 40;
/// The percentage of clients, other than the first, that are operators if the run has any.
const OPERATOR_PERCENT: usize = 60;
/// The percentage of steps in which a client with room for more requests sends some.
const SEND_PERCENT: usize = 70;
/// The percentage of clients, other than the first, that only sync and read. A write at a deposed leader is never
/// committed and holds up all later syncs, so a client that writes rarely sees a stale sync.
const READER_PERCENT: usize = 25;
/// The number of replies that a client must receive after the last fault, before its last write.
const REPLIES_TO_FINISH: usize = 5;
/// The timeout for connecting and completing the handshake.
const HANDSHAKE_TIMEOUT: Micros = SECOND;
/// The percentage of faults shortly before which a client takes an extra step.
const PRE_FAULT_PERCENT: usize = 60;
/// The longest time between that extra step and its fault.
const PRE_FAULT_LEAD_MAX: Micros = 2 * MILLI;
/// The percentage of steps before a fault that end with a close of the session.
const PRE_FAULT_CLOSE_PERCENT: usize = 15;
/// The percentage of those closes that follow other requests.
const BURST_BEFORE_CLOSE_PERCENT: usize = 30;
/// The percentage of the other steps before a fault that end with a reconnect.
const PRE_FAULT_RECONNECT_PERCENT: usize = 20;
/// The percentage of closes after which the client tries to resume the session, in runs with reconnects.
const RESUME_AFTER_CLOSE_PERCENT: usize = 30;
/// The percentage of reconnects that leave requests in flight on the old connection.
const BURST_BEFORE_RECONNECT_PERCENT: usize = 60;
/// The percentage of those requests that are delayed.
const LATE_BURST_PERCENT: usize = 50;
/// Their delay, which is about the time of a handshake on a local network.
const LATE_BURST_DELAY: RandomDuration = RandomDuration { min: 100, spread: 1400 };
/// The percentage of reconnects that dial without a pause.
const IMMEDIATE_DIAL_PERCENT: usize = 60;
/// The percentage of closes that race with a change to the session's ephemerals.
const CHANGE_BEFORE_CLOSE_PERCENT: usize = 60;
/// The percentage of audits that ask about a watch, if the client has one. The others ask for its identities.
const WATCH_AUDIT_PERCENT: usize = 80;
/// The percentage of silences at whose start the client also leaves its connection.
const DISCONNECTED_SILENCE_PERCENT: usize = 50;
/// The percentage of silences that go on until a late expiry, or a late close of the connection, is a violation.
const LONG_SILENCE_PERCENT: usize = 30;
/// The time by which such a silence is longer.
const LONG_SILENCE_EXTRA: Micros = 1500 * MILLI;
/// The longest time from the start of a client to its first step.
const FIRST_STEP_MAX: Micros = 100 * MILLI;
/// The token of the timer for an ordinary step.
const STEP_TIMER: u64 = 0;
/// The token of the timer for an extra step just before a fault.
const PRE_FAULT_TIMER: u64 = 1;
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
/// The number of entries in [`USERS`] before the super user.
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
    /// Whether the connection is to a proxy.
    is_proxied: bool,
    /// Whether the client has sent an auth packet on the connection.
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
    first_xid: FirstXid,
}

/// The first xid on a new connection.
#[derive(Clone, Copy)]
enum FirstXid {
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
        let is_operator = has_operators && (is_first || random.chance(OPERATOR_PERCENT));
        let is_reader = !is_first && random.chance(READER_PERCENT);
        let user = if is_operator { User::Super } else { random.pick(&USERS) };
        let is_eager = is_reader || random.chance(setup.workload.eager_percent);

        Behaviour {
            user,
            outstanding_max: if is_eager {
                EAGER_OUTSTANDING_MAX
            } else {
                OUTSTANDING_MAX
            },
            is_reader,
            first_xid: random.pick(&[FirstXid::Continue, FirstXid::Restart, FirstXid::Reuse]),
        }
    }
}

impl Client {
    /// Starts the client process.
    pub fn boot(setup: &Setup, context: &mut Context<'_, Process>) -> Client {
        // The clock spreads the first steps of the clients over `1..=FIRST_STEP_MAX`.
        let first_pause = 1 + context.steady() % FIRST_STEP_MAX;
        context.timer(first_pause, STEP_TIMER);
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
            (Event::Timer { token: PRE_FAULT_TIMER }, _) => self.step_before_fault(context),
            (Event::Timer { .. }, _) => self.step(context),
            (Event::Opened { conn }, Some(link)) if link.conn == conn => self.send_handshake(conn, context),
            (Event::Bytes { conn, bytes }, Some(link)) if link.conn == conn => {
                link.on_bytes(&bytes);
                while let Some(link) = &mut self.link
                    && let Some(received) = link.receive(context)
                {
                    self.on_received(received, context);
                }
            }
            (Event::Closed { conn, .. }, Some(link)) if link.conn == conn => self.on_link_ended(context),
            _ => {}
        }
    }

    fn step(&mut self, context: &mut Context<'_, Process>) {
        self.schedule_next_step(context);

        let now = context.steady();
        if now < self.sleeps_until {
            return;
        }
        match &self.link {
            None => self.dial(context),
            Some(link) if link.is_established => self.step_connected(context),
            Some(link) if now >= link.sent_at + HANDSHAKE_TIMEOUT => self.reset_link(context),
            Some(_) => {}
        }
    }

    /// Sets the timer for the next step, and sometimes one for an extra step just before the next fault.
    fn schedule_next_step(&self, context: &mut Context<'_, Process>) {
        let think_time_max = self.setup.workload.think_time_max;
        let pause = if self.setup.workload.steps_in_lockstep {
            time_to_next_lockstep(context.world_time(), think_time_max / 2)
        } else {
            context.random().micros_up_to(think_time_max)
        };
        context.timer(pause, STEP_TIMER);

        if let Some(time) = context.time_to_next_fault()
            && time <= pause
            && context.random().chance(PRE_FAULT_PERCENT)
        {
            let lead = context.random().micros_in(0..PRE_FAULT_LEAD_MAX);
            context.timer(time.saturating_sub(lead), PRE_FAULT_TIMER);
        }
    }

    /// Takes a step on an established connection: gives up on a silent server, or works and pings.
    fn step_connected(&mut self, context: &mut Context<'_, Process>) {
        let now = context.steady();
        let link = self.link.as_ref().expect("the client is connected");
        // Like the Java client, it gives up on a server that is silent for two thirds of the session timeout.
        let read_timeout = self.session_timeout() * 2 / 3;
        let is_idle = link.outstanding().is_empty();
        let must_ping = now > link.sent_at + read_timeout / 3;
        if now > link.received_at + read_timeout && !is_idle {
            self.reset_link(context);
            return;
        }
        if self.is_closing() {
            return;
        }

        let may_finish = context.is_quiet() && self.quiet_replies >= REPLIES_TO_FINISH;
        if may_finish && is_idle && !self.is_finished {
            self.send(last_write(), context);
        }
        let mut has_acted = false;
        if !may_finish && !self.is_in_lull(context) {
            has_acted = self.take_random_action(context);
        }
        if must_ping && !has_acted {
            self.send(Request::Ping, context);
        }
    }

    /// Reconnects, falls silent, sends requests, or does nothing. Returns false if the client did nothing.
    fn take_random_action(&mut self, context: &mut Context<'_, Process>) -> bool {
        if context.random().chance(self.setup.workload.reconnect_percent) {
            if context.random().chance(BURST_BEFORE_RECONNECT_PERCENT) {
                self.send_last_burst(context);
            }
            self.reconnect(context);
            return true;
        }

        if context.random().chance_permille(self.setup.workload.silence_permille) {
            self.fall_silent(context);
            return true;
        }

        let has_sent = self.send_requests(context);
        // The resume races with the close that was just sent.
        let may_resume = has_sent && self.is_closing() && self.may_reconnect();
        if may_resume && context.random().chance(RESUME_AFTER_CLOSE_PERCENT) {
            self.reconnect(context);
        }
        has_sent
    }

    fn session_timeout(&self) -> Micros {
        self.handshake.timeout_ms as Micros * MILLI
    }

    /// Sends requests that are in flight when a fault begins.
    fn step_before_fault(&mut self, context: &mut Context<'_, Process>) {
        let is_connected = self.link.as_ref().is_some_and(|link| link.is_established);
        let is_resting = context.steady() < self.sleeps_until || self.is_in_lull(context);
        if !is_connected || self.is_closing() || is_resting {
            return;
        }
        if self.setup.operator.is_some() && context.random().chance(self.setup.workload.pre_fault_reconfig_percent) {
            self.send(workload::add_last_server(self.setup.servers), context);
        }

        // A close that follows a burst often waits for the burst's reads, and then does not reach the leader in time.
        let closes = context.random().chance(PRE_FAULT_CLOSE_PERCENT);
        if !closes || context.random().chance(BURST_BEFORE_CLOSE_PERCENT) {
            self.send_burst(context);
        }
        if closes && !self.is_closing() {
            self.send(Request::Close, context);
        } else if self.may_reconnect() && context.random().chance(PRE_FAULT_RECONNECT_PERCENT) {
            self.reconnect(context);
        }
    }

    fn is_closing(&self) -> bool {
        let Some(link) = &self.link else { return false };
        link.outstanding().back() == Some(&Request::Close)
    }

    fn is_in_lull(&self, context: &Context<'_, Process>) -> bool {
        let workload = &self.setup.workload;
        let now = context.world_time();
        workload.lull.contains(&now) || (context.id().is_multiple_of(2) && workload.partial_lull.contains(&now))
    }

    fn may_reconnect(&self) -> bool {
        self.setup.workload.reconnect_percent > 0
    }

    /// Leaves the connection, and opens the next one at once or after a pause.
    ///
    /// Without a pause, the next server may be behind what this client has seen. After a pause, its watches have missed
    /// changes instead.
    fn reconnect(&mut self, context: &mut Context<'_, Process>) {
        self.abandon_link(context);
        if context.random().chance(IMMEDIATE_DIAL_PERCENT) {
            self.dial(context);
        }
    }

    /// Sends this step's requests, if any. Returns whether the client has sent anything other than an auth packet.
    fn send_requests(&mut self, context: &mut Context<'_, Process>) -> bool {
        let outstanding = self.link.as_ref().map_or(0, |link| link.outstanding().len());
        self.maybe_authenticate_late(context);

        if outstanding >= self.behaviour.outstanding_max || !context.random().chance(SEND_PERCENT) {
            return false;
        }
        let control_percent = if context.is_quiet() {
            0
        } else {
            self.setup.workload.control_percent
        };

        if context.random().chance(control_percent) {
            let request = self.setup.workload.choose_control(self.setup.servers, context.random());
            self.send(request, context);
        } else {
            self.send_burst(context);
        }
        true
    }

    /// Sometimes sends an auth packet on a connection that is already in use.
    fn maybe_authenticate_late(&mut self, context: &mut Context<'_, Process>) {
        // Behind a proxy, the checks can tell when the member receives the first auth packet, but not a later one.
        let may_authenticate = !self.is_proxied || !self.is_authenticated;
        if !may_authenticate || !context.random().chance(self.setup.workload.late_auth_percent) {
            return;
        }

        let user = if self.is_authenticated {
            context.random().pick(&USERS[..ORDINARY_USERS])
        } else {
            self.behaviour.user
        };
        self.authenticate(user, context);
    }

    /// Sends a burst on a connection that the client is about to leave. The burst is often late, so that it races with
    /// the next handshake.
    fn send_last_burst(&mut self, context: &mut Context<'_, Process>) {
        if context.random().chance(LATE_BURST_PERCENT) {
            let link = self.link.as_ref().expect("the client is connected");
            let delay = LATE_BURST_DELAY.draw(context.random());
            context.delay(link.conn, delay);
        }
        if context.random().chance(self.setup.workload.late_close_percent) {
            self.send(Request::Close, context);
        } else {
            self.send_burst(context);
        }
    }

    /// Sends a random number of random requests. A close of the session ends the burst.
    fn send_burst(&mut self, context: &mut Context<'_, Process>) {
        if !self.behaviour.is_reader && context.random().chance(self.setup.workload.series_percent) {
            for request in self.requests.choose_series() {
                self.send(request, context);
            }
            return;
        }

        // A reader spreads its requests, so that it still sends some late in a server's pause.
        let burst_max = if self.behaviour.is_reader {
            2
        } else {
            self.behaviour.outstanding_max / 2
        };

        let burst_len = context.random().number_in(1..=burst_max);
        for _ in 0..burst_len {
            let request = self.choose_request(context);
            let closes_session = request == Request::Close;
            // The session ends while changes to its ephemerals are in flight.
            if closes_session && context.random().chance(CHANGE_BEFORE_CLOSE_PERCENT) {
                let kind = context.random().pick(&[Kind::Replace, Kind::Create]);
                let change = self.requests.choose_of(kind);
                self.send(change, context);
            }
            self.send(request, context);
            if closes_session {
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
            match self.watches.choose_audit(random) {
                Some(audit) if random.chance(WATCH_AUDIT_PERCENT) => audit,
                _ => Request::WhoAmI,
            }
        } else if may_reconfigure && random.chance(self.setup.workload.reconfig_percent) {
            workload::choose_reconfig(self.setup.servers, random)
        } else {
            self.requests.choose()
        }
    }

    /// Falls silent for about the session's timeout, with or without its connection.
    fn fall_silent(&mut self, context: &mut Context<'_, Process>) {
        let timeout = self.session_timeout();
        if context.random().chance(DISCONNECTED_SILENCE_PERCENT) {
            self.abandon_link(context);
        }

        // The session survives the shortest silences, and expires during the longest.
        let shortest = timeout / 2;
        let spread = timeout + SECOND / 2;
        let mut duration = context.random().micros_in(shortest..shortest + spread);
        if context.random().chance(LONG_SILENCE_PERCENT) {
            duration += LONG_SILENCE_EXTRA;
        }
        self.sleeps_until = context.steady() + duration;
    }

    fn send(&mut self, request: Request, context: &mut Context<'_, Process>) {
        let link = self.link.as_mut().expect("the client is connected");
        link.send(request, context);
    }

    fn authenticate(&mut self, user: User, context: &mut Context<'_, Process>) {
        self.is_authenticated = true;
        self.send(Request::Auth(user), context);
    }
}

/// Returns the time until the next step of clients that all step at the multiples of `period`.
fn time_to_next_lockstep(now: Micros, period: Micros) -> Micros {
    // Clocks drift, so a timer may fire slightly early. The current step is therefore the nearest multiple.
    let current_step_at = (now + period / 2) / period * period;
    current_step_at + period - now
}

/// Returns the write with which a client finishes. No limit and no ACL can reject it.
fn last_write() -> Request {
    let action = Action::SetData {
        data: Data::of(b""),
        version: ANY_VERSION,
    };
    Request::one("/", action)
}
