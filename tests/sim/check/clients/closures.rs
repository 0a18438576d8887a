//! Checks that a server closes a connection only for a reason, and accepts no more than its limits allow.
//!
//! A follower also keeps its connections through an election, except in the cases that `docs/reference/ensembles.md` lists. Whether
//! one applies is known only after the election.

use std::collections::BTreeMap;

use super::{Route, SessionRecord};
use crate::check::roles::Role;
use crate::check::{Facts, ms};
use crate::model::Session;
use crate::model::wire::encode::Handshake;
use crate::network::{NodeId, NodeSet};
use crate::schedule::{MILLI, Micros};

/// The most time between a member's change of role and the closes that it causes, apart from the network's latency.
const CLOSE_TIME: Micros = 200 * MILLI;

/// A connection that has ended.
#[derive(Clone, Copy, Debug)]
pub struct Summary {
    /// Its ends.
    pub route: Route,
    /// Its session.
    pub session: Session,
    /// The first and the last time at which the server certainly had it.
    pub served: (Micros, Micros),
    /// When the client lost it, unless the client had caused that.
    pub lost_at: Option<Micros>,
    /// When the oldest request without a reply was sent.
    pub waiting_since: Option<Micros>,
}

/// The connections that have ended.
#[derive(Default)]
pub struct Closures {
    served: Vec<Summary>,
    /// Those whose handshake got no answer, each with the time of its end.
    unanswered: Vec<(Route, Handshake, Micros)>,
}

impl Closures {
    /// Adds a connection.
    pub fn add(&mut self, summary: Summary) {
        self.served.push(summary);
    }

    /// Adds a connection that the other side has closed at the time `at`, instead of answering its handshake.
    pub fn add_unanswered(&mut self, route: Route, handshake: Handshake, at: Micros) {
        self.unanswered.push((route, handshake, at));
    }

    /// Checks all connections.
    ///
    /// # Errors
    /// If one was closed without a reason, or exceeded a limit.
    pub fn check(&self, sessions: &BTreeMap<Session, SessionRecord>, facts: Facts<'_>) -> Result<(), String> {
        for (route, handshake, at) in &self.unanswered {
            let may_be_ending =
                sessions.get(&handshake.session).is_some_and(|it| it.lifetime.may_have_ended_at(*at, facts));
            if !may_be_ending && !may_turn_away(*route, handshake, *at, facts) {
                let Route { conn, client, .. } = route;
                return Err(format!(
                    "admission: a healthy server has turned c{} of n{client} away at {}",
                    conn.0,
                    ms(*at)
                ));
            }
        }
        for summary in &self.served {
            self.check_limits(summary, facts)?;
            let Some(at) = summary.lost_at else { continue };
            let lifetime = &sessions[&summary.session].lifetime;
            let Route { conn, client, server, .. } = summary.route;
            let (check, is_excused) = match server {
                Some(member) => ("kept connections", summary.is_excused(member, at, lifetime.timeout(), facts)),
                None => ("seamless", !facts.rules.is_seamless),
            };
            if !is_excused && !lifetime.may_have_ended_at(at, facts) {
                return Err(format!("{check}: n{client} has lost c{} at {} without a reason", conn.0, ms(at)));
            }
        }
        Ok(())
    }

    fn check_limits(&self, summary: &Summary, facts: Facts<'_>) -> Result<(), String> {
        let (Route { client, server: Some(server), .. }, (granted_at, _)) = (summary.route, summary.served) else {
            return Ok(());
        };
        let service = facts.rules.service;
        for (limit, only) in [(service.connections, None), (service.connections_per_client, Some(client))] {
            let Some(limit) = limit else { continue };
            let is_counted = |other: &&Summary| {
                let is_open = (other.served.0..other.served.1).contains(&granted_at);
                is_open && other.route.server == Some(server) && only.is_none_or(|client| other.route.client == client)
            };
            if self.served.iter().filter(is_counted).count() as u64 > limit {
                return Err(format!("connection limit: n{server} serves more than {limit} at {}", ms(granted_at)));
            }
        }
        Ok(())
    }
}

/// Returns whether a fault, an election, a limit or a lag allows a server to close a connection without a session.
fn may_turn_away(route: Route, handshake: &Handshake, at: Micros, facts: Facts<'_>) -> bool {
    let Facts { now, rules, history, roles } = facts;
    let margin = CLOSE_TIME + 4 * rules.latency_max;
    let (from, to) = (route.dialed_at.saturating_sub(margin), at + margin);
    let is_steady = (0..rules.servers).all(|member| roles.steady_epoch(member, from, to).is_some());
    let is_healthy =
        to <= now && is_steady && rules.plan.is_undisturbed(NodeSet::MAX, from, to) && !rules.may_fill_disk;
    let service = rules.service;
    let is_limited = service.connections.or(service.connections_per_client).is_some();
    let may_have_too_many_sessions = handshake.session == 0 && service.sessions.is_some();
    let may_be_behind =
        history.get(handshake.seen).is_none_or(|seen| seen.proposal.at > from || !history.is_committed(seen.zxid()));
    route.server.is_none() || !is_healthy || is_limited || may_have_too_many_sessions || may_be_behind
}

impl Summary {
    /// Returns whether a fault or an election allows `member` to close the connection at the time `at`.
    fn is_excused(
        &self,
        member: NodeId,
        at: Micros,
        timeout: Micros,
        Facts { now, rules, roles, .. }: Facts<'_>,
    ) -> bool {
        let margin = CLOSE_TIME + 2 * rules.latency_max;
        let (from, to) = (at.saturating_sub(margin), at + margin);
        if to > now || !rules.plan.is_undisturbed(1 << member | 1 << self.route.client, self.route.dialed_at, to) {
            return true;
        }
        if roles.steady_epoch(member, from, to).is_some() {
            return false;
        }
        // The member's roles from the last one in which it served before the loss, to the first one after it.
        let changes = roles.of(member);
        let serves = |(_, role): &(Micros, Role)| role.epoch().is_some();
        let first = changes.iter().rposition(|change| serves(change) && change.0 <= from);
        let last = changes.iter().rposition(|change| change.0 <= to);
        let around = first.zip(last).and_then(|(first, last)| {
            let end = last + changes[last..].iter().position(serves)?;
            Some(&changes[first..=end])
        });
        let Some(&[(_, before), (idle_at, Role::Idle), (resumed_at, after)]) = around else { return true };
        let (Role::Serving { epoch, leads: false }, Some(next)) = (before, after.epoch()) else { return true };
        let waited = resumed_at + margin - self.waiting_since.unwrap_or(idle_at).min(idle_at);
        let is_direct = next == epoch + 1 && roles.leader_of(next) != roles.leader_of(epoch);
        !is_direct || rules.is_dynamic || waited > timeout / 4
    }
}
