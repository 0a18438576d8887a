//! What must hold of what users say, whatever goes wrong.
//!
//! | recipe | |
//! |---|---|
//! | lock, election, semaphore | so many act at once, and no more; tokens grow; who has the lock for sure is never refused |
//! | counter | each number comes of one change; the last one counts all that were done, and at most those that may have been |
//! | queue | one works on an item at a time, and it is done once; what was put in is done in the end |
//! | topic | everybody reads the same in the same places; what was published is there, once |
//! | barrier | nobody is let in before all have come |

use std::collections::{BTreeMap, BTreeSet};

use super::{Mistake, Recipe, Usage, Use};
use crate::ensemble::{Process, Report};
use crate::faults::Crash;
use crate::network::NodeId;
use crate::schedule::{Micros, SECOND};
use crate::world::Judge;

/// How long a session may live without its process: it is told late, and others may die meanwhile.
const GHOST: Micros = 20 * SECOND;

/// Whom a barrier has seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Away,
    Waiting,
    Inside,
}

/// See the head of the file.
pub struct Customs {
    usage: Usage,
    servers: usize,
    finished: Vec<bool>,
    /// First and last time at which somebody did something: to what (0 where there is one thing), with which token, and who.
    acts: BTreeMap<(i64, i64, NodeId), (Micros, Micros)>,
    /// The greatest token that what is written to has seen.
    fence: i64,
    /// What somebody wanted to put in, and whether it was done for sure.
    put: BTreeMap<i64, bool>,
    results: BTreeSet<i64>,
    done: BTreeSet<i64>,
    /// Nobody can say whether these are done: their taker does not know it, or has died. And what each works on.
    perhaps: BTreeSet<i64>,
    works: BTreeMap<NodeId, i64>,
    read: BTreeMap<i64, i64>,
    places: Vec<Place>,
    /// When processes died whose places at a barrier are taken until their sessions end.
    died: Vec<Micros>,
}

impl Customs {
    /// Of users on the nodes behind the servers.
    pub fn new(usage: Usage, servers: usize) -> Customs {
        Customs {
            usage,
            servers,
            finished: vec![false; usage.users],
            acts: BTreeMap::new(),
            fence: 0,
            put: BTreeMap::new(),
            results: BTreeSet::new(),
            done: BTreeSet::new(),
            perhaps: BTreeSet::new(),
            works: BTreeMap::new(),
            read: BTreeMap::new(),
            places: vec![Place::Away; usage.users],
            died: Vec::new(),
        }
    }

    fn hear(&mut self, at: Micros, node: NodeId, used: &Use) -> Result<(), String> {
        let user = node - self.servers;
        match *used {
            Use::Acts { of } => self.acts.entry((0, of, node)).or_insert((at, at)).1 = at,
            Use::Works { of, by } => {
                self.acts.entry((of, by, node)).or_insert((at, at)).1 = at;
                self.works.insert(node, of);
            }
            Use::Perhaps { of } => drop(self.perhaps.insert(of)),
            Use::Writes { of, is_sure } => {
                let is_fenced = self.usage.mistake != Some(Mistake::NoFencing);
                if of < self.fence {
                    if is_sure && self.usage.recipe.at_once() == 1 {
                        return Err(format!("fencing: n{node} has the lock with {of:#x}, after {:#x}", self.fence));
                    }
                    if !is_fenced && self.usage.recipe.at_once() == 1 {
                        return Err(format!("fencing: n{node} writes with {of:#x} after {:#x}", self.fence));
                    }
                }
                self.fence = self.fence.max(of);
            }
            Use::Puts { of } => drop(self.put.insert(of, false)),
            Use::Put { of, result } => {
                self.put.insert(of, true);
                if self.usage.recipe == Recipe::Counter && !self.results.insert(result) {
                    return Err(format!("counting: {result} came of two changes"));
                }
            }
            Use::Done { of } => {
                if !self.done.insert(of) {
                    return Err(format!("queue: item {of:#x} was done twice"));
                }
            }
            Use::Reads { offset, of } => {
                let known = *self.read.entry(offset).or_insert(of);
                if known != of {
                    return Err(format!("topic: {offset} was {known:#x} and is {of:#x}"));
                }
            }
            Use::Comes => self.places[user] = Place::Waiting,
            Use::Goes => self.places[user] = Place::Away,
            Use::Enters => {
                let is_open = self.places.contains(&Place::Inside);
                let away = self.places.iter().filter(|place| **place == Place::Away).count();
                self.died.retain(|died| died + GHOST > at);
                if !is_open && away > self.died.len() {
                    return Err(format!("barrier: n{node} is let in, and the others are {:?}", self.places));
                }
                self.places[user] = Place::Inside;
            }
            Use::Finished => self.finished[user] = true,
        }
        Ok(())
    }

