//! Moves a session to another member while its client stays connected.
//!
//! 1. Resume the session on the new member. A Ringkeeper leader refuses that if the client has resumed the session
//!    itself. After the resume, the leader rejects the writes of the old connection.
//! 2. Repeat the auth packets, and sync. The member then has every write of the old connection that will ever apply.
//! 3. Restore the watches. A Ringkeeper member replays the missed events, and the replies to writes that were applied.
//! 4. Send the requests that are still unanswered again.
//!
//! The client receives none of the replies to the proxy's own requests. If a step fails, the move starts again on the
//! next member, from what the client has received by then.

use std::rc::Rc;

use ids::{Millis, Zxid};
use probe::Probe;
use proto::jute::decode;
use proto::keeper::ProxyExtensions;
use proto::opcode::OpCode;
use proto::record::{
    ConnectResponse, ProxyHello, ProxyWelcome, RESUME_OP, ReplyHeader, ResumeRequest, SetWatches, xid,
};

use super::leaving::{Needs, needs_history};
use super::{Phase, Session};
use crate::core::frames::{self, Credentials, NO_HISTORY, REPLY_HEADER_LEN, SYNC_XID};
use crate::core::pool::Member;
use crate::core::portable::{LastEvents, Portable};
use crate::core::requests::Requests;
use crate::core::{CloseReason, Context, MoveCause, replayed};

/// The bounds of the pause after every member was tried. Within them, the pause is about as long as the move has taken
/// so far.
const RETRY_PAUSE_MIN_MS: i64 = 10;
const RETRY_PAUSE_MAX_MS: i64 = 200;
/// A time that is never reached.
const NEVER: Millis = Millis::new(i64::MAX);

/// A move in progress.
pub(crate) struct Move {
    cause: MoveCause,
    began: Millis,
    /// When the current attempt began.
    connected_at: Millis,
    step: Step,
    /// The member that a planned move tries first.
    preferred: Option<Rc<str>>,
    /// The current attempt uses a PROXY protocol port.
    has_client_address: bool,
    /// The members that were tried since the last pause.
    tried: Vec<Rc<str>>,
    /// The members that lack the history or the extensions that the session needs.
    unsuitable: Vec<Rc<str>>,
}

/// How far an attempt has got.
enum Step {
    /// Waiting before the members are tried again.
    Pausing { until: Millis },
    /// Waiting for the response to the handshake.
    Attaching,
    /// Waiting for the reply to the sync. `replays` is whether the member will be asked for a replay.
    Syncing { replays: bool },
    /// Waiting for the replies to ResumeRequests. `delivered` has the events that the client received before the move.
    /// The replay may repeat them, and the proxy drops those copies.
    Replaying { replies_left: usize, delivered: LastEvents },
    /// Waiting for the replies to setWatches.
    Rewatching { replies_left: usize },
}

/// The result of handling a member's frame.
enum Progress {
    Waiting,
    Done,
    NextMember,
    /// The member lacks something that the session needs. Try the next one, and never this one again.
    Unsuitable,
    GiveUp(CloseReason),
}

impl Move {
    /// Waits for a random time, after which every member may be tried again.
    fn pause(&mut self, cx: &mut Context<'_>) {
        let elapsed_ms = cx.now.to_i64() - self.began.to_i64();
        let longest_ms = elapsed_ms.clamp(RETRY_PAUSE_MIN_MS, RETRY_PAUSE_MAX_MS);
        let jitter_ms = i64::from(cx.pool.random()) % (longest_ms / 2);
        self.step = Step::Pausing {
            until: cx.now.plus(longest_ms - jitter_ms),
        };
        self.tried.clear();
    }

    /// Records what the result of a frame shows about the member `name`.
    fn record_progress(&mut self, progress: &Progress, name: &Rc<str>, cx: &mut Context<'_>) {
        match progress {
            Progress::Waiting | Progress::Done => cx.pool.on_move_answered(name, self.connected_at, cx.now),
            Progress::Unsuitable => self.unsuitable.push(Rc::clone(name)),
            Progress::NextMember | Progress::GiveUp(_) => {}
        }
    }

    /// Returns when the next attempt starts, if the move is pausing.
    pub(crate) fn retry_at(&self) -> Option<Millis> {
        if let Step::Pausing { until } = self.step {
            Some(until)
        } else {
            None
        }
    }
}

