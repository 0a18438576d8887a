//! Checks that a server neither ignores a handshake or a request, nor keeps a connection that it must close.
//!
//! A client eventually gives up such a connection and reconnects, so no other check would notice the problem. These
//! checks apply only to connections that bypass the proxies, and on which no fault can hide a close from the client.

use std::collections::BTreeMap;

use super::Route;
use super::closures::CLOSE_TIME;
use super::handshake::timeout_max;
use crate::check::{Facts, ms};
use crate::faults::Fault;
use crate::model::Session;
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::stream::StreamId;

/// The longest time for which a healthy ensemble may let a handshake wait, apart from the network's latency.
const HANDSHAKE_WAIT_MAX: Micros = 700 * MILLI;
/// The longest time for which a member may execute later writes before an earlier one, apart from the network's
/// latency.
const OVERTAKING_MAX: Micros = 200 * MILLI;
/// The time in which a healthy ensemble closes the previous connection of a session, apart from the network's latency.
const EVICTION_TIME: Micros = SECOND;
/// A member without a leader keeps a connection for at most this percentage of its session's timeout.
const LEADERLESS_PERCENT_MAX: Micros = 60;

/// The connections that a client has left for another one, without closing them.
#[derive(Default)]
pub struct Abandoned {
    connections: BTreeMap<StreamId, AbandonedConnection>,
}

struct AbandonedConnection {
    route: Route,
    session: Session,
    /// When the client got the session on another connection.
    replaced_at: Option<Micros>,
}

impl Abandoned {
    /// Records that a client starts to resume the session of this connection.
    pub fn add(&mut self, route: Route, session: Session) {
        let connection = AbandonedConnection {
            route,
            session,
            replaced_at: None,
        };
        self.connections.insert(route.conn, connection);
    }

    /// Records that a session is granted on a new connection.
    pub fn on_granted(&mut self, session: Session, now: Micros) {
        for connection in self.connections.values_mut() {
            if connection.session == session {
                connection.replaced_at.get_or_insert(now);
            }
        }
    }

    /// Records that a connection has ended for its client.
    pub fn on_ended(&mut self, conn: StreamId) {
        self.connections.remove(&conn);
    }

    /// Forgets the connections of a client that has crashed.
    pub fn on_crash(&mut self, client: NodeId) {
        self.connections
            .retain(|_, connection| connection.route.client != client);
    }

    /// Checks that servers close a session's earlier connections soon after the session has moved to a new connection.
    ///
    /// # Errors
    /// If an earlier one is still open.
    pub fn check(&self, facts: Facts<'_>) -> Result<(), String> {
        for AbandonedConnection { route, replaced_at, .. } in self.connections.values() {
            let Some(replaced_at) = *replaced_at else { continue };
            if is_late_while_healthy(*route, replaced_at, EVICTION_TIME, facts) {
                let conn = route.conn.0;
                return Err(format!(
                    "eviction: c{conn} is open, although its session moved at {}",
                    ms(replaced_at)
                ));
            }
        }
        Ok(())
    }
}

/// Checks a connection on which the client has sent nothing.
///
/// # Errors
/// If the server should have closed it.
pub fn check_silent(route: Route, facts: Facts<'_>) -> Result<(), String> {
    // A server looks for silent connections only once per handshake timeout. A connection that is not quite due at one
    // scan stays until the next, so the close may take two timeouts.
    let wait_max = 2 * facts.rules.timing.handshake_timeout + CLOSE_TIME;
    if is_late_while_healthy(route, route.dialed_at, wait_max, facts) {
        return Err(format!(
            "eviction: c{} has had no handshake since {}",
            route.conn.0,
            ms(route.dialed_at)
        ));
    }
    Ok(())
}

/// Checks a connection whose handshake has no answer yet.
///
/// # Errors
/// If the server should have answered it, or closed the connection.
pub fn check_handshake(route: Route, sent_at: Micros, facts: Facts<'_>) -> Result<(), String> {
    // A member does not read a handshake while other clients wait for its next leader, whatever their timeouts are.
    check_leaderless(route, timeout_max(facts), facts)?;
    if is_late_while_healthy(route, sent_at, HANDSHAKE_WAIT_MAX, facts) {
        return Err(format!(
            "progress: the handshake on c{} has waited since {}",
            route.conn.0,
            ms(sent_at)
        ));
    }
    Ok(())
}

