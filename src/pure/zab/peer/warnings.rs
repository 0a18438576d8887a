//! Times the warnings that explain to an operator why a member finds no leader. They have no effect on the protocol.

use ids::{Millis, Sid};

use super::newcomer::Abstention;
use crate::outbox::{Action, Outbox, ZabEvent};

/// How long a member looks for a leader before it logs a warning. It usually finds one sooner.
const WARN_AFTER_MS: i64 = 5_000;
/// The interval between such warnings.
const WARN_INTERVAL_MS: i64 = 60_000;

/// The timers of the warnings.
#[derive(Debug, Default)]
pub(super) struct LeaderlessWarnings {
    /// When to warn next if this member abstains. The next tick sets it if it is `None`.
    abstention_warn_at: Option<Millis>,
    /// The separately recovered members that were known at the last tick.
    rivals: Option<(Sid, Sid)>,
    late_restore: Option<LateRestore>,
}

/// A voter that was restored late, and so may prevent a quorum in this election.
#[derive(Debug)]
struct LateRestore {
    voter: Sid,
    warn_at: Millis,
}

impl LeaderlessWarnings {
    /// Gives a member that has just begun to abstain time to find a leader before it logs a warning.
    pub(crate) fn restart_abstention_timer(&mut self) {
        self.abstention_warn_at = None;
    }

    /// Schedules a warning about `voter`, unless one about a late restore is already scheduled.
    pub(crate) fn on_restored_late(&mut self, voter: Sid, now: Millis) {
        let warn_at = now.plus(WARN_AFTER_MS);
        self.late_restore.get_or_insert(LateRestore { voter, warn_at });
    }

    /// Records the survivors that were recovered separately. A new rivalry is reported without delay.
    pub(crate) fn note_rivals(&mut self, rivals: Option<(Sid, Sid)>, now: Millis) {
        if self.rivals.is_none() && rivals.is_some() {
            self.abstention_warn_at = Some(now);
        }
        self.rivals = rivals;
    }

    /// Logs the warnings that are due.
    pub(crate) fn on_tick_while_looking(&mut self, abstention: Option<Abstention>, now: Millis, out: &mut Outbox) {
        if let Some(late) = &mut self.late_restore
            && now >= late.warn_at
        {
            late.warn_at = now.plus(WARN_INTERVAL_MS);
            out.push(Action::LogEvent(ZabEvent::WaitsForEarlierMembers { late: late.voter }));
        }

        let warn_at = self.ensure_abstention_timer(now);
        if let Some(abstention) = abstention
            && now >= warn_at
        {
            self.abstention_warn_at = Some(now.plus(WARN_INTERVAL_MS));
            out.push(Action::LogEvent(self.abstention_event(abstention)));
        }
    }

    /// Returns the event that explains an abstention.
    pub(super) fn abstention_event(&self, abstention: Abstention) -> ZabEvent {
        match (self.rivals, abstention) {
            (Some((first, second)), _) => ZabEvent::RivalSurvivors { first, second },
            (None, Abstention::Damaged) => ZabEvent::WaitsToHeal,
            (None, Abstention::AwaitsSurvivor) => ZabEvent::WaitsForSurvivor,
            (None, Abstention::Empty { data_holder }) => ZabEvent::Abstains { because: data_holder },
        }
    }

    /// Cancels the warning about a late restore. The timer for an abstention keeps running.
    pub(crate) fn on_tick_outside_election(&mut self, now: Millis) {
        self.late_restore = None;
        self.ensure_abstention_timer(now);
    }

    /// Starts the timer unless it is running, and returns when it expires.
    fn ensure_abstention_timer(&mut self, now: Millis) -> Millis {
        *self.abstention_warn_at.get_or_insert(now.plus(WARN_AFTER_MS))
    }
}
