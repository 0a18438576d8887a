//! Fail-over: the leader is killed while clients write. For how long none of them has success, and the one that waits longest.
//!
//! One iteration is one death; sessions write one node after the other and go to another member when they lose theirs.

use std::io;

use load::fault::Fault;
use load::plan::Load;
use load::workload::Pace;
use support::four_letter;

use crate::server::Server;
use crate::trial::Trial;

/// Who writes.
const SESSIONS: usize = 6;

/// One round of one program.
///
/// # Errors
/// The kernel's, or the server's code.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.start("")?;
    let leader = find(&servers, "leader")?;
    let kill = Fault { at: trial.setup.time / 2, command: format!("kill -9 {}", servers[leader].process_id()) };
    let load = trial.load(&servers, "set");
    let load = Load { sessions: SESSIONS, pace: Pace::Outstanding(1), faults: vec![kill], ..load };
    let outcome = trial.run(&load, &|| {})?.remove(0);
    let longest = outcome.sessions.iter().map(|one| one.gap.longest).max().expect("there are sessions");
    trial.add("leader killed: no success of anybody for ms", outcome.count.gap.longest.as_secs_f64() * 1e3);
    trial.add("leader killed: no success of one session for ms", longest.as_secs_f64() * 1e3);
    trial.add_latencies("set while the leader is killed", &outcome, &[("max", 1.0)]);
    Ok(())
}

/// The first member with such a role.
pub(super) fn find(members: &[Server], role: &str) -> io::Result<usize> {
    for (index, member) in members.iter().enumerate() {
        if four_letter::ask(member.address(), "srvr")?.contains(&format!("Mode: {role}")) {
            return Ok(index);
        }
    }
    Err(io::Error::other(format!("no member is a {role}")))
}
