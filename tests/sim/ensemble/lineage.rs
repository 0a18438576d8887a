//! The checker for runs in which a majority of disks is wiped, so that the history may fork.
//!
//! Proposed transactions form a tree of histories. When a member starts, the checker locates its recovered state in
//! that tree. When the member joins an ensemble, every acknowledged write that it had must still be in its history.
//!
//! Histories are distinguished by their tree digests, not by the ids that members report.
//!
//! Liveness is not checked, because an ensemble with a wiped majority waits for an operator.

use std::collections::{BTreeMap, BTreeSet};

use super::{Process, Report};
use crate::check::{Answer, CheckEvent, Txn, WriteId, Zxid};
use crate::faults::Crash;
use crate::network::NodeId;
use crate::schedule::Micros;
use crate::world::Checker;

/// A position in the tree of histories, as an index into `txns`. `None` is the empty history.
type HistoryPosition = Option<usize>;

/// Checks that no member loses an acknowledged write by joining an ensemble with a different history.
pub struct LineageChecker {
    /// Every proposed transaction with its predecessor.
    txns: Vec<(Txn, HistoryPosition)>,
    by_zxid: BTreeMap<Zxid, Vec<usize>>,
    /// For each server, the last transaction that it proposed, or else the one at which it started to serve.
    tails: Vec<HistoryPosition>,
    /// Each server's position when it last started or joined an ensemble.
    had: Vec<HistoryPosition>,
    starts: Vec<bool>,
    acknowledged: BTreeSet<usize>,
}

impl LineageChecker {
    /// Creates a checker for `servers` servers.
    pub fn new(servers: usize) -> LineageChecker {
        LineageChecker {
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

    /// Returns a position and all its predecessors, latest first.
    fn history(&self, place: HistoryPosition) -> impl Iterator<Item = usize> {
        std::iter::successors(place, |at| self.txns[*at].1)
    }

    /// Finds the position with this zxid and tree digest. A rejected request has no digest and leaves the tree
    /// unchanged.
    fn find(&self, node: NodeId, zxid: Zxid, tree: u64) -> Result<HistoryPosition, String> {
        if zxid == 0 {
            return Ok(None);
        }
        let digest = |place| self.history(Some(place)).map(|at| self.txns[at].0.tree).find(|tree| *tree != 0);
        let places = self.by_zxid.get(&zxid).into_iter().flatten().copied();
        let found = places.into_iter().find(|place| digest(*place).is_none_or(|digest| digest == tree));
        found.map(Some).ok_or(format!("lineage: n{node} has a tree at {zxid:#x} that matches no proposed history"))
    }

    fn on_joined(&mut self, node: NodeId, place: HistoryPosition) -> Result<(), String> {
        let kept: BTreeSet<usize> = self.history(place).collect();
        let lost = self.history(self.had[node]).find(|at| self.acknowledged.contains(at) && !kept.contains(at));
        if let Some(lost) = lost {
            let zxid = self.txns[lost].0.zxid;
            return Err(format!(
                "lineage: n{node} had the acknowledged write {zxid:#x}, but joined an ensemble without it"
            ));
        }
        (self.had[node], self.tails[node]) = (place, place);
        Ok(())
    }

    fn acknowledge(&mut self, zxid: Zxid, write: WriteId) {
        let places = self.by_zxid.get(&zxid).into_iter().flatten().copied();
        self.acknowledged.extend(places.filter(|place| self.txns[*place].0.write == Some(write)));
    }
}

impl Checker<Process> for LineageChecker {
    fn on_report(&mut self, _at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        match report {
            Report::Proposed { txn, .. } => self.ordered(node, txn),
            Report::StateLoaded { zxid, tree } if std::mem::take(&mut self.starts[node]) => {
                self.had[node] = self.find(node, zxid, tree)?;
            }
            Report::Serving { zxid, tree, .. } => {
                let place = self.find(node, zxid, tree)?;
                self.on_joined(node, place)?;
            }
            Report::Check(CheckEvent::Replied { session, xid, zxid, answer: Answer::Written }) => {
                self.acknowledge(zxid, WriteId { session, xid });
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
        unreachable!("`is_done` is always true")
    }
}
