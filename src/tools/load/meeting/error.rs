//! The ways in which a shared run ends without a result.

use std::time::Duration;

/// Why a shared run has no result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MeetingError {
    /// Not all generators have arrived in time.
    #[error(
        "only {arrived} of {expected} generators have joined the run within {} s; start all of them with the same \
         --run and --server, or raise --wait; a run that has begun takes no more",
        .wait.as_secs_f64()
    )]
    Missing {
        /// The number that have arrived.
        arrived: usize,
        /// The number of generators of the run.
        expected: u32,
        /// How long this one has waited.
        wait: Duration,
    },
    /// All numbers are taken.
    #[error(
        "the run already has its {0} generators; choose another name for --run, or wait until the session of a killed \
         generator has expired"
    )]
    Full(u32),
    /// Another generator has other options.
    #[error("the generators need the same options, but this one has {own}, and another has {other}")]
    Mismatch {
        /// This generator's first option that differs.
        own: String,
        /// The other generator's.
        other: String,
    },
    /// A generator has died, has failed, or has lost its session.
    #[error("generator {} of {count} has left the run, so there is no result; it has failed, or was killed, paused or cut off", .number + 1)]
    Left {
        /// Its number, from 0.
        number: u32,
        /// The number of generators of the run.
        count: u32,
    },
    /// This generator's own notes are gone.
    #[error("this generator's session has expired, because it was paused or cut off, so there is no result")]
    Expired,
    /// This generator was interrupted.
    #[error("the shared run was interrupted, so there is no result")]
    Interrupted,
    /// A note is not what this version of the program writes.
    #[error("cannot read the results of another generator ({0}); use the same version of ringkeeper for all")]
    Unreadable(String),
}