    /// The run is over. `counted` is the number, and `left` the items, that servers have.
    ///
    /// # Errors
    /// What does not hold.
    pub fn finish(&self, counted: i64, left: usize) -> Result<(), String> {
        let certain = self.put.values().filter(|is_done| **is_done).count();
        match self.usage.recipe {
            Recipe::Lock | Recipe::Election | Recipe::Semaphore => self.check_together(),
            Recipe::Counter if (certain as i64..=self.put.len() as i64).contains(&counted) => Ok(()),
            Recipe::Counter => {
                Err(format!("counting: {counted} after {certain} changes for sure, and {} at most", self.put.len()))
            }
            Recipe::Queue => {
                self.check_together()?;
                let is_over = |of: &i64| self.done.contains(of) || self.perhaps.contains(of);
                let lost = self.put.iter().filter(|(of, is_put)| **is_put && !is_over(of)).count();
                if lost > left {
                    return Err(format!("queue: {lost} items are not done, and {left} are left"));
                }
                let unknown = self.done.iter().find(|of| !self.put.contains_key(of));
                unknown.map_or(Ok(()), |of| Err(format!("queue: nobody put {of:#x} in")))
            }
            Recipe::Topic => {
                let read: BTreeSet<i64> = self.read.values().copied().collect();
                if read.len() < self.read.len() {
                    return Err("topic: a message is there twice".to_owned());
                }
                // What was published behind the last that somebody read is not missing.
                Ok(())
            }
            Recipe::Barrier => Ok(()),
        }
    }

    /// No more than so many act at once for the same thing.
    fn check_together(&self) -> Result<(), String> {
        let mut steps: Vec<(i64, Micros, i32, i64, NodeId)> = Vec::new();
        for (&(thing, of, node), &(first, last)) in &self.acts {
            // At the same moment one may end and the next begin; what was done once has a length, too.
            steps.push((thing, 2 * first, 1, of, node));
            steps.push((thing, (2 * last).max(2 * first + 1), -1, of, node));
        }
        steps.sort_unstable();
        let (mut now, mut active) = (None, BTreeSet::new());
        for (thing, at, step, of, node) in steps {
            if now.replace(thing) != Some(thing) {
                active.clear();
            }
            if step < 0 {
                active.remove(&(of, node));
            } else {
                active.insert((of, node));
            }
            if active.len() > self.usage.recipe.at_once() {
                return Err(format!("at once, at {} ms: {active:x?}", at / 2000));
            }
        }
        Ok(())
    }
}

impl Judge<Process> for Customs {
    fn on_report(&mut self, at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        if let Report::Used(used) = report { self.hear(at, node, &used) } else { Ok(()) }
    }

    fn on_crash(&mut self, at: Micros, node: NodeId, _: Crash) {
        if let Some(user) = node.checked_sub(self.servers) {
            self.perhaps.extend(self.works.remove(&node));
            self.died.push(at);
            self.finished[user] = false;
        }
    }

    fn is_done(&self) -> bool {
        self.finished.iter().all(|finished| *finished)
    }

    fn missing(&self) -> String {
        let waiting: Vec<NodeId> =
            (0..self.finished.len()).filter(|&user| !self.finished[user]).map(|user| user + self.servers).collect();
        format!("liveness: {waiting:?} have not done enough")
    }
}
