//! Logs that a session has moved to another member, so that its old connection cannot write under a later leader.
//!
//! A leader rejects requests from a session's former member, but the next leader does not know who owned which session.
//! The former member may have missed both the leader's notice and the end of the old connection, and would then keep
//! that connection through the election. The leader therefore orders a *fence*: a failed transaction of the session,
//! with the error SESSIONMOVED and a cxid that names the new member. ZooKeeper treats it like any failed write.
//!
//! Fences also keep a proxy from taking a session back from its client. The proxy may not know that the client has given up
//! on their connection, and would send its writes after those of the client's next connection. A move is therefore
//! refused if the client has resumed the session since the last zxid on the proxy's connection. A standalone server
//! orders no fences, so that its zxids are those of ZooKeeper, and a leader with a full disk cannot. They remember a resume in
//! memory instead. Until the next write, the old and the new connection have seen the same zxid, so neither can be moved.
//!
//! Invariant: a session is resumed only after its fence has committed. Every member applies the fence before it serves
//! under a later leader, and closes its connection unless the fence names it.

use std::collections::VecDeque;

use codec::quorum::PeerPacket;
use ids::{SessionId, Sid, Xid, Zxid};
use runtime::clock::Now;
use tree::code::Code;
use tree::request::Request;
use tree::txn::{FENCE_MEMBER_BITS, FENCE_MOVE_BIT, Txn};
use zab::message::LinkId;

use crate::mailbox::messages::ClientConn;
use crate::replica::{Replica, RequestSource, Resumption, SessionOwner};

/// The leader's replies to clients that resume a session.
#[derive(Debug, Default)]
pub struct FencedReplies {
    /// The last fence that was ordered and is not announced yet.
    last: Option<Zxid>,
    /// Replies that wait until the given zxid is announced, oldest first. At most one per connecting client.
    waiting: VecDeque<(Zxid, SessionId, ResumeReply)>,
    /// The fences of clients that resumed their session, which the tree may not have yet. At most one per connecting
    /// client.
    unapplied: VecDeque<(Zxid, SessionId)>,
}

/// The answer to a client that resumes a session.
#[derive(Clone, Copy, Debug)]
pub enum ResumeReply {
    /// A client of this server now owns the session.
    SessionGranted(ClientConn),
    /// The result of a learner's revalidation.
    Revalidated {
        /// The learner's link.
        link: LinkId,
        /// The learner's request.
        resumption: Resumption,
        /// Whether the session is open, and a move was not refused.
        is_valid: bool,
    },
}

impl Replica {
    /// Gives a session to `owner`, and orders a fence. A proxy's move needs none if the session stays on its member, or
    /// leaves the leader, which closes its own connections when it is deposed. A client's own resume always gets one: it
    /// may start its xids again, so the writes of its previous connection must be finished first.
    ///
    /// A leader that refuses writes orders a fence only if another member may still have the old connection.
    pub(in super::super) fn move_session(&mut self, resumption: Resumption, owner: SessionOwner, now: Now) {
        let (session, is_by_client) = (resumption.session, resumption.moved_after.is_none());
        let previous = self.owners.get(&session).copied();
        self.change_owner(session, owner);
        let is_safe = previous == Some(owner) || matches!(previous, Some(SessionOwner::Here(_)));
        let is_needed = !is_safe || (is_by_client && !self.refuses_writes());
        if !self.leads() || self.is_local(session) {
            return;
        }
        if !is_needed || self.member.is_none() {
            if is_by_client {
                // The previous connection is closed, so it never sees the next zxid.
                self.tree.borrow_mut().note_resume(session, Zxid::from_u64(self.prepared.to_u64() + 1));
            }
            return;
        }
        let member = self.member_mut();
        let sid = match owner {
            SessionOwner::Here(_) => Some(member.me),
            SessionOwner::There(link) => member.peer.handlers().find(|(at, _)| *at == link).map(|(_, peer)| peer.sid),
        };
        let cxid = Xid::new(fence_cxid(sid.unwrap_or(member.me)) | if is_by_client { 0 } else { FENCE_MOVE_BIT });
        let source = RequestSource { cxid, ..RequestSource::by_server(session) };
        self.order(&Request::Refused(Code::SessionMoved), &source, now);
        let (fence, applied) = (self.prepared, self.tree.borrow().last_zxid());
        let fenced = &mut self.member_mut().fenced;
        fenced.last = Some(fence);
        while fenced.unapplied.pop_front_if(|(zxid, _)| *zxid <= applied).is_some() {}
        fenced.unapplied.extend(is_by_client.then_some((fence, session)));
    }

    /// Returns whether a proxy asks to move a session that its client has resumed on another connection.
    pub(in super::super) fn is_superseded(&self, resumption: Resumption) -> bool {
        let Resumption { session, moved_after: Some(seen), .. } = resumption else { return false };
        let mut unapplied = self.member.iter().flat_map(|member| &member.fenced.unapplied);
        self.tree.borrow().resumed_at(session) > Some(seen)
            || unapplied.any(|(fence, resumed)| *resumed == session && *fence > seen)
    }

    /// Sends `reply` once all fences ordered so far have committed. Replies keep their order.
    pub(in super::super) fn reply_after_fences(&mut self, session: SessionId, reply: ResumeReply) {
        match self.member.as_mut().and_then(|member| Some((member.fenced.last?, &mut member.fenced.waiting))) {
            Some((fence, waiting)) => waiting.push_back((fence, session, reply)),
            None => self.send_resume_reply(session, reply),
        }
    }

    /// Handles a fence that is about to be announced. The session's former member closes its connection, and the leader
    /// sends the replies that waited for the fence.
    pub(super) fn on_fence(&mut self, fence: &Txn) {
        if fence.cxid.to_i32() & !FENCE_MOVE_BIT != fence_cxid(self.member_mut().me) && !self.leads() {
            self.abandon_connection(fence.session);
        }
        self.member_mut().fenced.last.take_if(|last| *last == fence.zxid);
        while let Some((_, session, reply)) = self.member_mut().fenced.waiting.pop_front_if(|next| next.0 == fence.zxid)
        {
            match reply {
                ResumeReply::SessionGranted(origin) => self.attach_after(Some(fence.zxid), session, origin),
                ResumeReply::Revalidated { .. } => self.send_resume_reply(session, reply),
            }
        }
    }

    fn send_resume_reply(&mut self, session: SessionId, reply: ResumeReply) {
        match reply {
            ResumeReply::SessionGranted(origin) => self.attach_after(None, session, origin),
            ResumeReply::Revalidated { link, resumption, is_valid } => {
                // The session may have moved on while the reply waited. The learner then had no connection to close.
                let has_moved_on = self.owners.get(&session) != Some(&SessionOwner::There(link));
                // A dismissal can be lost, and the proxy would then write after its client has resumed the session.
                let is_valid = is_valid && !(has_moved_on && self.is_superseded(resumption));
                self.member_mut().connections.send(link, &PeerPacket::Revalidated { session, is_valid });
                if is_valid && has_moved_on {
                    self.dismiss(link, session);
                }
            }
        }
    }
}

fn fence_cxid(new_member: Sid) -> i32 {
    i32::MIN | (new_member.to_u64() as i32 & FENCE_MEMBER_BITS)
}
