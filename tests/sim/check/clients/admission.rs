//! Checks that a server turns a client away only for a reason, and admits no more than its limits allow.

use std::collections::BTreeMap;

use super::closures::{CLOSE_TIME, Summary};
use super::handshake::Attempt;
use super::{Route, SessionRecord};
use crate::check::history::Entry;
use crate::check::{Facts, ms};
use crate::model::wire::encode::Handshake;
use crate::model::{Session, Zxid};
use crate::network::{NodeId, NodeSet};
use crate::schedule::Micros;
use crate::stream::StreamId;

/// The share of `ringkeeper.maxSessions` from which a server opens no session for an address that has opened few.
const SESSION_PERCENT_MAX: u64 = 110;

/// The attempts to connect.
#[derive(Default)]
pub struct Admissions {
    /// Every connection, with the time at which its client ended or lost it.
    dialed: BTreeMap<StreamId, (Route, Option<Micros>)>,
    /// Those whose handshake got no answer, each with the time of its end.
    unanswered: Vec<(Route, Attempt, Micros)>,
    /// Those that got a new session, each with the time.
    opened: Vec<(Route, Micros)>,
}

impl Admissions {
    /// Records that a client starts to connect.
    pub fn on_dialed(&mut self, route: Route) {
        self.dialed.insert(route.conn, (route, None));
    }

    /// Records that a connection has ended for its client.
    pub fn on_ended(&mut self, conn: StreamId, now: Micros) {
        if let Some((_, ended_at)) = self.dialed.get_mut(&conn) {
            ended_at.get_or_insert(now);
        }
    }

    /// Records that the other side has closed a connection, instead of answering its handshake.
    pub fn on_unanswered(&mut self, route: Route, attempt: Attempt, now: Micros) {
        self.unanswered.push((route, attempt, now));
    }

    /// Records that a connection has got a new session.
    pub fn on_opened(&mut self, route: Route, now: Micros) {
        self.opened.push((route, now));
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
        for (route, attempt, at) in &self.unanswered {
            let handshake = &attempt.handshake;
            let may_be_ending = sessions
                .get(&handshake.session)
                .is_some_and(|it| it.lifetime.may_have_ended_at(*at, facts));
            if !may_be_ending
                && !self.may_turn_away(*route, handshake, *at, facts)
                && !is_contested(attempt, *at, facts)
            {
                let Route { conn, client, .. } = route;
                let at = ms(*at);
                return Err(format!(
                    "admission: a healthy server has turned c{} of n{client} away at {at}",
                    conn.0
                ));
            }
        }
        for (route, at) in &self.opened {
            let Some(from) = healthy_since(*route, *at, facts) else {
                continue;
            };
            let is_local = |other: &&Summary| {
                let is_open = other.served.0 < route.dialed_at && *at < other.served.1;
                is_open && other.route.server == route.server && !sessions[&other.session].lifetime.was_opened()
            };
            let local_sessions = served.iter().filter(is_local).count();
            if session_percents(local_sessions, from, *at, facts)
                .min()
                .is_some_and(|percent| percent >= SESSION_PERCENT_MAX)
            {
                return Err(format!(
                    "session limit: c{} gets a session at {}",
                    route.conn.0,
                    ms(*at)
                ));
            }
        }
        served
            .iter()
            .try_for_each(|summary| check_connections(summary, served, facts))
    }

    /// Returns whether a fault, an election, a limit or a lag allows a server to close a connection without a session.
    fn may_turn_away(&self, route: Route, handshake: &Handshake, at: Micros, facts: Facts<'_>) -> bool {
        let Facts { rules, history, .. } = facts;
        let Some(from) = healthy_since(route, at, facts).filter(|_| route.server.is_some()) else {
            return true;
        };
        let may_be_behind = history
            .get(handshake.seen)
            .is_none_or(|seen| seen.proposal.at > from || !history.is_committed(seen.zxid()));
        let may_have_too_many_sessions = (rules.service.sessions.is_some() && rules.service.has_local_sessions)
            || session_percents(0, from, at, facts).any(|percent| percent >= SESSION_PERCENT_MAX);
        may_be_behind
            || (handshake.session == 0 && may_have_too_many_sessions)
            || self.may_have_too_many_connections(route, from, at, facts)
    }

