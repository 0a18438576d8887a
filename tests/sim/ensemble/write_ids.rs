//! Finds the client's write behind a transaction, when clients restart their xids and proxies replace them.
//!
//! A client appends a label to each request, which servers ignore and proxies pass on. Only the checks use this table. It is shared by all nodes, and stays empty in runs without proxies.
//!
//! Invariant: a transaction always resolves to the same write, even after its xid has been reused.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use crate::check::{Session, WriteId, Xid, Zxid};

/// The high bits of a label, with which no other frame ends.
const LABEL_MARK: u64 = 0x1abe_1abe << 32;

/// A handle to the table of a run.
#[derive(Clone, Debug, Default)]
pub struct WriteIds(Rc<RefCell<Table>>);

#[derive(Debug, Default)]
struct Table {
    /// Each request and its xid on the wire, by the number in its label.
    sent: Vec<(WriteId, i32)>,
    /// The requests that each session sent towards a member under an xid, in order.
    by_xid: BTreeMap<(Session, i32), Vec<WriteId>>,
    resolved: BTreeMap<(Zxid, Session, i32), WriteId>,
}

impl WriteIds {
    /// Records that a client sends a request under `xid`. Returns the label to append to it.
    pub fn on_sent(&self, xid: i32, write: WriteId) -> [u8; 8] {
        let table = &mut *self.0.borrow_mut();
        table.sent.push((write, xid));
        table.by_xid.entry((write.session, xid)).or_default().push(write);
        (LABEL_MARK + table.sent.len() as u64 - 1).to_be_bytes()
    }

    /// Records a frame that a proxy sends to a member, if it is a client's request under another xid.
    pub fn on_forwarded(&self, frame: &[u8]) {
        let table = &mut *self.0.borrow_mut();
        let number = frame.last_chunk().and_then(|label| u64::from_be_bytes(*label).checked_sub(LABEL_MARK));
        let Some(&(write, client_xid)) = number.and_then(|number| table.sent.get(number as usize)) else { return };
        let member_xid = i32::from_be_bytes(*frame.first_chunk().expect("it is longer than its label"));
        if member_xid != client_xid {
            table.by_xid.entry((write.session, member_xid)).or_default().push(write);
        }
    }

    /// Returns the write that caused the transaction with this zxid, session and cxid. If several were sent under that
    /// cxid, it is the one `named` in the data, or else the last.
    pub fn resolve(&self, zxid: Zxid, session: Session, cxid: i32, named: Option<WriteId>) -> WriteId {
        let table = &mut *self.0.borrow_mut();
        let sent = table.by_xid.get(&(session, cxid));
        match sent.and_then(|sent| named.filter(|named| sent.contains(named)).or(sent.last().copied())) {
            Some(write) => *table.resolved.entry((zxid, session, cxid)).or_insert(write),
            None => WriteId { session, xid: cxid as Xid },
        }
    }
}
