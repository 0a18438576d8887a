//! Read-only service (`readonlymode.enabled`): a member that has looked for a leader for long enough shows its last state to
//! clients that are content with it.
//!
//! Flow       looking for [`ReadOnly`]'s `after_ms` -> `Mode::ReadOnly`;  a leader is elected -> `Mode::Idle`, which closes all
//!            connections, whatever comes of that leader.
//! Invariant  nobody is served from a tree while it is replaced: an election ends before any state moves, and this service
//!            with it. The state is what was applied: after a restart, as in ZooKeeper, everything that the log holds.
//! Absent     the refusal of writes and of clients that want more, which serving cores see to; sessions (`local`).

use ids::Millis;

use crate::mailbox::messages::{Mode, ToServe};
use crate::replica::Replica;

/// Whether and when a member serves without a leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadOnly {
    after_ms: Option<i64>,
    looking_since: Option<Millis>,
    is_serving: bool,
}

impl ReadOnly {
    /// After so many ms without a leader; `None`: never.
    pub fn new(after_ms: Option<i64>) -> ReadOnly {
        ReadOnly { after_ms, ..ReadOnly::default() }
    }

    /// Whether clients are served read-only now.
    pub fn is_serving(&self) -> bool {
        self.is_serving
    }

    /// Whether it is time to begin.
    fn is_due(&mut self, now: Millis) -> bool {
        let since = *self.looking_since.get_or_insert(now);
        !self.is_serving && self.after_ms.is_some_and(|after_ms| now.to_i64() - since.to_i64() >= after_ms)
    }
}

impl Replica {
    /// Whether clients are served from the last state, without a leader.
    pub(in super::super) fn is_read_only(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.read_only.is_serving)
    }

    /// Begins when there has been no leader for long enough.
    pub(super) fn look_whether_read_only(&mut self) {
        let member = self.member_mut();
        if member.peer.is_looking() && member.read_only.is_due(member.clock) && !member.is_stopping {
            member.read_only.is_serving = true;
            tracing::warn!("no leader can be found; serving the last state to clients that only read");
            self.serve_as(Mode::ReadOnly);
        }
    }

    /// There is a leader, or will be: its state comes first.
    pub(super) fn end_read_only(&mut self) {
        let member = self.member_mut();
        member.read_only.looking_since = None;
        if std::mem::take(&mut member.read_only.is_serving) {
            tracing::info!("serving read-only no longer: a leader is elected");
            member.locals.end_read_only();
            self.owners.clear();
            self.tell_all(|| ToServe::Stands { mode: Mode::Idle, config: None });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_a_leader_counts_from_the_last_election_that_ended() {
        let at = Millis::new;
        let mut never = ReadOnly::new(None);
        assert!(!never.is_due(at(0)) && !never.is_due(at(1_000_000)));
        let mut service = ReadOnly::new(Some(2000));
        assert!(!service.is_due(at(100)) && !service.is_due(at(2099)));
        assert!(service.is_due(at(2100)));
        service.looking_since = None;
        assert!(!service.is_due(at(2200)) && service.is_due(at(4200)));
    }
}
