//! Many clients that do not pipeline, as most applications behave: gets, sets, and a mix with watches and multis.
//!
//! One iteration is one request in a closed loop. The kernel has most of the work, and the generator needs about as
//! much CPU time as the server. The server's CPU time therefore tells more than its rate.

use std::io;

use load::plan::Load;
use load::workload::Pace;

use super::saturate;
use crate::Setup;
use crate::server::Server;
use crate::trial::Trial;

/// There are this many times the sessions of `saturate`.
const SESSIONS_FACTOR: usize = 8;

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.warm_servers()?;
    let sessions = sessions(trial.setup);
    let process_ids: Vec<u32> = servers.iter().map(Server::process_id).collect();
    let load = trial.load(&servers, "set;get;get=4,watch=2,set=1,insert=1");
    let load = Load {
        sessions,
        pace: Pace::Outstanding(1),
        ..load
    };
    for (outcome, cpu) in trial.run_timed(&load, &process_ids)? {
        saturate::add(trial, &format!("{sessions} clients, {}", outcome.mix), &outcome, cpu);
    }
    Ok(())
}

/// Returns the number of clients.
pub(super) fn sessions(setup: &Setup) -> usize {
    setup.sessions * SESSIONS_FACTOR
}
