//! The rules for a stalled member: how long it sends heartbeats, and which of them a partner accepts. They take the time
//! as an argument and do no I/O.
//!
//! A *long stall* is a gap between ticks of more than `suspectAfterMs`. Long stalls with less than that time between
//! them form one *series*, which is treated as a single stall.

use ids::Millis;

/// When the heartbeat thread sends, in ms since the last tick.
#[derive(Clone, Copy, Debug)]
pub struct HeartbeatTiming {
    /// The time of the first heartbeat.
    pub after_ms: i64,
    /// The interval between heartbeats.
    pub interval_ms: i64,
    /// The time at which the other members would suspect this one without heartbeats.
    pub suspect_ms: i64,
    /// No heartbeat is sent from this time on. The stalls of a series share this budget.
    pub until_ms: i64,
}

impl HeartbeatTiming {
    /// Derives the timing from `heartbeatMs`, `suspectAfterMs` and `syncLimit`.
    pub fn new(interval_ms: i64, suspect_ms: i64, sync_ms: i64) -> HeartbeatTiming {
        // The first heartbeat is due only after the next regular tick has been missed. It is still early enough to
        // prevent suspicion if the heartbeat thread has to wait for a CPU.
        let after_ms = (suspect_ms / 4).max(interval_ms * 3 / 2);
        // Heartbeats stop early enough for the other members to replace this one within `syncLimit`. Those members need
        // `suspect_ms` to notice the silence. They get another `suspect_ms` for the election, or half of the remaining
        // time if that is less.
        let until_ms = (sync_ms - 2 * suspect_ms).max((sync_ms - suspect_ms) / 2);
        HeartbeatTiming {
            after_ms,
            interval_ms,
            suspect_ms,
            until_ms,
        }
    }
}

/// A stall, as the heartbeat thread sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stall {
    /// The id that the stall's heartbeats carry. It is the time of the last tick before the series began, so all stalls
    /// of a series have the same id.
    pub id: Millis,
    /// The last tick before the stall.
    began_at: Millis,
    /// The total length of the earlier stalls in its series.
    used_ms: i64,
}

impl Stall {
    /// Whether the budget allows a heartbeat at `now`.
    pub(crate) fn has_budget(&self, now: Millis, timing: &HeartbeatTiming) -> bool {
        self.used_ms + now.ms_since(self.began_at) < timing.until_ms
    }
}

/// The sender's current series of long stalls.
#[derive(Default)]
pub(crate) struct StallSeries {
    /// The last long stall, and the first tick after it.
    last: Option<(Stall, Millis)>,
}

impl StallSeries {
    /// Returns the stall that follows the tick at `ticked_at`.
    pub(crate) fn begin(&self, ticked_at: Millis, timing: &HeartbeatTiming) -> Stall {
        match self.last {
            Some((last, ended_at)) if ticked_at.ms_since(ended_at) < timing.suspect_ms => Stall {
                id: last.id,
                began_at: ticked_at,
                used_ms: last.used_ms + ended_at.ms_since(last.began_at),
            },
            _ => Stall {
                id: ticked_at,
                began_at: ticked_at,
                used_ms: 0,
            },
        }
    }

    /// Records the tick that ends `stall`. A short stall uses no budget, because it needed no heartbeats.
    pub(crate) fn end(&mut self, stall: Stall, ticked_at: Millis, timing: &HeartbeatTiming) {
        if ticked_at.ms_since(stall.began_at) > timing.suspect_ms {
            self.last = Some((stall, ticked_at));
        }
    }
}

/// The reason why a quorum connection is silent although it may work.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Stalled {
    /// The member at the other end is stalled.
    Partner,
    /// This member's link executor is stalled.
    OwnLink,
}

/// Decides whether a stall explains why one quorum connection is silent, and may therefore postpone suspicion of the
/// member at the other end, the *partner*. A stall that began long after the connection fell silent is not accepted.
/// Otherwise repeated stalls could keep a dead connection alive.
#[derive(Debug, Default)]
pub(crate) struct StallFilter {
    received_at: Millis,
    /// The id of the partner's stall that was last accepted.
    partner_stall: Option<Millis>,
    /// The id of the stall of this member's link that was last accepted.
    own_link_stall: Option<Millis>,
}

