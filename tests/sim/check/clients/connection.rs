//! Follows a connection that has a session: its requests are answered in order and in time, and never from an older
//! state.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use proto::record::{ControlRequest, ReplyHeader};
use support::wire::code::UNIMPLEMENTED;

use super::closures::Summary;
use super::expiry::Contact;
use super::handshake::timeout_max;
use super::overdue;
use super::replies::Reply;
use super::watcher::{Event, Watcher};
use super::{Route, SessionRecord, terms};
use crate::check::event::ProxyEvent;
use crate::check::progress::STEADY;
use crate::check::rules::Rules;
use crate::check::{Facts, ms};
use crate::faults::blips;
use crate::model::acl::Rights;
use crate::model::request::{Action, Dialect, Op, OpResult, Request};
use crate::model::wire::decode::decode_request;
use crate::model::wire::replies::{decode_event, decode_results};
use crate::model::wire::{self, AUTH_XID, NOTIFICATION_XID};
use crate::model::{Session, Zxid};
use crate::network::{NodeId, set_of};
use crate::schedule::{MILLI, Micros, SECOND};

/// The longest time for which a healthy ensemble may let a connection wait, apart from the network's latency.
const WAIT_MAX: Micros = SECOND;
/// The longest time for which a proxy may let a connection wait while the proxy hides a fault from the client.
const SEAMLESS_WAIT_MAX: Micros = 2 * SECOND;
/// The time that each operation of a multiRead may add in a run with slow work. During a snapshot, a slice may wait
/// about 15 ms for the other turns of its executor, and an operation takes about four slices on average.
const SLOW_READ_TIME: Micros = 50 * MILLI;
/// The time for which a member waits for another member's reply to an operator's request.
const CONTROL_TIMEOUT: Micros = 3 * SECOND;
/// The most time between a proxy's decision to move a session and its handshake, apart from the network's latency.
const DIAL_TIME: Micros = 50 * MILLI;
/// The shortest watched path that the checks count towards the limit on watch memory. Only the simulated client that
/// leaks watches on purpose (a *visitor*) uses paths this long.
const COUNTED_PATH_LEN_MIN: usize = 1000;

/// A connection that has a session.
pub struct Connection {
    route: Route,
    session: Session,
    is_read_only: bool,
    dialect: Dialect,
    rights: Rights,
    /// The requests without a reply, oldest first. Auth packets are not in this queue, because their replies may
    /// overtake others. They are only counted, in `sent_auths` and `answered_auths`.
    pending: VecDeque<Pending>,
    sent_auths: usize,
    answered_auths: usize,
    /// The zxid of the last reply. Before the first reply, it is the zxid that the client had seen at the handshake.
    reply_zxid: Zxid,
    watcher: Watcher,
    /// The period in which the server certainly had the connection open. It lasts from the grant of the session until
    /// the client sent the newest request that has a reply.
    served: Range<Micros>,
    /// When the last frame of any kind arrived, or the last part of a reply that may be streamed.
    received_at: Micros,
    /// When the close of the connection became due, or `None` if it is not due. For example, the client has sent a
    /// close request, or a committed transaction has ended the session.
    closing_since: Option<Micros>,
    /// When the client sent the newest write that the server has executed.
    last_write_sent_at: Micros,
    /// When a fault last broke the proxy's connection to the session's member.
    member_lost_at: Micros,
    /// When the last reply arrived.
    replied_at: Micros,
    /// The total length of the long paths (see [`COUNTED_PATH_LEN_MIN`]) that the client has asked to watch.
    requested_watch_bytes: usize,
    /// The length of the long paths whose watches the server has confirmed.
    confirmed_watch_bytes: usize,
}

/// A request without a reply.
#[derive(Debug)]
pub struct Pending {
    xid: i32,
    /// The request.
    pub request: Rc<Request>,
    /// The rights of the connection when it was sent.
    pub rights: Rights,
    /// The last committed transaction at that time.
    pub committed: Zxid,
    /// The latest epoch that had a leader at that time.
    pub epoch: u32,
    /// When it was sent.
    pub sent_at: Micros,
    /// Its index in the request log of its session.
    index: usize,
    /// The number of auth packets that the connection had sent before it.
    auths_before: usize,
}

