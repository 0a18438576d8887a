//! Resumes a session that a proxy has moved to this member: restores its watches, and sends the notifications and replies
//! that it missed. `proto::record::ResumeRequest` describes the request.
//!
//! The connection's watches are paused while they are restored, so applied transactions do not fire them. The last request
//! replays the [`ring`] against them, in slices. In the turn in which the replay reaches the last applied transaction, the
//! pause ends and the request is answered.
//!
//! Invariant: the client receives exactly the frames that it would have received without the move, or an error that ends
//! the connection. No other request is answered meanwhile, because its zxid would imply that no event is missing.

pub mod replay;
pub mod ring;

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::atomic::Ordering;

use codec::request::decoded;
use ids::Zxid;
use metrics::Counter;
use proto::jute::Record as _;
use proto::record::{ConnectResponse, ProxyEnsemble, ProxyWelcome, ResumeRequest};
use runtime::clock::Now;
use runtime::work::{self, Slice};
use status::roles::Mode;
use tree::acl::perms;
use tree::code::Code;

use super::connection::{PendingRewatch, RequestContext};
use super::limits::backpressure::{PauseCause, ReadPass};
use super::watching::{send_notification, watcher};
use super::{Frontend, OUTBOX_HIGH_BYTES, ReaderAction};
use crate::mailbox::messages::ConnId;
use replay::Replay;

/// The number of transactions or changes whose comparison with a session's watches is one unit of work.
const SCANNED_PER_UNIT: u64 = 8;

/// The records that a proxy receives after the ConnectResponse.
pub(super) struct Welcome {
    pub(super) member: ProxyWelcome,
    ensemble: ProxyEnsemble,
}

impl Welcome {
    /// Encodes `response`, followed by these records.
    pub(super) fn append_to(&self, response: ConnectResponse<'_>) -> Vec<u8> {
        self.ensemble.append_to(self.member.append_to(response))
    }
}

impl Frontend {
    /// Returns whether the ring records the next transaction. It starts once any frontend has served a proxy.
    pub(super) fn keeps_results(&mut self) -> bool {
        self.shared.has_proxy() && self.results.start(self.tree.borrow().last_zxid())
    }

    /// Returns the extension of the ConnectResponse for a proxy that connects from `sender`.
    pub(super) fn welcome_proxy(&mut self, sender: IpAddr) -> Welcome {
        self.shared.set_has_proxy();
        self.keeps_results();
        let proxy_protocol = &self.settings.config.local.proxy_protocol;
        let member = ProxyWelcome {
            zxid: self.tree.borrow().last_zxid().to_wire(),
            replays_after: self.results.floor().map_or(i64::MAX, Zxid::to_wire),
            proxy_protocol_port: proxy_protocol.port.filter(|_| proxy_protocol.trusts(sender)).map_or(0, i32::from),
        };
        let ensemble = match self.mode {
            Mode::Standalone => ProxyEnsemble::STANDALONE,
            _ => ProxyEnsemble { id: self.shared.ensemble_id.load(Ordering::Relaxed).cast_signed() },
        };
        Welcome { member, ensemble }
    }

    /// Decodes a resume request, which `continue_resume` executes once the earlier requests are answered.
    pub(super) fn begin_resume(&mut self, request: RequestContext, body: &[u8]) {
        let Some(conn) = self.conn(request.conn) else { return };
        let replay = conn.replay.get_or_insert_default();
        let record = decoded::<ResumeRequest<'_>>(body);
        let watches = record.and_then(|record| replay.add_request(&record).map(|()| record.watches));
        self.queue_rewatch(request, watches, body.len());
    }

