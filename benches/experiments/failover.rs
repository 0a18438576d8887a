//! Failover: kills the leader while clients write. Each session writes one znode at a time, and moves to another member
//! when it loses its connection. One iteration is one kill.
//!
//! The first part spreads the sessions over all members. It measures how long no write succeeds at all, and the longest
//! gap of any one session.
//!
//! The second part connects only to the members that survive, and counts their clients' disconnects and failed
//! requests. Its pause is the longest gap between two successful replies of one session. Only the time around the
//! kill is measured, so that unrelated stalls stay out of it. Every kill adds one value to each row.

use std::sync::atomic::Ordering;
use std::sync::mpsc::channel;
use std::time::{Duration, Instant};
use std::{io, thread};

use load::fault::Fault;
use load::generator::{Phase, Progress};
use load::outcome::MixResult;
use load::plan::Load;
use load::workload::Pace;
use support::four_letter;

use crate::server::{LIMIT, Server};
use crate::trial::{MAX, Trial, failed_requests, millis};

/// The number of writing sessions.
const SESSIONS: usize = 6;
/// The number of kills per round in the second part.
const KILLS: u32 = 5;
/// The number of znodes in the second part, which creates them again for each kill.
const NODES: u32 = 100;
/// How long the measurement runs before the kill, and the interval between searches for the new leader. More frequent
/// searches would take CPU time from the election.
const MARGIN: Duration = Duration::from_millis(100);

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    measure_all_clients(trial)?;
    measure_clients_of_survivors(trial)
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

fn measure_all_clients(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.start()?;
    let leader = find(&servers, "leader")?;
    let kill = Fault {
        at: trial.setup.time / 2,
        command: format!("kill -9 {}", servers[leader].process_id()),
    };
    let load = trial.load(&servers, "set");
    let load = Load {
        sessions: SESSIONS,
        pace: Pace::Outstanding(1),
        faults: vec![kill],
        ..load
    };
    let outcome = trial.run(&load)?.remove(0);

    let overall_ms = millis(outcome.count.gap.longest);
    let session_ms = millis(longest_session_gap(&outcome));
    trial.add("leader killed: longest gap across all sessions, ms", overall_ms);
    trial.add("leader killed: longest gap of one session, ms", session_ms);
    trial.add_latencies("set while the leader is killed", &outcome, &[MAX]);
    Ok(())
}

/// Returns the longest time for which any one session had no success.
fn longest_session_gap(outcome: &MixResult) -> Duration {
    let gaps = outcome.sessions.iter().map(|session| session.gap.longest);
    gaps.max().expect("there are sessions")
}

fn measure_clients_of_survivors(trial: &mut Trial<'_>) -> io::Result<()> {
    let mut members = trial.start()?;
    for kill in 0..KILLS {
        let mut leader = members.swap_remove(find(&members, "leader")?);
        // After the first kill, only the restarted member is cold.
        let full_warm_up = trial.program.warm_up(trial.setup.warm_up);
        let warm_up = if kill == 0 { full_warm_up } else { full_warm_up / KILLS };
        let pace = Pace::Outstanding(1);
        let load = trial.load(&members, "set");
        let load = Load {
            sessions: SESSIONS,
            pace,
            nodes: NODES,
            warm_up,
            time: LIMIT,
            ..load
        };
        let outcome = run_through_kill(&load, &mut leader, &members)?;

        let pause = longest_session_gap(&outcome);
        let disconnects: u32 = outcome.sessions.iter().map(|session| session.losses).sum();
        let failed = u32::try_from(failed_requests(&outcome)).map_err(io::Error::other)?;
        trial.add("clients of surviving members: pause, ms", millis(pause));
        trial.add("clients of surviving members: disconnects", disconnects.into());
        trial.add("clients of surviving members: failed requests", failed.into());
        leader.restart()?;
        members.push(leader);
    }
    Ok(())
}

/// Measures `load` from shortly before the leader is killed until one of the `survivors` leads and every session has
/// its reply.
fn run_through_kill(load: &Load, leader: &mut Server, survivors: &[Server]) -> io::Result<MixResult> {
    let (started_sender, started) = channel();
    thread::scope(|scope| {
        let loading = scope.spawn(move || {
            let outcomes = load.run(&|progress| {
                if let Progress::Phase(Phase::Measuring(_)) = progress {
                    started_sender.send(()).expect("the receiver outlives this thread");
                }
            });
            outcomes.map_err(|error| io::Error::other(error.to_string()))
        });
        // If the load fails before its measurement, the channel closes. The load's error is reported first.
        let election = match started.recv() {
            Ok(()) => {
                thread::sleep(MARGIN);
                leader.kill();
                wait_for_leader(survivors)
            }
            Err(error) => Err(io::Error::other(error)),
        };
        load.stop.store(true, Ordering::Relaxed);
        let mut outcomes = loading
            .join()
            .expect("the thread returns errors instead of panicking")?;
        election?;
        Ok(outcomes.remove(0))
    })
}

fn wait_for_leader(members: &[Server]) -> io::Result<usize> {
    let begin = Instant::now();
    loop {
        thread::sleep(MARGIN);
        let found = find(members, "leader");
        if found.is_ok() || begin.elapsed() > LIMIT {
            return found;
        }
    }
}
