//! Checks that a server turns a client away only for a reason, and admits no more than its limits allow.

use std::collections::{BTreeMap, BTreeSet};

use super::closures::{CLOSE_TIME, Summary};
use super::handshake::Attempt;
use super::{Route, SessionRecord};
use crate::check::history::Entry;
use crate::check::rules::Rules;
use crate::check::{Facts, ms};
use crate::model::{Session, Zxid};
use crate::network::{NodeId, NodeSet};
use crate::schedule::{Micros, SECOND};
use crate::stream::StreamId;

/// At this percentage of `ringkeeper.maxSessions`, a server refuses new sessions even to addresses that have few.
const SESSION_PERCENT_MAX: u64 = 110;
/// The time in which a proxy notices that a member serves again.
const HEALTH_CHECK_TIME: Micros = SECOND;
/// The same time if a fault may have left the health connection silent, so that the proxy has to replace it.
const SILENT_HEALTH_CHECK_TIME: Micros = 6 * SECOND;

/// The attempts to connect.
#[derive(Default)]
pub struct Admissions {
    dialed: BTreeMap<StreamId, Dialed>,
    unanswered: Vec<Unanswered>,
    /// The connections that got a new session, each with the time.
    opened: Vec<(Route, Micros)>,
    moves: Vec<Move>,
    /// The connections whose proxy has not passed on the refusal of a healthy member.
    withheld_refusals: BTreeSet<StreamId>,
}

/// A proxy's attempt to resume the session of a connection on another member.
struct Move {
    conn: StreamId,
    member: NodeId,
    sent_at: Micros,
}

/// A connection that a client has started.
struct Dialed {
    route: Route,
    /// When the client ended or lost it.
    ended_at: Option<Micros>,
}

/// A connection that was closed before its handshake got an answer.
struct Unanswered {
    route: Route,
    attempt: Attempt,
    closed_at: Micros,
}

/// A limit on the connections of one server: `maxCnxns` for all clients together, or `maxClientCnxns` for one client.
struct ConnectionLimit {
    max: u64,
    server: Option<NodeId>,
    /// The only client whose connections it counts, or `None` for all.
    client: Option<NodeId>,
}

impl Admissions {
    /// Records that a client starts to connect.
    pub fn on_dialed(&mut self, route: Route) {
        self.dialed.insert(route.conn, Dialed { route, ended_at: None });
    }

    /// Records that a connection has ended for its client.
    pub fn on_ended(&mut self, conn: StreamId, now: Micros) {
        if let Some(dialed) = self.dialed.get_mut(&conn) {
            dialed.ended_at.get_or_insert(now);
        }
    }

    /// Records that the other side has closed a connection, instead of answering its handshake.
    pub fn on_unanswered(&mut self, route: Route, attempt: Attempt, now: Micros) {
        self.unanswered.push(Unanswered {
            route,
            attempt,
            closed_at: now,
        });
    }

    /// Records that a connection has got a new session.
    pub fn on_opened(&mut self, route: Route, now: Micros) {
        self.opened.push((route, now));
    }

    /// Records that a proxy asks `member` to resume the session of `conn`.
    pub fn on_move(&mut self, conn: StreamId, member: NodeId, now: Micros) {
        self.moves.push(Move {
            conn,
            member,
            sent_at: now,
        });
    }

    /// Records that a proxy has closed `conn`, although a member has reported its session as expired. That is allowed
    /// only if the proxy has a reason to distrust the member, or the client has left first.
    pub fn on_withheld_refusal(&mut self, conn: StreamId, facts: Facts<'_>) {
        let Some(dialed) = self.dialed.get(&conn) else { return };
        // On a rough network, a healthy member can fail a health check.
        let is_network_prompt = facts.rules.round_trips(4) < CLOSE_TIME;
        let has_had_fault = !facts.rules.plan.is_undisturbed(NodeSet::MAX, 0, facts.now);
        let check_time = if has_had_fault {
            SILENT_HEALTH_CHECK_TIME
        } else {
            HEALTH_CHECK_TIME
        };
        let is_trusted = |since| dialed.route.dialed_at > since + check_time;
        if is_network_prompt && facts.healthy_since().is_some_and(is_trusted) {
            self.withheld_refusals.insert(conn);
        }
    }

    /// Forgets the handshakes, because the history of the ensemble that got them is gone.
    pub fn forget_handshakes(&mut self) {
        self.unanswered.clear();
        self.opened.clear();
    }

