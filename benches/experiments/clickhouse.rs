//! ClickHouse: the number of requests and the time of KeeperMap and S3Queue statements.
//!
//! The test suite's `clickhouse.py` runs the statements in ClickHouse's engine, which is connected to a follower.

use std::io;
use std::process::Command;
use std::time::Instant;

use support::{command, needs, peers};

use super::failover::find;
use crate::server::LIMIT;
use crate::trial::Trial;

/// Runs one round on one ensemble.
///
/// # Errors
/// Returns I/O errors.
///
/// # Panics
/// Panics if a statement fails or returns a wrong result.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let members = trial.warm_servers()?;
    let follower = members[find(&members, "follower")?].address().to_string();
    let mut script = Command::new(needs::installed(peers::directory().join("clickhouse/bin/python")));
    script
        .arg(peers::sources().join("clickhouse.py"))
        .args([&follower, "keeper_map", "s3_queue"]);
    let mut run_script = || command::run(&mut script, LIMIT).expect_success("clickhouse.py").stdout;

    let begin = Instant::now();
    while begin.elapsed() < trial.program.warm_up(trial.setup.warm_up) {
        run_script();
    }
    let output = run_script();

    // Each statement has two lines: its name, and its figures.
    let lines: Vec<&str> = output.lines().collect();
    for (column, unit) in ["requests", "ms"].into_iter().enumerate() {
        let mut total = 0.0;
        for [statement, figures] in lines.as_chunks().0 {
            let value = figures
                .split(' ')
                .nth(column)
                .and_then(|figure| figure.parse::<f64>().ok());
            let value = value.ok_or_else(|| io::Error::other(format!("{statement}: no {unit} in {figures:?}")))?;
            trial.add(&format!("{statement}: {unit}"), value);
            total += value;
        }
        trial.add(&format!("all statements: {unit}"), total);
    }
    Ok(())
}
