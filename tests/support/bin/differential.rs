//! Runs seeds of the differential test:
//! `differential [--against PATH] [--proxy PATH] [--seed N] [--seeds N] [--ops N] [--jobs N]`.
//!
//! Without `--against`, a real ZooKeeper is compared with itself. That must never diverge, which validates the test
//! itself. The test suite has its own `differential.rs`; this program is for replaying one seed and for long runs.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

use std::env;
use std::path::PathBuf;
use std::process::ExitCode;

use support::differential::report::{Divergence, describe};
use support::differential::{Range, Subject, run_seeds};
use support::server::Kind;

fn main() -> ExitCode {
    let mut range = Range {
        first: 1,
        seeds: 1,
        operations: 500,
        jobs: 2,
    };
    let mut subject = Subject {
        kind: Kind::ZooKeeper395,
        proxy: None,
    };

    let mut arguments = env::args().skip(1);
    while let Some(name) = arguments.next() {
        let value = arguments.next().unwrap_or_default();
        match (name.as_str(), value.parse::<u64>()) {
            ("--against", _) => subject.kind = Kind::Ringkeeper(PathBuf::from(&value)),
            ("--proxy", _) => subject.proxy = Some(PathBuf::from(&value)),
            ("--seed", Ok(number)) => range.first = number,
            ("--seeds", Ok(number)) => range.seeds = number,
            ("--ops", Ok(number)) => range.operations = number as usize,
            ("--jobs", Ok(number)) => range.jobs = number as usize,
            _ => {
                eprintln!(
                    "invalid option: {name} {value}\nusage: differential [--against PATH] [--proxy PATH] [--seed N] \
                     [--seeds N] [--ops N] [--jobs N]"
                );
                return ExitCode::from(2);
            }
        }
    }

    let diverged = run_seeds(&range, &subject, &print_outcome);
    if diverged.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn print_outcome(seed: u64, divergence: Option<Box<Divergence>>) {
    let names = ["ZooKeeper 3.9.5", "the server under test"];
    match divergence {
        None => println!("seed {seed}: no divergence"),
        Some(divergence) => println!("{}", describe(&divergence, names)),
    }
}