impl StallFilter {
    /// Records that bytes have arrived on the quorum connection.
    pub(crate) fn on_received(&mut self, now: Millis) {
        self.received_at = now;
    }

    /// Whether the stall `id` postpones suspicion. The stall must have begun within `suspect_ms` of the last received
    /// bytes. A stall is first reported `after_ms` after it began, so that time is added to the limit. Once accepted,
    /// the same id stays accepted until another stall of that kind replaces it.
    pub(crate) fn accepts(&mut self, stalled: Stalled, id: Millis, now: Millis, timing: &HeartbeatTiming) -> bool {
        let accepted = match stalled {
            Stalled::Partner => &mut self.partner_stall,
            Stalled::OwnLink => &mut self.own_link_stall,
        };
        if now.ms_since(self.received_at) <= timing.suspect_ms + timing.after_ms {
            *accepted = Some(id);
        }
        *accepted == Some(id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: i64) -> Millis {
        Millis::new(ms)
    }

    /// A heartbeat every 30 ms, suspicion after 500 ms, and a `syncLimit` of 10 s. The budget is then 9 s.
    fn default_timing() -> HeartbeatTiming {
        HeartbeatTiming::new(30, 500, 10_000)
    }

    /// Runs turns of the given lengths with one tick between them. Returns whether heartbeats lasted to the end of
    /// each.
    fn budget_lasts(turns_ms: &[i64]) -> Vec<bool> {
        let timing = default_timing();
        let mut series = StallSeries::default();
        let mut now = at(0);
        let mut lasted = Vec::new();
        for turn_ms in turns_ms {
            let stall = series.begin(now, &timing);
            now = now.plus(*turn_ms);
            series.end(stall, now, &timing);
            lasted.push(stall.has_budget(now, &timing));
        }
        lasted
    }

    #[test]
    fn a_stalled_member_is_suspected_within_sync_limit() {
        for suspect_ms in [30, 500, 4000] {
            for sync_ms in suspect_ms..suspect_ms * 5 {
                let until_ms = HeartbeatTiming::new(10, suspect_ms, sync_ms).until_ms;
                assert!(
                    until_ms + suspect_ms <= sync_ms,
                    "{until_ms} + {suspect_ms} > {sync_ms}"
                );
            }
        }

        assert_eq!(default_timing().until_ms, 9000);
        assert_eq!(HeartbeatTiming::new(30, 500, 1000).until_ms, 250);
    }

    #[test]
    fn only_regular_ticks_restore_the_budget() {
        assert_eq!(budget_lasts(&[8000, 8000]), [true, false]);
        assert_eq!(
            budget_lasts(&[4000, 200, 4000, 200, 4000]),
            [true, true, true, true, false]
        );
        assert_eq!(budget_lasts(&[8000, 200, 200, 200, 8000]), [true; 5]);
    }

    #[test]
    fn a_busy_member_keeps_its_whole_budget() {
        let mut turns_ms = vec![200; 100];
        turns_ms.push(8900);
        assert!(!budget_lasts(&turns_ms).contains(&false));
    }

    #[test]
    fn only_the_stalls_of_a_series_share_an_id() {
        let timing = default_timing();
        let mut series = StallSeries::default();
        let short = series.begin(at(0), &timing);
        series.end(short, at(200), &timing);
        let long = series.begin(at(200), &timing);
        series.end(long, at(2000), &timing);

        assert_eq!(series.begin(at(2000), &timing).id, at(200), "it continues the series");
        assert_eq!(series.begin(at(2500), &timing).id, at(2500), "it begins a new series");
    }

    #[test]
    fn repeated_stalls_do_not_keep_a_dead_connection_alive() {
        let mut filter = StallFilter::default();
        let accepts =
            |filter: &mut StallFilter, id, now| filter.accepts(Stalled::Partner, at(id), at(now), &default_timing());
        for (id, is_accepted) in [(0, true), (300, true), (600, false), (900, false)] {
            assert_eq!(accepts(&mut filter, id, id + 125), is_accepted, "stall {id}");
        }

        filter.on_received(at(1200));
        assert!(accepts(&mut filter, 1200, 1325));
        assert!(filter.accepts(Stalled::OwnLink, at(7), at(1400), &default_timing()));
        assert!(accepts(&mut filter, 1200, 9000), "one continuous stall");
    }
}