    /// Checks all attempts. `served` are the connections that had a session.
    ///
    /// # Errors
    /// If one was turned away without a reason, or exceeded a limit.
    pub fn check(
        &self,
        served: &[Summary],
        sessions: &BTreeMap<Session, SessionRecord>,
        facts: Facts<'_>,
    ) -> Result<(), String> {
        for unanswered in &self.unanswered {
            let Unanswered { route, attempt, .. } = unanswered;
            if self.withheld_refusals.contains(&route.conn) {
                let conn = route.conn.0;
                return Err(format!(
                    "admission: a proxy closes c{conn} instead of reporting its session as expired"
                ));
            }

            let at = unanswered.closed_at;
            let handshake = &attempt.handshake;
            let record = sessions.get(&handshake.session);
            let may_be_ending = record.is_some_and(|record| record.lifetime.may_have_ended_at(at, facts));
            let has_rival = is_contested(attempt, at, facts) || self.may_have_met_move(unanswered, served, facts);
            let has_reason = may_be_ending || has_rival || self.may_turn_away(*route, attempt, at, facts);
            if !has_reason {
                let Route { conn, client, .. } = route;
                let at = ms(at);
                return Err(format!(
                    "admission: a healthy server has turned c{} of n{client} away at {at}",
                    conn.0
                ));
            }
        }

        for (route, at) in &self.opened {
            check_session_limit(*route, *at, served, sessions, facts)?;
        }
        for summary in served {
            check_connection_limits(summary, served, facts)?;
        }
        Ok(())
    }

    /// Returns whether a proxy's move of the same session may have reached the server while the handshake waited there.
    /// The server then closes the handshake, even if the leader refuses the move.
    fn may_have_met_move(&self, unanswered: &Unanswered, served: &[Summary], facts: Facts<'_>) -> bool {
        let Unanswered { route, attempt, .. } = unanswered;
        let in_flight = CLOSE_TIME + facts.rules.round_trips(2);
        let period = attempt.sent_at.saturating_sub(in_flight)..=unanswered.closed_at;
        let is_of_session = |conn: StreamId| {
            let summary = served.iter().find(|summary| summary.route.conn == conn);
            summary.is_some_and(|summary| summary.session == attempt.handshake.session)
        };
        let meets = |other: &Move| {
            route.server == Some(other.member) && period.contains(&other.sent_at) && is_of_session(other.conn)
        };
        self.moves.iter().any(meets)
    }

    /// Returns whether the server had a reason to close a connection at the time `at` without answering its handshake.
    /// The reasons are a fault, an election, a limit on sessions or connections, and a server that is behind the
    /// client. A proxy needs none of these reasons.
    fn may_turn_away(&self, route: Route, attempt: &Attempt, at: Micros, facts: Facts<'_>) -> bool {
        let Facts { rules, history, .. } = facts;
        let handshake = &attempt.handshake;
        if route.server.is_none() || attempt.was_server_behind {
            return true;
        }
        let Some(from) = healthy_since(route, at, facts) else {
            return true;
        };

        // A server refuses a client that has seen a later zxid than its own. Its frontends may lag behind its replica.
        let may_be_behind = match history.get(handshake.seen) {
            Some(seen) => seen.proposal.at > from || !history.is_committed(seen.zxid()),
            None => true,
        };
        let has_uncounted_sessions = rules.service.sessions.is_some() && rules.service.has_local_sessions;
        let known_local_sessions = 0;
        let highest_percent = session_percents(known_local_sessions, from, at, facts)
            .into_iter()
            .max();
        let may_be_full =
            has_uncounted_sessions || highest_percent.is_some_and(|percent| percent >= SESSION_PERCENT_MAX);
        let is_new_session = handshake.session == 0;

        may_be_behind || (is_new_session && may_be_full) || self.may_have_too_many_connections(route, from, at, facts)
    }

    /// Returns whether the server may have counted more connections than a limit allows, between the times `from` and
    /// `at`.
    fn may_have_too_many_connections(&self, route: Route, from: Micros, at: Micros, facts: Facts<'_>) -> bool {
        // A fault can hide the end of a connection from the server, which then keeps counting the connection. A
        // connection has therefore certainly left only if it ended before `from`, while no fault was in effect.
        let has_left =
            |ended_at: Micros| ended_at < from && facts.rules.plan.is_undisturbed(NodeSet::MAX, ended_at, ended_at);

        for limit in ConnectionLimit::all_for(route, facts.rules) {
            let may_be_open = |other: &&Dialed| {
                limit.counts(other.route) && other.route.dialed_at <= at && !other.ended_at.is_some_and(has_left)
            };
            let open = self.dialed.values().filter(may_be_open).count();
            if open as u64 > limit.max {
                return true;
            }
        }
        false
    }
}

