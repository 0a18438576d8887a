//! Reconfiguration under load. Each voter is removed, killed and wiped, and then rejoins without data. The leader goes
//! last.
//!
//! Invariant: no client loses its session, and every member reports the requested membership.

use super::{Run, StepTimer, conclude, load};
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::wire::{Reader, Writer, opcode};

/// The number of writes between two reconfigurations.
const WRITES: usize = 50;
/// Retryable errors: no quorum of the new members is in sync yet, or another reconfiguration is in progress.
const RETRYABLE_ERRORS: [i32; 2] = [-13, -14];

/// Runs the scenario.
pub fn run(run: &Run) {
    let settings = Settings::new().line("reconfigEnabled", true).line("skipACL", "yes");
    let mut ensemble = run.start(settings);
    let load = load(&ensemble, run);
    load.wait_for_writes(WRITES);
    let leader = ensemble.wait_for_leader();
    let followers = (0..ensemble.voters()).filter(|index| *index != leader);
    for index in followers.chain([leader]).collect::<Vec<_>>() {
        let helper = (index + 1) % ensemble.voters();
        let sid = (index + 1).to_string();
        let step = StepTimer::begin(if index == leader {
            "the first leader leaves"
        } else {
            "a member leaves"
        });
        let left = reconfigure(&ensemble, helper, None, Some(&sid));
        assert!(!left.contains(&format!("server.{sid}=")), "{left}");
        ensemble.wait_for("leader among the remaining members", |ensemble| {
            ensemble.leader().filter(|leads| *leads != index)
        });
        load.wait_for_writes(WRITES);
        drop(step);
        let _step = StepTimer::begin("the member rejoins without data");
        ensemble.kill(index);
        ensemble.wipe(index);
        ensemble.restart(index);
        let joined = reconfigure(&ensemble, helper, Some(&ensemble.line(index)), None);
        assert!(joined.contains(&format!("server.{sid}=")), "{joined}");
        load.wait_for_writes(WRITES);
        for member in 0..ensemble.size() {
            ensemble.wait_for("matching membership on every member", |ensemble| {
                let (shown, _) = ensemble.session(member).get("/zookeeper/config", false).ok()?;
                (shown? == joined.as_bytes()).then_some(())
            });
        }
    }
    conclude(&mut ensemble, load, Guarantees { sync_is_strict: true });
}

/// Retries a reconfiguration until it succeeds, and returns the new configuration.
fn reconfigure(ensemble: &Ensemble, through: usize, joining: Option<&str>, leaving: Option<&str>) -> String {
    let text = |text: Option<&str>| text.map(str::as_bytes).map(<[u8]>::to_vec);
    let joining = text(joining);
    let leaving = text(leaving);
    let body = Writer::new()
        .buffer(joining.as_deref())
        .buffer(leaving.as_deref())
        .buffer(None)
        .long(-1)
        .done();
    ensemble.wait_for("successful reconfiguration", |ensemble| {
        let mut session = ensemble.session(through);
        // The reply can be lost if the leader removes itself. Repeating the request is harmless.
        let reply = session.try_call(opcode::RECONFIG, &body).ok()?;
        if reply.err != 0 {
            assert!(
                RETRYABLE_ERRORS.contains(&reply.err),
                "reconfig failed with error {}\n{}",
                reply.err,
                ensemble.logs()
            );
            return None;
        }
        // The session is not closed, because a leader that removes itself closes the connection.
        Reader::new(&reply.body).string()
    })
}
