//! Feeds the nodes' reports into the checks, and decides when a run is complete.
//!
//! A member that is recovering or catching up has transactions that are not known to be committed, and some never will
//! be. The checker therefore records each proposal with its predecessor, and considers a member's state only once it
//! serves clients. At that point its whole history is committed, so the checker follows the predecessors back to the
//! last known commit.

use std::collections::{BTreeMap, BTreeSet};

use super::{Process, Report};
use crate::check::{Change, Checks, Seen, Session, Txn, Zxid};
use crate::faults::Crash;
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::world::Judge;

/// How early a session may expire: a percentage of its timeout, because the leader's clock may run fast, plus a fixed
/// time, because a crashed member loses the client activity that it has not yet reported to the leader.
const EARLY: (u64, Micros) = (15, SECOND);

/// The checker for one run of an ensemble with random clients.
pub struct Chronicle {
    checks: Checks,
    servers: usize,
    ordered: BTreeMap<Zxid, (Txn, Zxid)>,
    /// The position of each server, or `None` while it is down.
    places: Vec<Option<Place>>,
    /// When each session last received a reply, and its timeout.
    answered: BTreeMap<Session, (Micros, Micros)>,
    /// Whether each client has finished its work after the last fault.
    finished: Vec<bool>,
    /// The members that act as leader. There may be several, because a deposed leader may not know it yet. The next two
    /// fields are the start of the current period without a leader, and the longest such period after the last fault.
    leaders: BTreeSet<NodeId>,
    leaderless_since: Micros,
    leaderless_longest: Micros,
    quiet_from: Micros,
    /// The number of transactions known to be committed.
    pub committed: u64,
}

/// A server's last transaction and tree digest, and whether it serves clients.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Place {
    zxid: Zxid,
    tree: u64,
    is_standing: bool,
}

impl Chronicle {
    /// Creates a checker for `nodes` nodes, of which the first `servers` are servers. All faults end by `quiet_from`.
    pub fn new(servers: usize, nodes: usize, quiet_from: Micros) -> Chronicle {
        Chronicle {
            checks: Checks::default(),
            servers,
            ordered: BTreeMap::new(),
            places: vec![None; servers],
            answered: BTreeMap::new(),
            finished: vec![false; nodes - servers],
            leaders: BTreeSet::new(),
            leaderless_since: 0,
            leaderless_longest: 0,
            quiet_from,
            committed: 0,
        }
    }

    /// Checks that after the last fault, the ensemble was never without a leader for longer than `bound`.
    ///
    /// # Errors
    /// If it was, or if there is no leader now.
    pub fn check_leadership(&self, bound: Micros) -> Result<(), String> {
        if self.leaders.is_empty() {
            return Err("leadership: there is no leader".to_owned());
        }
        let longest = self.leaderless_longest;
        if longest <= bound {
            Ok(())
        } else {
            Err(format!("leadership: there was no leader for {} ms after the last fault", longest / MILLI))
        }
    }

    fn has_leader(&mut self, at: Micros, node: NodeId) {
        let had_one = !self.leaders.is_empty();
        self.leaders.insert(node);
        if !had_one {
            let gap = at.saturating_sub(self.leaderless_since.max(self.quiet_from));
            self.leaderless_longest = self.leaderless_longest.max(gap);
        }
    }

    fn loses(&mut self, at: Micros, node: NodeId) {
        if self.leaders.remove(&node) && self.leaders.is_empty() {
            self.leaderless_since = at;
        }
    }

    /// Returns the checks, so that the caller can add events at the end of the run.
    pub fn checks(&mut self) -> &mut Checks {
        &mut self.checks
    }

    fn see(&mut self, at: Micros, seen: Seen) -> Result<(), String> {
        self.checks.see(at, seen)
    }

    fn ordered(&mut self, node: NodeId, txn: Txn, prev: Zxid) -> Result<(), String> {
        let zxid = txn.zxid;
        let known = self.ordered.entry(zxid).or_insert((txn, prev));
        if *known != (txn, prev) {
            return Err(format!(
                "n{node} proposed {txn:x?} after {prev:#x}, but that zxid already belongs to {known:x?}"
            ));
        }
        Ok(())
    }

