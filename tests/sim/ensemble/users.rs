//! Processes that use recipes: the product's own session and recipes, in simulated time and on simulated wires.
//!
//! ```text
//! user.rs   drives a session             judge.rs  what must hold of what they say
//! play.rs   what a process does with it  trial.rs  ensembles, users and faults of a seed
//! ```
//!
//! Invariant  users say what they do at the moment at which they do it; while their process stands still they do nothing.

pub mod judge;
pub mod play;
#[cfg(test)]
mod tests;
pub mod trial;
pub mod user;

use client::flaw::Flaw;

/// Where recipes have their nodes.
pub const ROOT: &str = "/r";

/// What is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Recipe {
    /// A lock.
    Lock,
    /// An election.
    Election,
    /// Two leases.
    Semaphore,
    /// A number.
    Counter,
    /// A queue.
    Queue,
    /// A topic.
    Topic,
    /// A group that begins together.
    Barrier,
}

impl Recipe {
    /// All of them.
    pub const ALL: [Recipe; 7] = [
        Recipe::Lock,
        Recipe::Election,
        Recipe::Semaphore,
        Recipe::Counter,
        Recipe::Queue,
        Recipe::Topic,
        Recipe::Barrier,
    ];

    /// How many may act at the same time.
    pub fn at_once(self) -> usize {
        if self == Recipe::Semaphore { 2 } else { 1 }
    }
}

/// What is wrong on purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// In the session.
    Session(Flaw),
    /// What is written to takes anything, whoever held the lock since.
    NoFencing,
}

/// What all users know.
#[derive(Clone, Copy, Debug)]
pub struct Usage {
    /// What they use.
    pub recipe: Recipe,
    /// How many they are.
    pub users: usize,
    /// What is wrong.
    pub mistake: Option<Mistake>,
}

/// What a user says. `of` is a tenure, an item or a message, by a number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Use {
    /// Does something that only so many may do at once.
    Acts {
        /// What allows it: its fencing token.
        of: i64,
    },
    /// What it had wanted to write arrives, perhaps late, with its token.
    Writes {
        /// The token.
        of: i64,
        /// Whether it still had the lock for sure when this was sent.
        is_sure: bool,
    },
    /// Wants to put something in.
    Puts {
        /// What.
        of: i64,
    },
    /// That was done, once. For a counter the number that came of it.
    Put {
        /// What.
        of: i64,
        /// See above.
        result: i64,
    },
    /// Works on an item.
    Works {
        /// Which.
        of: i64,
        /// Taken with this token.
        by: i64,
    },
    /// Has perhaps taken it out.
    Perhaps {
        /// Which.
        of: i64,
    },
    /// Has taken it out.
    Done {
        /// Which.
        of: i64,
    },
    /// Has read a message.
    Reads {
        /// Its place.
        offset: i64,
        /// What it says.
        of: i64,
    },
    /// Comes to a barrier.
    Comes,
    /// Is let in.
    Enters,
    /// Goes.
    Goes,
    /// Has done enough.
    Finished,
}
