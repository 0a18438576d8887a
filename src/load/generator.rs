//! Drives a load: sessions, nodes, warm-up, what counts, and the end.
//!
//! Flow       sessions -> a parent of the load's own -> nodes -> for each mix: warm-up -> what counts -> all of it is removed.
//! Invariant  an operation that has begun is waited for, so that none is missing in the figures.

use std::fmt;
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_lite::future;
use glommio::timer::sleep;
use runtime::run_with_sockets;
use rustix::time::{ClockId, clock_gettime};

use crate::count::Second;
use crate::fault::Faults;
use crate::fleet::Fleet;
use crate::outcome::Outcome;
use crate::plan::{Load, LoadError};
use crate::search::Search;
use crate::workload::{Mix, Operation, Pace};

/// What a load does, one after the other; for each mix the two in the middle.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase<'a> {
    /// Sessions are opened.
    Connecting,
    /// Nodes are made.
    Filling,
    /// Requests do not count yet.
    WarmingUp(&'a Mix),
    /// Requests count.
    Measuring(&'a Mix),
    /// Nodes are removed.
    Clearing,
}

impl fmt::Display for Phase<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Phase::Connecting => f.write_str("connecting"),
            Phase::Filling => f.write_str("making nodes"),
            Phase::WarmingUp(mix) => write!(f, "warming up: {mix}"),
            Phase::Measuring(mix) => write!(f, "measuring: {mix}"),
            Phase::Clearing => f.write_str("removing nodes"),
        }
    }
}

/// What whoever waits for a load may want to know.
#[derive(Clone, Copy, Debug)]
pub enum Progress<'a> {
    /// This begins.
    Phase(Phase<'a>),
    /// A second is over.
    Second(&'a Second),
    /// A rate was tried, and 99 of 100 answers took so long at most.
    Tried(f64, Duration),
}

impl Load {
    /// Does it, and gives what was seen of each mix. One for which no rate was found is left out.
    ///
    /// # Errors
    /// When the load cannot be made, or servers stay silent. Its node may be left behind then.
    pub fn run(&self, progress: &dyn Fn(Progress<'_>)) -> Result<Vec<Outcome>, LoadError> {
        run_with_sockets(self.drive(progress)).map_err(LoadError::Runtime)?
    }

    async fn drive(&self, progress: &dyn Fn(Progress<'_>)) -> Result<Vec<Outcome>, LoadError> {
        progress(Progress::Phase(Phase::Connecting));
        let (fleet, crew) = Fleet::open(self).await?;
        let outcomes = self.lead(&fleet, progress).await;
        if outcomes.is_ok() {
            fleet.end().await;
        }
        crew.dismiss().await;
        outcomes
    }

    async fn lead(&self, fleet: &Rc<Fleet>, progress: &dyn Fn(Progress<'_>)) -> Result<Vec<Outcome>, LoadError> {
        progress(Progress::Phase(Phase::Filling));
        fleet.make_nodes(self.nodes).await?;
        if self.mixes.iter().any(|mix| mix.has(Operation::Notify)) {
            fleet.gather_audience().await?;
        }
        let mut outcomes = Vec::new();
        for mix in self.mixes.iter().take_while(|_| !self.stop.load(Ordering::Relaxed)) {
            fleet.change(mix);
            progress(Progress::Phase(Phase::WarmingUp(mix)));
            fleet.load(self.pace, self.warm_up).await?;
            progress(Progress::Phase(Phase::Measuring(mix)));
            if let Some(log) = &self.log {
                log.comment(format!("{mix}, {}", self.pace));
            }
            outcomes.extend(match self.p99_max {
                None => Some(self.measure(fleet, mix, self.pace, progress).await?),
                Some(p99) => self.search(fleet, mix, p99, progress).await?,
            });
        }
        if !self.keep {
            progress(Progress::Phase(Phase::Clearing));
            fleet.clear().await?;
        }
        Ok(outcomes)
    }

    /// Tries rates until the highest is found that holds; gives what was seen at it.
    async fn search(
        &self,
        fleet: &Rc<Fleet>,
        mix: &Mix,
        p99: Duration,
        progress: &dyn Fn(Progress<'_>),
    ) -> Result<Option<Outcome>, LoadError> {
        let (Pace::Random(first) | Pace::Even(first)) = self.pace else { return Ok(None) };
        let (mut search, mut best) = (Search::from(first), None);
        while let Some(rate) = search.rate().filter(|_| !self.stop.load(Ordering::Relaxed)) {
            let outcome = self.measure(fleet, mix, self.pace.at(rate), progress).await?;
            let found = outcome.quantile(0.99);
            progress(Progress::Tried(rate, found));
            search.on_tried(found <= p99);
            if found <= p99 {
                best = Some(outcome);
            }
        }
        Ok(best)
    }

    async fn measure(
        &self,
        fleet: &Rc<Fleet>,
        mix: &Mix,
        pace: Pace,
        progress: &dyn Fn(Progress<'_>),
    ) -> Result<Outcome, LoadError> {
        let faults = Faults::begin(&self.faults, &self.stop).map_err(LoadError::Thread)?;
        fleet.begin_count(self.log.clone());
        let (begin, cpu) = (Instant::now(), thread_cpu());
        let seconds = async {
            loop {
                sleep(Duration::from_secs(1)).await;
                progress(Progress::Second(&fleet.on_second()));
            }
        };
        future::or(fleet.load(pace, self.time), seconds).await?;
        let (elapsed, cpu) = (begin.elapsed(), thread_cpu() - cpu);
        let generator_share = cpu.as_secs_f64() / elapsed.as_secs_f64();
        Ok(fleet.end_count(mix, pace, generator_share, faults.steps()))
    }
}

/// CPU time of this thread.
///
/// # Panics
/// Never: the kernel's nanoseconds are below a second.
pub fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).expect("below a second"))
}
