//! Runs the phases of a benchmark.
//!
//! It opens the sessions and creates the test znodes under a parent of its own. For each mix it runs a warm-up and then
//! a measurement. Finally it deletes the znodes.
//!
//! Invariant: every operation that starts is awaited, so that none is missing from the results.

use std::fmt;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_lite::future;
use runtime::{run_with_sockets, sleep};

use crate::count::SecondStats;
use crate::meeting::Meeting;
use crate::outcome::MixResult;
use crate::plan::{Access, Load, LoadError, Share};
use crate::search::RateSearch;
use crate::session_pool::SessionPool;
use crate::team::Team;
use crate::worker::{Order, Round};
use crate::workload::{Mix, Pace};

/// A round starts this long after its order, so that no thread begins late.
const HEAD_START: Duration = Duration::from_millis(5);
/// How often the set-up and the clean-up report their progress.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The phases of a benchmark, in order. Warm-up and measurement repeat for each mix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase<'a> {
    /// Waiting for the other generators of a shared run.
    Meeting,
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
            Phase::Meeting => f.write_str("waiting for the other generators"),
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
    /// This many sessions have been opened, or znodes created or deleted, of a total that may be unknown.
    Steps(Phase<'a>, usize, Option<usize>),
    /// A second of the measurement has ended.
    Second(&'a SecondStats),
    /// The rate search tried this rate, and measured this p99 latency, from this many replies.
    Tried(f64, Duration, u64),
    /// All generators have met. This one has the first number, from 1, and the second is their count.
    Joined(u32, u32),
}

/// How a benchmark has ended.
pub struct Finished {
    /// The results of each mix. There are none if the measurement has failed.
    pub outcomes: Vec<MixResult>,
    /// Why the measurement has failed, or the deletion of the znodes after it.
    pub error: Option<LoadError>,
    /// The znode that may be left behind because of that error.
    pub leftover: Option<String>,
}

impl Load {
    /// Runs the benchmark and returns the results of each mix. A mix is omitted if the rate search finds no rate for
    /// it.
    ///
    /// # Errors
    /// If the load cannot be generated, or a server does not respond. The test znodes may then be left behind.
    pub fn run(&self, progress: &dyn Fn(Progress<'_>)) -> Result<Vec<MixResult>, LoadError> {
        let finished = self.run_with(&Access::default(), progress);
        finished.error.map_or(Ok(finished.outcomes), Err)
    }

    /// Like [`run`](Load::run), with credentials or a chroot. It also returns the results if only the deletion fails.
    pub fn run_with(&self, access: &Access, progress: &dyn Fn(Progress<'_>)) -> Finished {
        let finished = run_with_sockets(self.drive(access, progress)).map_err(LoadError::Runtime);
        finished.flatten().unwrap_or_else(|error| Finished {
            outcomes: Vec::new(),
            error: Some(error),
            leftover: None,
        })
    }

    /// Meets the other generators, if there are any, and runs all phases. An error precedes the creation of any znode.
    async fn drive(&self, access: &Access, progress: &dyn Fn(Progress<'_>)) -> Result<Finished, LoadError> {
        let Some(shared) = &self.run else {
            let measured = Run::measure_all(self, access, None, progress).await;
            return self.clean_up(measured, access, progress).await;
        };
        progress(Progress::Phase(Phase::Meeting));
        let meeting = Meeting::join(self, shared, access).await?;
        progress(Progress::Joined(meeting.own_number() + 1, shared.generators));
        let load = Load {
            id: meeting.run_id(),
            ..self.clone()
        };
        let run = Run::measure_all(&load, access, Some(&meeting), progress);
        let measured = future::or(run, async { Err(meeting.until_broken().await) }).await;
        meeting.leave().await;
        load.clean_up(measured, access, progress).await
    }

    /// Deletes the znodes, unless they are to be kept, or a server has failed.
    async fn clean_up(
        &self,
        measured: Result<(Team<'_>, Vec<MixResult>), LoadError>,
        access: &Access,
        progress: &dyn Fn(Progress<'_>),
    ) -> Result<Finished, LoadError> {
        let mut finished = Finished {
            outcomes: Vec::new(),
            error: None,
            leftover: None,
        };
        let is_clean = match measured {
            Ok((team, outcomes)) => {
                finished.outcomes = outcomes;
                if !self.keep {
                    progress(Progress::Phase(Phase::Clearing));
                    let clearing = team.execute(Order::Clear);
                    finished.error = self.report_steps(Phase::Clearing, None, progress, clearing).await.err();
                }
                finished.error.is_none()
            }
            Err(error @ (LoadError::Session { .. } | LoadError::AuthFailed | LoadError::NoChroot)) => {
                return Err(error);
            }
            Err(error) => {
                // The generator that would have deleted the znodes may be the one that is gone.
                let may_clear = matches!(error, LoadError::Meeting(_)) && !self.keep;
                finished.error = Some(error);
                let clearing = self.report_steps(Phase::Clearing, None, progress, self.clear_alone(access));
                may_clear && clearing.await.is_ok()
            }
        };
        finished.leftover = (!is_clean).then(|| format!("{}{}", access.chroot, self.parent()));
        Ok(finished)
    }

    /// Deletes the znodes with a new session. That fails while another generator still writes, which then tries too.
    async fn clear_alone(&self, access: &Access) -> Result<(), LoadError> {
        let (pool, tasks) = SessionPool::open_one(self, access).await?;
        let cleared = pool.clear().await;
        pool.end().await;
        tasks.cancel().await;
        cleared
    }

    /// Runs `work`, and reports the steps that the threads have done, at intervals and at the end.
    async fn report_steps<T>(
        &self,
        phase: Phase<'_>,
        total: Option<usize>,
        progress: &dyn Fn(Progress<'_>),
        work: impl Future<Output = T>,
    ) -> T {
        self.steps_done.store(0, Ordering::Relaxed);
        let report = || progress(Progress::Steps(phase, self.steps_done.load(Ordering::Relaxed), total));
        let reporting = async {
            loop {
                sleep(PROGRESS_INTERVAL).await;
                report();
            }
        };
        let result = future::or(work, reporting).await;
        report();
        result
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }
}

/// A generator whose sessions are open.
struct Run<'l, 'r> {
    load: &'l Load,
    team: Team<'l>,
    meeting: Option<&'r Meeting>,
    progress: &'r dyn Fn(Progress<'_>),
    /// The number of rounds so far.
    rounds: u32,
}

impl<'l, 'r> Run<'l, 'r> {
    /// Opens the sessions, creates the znodes, and measures all mixes. Returns the threads and the results.
    async fn measure_all(
        load: &'l Load,
        access: &Access,
        meeting: Option<&'r Meeting>,
        progress: &'r dyn Fn(Progress<'_>),
    ) -> Result<(Team<'l>, Vec<MixResult>), LoadError> {
        progress(Progress::Phase(Phase::Connecting));
        let share = Share {
            index: meeting.map_or(0, Meeting::own_number),
            count: load.total_threads() / load.threads,
        };
        let sessions = share.of(load.sessions).len() + share.of(load.idle).len();
        let starting = Team::start(load, access, share.index);
        let team = load
            .report_steps(Phase::Connecting, Some(sessions), progress, starting)
            .await?;
        let mut run = Run {
            load,
            team,
            meeting,
            progress,
            rounds: 0,
        };

        run.fill(share.of(load.nodes as usize).len()).await?;
        let mut outcomes = Vec::new();
        for mix in load.mixes.iter().take_while(|_| !load.is_stopped()) {
            outcomes.extend(run.run_mix(mix).await?);
        }
        if let Some(meeting) = meeting {
            meeting.finish().await?;
        }
        Ok((run.team, outcomes))
    }

    /// Creates the directories and this generator's `nodes` znodes, and waits until all servers have them.
    async fn fill(&self, nodes: usize) -> Result<(), LoadError> {
        (self.progress)(Progress::Phase(Phase::Filling));
        for (order, total) in [(Order::CreateDirectories, None), (Order::CreateNodes, Some(nodes))] {
            let creating = self.team.execute(order);
            self.load
                .report_steps(Phase::Filling, total, self.progress, creating)
                .await?;
            self.wait_for_others().await?;
        }
        self.team.execute(Order::Prepare).await?;
        self.wait_for_others().await
    }

    async fn run_mix(&mut self, mix: &Mix) -> Result<Option<MixResult>, LoadError> {
        let load = self.load;
        (self.progress)(Progress::Phase(Phase::WarmingUp(mix)));
        let warm_up = self.next_round(mix, load.pace, load.warm_up);
        self.team.execute(Order::WarmUp(warm_up)).await?;

        (self.progress)(Progress::Phase(Phase::Measuring(mix)));
        if let Some(log) = &load.log {
            log.comment(format!("{mix}, {}", load.pace));
        }
        match load.p99_max {
            None => self.measure(mix, load.pace).await.map(Some),
            Some(p99) => self.search(mix, p99).await,
        }
    }

    /// Searches for the highest rate that meets the p99 target, and returns the results at that rate. All generators
    /// have the same results, so they try the same rates.
    async fn search(&mut self, mix: &Mix, p99: Duration) -> Result<Option<MixResult>, LoadError> {
        let (Pace::Random(first) | Pace::Even(first)) = self.load.pace else {
            return Ok(None);
        };
        let mut search = RateSearch::from(first);
        let mut best = None;
        while let Some(rate) = search.rate()
            && !self.load.is_stopped()
        {
            let outcome = self.measure(mix, self.load.pace.at(rate)).await?;
            let measured = outcome.quantile(0.99);
            (self.progress)(Progress::Tried(rate, measured, outcome.answered()));
            let meets_target = measured <= p99;
            search.on_tried(meets_target);
            if meets_target {
                best = Some(outcome);
            }
        }
        Ok(best)
    }

    /// Runs one measurement, and returns the results of all generators.
    async fn measure(&mut self, mix: &Mix, pace: Pace) -> Result<MixResult, LoadError> {
        self.wait_for_others().await?;
        let round = self.next_round(mix, pace, self.load.time);
        let on_second = |second: &SecondStats| (self.progress)(Progress::Second(second));
        let own = self.team.measure(round, on_second).await?;
        match self.meeting {
            Some(meeting) => meeting.merge(own).await,
            None => Ok(own),
        }
    }

    fn next_round(&mut self, mix: &Mix, pace: Pace, time: Duration) -> Round {
        self.rounds += 1;
        Round {
            number: self.rounds,
            mix: mix.clone(),
            pace,
            begin: Instant::now() + HEAD_START,
            time,
        }
    }

    async fn wait_for_others(&self) -> Result<(), LoadError> {
        match self.meeting {
            Some(meeting) => meeting.barrier().await,
            None => Ok(()),
        }
    }
}
