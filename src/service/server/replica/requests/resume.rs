//! Resumes a session on a new connection. The functions are in the order of these steps:
//!
//! 1. A frontend receives the handshake (`frontend/handshake.rs`), and its replica checks it. A password that the
//!    frontend's tree does not accept goes back to the frontend after a sync, and the handshake then starts again.
//! 2. A learner asks its leader, with the packet REVALIDATE. A leader or a standalone server goes to the next step.
//! 3. The leader gives the session to its new owner (`sessions.rs`), dismisses the old one, and orders a fence.
//! 4. The leader replies once it has sent the learner the commits of the fence, if any, and of the session's writes
//!    (`sessions/pending.rs`).
//! 5. The client's member completes the handshake when it has announced the fence.
//!
//! A leader rejects requests from a session's former member, but the next leader does not know who owned which session.
//! The former member may have missed both the dismissal and the end of the old connection, and would then keep that
//! connection through the election. A *fence* prevents this. It is a failed transaction of the session, with the error
//! SESSIONMOVED and a cxid that names the new member. ZooKeeper treats it like any failed write.
//!
//! Fences also keep a proxy from taking a session back from its client. A proxy *moves* a session when it resumes the
//! session on another member. The proxy may not know that the client has given up on the proxied connection, and would
//! then send that connection's writes after those of the client's next connection. A move is therefore refused if the
//! client has resumed the session since the last zxid on the proxy's connection.
//!
//! A standalone server orders a fence only if a proxy may have the session, so that its zxids are otherwise those of
//! ZooKeeper. A server with a full disk cannot order any, and remembers a resume in memory instead. Until the next
//! write, the old and the new connection have then seen the same zxid and cannot be told apart, so a move of either is
//! refused.
//!
//! A snapshot contains no fences, so a server knows only the fences that follow the snapshot that it has loaded. A move
//! is refused unless the leader or the session's new member knows all fences since the last zxid on the proxy's
//! connection.
//!
//! While the ensemble gives out computed passwords, a *retirement* precedes the fence of a session that has a secret
//! one. Every member then accepts the computed password too, and the response gives it to the client.
//!
//! Invariant: a session is resumed only after its fence has committed, and never while it is closing. Every member
//! applies the fence before it serves under a later leader, and closes its connection unless the fence names it. A
//! client that has seen a lost write cannot resume its session, because it may rely on that write, for example to hold
//! a lock.

use codec::quorum::PeerPacket;
use ids::{SessionId, Sid, Xid, Zxid};
use metrics::Counter;
use probe::Probe;
use tree::code::Code;
use tree::password::{PasswordKind, SessionPassword};
use tree::request::Request;
use tree::tree::LastResume;
use tree::txn::{FENCE_MEMBER_BITS, FENCE_MOVE_BIT, Txn};

use super::Requests;
use crate::mailbox::messages::{ClientConn, PasswordCheck, Resume, ToFrontend};
use crate::replica::clients::syncs::SyncWaiter;
use crate::replica::leading::RequestSource;
use crate::replica::learning::Learning;
use crate::replica::member::Member;
use crate::replica::sessions::pending::{Resumption, Revalidated};
use crate::replica::sessions::{LearnerLink, Owner};
use crate::replica::state::ReplicaState;

/// The cxid of a standalone server's fences, which name no member.
const STANDALONE_CXID: i32 = i32::MIN;