    fn may_have_too_many_connections(&self, route: Route, from: Micros, at: Micros, facts: Facts<'_>) -> bool {
        // A fault can hide the end of a connection from its server.
        let has_left =
            |ended_at: Micros| ended_at < from && facts.rules.plan.is_undisturbed(NodeSet::MAX, ended_at, ended_at);
        connection_limits(route.client, facts).any(|(limit, only)| {
            let may_be_open = |(other, ended_at): &&(Route, Option<Micros>)| {
                is_counted(*other, route, only) && other.dialed_at <= at && !ended_at.is_some_and(has_left)
            };
            self.dialed.values().filter(may_be_open).count() as u64 > limit
        })
    }
}

/// Returns whether two resumes of its session were in flight before the time `at`. The earlier one may then close the later connection.
fn is_contested(attempt: &Attempt, at: Micros, Facts { history, .. }: Facts<'_>) -> bool {
    let is_own_fence = |entry: &&Entry| entry.txn.is_fence && entry.txn.stamp.session == attempt.handshake.session;
    let later_fences = history.between(attempt.committed, Zxid::MAX).filter(is_own_fence);
    later_fences.filter(|entry| entry.proposal.at <= at).count() > 1
}

/// Returns a time shortly before an attempt, if the ensemble was healthy from then until shortly after its end `at`.
fn healthy_since(route: Route, at: Micros, Facts { now, rules, roles, .. }: Facts<'_>) -> Option<Micros> {
    let margin = CLOSE_TIME + 4 * rules.latency_max;
    let from = route.dialed_at.saturating_sub(margin);
    let to = at + margin;
    let is_steady = (0..rules.servers).all(|member| roles.steady_epoch(member, from, to).is_some());
    let is_undisturbed = rules.plan.is_undisturbed(NodeSet::MAX, from, to) && !rules.may_fill_disk;
    (to <= now && is_steady && is_undisturbed).then_some(from)
}

/// Returns the share of the limit on sessions that each state from `from` to `to` uses with this many local sessions.
/// Returns nothing without such a limit.
fn session_percents(
    local_sessions: usize,
    from: Micros,
    to: Micros,
    Facts { rules, history, .. }: Facts<'_>,
) -> impl Iterator<Item = u64> {
    rules.service.sessions.into_iter().flat_map(move |limit| {
        let before = history.between(0, Zxid::MAX).rfind(|entry| entry.proposal.at <= from);
        let first = before.unwrap_or(history.entry(0));
        let later = history
            .between(first.zxid(), Zxid::MAX)
            .take_while(move |entry| entry.proposal.at <= to);
        [first]
            .into_iter()
            .chain(later)
            .map(move |entry| (entry.state.sessions().count() + local_sessions) as u64 * 100 / limit)
    })
}

/// Returns the limits on the connections of `client`, each with the only client that it counts.
fn connection_limits(client: NodeId, facts: Facts<'_>) -> impl Iterator<Item = (u64, Option<NodeId>)> {
    let service = facts.rules.service;
    let of_client = service.connections_per_client.map(|limit| (limit, Some(client)));
    service
        .connections
        .map(|limit| (limit, None))
        .into_iter()
        .chain(of_client)
}

fn is_counted(other: Route, route: Route, only: Option<NodeId>) -> bool {
    other.server == route.server && only.is_none_or(|client| other.client == client)
}

fn check_connections(summary: &Summary, served: &[Summary], facts: Facts<'_>) -> Result<(), String> {
    let Some(server) = summary.route.server else {
        return Ok(());
    };
    let (granted_at, _) = summary.served;
    for (limit, only) in connection_limits(summary.route.client, facts) {
        let is_open = |other: &&Summary| {
            (other.served.0..other.served.1).contains(&granted_at) && is_counted(other.route, summary.route, only)
        };
        if served.iter().filter(is_open).count() as u64 > limit {
            return Err(format!(
                "connection limit: n{server} serves more than {limit} at {}",
                ms(granted_at)
            ));
        }
    }
    Ok(())
}
