//! Checks whether the host is configured for fast and durable commits.
//!
//! The pure function [`evaluate`] takes the host's [`Setup`] and the plan, and returns one [`Knob`] per setting.
//!
//! Invariant: a wrong setting comes with its effect on commits and a fix. A setting that could not be read is
//! [unknown](KnobStatus::Unknown), never right.
//!
//! Problems that prevent a start are checked in [`crate::host`]. The measurements behind these rules are in this
//! crate's README.md.

mod cpu;
mod disk;
mod kernel;

pub(crate) use disk::scheduler_for;

use crate::placement::Plan;
use crate::setup::Setup;
use crate::topology::Machine;

/// One checked property of the host: a setting, or a choice of hardware.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Knob {
    /// A name of one to three words.
    pub name: &'static str,
    /// The value found, and where.
    pub found: String,
    /// Whether that value suits the server.
    pub verdict: KnobStatus,
}

/// The result of checking a knob.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KnobStatus {
    /// The value suits this server.
    Right,
    /// The value could not be determined.
    Unknown,
    /// The value should be changed.
    Wrong(KnobProblem),
}

/// Why a knob is wrong, and how to fix it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnobProblem {
    /// What the setting puts at risk.
    pub risk: Risk,
    /// How the setting affects the server.
    pub why: String,
    /// The measurement that the setting makes slower, if there is one.
    pub shows_in: Option<ProbeMetric>,
    /// The command that fixes it, or the alternative to choose.
    pub fix: String,
}

/// What a wrong knob endangers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Risk {
    /// Acknowledged writes may be lost.
    Data,
    /// Commits are slower, always or occasionally.
    Latency,
}

/// A latency that [`crate::probe`] measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeMetric {
    /// A small write and its fsync.
    Sync,
    /// How late a sleeping thread wakes up.
    SleepLate,
    /// How long one thread takes to wake another.
    WakeUp,
    /// Reading the clock.
    Clock,
}

impl Knob {
    fn right(name: &'static str, found: impl Into<String>) -> Knob {
        Knob {
            name,
            found: found.into(),
            verdict: KnobStatus::Right,
        }
    }

    fn unknown(name: &'static str, found: impl Into<String>) -> Knob {
        Knob {
            name,
            found: found.into(),
            verdict: KnobStatus::Unknown,
        }
    }

    fn wrong(name: &'static str, found: impl Into<String>, problem: KnobProblem) -> Knob {
        Knob {
            name,
            found: found.into(),
            verdict: KnobStatus::Wrong(problem),
        }
    }
}

impl KnobProblem {
    fn of_data(why: &str, fix: impl Into<String>) -> KnobProblem {
        KnobProblem {
            risk: Risk::Data,
            why: why.to_owned(),
            shows_in: None,
            fix: fix.into(),
        }
    }

    fn of_latency(why: &str, shows_in: impl Into<Option<ProbeMetric>>, fix: impl Into<String>) -> KnobProblem {
        KnobProblem {
            risk: Risk::Latency,
            why: why.to_owned(),
            shows_in: shows_in.into(),
            fix: fix.into(),
        }
    }
}

/// Checks all knobs for a server with this plan and a listen backlog of `accept_queue`.
pub fn evaluate(setup: &Setup, machine: &Machine, plan: &Plan, accept_queue: u32) -> Vec<Knob> {
    let mut knobs = cpu::evaluate(setup, machine, plan);
    knobs.extend(setup.volumes.iter().flat_map(disk::evaluate));
    knobs.extend(kernel::evaluate(setup, accept_queue));
    knobs
}

#[cfg(test)]
#[path = "knobs/tests.rs"]
mod tests;
