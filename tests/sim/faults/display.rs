//! Describes faults for plans and traces.

use std::fmt;

use super::{Crash, CrashPoint, Fault};
use crate::network::{NodeSet, nodes_of};
use crate::schedule::MILLI;

/// Displays a set of nodes as `{n0 n2}`.
struct Nodes(NodeSet);

impl fmt::Display for Nodes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<String> = nodes_of(self.0).map(|node| format!("n{node}")).collect();
        write!(f, "{{{}}}", names.join(" "))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash { node, how, when } => {
                let how = match how {
                    Crash::Process => "kill -9",
                    Crash::Power => "power failure",
                    Crash::Wiped => "power failure and disk wipe",
                };
                match when {
                    CrashPoint::Now => write!(f, "n{node}: {how}"),
                    CrashPoint::AtOperation(count) => write!(f, "n{node}: {how} {count} disk operations from now"),
                    CrashPoint::MidTurn(count) => {
                        write!(f, "n{node}: {how} in the middle of a turn, after {count} outputs")
                    }
                    CrashPoint::Aimed(count) => {
                        write!(
                            f,
                            "n{node}: {how} {count} disk operations into the next critical disk update"
                        )
                    }
                    CrashPoint::InTruncation(count) => {
                        write!(f, "n{node}: {how} {count} disk operations into the next truncation")
                    }
                    CrashPoint::InChange(change, count) => {
                        write!(f, "n{node}: {how} {count} disk operations into the next {change:?}")
                    }
                }
            }
            Self::OnLeader { fault, .. } => write!(f, "the leader: {fault:?}"),
            Self::Pause { node } => write!(f, "n{node}: paused"),
            Self::Stall { node, role } => write!(f, "n{node}: the {role} thread is stalled"),
            Self::Stop { node } => write!(f, "n{node}: SIGTERM"),
            Self::StopWhileJoining { node } => write!(f, "n{node}: SIGTERM while it replaces its state"),
            Self::NoDns { node } => write!(f, "n{node}: name lookups fail"),
            Self::StaleDns { node, target } => write!(f, "n{node}: the address of n{target} is stale"),
            Self::CachedAddress { node } => write!(f, "n{node}: DNS caches its address"),
            Self::NewAddress { node } => write!(f, "n{node}: new address"),
            Self::CorruptTree { node } => write!(f, "n{node}: a snapshot finds the tree corrupt"),
            Self::Damage { node, damage } => write!(f, "n{node}: {damage:?}"),
            Self::Disaster { remedy, .. } => write!(f, "disaster, and then {remedy:?}"),
            Self::OneWay { from, to } => write!(f, "cut {} -> {}", Nodes(*from), Nodes(*to)),
            Self::Partition { one, other } => write!(f, "cut {} <-> {}", Nodes(*one), Nodes(*other)),
            Self::Loss { percent } => write!(f, "{percent} % of datagrams lost"),
            Self::SlowLink { from, to, extra_us } => write!(f, "n{from} -> n{to} is {} ms slower", extra_us / MILLI),
            Self::NarrowLink { from, to, byte_us } => write!(f, "n{from} -> n{to} takes {byte_us} us per byte"),
            Self::Break { one, other } => write!(f, "connections between n{one} and n{other} are reset"),
            Self::SlowDisk { node, times } => write!(f, "n{node}: disk {times} times slower"),
            Self::FailingSync { node, skip } => write!(f, "n{node}: a sync fails after {skip} successful ones"),
            Self::FailingWrite { node, skip } => write!(f, "n{node}: a write fails after {skip} successful ones"),
            Self::FailingCall { node, calls } => write!(f, "n{node}: the next one of {calls:?} fails"),
            Self::FailingTruncation { node, calls } => write!(f, "n{node}: {calls:?} fail in the next truncation"),
            Self::FullDisk { node } => write!(f, "n{node}: disk full"),
            Self::WallJump { node, by_ms } => write!(f, "n{node}: wall clock jumps by {by_ms} ms"),
            Self::Drift { node, ppm } => write!(f, "n{node}: clock drifts by {ppm} ppm"),
            Self::Intervention { node, intervention } => write!(f, "n{node}: {intervention:?} of the files"),
            Self::LostList { node } => write!(f, "n{node}: the configuration has no member list"),
            Self::Outsider { node, outsider } => write!(f, "n{node}: {outsider:?}"),
            Self::TakenAddress { node, by } => write!(f, "n{node}: its name resolves to n{by}"),
        }
    }
}
