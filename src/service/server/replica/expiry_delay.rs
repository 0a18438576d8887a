//! Finds the times in which this server could not hear its clients, so that they do not count as the clients' silence.
//!
//! The activity of sessions reaches the replica from *sources*: each frontend, and a member's link role. Each source
//! also reports regularly that it is running. A gap in the reports of any source is a stall, whatever its cause: a
//! blocked thread, a paused process, or a replica that does not read its mailbox.
//!
//! The code is pure: the caller supplies the time.

use ids::Millis;
use tree::session::Stall;

/// The interval between the reports of a frontend. The link reports more often.
const INTERVAL_MS: i64 = 100;

/// The longest gap between two reports that is no stall.
const GAP_MAX_MS: i64 = INTERVAL_MS + 50;

/// The longest time after a stall in which the server may still be reading what has arrived meanwhile.
const CATCH_UP_MAX_MS: i64 = 500;

/// How long expiry waits for a source that has stopped while another one runs.
pub(crate) const SOURCE_LAG_MAX_MS: i64 = 30_000;

/// When each source last reported. A source counts from its first report on.
#[derive(Default)]
pub(crate) struct ExpiryDelay {
    frontends: Vec<Option<Millis>>,
    link: Option<Millis>,
    /// The time up to which all sources have been heard.
    heard_upto: Option<Millis>,
}

impl ExpiryDelay {
    /// Records that a frontend's report has arrived.
    pub(crate) fn on_frontend_running(&mut self, frontend: u16, now: Millis) {
        let index = usize::from(frontend);
        if self.frontends.len() <= index {
            self.frontends.resize(index + 1, None);
        }
        self.frontends[index] = Some(now);
    }

    /// Records when the link role was last known to run.
    pub(crate) fn on_link_running(&mut self, at: Millis) {
        self.link = Some(at);
    }

    /// Returns the stall that has ended since the last call, if any. A source that is more than `lag_max_ms` behind
    /// another one is no longer waited for.
    pub(crate) fn take_stall(&mut self, lag_max_ms: i64, now: Millis) -> Option<Stall> {
        let reports = self.frontends.iter().chain([&self.link]).flatten().copied();
        let newest = reports.clone().max()?;
        let oldest = reports.filter(|at| newest.ms_since(*at) <= lag_max_ms).min()?;

        let before = self.heard_upto.unwrap_or(oldest);
        self.heard_upto = Some(oldest.max(before));
        let gap_ms = oldest.ms_since(before);
        (gap_ms > GAP_MAX_MS).then_some(Stall {
            // Only the delay is lost. Otherwise time would stand still on a busy host, where every report is late.
            length_ms: gap_ms - INTERVAL_MS,
            ended_at: now,
            grace_ms: gap_ms.min(CATCH_UP_MAX_MS),
        })
    }

    /// Returns the time up to which sessions may be expired. That is `now`, or the start of a stall that has not ended.
    pub(crate) fn horizon(&self, now: Millis) -> Millis {
        match self.heard_upto {
            Some(heard_upto) if now.ms_since(heard_upto) > GAP_MAX_MS => heard_upto,
            _ => now,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: on a throttled host, the whole time counted as a stall, and dead sessions lived four times as long.
    #[test]
    fn a_late_report_counts_only_its_delay() {
        let mut delay = ExpiryDelay::default();
        let mut report = |now| {
            delay.on_frontend_running(0, Millis::new(now));
            let stall = delay.take_stall(SOURCE_LAG_MAX_MS, Millis::new(now));
            stall.map(|stall| stall.length_ms)
        };
        assert_eq!(report(0), None);
        assert_eq!(report(INTERVAL_MS + 60), Some(60));
    }

    #[test]
    fn expiry_waits_for_a_stopped_source_only_up_to_a_bound() {
        let start = Millis::new(0);
        let mut delay = ExpiryDelay::default();
        delay.on_frontend_running(0, start);
        for now in (0..=SOURCE_LAG_MAX_MS).step_by(50).map(Millis::new) {
            delay.on_link_running(now);
            assert_eq!(delay.take_stall(SOURCE_LAG_MAX_MS, now), None);
        }
        assert_eq!(delay.horizon(start.plus(SOURCE_LAG_MAX_MS)), start);

        let now = start.plus(SOURCE_LAG_MAX_MS + 50);
        delay.on_link_running(now);
        let stall = delay.take_stall(SOURCE_LAG_MAX_MS, now);
        assert_eq!(
            stall.map(|stall| stall.length_ms),
            Some(SOURCE_LAG_MAX_MS + 50 - INTERVAL_MS)
        );
        assert_eq!(delay.horizon(now), now);
    }
}
