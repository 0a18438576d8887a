//! Feeds the nodes' reports into the checks, and decides when a run is complete.
//!
//! A member that is recovering or catching up has transactions that are not known to be committed, and some never will
//! be. The checker therefore records each proposal with its predecessor, and considers a member's state only once it
//! serves clients. At that point its whole history is committed, so the checker follows the predecessors back to the
//! last known commit.

use std::collections::{BTreeMap, BTreeSet};

use super::{Process, Report};
use crate::check::{Change, CheckEvent, Checks, Session, Txn, Zxid};
use crate::faults::Crash;
use crate::network::NodeId;
use crate::schedule::{MILLI, Micros, SECOND};
use crate::world::Checker;

/// How early a session may expire: a percentage of its timeout, because the leader's clock may run fast, plus a fixed
/// time, because a crashed member loses the client activity that it has not yet reported to the leader.
const EXPIRY_TOLERANCE: (u64, Micros) = (15, SECOND);

/// The checker for one run of an ensemble with random clients.
pub struct EnsembleChecker {
    checks: Checks,
    servers: usize,
    ordered: BTreeMap<Zxid, (Txn, Zxid)>,
    /// The digest of a tree before its first transaction.
    empty_tree: u64,
    /// The position of each server, or `None` while it is down.
    positions: Vec<Option<ServerPosition>>,
    /// When each session last received a reply, and its timeout.
    answered: BTreeMap<Session, (Micros, Micros)>,
    /// The sessions that an operator has asked to close.
    closing: BTreeSet<Session>,
    /// The sessions that have seen a transaction which `recover` or `restore` has lost, each with the last one.
    misled: BTreeMap<Session, Zxid>,
    /// The new sessions whose client has presented such a transaction from an earlier session, and has had no reply since.
    inherited_loss: BTreeSet<Session>,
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
struct ServerPosition {
    zxid: Zxid,
    tree: u64,
    is_serving: bool,
}

impl EnsembleChecker {
    /// Creates a checker for `nodes` nodes, of which the first `servers` are servers. All faults end by `quiet_from`.
    pub fn new(servers: usize, nodes: usize, quiet_from: Micros) -> EnsembleChecker {
        EnsembleChecker {
            checks: Checks::default(),
            servers,
            ordered: BTreeMap::new(),
            empty_tree: 0,
            positions: vec![None; servers],
            answered: BTreeMap::new(),
            closing: BTreeSet::new(),
            misled: BTreeMap::new(),
            inherited_loss: BTreeSet::new(),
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

    fn add_leader(&mut self, at: Micros, node: NodeId) {
        let had_one = !self.leaders.is_empty();
        self.leaders.insert(node);
        if !had_one {
            let gap = at.saturating_sub(self.leaderless_since.max(self.quiet_from));
            self.leaderless_longest = self.leaderless_longest.max(gap);
        }
    }

    fn remove_leader(&mut self, at: Micros, node: NodeId) {
        if self.leaders.remove(&node) && self.leaders.is_empty() {
            self.leaderless_since = at;
        }
    }

    /// Returns the checks, so that the caller can add events at the end of the run.
    pub fn checks(&mut self) -> &mut Checks {
        &mut self.checks
    }

    fn observe(&mut self, at: Micros, seen: CheckEvent) -> Result<(), String> {
        self.checks.observe(at, seen)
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
            self.observe(at, CheckEvent::Applied { member: node, txn })?;
        }
        Ok(())
    }

    /// Checks that a session that was not closed by its client did not expire before its timeout.
    fn check_expiry(&self, at: Micros, txn: &Txn) -> Result<(), String> {
        let (Change::SessionEnds(session), None) = (txn.change, txn.write) else { return Ok(()) };
        let Some((answered, timeout)) = self.answered.get(&session) else { return Ok(()) };
        let (percent, lost) = EXPIRY_TOLERANCE;
        if at + timeout * percent / 100 + lost >= answered + timeout
            || self.closing.contains(&session)
            || self.misled.contains_key(&session)
            || self.inherited_loss.contains(&session)
        {
            return Ok(());
        }
        let (silence, timeout) = ((at - answered) / MILLI, timeout / MILLI);
        Err(format!(
            "sessions: session {session:#x} expired {silence} ms after its last reply, but its timeout is \
                 {timeout} ms"
        ))
    }

    /// Continues with the history that ends at `last`. Its end may never have been committed.
    fn rewind(&mut self, last: Zxid) -> Result<(), String> {
        let mut history = std::iter::successors(Some(last), |zxid| Some(self.ordered.get(zxid)?.1));
        let kept = history.find(|zxid| self.checks.history.has(*zxid)).unwrap_or(0);
        self.misled.extend(self.checks.rewind(kept)?);
        Ok(())
    }

    /// Records that a client's session was accepted. A client that has seen a lost write may believe that it holds a
    /// lock, so it must be told that its session has expired.
    fn on_served(&mut self, at: Micros, session: Session, timeout: Micros, seen: Zxid) -> Result<(), String> {
        let is_new = self.answered.insert(session, (at, timeout)).is_none();
        if is_new && self.ordered.contains_key(&seen) && !self.checks.history.has(seen) {
            self.inherited_loss.insert(session);
        }
        self.misled.get(&session).map_or(Ok(()), |seen| {
            Err(format!("lost state: session {session:#x} was resumed, although it has seen {seen:#x}, which is lost"))
        })
    }

    /// Records that a member serves clients, which means that its whole history is committed.
    fn on_serving(&mut self, at: Micros, node: NodeId, zxid: Zxid, tree: u64) -> Result<(), String> {
        let mut behind = Vec::new();
        let mut next = zxid;
        while next != 0 && !self.checks.history.has(next) {
            let Some((txn, prev)) = self.ordered.get(&next) else {
                return Err(format!("n{node} has {next:#x} in its history, which no leader proposed"));
            };
            behind.push(*txn);
            next = *prev;
        }
        let mut tree_before = self.checks.history.at(next).map_or(self.empty_tree, |txn| txn.tree);
        while let Some(mut txn) = behind.pop() {
            if txn.tree == 0 {
                txn.tree = tree_before;
            }
            tree_before = txn.tree;
            self.committed += 1;
            self.checks.history.committed(node, txn)?;
        }
        if zxid == 0 { Ok(()) } else { self.observe(at, CheckEvent::Installed { member: node, zxid, tree }) }
    }
}

impl Checker<Process> for EnsembleChecker {
    fn on_report(&mut self, at: Micros, node: NodeId, report: Report) -> Result<(), String> {
        match report {
            Report::Proposed { txn, prev } => self.ordered(node, txn, prev),
            Report::Applied { txn, is_standing } => {
                self.positions[node] = Some(ServerPosition { zxid: txn.zxid, tree: txn.tree, is_serving: is_standing });
                self.applied(at, node, txn, is_standing)
            }
            Report::StateLoaded { zxid, tree } => {
                if zxid == 0 {
                    self.empty_tree = tree;
                }
                self.positions[node] = Some(ServerPosition { zxid, tree, is_serving: false });
                Ok(())
            }
            Report::Serving { zxid, tree, leads } => {
                self.positions[node] = Some(ServerPosition { zxid, tree, is_serving: true });
                self.on_serving(at, node, zxid, tree)?;
                let Some(epoch) = leads else { return Ok(()) };
                self.add_leader(at, node);
                self.observe(at, CheckEvent::BecameLeader { member: node, epoch: epoch.into() })
            }
            Report::ReusesZxids(last) => {
                self.ordered.retain(|zxid, _| *zxid <= last);
                Ok(())
            }
            Report::Idle => {
                if let Some(place) = &mut self.positions[node] {
                    place.is_serving = false;
                }
                self.remove_leader(at, node);
                Ok(())
            }
            Report::Check(seen) => {
                if let CheckEvent::Replied { session, .. } = seen
                    && let Some((answered, _)) = self.answered.get_mut(&session)
                {
                    *answered = at;
                    self.inherited_loss.remove(&session);
                }
                self.observe(at, seen)
            }
            Report::Served { session, timeout, seen } => self.on_served(at, session, timeout, seen),
            Report::Rewound(last) => self.rewind(last),
            Report::CloseRequested(session) => {
                self.closing.insert(session);
                Ok(())
            }
            // Recipes and proxies have their own checkers, and a server checks its own exit.
            Report::Recipe(_) | Report::Proxied(..) | Report::Exits(_) => Ok(()),
            Report::Finished => {
                self.finished[node - self.servers] = true;
                Ok(())
            }
        }
    }

    fn on_crash(&mut self, at: Micros, node: NodeId, how: Crash) {
        if node < self.servers {
            self.positions[node] = None;
            let restarted = CheckEvent::Restarted { member: node, is_wiped: how == Crash::Wiped };
            self.observe(at, restarted).expect("a restart is never a violation");
            self.remove_leader(at, node);
        } else {
            self.finished[node - self.servers] = false;
        }
    }

    fn is_done(&self) -> bool {
        let first = self.positions[0];
        first.is_some_and(|place| place.is_serving)
            && self.finished.iter().all(|finished| *finished)
            && self.positions.iter().all(|place| *place == first)
    }

    fn missing(&self) -> String {
        let unfinished = self.finished.iter().filter(|finished| !**finished).count();
        format!("liveness: {unfinished} clients did not finish in time; servers: {:x?}", self.positions)
    }
}
