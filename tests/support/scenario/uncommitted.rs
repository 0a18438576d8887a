//! A leader logs a transaction that no other member has, and rejoins after the others have elected a new leader.
//!
//! The followers are stopped, a write reaches the leader's log, and the leader is killed. The other members then hold
//! an election.
//!
//! Invariant: a transaction that only the old leader had ends up on no member. One that a follower may have received
//! ends up on all members or on none.

use std::fs;
use std::path::Path;
use std::time::Duration;

use memchr::memmem;

use super::{Run, StepTimer, conclude, start_load};
use crate::ensemble::sync::Sync;
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::wire::{create_mode, opcode, record};

/// The number of writes before the old leader rejoins, and after it.
const WRITES: usize = 50;
/// How long the client waits for a reply that cannot arrive.
const REPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// The followers are killed before they read the proposal, so only the leader has the write. Each voter is the leader
/// twice: once it rejoins an ensemble that has had no writes since, and once an ensemble that has.
pub(crate) fn run(run: &Run) {
    let mut ensemble = run.start(settings());
    for leader in 0..ensemble.voters() {
        for has_writes_between in [false, true] {
            lose_a_write(&mut ensemble, run, leader, has_writes_between);
        }
    }
}

fn lose_a_write(ensemble: &mut Ensemble, run: &Run, leader: usize, has_writes_between: bool) {
    let between = if has_writes_between { "writes" } else { "nothing" };
    println!("  member {leader} leads, {between} between");
    let step = StepTimer::begin("elect the chosen leader");
    ensemble.make_leader(leader);
    drop(step);

    let path = format!("/unseen-{leader}-{has_writes_between}");
    log_on_leader_only(ensemble, leader, &path);
    // The others are killed while stopped, so the proposal in their socket buffers is lost.
    let others = ensemble.all_except(leader);
    ensemble.crash_and_restart(&others);

    let _step = StepTimer::begin("the old leader rejoins");
    if has_writes_between {
        rejoin_under_load(ensemble, run, leader);
    } else {
        ensemble.restart(leader);
        ensemble.check_first_sync(leader, &[Sync::Trunc, Sync::Snap]);
    }

    let end = ensemble.check_equal();
    assert!(
        !end.nodes.contains_key(&path),
        "{path} exists, although only the old leader had logged it"
    );
}

/// The followers resume and may read the proposal from their sockets. The write must end up on all members or on none.
pub(crate) fn undecided(run: &Run) {
    let mut ensemble = run.start(settings());
    for leader in 0..ensemble.voters() {
        println!("  member {leader} leads");
        ensemble.make_leader(leader);
        let path = format!("/undecided-{leader}");
        log_on_leader_only(&mut ensemble, leader, &path);

        for index in ensemble.all_except(leader) {
            ensemble.cont(index);
        }
        ensemble.wait_for_leader();
        rejoin_under_load(&mut ensemble, run, leader);

        let exists = ensemble.check_equal().nodes.contains_key(&path);
        println!("  {path} is {}", if exists { "everywhere" } else { "nowhere" });
    }
}

/// Restarts the old leader between two runs of writes, and checks their history.
fn rejoin_under_load(ensemble: &mut Ensemble, run: &Run, old_leader: usize) {
    let load = start_load(ensemble, run);
    load.wait_for_writes(WRITES);
    ensemble.restart(old_leader);
    load.wait_for_writes(WRITES);
    conclude(ensemble, load, Guarantees::STRICT);
}

/// Returns settings under which a leader outlasts its stopped followers by `syncLimit`. With the default failure
/// timeout, it could step down before the write arrives.
fn settings() -> Settings {
    Settings::new().line("ringkeeper.suspectAfterMs", 60_000)
}

/// Stops all other members, makes the leader log a create, and kills it. The others remain stopped.
fn log_on_leader_only(ensemble: &mut Ensemble, leader: usize, path: &str) {
    let mut client = ensemble.session(leader);
    client.connection().set_limit(REPLY_TIMEOUT);
    for index in ensemble.all_except(leader) {
        ensemble.stop(index);
    }

    client.send(opcode::CREATE, &record::create(path, b"", create_mode::PERSISTENT));
    let reply = client.receive_reply();
    assert!(
        reply.is_err(),
        "one of {} voters committed a write alone",
        ensemble.voters()
    );

    let data_dir = ensemble.member(leader).data_dir();
    ensemble.wait_until("record in the leader's log", |_| {
        contains_bytes(&data_dir, path.as_bytes())
    });
    ensemble.kill(leader);
}

/// Returns whether any file under `folder` contains `bytes`.
fn contains_bytes(folder: &Path, bytes: &[u8]) -> bool {
    let entries = fs::read_dir(folder).expect("a member's directory is readable");
    entries.flatten().any(|entry| {
        let path = entry.path();
        if path.is_dir() {
            return contains_bytes(&path, bytes);
        }
        // A running member may delete the file at any time.
        fs::read(&path).is_ok_and(|content| memmem::find(&content, bytes).is_some())
    })
}