impl Connection {
    /// Begins a connection whose client has seen the zxid `seen`.
    pub fn new(route: Route, session: Session, seen: Zxid, is_read_only: bool, facts: Facts<'_>) -> Connection {
        let rights = Rights {
            skips_acl: facts.rules.service.skips_acl,
            ..Rights::default()
        };
        let is_proxied = route.server.is_none();
        let watcher = Watcher::new(facts.history.last_upto(seen), rights.clone(), is_proxied);
        Connection {
            route,
            session,
            is_read_only,
            dialect: Dialect::ZooKeeper,
            watcher,
            rights,
            pending: VecDeque::new(),
            sent_auths: 0,
            answered_auths: 0,
            reply_zxid: seen,
            served: facts.now..facts.now,
            received_at: facts.now,
            closing_since: None,
            last_write_sent_at: 0,
            member_lost_at: 0,
            replied_at: facts.now,
            requested_watch_bytes: 0,
            confirmed_watch_bytes: 0,
        }
    }

    /// Returns its session.
    pub fn session(&self) -> Session {
        self.session
    }

    /// Returns whether a read-only server has granted it.
    pub fn is_read_only(&self) -> bool {
        self.is_read_only
    }

    /// Handles what `proxy` does for the connection.
    ///
    /// # Errors
    /// If the proxy moves the session of a client that has been silent for so long that it may be dead. A move renews
    /// the session, so it would keep a dead client's session alive.
    pub fn on_proxy_event(
        &mut self,
        proxy: NodeId,
        event: ProxyEvent,
        timeout: Micros,
        facts: Facts<'_>,
    ) -> Result<(), String> {
        self.watcher.on_proxy_event(event, facts.history);
        if let ProxyEvent::LosesMember = event {
            self.member_lost_at = facts.now;
        }
        let ProxyEvent::Moves(member) = event else {
            return Ok(());
        };

        let Facts { now, rules, .. } = facts;
        // A proxy may move a session only within two thirds of a timeout after the last reply.
        let move_deadline = self.replied_at + timeout * 2 / 3 + DIAL_TIME + rules.round_trips(1);
        let is_silent = self.pending.is_empty() && self.answered_auths == self.sent_auths;
        // A fault can delay the proxy's handshake long after the proxy decided to move: the member may not have been
        // listening yet, or a packet may have been lost. The deadline therefore applies only without such a fault.
        let is_prompt = rules.plan.is_undisturbed(set_of([proxy, member]), self.replied_at, now);
        if is_silent && now > move_deadline && is_prompt && !rules.has_clock_drift() {
            return Err(format!(
                "expiry: a proxy moves a session that has been silent since {}",
                ms(self.replied_at)
            ));
        }
        Ok(())
    }

    /// Records that the server must close the connection.
    pub fn expect_close(&mut self, now: Micros) {
        self.closing_since.get_or_insert(now);
    }

    /// Returns what the final checks need of a connection that has ended. `lost_at` is when the server or the network
    /// ended it, or `None` if the client did.
    pub fn summary(&self, lost_at: Option<Micros>, record: &SessionRecord, rules: &Rules) -> Summary {
        // A watch needs more memory than its path, so paths of nine tenths of the limit may already exceed it.
        let watch_limit = rules.service.watch_bytes;
        let may_exceed_limit = watch_limit.is_some_and(|limit| self.requested_watch_bytes > limit * 9 / 10);
        let is_loss_expected = self.closing_since.is_some() || self.is_read_only || may_exceed_limit;
        Summary {
            route: self.route,
            session: self.session,
            served: self.served.clone(),
            lost_at: if is_loss_expected { None } else { lost_at },
            waiting_since: self.pending.front().map(|pending| pending.sent_at),
            rivals: record.rivals(rules),
        }
    }

    /// Records a request. If it is an operator's request to close a session, returns that session.
    ///
    /// # Errors
    /// If the model does not know the request.
    pub fn on_request(
        &mut self,
        frame: &[u8],
        record: &mut SessionRecord,
        facts: Facts<'_>,
    ) -> Result<Option<Session>, String> {
        let (xid, request) = decode_request(frame).ok_or_else(|| format!("harness: unknown request {frame:02x?}"))?;
        record.lifetime.on_sent(self.route, facts);

        // The limit on the length of requests does not apply to Keeper's multiRead.
        let may_be_long = self.dialect != Dialect::ZooKeeper && matches!(request, Request::MultiRead(_));
        if frame.len() > facts.rules.service.request_len_max && !may_be_long {
            // The server must neither execute nor answer an oversized request, and must close the connection.
            self.expect_close(facts.now);
            return Ok(None);
        }

        match &request {
            Request::Auth(user) => {
                self.rights.add(*user);
                self.sent_auths += 1;
                self.watcher.on_auth(self.rights.clone());
                return Ok(None);
            }
            Request::Close | Request::Unknown(_) => self.expect_close(facts.now),
            _ if request.reads_flags() => self.dialect = facts.rules.service.offered,
            _ => {}
        }
        if request == Request::Close {
            record.lifetime.on_close_sent();
        }
        self.requested_watch_bytes += long_watched_len(&request);

        let closed_by_operator = session_closed_by(&request);
        self.add_pending(xid, request, record, facts);
        Ok(closed_by_operator)
    }

