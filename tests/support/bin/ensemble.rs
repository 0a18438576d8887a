//! Runs fault scenarios on ensembles of any mix of server kinds.
//!
//! ```text
//! ensemble [--kinds K,K,K] [--test NAME] [--other KIND] [--observers N] [--seed N] [--rounds N] [--ringkeeper PATH]
//!          [--delay-ms N]
//! ```
//!
//! The kinds are `zookeeper395`, `zookeeper380`, `zookeeper363` and `ringkeeper`; `--ringkeeper` gives the path of the
//! binary. A kind can also be the path of another Ringkeeper binary, such as an earlier release; it must contain a
//! slash. `--other` is the kind that the `rolling` scenario replaces members with. `--delay-ms` is the time that a
//! packet takes from one member to another, and requires root.
//!
//! `--test` can be repeated. Without it, all scenarios run. The test suite runs a subset of these combinations.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

use std::env;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use support::scenario::{self, Run};
use support::server::Kind;

fn main() -> ExitCode {
    match parse(env::args().skip(1)) {
        Ok(options) => options.run(),
        Err(problem) => {
            eprintln!("{problem}; the options are documented in tests/support/bin/ensemble.rs");
            ExitCode::from(2)
        }
    }
}

/// The command line.
struct Options {
    run: Run,
    /// How often the scenarios are repeated, each time with the next seed.
    rounds: u64,
    /// The names of the scenarios.
    tests: Vec<&'static str>,
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Options, String> {
    let mut kinds = "zookeeper395,zookeeper395,zookeeper395".to_owned();
    let mut other = None;
    let mut ringkeeper = PathBuf::from("ringkeeper");
    let mut tests = Vec::new();
    let mut observers = 0;
    let mut seed = 1;
    let mut rounds = 1;
    let mut delay = Duration::ZERO;

    while let Some(name) = arguments.next() {
        let value = arguments.next().ok_or_else(|| format!("{name} requires a value"))?;
        let number = || value.parse::<u64>().map_err(|error| format!("{name} {value}: {error}"));
        match name.as_str() {
            "--kinds" => kinds = value,
            "--other" => other = Some(value),
            "--ringkeeper" => ringkeeper = PathBuf::from(value),
            "--observers" => observers = number()? as usize,
            "--seed" => seed = number()?,
            "--rounds" => rounds = number()?,
            "--delay-ms" => delay = Duration::from_millis(number()?),
            "--test" => {
                let known = scenario::names().find(|known| *known == value);
                tests.push(known.ok_or_else(|| format!("unknown scenario: {value}"))?);
            }
            _ => return Err(format!("unknown option: {name}")),
        }
    }

    let kinds = Kind::parse_list(&kinds, &ringkeeper)?;
    let mut run = Run::new(&kinds, seed);
    run.observers = observers;
    run.delay = delay;
    if let Some(other) = other {
        run.other = Kind::parse(&other, || ringkeeper)?;
    }
    if tests.is_empty() {
        tests = scenario::names().collect();
    }
    Ok(Options { run, rounds, tests })
}

impl Options {
    fn run(mut self) -> ExitCode {
        let kinds: Vec<String> = self.run.kinds.iter().map(Kind::label).collect();
        for _ in 0..self.rounds {
            for name in &self.tests {
                println!("{name}, {}, seed {}", kinds.join(","), self.run.seed);
                let started = Instant::now();
                self.run.play(name);
                println!("{name}: {:.1} s", started.elapsed().as_secs_f64());
            }
            self.run.seed += 1;
        }
        ExitCode::SUCCESS
    }
}
