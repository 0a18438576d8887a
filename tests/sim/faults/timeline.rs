//! Determines when a set of nodes was free of faults. Limits on time apply only then.

use super::leader::LeaderFault;
use super::{Fault, FaultPlan, PlannedFault};
use crate::disk;
use crate::network::{NodeSet, contains, first_nodes, set_of};
use crate::schedule::{MILLI, Micros};

/// How long the effects of a fault outlast it: TCP retransmits within 600 ms, and members notice a dead link within a
/// second.
pub const AFTERMATH: Micros = 1200 * MILLI;

impl FaultPlan {
    /// Returns whether no fault affects these nodes, or the links between them, from `from` to `to`.
    pub fn is_undisturbed(&self, nodes: NodeSet, from: Micros, to: Micros) -> bool {
        self.disturbed_until(nodes, to) <= from
    }

    /// Returns whether no fault affects these nodes from `from` to `to`, apart from the faults that are `ignored`.
    pub fn is_undisturbed_but(
        &self,
        ignored: impl Fn(&Fault) -> bool,
        nodes: NodeSet,
        from: Micros,
        to: Micros,
    ) -> bool {
        let affects_nodes = |planned: &PlannedFault| {
            planned.begin <= to && planned.effects_end() > from && planned.fault.disturbs(nodes)
        };
        self.faults
            .iter()
            .all(|planned| !affects_nodes(planned) || ignored(&planned.fault))
    }

    /// Returns until when the faults that have begun by `now` affect these nodes.
    pub fn disturbed_until(&self, nodes: NodeSet, now: Micros) -> Micros {
        let relevant = self.begun_by(now).filter(|planned| planned.fault.disturbs(nodes));
        relevant.map(PlannedFault::effects_end).max().unwrap_or(0)
    }

    /// Returns the servers whose files have been damaged by `now`, so that they may lose data.
    pub fn damaged_disks(&self, now: Micros) -> NodeSet {
        let damaged = self.begun_by(now).filter_map(|planned| match planned.fault {
            Fault::Damage { node, damage } if !damage.is_harmless() => Some(node),
            _ => None,
        });
        set_of(damaged)
    }

    /// Returns the servers whose disks may have failed by `now`.
    pub fn failed_disks(&self, now: Micros) -> NodeSet {
        self.begun_by(now)
            .fold(0, |nodes, planned| nodes | planned.fault.failing_disks())
    }

    /// Returns the servers whose disks may have failed by `now`, for another reason than a lack of space.
    pub fn broken_disks(&self, now: Micros) -> NodeSet {
        let faults = self.begun_by(now).map(|planned| &planned.fault);
        let failures = faults.filter(|fault| !matches!(fault, Fault::FullDisk { .. }));
        failures.fold(0, |nodes, fault| nodes | fault.failing_disks())
    }

    /// Returns whether any fault is of the kind that `matches` selects.
    pub fn has(&self, matches: impl Fn(&Fault) -> bool) -> bool {
        self.faults.iter().any(|planned| matches(&planned.fault))
    }

    fn begun_by(&self, now: Micros) -> impl Iterator<Item = &PlannedFault> {
        self.faults.iter().filter(move |planned| planned.begin <= now)
    }
}

impl PlannedFault {
    /// Returns the time at which the last effects of the fault are over.
    fn effects_end(&self) -> Micros {
        match self.fault {
            Fault::SlowDisk { .. }
            | Fault::OnLeader {
                fault: LeaderFault::SlowDisk { .. },
                ..
            } => self.end + disk::LATENCY_MAX,
            _ if self.fault.is_instant() => self.begin + AFTERMATH,
            _ => self.end + AFTERMATH,
        }
    }
}

impl Fault {
    /// Returns whether the fault can delay one of these nodes, or the packets between two of them.
    fn disturbs(&self, nodes: NodeSet) -> bool {
        match *self {
            Self::Crash { node, .. }
            | Self::Pause { node }
            | Self::Stall { node, .. }
            | Self::Stop { node }
            | Self::StopWhileJoining { node }
            | Self::NoDns { node }
            | Self::CachedAddress { node }
            | Self::NewAddress { node }
            | Self::CorruptTree { node }
            | Self::Damage { node, .. }
            | Self::SlowDisk { node, .. }
            | Self::FailingSync { node, .. }
            | Self::FailingWrite { node, .. }
            | Self::FailingCall { node, .. }
            | Self::FailingTruncation { node, .. }
            | Self::LostList { node }
            | Self::TakenAddress { node, .. }
            | Self::FullDisk { node } => contains(nodes, node),
            Self::StaleDns { node, target } => contains(nodes, node) && contains(nodes, target),
            Self::SlowLink { from, to, .. } | Self::NarrowLink { from, to, .. } => {
                contains(nodes, from) && contains(nodes, to)
            }
            Self::Break { one, other } => contains(nodes, one) && contains(nodes, other),
            Self::OneWay { from: one, to: other } | Self::Partition { one, other } => {
                one & nodes != 0 && other & nodes != 0
            }
            Self::OnLeader { servers, .. } => nodes & first_nodes(servers) != 0,
            Self::Disaster { .. } => true,
            // An intervention needs a crash to have an effect, and an outsider must have none.
            Self::Intervention { .. } | Self::Outsider { .. } => false,
            Self::Loss { .. } | Self::WallJump { .. } | Self::Drift { .. } => false,
        }
    }
}