    /// Adds a request to the log of its session, and to the requests that wait for a reply.
    fn add_pending(&mut self, xid: i32, request: Request, record: &mut SessionRecord, facts: Facts<'_>) {
        let request = Rc::new(request);
        let index = record.requests.push(Rc::clone(&request), self.rights.clone());
        self.pending.push_back(Pending {
            xid,
            index,
            request,
            rights: self.rights.clone(),
            committed: facts.history.last(),
            epoch: facts.roles.newest_epoch(),
            sent_at: facts.now,
            auths_before: self.sent_auths,
        });
        self.record_hold(record, facts.now);
    }

    /// Records whether an operator's request holds the connection. The server keeps the session alive meanwhile,
    /// because it does not read the client's pings.
    fn record_hold(&self, record: &mut SessionRecord, now: Micros) {
        let is_held = matches!(self.oldest_pending(), Some(Request::Control(_)));
        record.lifetime.set_held_until(is_held.then_some(now + CONTROL_TIMEOUT));
    }

    /// Records that bytes have arrived. That is progress only for a multiRead, whose reply may be streamed.
    pub fn on_bytes(&mut self, now: Micros) {
        if let Some(Request::MultiRead(_)) = self.oldest_pending() {
            self.received_at = now;
        }
    }

    /// Checks a reply or a notification.
    ///
    /// # Errors
    /// If the model does not allow it.
    pub fn on_frame(&mut self, frame: &[u8], record: &mut SessionRecord, facts: Facts<'_>) -> Result<(), String> {
        let (header, body): (ReplyHeader, _) = wire::split(frame).ok_or("results: a frame has no header")?;
        self.received_at = facts.now;
        match header.xid {
            AUTH_XID if header.err == 0 && self.answered_auths < self.sent_auths => {
                self.answered_auths += 1;
                self.replied_at = facts.now;
                Ok(())
            }
            NOTIFICATION_XID => {
                let (kind, path) = decode_event(body).ok_or_else(|| format!("extra event: {body:02x?} is invalid"))?;
                let zxid = header.zxid.try_into().ok();
                let event = Event { zxid, kind, path };
                let is_restoring = matches!(self.oldest_pending(), Some(Request::SetWatches { .. }));
                self.watcher.on_event(event, is_restoring, facts.history)
            }
            _ => {
                let Some(pending) = self.pending.pop_front_if(|pending| pending.xid == header.xid) else {
                    return Err(format!(
                        "session order: {header:x?} arrives instead of the reply to {:x?}",
                        self.pending.front()
                    ));
                };
                let checked = self.on_reply(&pending, header, body, record, facts);
                checked.map_err(|problem| {
                    let request = format!("{pending:x?}");
                    format!("{problem}, in {header:x?} for {request:.600}")
                })
            }
        }
    }

    /// Checks that the connection does not wait without a reason.
    ///
    /// # Errors
    /// If a reply or the close of the connection is overdue.
    pub fn check_progress(&self, facts: Facts<'_>) -> Result<(), String> {
        let oldest_sent_at = self.pending.front().map(|pending| pending.sent_at);
        let Some(waiting_since) = oldest_sent_at.or(self.closing_since) else {
            return Ok(());
        };
        let mut since = waiting_since.max(self.received_at);

        // An operator's request may wait for another member, which a fault has made unreachable.
        let is_control = matches!(self.oldest_pending(), Some(Request::Control(_)));
        let has_had_fault = || facts.rules.plan.faults.iter().any(|planned| planned.begin <= facts.now);
        if is_control && has_had_fault() {
            since += CONTROL_TIMEOUT;
        }
        if facts.rules.has_slow_work
            && let Some(Request::MultiRead(ops)) = self.oldest_pending()
        {
            since += ops.len() as Micros * SLOW_READ_TIME;
        }

        if self.is_overdue(since, facts) {
            let Route { conn, client, .. } = self.route;
            let awaited = self.oldest_pending();
            return Err(format!(
                "progress: c{} of n{client} has waited since {} for {awaited:x?} or its end",
                conn.0,
                ms(since)
            ));
        }
        Ok(())
    }

    /// Returns when the client sent the newest write that the server has executed.
    pub fn last_write_sent_at(&self) -> Micros {
        self.last_write_sent_at
    }

