//! Failover: kills the leader while clients write. Measures how long no write succeeds at all, and the longest gap of
//! any one session.
//!
//! One iteration is one kill. Each session writes one znode at a time and moves to another member when it loses its
//! connection.

use std::io;

use load::fault::Fault;
use load::plan::Load;
use load::workload::Pace;
use support::four_letter;

use crate::server::Server;
use crate::trial::Trial;

/// The number of writing sessions.
const SESSIONS: usize = 6;

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.start("")?;
    let leader = find(&servers, "leader")?;
    let kill = Fault { at: trial.setup.time / 2, command: format!("kill -9 {}", servers[leader].process_id()) };
    let load = trial.load(&servers, "set");
    let load = Load { sessions: SESSIONS, pace: Pace::Outstanding(1), faults: vec![kill], ..load };
    let outcome = trial.run(&load, &|| {})?.remove(0);
    let longest = outcome.sessions.iter().map(|one| one.gap.longest).max().expect("there are sessions");
    trial.add("leader killed: longest gap across all sessions, ms", outcome.count.gap.longest.as_secs_f64() * 1e3);
    trial.add("leader killed: longest gap of one session, ms", longest.as_secs_f64() * 1e3);
    trial.add_latencies("set while the leader is killed", &outcome, &[("max", 1.0)]);
    Ok(())
}

/// Returns the index of the first member that has `role`.
pub(super) fn find(members: &[Server], role: &str) -> io::Result<usize> {
    for (index, member) in members.iter().enumerate() {
        if four_letter::ask(member.address(), "srvr")?.contains(&format!("Mode: {role}")) {
            return Ok(index);
        }
    }
    Err(io::Error::other(format!("no member is a {role}")))
}
