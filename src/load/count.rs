//! Records replies, errors and lost requests during a measurement, per second and in total.
//!
//! Invariant: a reply costs one histogram update. Sums and quantiles are computed once per second.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::hdr::HdrLog;
use crate::session::OK;
use crate::workload::Operation;

/// Returns an empty latency histogram in ns. It covers 1 µs to 10 min with 0.1 % precision.
pub fn histogram() -> Histogram<u64> {
    let lowest_ns = 1_000;
    let highest_ns = 600_000_000_000;
    let significant_digits = 3;
    Histogram::new_with_bounds(lowest_ns, highest_ns, significant_digits).expect("constant bounds are legal")
}

/// Records a duration in a histogram, in ns.
pub fn record(times: &mut Histogram<u64>, time: Duration) {
    times.saturating_record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
}

/// The results for one kind of operation.
#[derive(Clone, Debug)]
pub struct Tally {
    /// The time from each operation's scheduled start to its reply, in ns. Error replies are included.
    pub latencies: Histogram<u64>,
    /// The number of replies with an error code.
    pub refused: u64,
    /// The number of operations whose connection was lost before the reply.
    pub lost: u64,
}

impl Default for Tally {
    fn default() -> Tally {
        Tally {
            latencies: histogram(),
            refused: 0,
            lost: 0,
        }
    }
}

/// One tally for each `Operation`, indexed by its discriminant.
pub type Tallies = [Tally; Operation::ALL.len()];

/// The results of one second, for all operations together.
#[derive(Clone, Copy, Debug)]
pub struct SecondStats {
    /// The end of this second, relative to the start of the measurement.
    pub until: Duration,
    /// The actual length of the interval.
    pub len: Duration,
    /// The number of replies, including errors.
    pub answers: u64,
    /// The median latency.
    pub p50: Duration,
    /// The 99th percentile latency.
    pub p99: Duration,
    /// The number of operations that failed or were lost.
    pub errors: u64,
}

impl fmt::Display for SecondStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let p50 = self.p50.as_secs_f64() * 1e3;
        let p99 = self.p99.as_secs_f64() * 1e3;
        let len = self.len.as_secs_f64();
        write!(
            f,
            "{} answers in {len:.1} s, p50 {p50:.3} ms, p99 {p99:.3} ms",
            self.answers
        )?;
        if self.errors > 0 {
            write!(f, ", {} refused or lost", self.errors)?;
        }
        Ok(())
    }
}

/// Tracks the longest time without a successful operation.
#[derive(Clone, Copy, Debug)]
pub struct SuccessGap {
    last: Instant,
    /// The longest gap so far.
    pub longest: Duration,
}

impl SuccessGap {
    /// Starts tracking at `now`.
    pub fn since(now: Instant) -> SuccessGap {
        SuccessGap {
            last: now,
            longest: Duration::ZERO,
        }
    }

    /// Ends the current gap, because an operation succeeded or the measurement is over.
    pub fn end(&mut self, now: Instant) {
        self.longest = self.longest.max(now.saturating_duration_since(self.last));
        self.last = now;
    }
}

/// Connections that were lost within one second.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Disconnects {
    /// When the first was lost, relative to the start of the measurement.
    pub at_s: f64,
    /// The number of connections.
    pub count: u32,
}

/// Records the results of one measurement.
pub struct LoadRecorder {
    begin: Instant,
    /// The start of the current second.
    second_begin: Instant,
    current: Tallies,
    log: Option<Arc<HdrLog>>,
    /// The totals of all completed seconds.
    pub tallies: Tallies,
    /// The completed seconds.
    pub seconds: Vec<SecondStats>,
    /// How late the requests of an open loop were sent, in ns.
    pub lag: Histogram<u64>,
    /// The longest time in which no session had a success.
    pub gap: SuccessGap,
    /// The lost connections of active sessions, with at most one entry per second.
    pub disconnects: Vec<Disconnects>,
}