    /// Checks that later writes have not overtaken the connection's oldest request, if that is a write or a sync. The
    /// newest write that the member has executed was sent at the time `overtaken_at`.
    ///
    /// # Errors
    /// If it has waited for too long.
    pub fn check_overtaken(&self, overtaken_at: Micros, facts: Facts<'_>) -> Result<(), String> {
        match self.pending.front() {
            Some(oldest) if oldest.request.is_write() || oldest.request.is_sync() => {
                let since = oldest.sent_at.max(self.received_at);
                overdue::check_overtaken(self.route, self.received_at, since, overtaken_at, facts)
            }
            _ => Ok(()),
        }
    }

    /// Checks that the member closes the connection when it has no leader for long, or when a local session has timed
    /// out.
    ///
    /// # Errors
    /// If the connection is still open.
    pub fn check_eviction(&self, record: &SessionRecord, facts: Facts<'_>) -> Result<(), String> {
        // A local session ends as soon as its member reads the request to close it. The session's own timeout then no
        // longer limits how long the member keeps the connection, so the longest possible timeout is used.
        let is_close = |pending: &Pending| *pending.request == Request::Close;
        let has_ended = !record.lifetime.was_opened() && self.pending.iter().any(is_close);
        let timeout = if has_ended {
            timeout_max(facts)
        } else {
            record.lifetime.granted_timeout()
        };
        if !self.is_read_only {
            overdue::check_leaderless(self.route, timeout, facts)?;
        }

        let Some(healthy_since) = facts.healthy_since() else {
            return Ok(());
        };
        if record.lifetime.was_opened() || !overdue::is_direct_and_undisturbed(self.route, facts) {
            return Ok(());
        }
        let checked = record.lifetime.check_overdue(healthy_since, facts);
        checked.map_err(|problem| format!("expiry: the local session on c{} {problem}", self.route.conn.0))
    }

    /// Returns the oldest request without a reply.
    fn oldest_pending(&self) -> Option<&Request> {
        self.pending.front().map(|pending| &*pending.request)
    }

    /// Returns whether no fault explains that the connection has waited from the time `since` until now.
    fn is_overdue(&self, since: Micros, facts: Facts<'_>) -> bool {
        let Facts { now, rules, .. } = facts;
        if rules.is_seamless && self.route.server.is_none() {
            return now > since + SEAMLESS_WAIT_MAX;
        }
        // A client that last had a reply a third of its timeout earlier would give up now.
        if rules.keeps_all_connections && now > since + blips::SESSION_TIMEOUT / 3 {
            return true;
        }

        let is_late = |since: Micros| now > since.max(self.member_lost_at) + WAIT_MAX + rules.round_trips(3);
        // A fault can hide the end of the connection from the client, unless a frame has arrived since.
        let is_undisturbed = || rules.plan.is_undisturbed(self.route.nodes(), self.received_at, now);
        if self.is_read_only {
            return is_late(since) && is_undisturbed();
        }
        if rules.has_lasting_faults && now < STEADY.end {
            return is_late(since.max(STEADY.start)) && self.has_steady_server(facts);
        }

        let Some(healthy_since) = facts.healthy_since() else {
            return false;
        };
        is_late(since.max(healthy_since)) && is_undisturbed()
    }

    /// Returns whether the connection's server has served throughout [`STEADY`] so far, and no fault has affected the
    /// connection.
    fn has_steady_server(&self, facts: Facts<'_>) -> bool {
        let Facts { now, rules, roles, .. } = facts;
        let is_steady = |member| roles.steady_epoch(member, STEADY.start, now).is_some();
        self.route.server.is_some_and(is_steady) && rules.plan.is_undisturbed(self.route.nodes(), 0, now)
    }

    /// Checks the reply to the request `pending`, and records it.
    fn on_reply(
        &mut self,
        pending: &Pending,
        header: ReplyHeader,
        body: &[u8],
        record: &mut SessionRecord,
        facts: Facts<'_>,
    ) -> Result<(), String> {
        let Some(results) = decode_results(&pending.request, self.dialect, header.err, body) else {
            return Err(format!(
                "dialect: with {:?}, the body cannot be {body:02x?}",
                self.dialect
            ));
        };
        if self.answered_auths < pending.auths_before {
            return Err("session order: an earlier auth packet has no reply".to_owned());
        }
        if let Request::Unknown(_) = *pending.request {
            let is_refused = header.err == UNIMPLEMENTED && header.zxid == -1;
            if !is_refused {
                return Err("results: an unknown operation is not refused".to_owned());
            }
            return Ok(());
        }
        if header.err == UNIMPLEMENTED {
            return Err(format!("dialect: with {:?}, the operation exists", self.dialect));
        }

        let zxid = header.zxid as Zxid;
        self.check_may_reply(pending, zxid, record, facts)?;
        let is_applied = self.check_results(pending, zxid, &results, record, facts)?;
        self.confirm_watch(&pending.request, facts.rules)?;
        self.record_reply(pending, zxid, is_applied, record, facts.now);
        Ok(())
    }

