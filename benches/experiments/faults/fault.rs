//! The faults of the experiment, and how each is injected.

use std::time::Duration;
use std::{fmt, thread};

use support::ensemble::Ensemble;
use support::network::Network;

/// What happens, and to which members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fault {
    target: Target,
    kind: FaultKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Leader,
    Follower,
    All,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FaultKind {
    /// The process is stopped with SIGSTOP.
    Pause,
    /// All packets between the target and other members are lost.
    Cut,
    /// The packets that the target sends to other members are lost. Among all members, those to a higher id are.
    CutOutgoing,
    /// The packets that other members send to the target are lost. Among all members, those to a lower id are.
    CutIncoming,
    /// The file system is frozen.
    FrozenDisk,
}

impl FaultKind {
    const ALL: [FaultKind; 5] = [
        Self::Pause,
        Self::Cut,
        Self::CutOutgoing,
        Self::CutIncoming,
        Self::FrozenDisk,
    ];
}

impl Fault {
    /// Returns each kind of fault for each target.
    pub(crate) fn all() -> Vec<Fault> {
        let targets = [Target::Leader, Target::Follower, Target::All];
        targets.into_iter().flat_map(Fault::of).collect()
    }

    /// Returns each kind of fault for one follower.
    pub(crate) fn of_a_follower() -> Vec<Fault> {
        Fault::of(Target::Follower).to_vec()
    }

    /// Begins the fault, and ends it after `length`.
    pub(crate) fn inject(self, ensemble: &mut Ensemble, network: &Network, leader: usize, length: Duration) {
        let size = ensemble.size();
        let members = match self.target {
            Target::Leader => vec![leader],
            Target::Follower => vec![(leader + 1) % size],
            Target::All => (0..size).collect(),
        };

        match self.kind {
            FaultKind::Pause => pause(ensemble, &members, length),
            FaultKind::FrozenDisk => {
                let _stalls: Vec<_> = members.iter().map(|&member| ensemble.stall_disk(member)).collect();
                thread::sleep(length);
            }
            FaultKind::Cut | FaultKind::CutOutgoing | FaultKind::CutIncoming => {
                for member in members {
                    self.cut(network, member);
                }
                thread::sleep(length);
                network.heal();
            }
        }
    }

    fn of(target: Target) -> [Fault; 5] {
        FaultKind::ALL.map(|kind| Fault { target, kind })
    }

    /// Cuts the links of `member`.
    fn cut(self, network: &Network, member: usize) {
        // Among all members, the lower of two cuts their link.
        let first_other = if self.target == Target::All { member } else { 0 };
        for other in (first_other..network.hosts().len()).filter(|&other| other != member) {
            if self.kind != FaultKind::CutIncoming {
                network.cut(member, other);
            }
            if self.kind != FaultKind::CutOutgoing {
                network.cut(other, member);
            }
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let target = match self.target {
            Target::Leader => "leader",
            Target::Follower => "follower",
            Target::All => "all",
        };
        let kind = match self.kind {
            FaultKind::Pause => "pause",
            FaultKind::Cut => "cut",
            FaultKind::CutOutgoing => "outgoing cut",
            FaultKind::CutIncoming => "incoming cut",
            FaultKind::FrozenDisk => "frozen disk",
        };
        write!(f, "{target}, {kind}")
    }
}

fn pause(ensemble: &mut Ensemble, members: &[usize], length: Duration) {
    for &member in members {
        ensemble.stop(member);
    }
    thread::sleep(length);
    for &member in members {
        ensemble.cont(member);
    }
}
