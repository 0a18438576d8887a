//! How many of the proxy's clients the members accept, given that `maxClientCnxns` applies to the proxy's address.
//!
//! Members cannot exempt a proxy from that limit, because any client can pose as one. Other processes at the proxy's
//! address are not known here.

use super::{Member, Pool};
use crate::core::Status;

/// The number of clients that the members accept from a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    /// The total capacity of the members that serve now. `None` if no member serves, or if one of them has no limit.
    pub current: Option<usize>,
    /// The total capacity that remains if the member with the most room fails. If there is only one member, this is
    /// that member's capacity.
    pub after_failure: usize,
}

impl Pool {
    /// Returns the capacity for a proxy with `threads` pools, or `None` if no limit is known that would apply after a
    /// member's failure. `sends_header` is set if the proxy uses the members' PROXY protocol ports.
    pub(crate) fn capacity(&self, threads: usize, sends_header: bool) -> Option<Capacity> {
        let is_own = |member: &&Member| member.ensemble.is_some() && !member.is_foreign;
        let mut rooms = Vec::new();
        let mut serving_rooms = Vec::new();
        for member in self.listed().filter(is_own) {
            let room = member.room(threads, sends_header);
            rooms.push(room);
            if member.check.status != Status::Refusing && !member.has_failed {
                serving_rooms.push(room);
            }
        }

        // The worst failure is that of the member with the most room.
        rooms.sort_by_key(|room| room.unwrap_or(usize::MAX));
        if rooms.len() > 1 {
            rooms.pop();
        }
        Some(Capacity {
            current: total(&serving_rooms),
            after_failure: total(&rooms)?,
        })
    }
}

impl Member {
    /// Returns how many of the proxy's clients the member accepts, or `None` if it has no known limit for them.
    fn room(&self, threads: usize, sends_header: bool) -> Option<usize> {
        if sends_header && self.proxy_protocol_port.is_some() {
            return None;
        }
        let limit = usize::try_from(self.limit?.connections_per_address).ok()?;
        // A limit of 0 means no limit. Otherwise, each of the proxy's threads uses one connection for its health check.
        (limit > 0).then(|| limit.saturating_sub(threads))
    }
}

/// Adds up the room of some members. Returns `None` if there are none, or one has no limit.
fn total(rooms: &[Option<usize>]) -> Option<usize> {
    if rooms.is_empty() {
        return None;
    }
    rooms.iter().copied().sum()
}

#[cfg(test)]
mod tests {
    use ids::Millis;
    use proto::record::{ProxyEnsemble, ProxyLimit};

    use super::*;
    use crate::core::Settings;

    const SENDS_HEADER: bool = true;

    fn pool(limits: &[i32], proxy_protocol_port: Option<u16>) -> Pool {
        let member = |&connections_per_address| Member {
            limit: Some(ProxyLimit {
                connections_per_address,
            }),
            ensemble: Some(ProxyEnsemble::UNKNOWN),
            proxy_protocol_port,
            ..Member::new("a:1", 1, Millis::new(0))
        };
        Pool {
            members: limits.iter().map(member).collect(),
            ..Pool::new(Settings::default(), 1)
        }
    }

    #[test]
    fn the_member_that_accepts_the_most_may_fail() {
        let threads = 2;
        let capacity = |limits: &[i32]| pool(limits, None).capacity(threads, SENDS_HEADER);
        let limited = |current, after_failure| Some(Capacity { current, after_failure });

        // A limit of 0 means none. The threads' health connections take 2 of each limit, so 60 leaves room for 58
        // clients. `limited` takes the current capacity, and the capacity after a failure.
        assert_eq!(capacity(&[60, 100, 60]), limited(Some(58 + 98 + 58), 58 + 58));
        assert_eq!(capacity(&[0, 60, 1]), limited(None, 58));
        assert_eq!(capacity(&[60]), limited(Some(58), 58));
        assert_eq!(capacity(&[0, 60, 0]), None);
        assert_eq!(capacity(&[0]), None);
        assert_eq!(capacity(&[]), None);
    }

    #[test]
    fn a_proxy_protocol_port_lifts_the_limit_if_it_is_used() {
        let pool = pool(&[60; 3], Some(2183));
        for sends_header in [true, false] {
            let is_unlimited = pool.capacity(1, sends_header).is_none();
            assert_eq!(is_unlimited, sends_header);
        }
    }
}
