//! Runs fault scenarios on ensembles of any mix of server kinds.
//!
//! ```text
//! ensemble [--kinds K,K,K] [--test NAME] [--other KIND] [--observers N] [--seed N] [--rounds N] [--ringkeeper PATH]
//! ```
//!
//! The kinds are `zookeeper395`, `zookeeper380`, `zookeeper363` and `ringkeeper`; `--ringkeeper` gives the path of the
//! binary. Without `--test`, all scenarios run. `--other` is the kind that the `rolling` scenario replaces members
//! with. The test suite runs a subset of these combinations.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

use std::env;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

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
            "--test" => {
                let known = scenario::ALL.iter().find(|(known, _)| *known == value);
                let (name, _) = known.ok_or_else(|| format!("unknown scenario: {value}"))?;
                tests.push(*name);
            }
            _ => return Err(format!("unknown option: {name}")),
        }
    }

    let kinds = Kind::parse_list(&kinds, &ringkeeper)?;
    let mut run = Run::new(&kinds, seed);
    run.observers = observers;
    if let Some(other) = other {
        run.other = Kind::parse(&other, || ringkeeper)?;
    }
    if tests.is_empty() {
        tests = scenario::ALL.iter().map(|(name, _)| *name).collect();
    }
    Ok(Options { run, rounds, tests })
}

impl Options {
    fn run(mut self) -> ExitCode {
        let kinds: Vec<String> = self.run.kinds.iter().map(Kind::to_string).collect();
        for _ in 0..self.rounds {
            for name in &self.tests {
                println!("{name}, {}, seed {}", kinds.join(","), self.run.seed);
                let scenario = scenario::named(name).expect("the name was validated during parsing");
                let started = Instant::now();
                scenario(&self.run);
                println!("{name}: {:.1} s", started.elapsed().as_secs_f64());
            }
            self.run.seed += 1;
        }
        ExitCode::SUCCESS
    }
}
