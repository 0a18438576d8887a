//! End-to-end benchmark: runs Ringkeeper and ZooKeeper under the same load, alternating within one run.
//!
//! In each round of each experiment, the programs run one after another. The result is a table of medians and,
//! optionally, an HTML page. Example: `benches/compare saturate latency --rounds 5`.
//!
//! Without `--bench` (as under `cargo test`), every experiment runs once, at a small size and against Ringkeeper only,
//! so that this code keeps working. There are no pass or fail thresholds: the results depend on the host, which is
//! printed with them.
//!
//! When called with `server`, this binary runs the server itself, so a stale binary is never measured. `--server`
//! selects a different binary.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs, io};

use clap::{Parser, ValueEnum};
use load::host::{Host, load_average};
use load::page::page;
use load::report::{Measurement, Report as LoadReport};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tuning::probe;

use benches::experiments::{
    counts, failover, growth, idle, latency, million, pace, recipes, rejoin, saturate, soak, stall, tls,
};
use benches::report::Report;
use benches::server::Program;
use benches::trial::Trial;
use benches::{Setup, echo};

/// Compares Ringkeeper with ZooKeeper, end to end.
#[derive(Debug, Parser)]
struct Arguments {
    /// Experiments to run; all by default.
    experiments: Vec<Experiment>,
    /// Ensemble sizes; 1 is a standalone server.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 3])]
    members: Vec<usize>,
    /// Rounds of each experiment; the programs take turns.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Seconds per measurement.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Seconds of warm-up for each newly started server.
    #[arg(long, default_value_t = 12.0)]
    warm_up: f64,
    /// Number of sessions at saturation.
    #[arg(long, default_value_t = 64)]
    sessions: usize,
    /// Outstanding requests per session at saturation.
    #[arg(long, default_value_t = 16)]
    outstanding: usize,
    /// Moderate write rate, in sets per second.
    #[arg(long, default_value_t = 4_000.0)]
    rate: f64,
    /// Number of idle sessions, and of watchers on one znode.
    #[arg(long, default_value_t = 10_000)]
    idle: usize,
    /// Programs to measure, in this order. etcd takes part in saturate and latency only.
    #[arg(long, value_delimiter = ',', default_values = ["ringkeeper", "zookeeper", "zookeeper38", "etcd"])]
    programs: Vec<ProgramName>,
    /// Ringkeeper binary to measure; by default, the server compiled into this benchmark.
    #[arg(long)]
    server: Option<PathBuf>,
    /// Second Ringkeeper binary to compare with, such as a build from before a change.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Directory under which the servers' directories are created.
    #[arg(long)]
    directory: Option<PathBuf>,
    /// Write an HTML page with the curves and timelines of the median rounds.
    #[arg(long)]
    html: Option<PathBuf>,
    /// Write the curves of `growth` as SVG files into this directory.
    #[arg(long)]
    charts: Option<PathBuf>,
    /// Passed by `cargo bench`.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ProgramName {
    Ringkeeper,
    /// Ringkeeper with syncs that never block a thread.
    Buffered,
    /// Ringkeeper with syncs that always block the thread.
    Blocking,
    /// ZooKeeper 3.9.5.
    Zookeeper,
    /// Debian's ZooKeeper 3.8.0.
    Zookeeper38,
    /// Debian's etcd 3.4.
    Etcd,
    /// A server that sends a fixed reply, to measure the limit set by the runtime and the kernel; for `saturate`.
    Echo,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Experiment {
    Saturate,
    Latency,
    Pace,
    Counts,
    Idle,
    Million,
    Stall,
    Failover,
    Rejoin,
    Soak,
    Growth,
    Recipes,
    Tls,
}

impl Experiment {
    /// Returns whether the experiment is meaningful for an ensemble of this size.
    fn is_for(self, members: usize) -> bool {
        match self {
            Self::Saturate | Self::Latency | Self::Pace | Self::Million => true,
            Self::Counts | Self::Idle | Self::Stall | Self::Growth | Self::Recipes | Self::Tls => members == 1,
            Self::Failover | Self::Rejoin | Self::Soak => members > 1,
        }
    }

    fn is_for_etcd(self) -> bool {
        matches!(self, Self::Saturate | Self::Latency)
    }

