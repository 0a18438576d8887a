//! End to end: Ringkeeper and ZooKeeper under the same load, in turns, in one run.
//!
//! Flow       for each experiment and each round: one program after the other -> a table of medians, and a page.
//!            `benches/compare saturate latency --rounds 5`
//! Invariant  without `--bench` (as `cargo test` runs it) everything happens once, small, against Ringkeeper only, so
//!            that this cannot rot.
//! Absent     a threshold: figures are for people, and depend on the host that is printed with them.
//!
//! Called with `server` it *is* the server: what is measured is what was compiled, never a stale binary. `--server`
//! names another.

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
    /// What to measure; all if nothing is named.
    experiments: Vec<Experiment>,
    /// Sizes of the ensembles; 1 is a server alone.
    #[arg(long, value_delimiter = ',', default_values_t = [1, 3])]
    members: Vec<usize>,
    /// Rounds of each experiment; the programs take turns.
    #[arg(long, default_value_t = 5)]
    rounds: u32,
    /// Seconds per measurement.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Seconds of warm-up of each fresh server.
    #[arg(long, default_value_t = 12.0)]
    warm_up: f64,
    /// Sessions at saturation.
    #[arg(long, default_value_t = 64)]
    sessions: usize,
    /// Requests outstanding on each of them.
    #[arg(long, default_value_t = 16)]
    outstanding: usize,
    /// Sets per second of the moderate rate.
    #[arg(long, default_value_t = 4_000.0)]
    rate: f64,
    /// Idle sessions, and watchers of one node.
    #[arg(long, default_value_t = 10_000)]
    idle: usize,
    /// Who is measured, in this order. etcd takes part in saturate and latency only.
    #[arg(long, value_delimiter = ',', default_values = ["ringkeeper", "zookeeper", "zookeeper38", "etcd"])]
    programs: Vec<Name>,
    /// A Ringkeeper binary; by default the server that was compiled into this one.
    #[arg(long)]
    server: Option<PathBuf>,
    /// Another Ringkeeper binary, as of the commit before a change; measured in turns with the rest.
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Where the servers' directories are made.
    #[arg(long)]
    directory: Option<PathBuf>,
    /// Writes a page with curves and timelines of the middle rounds.
    #[arg(long)]
    html: Option<PathBuf>,
    /// Writes the curves of `growth` as SVG into this directory.
    #[arg(long)]
    charts: Option<PathBuf>,
    /// Given by `cargo bench`.
    #[arg(long, hide = true)]
    bench: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Name {
    Ringkeeper,
    /// Ringkeeper whose syncs never hold up a thread.
    Buffered,
    /// Ringkeeper whose syncs always do.
    Blocking,
    /// 3.9.5.
    Zookeeper,
    /// Debian's 3.8.0.
    Zookeeper38,
    /// Debian's 3.4.
    Etcd,
    /// What answers without knowing anything, to see what runtime and kernel leave; for `saturate`.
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
    /// Whether it says anything about so many members.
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
            counts::steps(&operation, count.expect("we wrote it"));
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
        let still = probe::standstill(&setup.base)?;
        println!("\nIn a second with busy CPUs and a busy disk everything stood still for {} ms", still.as_millis());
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
        // Who comes behind a program that has used up what the host allows would always be the same one.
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
    let program = |name: &Name| match name {
        Name::Ringkeeper => ours.clone(),
        Name::Buffered => Program::Strategy(binary.clone(), "buffered"),
        Name::Blocking => Program::Strategy(binary.clone(), "blocking"),
        Name::Zookeeper => Program::ZooKeeper395,
        Name::Zookeeper38 => Program::ZooKeeper380,
        Name::Etcd => Program::Etcd,
        Name::Echo => Program::Echo,
    };
    let mut programs: Vec<_> = arguments.programs.iter().map(program).collect();
    if let Some(baseline) = &arguments.baseline {
        programs.push(Program::Baseline(absolute(baseline)?));
    }
    Ok(programs)
}

/// Cargo runs benches in their package's directory, where a relative path means something else.
fn absolute(binary: &Path) -> io::Result<PathBuf> {
    let explained = |error| io::Error::other(format!("{}: {error}; give its absolute path", binary.display()));
    binary.canonicalize().map_err(explained)
}

/// Lets this process and its servers open so many descriptors, as far as the kernel allows it.
fn allow_descriptors(count: u64) -> io::Result<()> {
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < count) {
        let maximum = limit.maximum.map(|maximum| maximum.max(count));
        setrlimit(Resource::Nofile, Rlimit { current: Some(count), maximum })?;
    }
    Ok(())
}