impl ConnectionLimit {
    /// Returns the limits that apply to a connection.
    fn all_for(route: Route, rules: &Rules) -> Vec<ConnectionLimit> {
        let server = route.server;
        let mut limits = Vec::new();
        if let Some(max) = rules.service.connections {
            limits.push(ConnectionLimit {
                max,
                server,
                client: None,
            });
        }
        if let Some(max) = rules.service.connections_per_client {
            let client = Some(route.client);
            limits.push(ConnectionLimit { max, server, client });
        }
        limits
    }

    fn counts(&self, route: Route) -> bool {
        route.server == self.server && self.client.is_none_or(|client| route.client == client)
    }
}

/// Returns whether leaders have ordered more than one resume of the session, from the start of `attempt` to the time
/// `at`. An older resume may then have closed the connection of `attempt`.
fn is_contested(attempt: &Attempt, at: Micros, facts: Facts<'_>) -> bool {
    let history = facts.history;
    let is_own_fence =
        |entry: &&Entry| entry.txn.fence.is_some() && entry.txn.stamp.session == attempt.handshake.session;
    let later_fences = history.between(attempt.committed, Zxid::MAX).filter(is_own_fence);
    later_fences.filter(|entry| entry.proposal.at <= at).count() > 1
}

/// Returns the start of the period around a connection attempt, or `None` unless the ensemble was healthy throughout
/// that period. The period begins shortly before the client dialed, and ends shortly after the time `at`.
fn healthy_since(route: Route, at: Micros, facts: Facts<'_>) -> Option<Micros> {
    let Facts { now, rules, roles, .. } = facts;
    let margin = CLOSE_TIME + rules.round_trips(2);
    let from = route.dialed_at.saturating_sub(margin);
    let to = at + margin;
    let is_steady = (0..rules.servers).all(|member| roles.steady_epoch(member, from, to).is_some());
    let is_undisturbed = rules.plan.is_undisturbed(NodeSet::MAX, from, to) && roles.shortages().during(from, to) == 0;
    (to <= now && is_steady && is_undisturbed).then_some(from)
}

/// Returns the number of sessions as a percentage of `ringkeeper.maxSessions`, for each state between the times `from`
/// and `to`. Each count includes `local_sessions`. The result is empty if there is no limit.
fn session_percents(local_sessions: usize, from: Micros, to: Micros, facts: Facts<'_>) -> Vec<u64> {
    let Some(limit) = facts.rules.service.sessions else {
        return Vec::new();
    };
    let percent = |entry: &Entry| {
        let sessions = entry.state.sessions().count() + local_sessions;
        sessions as u64 * 100 / limit
    };

    let history = facts.history;
    let before = history.between(0, Zxid::MAX).rfind(|entry| entry.proposal.at <= from);
    let first = before.unwrap_or(history.entry(0));
    let mut percents = vec![percent(first)];
    for entry in history.between(first.zxid(), Zxid::MAX) {
        if entry.proposal.at > to {
            break;
        }
        percents.push(percent(entry));
    }
    percents
}

/// Checks that there was room for the new session that a connection got at the time `at`.
fn check_session_limit(
    route: Route,
    at: Micros,
    served: &[Summary],
    sessions: &BTreeMap<Session, SessionRecord>,
    facts: Facts<'_>,
) -> Result<(), String> {
    let Some(from) = healthy_since(route, at, facts) else {
        return Ok(());
    };
    // Local sessions have no transaction, so the history does not count them. Count those that the same server
    // certainly had throughout this handshake. The server counts them once per tick, so it may miss the newest.
    let is_local = |other: &&Summary| {
        let is_open = other.served.start + facts.rules.timing.tick < from && at < other.served.end;
        is_open && other.route.server == route.server && !sessions[&other.session].lifetime.was_opened()
    };
    let local_sessions = served.iter().filter(is_local).count();

    let lowest_percent = session_percents(local_sessions, from, at, facts).into_iter().min();
    if lowest_percent.is_some_and(|percent| percent >= SESSION_PERCENT_MAX) {
        return Err(format!("session limit: c{} gets a session at {}", route.conn.0, ms(at)));
    }
    Ok(())
}

/// Checks that there was room for a connection when its session was granted.
fn check_connection_limits(summary: &Summary, served: &[Summary], facts: Facts<'_>) -> Result<(), String> {
    let Some(server) = summary.route.server else {
        return Ok(());
    };
    let granted_at = summary.served.start;
    for limit in ConnectionLimit::all_for(summary.route, facts.rules) {
        let is_open = |other: &&Summary| other.served.contains(&granted_at) && limit.counts(other.route);
        let open = served.iter().filter(is_open).count();
        if open as u64 > limit.max {
            return Err(format!(
                "connection limit: n{server} serves more than {} at {}",
                limit.max,
                ms(granted_at)
            ));
        }
    }
    Ok(())
}
