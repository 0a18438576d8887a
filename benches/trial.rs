//! One run of one experiment for one program: starts its servers, runs loads against them, and records the results.

use std::cell::RefCell;
use std::time::Duration;
use std::{io, thread};

use load::generator::Progress;
use load::outcome::MixResult;
use load::plan::Load;
use load::report::Measurement;
use load::workload::{Mixes, Pace};

use crate::report::Report;
use crate::server::{Program, Server};
use crate::{Setup, process};

/// The default number of znodes in a load.
const NODES: u32 = 10_000;
/// Long enough that no experiment outlasts it, and that a busy server does not expire the sessions.
const SESSION_TIMEOUT: Duration = Duration::from_secs(60);

/// One run of one experiment for one program.
#[derive(Debug)]
pub struct Trial<'t> {
    /// The program to measure.
    pub program: &'t Program,
    /// The ensemble size; 1 is a standalone server.
    pub members: usize,
    /// The number of the round, from 0.
    pub round: usize,
    /// The sizes and durations to use.
    pub setup: &'t Setup,
    /// The report that receives the results.
    pub report: &'t mut Report,
}

/// All reported quantiles, with their names.
pub const ALL: &[(&str, f64)] = &[("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

impl Trial<'_> {
    /// Starts new servers and waits until they serve. `lines` are added to their zoo.cfg.
    ///
    /// # Errors
    /// Fails if a server does not start serving in time.
    pub fn start(&self, lines: &str) -> io::Result<Vec<Server>> {
        Server::start_members(self.program, &self.setup.base, self.members, lines)
    }

    /// Returns a load whose sessions are spread over all servers and keep a window of requests outstanding.
    pub fn load(&self, servers: &[Server], mixes: &str) -> Load {
        let Mixes(mixes) = mixes.parse().expect("experiments use valid mixes");
        Load {
            sessions: self.setup.sessions,
            session_timeout: SESSION_TIMEOUT,
            // The mixes share the warm-up time of a new server.
            warm_up: self.program.warm_up(self.setup.warm_up) / u32::try_from(mixes.len()).expect("a few"),
            mixes,
            pace: Pace::Outstanding(self.setup.outstanding),
            nodes: NODES.min(self.setup.million),
            time: self.setup.time,
            // The echo server has no znodes to delete, and cannot report that.
            keep: *self.program == Program::Echo,
            ..Load::of(servers.iter().map(Server::address).collect())
        }
    }

    /// Adds one round's value.
    pub fn add(&mut self, row: &str, value: f64) {
        self.report.add(self.program, row, value, None);
    }

    /// Adds one round's value of a latency quantile. Those above the median are reported with the steal time.
    pub fn add_quantile(&mut self, row: &str, quantile: f64, value: f64, steal_percent: f64) {
        self.report
            .add(self.program, row, value, (quantile > 0.5).then_some(steal_percent));
    }

    /// Adds one round's value at `size`, both as a row and as a point on the named curve.
    pub fn add_point(&mut self, curve: &str, size: usize, value: f64) {
        self.report.add_point(self.program, curve, size, value);
    }

    /// Adds a load's latencies in ms, and the load's measurement for the HTML page.
    pub fn add_latencies(&mut self, name: &str, outcome: &MixResult, quantiles: &[(&str, f64)]) {
        for (label, quantile) in quantiles {
            let latency_ms = outcome.quantile(*quantile).as_secs_f64() * 1e3;
            self.add_quantile(
                &format!("{name}: {label} ms"),
                *quantile,
                latency_ms,
                outcome.steal_percent,
            );
        }
        self.report.add_measurement(
            self.program,
            Measurement {
                mix: name.to_owned(),
                ..outcome.into()
            },
        );
    }

    /// Runs a load. `seen` is called at the start of each phase.
    ///
    /// # Errors
    /// Fails if the load produces no result.
    ///
    /// # Panics
    /// Panics if a request was refused or lost, because the result would include a failure.
    pub fn run(&self, load: &Load, seen: &dyn Fn()) -> io::Result<Vec<MixResult>> {
        let progress = |progress: Progress<'_>| {
            if let Progress::Phase(_) = progress {
                seen();
            }
        };
        let outcomes = load
            .run(&progress)
            .map_err(|error| io::Error::other(error.to_string()))?;
        for outcome in &outcomes {
            let failed = outcome
                .count
                .tallies
                .iter()
                .map(|tally| tally.refused + tally.lost)
                .sum::<u64>();
            assert!(
                failed == 0 || !outcome.steps.is_empty(),
                "{failed} requests of {} failed",
                outcome.mix
            );
        }
        Ok(outcomes)
    }

    /// Runs loads of one mix each at the same time, with a generator thread for each.
    ///
    /// # Errors
    /// The same as for `run`.
    pub fn run_together(&self, loads: &[Load]) -> io::Result<Vec<MixResult>> {
        thread::scope(|scope| {
            let threads: Vec<_> = loads
                .iter()
                .map(|load| scope.spawn(|| self.run(load, &|| {})))
                .collect();
            threads
                .into_iter()
                .map(|thread| Ok(thread.join().expect("no request fails")?.remove(0)))
                .collect()
        })
    }

    /// Like `run`, but also returns the total CPU time of these processes for each mix.
    ///
    /// # Errors
    /// The same as for `run`.
    pub fn run_timed(&self, load: &Load, process_ids: &[u32]) -> io::Result<Vec<(MixResult, Duration)>> {
        let phases = RefCell::new(Vec::new());
        let cpu_time = || {
            process_ids
                .iter()
                .copied()
                .map(process::cpu_time)
                .sum::<io::Result<Duration>>()
        };
        let outcomes = self.run(load, &|| phases.borrow_mut().push(cpu_time()))?;
        phases.borrow_mut().push(cpu_time());
        // The phases are connecting and filling, then warming up and measuring for each mix.
        let phases = phases.take().into_iter().collect::<io::Result<Vec<_>>>()?;
        let measured = phases[3..].chunks_exact(2).map(|ends| ends[1] - ends[0]);
        Ok(outcomes.into_iter().zip(measured).collect())
    }
}
