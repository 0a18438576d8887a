//! Runs the steps of a load at a fixed rate, and counts their results.

use std::time::{Duration, Instant};
use std::{io, thread};

/// Yields the numbers of the steps, each when it is due. Steps that are late follow each other at once, so that an
/// election does not reduce the load. The steps that are still outstanding at the end are left out.
pub(crate) fn steps(interval: Duration, duration: Duration) -> impl Iterator<Item = usize> {
    let begin = Instant::now();
    (0..step_count(interval, duration)).map_while(move |step| {
        let due = begin + interval * step as u32;
        thread::sleep(due.saturating_duration_since(Instant::now()));
        (begin.elapsed() < duration).then_some(step)
    })
}

/// Returns how many steps are due within `duration`.
pub(crate) fn step_count(interval: Duration, duration: Duration) -> usize {
    duration.as_millis().div_ceil(interval.as_millis()) as usize
}

/// The results of one kind of step.
#[derive(Clone, Debug)]
pub(crate) struct Tally {
    /// The name of its row in the table.
    pub name: &'static str,
    /// The number of steps that were due.
    pub planned: usize,
    /// The number of steps that succeeded.
    pub done: usize,
    /// Why the latest failed step failed.
    pub last_error: Option<String>,
}

impl Tally {
    /// Creates a tally without results.
    pub(crate) fn new(name: &'static str, planned: usize) -> Self {
        Self {
            name,
            planned,
            done: 0,
            last_error: None,
        }
    }

    /// Adds another thread's steps of the same kind.
    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            name: self.name,
            planned: self.planned + other.planned,
            done: self.done + other.done,
            last_error: self.last_error.or(other.last_error),
        }
    }

    /// Records the result of a step.
    pub(crate) fn add(&mut self, result: io::Result<()>) {
        match result {
            Ok(()) => self.done += 1,
            Err(error) => self.last_error = Some(error.to_string()),
        }
    }
}