impl LoadRecorder {
    /// Starts a measurement at `now`.
    pub fn begin(now: Instant, log: Option<Arc<HdrLog>>) -> LoadRecorder {
        LoadRecorder {
            begin: now,
            second_begin: now,
            current: Tallies::default(),
            log,
            tallies: Tallies::default(),
            seconds: Vec::new(),
            lag: histogram(),
            gap: SuccessGap::since(now),
            disconnects: Vec::new(),
        }
    }

    /// Ends the measurement.
    pub fn end(&mut self, now: Instant) {
        self.on_second(now);
        self.gap.end(now);
        self.log = None;
    }

    /// Records the reply to an operation that was scheduled for `due`.
    pub fn on_answer(&mut self, operation: Operation, due: Instant, code: i32, now: Instant) {
        let tally = &mut self.current[operation as usize];
        record(&mut tally.latencies, now.saturating_duration_since(due));
        if code == OK {
            self.gap.end(now);
        } else {
            tally.refused += 1;
        }
    }

    /// Records an operation whose connection was lost.
    pub fn on_lost(&mut self, operation: Operation) {
        self.current[operation as usize].lost += 1;
    }

    /// Records that a session lost its connection at `now`.
    pub fn on_disconnect(&mut self, now: Instant) {
        let at_s = now.saturating_duration_since(self.begin).as_secs_f64();
        match self.disconnects.last_mut() {
            Some(last) if at_s - last.at_s < 1.0 => last.count += 1,
            _ => self.disconnects.push(Disconnects { at_s, count: 1 }),
        }
    }

    /// Completes the current second, which may be a partial one at the end, and returns its results.
    pub fn on_second(&mut self, now: Instant) -> SecondStats {
        let len = now.saturating_duration_since(self.second_begin);
        let mut all = histogram();
        let mut errors = 0;
        for operation in Operation::ALL {
            let current = &mut self.current[operation as usize];
            let total = &mut self.tallies[operation as usize];
            errors += current.refused + current.lost;
            total.refused += std::mem::take(&mut current.refused);
            total.lost += std::mem::take(&mut current.lost);
            if !current.latencies.is_empty() {
                if let Some(log) = &self.log {
                    log.add(operation.name(), self.second_begin, len, &current.latencies);
                }
                for sum in [&mut total.latencies, &mut all] {
                    sum.add(&current.latencies).expect("all have the same bounds");
                }
                current.latencies.reset();
            }
        }

        let second = SecondStats {
            until: now.saturating_duration_since(self.begin),
            len,
            answers: all.len(),
            p50: Duration::from_nanos(all.value_at_quantile(0.5)),
            p99: Duration::from_nanos(all.value_at_quantile(0.99)),
            errors,
        };
        self.seconds.push(second);
        self.second_begin = now;
        second
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::session::NO_NODE;

    #[test]
    fn seconds_add_up_and_a_gap_is_without_success() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let mut recorder = LoadRecorder::begin(begin, None);

        recorder.on_answer(Operation::Get, at(0), OK, at(5));
        assert_eq!(recorder.on_second(at(1_000)).answers, 1);

        recorder.on_answer(Operation::Get, at(1_000), NO_NODE, at(1_500));
        recorder.on_lost(Operation::Set);
        let second = recorder.on_second(at(2_000));
        assert_eq!(second.answers, 1);
        assert_eq!(second.errors, 2);
        assert_eq!(second.len, Duration::from_secs(1));

        recorder.on_answer(Operation::Set, at(2_000), OK, at(2_105));
        recorder.on_second(at(3_000));
        let get = &recorder.tallies[Operation::Get as usize];
        assert_eq!(get.latencies.len(), 2);
        assert_eq!(get.refused, 1);
        let set = &recorder.tallies[Operation::Set as usize];
        assert_eq!(set.latencies.len(), 1);
        assert_eq!(set.lost, 1);
        assert_eq!(
            recorder.gap.longest,
            Duration::from_millis(2_100),
            "an error reply does not end a gap"
        );
        assert_eq!(recorder.seconds.len(), 3);
    }
}
