//! Checks the guarantees of the recipes against the events that clients report.
//!
//! - Lock, election and semaphore: the number of holders never exceeds the limit. Fencing tokens increase, so a write
//!   from a certain holder is never rejected.
//! - Candidate: in addition, no leader acts after a later one was reported.
//! - Cache: a snapshot has whole transactions, and is never older than the client's previous one.
//! - Counter: each value results from one increment. The final value includes all confirmed increments, and at most all
//!   attempted ones.
//! - Queue: one client works on an item at a time, and each item is completed once. No pushed item is lost.
//! - Topic: all readers see the same message at the same offset, and no message appears twice. Messages that are
//!   published together keep their order.
//! - Barrier: no client passes before all have waited together. One of them may have timed out by the time that it
//!   passes.

use std::collections::{BTreeMap, BTreeSet};

use super::{ClientBug, MESSAGE_ID_STEP, Recipe, RecipeEvent, RecipeSetup, cache};
use crate::ensemble::{Process, Report};
use crate::faults::Crash;
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::world::Checker;

/// How long a session may outlive its process. Expiry takes time, and other nodes may crash in the meantime.
const SESSION_LINGER: Micros = 20 * SECOND;

/// A client's position relative to the barrier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BarrierPosition {
    Away,
    Waiting,
    /// All clients have waited together, but this one has not learned that yet.
    Admitted,
    Inside,
}

/// A client's tenure of a lock, a lease or a queue item.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Tenure {
    /// The queue item, or [`NO_ITEM`].
    item: i64,
    token: i64,
    node: NodeId,
}

/// When a client has acted within one tenure.
#[derive(Clone, Copy)]
struct Activity {
    first_at: Micros,
    last_at: Micros,
}

/// The item in the tenure of a lock or a lease.
const NO_ITEM: i64 = 0;

/// The start or the end of a tenure. At the same time, ends are sorted first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Edge {
    End,
    Start,
}

/// The checker for one run with recipe clients.
pub struct RecipeChecker {
    setup: RecipeSetup,
    servers: usize,
    finished: Vec<bool>,
    activities: BTreeMap<Tenure, Activity>,
    /// The highest fencing token that the protected resource has seen, or that an election has reported.
    highest_token: i64,
    /// The attempted puts, and whether each was confirmed.
    puts: BTreeMap<i64, bool>,
    /// The values that increments of the counter have returned.
    results: BTreeSet<i64>,
    /// The completed items.
    done: BTreeSet<i64>,
    /// Items that may or may not be completed, because the outcome was unknown or the worker crashed.
    maybe_done: BTreeSet<i64>,
    /// The item that each node took last.
    last_taken: BTreeMap<NodeId, i64>,
    /// The message that was read at each offset of the topic.
    messages_by_offset: BTreeMap<i64, i64>,
    positions: Vec<BarrierPosition>,
    /// The times of client crashes. A crashed client still counts as present at the barrier until its session expires.
    crash_times: Vec<Micros>,
    /// The last generation in each client's cache.
    cached_generations: Vec<i64>,
}

impl RecipeChecker {
    /// Creates a checker for the clients, whose node ids follow those of the `servers` servers.
    pub fn new(setup: RecipeSetup, servers: usize) -> RecipeChecker {
        RecipeChecker {
            setup,
            servers,
            finished: vec![false; setup.users],
            activities: BTreeMap::new(),
            highest_token: 0,
            puts: BTreeMap::new(),
            results: BTreeSet::new(),
            done: BTreeSet::new(),
            maybe_done: BTreeSet::new(),
            last_taken: BTreeMap::new(),
            messages_by_offset: BTreeMap::new(),
            positions: vec![BarrierPosition::Away; setup.users],
            crash_times: Vec::new(),
            cached_generations: vec![0; setup.users],
        }
    }

    fn on_event(&mut self, at: Micros, node: NodeId, event: &RecipeEvent) -> Result<(), String> {
        let user = node - self.servers;
        match *event {
            RecipeEvent::InCriticalSection { token } => self.on_activity(at, NO_ITEM, token, node),
            RecipeEvent::Works { item_id, token } => {
                self.on_activity(at, item_id, token, node);
                self.last_taken.insert(node, item_id);
            }
            RecipeEvent::MaybeDone { item_id } => {
                self.maybe_done.insert(item_id);
            }
            RecipeEvent::Writes { token, is_certain } => self.on_write(node, token, is_certain)?,
            RecipeEvent::PutStarted { id } => {
                self.puts.insert(id, false);
            }
            RecipeEvent::PutDone { id, result } => self.on_put_done(id, result)?,
            RecipeEvent::Done { item_id } => self.on_item_done(item_id)?,
            RecipeEvent::Reads { offset, id } => self.on_message_read(offset, id)?,
            RecipeEvent::SeesLeader { token } => self.highest_token = self.highest_token.max(token),
            RecipeEvent::Cached { ref generations } => self.on_cached(node, generations)?,
            RecipeEvent::Arrives => self.on_arrival(user),
            RecipeEvent::Leaves => self.positions[user] = BarrierPosition::Away,
            RecipeEvent::Enters => self.on_entry(at, node)?,
            RecipeEvent::Finished => self.finished[user] = true,
        }
        Ok(())
    }

