//! The decisions of draining and rebalancing, as pure functions of the members' load.
//!
//! Invariant: rebalancing closes nothing while a client could end up at a member that lags or hangs. A server cannot
//! tell a client where to go, so one such member is enough to stop it.

use super::messages::{Availability, MemberLoad};

/// Members count as even if they differ by at most this share of the emptiest one's connections, in percent.
const TOLERANCE_PERCENT: u32 = 10;
/// The least tolerance, in connections. Monitoring, and the members' own queries, cause such differences.
const TOLERANCE_MIN: u32 = 4;

/// How the connections are spread over the members that accept clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Spread {
    /// The members are within the tolerance of each other.
    Even,
    /// Some members have too many connections.
    Uneven,
    /// No client may be disconnected, because of this member.
    Blocked(MemberLoad),
}

/// Returns how the connections are spread.
pub fn spread(members: &[MemberLoad]) -> Spread {
    use Availability::{Lagging, QueryFailed, Unknown, Unresponsive};
    let blocks = |member: &&MemberLoad| matches!(member.state, Lagging | Unresponsive | QueryFailed | Unknown);
    if let Some(member) = members.iter().find(blocks) {
        return Spread::Blocked(*member);
    }

    let counts = || accepting(members).map(|member| member.connections);
    let (Some(fewest), Some(most)) = (counts().min(), counts().max()) else {
        // No member accepts clients.
        return members.first().map_or(Spread::Even, |member| Spread::Blocked(*member));
    };
    if most - fewest > tolerance(fewest) {
        Spread::Uneven
    } else {
        Spread::Even
    }
}

/// Returns how many connections member `id` should close. This is the number above the mean if the member exceeds the
/// emptiest one by more than the tolerance and no member blocks rebalancing. Otherwise it is 0.
pub fn excess(members: &[MemberLoad], id: u64) -> usize {
    let Some(own) = accepting(members).find(|member| member.id == id) else {
        return 0;
    };
    let counts = accepting(members).map(|member| member.connections);
    let fewest = counts.min().unwrap_or(own.connections);
    let is_overloaded = own.connections - fewest > tolerance(fewest);
    if spread(members) != Spread::Uneven || !is_overloaded {
        return 0;
    }

    let mean = total(members) / accepting(members).count();
    (own.connections as usize).saturating_sub(mean)
}

/// Returns the connections of all members that accept clients.
pub(super) fn total(members: &[MemberLoad]) -> usize {
    accepting(members).map(|member| member.connections as usize).sum()
}

/// Returns whether another member still accepts clients after member `id` is drained.
///
/// `successor_refuses` is set if member `id` leads with `leaderServes=no`. The member that takes over then stops
/// accepting clients too, so two other members are needed.
pub(super) fn has_destination(members: &[MemberLoad], id: u64, successor_refuses: bool) -> bool {
    let others = accepting(members).filter(|member| member.id != id).count();
    let needed = if successor_refuses { 2 } else { 1 };
    others >= needed
}

/// Returns whether the clients of the draining member `id` have nowhere to go, because no member can be accepting
/// clients. A member is in the state `Draining` only while it has a leader, which is also when sessions can expire.
pub(super) fn is_stranded(members: &[MemberLoad], id: u64) -> bool {
    use Availability::{Accepting, Draining, Lagging, QueryFailed, Unknown};
    let is_draining = members.iter().any(|member| member.id == id && member.state == Draining);
    let may_accept = |member: &MemberLoad| matches!(member.state, Accepting | Lagging | QueryFailed | Unknown);
    is_draining && !members.iter().any(may_accept)
}

/// Returns the members that accept clients and are in step with the leader.
pub(super) fn accepting(members: &[MemberLoad]) -> impl Iterator<Item = &MemberLoad> {
    members.iter().filter(|member| member.state == Availability::Accepting)
}

/// Returns by how many connections a member may exceed one that has `fewest`, and still count as even.
pub(super) fn tolerance(fewest: u32) -> u32 {
    (fewest.saturating_mul(TOLERANCE_PERCENT) / 100).max(TOLERANCE_MIN)
}