impl Session {
    /// Starts to move the session. A planned move names the `preferred` member, and may return to the current one.
    pub(super) fn start_move(&mut self, cause: MoveCause, preferred: Option<Rc<str>>, cx: &mut Context<'_>) {
        let tried = match (&self.member, &preferred) {
            (Some(current), None) => vec![Rc::clone(current)],
            _ => Vec::new(),
        };
        let attempt = Move {
            cause,
            began: cx.now,
            connected_at: cx.now,
            step: Step::Attaching,
            preferred,
            has_client_address: false,
            tried,
            unsuitable: Vec::new(),
        };
        self.phase = Phase::Moving(Box::new(attempt));
        self.attach_to_next_member(cx);
    }

    /// Continues with the next member, after the current one has closed the connection during the move.
    pub(super) fn on_attempt_closed(&mut self, cx: &mut Context<'_>) {
        if let Some(name) = &self.member {
            cx.pool.avoid(name, cx.now);
        }
        self.attach_to_next_member(cx);
    }

    /// Abandons the current connection, and sends the handshake to the next member. Pauses if all have been tried.
    pub(super) fn attach_to_next_member(&mut self, cx: &mut Context<'_>) {
        self.disconnect(cx);
        let Phase::Moving(mut attempt) = std::mem::replace(&mut self.phase, Phase::Forwarding) else {
            return;
        };
        let Some(portable) = &self.portable else {
            return self.close(CloseReason::NotMovable, cx);
        };
        if let Some(reason) = self.move_obstacle(cx) {
            return self.close(reason, cx);
        }

        let needs = Needs::to_move(portable, &self.requests, self.extensions());
        let preferred = attempt.preferred.take();
        let is_suitable = |member: &Member| needs.are_met_by(member) && !attempt.unsuitable.contains(&member.name);
        // Some member has proved unsuitable. If no suitable member is in step either, close the connection now instead
        // of keeping the client waiting.
        if !attempt.unsuitable.is_empty() && !cx.pool.has_member(|member| member.is_in_step() && is_suitable(member)) {
            return self.close(CloseReason::NoHistory, cx);
        }

        let hello = ProxyHello { is_health_check: false };
        let handshake = portable.credentials.handshake(hello, portable.seen_zxid);
        let handshake = self.discovery.for_handshake().append_to(handshake);
        let is_allowed = |member: &Member| {
            // Only members that are in step are tried. A stalled member could process the handshake after the proxy has
            // abandoned it, and so take the session away from the member that has it by then.
            member.is_in_step()
                && is_suitable(member)
                && !attempt.tried.contains(&member.name)
                && preferred.as_ref().is_none_or(|name| *name == member.name)
        };
        if let Some(target) = self.connect(&handshake, cx, is_allowed) {
            attempt.step = Step::Attaching;
            attempt.connected_at = cx.now;
            attempt.has_client_address = target.proxy_protocol_port.is_some();
            attempt.tried.push(target.name);
        } else {
            attempt.pause(cx);
        }
        self.phase = Phase::Moving(attempt);
    }

    /// Handles a frame from the member to which the session is moving.
    pub(super) fn continue_move(&mut self, frame: &[u8], cx: &mut Context<'_>) {
        let Phase::Moving(mut attempt) = std::mem::replace(&mut self.phase, Phase::Forwarding) else {
            return;
        };
        // Check the deadline again, because the proxy's process may have been paused while this frame waited.
        let mut progress = if self.is_past_deadline(cx.now) {
            Progress::GiveUp(CloseReason::TimedOut)
        } else {
            self.advance_attempt(&mut attempt.step, frame, cx)
        };

        let cause = attempt.cause;
        let has_client_address = attempt.has_client_address;
        // If the target of a planned move rejects the session, try the remaining members, which include the session's
        // previous one, and plan no further move. A local session, for example, is valid only on the member that
        // created it.
        if let (Progress::GiveUp(CloseReason::Rejected), MoveCause::Rebalance) = (&progress, cause) {
            progress = Progress::Unsuitable;
            self.reconsider_at = NEVER;
        }

        if let Some(name) = &self.member {
            attempt.record_progress(&progress, name, cx);
        }

        self.phase = Phase::Moving(attempt);
        match progress {
            Progress::Waiting => {}
            Progress::NextMember | Progress::Unsuitable => self.attach_to_next_member(cx),
            Progress::GiveUp(reason) => self.close(reason, cx),
            Progress::Done => self.finish_move(cause, has_client_address, cx),
        }
    }