    /// Confirms a put, and checks that no two increments of a counter return the same value.
    fn on_put_done(&mut self, id: i64, result: i64) -> Result<(), String> {
        self.puts.insert(id, true);
        if self.setup.recipe != Recipe::Counter {
            return Ok(());
        }

        let is_new = self.results.insert(result);
        if !is_new {
            return Err(format!("counting: two increments returned {result}"));
        }
        Ok(())
    }

    /// Checks that a queue item is completed only once.
    fn on_item_done(&mut self, item_id: i64) -> Result<(), String> {
        let is_new = self.done.insert(item_id);
        if !is_new {
            return Err(format!("queue: item {item_id:#x} was completed twice"));
        }
        Ok(())
    }

    /// Checks that all readers of a topic find the same message at `offset`.
    fn on_message_read(&mut self, offset: i64, id: i64) -> Result<(), String> {
        let known = *self.messages_by_offset.entry(offset).or_insert(id);
        if known != id {
            return Err(format!("topic: offset {offset} was read as {known:#x} and as {id:#x}"));
        }
        Ok(())
    }

    /// Extends a tenure to the time `at`, or begins it.
    fn on_activity(&mut self, at: Micros, item: i64, token: i64, node: NodeId) {
        let first_activity = Activity {
            first_at: at,
            last_at: at,
        };
        let tenure = Tenure { item, token, node };
        self.activities.entry(tenure).or_insert(first_activity).last_at = at;
    }

    /// Checks that a write with a stale token comes from a client that has doubts, and that the resource rejects it.
    fn on_write(&mut self, node: NodeId, token: i64, is_certain: bool) -> Result<(), String> {
        let highest_token = self.highest_token;
        let is_stale = token < highest_token && self.setup.recipe.holders_max() == 1;
        if is_stale && is_certain {
            return Err(format!(
                "fencing: n{node} holds the lock with token {token:#x}, but token {highest_token:#x} was already used"
            ));
        }

        if is_stale && self.setup.bug == Some(ClientBug::NoFencing) {
            return Err(format!(
                "fencing: n{node} wrote with the stale token {token:#x} after token {highest_token:#x}"
            ));
        }

        self.highest_token = highest_token.max(token);
        Ok(())
    }

    /// Checks that a client's cache has one whole generation, which is not older than its previous one.
    fn on_cached(&mut self, node: NodeId, generations: &[i64]) -> Result<(), String> {
        let user = node - self.servers;
        let last = self.cached_generations[user];
        let new = generations.first().copied().unwrap_or(0);
        let is_torn = new > 0 && generations != [new; cache::ZNODES];
        if new < last || is_torn {
            return Err(format!(
                "cache: n{node} has the generations {generations:?} after {last}"
            ));
        }

        self.cached_generations[user] = new;
        Ok(())
    }

    fn on_arrival(&mut self, user: usize) {
        self.positions[user] = BarrierPosition::Waiting;
        let waits =
            |position: &BarrierPosition| matches!(position, BarrierPosition::Waiting | BarrierPosition::Admitted);
        if self.positions.iter().all(waits) {
            self.positions.fill(BarrierPosition::Admitted);
        }
    }

    /// Checks that a client was admitted with its group, or joins a group that was.
    fn on_entry(&mut self, at: Micros, node: NodeId) -> Result<(), String> {
        let count = |wanted| self.positions.iter().filter(|position| **position == wanted).count();
        let is_open = count(BarrierPosition::Admitted) > 0 || count(BarrierPosition::Inside) > 0;
        let away = count(BarrierPosition::Away);

        // Each recent crash may have left a session that still counts as present, instead of a client that is away.
        self.crash_times.retain(|crashed_at| crashed_at + SESSION_LINGER > at);
        if !is_open && away > self.crash_times.len() {
            return Err(format!(
                "barrier: n{node} passed before all clients had arrived: {:?}",
                self.positions
            ));
        }
        self.positions[node - self.servers] = BarrierPosition::Inside;
        Ok(())
    }

