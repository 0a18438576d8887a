//! Planned leader changes, which need no failure detection: the leader is shut down, or its zxid counter runs out.
//!
//! Invariant: clients of other members keep their sessions. If all members are Ringkeeper, they also keep their
//! connections.

use super::{Run, StepTimer, conclude, load};
use crate::client::Session;
use crate::ensemble::{Ensemble, Settings};
use crate::four_letter;
use crate::history::check::Guarantees;
use crate::wire::{Writer, opcode};

/// The number of writes between two leader changes.
const WRITES: usize = 50;
/// The number of leader changes.
const CHANGES: usize = 3;
/// An initial zxid counter that a Ringkeeper leader exhausts quickly. Ringkeeper hands over at 0xf0000000.
const RINGKEEPER_INITIAL_COUNTER: u64 = 0xefff_ff00;
/// The equivalent for a Java leader, which uses the counter's full range.
const JAVA_INITIAL_COUNTER: u64 = 0xffff_ff00;

/// Sends SIGTERM to successive leaders.
pub fn stopped(run: &Run) {
    // Use a long failure timeout, so that a stall on a busy machine cannot prevent the handover.
    let mut ensemble = run.start(Settings::new().line("ringkeeper.suspectAfterMs", 60_000));
    let load = load(&ensemble, run);
    for _ in 0..CHANGES {
        load.wait_for_writes(WRITES);
        let leader = ensemble.wait_for_leader();
        let others = (0..ensemble.size()).filter(|index| *index != leader);
        let held: Vec<Session> = others.map(|index| ensemble.session(index)).collect();
        let step = StepTimer::begin("the leader stops");
        ensemble.terminate(leader);
        for session in held {
            assert_survives(&ensemble, session);
        }
        drop(step);
        load.wait_for_writes(WRITES);
        let _step = StepTimer::begin("the old leader rejoins");
        ensemble.restart(leader);
    }
    conclude(&mut ensemble, load, Guarantees { sync_is_strict: true });
}

/// Checks that a session survived the leader change. If all members are Ringkeeper, its connection must survive too.
fn assert_survives(ensemble: &Ensemble, mut session: Session) {
    if has_java(ensemble) {
        return ensemble.moved(&session, ensemble.wait_for_leader()).close();
    }
    let body = Writer::new().string("/outlived").buffer(None).int(-1).done();
    let answer = session.try_call(opcode::SET_DATA, &body);
    assert!(
        answer.is_ok(),
        "a client of another member lost its connection: {answer:?}\n{}",
        ensemble.logs()
    );
    session.close();
}

/// Starts each epoch near the end of its counter range, so that successive leaders exhaust it.
pub fn epoch_ends(run: &Run) {
    let ours = run.kinds.iter().position(|kind| !kind.is_java());
    let first = if ours.is_some() {
        RINGKEEPER_INITIAL_COUNTER
    } else {
        JAVA_INITIAL_COUNTER
    };
    let mut ensemble = run.start(Settings::new().property("zookeeper.testingonly.initialZxid", first));
    if has_java(&ensemble)
        && let Some(ours) = ours.filter(|index| *index < ensemble.voters())
    {
        ensemble.make_leader(ours);
    }
    let load = load(&ensemble, run);
    let before = epoch(&ensemble);
    // In a mixed ensemble, the next leader may be a Java member, whose limit is much further away.
    let changes = if ours.is_some() && has_java(&ensemble) {
        1
    } else {
        CHANGES as i64
    };
    let step = StepTimer::begin("zxid counters run out");
    while epoch(&ensemble) < before + changes {
        load.wait_for_writes(WRITES);
    }
    drop(step);
    conclude(&mut ensemble, load, Guarantees { sync_is_strict: true });
}

/// Returns the epoch of the leader's last applied transaction. Uses `srvr`, because a session's connection may close at
/// the end of an epoch.
fn epoch(ensemble: &Ensemble) -> i64 {
    ensemble.wait_for("zxid from a leader", |ensemble| {
        let answer = four_letter::ask(ensemble.address(ensemble.leader()?), "srvr").ok()?;
        let zxid = answer.lines().find_map(|line| line.strip_prefix("Zxid: 0x"))?;
        Some(i64::from_str_radix(zxid, 16).expect("a zxid in hex") >> 32)
    })
}

fn has_java(ensemble: &Ensemble) -> bool {
    (0..ensemble.size()).any(|index| ensemble.member(index).kind().is_java())
}