impl Requests<'_> {
    /// Handles the handshake of a client of this server.
    pub(super) fn resume(&mut self, request: Resume) {
        let Resume {
            origin, session, seen, ..
        } = request;
        let resumption = Resumption {
            session,
            timeout_ms: request.timeout_ms,
            moved_after: request.moved_after,
        };
        let is_local = self.state.is_read_only() || self.clients.sessions.is_local(session);
        let password = match request.password {
            PasswordCheck::Undecided(presented) if is_local => self.clients.sessions.locals().check(session, presented),
            check => check,
        };

        let is_lost = |seen| !is_local && self.db.tree().borrow().has_lost(seen, self.epoch());
        if password == PasswordCheck::Right && is_lost(seen) {
            Probe::ResumeAfterLostWrite.reach();
            return self.expire_after_loss(origin, session, seen);
        }
        // The proxy has seen a write that is lost, so the move is refused. The session is not closed, because the
        // client itself may not have seen that write. When the client reconnects, its own zxid is checked.
        if request.moved_after.is_some_and(is_lost) {
            return self.reject(origin, session);
        }

        // A server that is stopping orders no fence. The client tries again when the connection has closed.
        if !is_local && !self.db.is_accepting() {
            return;
        }
        if self.reject_if_ahead(origin, seen) {
            return;
        }
        match password {
            PasswordCheck::Right => {}
            PasswordCheck::Undecided(_) => return self.recheck_after_sync(request),
            PasswordCheck::Wrong => {
                Probe::ResumeWithWrongPassword.reach();
                return self.reject(origin, session);
            }
        }
        if self.is_superseded(resumption) {
            Probe::ResumeSuperseded.reach();
            return self.reject(origin, session);
        }
        if self.state.leads() && self.may_have_forgotten_resume(resumption) {
            return self.decline_move(origin, session);
        }

        self.attach(origin, resumption, is_local, seen);
    }

    /// Lets the frontend check a password again, once it has applied all that is committed by now.
    fn recheck_after_sync(&mut self, request: Resume) {
        if self.is_learner_without_space() {
            return self.clients.frontends.disconnect(request.origin);
        }
        self.sync(SyncWaiter::PasswordCheck(Box::new(request)));
    }

    /// Declines a move that this server cannot check, because it does not know the fences far enough back. If it has a
    /// learner, which may know them, the connection is closed so that the proxy tries another member. Otherwise the
    /// session is rejected.
    fn decline_move(&self, origin: ClientConn, session: SessionId) {
        let has_learner = self
            .member
            .as_ref()
            .is_some_and(|member| member.peer().handlers().next().is_some());
        if has_learner {
            self.clients.frontends.disconnect(origin);
        } else {
            self.reject(origin, session);
        }
    }

    /// Gives a session to the connection whose handshake has passed the checks, or asks the leader to. `seen` is the
    /// last zxid that the client has seen.
    fn attach(&mut self, origin: ClientConn, resumption: Resumption, is_local: bool, seen: Zxid) {
        let session = resumption.session;
        let locals = self.clients.sessions.locals_mut().tracker_mut();
        let is_open_here = is_local && locals.renew(session, resumption.timeout_ms, self.now.monotonic);
        if is_open_here {
            self.clients.sessions.transfer(session, Owner::Here(origin));
        } else if self.is_learner_without_space() {
            return self.clients.frontends.disconnect(origin);
        } else if let ReplicaState::Learner(..) = self.state {
            return self.ask_leader(origin, self.vouch_for(resumption));
        } else {
            let has_changed_owner = self.change_owner(resumption, Owner::Here(origin));
            if !has_changed_owner {
                return self.reject_unknown(origin, session);
            }
        }

        // The transaction that must be announced before the handshake is answered, if there is one.
        let awaited = match &*self.state {
            ReplicaState::Leader(.., fences) => fences.last().max(self.awaited_by_client(seen)),
            // A client that reconnects and syncs must see all writes of its previous connection that will ever be
            // applied. In an ensemble, the sync waits for them. A standalone server answers it at once, so the
            // handshake waits.
            ReplicaState::Standalone(_) => self.last_outstanding(session),
            ReplicaState::Looking(_) | ReplicaState::Learner(..) => None,
        };
        self.clients.sessions.grant_after(awaited, session, origin);
    }

    /// Returns the last transaction of `session` that is ordered, but not announced yet.
    pub(super) fn last_outstanding(&self, session: SessionId) -> Option<Zxid> {
        let mut outstanding = self.db.outstanding().iter();
        let last = outstanding.rfind(|committed| committed.txn.session == session)?;
        Some(last.txn.zxid)
    }

    /// Returns `resumption` with its `moved_after` advanced to the start of the current epoch, if this learner knows
    /// all fences since `moved_after`. The caller has already checked that none of them shows a resume by the client.
    /// The leader then has to check only the current epoch, and can accept the move even if it lacks the older fences.
    fn vouch_for(&self, resumption: Resumption) -> Resumption {
        if self.may_have_forgotten_resume(resumption) {
            return resumption;
        }
        let moved_after = resumption.moved_after.map(|seen| seen.max(Zxid::new(self.epoch(), 0)));
        Resumption {
            moved_after,
            ..resumption
        }
    }

    /// Closes the session's old connection on this learner, and asks the leader to revalidate the session.
    fn ask_leader(&mut self, origin: ClientConn, resumption: Resumption) {
        let Learning {
            revalidations, clients, ..
        } = self.learning().expect("only a learner has a leader to ask");
        // The old connection's unread requests are older than those that the client may have sent through another
        // member. Forwarded after the revalidation, they would be accepted out of order.
        clients.sessions.evict(resumption.session);

        // Under a ZooKeeper leader, the handshake would have to wait for the session's unanswered writes. If a proxy is
        // moving the session, close its connection instead, so that it tries another member.
        let has_unfenced_writes = revalidations.is_unfenced() && clients.forwarded.contains(resumption.session);
        if has_unfenced_writes && resumption.moved_after.is_some() {
            return clients.frontends.disconnect(origin);
        }

        revalidations.push(origin, resumption);
        // A ZooKeeper leader handles a revalidation ahead of the requests in its queue. The session would then belong
        // to this member again, and the leader could accept a queued write that is older than the writes that the
        // client has since sent through another member. A sync passes through that queue, so the revalidation is sent
        // only after a sync has been answered.
        if revalidations.may_be_queued(resumption.session) {
            self.sync(SyncWaiter::Revalidation(resumption));
        } else {
            self.send_revalidation(resumption);
        }
    }

    /// Sends REVALIDATE, if this member is still a learner.
    pub(super) fn send_revalidation(&mut self, resumption: Resumption) {
        let Some(learning) = self.learning() else { return };
        learning.revalidations.clear_queued(resumption.session);

        // A ZooKeeper leader does not know about moves.
        let moved_after = if learning.revalidations.is_unfenced() {
            None
        } else {
            resumption.moved_after
        };
        learning.member.send_to_leader(&PeerPacket::Revalidate {
            session: resumption.session,
            timeout_ms: resumption.timeout_ms,
            moved_after,
        });
    }

    /// Handles a learner's REVALIDATE on the leader. The replies keep their order.
    pub(crate) fn on_revalidate(&mut self, learner: LearnerLink, resumption: Resumption) {
        let link = learner.link;
        self.metrics.count(Counter::Revalidations, 1);
        // A leader that is stopping orders no fence. Either way the link closes soon, which ends the handshake.
        if !self.db.is_accepting() || self.leading().is_none_or(|leading| leading.is_leaving(link)) {
            return;
        }

        let may_be_superseded = self.is_superseded(resumption) || self.may_have_forgotten_resume(resumption);
        let is_valid = !may_be_superseded && self.change_owner(resumption, Owner::There(learner));
        let reply = Revalidated {
            link,
            resumption,
            is_valid,
        };
        // The reply must follow the commits of the previous connection's writes, even if no fence was ordered.
        let member = self.member.as_ref().expect("only a member has learners");
        let committed = member.peer().history().committed();
        let last_write = self.last_outstanding(resumption.session).unwrap_or(committed);
        let fences = self.state.fences_mut().expect("only a leader has learners");
        let awaited_commit = last_write.max(committed);
        fences.delay(reply, awaited_commit);
        self.answer_learners();
    }

    /// Sends the replies whose learners have been sent the commits that they wait for.
    ///
    /// A learner that is behind receives its commits only as its link drains. If a reply overtook them, the result of a
    /// write of the previous connection could answer a new request that has the same xid.
    pub(crate) fn answer_learners(&mut self) {
        while let Some(reply) = self.next_reply() {
            self.answer_learner(reply);
        }
    }

    fn next_reply(&mut self) -> Option<Revalidated> {
        let fences = self.state.fences_mut()?;
        let member = self.member.as_deref()?;
        fences.release(|link| Some(member.learner(link)?.feed.sent_commit()))
    }

    /// Gives an open global session to `owner`, and orders a fence if one is needed. Returns false if this server
    /// tracks no such session.
    fn change_owner(&mut self, resumption: Resumption, owner: Owner) -> bool {
        let session = resumption.session;
        let Some(mut leading) = self.leading() else {
            return false;
        };
        if !leading.renew(session, resumption.timeout_ms) {
            return false;
        }
        let previous = leading.sessions.transfer(session, owner);

        // The response to a proxy's move does not reach the client, which would not learn of another password.
        if resumption.moved_after.is_none() {
            self.retire_password_if_due(session);
        }
        if self.member.is_some() {
            self.fence_as_leader(resumption, previous, owner);
        } else if resumption.moved_after.is_none() {
            self.fence_as_standalone(session);
        }
        true
    }

    /// Orders the retirement of a session's secret password, if this server gives out computed ones.
    fn retire_password_if_due(&mut self, session: SessionId) {
        let tree = self.db.tree().borrow();
        let is_secret = matches!(tree.session_password(session), Some(SessionPassword::Secret(_)));
        let is_due = is_secret && self.db.shared().passwords.kind(&tree) == PasswordKind::Computed;
        drop(tree);

        if is_due && !self.db.room().rejects_writes() {
            self.if_leading(|leading| leading.retire_password(session));
        }
    }

    /// Orders a fence in two cases:
    ///
    /// - Another member may still have the old connection. That is not so if the session stays on its member, or if it
    ///   leaves the leader, which closes the connection at once.
    /// - The client itself resumes the session, and the leader does not refuse writes. The client may start its xids
    ///   again, so the writes of its previous connection must be finished first.
    fn fence_as_leader(&mut self, resumption: Resumption, previous: Option<Owner>, owner: Owner) {
        let session = resumption.session;
        let is_by_client = resumption.moved_after.is_none();
        // Only another member can keep the old connection open without this leader's knowledge.
        let may_have_stale_owner = previous != Some(owner) && !matches!(previous, Some(Owner::Here(_) | Owner::Vacant));
        let needs_fence = may_have_stale_owner || (is_by_client && !self.db.room().rejects_writes());
        if !needs_fence {
            if is_by_client {
                self.remember_resume(session);
            }
            return;
        }

        let member = self.member.as_deref_mut().expect("a leader is a member");
        if may_have_stale_owner && let Some(Owner::There(learner)) = previous {
            Probe::FenceDismissesLearner.reach();
            member.dismiss(learner.link, session);
        }
        let cxid = fence_cxid(member, owner, resumption);
        self.order_fence(session, cxid);
        self.record_fence(resumption);
    }

    /// Records that a client has resumed its own session. If a proxy may have the session too, a fence makes that
    /// record outlast a restart. A proxy may have had any session of an earlier process.
    fn fence_as_standalone(&mut self, session: SessionId) {
        self.remember_resume(session);

        let has_proxy = self.db.shared().observations.has_proxy();
        let may_be_proxied = has_proxy || !self.clients.sessions.has_created(session);
        if may_be_proxied && !self.db.room().rejects_writes() {
            self.order_fence(session, Xid::new(STANDALONE_CXID));
        }
    }

    /// Records a client's resume in the tree's memory, at the next zxid. The previous connection is closed and never
    /// sees that zxid, so `is_superseded` refuses any later move of it.
    fn remember_resume(&self, session: SessionId) {
        let next_zxid = Zxid::from_u64(self.db.prepared().to_u64() + 1);
        self.db.tree().borrow_mut().note_resume(session, next_zxid);
    }

    fn order_fence(&mut self, session: SessionId, cxid: Xid) {
        let source = RequestSource {
            cxid,
            ..RequestSource::by_server(session)
        };
        self.if_leading(|leading| leading.order(&Request::Refused(Code::SessionMoved), &source));
    }

    /// Remembers the fence that has just been ordered for `resumption`.
    fn record_fence(&mut self, resumption: Resumption) {
        let fence = self.db.prepared();
        let applied = self.db.tree().borrow().last_zxid();
        let fences = self
            .state
            .fences_mut()
            .expect("a member that orders writes is the leader");
        fences.push(fence, resumption, applied);
    }

    /// Handles a fence that is about to be announced. The session's former member closes its connection.
    pub(super) fn on_fence(&mut self, fence: &Txn) {
        let own_cxid = self.member.as_ref().map(|member| member_cxid(member.me()));
        let names_this_member = own_cxid == Some(fence.cxid.to_i32() & !FENCE_MOVE_BIT);
        if !names_this_member && !self.state.leads() {
            self.clients.abandon(fence.session);
        }
        if let Some(fences) = self.state.fences_mut() {
            fences.on_announced(fence.zxid);
        }
    }

    fn answer_learner(&mut self, reply: Revalidated) {
        let Revalidated { link, resumption, .. } = reply;
        let session = resumption.session;
        // The session may have moved to another member while the reply waited. The learner had no connection to close
        // at that time, so it is dismissed below, after the reply.
        let has_moved_on =
            !matches!(self.clients.sessions.owner(session), Some(Owner::There(owner)) if owner.link == link);
        // If a proxy asked for this move and the client has since resumed the session itself, refuse the move. Relying
        // on the dismissal is not enough: if it is lost, the proxy could write after the client has resumed the
        // session.
        let is_outdated = reply.is_valid && has_moved_on && self.is_superseded(resumption);
        let is_valid = reply.is_valid && !is_outdated;
        let member = self.member.as_mut().expect("only a member has learners");
        member
            .connections
            .send(link, &PeerPacket::Revalidated { session, is_valid });
        if is_valid && has_moved_on {
            Probe::SessionMovesDuringRevalidation.reach();
            member.dismiss(link, session);
        }
    }

    /// Handles the leader's reply on a learner.
    ///
    /// Under a ZooKeeper leader, a sync takes the place of the fence. A write of the previous connection could
    /// otherwise commit after the handshake, and answer a new request that has the same xid.
    pub(crate) fn on_revalidated(&mut self, session: SessionId, is_valid: bool) {
        if self.state.follows_zookeeper() {
            self.sync(SyncWaiter::Revalidated { session, is_valid });
        } else {
            self.finish_revalidation(session, is_valid);
        }
    }

    /// Completes or rejects the oldest handshake that waits for `session` on this learner.
    pub(super) fn finish_revalidation(&mut self, session: SessionId, is_valid: bool) {
        let ReplicaState::Learner(_, revalidations) = self.state else {
            return;
        };
        let Some(handshake) = revalidations.pop(session) else {
            return;
        };

        let origin = handshake.origin;
        if !is_valid {
            return self.reject_unknown(origin, session);
        }

        // Close the connection instead of granting the session in two cases. If a later handshake waits for the same
        // session, its revalidation could take the session back from another member, ahead of this connection's writes.
        // If the session has just ended, no later transaction would close the connection.
        if !handshake.may_have_session {
            return self.clients.frontends.disconnect(origin);
        }

        let reports = self.clients.sessions.reports_mut();
        reports.begin(session, handshake.timeout_ms, self.now.monotonic);
        self.clients.sessions.transfer(session, Owner::Here(origin));
        // The session's fence is committed, but may not be announced yet. The handshake waits for it, because a proxy
        // learns the applied zxid from the handshake. If that zxid were before the fence, the proxy's next move could
        // be refused.
        let last = self.db.last_committed_outstanding();
        self.clients.sessions.grant_after(last, session, origin);
    }

    /// Returns whether a proxy asks to move a session that its client has resumed on another connection.
    fn is_superseded(&mut self, resumption: Resumption) -> bool {
        let session = resumption.session;
        let Some(seen) = resumption.moved_after else {
            return false;
        };

        let has_resumed = match self.db.tree().borrow().last_resume(session) {
            None => false,
            Some(LastResume::Fenced(zxid)) => zxid > seen,
            // A counter of 0 means that a learner has advanced `seen` to the start of the epoch (`vouch_for`). A
            // learner knows only of fenced resumes, so this unfenced one may be later than the zxid that the proxy has
            // really seen. The move is therefore refused.
            Some(LastResume::Unfenced(zxid)) => zxid > seen || seen.counter() == 0,
        };
        let fences = self.state.fences_mut();
        has_resumed || fences.is_some_and(|fences| fences.has_resumed(session, seen))
    }

    /// Returns whether this server cannot check a proxy's move, because it does not know all fences since the last zxid
    /// on the proxy's connection.
    fn may_have_forgotten_resume(&self, resumption: Resumption) -> bool {
        let is_forgotten = |seen| !self.db.tree().borrow().knows_resumes_after(seen);
        resumption.moved_after.is_some_and(is_forgotten)
    }

    /// Reports a session as expired to a client that has seen a lost write, and closes the session. If the leader does
    /// not close it, the session times out, because its client has given it up.
    fn expire_after_loss(&mut self, origin: ClientConn, session: SessionId, seen: Zxid) {
        self.reject(origin, session);
        if self.db.tree().borrow().has_session(session) {
            tracing::warn!(%session, %seen, "expiring a session whose client has seen a write that is lost");
            self.end_session(session);
        }
    }

    /// Rejects a session once a quorum has confirmed the leader. A deposed leader does not know the sessions of its
    /// successor.
    fn reject_unknown(&mut self, origin: ClientConn, session: SessionId) {
        let can_confirm = matches!(self.state, ReplicaState::Leader(..) | ReplicaState::Learner(..))
            && !self.state.follows_zookeeper();
        if can_confirm {
            self.sync(SyncWaiter::Refusal { origin, session });
        } else {
            self.reject(origin, session);
        }
    }

    /// Answers a handshake as if its session had expired.
    pub(super) fn reject(&self, origin: ClientConn, session: SessionId) {
        self.clients
            .frontends
            .post(origin.frontend, ToFrontend::SessionRefused(origin.conn, session));
    }
}

/// Returns the cxid of a fence that names `new_member`, without [`FENCE_MOVE_BIT`]: the sign bit, and the bits of the
/// member id that fit into [`FENCE_MEMBER_BITS`].
fn member_cxid(new_member: Sid) -> i32 {
    i32::MIN | (new_member.to_u64() as i32 & FENCE_MEMBER_BITS)
}

/// Returns the cxid of the fence with which `leader` gives a session to `owner`.
fn fence_cxid(leader: &Member, owner: Owner, resumption: Resumption) -> Xid {
    let new_member = match owner {
        Owner::There(learner) => learner.sid,
        Owner::Here(_) | Owner::Vacant => leader.me(),
    };
    let move_bit = if resumption.moved_after.is_some() {
        FENCE_MOVE_BIT
    } else {
        0
    };
    Xid::new(member_cxid(new_member) | move_bit)
}
