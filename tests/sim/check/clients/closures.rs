//! Checks that a server closes a connection only for a reason.
//!
//! An election is not always such a reason: a member keeps its connections through an election, except in the cases
//! that `docs/reference/ensembles.md` lists. Whether one of those cases applies is known only after the election, so
//! these checks run at the end.

use std::collections::BTreeMap;
use std::ops::Range;

use super::rivals::{Rival, Takeovers};
use super::{Route, SessionRecord};
use crate::check::history::Entry;
use crate::check::roles::Role;
use crate::check::{Facts, ms};
use crate::model::{Session, Zxid};
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros};

/// The most time between a member's change of role and the closes that it causes, apart from the network's latency.
pub const CLOSE_TIME: Micros = 200 * MILLI;
/// A member without a leader keeps a connection for at least this percentage of its session's timeout.
const LEADERLESS_PERCENT_MIN: Micros = 25;

/// A connection that has ended.
#[derive(Clone, Debug)]
pub struct Summary {
    /// Its ends.
    pub route: Route,
    /// Its session.
    pub session: Session,
    /// The period in which the server certainly had the connection open.
    pub served: Range<Micros>,
    /// When the server or the network ended the connection. It is `None` if the client ended the connection, or if the
    /// close was expected and needs no other reason.
    pub lost_at: Option<Micros>,
    /// When the oldest request without a reply was sent.
    pub waiting_since: Option<Micros>,
    /// The handshakes that may still take the session away from this connection.
    pub rivals: Vec<Rival>,
}

/// Checks the connections that have ended.
///
/// # Errors
/// If one was closed without a reason.
pub fn check(served: &[Summary], sessions: &BTreeMap<Session, SessionRecord>, facts: Facts<'_>) -> Result<(), String> {
    let mut takeovers = Takeovers::default();
    for summary in served {
        let Some(at) = summary.lost_at else { continue };
        let lifetime = &sessions[&summary.session].lifetime;
        let Route {
            conn, client, server, ..
        } = summary.route;
        let is_excused = match server {
            Some(member) => summary.is_excused(member, at, lifetime.shortest_timeout(), facts),
            None => !facts.rules.is_seamless,
        };
        let has_reason =
            is_excused || lifetime.may_have_ended_at(at, facts) || summary.may_be_hit_by_late_write(at, facts);

        if facts.rules.keeps_all_connections || (!has_reason && !takeovers.assign(summary, at, facts)) {
            let check = if server.is_some() {
                "kept connections"
            } else {
                "seamless"
            };
            return Err(format!(
                "{check}: n{client} has lost c{} at {} without a reason",
                conn.0,
                ms(at)
            ));
        }
    }
    Ok(())
}

impl Summary {
    /// Returns whether the leader refused a write from an earlier connection of the session, while this connection was
    /// open and had a request without a reply. The member cannot distinguish that refusal from the reply to a waiting
    /// request with the same xid, so the member may close the connection.
    fn may_be_hit_by_late_write(&self, at: Micros, facts: Facts<'_>) -> bool {
        let history = facts.history;
        let is_late_write = |entry: &Entry| entry.txn.is_late_write && entry.txn.stamp.session == self.session;
        let is_meanwhile = |entry: &&Entry| (self.route.dialed_at..=at).contains(&entry.proposal.at);
        self.waiting_since.is_some() && history.between(0, Zxid::MAX).filter(is_meanwhile).any(is_late_write)
    }

    /// Returns whether a fault or an election allows `member` to close the connection at the time `at`.
    fn is_excused(&self, member: NodeId, at: Micros, timeout: Micros, facts: Facts<'_>) -> bool {
        let Facts { now, rules, roles, .. } = facts;
        let margin = CLOSE_TIME + rules.round_trips(1);
        let from = at.saturating_sub(margin);
        let to = at + margin;
        if to > now || !rules.plan.is_undisturbed(self.route.nodes(), self.route.dialed_at, to) {
            return true;
        }
        if roles.steady_epoch(member, from, to).is_some() {
            return false;
        }

        self.may_close_in_election(member, from..to, margin, timeout, facts)
    }

    /// Returns whether the changes of role during `period` allow `member` to close the connection. Only a member that
    /// goes through a single, short election has to keep its connections.
    fn may_close_in_election(
        &self,
        member: NodeId,
        period: Range<Micros>,
        margin: Micros,
        timeout: Micros,
        facts: Facts<'_>,
    ) -> bool {
        let Facts { rules, roles, .. } = facts;
        // The connection must survive only if the member was serving, then idle, and then served again. Any other
        // sequence of roles allows the close.
        let around = roles_around(roles.of(member), period.start, period.end);
        let Some(&[(serving_at, before), (idle_at, Role::Idle), (resumed_at, after)]) = around else {
            return true;
        };
        let (Some(epoch), Some(next_epoch)) = (before.epoch(), after.epoch()) else {
            return true;
        };

        let waited = resumed_at + margin - idle_at;
        let is_direct_succession = next_epoch == epoch + 1;
        // A member repeats a request to the same leader only once.
        let may_have_repeated = self.waiting_since.is_some_and(|sent_at| sent_at <= serving_at);
        let must_continue = (next_epoch == epoch && !may_have_repeated) || is_direct_succession;
        !must_continue || rules.is_dynamic || waited > timeout * LEADERLESS_PERCENT_MIN / 100
    }
}

