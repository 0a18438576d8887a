//! The path of a write through the replica, up to the log: validate it, assign its zxid, and turn it into a transaction.
//!
//! The functions are in the order in which a write passes them. A standalone server appends the transaction to its log.
//! A leader proposes it to the ensemble. Once it is committed, the path continues in `announce.rs`.

use ids::Zxid;
use metrics::{Counter, Latency};
use proto::error::DecodeError;
use proto::opcode::OpCode;
use proto::record as wire;
use runtime::clock::Now;
use runtime::work;
use tree::code::Code;
use tree::prep::PrepContext;
use tree::request::Request;
use tree::session::SessionState;
use tree::txn::TxnOp;

use super::{Replica, RequestSource};
use crate::mailbox::messages::{Committed, ReplyTo, ToFrontend, ToReplica, Write};

impl Replica {
    /// Prefetches the nodes that `messages` will access. See [`Tree::prefetch`].
    pub fn prefetch_requests(&self, messages: &[ToReplica]) {
        let paths = messages.iter().filter_map(|message| match message {
            ToReplica::Write(write) => codec::request::peek_path(&write.body),
            _ => None,
        });
        self.tree.borrow().prefetch(paths);
    }

    pub(super) fn write(&mut self, write: &Write, now: Now) {
        let ReplyTo { origin, request_id } = write.reply_to;
        if self.sessions.state(write.session) != SessionState::Open && !self.is_local(write.session) {
            return self.post_to_frontend(origin.frontend, ToFrontend::Dropped { conn: origin.conn, request_id });
        }
        if self.is_not_owner(write.session, origin) {
            return self.reject_former_owner(write.reply_to);
        }
        if self.reject_if_unavailable(write.reply_to) {
            return;
        }
        let decoded = match wire::Request::decode(write.op, &write.body) {
            Some(Ok(decoded)) => decoded,
            // In ZooKeeper a malformed multi consumes a zxid, which clients can observe. Other malformed requests do
            // not, and neither does a multi with a null ACL list (`CreateOptions` throws an exception that its caller
            // does not catch).
            Some(Err(error)) if write.op == OpCode::Multi && error != DecodeError::NullAcl => {
                return self.order_write(&Request::MultiUndecodable, write, now);
            }
            Some(Err(_)) => return self.refuse(write.reply_to, Code::MarshallingError),
            None => return self.refuse(write.reply_to, Code::Unimplemented),
        };
        self.with_tree_request(&decoded, |replica, request| match request {
            Some(request) => replica.order_write(request, write, now),
            None => replica.refuse(write.reply_to, Code::Unimplemented),
        });
    }

    /// Converts a request to the tree's type and passes it to `act`. For a reconfig, computes the new configuration
    /// first.
    pub(super) fn with_tree_request(
        &mut self,
        decoded: &wire::Request<'_>,
        act: impl FnOnce(&mut Replica, Option<&Request<'_>>),
    ) {
        if let wire::Request::Reconfig(request) = decoded
            && self.member.is_some()
        {
            return match self.next_config(request) {
                Ok(text) => act(self, Some(&Request::Reconfig { text: Some(&text) })),
                Err(code) => act(self, Some(&Request::Refused(code))),
            };
        }
        act(self, codec::request::to_tree(decoded).as_ref());
    }

    /// Returns whether the write is rejected, and sends the client an error if so.
    ///
    /// During shutdown no error is sent. The client would treat an error as final, but after a closed connection it
    /// tries the next server.
    pub(super) fn reject_if_unavailable(&self, reply_to: ReplyTo) -> bool {
        if self.accepting && self.refuses_writes() {
            self.refuse(reply_to, Code::SystemError);
        }
        self.refuses_writes()
    }

    pub(super) fn order_write(&mut self, request: &Request<'_>, write: &Write, now: Now) {
        let order = RequestSource {
            reply_to: Some(write.reply_to),
            session: write.session,
            cxid: write.cxid,
            identities: &write.identities,
            frame: Some(&write.body),
        };
        self.order(request, &order, now);
    }

    pub(super) fn order(&mut self, request: &Request<'_>, order: &RequestSource<'_>, now: Now) {
        self.protect_java_members(request, now);
        // A standalone server has no epochs. As in ZooKeeper, the counter overflows into the high half.
        let zxid = match self.member {
            Some(_) => self.prepared.next().expect("a leader starts a new epoch long before the counter overflows"),
            None => Zxid::from_u64(self.prepared.to_u64() + 1),
        };
        let context = PrepContext {
            session: order.session,
            standing: self.state_in_order(order.session),
            cxid: order.cxid,
            zxid,
            time: now.wall.to_i64(),
            identities: order.identities,
            frame: order.frame,
            settings: &self.settings,
        };
        let closing = matches!(request, Request::CloseSession).then(runtime::now);
        let touched = self.prep.touched();
        let mut txn = self.prep.prepare(&self.tree.borrow(), &context, request);
        self.metrics.count(Counter::PrepQueued, 1);
        self.metrics.count(Counter::ChangesQueued, self.prep.touched() - touched);
        if let Some(began) = closing {
            self.metrics.time(Latency::ClosePrep, runtime::since(began));
        }
        if txn.op == TxnOp::Error(Code::QuotaExceeded.to_i32()) {
            let path = order.frame.and_then(|frame| str::from_utf8(codec::request::peek_path(frame)?).ok());
            self.metrics.over_quota(path.unwrap_or_default());
        }
        let hashes = self.prep.hashes();
        self.prepared = zxid;
        if self.member.is_some() {
            let entry = self.log.encode(&mut txn);
            self.add_outstanding(Committed::new(txn, hashes, order.reply_to, now.instant));
            return self.propose(zxid, entry, now);
        }
        let entry_len = self.log.append(&mut txn) as u64;
        self.logged_bytes += entry_len;
        self.count_towards_snapshot(1, entry_len);
        self.add_outstanding(Committed::new(txn, hashes, order.reply_to, now.instant));
    }

    /// Queues a transaction until it commits, and charges the work of preparing or decoding it.
    pub(super) fn add_outstanding(&mut self, committed: Committed) {
        work::charge(committed.work_units());
        self.outstanding.push_back(committed);
    }
}
