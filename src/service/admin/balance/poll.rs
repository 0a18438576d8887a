//! Finds out how many connections each member has, and whether it can take more.
//!
//! The members are asked twice with `srvr`, which ZooKeeper also answers. A member is in step with the leader if its
//! second response has every transaction that any member had in the first.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use client::survey::ServerStats;
use ids::Zxid;
use status::roles::Mode;
use tokio::time::sleep;

use super::messages::{Availability, MemberLoad};
use super::{Failure, own_id, own_status};
use crate::{AdminState, peers};

/// The time between the two queries. The leader also reports a member as lagging after this long.
const LAG_MAX: Duration = Duration::from_millis(500);
/// The delay per member by which the second rounds of queries are staggered. Members that poll at the same time would
/// otherwise see each other's `srvr` connections, and count them as clients.
const STAGGER: Duration = Duration::from_millis(20);

/// The response of each member by id, or `None` if its address is unknown.
type Responses = BTreeMap<u64, Option<io::Result<ServerStats>>>;

/// Returns the load of all members, this one included, ordered by id.
pub(super) async fn members(admin: &AdminState) -> Result<Vec<MemberLoad>, Failure> {
    let first = query_all(admin).await?;
    let members_before = first.range(..own_id(admin)).count() as u32;
    sleep(LAG_MAX + STAGGER * members_before).await;
    let second = query_all(admin).await?;

    let membership = admin.config.membership.as_ref();
    let leader_serves = membership.is_none_or(|membership| membership.leader_serves);
    Ok(loads(&first, &second, leader_serves))
}

async fn query_all(admin: &AdminState) -> Result<Responses, Failure> {
    let report = own_status(admin).await?;
    let members = peers::members(&admin.config, &report);
    let mut responses: Responses = members.into_keys().map(|sid| (sid.to_u64(), None)).collect();

    let addresses = peers::addresses(&crate::current_config(admin), &report);
    for (sid, mut response) in peers::srvr_of_each(addresses).await {
        if let Ok(stats) = &mut response {
            // Do not count our own connection.
            stats.connections = stats.connections.saturating_sub(1);
        }
        responses.insert(sid.to_u64(), Some(response));
    }

    // In `ServerStats`, an empty mode means that the member is not serving.
    let mode = match report.mode {
        Mode::Idle => "",
        mode => mode.name(),
    };
    let own = ServerStats {
        mode: mode.to_owned(),
        zxid: report.summary.zxid.to_u64(),
        connections: report.summary.connections as u64,
        refusal: admin.shared.shedding.is_draining().then(|| "draining".to_owned()),
        ..ServerStats::default()
    };
    responses.insert(own_id(admin), Some(Ok(own)));
    Ok(responses)
}

/// Derives each member's load from two rounds of responses.
///
/// `leader_serves` is this member's setting. The leader's is assumed to be the same.
fn loads(first: &Responses, second: &Responses, leader_serves: bool) -> Vec<MemberLoad> {
    let newest = newest_zxid(first);
    let mut loads = Vec::new();
    for (&id, response) in second {
        let (state, connections) = match response {
            None => (Availability::Unknown, 0),
            Some(Err(error)) => (availability_from_error(error), 0),
            Some(Ok(stats)) => (availability(stats, newest, leader_serves), stats.connections),
        };
        let connections = connections.try_into().unwrap_or(u32::MAX);
        loads.push(MemberLoad { id, state, connections });
    }
    loads
}

/// Returns the newest transaction of the members that have a leader, or 0.
fn newest_zxid(responses: &Responses) -> u64 {
    let mut newest = 0;
    for response in responses.values() {
        let Some(Ok(stats)) = response else { continue };
        // A new Java leader reports the start of its epoch, which is not a transaction.
        let is_transaction = Zxid::from_u64(stats.zxid).counter() > 0;
        if has_leader(stats) && is_transaction {
            newest = newest.max(stats.zxid);
        }
    }
    newest
}

fn availability_from_error(error: &io::Error) -> Availability {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => Availability::Down,
        io::ErrorKind::TimedOut | io::ErrorKind::HostUnreachable => Availability::Unresponsive,
        _ => Availability::QueryFailed,
    }
}

fn availability(stats: &ServerStats, newest: u64, leader_serves: bool) -> Availability {
    if !has_leader(stats) {
        Availability::Down
    } else if stats.is_draining() {
        Availability::Draining
    } else if stats.mode == "leader" && !leader_serves {
        Availability::LeadingOnly
    } else if stats.zxid < newest {
        Availability::Lagging
    } else {
        Availability::Accepting
    }
}

fn has_leader(stats: &ServerStats) -> bool {
    !matches!(&*stats.mode, "" | "read-only")
}

#[cfg(test)]
mod tests {
    use super::*;
    use Availability::{Accepting, Down, Draining, Lagging, LeadingOnly, Unknown, Unresponsive};

    fn responses(texts: &[&str]) -> Responses {
        (1..)
            .zip(texts)
            .map(|(id, text)| (id, Some(Ok(peers::parse_srvr(text)))))
            .collect()
    }

    fn states(first: &Responses, second: &Responses, leader_serves: bool) -> Vec<Availability> {
        loads(first, second, leader_serves)
            .iter()
            .map(|member| member.state)
            .collect()
    }

    #[test]
    fn a_member_lags_if_it_lacks_what_another_had_at_the_first_query() {
        let first = responses(&["Mode: leader\nZxid: 0x100000005"]);
        let second = responses(&[
            "Mode: leader\nZxid: 0x100000009",
            "Mode: follower\nZxid: 0x100000005",
            "Mode: observer\nZxid: 0x100000004",
        ]);
        assert_eq!(states(&first, &second, true), [Accepting, Accepting, Lagging]);

        let new_epoch = responses(&["Mode: leader\nZxid: 0x200000000", "Mode: follower\nZxid: 0x100000005"]);
        assert_eq!(states(&new_epoch, &new_epoch, true), [Accepting; 2]);
    }

    #[test]
    fn members_that_take_no_clients_are_told_apart() {
        let mut all = responses(&[
            "Mode: leader",
            "Mode: follower\nRefusing clients: draining",
            "Mode: read-only",
        ]);
        let failed = |kind: io::ErrorKind| Some(Err(kind.into()));
        all.extend([
            (4, failed(io::ErrorKind::ConnectionRefused)),
            (5, failed(io::ErrorKind::TimedOut)),
            (6, None),
        ]);

        assert_eq!(
            states(&all, &all, false),
            [LeadingOnly, Draining, Down, Down, Unresponsive, Unknown]
        );
    }
}
