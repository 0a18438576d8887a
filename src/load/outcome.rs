//! What a load has seen, and whether the generator itself was the limit.

use std::time::{Duration, Instant};

use crate::count::{Count, Gap, Tally, histogram};
use crate::fault::Step;
use crate::workload::{Mix, Operation, Pace};

/// From this share of a CPU on the figures are the generator's.
const SHARE_MAX: f64 = 0.85;

/// What a session went through.
#[derive(Clone, Copy, Debug)]
pub struct SessionHealth {
    /// Without success.
    pub gap: Gap,
    /// How often it lost its connection.
    pub losses: u32,
    /// How often it had expired when it came back.
    pub expiries: u32,
}

impl SessionHealth {
    /// Nothing yet.
    pub fn since(now: Instant) -> SessionHealth {
        SessionHealth { gap: Gap::since(now), losses: 0, expiries: 0 }
    }

    /// Something has succeeded, or the time is over.
    #[must_use]
    pub fn on_success(mut self, now: Instant) -> SessionHealth {
        self.gap.end(now);
        self
    }

    /// It has a connection again.
    #[must_use]
    pub fn on_return(self, has_expired: bool) -> SessionHealth {
        SessionHealth { losses: self.losses + 1, expiries: self.expiries + u32::from(has_expired), ..self }
    }
}

/// See the head of the file.
pub struct Outcome {
    /// What was asked.
    pub mix: Mix,
    /// When.
    pub pace: Pace,
    /// What was seen.
    pub count: Count,
    /// The generator's share of one CPU.
    pub generator_share: f64,
    /// What was done to the servers.
    pub steps: Vec<Step>,
    /// Of each session that asked.
    pub sessions: Vec<SessionHealth>,
}

impl Outcome {
    /// What became of a kind of operation.
    pub fn of(&self, operation: Operation) -> &Tally {
        &self.count.tallies[operation as usize]
    }

    /// From the first request that counts to the last answer.
    pub fn elapsed(&self) -> Duration {
        self.count.seconds.last().map_or(Duration::ZERO, |second| second.until)
    }

    /// Answers of all kinds.
    pub fn answered(&self) -> u64 {
        self.count.tallies.iter().map(|tally| tally.latencies.len()).sum()
    }

    /// What so large a part of all answers took at most.
    pub fn quantile(&self, quantile: f64) -> Duration {
        let mut all = histogram();
        self.count.tallies.iter().for_each(|tally| all.add(&tally.latencies).expect("they have the same bounds"));
        Duration::from_nanos(all.value_at_quantile(quantile))
    }

    /// Why these figures are the generator's and not the server's, if they are.
    pub fn doubt(&self) -> Option<String> {
        if self.generator_share > SHARE_MAX {
            let percent = self.generator_share * 100.0;
            return Some(format!("the generator took {percent:.0} % of its CPU: the server may be faster than this"));
        }
        let answered = || self.count.tallies.iter().filter(|tally| !tally.latencies.is_empty());
        let late = |(part, quantile): (&str, f64)| {
            let lag = self.count.lag.value_at_quantile(quantile);
            let fastest = answered().map(|tally| tally.latencies.value_at_quantile(quantile)).min()?;
            let text =
                format!("{part} of the requests was sent {} us late or later, which is in their latency", lag / 1_000);
            (lag > fastest / 4).then_some(text)
        };
        [("half", 0.5), ("a hundredth", 0.99)].into_iter().find_map(late)
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::count::record;

    /// One set.
    pub(in super::super) fn outcome(share: f64, latency_us: u64, lag_us: u64) -> Outcome {
        let begin = Instant::now();
        let at = |us| begin + Duration::from_micros(us);
        let mut count = Count::begin(begin, None);
        count.on_answer(Operation::Set, begin, 0, at(latency_us));
        record(&mut count.lag, Duration::from_micros(lag_us));
        count.on_second(at(2_000_000));
        let sessions = vec![SessionHealth::since(begin).on_success(at(latency_us)).on_success(at(2_000_000))];
        let (mix, pace) = ("set".parse().unwrap(), Pace::Even(0.5));
        Outcome { mix, pace, count, generator_share: share, steps: Vec::new(), sessions }
    }

    #[test]
    fn a_generator_that_is_the_limit_says_so() {
        assert_eq!(outcome(0.5, 1_000, 20).doubt(), None);
        assert!(outcome(0.9, 1_000, 20).doubt().unwrap().contains("90 %"));
        assert!(outcome(0.5, 1_000, 600).doubt().unwrap().contains("late"));
    }
}