#[cfg(test)]
mod tests {
    use super::*;
    use Availability::{Accepting, Down, Draining, Lagging, LeadingOnly, Unknown, Unresponsive};

    /// Builds members with ids from 1, each from its state and its number of connections.
    fn members(loads: &[(Availability, u32)]) -> Vec<MemberLoad> {
        (1..)
            .zip(loads)
            .map(|(id, &(state, connections))| MemberLoad { id, state, connections })
            .collect()
    }

    /// Returns how many connections each of three members should close.
    fn excesses(loads: [(Availability, u32); 3]) -> [usize; 3] {
        [1, 2, 3].map(|id| excess(&members(&loads), id))
    }

    #[test]
    fn members_shed_down_to_the_mean_only_beyond_the_tolerance() {
        let excess_of = |counts: [u32; 3]| excesses(counts.map(|count| (Accepting, count)));
        assert_eq!(excess_of([150, 150, 0]), [50, 50, 0]);
        assert_eq!(excess_of([111, 108, 100]), [5, 0, 0]);

        for within_tolerance in [[110, 110, 100], [4, 0, 0], [0, 0, 0]] {
            assert_eq!(excess_of(within_tolerance), [0; 3]);
        }
    }

    #[test]
    fn members_that_take_no_clients_are_left_out_of_the_mean() {
        for state in [Down, Draining, LeadingOnly] {
            assert_eq!(excesses([(Accepting, 100), (Accepting, 100), (state, 0)]), [0; 3]);
            assert_eq!(excesses([(Accepting, 100), (Accepting, 0), (state, 900)]), [50, 0, 0]);
        }

        let none_accepts = members(&[(Down, 0), (Draining, 0)]);
        assert!(matches!(spread(&none_accepts), Spread::Blocked(_)));
    }

    #[test]
    fn one_member_that_lags_or_hangs_stops_all_shedding() {
        for state in [Lagging, Unresponsive, Unknown] {
            assert_eq!(excesses([(Accepting, 100), (Accepting, 0), (state, 0)]), [0; 3]);
        }
    }

    #[test]
    fn clients_that_choose_any_other_member_end_up_even() {
        for size in 2..=9 {
            let mut loads = members(&vec![(Accepting, 1000); size]);
            loads[0].connections = 0;
            let mut offsets = (1..size).cycle();

            for _round in 0..100 {
                let shed: Vec<usize> = loads.iter().map(|member| excess(&loads, member.id)).collect();
                for (from, count) in shed.into_iter().enumerate() {
                    for _client in 0..count {
                        let to = (from + offsets.next().unwrap()) % size;
                        loads[from].connections -= 1;
                        loads[to].connections += 1;
                    }
                }
            }

            assert_eq!(spread(&loads), Spread::Even, "{loads:?}");
        }
    }

    #[test]
    fn a_drain_needs_a_member_that_keeps_accepting_clients() {
        let leaves_follower = |members: &[MemberLoad]| has_destination(members, 1, false);
        let leaves_refusing_leader = |members: &[MemberLoad]| has_destination(members, 1, true);

        let one_other = members(&[(Accepting, 5), (Draining, 0), (Accepting, 0)]);
        assert!(leaves_follower(&one_other));
        assert!(!leaves_refusing_leader(&one_other));

        let no_other = members(&[(Accepting, 5), (Draining, 0), (LeadingOnly, 0)]);
        assert!(!leaves_follower(&no_other));
    }

    #[test]
    fn a_drain_is_stranded_only_if_no_member_may_accept_clients() {
        let stranded = |own, third| is_stranded(&members(&[(own, 0), (Draining, 0), (third, 0)]), 1);
        assert!(stranded(Draining, Down));
        assert!(stranded(Draining, Unresponsive));
        assert!(!stranded(Draining, Lagging));
        assert!(!stranded(Draining, Availability::QueryFailed));
        assert!(!stranded(Down, Down), "without a leader, no session expires");
    }
}
