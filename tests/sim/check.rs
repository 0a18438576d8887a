//! Consistency checks for a replicated tree, based on what members did and what clients observed. They perform no I/O.
//!
//! - [`leadership`]: each epoch has one leader, and a leader is elected in time.
//! - [`history`]: all members have the same history, which contains each acknowledged write exactly once.
//! - [`sessions`]: each session's replies, zxids, watches and reads are correctly ordered.
//! - [`state`]: a reference model of the values, sessions and ephemerals at any zxid.
//! - [`batches`]: requests for the [`nested`] znodes have the results and the effects that a model gives them.
//! - [`promises`]: members still honour their promises and acknowledgements after a crash.
//!
//! `Checks::observe` takes events in true time order and reports a violation immediately where it can. `Checks::finish`
//! runs the checks that need the complete history: acknowledged writes, reads, watches and ephemerals.
//!
//! The checks are independent of the protocol. The client simulation identifies each write by session and xid, and
//! recovers that id from the payload that members apply.

pub mod batches;
pub mod history;
pub mod leadership;
pub mod nested;
pub mod promises;
pub mod sessions;
pub mod state;
#[cfg(test)]
mod tests;

use crate::network::NodeId;
use crate::schedule::Micros;
use batches::{Batches, OpResult};
use history::History;
use leadership::Leadership;
use nested::{Batch, Edits};
use promises::{DurableState, Promises};
use sessions::Sessions;
use state::State;

/// A transaction's position in the total order.
pub type Zxid = u64;
/// A session id.
pub type Session = u64;
/// A request's number within its session. It increases with each request.
pub type Xid = u32;
/// A znode path, represented by a number that the harness assigns.
pub type Path = u32;

/// The root, which is the parent of every znode that clients write, except for the [`nested`] ones.
pub const ROOT: Path = Path::MAX;
/// The znode with the ensemble's configuration.
pub const CONFIG: Path = Path::MAX - 1;

/// The id of a client's write, used to match a transaction with its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId {
    /// The client's session.
    pub session: Session,
    /// The request's xid.
    pub xid: Xid,
}

/// The effect of a transaction, as far as the checks are concerned.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Sets a znode's value, creating the znode if necessary.
    Set {
        /// The znode.
        path: Path,
        /// The owning session if this creates an ephemeral znode. `None` for other creates and for all updates.
        owner: Option<Session>,
    },
    /// Creates a container or a TTL znode.
    CreateTransient {
        /// The znode.
        path: Path,
    },
    /// Deletes a container or a TTL znode that is due.
    Reap {
        /// The znode.
        path: Path,
    },
    /// Sets the values of two existing znodes.
    SetBoth {
        /// The two znodes.
        paths: [Path; 2],
    },
    /// Deletes a znode and creates it again.
    Replace {
        /// The znode.
        path: Path,
    },
    /// Deletes a znode.
    Delete {
        /// The znode.
        path: Path,
    },
    /// Carries out a batch. It has no edits if the batch only checks.
    Nested(Edits),
    /// Creates a session.
    SessionBegins(Session),
    /// Closes a session and deletes its ephemerals.
    SessionEnds(Session),
    /// Changes the ensemble's membership.
    Members,
    /// Has no effect that is checked, for example a rejected request.
    Nothing,
}

/// A transaction as a member applied it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Txn {
    /// The transaction's zxid.
    pub zxid: Zxid,
    /// The digest of the encoded transaction.
    pub payload: u64,
    /// The digest of the tree after the transaction.
    pub tree: u64,
    /// The client write that caused it, if any.
    pub write: Option<WriteId>,
    /// The transaction's effect.
    pub change: Change,
}

/// The kind of a client request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Call {
    /// A write.
    Write,
    /// A sync. Its reply must reflect everything that any client had seen when it was sent.
    Sync,
    /// A read of a znode's value or metadata.
    Read {
        /// The znode.
        path: Path,
        /// Whether the read sets a watch.
        watches: bool,
    },
}

/// The content of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// The write succeeded.
    Written,
    /// The write was rejected, or a sync completed.
    Refused,
    /// The write that set the znode's value. `None` if the znode does not exist, in which case no watch is set.
    Value(Option<WriteId>),
    /// The zxid at which the znode's value was set. `None` if the znode does not exist; a watch is set even then.
    ModifiedAt(Option<Zxid>),
    /// The [digest](state::digest_of) of the root's children.
    Children(u64),
}

