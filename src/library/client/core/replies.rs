//! Handles a server's messages: matches replies to requests, and tracks the watches that they set and fire.

use ids::Millis;
use proto::jute::decode;
use proto::record::{ConnectResponse, ReplyHeader, WatcherEvent, xid};
use tree::code::Code;

use super::frames::WatchEffect;
use super::lease::Reach;
use super::pending::{PendingRequest, SentRequest};
use super::{Action, Core, Event, Failure, HEADER_LEN, MARGIN_MS, Phase, Reply, State};
use crate::watches::WatchKind;

impl Core {
    /// Handles one message, without its length prefix. Returns false if the connection must no longer be used.
    pub fn on_message(&mut self, message: &[u8], now: Millis, out: &mut Vec<Action>) -> bool {
        self.last_received = now;
        let is_accepted = self.handle_message(message, now, out).is_some();
        if !is_accepted {
            self.disconnect(now, out);
            return false;
        }
        self.phase != Phase::Ended
    }

    /// Returns `None` if the message is invalid or the server rejects the session.
    fn handle_message(&mut self, message: &[u8], now: Millis, out: &mut Vec<Action>) -> Option<()> {
        if let Phase::Handshaking { server, .. } = &self.phase {
            let server = server.clone();
            let response: ConnectResponse<'_> = decode(message).ok()?;
            return self.on_connect_response(server, &response, now, out);
        }
        if let Phase::Authenticating { .. } = &self.phase {
            return self.on_sasl_response(message, now, out);
        }

        let (header, record) = message.split_at_checked(HEADER_LEN)?;
        let header: ReplyHeader = decode(header).ok()?;
        match header.xid {
            xid::NOTIFICATION => {
                let event: WatcherEvent<'_> = decode(record).ok()?;
                self.on_notification(event, header.zxid, out);
            }
            xid::PING => {
                if let Some(pinged) = self.pinged.take() {
                    self.note_answer(Reach::Member, pinged, now);
                }
            }
            xid::AUTH if header.err != 0 => self.fail_authentication(out),
            xid::AUTH | xid::SET_WATCHES => {}
            xid => {
                // Replies arrive in order, so any xid but the oldest is a protocol error.
                let SentRequest { sent_at, request, .. } = self.sent.pop_front_if(|oldest| oldest.xid == xid)?;
                self.last_zxid_seen = self.last_zxid_seen.max(header.zxid);
                self.note_answer(request.reach.answered(header.err, record), sent_at, now);
                self.size_limit.on_answer(request.len);
                self.on_answer(request, header, record, out);
            }
        }

        self.send_waiting(now, out);
        Some(())
    }

    /// Reports a watch event, unless its type is unknown.
    fn on_notification(&mut self, event: WatcherEvent<'_>, zxid: i64, out: &mut Vec<Action>) {
        if let Some(change) = self.watches.on_event(&event) {
            let path = event.path.into();
            out.push(Action::Event(Event { change, path, zxid }));
        }
    }

    /// Completes `request` with its reply, and ends the session if the request closed it.
    fn on_answer(&mut self, request: PendingRequest, header: ReplyHeader, record: &[u8], out: &mut Vec<Action>) {
        if let Some((effect, path)) = request.watch.as_deref() {
            self.update_watches(*effect, path, header.err);
        }

        let record = if request.is_record_wanted { record } else { &[] };
        let outcome = match header.err {
            0 => Ok(Reply {
                zxid: header.zxid,
                record: record.to_vec(),
            }),
            code => Err(Failure::Code(code)),
        };
        let closes_session = request.closes_session;
        request.complete(outcome, out);

        if closes_session {
            out.push(Action::Close);
            self.end(State::Closed, out);
        }
    }

    /// Applies a request's effect on the watches of `path`, given the error code of its reply.
    fn update_watches(&mut self, effect: WatchEffect, path: &str, code: i32) {
        match effect {
            // `exists` sets a watch on a missing znode too. On one that exists, it sets a data watch.
            WatchEffect::Sets(WatchKind::Exist) if code == Code::NoNode => {
                self.watches.add(WatchKind::Exist, path);
            }
            _ if code != 0 => {}
            WatchEffect::Sets(WatchKind::Exist) => self.watches.add(WatchKind::Data, path),
            WatchEffect::Sets(kind) => self.watches.add(kind, path),
            WatchEffect::Ends(kinds) => {
                for kind in kinds {
                    self.watches.remove(*kind, path);
                }
            }
        }
    }

    /// Records that the server has answered a request that was sent at `sent_at`.
    pub(super) fn note_answer(&mut self, reach: Reach, sent_at: Millis, now: Millis) {
        self.lease.on_answer(reach, sent_at, now);
        if let Some(session) = &mut self.established {
            // The margin takes at most a quarter of a short timeout.
            let margin_ms = MARGIN_MS.min(session.timeout_ms / 4);
            let renewed_until = sent_at.plus(session.timeout_ms - margin_ms);
            session.lives_until = session.lives_until.max(renewed_until);
        }
    }
}
