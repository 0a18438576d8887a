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
//! - Barrier: no client passes before all have waited together. One of them may have timed out by the time that it passes.

use std::collections::{BTreeMap, BTreeSet};

use super::{ClientBug, Recipe, RecipeEvent, RecipeSetup, cache};
use crate::ensemble::{Process, Report};
use crate::faults::Crash;
use crate::network::NodeId;
use crate::schedule::{Micros, SECOND};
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

/// The checker for one run with recipe clients.
pub struct RecipeChecker {
    usage: RecipeSetup,
    servers: usize,
    finished: Vec<bool>,
    /// The first and last time of each activity, keyed by item (0 for a lock or semaphore), fencing token and node.
    activities: BTreeMap<(i64, i64, NodeId), (Micros, Micros)>,
    /// The highest fencing token that the protected resource has seen, or that an election has reported.
    fence: i64,
    /// The attempted puts, and whether each was confirmed.
    puts: BTreeMap<i64, bool>,
    results: BTreeSet<i64>,
    done: BTreeSet<i64>,
    /// Items that may or may not be completed, because the outcome was unknown or the worker crashed. `last_taken` is the
    /// item that each node took last.
    maybe_done: BTreeSet<i64>,
    last_taken: BTreeMap<NodeId, i64>,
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
            RecipeEvent::InCriticalSection { of } => self.activities.entry((0, of, node)).or_insert((at, at)).1 = at,
            RecipeEvent::Works { of, by } => {
                self.activities.entry((of, by, node)).or_insert((at, at)).1 = at;
                self.last_taken.insert(node, of);
            }
            RecipeEvent::MaybeDone { of } => drop(self.maybe_done.insert(of)),
            RecipeEvent::Writes { of, is_sure } => {
                let is_fenced = self.usage.mistake != Some(ClientBug::NoFencing);
                if of < self.fence {
                    if is_sure && self.usage.recipe.holders_max() == 1 {
                        return Err(format!(
                            "fencing: n{node} holds the lock with token {of:#x}, but token {:#x} was already used",
                            self.fence
                        ));
                    }
                    if !is_fenced && self.usage.recipe.holders_max() == 1 {
                        return Err(format!(
                            "fencing: n{node} wrote with the stale token {of:#x} after token {:#x}",
                            self.fence
                        ));
                    }
                }
                self.fence = self.fence.max(of);
            }
            RecipeEvent::PutStarted { of } => drop(self.puts.insert(of, false)),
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
            RecipeEvent::Cached { ref generations } => {
                let last = self.cached[user];
                let new = generations.first().copied().unwrap_or(0);
                if new < last || new > 0 && *generations != [new; cache::ZNODES] {
                    return Err(format!(
                        "cache: n{node} has the generations {generations:?} after {last}"
                    ));
                }
                self.cached[user] = new;
            }
            RecipeEvent::Arrives => self.on_arrival(user),
            RecipeEvent::Leaves => self.positions[user] = BarrierPosition::Away,
            RecipeEvent::Enters => self.on_entry(at, node)?,
            RecipeEvent::Finished => self.finished[user] = true,
        }
        Ok(())
    }

    fn on_arrival(&mut self, user: usize) {
        self.positions[user] = BarrierPosition::Waiting;
        if self
            .positions
            .iter()
            .all(|position| matches!(position, BarrierPosition::Waiting | BarrierPosition::Admitted))
        {
            self.positions.fill(BarrierPosition::Admitted);
        }
    }

    /// Checks that a client was admitted with its group, or joins a group that was.
    fn on_entry(&mut self, at: Micros, node: NodeId) -> Result<(), String> {
        let is_open = self
            .positions
            .iter()
            .any(|position| matches!(position, BarrierPosition::Admitted | BarrierPosition::Inside));
        let away = self
            .positions
            .iter()
            .filter(|position| **position == BarrierPosition::Away)
            .count();
        self.crash_times.retain(|crash_times| crash_times + SESSION_LINGER > at);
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
        let confirmed = self.puts.values().filter(|is_done| **is_done).count();
        match self.usage.recipe {
            Recipe::Lock | Recipe::Election | Recipe::Candidate | Recipe::Semaphore => self.check_exclusion(),
            Recipe::Counter if (confirmed as i64..=self.puts.len() as i64).contains(&counted) => Ok(()),
            Recipe::Counter => Err(format!(
                "counting: the counter is {counted} after {confirmed} confirmed and {} attempted increments",
                self.puts.len()
            )),
            Recipe::Queue => {
                self.check_exclusion()?;
                let is_over = |of: &i64| self.done.contains(of) || self.maybe_done.contains(of);
                let lost = self.puts.iter().filter(|(of, is_put)| **is_put && !is_over(of)).count();
                if lost > left {
                    return Err(format!(
                        "queue: {lost} items were not completed, but only {left} remain"
                    ));
                }
                let unknown = self.done.iter().find(|of| !self.puts.contains_key(of));
                unknown.map_or(Ok(()), |of| {
                    Err(format!("queue: item {of:#x} was completed but never pushed"))
                })
            }
            Recipe::Topic => {
                let read: BTreeSet<i64> = self.read.values().copied().collect();
                if read.len() < self.read.len() {
                    return Err("topic: a message appears twice".to_owned());
                }
                // Completeness is not checked, because a message may have been published after the last read.
                Ok(())
            }
            Recipe::Barrier | Recipe::Cache => Ok(()),
        }
    }

    /// Checks that the number of concurrent holders of a lock, lease or item never exceeded the limit.
    fn check_exclusion(&self) -> Result<(), String> {
        let mut steps: Vec<(i64, Micros, i32, i64, NodeId)> = Vec::new();
        for (&(thing, of, node), &(first, last)) in &self.activities {
            // Double the times, so that one activity can end as the next begins, and a single event still has a
            // duration.
            steps.push((thing, 2 * first, 1, of, node));
            steps.push((thing, (2 * last).max(2 * first + 1), -1, of, node));
        }
        steps.sort_unstable();
        let mut now = None;
        let mut active = BTreeSet::new();
        for (thing, at, step, of, node) in steps {
            if now.replace(thing) != Some(thing) {
                active.clear();
            }
            if step < 0 {
                active.remove(&(of, node));
            } else {
                active.insert((of, node));
            }
            if active.len() > self.usage.recipe.holders_max() {
                return Err(format!(
                    "at once: too many concurrent holders at {} ms: {active:x?}",
                    at / 2000
                ));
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
            self.maybe_done.extend(self.last_taken.remove(&node));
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