/// An event that the checks observe.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CheckEvent {
    /// A member became the leader of an epoch: a quorum has adopted its history.
    BecameLeader {
        /// The member.
        member: NodeId,
        /// The epoch.
        epoch: u64,
    },
    /// A member applied a committed transaction.
    Applied {
        /// The member.
        member: NodeId,
        /// The transaction.
        txn: Txn,
    },
    /// A member installed a complete state.
    Installed {
        /// The member.
        member: NodeId,
        /// The last transaction in the state.
        zxid: Zxid,
        /// Digest of the tree.
        tree: u64,
    },
    /// A member lost its in-memory state and will replay what is on its disk.
    Restarted {
        /// The member.
        member: NodeId,
        /// Whether its disk was wiped as well.
        is_wiped: bool,
    },
    /// A member has found at startup that its data is damaged.
    FoundDamage {
        /// The member.
        member: NodeId,
    },
    /// A member promised a leader to reject all older epochs (ACKEPOCH).
    Promised {
        /// The member.
        member: NodeId,
        /// The promised epoch.
        epoch: u32,
    },
    /// A member acknowledged that everything up to a zxid is on its disk. A zxid with counter 0 acknowledges the
    /// epoch's initial history.
    Acknowledged {
        /// The member.
        member: NodeId,
        /// The acknowledged zxid.
        zxid: Zxid,
    },
    /// A member has an epoch's initial history and has started to persist the epoch.
    AdoptsEpoch {
        /// The member.
        member: NodeId,
        /// The epoch.
        epoch: u32,
        /// The member's last transaction.
        zxid: Zxid,
        /// Whether this also replaces the member's state with a snapshot from the leader.
        is_state_new: bool,
    },
    /// The leader told a member to truncate its log.
    Truncates {
        /// The member.
        member: NodeId,
        /// The last transaction that is kept.
        zxid: Zxid,
    },
    /// A member recovered from its disk at startup.
    Recovered {
        /// The member.
        member: NodeId,
        /// What it found on disk.
        memory: DurableState,
    },
    /// All sessions and ephemerals in a member's tree.
    Inventory {
        /// The member.
        member: NodeId,
        /// The last transaction applied to the tree.
        zxid: Zxid,
        /// Sessions, sorted.
        sessions: Vec<Session>,
        /// Ephemerals with their owners, sorted.
        ephemerals: Vec<(Path, Session)>,
    },
    /// A client sends a request.
    Invoked {
        /// The client's session.
        session: Session,
        /// The request's xid.
        xid: Xid,
        /// The kind of request.
        call: Call,
    },
    /// A client receives a reply.
    Replied {
        /// The client's session.
        session: Session,
        /// The xid of the request.
        xid: Xid,
        /// The last transaction that the reply reflects. For a write, this is the write's own zxid.
        zxid: Zxid,
        /// The content of the reply.
        answer: Answer,
    },
    /// The request that a client sends is this batch.
    BatchSent(WriteId, Batch),
    /// The reply to a batch has this zxid and these results.
    BatchAnswered(WriteId, Zxid, Vec<OpResult>),
    /// A client receives a watch notification.
    Notified {
        /// The client's session.
        session: Session,
        /// The znode that changed.
        path: Path,
    },
    /// A client's connection closed. Its unanswered requests may or may not take effect.
    Disconnected {
        /// The client's session.
        session: Session,
    },
}

/// All checks.
#[derive(Debug, Default)]
pub struct Checks {
    /// Epochs and their leaders.
    pub leadership: Leadership,
    /// The order of transactions.
    pub history: History,
    /// What each session observed.
    pub sessions: Sessions,
    /// What each member has promised and acknowledged.
    pub promises: Promises,
    batches: Batches,
    /// The `Inventory` events, which `finish` compares with the history.
    inventories: Vec<CheckEvent>,
}

impl Checks {
    /// Processes an event that happened at time `at`.
    ///
    /// # Errors
    /// If the event violates a guarantee.
    pub fn observe(&mut self, at: Micros, seen: CheckEvent) -> Result<(), String> {
        match seen {
            CheckEvent::BecameLeader { member, epoch } => self.leadership.leads(at, member, epoch),
            CheckEvent::Applied { member, txn } => self.history.applied(member, txn),
            CheckEvent::Installed { member, zxid, tree } => self.history.installed(member, zxid, tree),
            CheckEvent::Restarted { member, is_wiped } => {
                self.history.restarted(member);
                if is_wiped {
                    self.promises.wiped(member);
                }
                Ok(())
            }
            CheckEvent::FoundDamage { member } => {
                self.promises.found_damage(member);
                Ok(())
            }
            CheckEvent::Promised { member, epoch } => self.promises.promises(member, epoch, &self.history),
            CheckEvent::Acknowledged { member, zxid } => self.promises.acknowledges(member, zxid),
            CheckEvent::AdoptsEpoch { member, epoch, zxid, is_state_new } => {
                self.promises.adopts_epoch(member, epoch, zxid, is_state_new);
                Ok(())
            }
            CheckEvent::Truncates { member, zxid } => self.promises.truncates(member, zxid),
            CheckEvent::Recovered { member, memory } => self.promises.recovered(member, memory, &self.history),
            CheckEvent::Inventory { .. } => {
                self.inventories.push(seen);
                Ok(())
            }
            CheckEvent::Invoked { session, xid, call } => self.sessions.invoked(session, xid, call),
            CheckEvent::Replied { session, xid, zxid, answer } => self.sessions.replied(session, xid, zxid, answer),
            CheckEvent::BatchSent(id, batch) => {
                self.batches.sent(id, batch);
                Ok(())
            }
            CheckEvent::BatchAnswered(id, zxid, results) => {
                self.batches.answered(id, zxid, results);
                Ok(())
            }
            CheckEvent::Notified { session, path } => self.sessions.notified(session, path),
            CheckEvent::Disconnected { session } => {
                self.sessions.disconnected(session);
                Ok(())
            }
        }
    }

    /// Ends the history at `kept`, because `recover` or `restore` has lost the rest. Returns the sessions that have seen
    /// a lost transaction, each with the last one.
    ///
    /// # Errors
    /// As [`Checks::finish`], for what has happened so far.
    pub fn rewind(&mut self, kept: Zxid) -> Result<Vec<(Session, Zxid)>, String> {
        self.finish()?;
        self.history.truncate(kept);
        Ok(self.sessions.rewind(kept))
    }

    /// Runs the checks that need the complete history. Call it when the run is over.
    ///
    /// # Errors
    /// If an observed event is inconsistent with the history.
    pub fn finish(&self) -> Result<(), String> {
        let state = State::of(&self.history)?;
        self.history.finish(self.sessions.acknowledged())?;
        self.sessions.finish(&state)?;
        self.batches.finish(&self.history, &state)?;
        for seen in &self.inventories {
            let CheckEvent::Inventory { member, zxid, sessions, ephemerals } = seen else {
                unreachable!("only inventory events are stored here")
            };
            state.check_inventory(*member, *zxid, sessions, ephemerals)?;
        }
        Ok(())
    }
}