    fn run(self, trial: &mut Trial<'_>) -> io::Result<()> {
        match self {
            Self::Saturate => saturate::run(trial),
            Self::Latency => latency::run(trial),
            Self::Pace => pace::run(trial),
            Self::Counts => counts::run(trial),
            Self::Idle => idle::run(trial),
            Self::Million => million::run(trial),
            Self::Stall => stall::run(trial),
            Self::Failover => failover::run(trial),
            Self::Rejoin => rejoin::run(trial),
            Self::Soak => soak::run(trial),
            Self::Growth => growth::run(trial),
            Self::Recipes => recipes::run(trial),
            Self::Tls => tls::run(trial),
        }
    }
}

fn main() -> ExitCode {
    let mut arguments = env::args().skip(1);
    let done = match (arguments.next().as_deref(), arguments.next()) {
        (Some("server"), _) => return ringkeeper::command::run(),
        (Some(counts::STEPS), Some(operation)) => {
            let count = arguments.next().and_then(|count| count.parse().ok());
            counts::steps(&operation, count.expect("the parent process passes a valid count"));
            Ok(())
        }
        (Some("echo"), Some(address)) => address.parse().map_err(io::Error::other).and_then(echo::run),
        _ => measure(&Arguments::parse()),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn measure(arguments: &Arguments) -> io::Result<()> {
    let setup = if arguments.bench { setup(arguments) } else { Setup::small() };
    allow_descriptors(setup.idle as u64 + 2_000)?;
    let host = Host::read(Some(&setup.base), Duration::ZERO)?;
    println!("{host}");
    if arguments.bench {
        let still = probe::stall_time(&setup.base)?;
        println!("\nLongest stall during one second with busy CPUs and a busy disk: {} ms", still.as_millis());
    }
    let programs = programs(arguments)?;
    let mut pages: Vec<Vec<Measurement>> = vec![Vec::new(); programs.len()];
    for experiment in Experiment::value_variants() {
        let is_wanted = arguments.experiments.is_empty() || arguments.experiments.contains(experiment);
        for members in arguments.members.iter().filter(|members| is_wanted && experiment.is_for(**members)) {
            let heading = format!("{experiment:?}, {members} member{}", if *members == 1 { "" } else { "s" });
            let report = compare(*experiment, *members, &programs, &setup)?;
            println!("\n{heading}\n\n{report}");
            if let Some(directory) = &arguments.charts {
                fs::create_dir_all(directory)?;
                for (curve, svg) in report.charts() {
                    let name = curve.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
                    fs::write(directory.join(format!("{name}.svg")), svg)?;
                }
            }
            for (page, program) in pages.iter_mut().zip(&programs) {
                let named = |one: Measurement| Measurement { mix: format!("{heading}: {}", one.mix), ..one };
                page.extend(report.middle_rounds(program.name()).into_iter().map(named));
            }
        }
    }
    println!("load average at the end: {}", load_average()?);
    let command = env::args().skip(1).collect::<Vec<_>>().join(" ");
    let runs = pages.into_iter().map(|measurements| LoadReport {
        command: format!("benches/compare {command}"),
        host: host.clone(),
        measurements,
    });
    let runs: Vec<_> = runs.collect();
    let named: Vec<_> = programs.iter().map(Program::name).zip(&runs).collect();
    arguments.html.as_ref().map_or(Ok(()), |path| fs::write(path, page(&named)))
}

fn compare(experiment: Experiment, members: usize, programs: &[Program], setup: &Setup) -> io::Result<Report> {
    let mut report = Report::default();
    for round in 1..=setup.rounds {
        eprintln!("{experiment:?}, {members} members, round {round}");
        let speaks = |program: &&Program| **program != Program::Etcd || experiment.is_for_etcd();
        // Rotate the order. Otherwise the same program would always run after one that has used up the host's resource
        // quota.
        let first = round as usize - 1;
        let turns = programs.iter().cycle().skip(first % programs.len()).take(programs.len());
        for program in turns.filter(speaks) {
            experiment.run(&mut Trial { program, members, setup, report: &mut report })?;
        }
    }
    Ok(report)
}

fn setup(arguments: &Arguments) -> Setup {
    Setup {
        base: arguments.directory.clone().unwrap_or_else(env::temp_dir),
        rounds: arguments.rounds,
        time: Duration::from_secs_f64(arguments.seconds),
        warm_up: Duration::from_secs_f64(arguments.warm_up),
        sessions: arguments.sessions,
        outstanding: arguments.outstanding,
        rate: arguments.rate,
        million: 1_000_000,
        idle: arguments.idle,
    }
}

fn programs(arguments: &Arguments) -> io::Result<Vec<Program>> {
    let binary = match &arguments.server {
        Some(path) => absolute(path)?,
        None => env::current_exe()?,
    };
    let ours = Program::Ringkeeper(binary.clone());
    if !arguments.bench {
        return Ok(vec![ours]);
    }
    let program = |name: &ProgramName| match name {
        ProgramName::Ringkeeper => ours.clone(),
        ProgramName::Buffered => Program::Strategy(binary.clone(), "buffered"),
        ProgramName::Blocking => Program::Strategy(binary.clone(), "blocking"),
        ProgramName::Zookeeper => Program::ZooKeeper395,
        ProgramName::Zookeeper38 => Program::ZooKeeper380,
        ProgramName::Etcd => Program::Etcd,
        ProgramName::Echo => Program::Echo,
    };
    let mut programs: Vec<_> = arguments.programs.iter().map(program).collect();
    if let Some(baseline) = &arguments.baseline {
        programs.push(Program::Baseline(absolute(baseline)?));
    }
    Ok(programs)
}

/// Returns the absolute path of `binary`. Cargo runs benchmarks in their package's directory, so a relative path may
/// not mean what the user intended.
fn absolute(binary: &Path) -> io::Result<PathBuf> {
    let explained = |error| io::Error::other(format!("{}: {error}; give its absolute path", binary.display()));
    binary.canonicalize().map_err(explained)
}

/// Raises the descriptor limit of this process and its servers to at least `count`, if the kernel allows it.
fn allow_descriptors(count: u64) -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < count) {
        let maximum = limit.maximum.map(|maximum| maximum.max(count));
        setrlimit(Resource::Nofile, Rlimit { current: Some(count), maximum })?;
    }
    Ok(())
}
