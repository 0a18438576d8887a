//! Orders the requests that learners forward to the leader, and handles their reports of active sessions.
//!
//! Invariant: every forwarded write produces a transaction, even if it is rejected, because the learner has no other
//! way to get the result.

use bytes::Bytes;
use codec::quorum::ForwardedRequest;
use ids::SessionId;
use proto::keeper::KeeperOp;
use proto::opcode::OpCode;
use tree::code::Code;
use tree::prep::PrepSettings;
use tree::request::Request;
use tree::session::SessionState;
use zab::message::LinkId;

use super::{Leading, RequestSource};
use crate::mailbox::messages::NewSession;
use crate::replica::member::Member;
use crate::replica::sessions::reports::Reported;
use crate::replica::sessions::{LearnerLink, Owner};

impl Leading<'_> {
    /// Handles a request that a learner has forwarded.
    pub(crate) fn on_request(&mut self, learner: LearnerLink, request: &ForwardedRequest) {
        if self.is_leaving(learner.link) {
            return;
        }
        let ForwardedRequest {
            session,
            cxid,
            ref body,
            ..
        } = *request;
        let identities = request.identities.as_deref().unwrap_or_default();
        let source = RequestSource {
            reply_to: None,
            session,
            cxid,
            identities,
            frame: Some(body),
        };
        if let Err(code) = self.order_forwarded(learner, request.opcode, body, &source) {
            self.order(&Request::Refused(code), &source);
        }
    }

    /// Whether the requests of the learner on `link` are dropped, because this leader is handing over and that learner
    /// runs ZooKeeper. Such a learner cannot be paused, so its requests would keep the handover from finishing.
    pub(crate) fn is_leaving(&self, link: LinkId) -> bool {
        self.is_paused && !self.member.as_ref().is_some_and(|member| member.is_ringkeeper(link))
    }

    /// Handles a learner's report of active sessions.
    pub(crate) fn on_touched(&mut self, link: LinkId, touched: &[(SessionId, i32)]) {
        let Some(learner) = self.member().learner_link(link) else {
            return;
        };
        for &(session, number) in touched {
            if self.session_state(session) == SessionState::Open {
                self.on_reported(learner, session, Reported::from_wire(number));
            }
        }
    }

    /// Handles one entry of a report.
    fn on_reported(&mut self, learner: LearnerLink, session: SessionId, reported: Reported) {
        let previous_owner = self.sessions.owner(session);
        if !self.sessions.claim(session, learner) {
            // Its client may have been active there until just now.
            self.touch(session);
            return self.member().dismiss(learner.link, session);
        }

        match (reported, previous_owner) {
            (Reported::Silence { silent_ms }, _) => {
                let active_at = self.now.monotonic.plus(-i64::from(silent_ms));
                self.sequencer.tracker.touch_late(session, active_at);
            }
            // The tree stores only the timeout with which the session was created, so this leader takes the current
            // timeout from the first report. Later reports are not used for that: they may be older than a resume
            // under this leader, which has set another timeout.
            (Reported::Timeout { timeout_ms }, None) if timeout_ms > 0 => {
                self.renew(session, timeout_ms);
            }
            // A learner that has rejoined claims its silent sessions too.
            (Reported::Timeout { .. }, Some(Owner::There(earlier))) if earlier.link != learner.link => {}
            (Reported::Timeout { .. }, _) => self.touch(session),
        }
    }

    /// Orders a learner's request. On an error, the caller orders a failed transaction instead.
    fn order_forwarded(
        &mut self,
        learner: LearnerLink,
        opcode: i32,
        body: &Bytes,
        source: &RequestSource<'_>,
    ) -> Result<(), Code> {
        let session = source.session;
        match OpCode::from_wire(opcode) {
            Some(OpCode::Sync) => self.member().input(|peer, _, out| peer.on_sync(learner.link, out)),
            Some(OpCode::CreateSession) => {
                let (timeout, rest) = body.split_first_chunk().ok_or(Code::MarshallingError)?;
                let terms = NewSession {
                    timeout_ms: i32::from_be_bytes(*timeout),
                    password_hash: codec::txn::decode_password_hash(rest),
                };
                self.sessions.transfer(session, Owner::There(learner));
                self.create_session(terms, source);
            }
            Some(OpCode::CloseSession) => {
                // ZooKeeper accepts a close from any member, so a late close can end a session that has moved. We
                // reject it.
                if !self.sessions.claim(session, learner) {
                    return Err(Code::SessionMoved);
                }
                self.close_session(source);
            }
            op => {
                self.admit_forwarded(learner, session)?;
                match (KeeperOp::forwarded(opcode), op) {
                    (Some(extension), _) => self.order_extension(extension, body, source),
                    (None, Some(op)) if op.is_write() => self.order_write(op, body, source)?,
                    (None, _) => return Err(Code::Unimplemented),
                }
            }
        }
        Ok(())
    }

    /// Checks that `learner` may write for `session`, and restarts the session's timeout.
    #[inline]
    fn admit_forwarded(&mut self, learner: LearnerLink, session: SessionId) -> Result<(), Code> {
        let me = self.member().me();
        let state = self.session_state(session);
        if state == SessionState::Unknown && self.sessions.locals().may_be_elsewhere(session, me) {
            return Ok(()); // Only its own server tracks a local session.
        }

        state.check()?;
        if !self.sessions.claim(session, learner) {
            return Err(Code::SessionMoved);
        }
        // The learner's next report of active sessions includes this session too, but the session might expire before
        // that report arrives.
        self.touch(session);
        Ok(())
    }

    fn member(&mut self) -> &mut Member {
        self.member.as_mut().expect("only a member has learners")
    }
}

/// Returns the limit for the transaction of a request. A request above this server's `jute.maxbuffer` comes from a member
/// with a higher one, which would allow twice its length.
#[inline]
pub(super) fn txn_len_max(own: &PrepSettings, request_len: usize) -> usize {
    if request_len <= own.request_len_max {
        return own.txn_len_max;
    }
    own.txn_len_max.max((2 * request_len).min(storage::RECORD_LEN_MAX))
}
