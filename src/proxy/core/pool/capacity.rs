//! How many of the proxy's clients the members accept, given that `maxClientCnxns` applies to the proxy's address.
//!
//! Members cannot exempt a proxy from that limit, because any client can pose as one. Other processes at the proxy's
//! address are not known here.

use super::{Member, Pool};
use crate::core::Status;

/// The number of clients that the members accept from a proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    /// On the members that serve now. `None` if none does, or one of them has no limit.
    pub now: Option<usize>,
    /// On all members but the one that accepts the most, or on the only one.
    pub after_failure: usize,
}

impl Pool {
    /// Returns the capacity for a proxy with `threads` pools, unless it has no known limit even after a failure.
    /// `sends_header` is set if the proxy uses the members' PROXY protocol ports.
    pub(crate) fn capacity(&self, threads: usize, sends_header: bool) -> Option<Capacity> {
        let room = |member: &Member| {
            let limit = member
                .limit
                .filter(|_| !sends_header || member.proxy_protocol_port.is_none())?;
            let limit = usize::try_from(limit.connections_per_address)
                .ok()
                .filter(|limit| *limit > 0)?;
            // Each thread has a health connection.
            Some(limit.saturating_sub(threads))
        };
        let members = || {
            self.members
                .iter()
                .filter(|it| it.weight > 0 && it.ensemble.is_some() && !it.is_foreign)
        };
        let serving = || members().filter(|member| member.check.status != Status::Refusing && !member.has_failed);
        let mut rooms: Vec<_> = members().map(room).collect();
        rooms.sort_by_key(|room| room.unwrap_or(usize::MAX));
        rooms.truncate(rooms.len().checked_sub(1)?.max(1));
        let after_failure = rooms.into_iter().sum::<Option<usize>>()?;
        Some(Capacity {
            now: serving().next().and_then(|_| serving().map(room).sum()),
            after_failure,
        })
    }
}

#[cfg(test)]
mod tests {
    use ids::Millis;
    use proto::record::{ProxyEnsemble, ProxyLimit};

    use super::*;
    use crate::core::Settings;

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
        let of = |limits: &[i32]| {
            pool(limits, None)
                .capacity(2, true)
                .map(|it| (it.now, it.after_failure))
        };
        assert_eq!(of(&[60, 100, 60]), Some((Some(214), 116)));
        assert_eq!(of(&[0, 60, 1]), Some((None, 58)));
        assert_eq!(of(&[60]), Some((Some(58), 58)));
        assert_eq!([of(&[0, 60, 0]), of(&[0]), of(&[])], [None; 3]);
    }

    #[test]
    fn a_proxy_protocol_port_lifts_the_limit_if_it_is_used() {
        let pool = pool(&[60; 3], Some(2183));
        assert!(pool.capacity(1, true).is_none() && pool.capacity(1, false).is_some());
    }
}
