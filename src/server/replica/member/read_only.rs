//! Read-only mode (`readonlymode.enabled`): a member without a leader serves its last state to clients that allow this.
//!
//! The mode starts after `after_ms` without a leader. It ends as soon as a leader is elected, whether or not that
//! leader succeeds, and all client connections are then closed.
//!
//! Invariant: no client is served while the tree is replaced, because read-only mode ends with the election, before any
//! sync. Clients see everything that was applied. After a restart that is the whole log, as in ZooKeeper.
//!
//! The frontends reject writes, and clients that do not allow read-only mode. Sessions are handled in `local`.

use ids::Millis;
use status::roles::Mode;

use crate::mailbox::messages::ToFrontend;
use crate::replica::Replica;

/// The setting and the current state of read-only mode.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadOnly {
    after_ms: Option<i64>,
    looking_since: Option<Millis>,
    is_serving: bool,
}

impl ReadOnly {
    /// Read-only mode starts after `after_ms` without a leader. `None` disables it.
    pub fn new(after_ms: Option<i64>) -> ReadOnly {
        ReadOnly { after_ms, ..ReadOnly::default() }
    }

    /// Whether clients are served read-only now.
    pub fn is_serving(&self) -> bool {
        self.is_serving
    }

    /// Whether read-only mode should start now.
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

    /// Starts read-only mode if there has been no leader for long enough, unless this member's state is damaged.
    pub(super) fn start_read_only_if_due(&mut self) {
        let member = self.member_mut();
        let has_state = member.peer.has_usable_state();
        if has_state && member.peer.is_looking() && member.read_only.is_due(member.clock) && !member.is_stopping {
            self.abandon_suspension("read-only mode is starting");
            self.member_mut().read_only.is_serving = true;
            tracing::warn!("no leader found; serving the last known state to read-only clients");
            self.publish_ensemble_id();
            self.serve_as(Mode::ReadOnly);
        }
    }

    /// Ends read-only mode because the state may be replaced: a leader was elected, or the tree is corrupt.
    pub(super) fn end_read_only(&mut self) {
        let member = self.member_mut();
        member.read_only.looking_since = None;
        if std::mem::take(&mut member.read_only.is_serving) {
            tracing::info!("leaving read-only mode");
            member.locals.end_read_only();
            self.owners.clear();
            self.post_to_all_cores(|| ToFrontend::SetMode { mode: Mode::Idle, config: None });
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