    /// Sends the unanswered requests again, and resumes forwarding.
    fn finish_move(&mut self, cause: MoveCause, has_client_address: bool, cx: &mut Context<'_>) {
        if let Some(portable) = &mut self.portable {
            portable.has_client_address = has_client_address;
        }
        self.requests.renumber_writes();
        for request in self.requests.iter() {
            cx.links.send_to_member(&[&request.frame]);
        }
        cx.pool.stats.resent_requests += self.requests.iter().len() as u64;

        self.phase = Phase::Forwarding;
        self.deadline = None;
        self.count_move(cause, cx);
    }

    /// Advances the current attempt with a frame from its member.
    fn advance_attempt(&mut self, step: &mut Step, frame: &[u8], cx: &mut Context<'_>) -> Progress {
        let Some(portable) = self.portable.as_deref_mut() else {
            return Progress::GiveUp(CloseReason::NotMovable);
        };
        if let Step::Attaching = step {
            if let Some(name) = &self.member {
                let is_own_ensemble = cx.pool.check_ensemble_of(name, frame, cx.now);
                if !is_own_ensemble {
                    return Progress::NextMember;
                }
            }
            if ProxyExtensions::of_member(frame) < self.discovery.extensions() {
                return Progress::Unsuitable;
            }
            return on_attached(portable, &self.requests, step, frame, cx);
        }

        let Ok(header) = decode::<ReplyHeader>(frame) else {
            return Progress::NextMember;
        };
        match (header.xid, &mut *step) {
            (_, Step::Syncing { .. }) if header.err != 0 => Progress::GiveUp(CloseReason::Rejected),
            (SYNC_XID, Step::Syncing { .. }) => on_synced(portable, &self.requests, step, header.zxid, cx),
            (_, Step::Pausing { .. } | Step::Attaching | Step::Syncing { .. }) => Progress::Waiting,
            (xid::NOTIFICATION, Step::Replaying { delivered, .. }) => {
                on_replayed_event(portable, delivered, header.zxid, frame, cx);
                Progress::Waiting
            }
            (xid::NOTIFICATION, Step::Rewatching { .. }) => {
                on_rewatched_event(portable, header.zxid, frame, cx);
                Progress::Waiting
            }
            (xid::SET_WATCHES, _) if header.err != 0 => Progress::Unsuitable,
            (xid::SET_WATCHES, Step::Replaying { replies_left, .. } | Step::Rewatching { replies_left }) => {
                *replies_left -= 1;
                if *replies_left > 0 {
                    return Progress::Waiting;
                }
                portable.advance(header.zxid);
                Progress::Done
            }
            _ => self.on_replayed_write(header, frame, cx),
        }
    }

    /// Delivers the reply to a write that was applied before the move.
    fn on_replayed_write(&mut self, header: ReplyHeader, frame: &[u8], cx: &mut Context<'_>) -> Progress {
        let answered = match self.requests.take(header.xid) {
            Some(answered) if answered.was_oldest => answered,
            _ => return Progress::GiveUp(CloseReason::OutOfOrder),
        };
        let Some(reply) = replayed::complete(&answered.request, self.extensions(), header, frame) else {
            return Progress::GiveUp(CloseReason::NoHistory);
        };
        Probe::ProxyRecoversWrite.reach();
        cx.pool.stats.recovered_writes += 1;

        self.deliver_reply(answered, header, &reply, cx);
        Progress::Waiting
    }
}

/// Checks the response to the handshake, and sends the auth packets and the sync.
fn on_attached(
    portable: &mut Portable,
    requests: &Requests,
    step: &mut Step,
    frame: &[u8],
    cx: &mut Context<'_>,
) -> Progress {
    let Ok(response) = decode::<ConnectResponse<'_>>(frame) else {
        return Progress::NextMember;
    };
    let Some(granted) = Credentials::granted(&response) else {
        return Progress::GiveUp(CloseReason::Rejected);
    };
    let expected = &portable.credentials;
    if granted.session_id != expected.session_id || granted.timeout_ms != expected.timeout_ms {
        return Progress::GiveUp(CloseReason::Rejected);
    }

    let welcome = ProxyWelcome::find(frame);
    let replays_after = welcome.map_or(NO_HISTORY, |welcome| welcome.replays_after);
    let needs_history = needs_history(portable, requests);
    let lacks_history = needs_history && replays_after == NO_HISTORY;
    let lacks_extension = welcome.is_none() && cx.pool.settings.requires_extension;
    if lacks_history || lacks_extension {
        return Progress::Unsuitable;
    }

    for frame in &portable.auth_frames {
        cx.links.send_to_member(&[frame]);
    }
    cx.links.send_to_member(&[&frames::sync()]);
    *step = Step::Syncing {
        replays: needs_history || replays_after <= portable.events_zxid(),
    };
    Progress::Waiting
}