    /// Executes one slice of the connection's resume request. Returns `Some` if its reader must stop before the end.
    pub(super) fn continue_resume(
        &mut self,
        id: ConnId,
        slice: Slice,
        pass: ReadPass,
        now: Now,
    ) -> Option<ReaderAction> {
        let unsent_bytes = self.conn(id)?.link.pending_bytes();
        if unsent_bytes > OUTBOX_HIGH_BYTES {
            return Some(self.pause(id, PauseCause::OwnBacklog, pass, now));
        }
        // The request itself is excluded, because its memory is freed only when it completes.
        if self.is_too_heavy(unsent_bytes, 0) {
            return Some(self.pause(id, PauseCause::Memory, pass, now));
        }
        let conn = self.conn(id)?;
        let (mut pending, mut replay) = (conn.rewatch.take()?, conn.replay.take()?);
        match self.resume_slice(&mut pending, &mut replay, slice) {
            Ok(false) => {
                let conn = self.conn(id)?;
                (conn.rewatch, conn.replay) = (Some(pending), Some(replay));
                self.mark_dirty(id);
                // The client's pings are not being read.
                self.touch(id, now);
                Some(ReaderAction::Yield)
            }
            Ok(true) if replay.is_complete() => {
                self.watches.set_paused(watcher(id), false);
                self.metrics.count(Counter::Resumes, 1);
                self.answer(pending.request, now, |_, _| Ok(()));
                None
            }
            Ok(true) => {
                self.conn(id)?.replay = Some(replay);
                // No event has been sent yet, so this reply has no zxid.
                self.refuse(pending.request, 0, Code::Ok, now);
                None
            }
            Err(code) => {
                self.answer_last(pending.request, 0, code, now);
                Some(ReaderAction::Finish)
            }
        }
    }

    /// Restores the next watches, and after the last one replays the next transactions. Returns true when it is done.
    fn resume_slice(&mut self, pending: &mut PendingRewatch, replay: &mut Replay, slice: Slice) -> Result<bool, Code> {
        pending.outcome?;
        let (id, relative_zxid) = (pending.request.conn, pending.relative_zxid);
        // The replay would fire the watches of earlier reads with changes that those reads have already seen.
        if !replay.has_watches() && self.watches.is_watching(watcher(id)) {
            return Err(Code::BadArguments);
        }
        self.watches.set_paused(watcher(id), true);
        while !slice.is_used_up()
            && let Some((list, path)) = pending.next_watch()
        {
            work::charge(work::units_of_item(path.len()));
            self.watches.add(watcher(id), path, list.watch());
            replay.add_watch(&self.tree.borrow(), path, list.watch(), relative_zxid);
        }
        if pending.watches.is_empty() && replay.is_complete() {
            return self.replay_slice(id, replay, slice);
        }
        Ok(pending.watches.is_empty())
    }

    /// Sends the notifications and replies of the next transactions. Returns true when none is left.
    fn replay_slice(&mut self, id: ConnId, replay: &mut Replay, slice: Slice) -> Result<bool, Code> {
        let applied = self.tree.borrow().last_zxid();
        let Some(after) = replay.position().filter(|after| *after < applied) else { return Ok(true) };
        let Some(conn) = self.slots[id.slot as usize].conn.as_mut() else { return Ok(true) };
        let Some(outcomes) = self.results.after(after) else {
            tracing::info!(session = %conn.session, %after, "cannot resume a proxy's session: ringkeeper.resultBufferMb does not reach back far enough");
            self.metrics.count(Counter::ResumeGaps, 1);
            return Err(Code::RuntimeInconsistency);
        };
        let (link, schemes, metrics) = (Rc::clone(&conn.link), &self.settings.schemes, &mut self.metrics);
        let mut scanned = 0;
        for outcome in outcomes {
            if slice.is_used_up() {
                return Ok(false);
            }
            for change in outcome.changes().take_while(|_| replay.wants_events(outcome.zxid())) {
                scanned += work::units_of_item(change.path.len());
                self.watches.replay(watcher(id), &change, |notification| {
                    if schemes.allow(notification.acl, perms::READ, &conn.identities) {
                        let len = send_notification(conn, &notification, outcome.zxid());
                        work::charge(work::units_of_item(len));
                        metrics.packets_sent += 1;
                        metrics.count(Counter::WatchBytes, len as u64);
                        metrics.count(Counter::ResumeEvents, 1);
                    }
                });
            }
            if let Some(reply) = outcome.reply_to(conn.session).filter(|reply| replay.take_write(reply.header)) {
                let mut outbox = link.outbox();
                let mut frame = outbox.frame();
                reply.header.encode(&mut frame.writer());
                frame.writer().raw(reply.record);
                work::charge(work::units_of_item(frame.finish()));
                conn.stats.sent += 1;
                metrics.packets_sent += 1;
                metrics.count(Counter::ResumeReplies, 1);
            }
            replay.advance(outcome.zxid());
            if !replay.has_writes() && !self.watches.is_watching(watcher(id)) {
                break;
            }
            work::charge((scanned + 1) / SCANNED_PER_UNIT);
            scanned = (scanned + 1) % SCANNED_PER_UNIT;
        }
        Ok(true)
    }
}
