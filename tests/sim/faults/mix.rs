//! The kinds of faults that each profile mixes, and how often it draws each kind.

use super::Profile;

/// A category of fault.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Crash,
    Pause,
    OneWay,
    Partition,
    Loss,
    SlowLink,
    Break,
    SlowDisk,
    FailingDisk,
    FullDisk,
    WallJump,
    Drift,
    Stall,
    Stop,
    NoDns,
    NewAddress,
}

/// Every kind, in the order of its declaration.
pub(super) const KINDS: [Kind; 16] = [
    Kind::Crash,
    Kind::Pause,
    Kind::OneWay,
    Kind::Partition,
    Kind::Loss,
    Kind::SlowLink,
    Kind::Break,
    Kind::SlowDisk,
    Kind::FailingDisk,
    Kind::FullDisk,
    Kind::WallJump,
    Kind::Drift,
    Kind::Stall,
    Kind::Stop,
    Kind::NoDns,
    Kind::NewAddress,
];

/// The kinds of faults in the `crashes` profile, each with its relative frequency.
const CRASHES_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 10),
    (Kind::Pause, 1),
    (Kind::Loss, 1),
    (Kind::Break, 1),
    (Kind::SlowDisk, 1),
    (Kind::Stall, 1),
    (Kind::Stop, 4),
    (Kind::NewAddress, 1),
];

/// The kinds of faults in the `partitions` profile, each with its relative frequency.
const PARTITIONS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 1),
    (Kind::OneWay, 5),
    (Kind::Partition, 6),
    (Kind::Loss, 2),
    (Kind::SlowLink, 3),
    (Kind::Break, 4),
    (Kind::NoDns, 2),
    (Kind::NewAddress, 2),
];

/// The kinds of faults in the `disks` profile, each with its relative frequency.
const DISKS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 3),
    (Kind::SlowDisk, 3),
    (Kind::FailingDisk, 7),
    (Kind::FullDisk, 2),
    (Kind::Stop, 1),
];

/// The kinds of faults in the `clocks` profile, each with its relative frequency.
const CLOCKS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 1),
    (Kind::Pause, 6),
    (Kind::Partition, 1),
    (Kind::SlowLink, 1),
    (Kind::WallJump, 4),
    (Kind::Drift, 5),
    (Kind::Stall, 6),
    (Kind::Stop, 1),
];

/// The kinds of faults in the `members` profile, each with its relative frequency.
const MEMBERS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 8),
    (Kind::Pause, 2),
    (Kind::OneWay, 2),
    (Kind::Partition, 5),
    (Kind::Loss, 1),
    (Kind::SlowLink, 1),
    (Kind::Break, 2),
    (Kind::SlowDisk, 1),
    (Kind::Stall, 1),
    (Kind::Stop, 2),
    (Kind::NoDns, 1),
    (Kind::NewAddress, 1),
];

/// The kinds of faults that accompany those of the operators, each with its relative frequency.
const OPERATORS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 8),
    (Kind::Pause, 1),
    (Kind::OneWay, 2),
    (Kind::Partition, 4),
    (Kind::SlowLink, 1),
    (Kind::Break, 2),
    (Kind::SlowDisk, 1),
    (Kind::Stop, 2),
];

/// The kinds of faults in the `chaos` profile, each with its relative frequency.
const CHAOS_MIX: &[(Kind, u32)] = &[
    (Kind::Crash, 10),
    (Kind::Pause, 4),
    (Kind::OneWay, 4),
    (Kind::Partition, 5),
    (Kind::Loss, 2),
    (Kind::SlowLink, 3),
    (Kind::Break, 3),
    (Kind::SlowDisk, 3),
    (Kind::FailingDisk, 2),
    (Kind::FullDisk, 1),
    (Kind::WallJump, 2),
    (Kind::Drift, 2),
    (Kind::Stall, 4),
    (Kind::Stop, 3),
    (Kind::NoDns, 1),
    (Kind::NewAddress, 1),
];

/// Returns the kinds of faults that a profile mixes, each with its relative frequency.
fn frequencies(profile: Profile) -> &'static [(Kind, u32)] {
    match profile {
        // These profiles have no faults, or plan them in a module of their own.
        Profile::Calm
        | Profile::Elections
        | Profile::Failovers
        | Profile::Isolation
        | Profile::Wipes
        | Profile::Rolling
        | Profile::Lasting
        | Profile::Blips => &[],
        Profile::Crashes => CRASHES_MIX,
        Profile::Partitions => PARTITIONS_MIX,
        Profile::Disks => DISKS_MIX,
        Profile::Clocks => CLOCKS_MIX,
        Profile::Members => MEMBERS_MIX,
        Profile::Chaos => CHAOS_MIX,
        Profile::Operators => OPERATORS_MIX,
    }
}

/// Returns the relative frequency of every kind in a profile, in the order of [`KINDS`].
pub(super) fn weights(profile: Profile) -> [u32; KINDS.len()] {
    let mut weights = [0; KINDS.len()];
    for &(kind, weight) in frequencies(profile) {
        weights[kind as usize] = weight;
    }
    weights
}