    /// Runs the final checks. `counter` is the counter's value on the servers, and `queue_len` is the number of
    /// items still in the queue.
    ///
    /// # Errors
    /// If a guarantee is violated.
    pub fn finish(&self, counter: i64, queue_len: usize) -> Result<(), String> {
        match self.setup.recipe {
            Recipe::Lock | Recipe::Election | Recipe::Candidate | Recipe::Semaphore => self.check_exclusion(),
            Recipe::Counter => self.check_counter(counter),
            Recipe::Queue => self.check_queue(queue_len),
            Recipe::Topic => self.check_topic(),
            Recipe::Barrier | Recipe::Cache => Ok(()),
        }
    }

    /// Returns the ids of the puts that were confirmed.
    fn confirmed_puts(&self) -> impl Iterator<Item = &i64> {
        self.puts
            .iter()
            .filter(|(_, is_confirmed)| **is_confirmed)
            .map(|(id, _)| id)
    }

    fn check_counter(&self, counter: i64) -> Result<(), String> {
        let confirmed = self.confirmed_puts().count() as i64;
        let attempted = self.puts.len() as i64;
        if !(confirmed..=attempted).contains(&counter) {
            return Err(format!(
                "counting: the counter is {counter} after {confirmed} confirmed and {attempted} attempted increments"
            ));
        }
        Ok(())
    }

    fn check_queue(&self, queue_len: usize) -> Result<(), String> {
        self.check_exclusion()?;

        let may_be_done = |item| self.done.contains(item) || self.maybe_done.contains(item);
        let unfinished = self.confirmed_puts().filter(|item| !may_be_done(*item)).count();
        if unfinished > queue_len {
            return Err(format!(
                "queue: {unfinished} items were not completed, but only {queue_len} remain"
            ));
        }

        if let Some(item) = self.done.iter().find(|item| !self.puts.contains_key(item)) {
            return Err(format!("queue: item {item:#x} was completed but never pushed"));
        }
        Ok(())
    }

    /// Checks that no message appears twice or out of order. Completeness is not checked, because a message may have
    /// been published after the last read.
    fn check_topic(&self) -> Result<(), String> {
        let mut earlier = BTreeSet::new();
        for &id in self.messages_by_offset.values() {
            if !earlier.insert(id) {
                return Err("topic: a message appears twice".to_owned());
            }
            if earlier.contains(&(id + MESSAGE_ID_STEP)) {
                return Err(format!("topic: message {id:#x} appears after its successor"));
            }
        }
        Ok(())
    }

    /// Checks that the number of concurrent holders of a lock, lease or item never exceeded the limit.
    fn check_exclusion(&self) -> Result<(), String> {
        let mut edges = Vec::new();
        for (&tenure, activity) in &self.activities {
            // Double the times, so that one tenure can end as the next begins, and a single event still has a duration.
            let start = 2 * activity.first_at;
            let end = (2 * activity.last_at).max(start + 1);
            edges.push((tenure.item, start, Edge::Start, tenure));
            edges.push((tenure.item, end, Edge::End, tenure));
        }
        // In this order, all tenures of one item end before those of the next item begin.
        edges.sort_unstable();

        let mut holders = BTreeSet::new();
        for (_, doubled_time, edge, tenure) in edges {
            let holder = (tenure.token, tenure.node);
            match edge {
                Edge::Start => holders.insert(holder),
                Edge::End => holders.remove(&holder),
            };
            if holders.len() > self.setup.recipe.holders_max() {
                let ms = doubled_time / 2 / MILLI;
                return Err(format!("at once: too many concurrent holders at {ms} ms: {holders:x?}"));
            }
        }
        Ok(())
    }
}

impl Checker<Process> for RecipeChecker {
    fn on_report(&mut self, at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        if let Report::Recipe(event) = report {
            self.on_event(at, node, &event)
        } else {
            Ok(())
        }
    }

    fn on_crash(&mut self, at: Micros, node: NodeId, _: Crash) {
        if let Some(user) = node.checked_sub(self.servers) {
            if let Some(item) = self.last_taken.remove(&node) {
                self.maybe_done.insert(item);
            }
            self.crash_times.push(at);
            self.finished[user] = false;
        }
    }

    fn is_done(&self) -> bool {
        self.finished.iter().all(|finished| *finished)
    }

    fn missing(&self) -> String {
        let waiting: Vec<NodeId> = (0..self.finished.len())
            .filter(|&user| !self.finished[user])
            .map(|user| user + self.servers)
            .collect();
        format!("liveness: clients {waiting:?} did not finish in time")
    }
}
