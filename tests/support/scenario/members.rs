//! Reconfiguration under load. Each voter is removed, killed and wiped, and then rejoins without data. The leader goes
//! last.
//!
//! Invariant: no client loses its session, and every member reports the requested membership.

use super::{Run, StepTimer, conclude, start_load};
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::history::load::Load;
use crate::wire::{Reader, Writer, code, opcode};

/// The number of writes between two reconfigurations.
const WRITES: usize = 50;
/// The errors after which a reconfiguration can succeed later.
const RETRYABLE_ERRORS: [i32; 2] = [code::NEW_CONFIG_NO_QUORUM, code::RECONFIG_IN_PROGRESS];
/// The expected version that matches every configuration.
const ANY_CONFIG: i64 = -1;

/// A change of the member list.
enum Change<'a> {
    /// Adds the member with this `server.N` line.
    Join(&'a str),
    /// Removes the member with this server id.
    Leave(&'a str),
}

impl Change<'_> {
    fn encode(&self) -> Vec<u8> {
        let (joining, leaving) = match self {
            Self::Join(line) => (Some(line.as_bytes()), None),
            Self::Leave(sid) => (None, Some(sid.as_bytes())),
        };
        let new_members = None;
        Writer::new()
            .buffer(joining)
            .buffer(leaving)
            .buffer(new_members)
            .long(ANY_CONFIG)
            .done()
    }
}

/// Removes each voter in turn, and adds it again without data.
pub(crate) fn run(run: &Run) {
    let settings = Settings::new().line("reconfigEnabled", true).line("skipACL", "yes");
    let mut ensemble = Ensemble::start_with_client_ports(&run.kinds, run.complete(settings));
    let load = start_load(&ensemble, run);
    load.wait_for_writes(WRITES);

    let leader = ensemble.wait_for_leader();
    let mut order: Vec<usize> = (0..ensemble.voters()).filter(|index| *index != leader).collect();
    order.push(leader);
    for index in order {
        let through = (index + 1) % ensemble.voters();

        let name = if index == leader {
            "the first leader leaves"
        } else {
            "a member leaves"
        };
        let step = StepTimer::begin(name);
        remove(&ensemble, &load, index, through);
        drop(step);

        let _step = StepTimer::begin("the member rejoins without data");
        rejoin_empty(&mut ensemble, &load, index, through);
    }

    conclude(&mut ensemble, load, Guarantees::STRICT);
}

/// Removes the member `index` with a request to the member `through`.
fn remove(ensemble: &Ensemble, load: &Load, index: usize, through: usize) {
    let sid = (index + 1).to_string();
    let config = reconfigure(ensemble, through, &Change::Leave(&sid));
    assert!(!config.contains(&format!("server.{sid}=")), "{config}");

    ensemble.wait_for("leader among the remaining members", |ensemble| {
        ensemble.leader().filter(|leader| *leader != index)
    });
    load.wait_for_writes(WRITES);
}

/// Wipes and restarts the removed member `index`, and adds it with a request to the member `through`.
fn rejoin_empty(ensemble: &mut Ensemble, load: &Load, index: usize, through: usize) {
    ensemble.kill(index);
    ensemble.wipe(index);
    ensemble.restart(index);

    let sid = index + 1;
    let line = ensemble.line(index);
    let config = reconfigure(ensemble, through, &Change::Join(&line));
    assert!(config.contains(&format!("server.{sid}=")), "{config}");
    load.wait_for_writes(WRITES);

    for member in 0..ensemble.size() {
        ensemble.wait_until("matching membership on every member", |ensemble| {
            let reported = ensemble.session(member).get("/zookeeper/config", false);
            matches!(reported, Ok((Some(data), _)) if data == config.as_bytes())
        });
    }
}

/// Retries a reconfiguration until it succeeds, and returns the new configuration.
fn reconfigure(ensemble: &Ensemble, through: usize, change: &Change<'_>) -> String {
    let body = change.encode();
    ensemble.wait_for("successful reconfiguration", |ensemble| {
        let mut session = ensemble.session(through);
        // The reply can be lost if the leader removes itself. Repeating the request is harmless.
        let reply = session.try_call(opcode::RECONFIG, &body).ok()?;
        if reply.err != code::OK {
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
