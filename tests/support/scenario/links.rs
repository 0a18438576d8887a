//! Network partitions between members, in one direction or both. Clients can always reach every member.
//!
//! The cuts are applied one at a time, in an order chosen by the seed. Clients keep writing during each cut, and the
//! members must agree on a leader again after it is healed.
//!
//! Invariant: under every cut, a quorum of members can still communicate in both directions.

use super::{Run, StepTimer, conclude, load};
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::history::load::Load;
use crate::network::{self, Network};
use crate::random::Random;

/// The number of writes during each cut, and after it.
const WRITES: usize = 100;

/// Senders and receivers. Packets from each sender to each receiver are dropped.
type Links = (Vec<usize>, Vec<usize>);

#[derive(Clone, Copy)]
struct Cut {
    what: &'static str,
    /// Returns the links to cut, given the leader and the other members.
    links: fn(usize, &[usize]) -> Vec<Links>,
    /// Returns the member that cannot serve during the cut, given the leader and the first other member.
    isolated: fn(usize, usize) -> Option<usize>,
}

const CUTS: [Cut; 7] = [
    Cut {
        what: "the leader is isolated",
        links: |leader, others| both(&[leader], others),
        isolated: |leader, _| Some(leader),
    },
    Cut {
        what: "all packets from the leader are dropped",
        links: |leader, others| vec![(vec![leader], others.to_vec())],
        isolated: |leader, _| Some(leader),
    },
    Cut {
        what: "all packets to the leader are dropped",
        links: |leader, others| vec![(others.to_vec(), vec![leader])],
        isolated: |leader, _| Some(leader),
    },
    Cut {
        what: "the leader and one follower are partitioned",
        links: |leader, others| both(&[leader], &others[..1]),
        isolated: |_, other| Some(other),
    },
    Cut {
        what: "packets from the leader to one follower are dropped",
        links: |leader, others| vec![(vec![leader], vec![others[0]])],
        isolated: |_, other| Some(other),
    },
    Cut {
        what: "packets from one follower to the leader are dropped",
        links: |leader, others| vec![(vec![others[0]], vec![leader])],
        isolated: |_, other| Some(other),
    },
    Cut {
        what: "two followers are partitioned",
        links: |_, others| both(&others[..1], &others[1..2]),
        isolated: |_, _| None,
    },
];

fn both(ones: &[usize], others: &[usize]) -> Vec<Links> {
    vec![(ones.to_vec(), others.to_vec()), (others.to_vec(), ones.to_vec())]
}

/// Runs the scenario. It needs at least three members.
pub fn run(run: &Run) {
    network::within(run.kinds.len(), |network| {
        let mut ensemble = run.start(Settings::new().on(network));
        let load = load(&ensemble, run);
        let mut random = Random::new(run.seed);
        let mut left = CUTS.to_vec();
        while !left.is_empty() {
            run_cut(left.swap_remove(random.below(left.len())), &ensemble, network, &load);
        }
        conclude(&mut ensemble, load, Guarantees::default());
    });
}

fn run_cut(cut: Cut, ensemble: &Ensemble, network: &Network, load: &Load) {
    let leader = ensemble.wait_for_agreement();
    let others: Vec<usize> = (0..ensemble.size()).filter(|index| *index != leader).collect();
    let step = StepTimer::begin(cut.what);
    for (senders, receivers) in (cut.links)(leader, &others) {
        for sender in senders {
            for receiver in receivers.iter() {
                network.cut(sender, *receiver);
            }
        }
    }
    if let Some(loser) = (cut.isolated)(leader, others[0]) {
        ensemble.wait_for("end of service on the partitioned member", |ensemble| {
            ensemble.mode(loser).is_none().then_some(())
        });
    }
    load.wait_for_writes(WRITES);
    drop(step);
    network.heal();
    let _step = StepTimer::begin("agreement");
    let next = ensemble.wait_for_agreement();
    load.wait_for_writes(WRITES);
    println!("  leader before: member {leader}, after: member {next}");
}
