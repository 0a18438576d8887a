//! A rolling migration under load: each member is replaced by another kind, and then replaced back. One session stays
//! open throughout.
//!
//! Invariant: a quorum always has all the data, because a member is replaced only after the previous one serves again.

use super::{Run, StepTimer, Witness, conclude, start_load};
use crate::client::Session;
use crate::ensemble::{Ensemble, Settings};
use crate::four_letter::ask;
use crate::history::check::Guarantees;
use crate::history::load::Load;
use crate::server::Kind;
use crate::wire::{ANY_VERSION, create_mode};

/// The number of writes between two replacements.
const WRITES: usize = 50;
const PASSWORDS: &str = "ringkeeper.sessionPasswords";

/// Replaces every member with the kind `run.other`, and then with its original kind.
pub(crate) fn run(run: &Run) {
    let mut ensemble = run.start(Settings::new());
    let mut held = ensemble.session(0);
    held.create("/held", b"", create_mode::EPHEMERAL)
        .expect("the znode does not exist yet");
    let load = start_load(&ensemble, run);
    let witness = Witness::start(run, &ensemble);

    let replacements = vec![run.other.clone(); ensemble.size()];
    for kinds in [&replacements, &run.kinds] {
        let is_way_back = |(index, kind): (usize, &Kind)| {
            !matches!(kind, Kind::Ringkeeper(_)) || is_downgrade(run, ensemble.member(index).kind(), kind)
        };
        if kinds.iter().enumerate().any(is_way_back) && has_secret_passwords(&ensemble) {
            held = retire_passwords(&mut ensemble, &load, held);
        }

        for (index, kind) in kinds.iter().enumerate() {
            let previous = ensemble.member(index).kind();
            println!("  member {index}: {} -> {}", previous.label(), kind.label());
            let _step = StepTimer::begin("replaced");
            ensemble.terminate(index);
            ensemble.change_settings(index, |settings| settings.without(PASSWORDS));
            ensemble.replace(index, kind);
            load.wait_for_writes(WRITES);
            held = visit_all(&ensemble, held);
        }
    }

    if let Some(witness) = witness {
        witness.end();
    }
    let leader = ensemble.wait_for_leader();
    println!("  final leader: member {leader}");
    held.delete("/held", ANY_VERSION)
        .expect("the ephemeral znode still exists");
    held.close();
    conclude(&mut ensemble, load, Guarantees::STRICT);
}

/// Returns whether a member returns from the Ringkeeper `run.other` to another one, which is then an earlier release.
fn is_downgrade(run: &Run, from: &Kind, to: &Kind) -> bool {
    let are_both_ours = matches!((from, to), (Kind::Ringkeeper(_), Kind::Ringkeeper(_)));
    are_both_ours && *from == run.other && from != to
}

fn has_secret_passwords(ensemble: &Ensemble) -> bool {
    let metrics = ask(ensemble.address(0), "mntr").expect("the member serves");
    metrics.contains("zk_secret_passwords\t1\n")
}

/// Takes the manual's step that gives every client a password which ZooKeeper and earlier releases accept.
fn retire_passwords(ensemble: &mut Ensemble, load: &Load, mut held: Session) -> Session {
    println!("  returning to computed passwords");
    for index in 0..ensemble.size() {
        ensemble.terminate(index);
        ensemble.change_settings(index, |settings| settings.line(PASSWORDS, "computed"));
        ensemble.restart(index);
        load.wait_for_writes(WRITES);
        held = visit_all(ensemble, held);
    }
    held
}

/// Moves the held session to every member in turn, and checks that its ephemeral znode exists there.
fn visit_all(ensemble: &Ensemble, mut held: Session) -> Session {
    for index in 0..ensemble.size() {
        held = ensemble.moved(&held, index);
        let stat = held
            .exists("/held", false)
            .unwrap_or_else(|code| panic!("/held at member {index}: {code}"));
        assert_eq!(stat.ephemeral_owner, held.id(), "at member {index}");
    }
    held
}
