//! Checks the guarantees of the recipes against the events that clients report.
//!
//! - Lock, election and semaphore: the number of holders never exceeds the limit. Fencing tokens increase, so a write
//!   from a certain holder is never rejected.
//! - Candidate: in addition, no leader acts after a later one was reported.
//! - Cache: a snapshot has whole transactions, and is never older than the client's previous one.
//! - Counter: each value results from one increment. The final value includes all confirmed increments, and at most all
//!   attempted ones.
//! - Queue: one client works on an item at a time, and each item is completed once. No pushed item is lost.
//! - Topic: all readers see the same message at the same offset, and no message appears twice.
//! - Barrier: no client passes before all have waited together. One of them may have timed out by the time that it
//!   passes.

use std::collections::{BTreeMap, BTreeSet};

use super::{ClientBug, Recipe, RecipeEvent, RecipeSetup, cache};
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
    usage: RecipeSetup,
    servers: usize,
    finished: Vec<bool>,
    /// The times of the first and the last activity in each tenure.
    activities: BTreeMap<Tenure, (Micros, Micros)>,
    /// The highest fencing token that the protected resource has seen, or that an election has reported.
    fence: i64,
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
    read: BTreeMap<i64, i64>,
    positions: Vec<BarrierPosition>,
    /// The times of client crashes. A crashed client still counts as present at the barrier until its session expires.
    crash_times: Vec<Micros>,
    /// The last generation in each client's cache.
    cached: Vec<i64>,
}

impl RecipeChecker {
    /// Creates a checker for the clients, whose node ids follow those of the `servers` servers.
    pub fn new(usage: RecipeSetup, servers: usize) -> RecipeChecker {
        RecipeChecker {
            usage,
            servers,
            finished: vec![false; usage.users],
            activities: BTreeMap::new(),
            fence: 0,
            puts: BTreeMap::new(),
            results: BTreeSet::new(),
            done: BTreeSet::new(),
            maybe_done: BTreeSet::new(),
            last_taken: BTreeMap::new(),
            read: BTreeMap::new(),
            positions: vec![BarrierPosition::Away; usage.users],
            crash_times: Vec::new(),
            cached: vec![0; usage.users],
        }
    }

    fn on_event(&mut self, at: Micros, node: NodeId, event: &RecipeEvent) -> Result<(), String> {
        let user = node - self.servers;
        match *event {
            RecipeEvent::InCriticalSection { of } => self.on_activity(at, NO_ITEM, of, node),
            RecipeEvent::Works { of, by } => {
                self.on_activity(at, of, by, node);
                self.last_taken.insert(node, of);
            }
            RecipeEvent::MaybeDone { of } => {
                self.maybe_done.insert(of);
            }
            RecipeEvent::Writes { of, is_sure } => self.on_write(node, of, is_sure)?,
            RecipeEvent::PutStarted { of } => {
                self.puts.insert(of, false);
            }
            RecipeEvent::PutDone { of, result } => {
                self.puts.insert(of, true);
                if self.usage.recipe == Recipe::Counter && !self.results.insert(result) {
                    return Err(format!("counting: two increments returned {result}"));
                }
            }
            RecipeEvent::Done { of } => {
                if !self.done.insert(of) {
                    return Err(format!("queue: item {of:#x} was completed twice"));
                }
            }
            RecipeEvent::Reads { offset, of } => {
                let known = *self.read.entry(offset).or_insert(of);
                if known != of {
                    return Err(format!("topic: offset {offset} was read as {known:#x} and as {of:#x}"));
                }
            }
            RecipeEvent::SeesLeader { of } => self.fence = self.fence.max(of),
            RecipeEvent::Cached { ref generations } => self.on_cached(node, generations)?,
            RecipeEvent::Arrives => self.on_arrival(user),
            RecipeEvent::Leaves => self.positions[user] = BarrierPosition::Away,
            RecipeEvent::Enters => self.on_entry(at, node)?,
            RecipeEvent::Finished => self.finished[user] = true,
        }
        Ok(())
    }

