//! How the executors have got their CPUs in the last seconds.
//!
//! The kernel's files can be slow to read, so a thread for blocking calls does that, when it reads the memory limit
//! anyway. The figures are therefore up to one [`STEP`] old. A simulated server has no threads, and so no figures.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use metrics::recent::{READINGS_MAX, STEP};
use metrics::{Counter, Metrics};
use status::diagnosis::figures::Cpu;
use tuning::cgroup;
use tuning::cpu_time::{self, HostTimes, Thread, ThreadTimes};

/// The executors' threads, and the readings of their times.
#[derive(Debug, Default)]
pub struct CpuWatch(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    threads: Vec<Thread>,
    /// Oldest first.
    readings: VecDeque<Reading>,
    /// The totals of all executors since the first reading, in seconds.
    waited_s: f64,
    stolen_s: f64,
    throttled_s: f64,
}

#[derive(Debug)]
struct Reading {
    at: Instant,
    /// In the order of [`State::threads`].
    threads: Vec<Option<ThreadTimes>>,
    host: HostTimes,
    throttled: Duration,
}

impl CpuWatch {
    /// Adds the calling thread, which runs an executor.
    pub fn add_this_thread(&self) {
        let thread = Thread::current();
        self.state().threads.extend(thread);
    }

    /// Reads the kernel's figures, unless that was done recently. It blocks, but never while it holds the lock.
    pub fn read_if_due(&self) {
        let state = self.state();
        let is_recent = state
            .readings
            .back()
            .is_some_and(|newest| runtime::since(newest.at) < STEP);
        if is_recent || state.threads.is_empty() {
            return;
        }
        let threads = state.threads.clone();
        drop(state);

        let reading = Reading {
            at: runtime::now(),
            threads: threads.iter().map(Thread::times).collect(),
            host: cpu_time::host_times(),
            throttled: cgroup::throttled_time(),
        };
        self.state().add(reading);
    }

    /// Returns the recent figures of the executor that has lost the most time.
    pub fn worst(&self) -> Option<Cpu> {
        let state = self.state();
        let executors = state.readings.back()?.since(state.readings.front()?);
        let lost = |cpu: &Cpu| cpu.waiting_share + cpu.stolen_share;
        executors.into_iter().max_by(|a, b| lost(a).total_cmp(&lost(b)))
    }

    /// Adds the totals to `metrics`.
    pub(crate) fn count_into(&self, metrics: &mut Metrics) {
        let state = self.state();
        let us = |seconds: f64| (seconds * 1e6) as u64;
        metrics.count(Counter::CpuWaitTime, us(state.waited_s));
        metrics.count(Counter::CpuStealTime, us(state.stolen_s));
        metrics.count(Counter::CpuThrottledTime, us(state.throttled_s));
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn add(&mut self, reading: Reading) {
        if let Some(newest) = self.readings.back() {
            let seconds = (reading.at - newest.at).as_secs_f64();
            for cpu in reading.since(newest) {
                self.waited_s += cpu.waiting_share * seconds;
                self.stolen_s += cpu.stolen_share * seconds;
            }
            self.throttled_s += reading.throttled.saturating_sub(newest.throttled).as_secs_f64();
        }

        // Readings can be late, above all when the CPUs are short, so their age bounds the period as well.
        let is_old = |oldest: &mut Reading| reading.at - oldest.at > STEP * READINGS_MAX as u32;
        while self.readings.len() > 1 && self.readings.pop_front_if(is_old).is_some() {}
        self.readings.push_back(reading);
    }
}

impl Reading {
    /// Returns the figures of each executor that both readings have.
    fn since(&self, before: &Reading) -> Vec<Cpu> {
        let period = self.at - before.at;
        if period.is_zero() {
            return Vec::new();
        }
        // The kernel knows steal only by CPU. A thread loses it in proportion to its work.
        let stolen = self.host.stolen.saturating_sub(before.host.stolen);
        let busy = self.host.busy.saturating_sub(before.host.busy);
        let stolen_per_running = stolen as f64 / busy.max(1) as f64;
        let throttled_share = self.throttled.saturating_sub(before.throttled).div_duration_f64(period);

        let mut executors = Vec::new();
        for times in self.threads.iter().zip(&before.threads) {
            let (Some(now), Some(before)) = times else { continue };
            let running_share = now.running.saturating_sub(before.running).div_duration_f64(period);
            let waiting = now.waiting.saturating_sub(before.waiting);
            let runs = now.runs.saturating_sub(before.runs);
            executors.push(Cpu {
                running_share,
                waiting_share: waiting.div_duration_f64(period),
                stolen_share: running_share * stolen_per_running,
                throttled_share,
                wait_ms: waiting.as_secs_f64() * 1000.0 / runs.max(1) as f64,
            });
        }
        executors
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_figures_are_those_of_the_worst_executor_in_the_last_seconds() {
        let watch = CpuWatch::default();
        let start = Instant::now();
        // The second executor waits for half of each step, but only from the tenth on.
        for step in 0..20_u32 {
            let times = |waiting| ThreadTimes {
                running: STEP * step / 4,
                waiting,
                runs: u64::from(step) * 100,
            };
            let ticks = u64::from(step);
            watch.state().add(Reading {
                at: start + STEP * step,
                threads: vec![
                    Some(times(Duration::ZERO)),
                    Some(times(STEP * step.saturating_sub(9) / 2)),
                    None,
                ],
                host: HostTimes {
                    idle: 0,
                    busy: 2 * ticks,
                    stolen: ticks,
                },
                throttled: Duration::ZERO,
            });
        }

        let expected = Cpu {
            running_share: 0.25,
            waiting_share: 0.5,
            stolen_share: 0.125,
            throttled_share: 0.0,
            wait_ms: 10.0,
        };
        assert_eq!(watch.worst(), Some(expected));
        assert_eq!(watch.state().readings.len(), READINGS_MAX + 1);
        assert_eq!(watch.state().waited_s, 10.0);
    }
}