/// Returns the part of a member's role `changes` that surrounds the period from `from` to `to`. The part begins with
/// the last serving role that started by `from`, and ends with the first serving role that is held at or after `to`.
/// Returns `None` if either role does not exist.
fn roles_around(changes: &[(Micros, Role)], from: Micros, to: Micros) -> Option<&[(Micros, Role)]> {
    let serves = |role: &Role| role.epoch().is_some();
    let first = changes
        .iter()
        .rposition(|(since, role)| serves(role) && *since <= from)?;
    let at_end = changes.iter().rposition(|(since, _)| *since <= to)?;
    let until_serving = changes[at_end..].iter().position(|(_, role)| serves(role))?;
    Some(&changes[first..=at_end + until_serving])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::clients::expiry::Contact;
    use crate::check::history::History;
    use crate::check::roles::Roles;
    use crate::check::rules::Rules;
    use crate::faults::{Fault, FaultPlan, PlannedFault};
    use crate::schedule::SECOND;
    use crate::stream::StreamId;

    const SERVERS: usize = 3;
    const SESSION: Session = 1;
    /// The member whose pause delays the handshakes.
    const PAUSED: NodeId = 0;
    const OTHER: NodeId = 1;
    const LEADER: NodeId = 2;
    const LONG_AFTER_PAUSE: Micros = 5 * SECOND;

    /// Returns an open session that is far from its timeout.
    fn session() -> SessionRecord {
        let mut record = SessionRecord::default();
        record.lifetime.on_requested(100 * SECOND);
        record.lifetime.on_contact(Contact {
            sent_at: 0,
            answered_at: 0,
            server: Some(OTHER),
            has_reached_leader: true,
        });
        record
    }

    fn closed_by(member: NodeId, closed_at: Micros, rivals: &[Rival]) -> Summary {
        Summary {
            route: Route {
                conn: StreamId(0),
                client: SERVERS,
                server: Some(member),
                dialed_at: LONG_AFTER_PAUSE,
            },
            session: SESSION,
            served: LONG_AFTER_PAUSE..closed_at,
            lost_at: Some(closed_at),
            waiting_since: None,
            rivals: rivals.to_vec(),
        }
    }

    /// Returns whether this many delayed handshakes explain that each of `members` in turn has closed a connection.
    fn explains(handshakes: Micros, members: &[NodeId]) -> bool {
        explains_under(LEADER, MILLI, handshakes, members)
    }

    /// Like [`explains`], with this leader, and this time between two closed connections.
    fn explains_under(leader: NodeId, interval: Micros, handshakes: Micros, members: &[NodeId]) -> bool {
        let pause = PlannedFault::new(0, SECOND, Fault::Pause { node: PAUSED });
        let rules = Rules {
            servers: SERVERS,
            plan: FaultPlan::new(vec![pause], SECOND),
            ..Rules::default()
        };
        let mut roles = Roles::new(SERVERS);
        for member in 0..SERVERS {
            let leads = member == leader;
            roles.set(0, member, Role::Serving { epoch: 1, leads }).unwrap();
        }

        let rival = |sent_at| Rival {
            member: PAUSED,
            sent_at,
        };
        let rivals: Vec<Rival> = (0..handshakes).map(rival).collect();
        let close = |(number, member): (Micros, &NodeId)| {
            closed_by(*member, LONG_AFTER_PAUSE + SECOND + number * interval, &rivals)
        };
        let served: Vec<Summary> = (0..).zip(members).map(close).collect();
        let sessions = BTreeMap::from([(SESSION, session())]);
        let history = History::default();
        let facts = Facts::new(2 * LONG_AFTER_PAUSE, &rules, &history, &roles);
        check(&served, &sessions, facts).is_ok()
    }

    #[test]
    fn a_delayed_handshake_explains_one_closed_connection() {
        assert!(!explains(0, &[OTHER]));
        assert!(explains(1, &[OTHER]));
        assert!(!explains(1, &[OTHER, OTHER]));
        assert!(!explains(1, &[PAUSED, PAUSED]));
        assert!(explains(2, &[OTHER, OTHER]));
    }

    #[test]
    fn a_handshake_reaches_its_own_member_before_the_leader() {
        assert!(explains(1, &[PAUSED, OTHER]));
        assert!(!explains(1, &[OTHER, PAUSED]));
    }

    #[test]
    fn a_handshake_closes_a_second_connection_only_on_its_way_from_a_learner_to_the_leader() {
        assert!(!explains_under(LEADER, SECOND, 1, &[PAUSED, OTHER]));
        assert!(!explains_under(PAUSED, MILLI, 1, &[PAUSED, OTHER]));
        assert!(explains_under(PAUSED, SECOND, 2, &[PAUSED, OTHER]));
    }
}
