//! What is seen while requests count: answers, refusals and losses, second by second and in all.
//!
//! Invariant  an answer costs one entry in one histogram; sums and quantiles are made once a second.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use crate::hdr::HdrLog;
use crate::workload::Operation;

/// An empty histogram of ns, from 1 µs to 10 min with an error of 0.1 %.
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1_000, 600_000_000_000, 3).expect("constant bounds are legal")
}

/// Adds a time to a histogram of ns.
pub fn record(times: &mut Histogram<u64>, time: Duration) {
    times.saturating_record(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX));
}

/// What became of one kind of operation.
#[derive(Clone, Debug)]
pub struct Tally {
    /// From the moment each was meant to begin to its answer, ns. Refusals are here, too.
    pub latencies: Histogram<u64>,
    /// Answers with an error code.
    pub refused: u64,
    /// Operations whose connection was lost before there was an answer.
    pub lost: u64,
}

impl Default for Tally {
    fn default() -> Tally {
        Tally { latencies: histogram(), refused: 0, lost: 0 }
    }
}

/// By `Operation` as a number.
pub type Tallies = [Tally; Operation::ALL.len()];

/// One second of a load, all operations together.
#[derive(Clone, Copy, Debug)]
pub struct Second {
    /// Its end, from the first request on.
    pub until: Duration,
    /// How long it really was.
    pub len: Duration,
    /// Answers, refusals among them.
    pub answers: u64,
    /// What half of them took at most.
    pub p50: Duration,
    /// What 99 of 100 took at most.
    pub p99: Duration,
    /// Refused or lost.
    pub errors: u64,
}

impl fmt::Display for Second {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [p50, p99] = [self.p50, self.p99].map(|time| time.as_secs_f64() * 1e3);
        write!(f, "{} answers in {:.1} s, p50 {p50:.3} ms, p99 {p99:.3} ms", self.answers, self.len.as_secs_f64())?;
        if self.errors > 0 { write!(f, ", {} refused or lost", self.errors) } else { Ok(()) }
    }
}

/// The longest time without success.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    last: Instant,
    /// So far.
    pub longest: Duration,
}

impl Gap {
    /// From now on.
    pub fn since(now: Instant) -> Gap {
        Gap { last: now, longest: Duration::ZERO }
    }

    /// Something has succeeded, or the time is over.
    pub fn end(&mut self, now: Instant) {
        self.longest = self.longest.max(now.saturating_duration_since(self.last));
        self.last = now;
    }
}

/// See the head of the file.
pub struct Count {
    begin: Instant,
    /// Of the second that is under way.
    second_begin: Instant,
    current: Tallies,
    log: Option<Arc<HdrLog>>,
    /// Of those that are over.
    pub tallies: Tallies,
    /// Those that are over.
    pub seconds: Vec<Second>,
    /// How much later than meant requests of an open loop were sent, ns.
    pub lag: Histogram<u64>,
    /// Of everybody.
    pub gap: Gap,
}

impl Count {
    /// From now on.
    pub fn begin(now: Instant, log: Option<Arc<HdrLog>>) -> Count {
        Count {
            begin: now,
            second_begin: now,
            current: Tallies::default(),
            log,
            tallies: Tallies::default(),
            seconds: Vec::new(),
            lag: histogram(),
            gap: Gap::since(now),
        }
    }

    /// Nothing counts any more.
    pub fn end(&mut self, now: Instant) {
        self.on_second(now);
        self.gap.end(now);
        self.log = None;
    }

    /// An operation that was meant to begin at `due` is answered.
    pub fn on_answer(&mut self, operation: Operation, due: Instant, code: i32, now: Instant) {
        let tally = &mut self.current[operation as usize];
        record(&mut tally.latencies, now.saturating_duration_since(due));
        if code == 0 {
            self.gap.end(now);
        } else {
            tally.refused += 1;
        }
    }

    /// An operation will have no answer.
    pub fn on_lost(&mut self, operation: Operation) {
        self.current[operation as usize].lost += 1;
    }

    /// A second is over, or the last part of one.
    pub fn on_second(&mut self, now: Instant) -> Second {
        let len = now.saturating_duration_since(self.second_begin);
        let (mut all, mut errors) = (histogram(), 0);
        for (operation, (current, total)) in Operation::ALL.iter().zip(self.current.iter_mut().zip(&mut self.tallies)) {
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
        let quantile = |quantile| Duration::from_nanos(all.value_at_quantile(quantile));
        let until = now.saturating_duration_since(self.begin);
        let (p50, p99) = (quantile(0.5), quantile(0.99));
        let second = Second { until, len, answers: all.len(), p50, p99, errors };
        self.seconds.push(second);
        self.second_begin = now;
        second
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seconds_add_up_and_a_gap_is_without_success() {
        let begin = Instant::now();
        let at = |ms| begin + Duration::from_millis(ms);
        let mut count = Count::begin(begin, None);
        count.on_answer(Operation::Get, at(0), 0, at(5));
        assert_eq!(count.on_second(at(1_000)).answers, 1);
        count.on_answer(Operation::Get, at(1_000), -101, at(1_500));
        count.on_lost(Operation::Set);
        let second = count.on_second(at(2_000));
        assert_eq!((second.answers, second.errors, second.len), (1, 2, Duration::from_secs(1)));
        count.on_answer(Operation::Set, at(2_000), 0, at(2_105));
        count.on_second(at(3_000));
        let [get, set] = [Operation::Get, Operation::Set].map(|operation| &count.tallies[operation as usize]);
        assert_eq!((get.latencies.len(), get.refused, set.latencies.len(), set.lost), (2, 1, 1, 1));
        assert_eq!(count.gap.longest, Duration::from_millis(2_100), "a refusal is no success");
        assert_eq!(count.seconds.len(), 3);
    }
}
