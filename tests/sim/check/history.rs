//! Checks that all members apply the same transactions in the same order, and that every acknowledged write is among
//! them.
//!
//! The first member to apply a transaction defines its content and its predecessor. All other members must agree.

use std::collections::{BTreeMap, BTreeSet};

use super::{Change, Session, Txn, WriteId, Xid, Zxid};
use crate::network::NodeId;

/// The committed transactions, and how far each member has applied them.
#[derive(Debug, Default)]
pub struct History {
    txns: BTreeMap<Zxid, Txn>,
    /// The last transaction of each member. There is no entry until a member has reported its starting point.
    last: BTreeMap<NodeId, Zxid>,
    /// The last write of each session, to check the session's order.
    writes: BTreeMap<Session, (Xid, Zxid)>,
}

impl History {
    /// Records that a member applied a transaction.
    ///
    /// # Errors
    /// If it differs from another member's, if a transaction was skipped, or if a session's writes are out of order.
    pub fn applied(&mut self, member: NodeId, txn: Txn) -> Result<(), String> {
        let zxid = txn.zxid;
        self.committed(member, txn)?;
        if let Some(last) = self.last.insert(member, zxid) {
            if zxid <= last {
                return Err(format!("identical history: n{member} applied {zxid:#x} after {last:#x}"));
            }
            if let Some((skipped, _)) = self.txns.range(last + 1..zxid).next() {
                return Err(format!("identical history: n{member} applied {zxid:#x} but skipped {skipped:#x}"));
            }
        }
        Ok(())
    }

    /// Returns whether the history contains `zxid`.
    pub fn has(&self, zxid: Zxid) -> bool {
        self.txns.contains_key(&zxid)
    }

    /// Returns the last zxid that is at most `zxid`, or 0 if there is none.
    pub fn last_upto(&self, zxid: Zxid) -> Zxid {
        self.txns.range(..=zxid).next_back().map_or(0, |(last, _)| *last)
    }

    /// Returns the transaction with this zxid.
    pub fn at(&self, zxid: Zxid) -> Option<&Txn> {
        self.txns.get(&zxid)
    }

    /// Records that a member knows a transaction to be committed.
    ///
    /// # Errors
    /// If it differs from another member's, if other members skipped it, or if a session's writes are out of order.
    pub fn committed(&mut self, member: NodeId, txn: Txn) -> Result<(), String> {
        let zxid = txn.zxid;
        if let Some(known) = self.txns.get(&zxid) {
            if *known != txn {
                return Err(format!(
                    "identical history: n{member} applied {txn:x?}, but another member applied {known:x?}"
                ));
            }
        } else if let Some((newest, _)) = self.txns.last_key_value().filter(|(newest, _)| **newest > zxid) {
            return Err(format!(
                "identical history: n{member} applied {zxid:#x}, which others skipped before applying {newest:#x}"
            ));
        } else {
            self.check_order(&txn)?;
            self.txns.insert(zxid, txn);
        }
        Ok(())
    }

    fn check_order(&mut self, txn: &Txn) -> Result<(), String> {
        let Some(WriteId { session, xid }) = txn.write else { return Ok(()) };
        if self.is_repeated_close(txn) {
            return Ok(());
        }
        if let Some((last, at)) = self.writes.insert(session, (xid, txn.zxid))
            && xid <= last
        {
            let zxid = txn.zxid;
            return Err(format!(
                "session order: session {session:#x} has xid {xid} at {zxid:#x} after xid {last} at {at:#x}"
            ));
        }
        Ok(())
    }

    /// Returns whether a transaction closes a session that has ended. A leader logs that, as ZooKeeper does, and it has no
    /// effect. The request may be a late one of an earlier connection.
    fn is_repeated_close(&self, txn: &Txn) -> bool {
        matches!(txn.change, Change::SessionEnds(_))
            && self.txns.range(..txn.zxid).any(|(_, earlier)| earlier.change == txn.change)
    }

    /// Returns the transactions that carry out a client's write.
    pub fn writes(&self) -> impl Iterator<Item = (WriteId, &Txn)> {
        self.txns().filter(|txn| !self.is_repeated_close(txn)).filter_map(|txn| Some((txn.write?, txn)))
    }

    /// Records that a member installed a complete state.
    ///
    /// # Errors
    /// If the state differs from the one that other members have at that zxid.
    pub fn installed(&mut self, member: NodeId, zxid: Zxid, tree: u64) -> Result<(), String> {
        self.last.insert(member, zxid);
        match self.txns.get(&zxid).filter(|txn| txn.tree != tree) {
            Some(txn) => Err(format!(
                "identical history: n{member} installed tree {tree:x} at {zxid:#x}, but others have {:x}",
                txn.tree
            )),
            None => Ok(()),
        }
    }

    /// Records that a member restarted and will replay what is on its disk.
    pub fn restarted(&mut self, member: NodeId) {
        self.last.remove(&member);
    }

    /// Removes the transactions after `kept`.
    pub fn truncate(&mut self, kept: Zxid) {
        self.txns.retain(|zxid, _| *zxid <= kept);
        self.writes = self.txns().filter_map(|txn| txn.write.map(|it| (it.session, (it.xid, txn.zxid)))).collect();
    }

    /// Returns all transactions in order.
    pub fn txns(&self) -> impl Iterator<Item = &Txn> {
        self.txns.values()
    }

    /// Checks the acknowledged writes against the final history.
    ///
    /// # Errors
    /// If an acknowledged write is not at its zxid, or if any write was applied twice.
    pub fn finish(&self, acknowledged: impl Iterator<Item = (WriteId, Zxid)>) -> Result<(), String> {
        let mut seen = BTreeSet::new();
        if let Some((_, twice)) = self.writes().find(|(write, _)| !seen.insert(*write)) {
            return Err(format!("a write was applied twice, again as {twice:x?}"));
        }
        for (write, zxid) in acknowledged {
            if self.txns.get(&zxid).is_none_or(|txn| txn.write != Some(write)) {
                return Err(format!(
                    "lost write: {write:x?} was acknowledged at {zxid:#x}, but the history has {:x?} there",
                    self.txns.get(&zxid)
                ));
            }
        }
        Ok(())
    }
}
