//! Lineage: whose data a member has, when the disks of a majority are gone and there may be two histories.
//!
//! Flow       transactions as leaders order them -> a tree of histories;  a member starts -> what its disk has;  it takes part in an
//!            ensemble -> every acknowledged write that it had is still in its history.
//! Invariant  histories are told apart by what they did to the tree, not by what members say of them.
//! Absent     whether anybody leads: members that have forgotten wait for an operator.

use std::collections::{BTreeMap, BTreeSet};

use super::{Process, Report};
use crate::check::{Answer, Seen, Txn, Write, Zxid};
use crate::faults::Crash;
use crate::network::NodeId;
use crate::schedule::Micros;
use crate::world::Judge;

/// A place in the tree of histories; `None` is where all begin.
type Place = Option<usize>;

/// The judge of a run. See the head of the file.
pub struct Lineage {
    /// Every transaction, and what it follows.
    txns: Vec<(Txn, Place)>,
    by_zxid: BTreeMap<Zxid, Vec<usize>>,
    /// The last that each server has ordered, or began with.
    tails: Vec<Place>,
    /// What each server had when it started or took part last.
    had: Vec<Place>,
    starts: Vec<bool>,
    acknowledged: BTreeSet<usize>,
}

impl Lineage {
    /// Of so many servers.
    pub fn new(servers: usize) -> Lineage {
        Lineage {
            txns: Vec::new(),
            by_zxid: BTreeMap::new(),
            tails: vec![None; servers],
            had: vec![None; servers],
            starts: vec![true; servers],
            acknowledged: BTreeSet::new(),
        }
    }

    fn ordered(&mut self, node: NodeId, txn: Txn) {
        let places = self.by_zxid.entry(txn.zxid).or_default();
        places.push(self.txns.len());
        self.txns.push((txn, self.tails[node]));
        self.tails[node] = Some(self.txns.len() - 1);
    }

    /// The place and all before it, latest first.
    fn history(&self, place: Place) -> impl Iterator<Item = usize> {
        std::iter::successors(place, |at| self.txns[*at].1)
    }

    /// Where a tree stands. A refusal foresees no digest: the tree is what it was.
    fn find(&self, node: NodeId, zxid: Zxid, tree: u64) -> Result<Place, String> {
        if zxid == 0 {
            return Ok(None);
        }
        let digest = |place| self.history(Some(place)).map(|at| self.txns[at].0.tree).find(|tree| *tree != 0);
        let places = self.by_zxid.get(&zxid).into_iter().flatten().copied();
        let found = places.into_iter().find(|place| digest(*place).is_none_or(|digest| digest == tree));
        found.map(Some).ok_or(format!("lineage: n{node} has a tree at {zxid:#x} that nobody made"))
    }

    fn takes_part(&mut self, node: NodeId, place: Place) -> Result<(), String> {
        let kept: BTreeSet<usize> = self.history(place).collect();
        let lost = self.history(self.had[node]).find(|at| self.acknowledged.contains(at) && !kept.contains(at));
        if let Some(lost) = lost {
            let zxid = self.txns[lost].0.zxid;
            return Err(format!("lineage: n{node} had {zxid:#x}, which was acknowledged, and takes part without it"));
        }
        (self.had[node], self.tails[node]) = (place, place);
        Ok(())
    }

    fn acknowledge(&mut self, zxid: Zxid, write: Write) {
        let places = self.by_zxid.get(&zxid).into_iter().flatten().copied();
        self.acknowledged.extend(places.filter(|place| self.txns[*place].0.write == Some(write)));
    }
}

impl Judge<Process> for Lineage {
    fn on_report(&mut self, _at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        match report {
            Report::Ordered { txn, .. } => self.ordered(node, txn),
            Report::Holds { zxid, tree } if std::mem::take(&mut self.starts[node]) => {
                self.had[node] = self.find(node, zxid, tree)?;
            }
            Report::Stands { zxid, tree, .. } => {
                let place = self.find(node, zxid, tree)?;
                self.takes_part(node, place)?;
            }
            Report::Seen(Seen::Replied { session, xid, zxid, answer: Answer::Written }) => {
                self.acknowledge(zxid, Write { session, xid });
            }
            _ => {}
        }
        Ok(())
    }

    fn on_crash(&mut self, _at: Micros, node: NodeId, how: Crash) {
        if let Some(starts) = self.starts.get_mut(node) {
            *starts = true;
            self.had[node] = self.had[node].filter(|_| how != Crash::Wiped);
        }
    }

    fn is_done(&self) -> bool {
        true
    }

    fn missing(&self) -> String {
        unreachable!("nothing is waited for")
    }
}
