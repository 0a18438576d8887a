//! One program's turn at one experiment: its servers, loads over them, and where the figures go.

use std::cell::RefCell;
use std::io;
use std::time::Duration;

use load::generator::Progress;
use load::outcome::Outcome;
use load::plan::Load;
use load::report::Measurement;
use load::workload::{Mixes, Pace};

use crate::Setup;
use crate::report::Report;
use crate::server::{Program, Server};

/// Nodes of a load, unless an experiment says otherwise.
const NODES: u32 = 10_000;
/// Nothing here outlives it, and servers that are busy for long do not expire it.
const SESSION_TIMEOUT: Duration = Duration::from_secs(60);

/// See the head of the file.
#[derive(Debug)]
pub struct Trial<'t> {
    /// Whose turn it is.
    pub program: &'t Program,
    /// Of its ensemble; one is a standalone server.
    pub members: usize,
    /// How large everything is.
    pub setup: &'t Setup,
    /// Where figures go.
    pub report: &'t mut Report,
}

/// Quantiles by their names.
pub const ALL: &[(&str, f64)] = &[("p50", 0.5), ("p99", 0.99), ("p99.9", 0.999), ("max", 1.0)];

impl Trial<'_> {
    /// Fresh servers that serve. `lines` are added to their zoo.cfg.
    ///
    /// # Errors
    /// If one does not serve in time.
    pub fn start(&self, lines: &str) -> io::Result<Vec<Server>> {
        Server::start_members(self.program, &self.setup.base, self.members, lines)
    }

    /// Sessions over all servers that keep requests on their way.
    pub fn load(&self, servers: &[Server], mixes: &str) -> Load {
        let Mixes(mixes) = mixes.parse().expect("an experiment's own words");
        Load {
            sessions: self.setup.sessions,
            session_timeout: SESSION_TIMEOUT,
            // All warm a fresh server up together.
            warm_up: self.setup.warm_up / u32::try_from(mixes.len()).expect("a few"),
            mixes,
            pace: Pace::Outstanding(self.setup.outstanding),
            nodes: NODES.min(self.setup.million),
            time: self.setup.time,
            // It has none, and cannot say so.
            keep: *self.program == Program::Echo,
            ..Load::of(servers.iter().map(Server::address).collect())
        }
    }

    /// Adds one round's value.
    pub fn add(&mut self, row: &str, value: f64) {
        self.report.add(self.program, row, value);
    }

    /// Adds one round's value at a size: a row, and a point of the curve of that name.
    pub fn add_point(&mut self, curve: &str, size: usize, value: f64) {
        self.report.add_point(self.program, curve, size, value);
    }

    /// Adds latencies of a load in ms, and the load itself for the page.
    pub fn add_latencies(&mut self, name: &str, outcome: &Outcome, quantiles: &[(&str, f64)]) {
        for (label, quantile) in quantiles {
            self.add(&format!("{name}: {label} ms"), outcome.quantile(*quantile).as_secs_f64() * 1e3);
        }
        self.report.add_measurement(self.program, Measurement { mix: name.to_owned(), ..outcome.into() });
    }

    /// Carries out a load. `seen` is told of each phase when it begins.
    ///
    /// # Errors
    /// When there is no result.
    ///
    /// # Panics
    /// If a request was refused or lost: the figure would count a failure.
    pub fn run(&self, load: &Load, seen: &dyn Fn()) -> io::Result<Vec<Outcome>> {
        let progress = |progress: Progress<'_>| {
            if let Progress::Phase(_) = progress {
                seen();
            }
        };
        let outcomes = load.run(&progress).map_err(|error| io::Error::other(error.to_string()))?;
        for outcome in &outcomes {
            let failed = outcome.count.tallies.iter().map(|tally| tally.refused + tally.lost).sum::<u64>();
            assert!(failed == 0 || !outcome.steps.is_empty(), "{failed} requests of {} failed", outcome.mix);
        }
        Ok(outcomes)
    }

    /// As `run`, with the CPU time that all servers together took for each mix.
    ///
    /// # Errors
    /// As `run`.
    pub fn run_timed(&self, load: &Load, servers: &[Server]) -> io::Result<Vec<(Outcome, Duration)>> {
        let phases = RefCell::new(Vec::new());
        let cpu_time = || servers.iter().map(Server::cpu_time).sum::<io::Result<Duration>>();
        let outcomes = self.run(load, &|| phases.borrow_mut().push(cpu_time()))?;
        phases.borrow_mut().push(cpu_time());
        // Connecting and filling, then warming up and measuring for each mix.
        let phases = phases.take().into_iter().collect::<io::Result<Vec<_>>>()?;
        let measured = phases[3..].chunks_exact(2).map(|ends| ends[1] - ends[0]);
        Ok(outcomes.into_iter().zip(measured).collect())
    }
}
