//! Planned leader changes, which need no failure detection: the leader is shut down, or its zxid counter runs out.
//!
//! Invariant: clients of other members keep their sessions. If all members are Ringkeeper, they also keep their
//! connections.

use super::{Run, StepTimer, conclude, start_load};
use crate::client::Session;
use crate::ensemble::{Ensemble, Settings};
use crate::four_letter;
use crate::history::check::Guarantees;
use crate::wire::{ANY_VERSION, Writer, opcode};

/// The number of writes between two leader changes.
const WRITES: usize = 50;
/// The number of leader changes.
const CHANGES: usize = 3;
/// An initial zxid counter that a Ringkeeper leader exhausts quickly. Ringkeeper hands over at 0xf0000000.
const RINGKEEPER_INITIAL_COUNTER: u64 = 0xefff_ff00;
/// The equivalent for a Java leader, which uses the counter's full range.
const JAVA_INITIAL_COUNTER: u64 = 0xffff_ff00;

/// Sends SIGTERM to successive leaders.
pub(crate) fn stopped(run: &Run) {
    // Use a long failure timeout, so that a stall on a busy machine cannot prevent the handover.
    let mut ensemble = run.start(Settings::new().line("ringkeeper.suspectAfterMs", 60_000));
    let load = start_load(&ensemble, run);

    for _ in 0..CHANGES {
        load.wait_for_writes(WRITES);
        let leader = ensemble.wait_for_leader();
        let others = ensemble.all_except(leader);
        let sessions: Vec<Session> = others.into_iter().map(|index| ensemble.session(index)).collect();

        let step = StepTimer::begin("the leader stops");
        ensemble.terminate(leader);
        for session in sessions {
            assert_survives(&ensemble, session);
        }
        drop(step);
        load.wait_for_writes(WRITES);

        let _step = StepTimer::begin("the old leader rejoins");
        ensemble.restart(leader);
    }

    conclude(&mut ensemble, load, Guarantees::STRICT);
}

/// Checks that a session survived the leader change. If all members are Ringkeeper, its connection must survive too.
fn assert_survives(ensemble: &Ensemble, mut session: Session) {
    if ensemble.has_java_member() {
        let leader = ensemble.wait_for_leader();
        ensemble.moved(&session, leader).close();
        return;
    }

    let body = Writer::new().string("/outlived").buffer(None).int(ANY_VERSION).done();
    let answer = session.try_call(opcode::SET_DATA, &body);
    assert!(
        answer.is_ok(),
        "a client of another member lost its connection: {answer:?}\n{}",
        ensemble.logs()
    );
    session.close();
}

/// Starts each epoch near the end of its counter range, so that successive leaders exhaust it.
pub(crate) fn epoch_ends(run: &Run) {
    let first_ringkeeper = run.kinds.iter().position(|kind| !kind.is_java());
    let initial_counter = match first_ringkeeper {
        Some(_) => RINGKEEPER_INITIAL_COUNTER,
        None => JAVA_INITIAL_COUNTER,
    };
    let mut ensemble = run.start(Settings::new().property("zookeeper.testingonly.initialZxid", initial_counter));

    let mut changes = CHANGES as i64;
    if let Some(index) = first_ringkeeper
        && ensemble.has_java_member()
    {
        if index < ensemble.voters() {
            ensemble.make_leader(index);
        }
        // In a mixed ensemble, the next leader may be a Java member, whose limit is much further away.
        changes = 1;
    }

    let load = start_load(&ensemble, run);
    let final_epoch = epoch(&ensemble) + changes;
    let step = StepTimer::begin("zxid counters run out");
    while epoch(&ensemble) < final_epoch {
        load.wait_for_writes(WRITES);
    }
    drop(step);

    conclude(&mut ensemble, load, Guarantees::STRICT);
}

/// Returns the epoch of the leader's last applied transaction. Uses `srvr`, because a session's connection may close at
/// the end of an epoch.
fn epoch(ensemble: &Ensemble) -> i64 {
    ensemble.wait_for("zxid from a leader", |ensemble| {
        let leader = ensemble.leader()?;
        let answer = four_letter::ask(ensemble.address(leader), "srvr").ok()?;
        let zxid = answer.lines().find_map(|line| line.strip_prefix("Zxid: 0x"))?;
        let zxid = i64::from_str_radix(zxid, 16).expect("a zxid in hex");
        Some(zxid >> 32)
    })
}