/// Handles the reply to the sync, and restores the watches and the results of writes if the session has any.
fn on_synced(
    portable: &mut Portable,
    requests: &Requests,
    step: &mut Step,
    member_zxid: i64,
    cx: &mut Context<'_>,
) -> Progress {
    if is_behind(member_zxid, portable.seen_zxid) {
        return Progress::NextMember;
    }
    if portable.watches.is_empty() && !needs_history(portable, requests) {
        portable.advance(member_zxid);
        return Progress::Done;
    }

    *step = if let Step::Syncing { replays: true } = step {
        request_replay(portable, requests, cx)
    } else {
        set_watches(portable, cx)
    };
    Progress::Waiting
}

/// Passes an event of a replay to the client, unless it is among those that were `delivered` before the move.
fn on_replayed_event(
    portable: &mut Portable,
    delivered: &mut LastEvents,
    zxid: i64,
    frame: &[u8],
    cx: &mut Context<'_>,
) {
    let record = &frame[REPLY_HEADER_LEN..];
    let is_repeat = delivered.take(zxid, record);
    if !is_repeat {
        Probe::ProxyReplaysEvent.reach();
        portable.on_event(zxid, record);
        replay_event(frame, cx);
    }
}

/// Passes an event of a setWatches to the client, if it fires a watch. setWatches reports a deletion twice if both the
/// data and the children were watched.
fn on_rewatched_event(portable: &mut Portable, zxid: i64, frame: &[u8], cx: &mut Context<'_>) {
    let has_fired = portable.on_unordered_event(zxid, &frame[REPLY_HEADER_LEN..]);
    if has_fired {
        Probe::ProxyRewatchFindsEvent.reach();
        replay_event(frame, cx);
    }
}

/// Sends the requests that restore the watches, and ask for the missed events and the results of writes.
fn request_replay(portable: &Portable, requests: &Requests, cx: &mut Context<'_>) -> Step {
    let batches = portable.watches.batches(portable.events_zxid());
    let batch_count = batches.len();
    let results_after = requests.writes_after_zxid().unwrap_or(portable.replied_zxid);
    for (index, watches) in batches.into_iter().enumerate() {
        // Only the last request lists the writes.
        let is_last = index + 1 == batch_count;
        let write_xids = if is_last {
            requests.write_xids().collect()
        } else {
            Vec::new()
        };

        let request = ResumeRequest {
            watches,
            results_after,
            write_xids,
            is_last,
            wants_stats: true,
        };
        let frame = frames::request(xid::SET_WATCHES, RESUME_OP, &request);
        cx.links.send_to_member(&[&frame]);
    }

    Step::Replaying {
        replies_left: batch_count,
        delivered: portable.last_events.clone(),
    }
}

/// Sends the requests that restore the one-shot watches, as a client does after a reconnect.
fn set_watches(portable: &Portable, cx: &mut Context<'_>) -> Step {
    let batches = portable.watches.batches(portable.events_zxid());
    let replies_left = batches.len();
    for batch in batches {
        let request = SetWatches {
            relative_zxid: batch.relative_zxid,
            data_watches: batch.data_watches,
            exist_watches: batch.exist_watches,
            child_watches: batch.child_watches,
        };
        let frame = frames::request(xid::SET_WATCHES, OpCode::SetWatches.to_wire(), &request);
        cx.links.send_to_member(&[&frame]);
    }
    Step::Rewatching { replies_left }
}

fn replay_event(frame: &[u8], cx: &mut Context<'_>) {
    cx.pool.stats.replayed_events += 1;
    cx.links.send_to_client(&[frame]);
}

/// Returns whether a member has an older state than the client has seen.
///
/// A `seen_zxid` whose counter is 0 is ignored. Until its first write, a ZooKeeper leader reports such a zxid, the
/// start of its epoch. No transaction has that zxid, so a member that is up to date may still report a lower one.
fn is_behind(member_zxid: i64, seen_zxid: i64) -> bool {
    member_zxid < seen_zxid && Zxid::from_wire(seen_zxid).counter() != 0
}