    fn applied(&mut self, at: Micros, node: NodeId, txn: Txn, is_standing: bool) -> Result<(), String> {
        let Some((ordered, _)) = self.ordered.get(&txn.zxid) else {
            return Err(format!("n{node} applied {:#x}, which no leader proposed", txn.zxid));
        };
        // The transaction of a rejected request has no predicted digest.
        let foreseen = Txn { tree: if ordered.tree == 0 { txn.tree } else { ordered.tree }, ..*ordered };
        if foreseen != txn {
            return Err(format!("identical history: n{node} applied {txn:x?}, but the leader proposed {ordered:x?}"));
        }
        if is_standing {
            if !self.checks.history.has(txn.zxid) {
                self.committed += 1;
                self.check_expiry(at, &txn)?;
            }
            self.see(at, Seen::Applied { member: node, txn })?;
        }
        Ok(())
    }

    /// Checks that a session that was not closed by its client did not expire before its timeout.
    fn check_expiry(&self, at: Micros, txn: &Txn) -> Result<(), String> {
        let (Change::SessionEnds(session), None) = (txn.change, txn.write) else { return Ok(()) };
        let Some((answered, timeout)) = self.answered.get(&session) else { return Ok(()) };
        let (percent, lost) = EARLY;
        if at + timeout * percent / 100 + lost >= answered + timeout {
            return Ok(());
        }
        let (silence, timeout) = ((at - answered) / MILLI, timeout / MILLI);
        Err(format!(
            "sessions: session {session:#x} expired {silence} ms after its last reply, but its timeout is \
                 {timeout} ms"
        ))
    }

    /// Records that a member serves clients, which means that its whole history is committed.
    fn stands(&mut self, at: Micros, node: NodeId, zxid: Zxid, tree: u64) -> Result<(), String> {
        let mut behind = Vec::new();
        let mut next = zxid;
        while next != 0 && !self.checks.history.has(next) {
            let Some((txn, prev)) = self.ordered.get(&next) else {
                return Err(format!("n{node} has {next:#x} in its history, which no leader proposed"));
            };
            behind.push(*txn);
            next = *prev;
        }
        let mut tree_before = self.checks.history.at(next).map_or(0, |txn| txn.tree);
        while let Some(mut txn) = behind.pop() {
            if txn.tree == 0 {
                txn.tree = tree_before;
            }
            tree_before = txn.tree;
            self.committed += 1;
            self.checks.history.committed(node, txn)?;
        }
        if zxid == 0 { Ok(()) } else { self.see(at, Seen::Installed { member: node, zxid, tree }) }
    }
}

impl Judge<Process> for Chronicle {
    fn on_report(&mut self, at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        match report {
            Report::Ordered { txn, prev } => self.ordered(node, txn, prev),
            Report::Applied { txn, is_standing } => {
                self.places[node] = Some(Place { zxid: txn.zxid, tree: txn.tree, is_standing });
                self.applied(at, node, txn, is_standing)
            }
            Report::Holds { zxid, tree } => {
                self.places[node] = Some(Place { zxid, tree, is_standing: false });
                Ok(())
            }
            Report::Stands { zxid, tree, leads } => {
                self.places[node] = Some(Place { zxid, tree, is_standing: true });
                self.stands(at, node, zxid, tree)?;
                let Some(epoch) = leads else { return Ok(()) };
                self.has_leader(at, node);
                self.see(at, Seen::Leads { member: node, epoch: epoch.into() })
            }
            Report::Idle => {
                if let Some(place) = &mut self.places[node] {
                    place.is_standing = false;
                }
                self.loses(at, node);
                Ok(())
            }
            Report::Seen(seen) => {
                if let Seen::Replied { session, .. } = seen
                    && let Some((answered, _)) = self.answered.get_mut(&session)
                {
                    *answered = at;
                }
                self.see(at, seen)
            }
            Report::Served { session, timeout } => {
                self.answered.insert(session, (at, timeout));
                Ok(())
            }
            // Recipe clients have their own checker.
            Report::Used(_) => Ok(()),
            Report::Finished => {
                self.finished[node - self.servers] = true;
                Ok(())
            }
        }
    }

    fn on_crash(&mut self, at: Micros, node: NodeId, how: Crash) {
        if node < self.servers {
            self.places[node] = None;
            let restarted = Seen::Restarted { member: node, is_wiped: how == Crash::Wiped };
            self.see(at, restarted).expect("a restart is never a violation");
            self.loses(at, node);
        } else {
            self.finished[node - self.servers] = false;
        }
    }

    fn is_done(&self) -> bool {
        let first = self.places[0];
        first.is_some_and(|place| place.is_standing)
            && self.finished.iter().all(|finished| *finished)
            && self.places.iter().all(|place| *place == first)
    }

    fn missing(&self) -> String {
        let unfinished = self.finished.iter().filter(|finished| !**finished).count();
        format!("liveness: {unfinished} clients did not finish in time; servers: {:x?}", self.places)
    }
}
