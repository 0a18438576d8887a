//! Simulated clients that use recipes. They run the production session and recipe code with simulated time and
//! networking.
//!
//! [`user`] drives a session, and [`workload`] uses a recipe on it. [`checker`] checks the reported events, and
//! [`trial`] derives the ensemble, clients and faults from a seed.
//!
//! Invariant: a client reports each action at the instant at which it performs it. A paused client does nothing.

mod cache;
pub mod checker;
mod claims;
pub mod tampering;
pub mod trial;
pub mod user;
pub mod workload;

use tampering::SessionBug;

/// The root path of the recipes' znodes.
pub const ROOT: &str = "/r";
/// The difference between the ids of two messages that are published together. The first one's id is below this.
const MESSAGE_ID_STEP: i64 = 1 << 52;

/// The recipe that the clients use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Recipe {
    /// An exclusive lock.
    Lock,
    /// A leader election.
    Election,
    /// A semaphore with two leases.
    Semaphore,
    /// A shared counter.
    Counter,
    /// A work queue.
    Queue,
    /// A publish-subscribe topic.
    Topic,
    /// A double barrier.
    Barrier,
    /// A cache of znodes that the clients change together.
    Cache,
    /// A candidate that rejoins its election by itself.
    Candidate,
}

impl Recipe {
    /// All recipes.
    pub const ALL: [Recipe; 9] = [
        Recipe::Lock,
        Recipe::Election,
        Recipe::Semaphore,
        Recipe::Counter,
        Recipe::Queue,
        Recipe::Topic,
        Recipe::Barrier,
        Recipe::Cache,
        Recipe::Candidate,
    ];

    /// Returns how many clients may be in the critical section at the same time.
    pub fn holders_max(self) -> usize {
        if self == Recipe::Semaphore { 2 } else { 1 }
    }
}

/// A deliberately injected bug, which the checker must detect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientBug {
    /// A bug in the client session.
    Session(SessionBug),
    /// The protected resource accepts writes without checking their fencing token.
    NoFencing,
    /// The client takes a plain read of a subtree for a consistent snapshot.
    TornRead,
}

/// The configuration shared by all recipe clients.
#[derive(Clone, Copy, Debug)]
pub struct RecipeSetup {
    /// The recipe to use.
    pub recipe: Recipe,
    /// The number of clients.
    pub users: usize,
    /// The injected bug, if any.
    pub bug: Option<ClientBug>,
}

/// An event that a recipe client reports.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum RecipeEvent {
    /// The client is in the critical section.
    InCriticalSection {
        /// The fencing token of its lock or lease.
        token: i64,
    },
    /// The client's write arrives at the protected resource, possibly late.
    Writes {
        /// The fencing token.
        token: i64,
        /// Whether the client was certain that it still held the lock.
        is_certain: bool,
    },
    /// The client starts an increment, push or publish.
    PutStarted {
        /// The id of the operation.
        id: i64,
    },
    /// The increment, push or publish succeeded, exactly once.
    PutDone {
        /// The id of the operation.
        id: i64,
        /// For a counter, the resulting value. Otherwise 0.
        result: i64,
    },
    /// The client is working on a queue item.
    Works {
        /// The item.
        item_id: i64,
        /// The fencing token with which the item was taken.
        token: i64,
    },
    /// The client tried to complete an item, and the outcome is unknown.
    MaybeDone {
        /// The item.
        item_id: i64,
    },
    /// The client completed an item, which removed it from the queue.
    Done {
        /// The item.
        item_id: i64,
    },
    /// The client read a message from the topic, or published one and got its offset.
    Reads {
        /// The message's offset.
        offset: i64,
        /// The id in the message.
        id: i64,
    },
    /// The client's cache has changed.
    Cached {
        /// The generation that each cached znode belongs to.
        generations: Vec<i64>,
    },
    /// The client's election reports a leader.
    SeesLeader {
        /// The leader's fencing token.
        token: i64,
    },
    /// The client arrives at the barrier.
    Arrives,
    /// The client passes the barrier.
    Enters,
    /// The client leaves the barrier.
    Leaves,
    /// The client has completed enough rounds after the last fault.
    Finished,
}
