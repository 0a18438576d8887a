//! Runs the phases of a benchmark.
//!
//! It opens the sessions and creates the test znodes under a parent of its own. For each mix it runs a warm-up and then
//! a measurement. Finally it deletes the znodes.
//!
//! Invariant: every operation that starts is awaited, so that none is missing from the results.

use std::fmt;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_lite::future;
use runtime::{run_with_sockets, sleep};
use rustix::time::{ClockId, clock_gettime};

use crate::count::SecondStats;
use crate::fault::Faults;
use crate::host::StealTimer;
use crate::outcome::MixResult;
use crate::plan::{Access, Load, LoadError};
use crate::search::RateSearch;
use crate::session_pool::SessionPool;
use crate::workload::{Mix, Operation, Pace};

/// The phases of a benchmark, in order. Warm-up and measurement repeat for each mix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase<'a> {
    /// Opening the sessions.
    Connecting,
    /// Creating the test znodes.
    Filling,
    /// Sending requests without recording them.
    WarmingUp(&'a Mix),
    /// Sending and recording requests.
    Measuring(&'a Mix),
    /// Deleting the test znodes.
    Clearing,
}

impl fmt::Display for Phase<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Phase::Connecting => f.write_str("connecting"),
            Phase::Filling => f.write_str("creating znodes"),
            Phase::WarmingUp(mix) => write!(f, "warming up: {mix}"),
            Phase::Measuring(mix) => write!(f, "measuring: {mix}"),
            Phase::Clearing => f.write_str("deleting znodes"),
        }
    }
}

/// A progress event of a running benchmark.
#[derive(Clone, Copy, Debug)]
pub enum Progress<'a> {
    /// A phase has started.
    Phase(Phase<'a>),
    /// A second of the measurement has ended.
    Second(&'a SecondStats),
    /// The rate search tried this rate, and measured this p99 latency.
    Tried(f64, Duration),
}

impl Load {
    /// Runs the benchmark and returns the results of each mix. A mix is omitted if the rate search finds no rate for
    /// it.
    ///
    /// # Errors
    /// If the load cannot be generated, or a server does not respond. The test znodes may then be left behind.
    pub fn run(&self, progress: &dyn Fn(Progress<'_>)) -> Result<Vec<MixResult>, LoadError> {
        self.run_with(&Access::default(), progress)
    }

    /// Like [`run`](Load::run), with credentials or a chroot.
    ///
    /// # Errors
    /// The same as `run`. Also if a server rejects the credentials, or the chroot does not exist.
    pub fn run_with(&self, access: &Access, progress: &dyn Fn(Progress<'_>)) -> Result<Vec<MixResult>, LoadError> {
        run_with_sockets(self.drive(access, progress)).map_err(LoadError::Runtime)?
    }

    /// Opens the sessions, runs all phases, and closes the sessions.
    async fn drive(&self, access: &Access, progress: &dyn Fn(Progress<'_>)) -> Result<Vec<MixResult>, LoadError> {
        progress(Progress::Phase(Phase::Connecting));
        let (pool, tasks) = SessionPool::open(self, access).await?;
        let outcomes = self.run_phases(&pool, progress).await;
        if outcomes.is_ok() {
            pool.end().await;
        }
        tasks.cancel().await;
        // The phases report rejected credentials only as a lost connection, so name the real cause.
        if pool.servers.is_auth_failed.get() {
            Err(LoadError::AuthFailed)
        } else {
            outcomes
        }
    }

    async fn run_phases(
        &self,
        pool: &Rc<SessionPool>,
        progress: &dyn Fn(Progress<'_>),
    ) -> Result<Vec<MixResult>, LoadError> {
        progress(Progress::Phase(Phase::Filling));
        pool.create_nodes(self.nodes).await?;
        if self.mixes.iter().any(|mix| mix.has(Operation::Notify)) {
            pool.prepare_watchers().await?;
        }

        let mut outcomes = Vec::new();
        for mix in &self.mixes {
            if self.is_stopped() {
                break;
            }
            pool.change(mix);
            progress(Progress::Phase(Phase::WarmingUp(mix)));
            pool.load(self.pace, self.warm_up).await?;
            progress(Progress::Phase(Phase::Measuring(mix)));
            if let Some(log) = &self.log {
                log.comment(format!("{mix}, {}", self.pace));
            }
            let outcome = match self.p99_max {
                None => Some(self.measure(pool, mix, self.pace, progress).await?),
                Some(p99) => self.search(pool, mix, p99, progress).await?,
            };
            if let Some(outcome) = outcome {
                outcomes.push(outcome);
            }
        }
        if !self.keep {
            progress(Progress::Phase(Phase::Clearing));
            pool.clear().await?;
        }
        Ok(outcomes)
    }

    /// Searches for the highest rate that meets the p99 target, and returns the results at that rate.
    async fn search(
        &self,
        pool: &Rc<SessionPool>,
        mix: &Mix,
        p99: Duration,
        progress: &dyn Fn(Progress<'_>),
    ) -> Result<Option<MixResult>, LoadError> {
        let (Pace::Random(first) | Pace::Even(first)) = self.pace else {
            return Ok(None);
        };
        let mut search = RateSearch::from(first);
        let mut best = None;
        while let Some(rate) = search.rate()
            && !self.is_stopped()
        {
            let outcome = self.measure(pool, mix, self.pace.at(rate), progress).await?;
            let measured = outcome.quantile(0.99);
            progress(Progress::Tried(rate, measured));
            let meets_target = measured <= p99;
            search.on_tried(meets_target);
            if meets_target {
                best = Some(outcome);
            }
        }
        Ok(best)
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Runs one measurement with its faults, and reports each second.
    async fn measure(
        &self,
        pool: &Rc<SessionPool>,
        mix: &Mix,
        pace: Pace,
        progress: &dyn Fn(Progress<'_>),
    ) -> Result<MixResult, LoadError> {
        let faults = Faults::begin(&self.faults, &self.stop).map_err(LoadError::Thread)?;
        let steal = StealTimer::start();
        pool.start_recording(self.log.clone());
        let begin = Instant::now();
        let cpu_before = thread_cpu();

        let report_seconds = async {
            loop {
                sleep(Duration::from_secs(1)).await;
                progress(Progress::Second(&pool.on_second()));
            }
        };
        future::or(pool.load(pace, self.time), report_seconds).await?;
        let elapsed = begin.elapsed();
        let cpu = thread_cpu() - cpu_before;
        let generator_share = cpu.as_secs_f64() / elapsed.as_secs_f64();
        Ok(pool.stop_recording(mix, pace, generator_share, steal.percent(), faults.steps()))
    }
}

/// Returns the CPU time of the current thread.
///
/// # Panics
/// Never, because the kernel's nanosecond field is below one second.
pub fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(
        time.tv_sec.unsigned_abs(),
        u32::try_from(time.tv_nsec).expect("below a second"),
    )
}