/// Checks a connection that has waited for the reply to a write, a sync or a handshake since the time `since`. It was
/// certainly open at the time `open_at`.
///
/// The connection's member has executed another client's write, which was sent at the time `overtaken_at`. The member
/// can therefore commit, whatever faults the other nodes have.
///
/// # Errors
/// If the member seems to have lost the request.
pub fn check_overtaken(
    route: Route,
    open_at: Micros,
    since: Micros,
    overtaken_at: Micros,
    facts: Facts<'_>,
) -> Result<(), String> {
    let Facts { now, rules, roles, .. } = facts;
    let Some(member) = route.server else {
        return Ok(());
    };
    if roles.shortages().during(since, now) != 0 || rules.is_overloaded {
        return Ok(());
    }

    let waiting_in_term_since = since.max(roles.last_change_of(member));
    let is_late = overtaken_at > waiting_in_term_since + OVERTAKING_MAX + rules.round_trips(3);
    let is_slow_disk = |fault: &Fault| matches!(fault, Fault::SlowDisk { .. });
    let plan = &rules.plan;
    if is_late && plan.is_undisturbed_but(is_slow_disk, route.nodes(), open_at, now) {
        return Err(format!(
            "progress: n{member} executes later writes, but c{} has waited since {}",
            route.conn.0,
            ms(since)
        ));
    }
    Ok(())
}

/// Returns the time that slow links can add to a round trip between the connection's member and its leader, since the
/// connection was dialed.
pub fn slow_link_delay(route: Route, facts: Facts<'_>) -> Micros {
    let mut delay = 0;
    for planned in &facts.rules.plan.faults {
        if let Fault::SlowLink { from, to, extra_us } = planned.fault {
            let is_own = route.server == Some(from) || route.server == Some(to);
            let is_in_effect = planned.begin <= facts.now && route.dialed_at < planned.end + extra_us;
            if is_own && is_in_effect {
                delay += extra_us;
            }
        }
    }
    delay
}

/// Checks that a member without a leader closes a connection early enough for the client to find another member before
/// the session expires.
///
/// # Errors
/// If it keeps the connection of a session with this `timeout` for too long.
pub fn check_leaderless(route: Route, timeout: Micros, facts: Facts<'_>) -> Result<(), String> {
    let Facts { now, rules, roles, .. } = facts;
    let Some(member) = route.server else {
        return Ok(());
    };
    let Some(idle_since) = roles.idle_since(member) else {
        return Ok(());
    };
    if !is_direct_and_undisturbed(route, facts) {
        return Ok(());
    }

    // The member's clock can be slow by a tenth. Allowing an eighth more time covers that.
    let keep_time = timeout * LEADERLESS_PERCENT_MAX / 100;
    let keep_time_on_slow_clock = keep_time + keep_time / 8;
    let wait_max = keep_time_on_slow_clock + CLOSE_TIME + rules.round_trips(2);
    if now > idle_since.max(route.dialed_at) + wait_max {
        let conn = route.conn.0;
        return Err(format!(
            "eviction: n{member} keeps c{conn}, but has had no leader since {}",
            ms(idle_since)
        ));
    }
    Ok(())
}

/// Returns whether a connection bypasses the proxies, and no fault has affected it since it was dialed.
pub fn is_direct_and_undisturbed(route: Route, facts: Facts<'_>) -> bool {
    let Facts { now, rules, .. } = facts;
    route.server.is_some() && rules.plan.is_undisturbed(route.nodes(), route.dialed_at, now)
}

/// Returns whether an undisturbed direct connection has waited for more than `wait_max` plus three round trips. The
/// wait is measured from the time `since`, or from when the ensemble became healthy if that was later.
fn is_late_while_healthy(route: Route, since: Micros, wait_max: Micros, facts: Facts<'_>) -> bool {
    let Some(healthy_since) = facts.healthy_since() else {
        return false;
    };
    let deadline = since.max(healthy_since) + wait_max + facts.rules.round_trips(3);
    facts.now > deadline && is_direct_and_undisturbed(route, facts)
}
