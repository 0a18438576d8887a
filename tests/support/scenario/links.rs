//! Network partitions between members, in one direction or both. Clients can always reach every member.
//!
//! The cuts are applied one at a time, in an order chosen by the seed. Clients keep writing during each cut, and the
//! members must agree on a leader again after it is healed.
//!
//! Invariant: under every cut, a quorum of members can still communicate in both directions.

use super::{Run, StepTimer, conclude, start_load};
use crate::ensemble::{Ensemble, Settings};
use crate::history::check::Guarantees;
use crate::history::load::Load;
use crate::network::Network;
use crate::random::Random;

/// The number of writes during each cut, and after it.
const WRITES: usize = 100;

/// A set of members, named by their roles before the cut.
#[derive(Clone, Copy)]
enum Group {
    Leader,
    /// Every member except the leader.
    Others,
    FirstFollower,
    SecondFollower,
}

impl Group {
    fn members(self, leader: usize, others: &[usize]) -> Vec<usize> {
        match self {
            Self::Leader => vec![leader],
            Self::Others => others.to_vec(),
            Self::FirstFollower => vec![others[0]],
            Self::SecondFollower => vec![others[1]],
        }
    }
}

/// One partition.
#[derive(Clone, Copy)]
struct Cut {
    name: &'static str,
    /// Pairs of senders and receivers. Packets from each sender to each receiver are dropped.
    links: &'static [(Group, Group)],
    /// The member that cannot serve during the cut.
    isolated: Option<Group>,
}

const CUTS: [Cut; 7] = [
    Cut {
        name: "the leader is isolated",
        links: &[(Group::Leader, Group::Others), (Group::Others, Group::Leader)],
        isolated: Some(Group::Leader),
    },
    Cut {
        name: "all packets from the leader are dropped",
        links: &[(Group::Leader, Group::Others)],
        isolated: Some(Group::Leader),
    },
    Cut {
        name: "all packets to the leader are dropped",
        links: &[(Group::Others, Group::Leader)],
        isolated: Some(Group::Leader),
    },
    Cut {
        name: "the leader and one follower are partitioned",
        links: &[
            (Group::Leader, Group::FirstFollower),
            (Group::FirstFollower, Group::Leader),
        ],
        isolated: Some(Group::FirstFollower),
    },
    Cut {
        name: "packets from the leader to one follower are dropped",
        links: &[(Group::Leader, Group::FirstFollower)],
        isolated: Some(Group::FirstFollower),
    },
    Cut {
        name: "packets from one follower to the leader are dropped",
        links: &[(Group::FirstFollower, Group::Leader)],
        isolated: Some(Group::FirstFollower),
    },
    Cut {
        name: "two followers are partitioned",
        links: &[
            (Group::FirstFollower, Group::SecondFollower),
            (Group::SecondFollower, Group::FirstFollower),
        ],
        isolated: None,
    },
];

/// Applies and heals every cut. It needs at least three members.
pub(crate) fn run(run: &Run) {
    run.on_network(|run, network| {
        let mut ensemble = run.start(Settings::new());
        let load = start_load(&ensemble, run);

        let mut random = Random::new(run.seed);
        let mut remaining = CUTS.to_vec();
        while !remaining.is_empty() {
            let index = random.below(remaining.len());
            let cut = remaining.swap_remove(index);
            run_cut(cut, &ensemble, network, &load);
        }

        conclude(&mut ensemble, load, Guarantees::default());
    });
}

fn run_cut(cut: Cut, ensemble: &Ensemble, network: &Network, load: &Load) {
    let leader = ensemble.wait_for_agreement();
    let others = ensemble.all_except(leader);

    let step = StepTimer::begin(cut.name);
    for (senders, receivers) in cut.links {
        for sender in senders.members(leader, &others) {
            for receiver in receivers.members(leader, &others) {
                network.cut(sender, receiver);
            }
        }
    }
    if let Some(isolated) = cut.isolated {
        for member in isolated.members(leader, &others) {
            ensemble.wait_until("end of service on the partitioned member", |ensemble| {
                ensemble.mode(member).is_none()
            });
        }
    }
    load.wait_for_writes(WRITES);
    drop(step);

    network.heal();
    let _step = StepTimer::begin("agreement");
    let next = ensemble.wait_for_agreement();
    load.wait_for_writes(WRITES);
    println!("  leader before: member {leader}, after: member {next}");
}