    fn on_activity(&mut self, at: Micros, item: i64, token: i64, node: NodeId) {
        let (_, last) = self.activities.entry(Tenure { item, token, node }).or_insert((at, at));
        *last = at;
    }

    /// Checks that a write with a stale token comes from a client that has doubts, and that the resource rejects it.
    fn on_write(&mut self, node: NodeId, token: i64, is_sure: bool) -> Result<(), String> {
        let fence = self.fence;
        let is_stale = token < fence && self.usage.recipe.holders_max() == 1;
        if is_stale && is_sure {
            return Err(format!(
                "fencing: n{node} holds the lock with token {token:#x}, but token {fence:#x} was already used"
            ));
        }

        if is_stale && self.usage.mistake == Some(ClientBug::NoFencing) {
            return Err(format!(
                "fencing: n{node} wrote with the stale token {token:#x} after token {fence:#x}"
            ));
        }

        self.fence = fence.max(token);
        Ok(())
    }

    /// Checks that a client's cache has one whole generation, which is not older than its previous one.
    fn on_cached(&mut self, node: NodeId, generations: &[i64]) -> Result<(), String> {
        let user = node - self.servers;
        let last = self.cached[user];
        let new = generations.first().copied().unwrap_or(0);
        let is_torn = new > 0 && generations != [new; cache::ZNODES];
        if new < last || is_torn {
            return Err(format!(
                "cache: n{node} has the generations {generations:?} after {last}"
            ));
        }

        self.cached[user] = new;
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

    /// Runs the final checks. `counted` is the counter's value on the servers, and `left` is the number of items still
    /// in the queue.
    ///
    /// # Errors
    /// If a guarantee is violated.
    pub fn finish(&self, counted: i64, left: usize) -> Result<(), String> {
        match self.usage.recipe {
            Recipe::Lock | Recipe::Election | Recipe::Candidate | Recipe::Semaphore => self.check_exclusion(),
            Recipe::Counter => self.check_counter(counted),
            Recipe::Queue => self.check_queue(left),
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

    fn check_counter(&self, counted: i64) -> Result<(), String> {
        let confirmed = self.confirmed_puts().count() as i64;
        let attempted = self.puts.len() as i64;
        if !(confirmed..=attempted).contains(&counted) {
            return Err(format!(
                "counting: the counter is {counted} after {confirmed} confirmed and {attempted} attempted increments"
            ));
        }
        Ok(())
    }

    fn check_queue(&self, left: usize) -> Result<(), String> {
        self.check_exclusion()?;

        let may_be_done = |item| self.done.contains(item) || self.maybe_done.contains(item);
        let open = self.confirmed_puts().filter(|item| !may_be_done(*item)).count();
        if open > left {
            return Err(format!(
                "queue: {open} items were not completed, but only {left} remain"
            ));
        }

        if let Some(item) = self.done.iter().find(|item| !self.puts.contains_key(item)) {
            return Err(format!("queue: item {item:#x} was completed but never pushed"));
        }
        Ok(())
    }

    /// Checks that no message appears twice. Completeness is not checked, because a message may have been published
    /// after the last read.
    fn check_topic(&self) -> Result<(), String> {
        let messages: BTreeSet<i64> = self.read.values().copied().collect();
        if messages.len() < self.read.len() {
            return Err("topic: a message appears twice".to_owned());
        }
        Ok(())
    }

    /// Checks that the number of concurrent holders of a lock, lease or item never exceeded the limit.
    fn check_exclusion(&self) -> Result<(), String> {
        let mut edges = Vec::new();
        for (&tenure, &(first, last)) in &self.activities {
            // Double the times, so that one tenure can end as the next begins, and a single event still has a duration.
            let start = 2 * first;
            let end = (2 * last).max(start + 1);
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
            if holders.len() > self.usage.recipe.holders_max() {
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
