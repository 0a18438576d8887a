//! Soak: three healthy members at full load. Counts how often a member nevertheless starts an election or suspects
//! another member of having failed. Both counts should be zero.
//!
//! One iteration is one request, with three gets per set. The counts come from the members' `mntr` output.

use std::io;

use support::four_letter;

use crate::server::Server;
use crate::trial::{P99, Trial};

/// The `mntr` counters and their row names. ZooKeeper does not have the second counter.
const COUNTS: [(&str, &str); 2] = [
    ("zk_looking_count", "elections begun"),
    ("zk_suspicions_count", "members suspected"),
];

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let members = trial.warm_servers()?;
    let before = COUNTS.map(|(counter, _)| sum(&members, counter));
    let outcome = trial.run(&trial.load(&members, "get=3,set=1"))?.remove(0);
    trial.add("seconds", outcome.elapsed().as_secs_f64());
    trial.add_latencies("get=3,set=1", &outcome, &[P99]);
    for ((counter, name), before) in COUNTS.into_iter().zip(before) {
        if let (Some(before), Some(after)) = (before?, sum(&members, counter)?) {
            trial.add(name, after - before);
        }
    }
    Ok(())
}

/// Returns the sum of a counter over all members, or `None` if they do not report it.
fn sum(members: &[Server], counter: &str) -> io::Result<Option<f64>> {
    let mut sum = 0.0;
    for member in members {
        let answer = four_letter::ask(member.address(), "mntr")?;
        let line = answer.lines().find_map(|line| line.strip_prefix(counter));
        let Some(value) = line.and_then(|line| line.trim().parse::<f64>().ok()) else {
            return Ok(None);
        };
        sum += value;
    }
    Ok(Some(sum))
}
