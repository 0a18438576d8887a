//! A rolling migration under load: each member is replaced by another kind, and then replaced back. One session stays
//! open throughout.
//!
//! Invariant: a quorum always has all the data, because a member is replaced only after the previous one serves again.

use super::{Run, StepTimer, Witness, conclude, load};
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::server::Kind;

/// The number of writes between two replacements.
const WRITES: usize = 50;

/// Runs the scenario.
pub fn run(run: &Run) {
    let mut ensemble = run.start(Settings::new());
    let mut held = ensemble.session(0);
    held.create("/held", b"", 1).expect("the znode does not exist yet");
    let load = load(&ensemble, run);
    let witness = Witness::start(run, &ensemble);
    let forth: Vec<Kind> = vec![run.other.clone(); ensemble.size()];
    for kinds in [&forth, &run.kinds] {
        for (index, kind) in kinds.iter().enumerate() {
            println!("  member {index}: {} -> {kind}", ensemble.member(index).kind());
            let _step = StepTimer::begin("replaced");
            ensemble.replace(index, kind);
            load.wait_for_writes(WRITES);
            held = visit_all(&ensemble, held);
        }
    }
    witness.into_iter().for_each(Witness::end);
    let leader = ensemble.wait_for_leader();
    println!("  final leader: member {leader}");
    held.delete("/held", -1).expect("the ephemeral znode still exists");
    held.close();
    conclude(&mut ensemble, load, Guarantees { sync_is_strict: true });
}

/// Moves the held session to every member in turn, and checks that its ephemeral znode exists there.
fn visit_all(ensemble: &Ensemble, mut held: crate::client::Session) -> crate::client::Session {
    for index in 0..ensemble.size() {
        held = ensemble.moved(&held, index);
        let stat = held
            .exists("/held", false)
            .unwrap_or_else(|code| panic!("/held at member {index}: {code}"));
        assert_eq!(stat.ephemeral_owner, held.id(), "at member {index}");
    }
    held
}