    /// Checks that the server may still answer on this connection, and from the state at `zxid`.
    fn check_may_reply(
        &self,
        pending: &Pending,
        zxid: Zxid,
        record: &SessionRecord,
        facts: Facts<'_>,
    ) -> Result<(), String> {
        if zxid < self.reply_zxid {
            return Err(format!(
                "going back: the session has already seen {:#x}",
                self.reply_zxid
            ));
        }
        if record.lifetime.has_ended_by(zxid, facts.history) && *pending.request != Request::Close {
            return Err("sessions: the session has ended".to_owned());
        }

        let Some(member) = self.route.server else {
            return Ok(());
        };
        if !self.is_read_only {
            terms::check_has_leader(member, pending, facts)?;
            terms::check_not_stalled(member, record.lifetime.granted_timeout(), pending, facts)?;
        }
        Ok(())
    }

    /// Compares a reply with the model. Returns whether the transaction at `zxid` carries out the request.
    fn check_results(
        &mut self,
        pending: &Pending,
        zxid: Zxid,
        results: &[OpResult],
        record: &SessionRecord,
        facts: Facts<'_>,
    ) -> Result<bool, String> {
        let reply = Reply {
            pending,
            zxid,
            results,
            previous: self.reply_zxid,
            session: self.session,
            route: self.route,
        };
        if self.is_read_only {
            reply.check_read_only(facts)?;
            return Ok(false);
        }

        let is_applied = reply.check(record, facts)?;
        self.watcher.on_reply(pending, zxid, &results[0], facts.history)?;
        Ok(is_applied)
    }

    /// Counts the watch of an answered request, and checks that the server enforces its limit.
    fn confirm_watch(&mut self, request: &Request, rules: &Rules) -> Result<(), String> {
        self.confirmed_watch_bytes += long_watched_len(request);
        let Some(limit) = rules.service.watch_bytes else {
            return Ok(());
        };

        // The server checks the limit only after each turn, and may set many watches in one turn. This check therefore
        // allows the connection to exceed the limit by half.
        if self.confirmed_watch_bytes > limit * 3 / 2 {
            return Err(format!(
                "watch limit: the connection watches paths of {} bytes",
                self.confirmed_watch_bytes
            ));
        }
        Ok(())
    }

    /// Records a valid reply. `is_applied` is whether the transaction at `zxid` carries out the request.
    fn record_reply(
        &mut self,
        pending: &Pending,
        zxid: Zxid,
        is_applied: bool,
        record: &mut SessionRecord,
        now: Micros,
    ) {
        self.reply_zxid = zxid;
        self.replied_at = now;
        self.served.end = pending.sent_at;
        if is_applied {
            self.last_write_sent_at = pending.sent_at;
        }

        if *pending.request == Request::Close {
            record.lifetime.on_closed();
        }
        // The reply to a sync normally proves that no earlier write can still take effect. A read-only server refuses
        // the sync, which proves nothing, so that reply is not recorded.
        let is_refused_sync = self.is_read_only && pending.request.is_sync();
        if !is_refused_sync {
            record.requests.on_answered(pending.index, zxid, is_applied);
        }
        record.lifetime.on_contact(Contact {
            sent_at: pending.sent_at,
            answered_at: now,
            server: self.route.server,
            has_reached_leader: is_applied,
        });
        self.record_hold(record, now);
    }
}

/// Returns the session that `request` closes, if it is an operator's request to do so.
fn session_closed_by(request: &Request) -> Option<Session> {
    let Request::Control(bytes) = request else { return None };
    match proto::jute::decode(bytes) {
        Ok(ControlRequest::CloseSession { session, .. }) => Some(session as Session),
        _ => None,
    }
}

/// Returns the length of the path if `request` is an `exists` that watches a long path, and otherwise 0.
fn long_watched_len(request: &Request) -> usize {
    match request {
        Request::One(Op {
            path,
            action: Action::Exists { watch: true },
            ..
        }) if path.len() >= COUNTED_PATH_LEN_MIN => path.len(),
        _ => 0,
    }
}
