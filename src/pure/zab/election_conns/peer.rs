//! The connection manager's state for one remote server: its addresses, connection and pending notification.
//!
//! Invariant: a notification is in `queued` until it is written, and then in `last_sent` until the next one is written.
//! A new connection starts by sending one of the two.

use alloc::vec::Vec;

use ids::{Millis, Sid};

use super::{DialAddress, ElectionConnAction, ElectionConnId};
use crate::vote::Notification;

/// Why a server is dialled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DialCause {
    /// This server needs a connection to it.
    NoConnection,
    /// It has requested a dial-back.
    DialBackRequest,
}

/// A connection that carries notifications.
#[derive(Debug)]
pub(super) struct ElectionConn {
    pub(super) conn: ElectionConnId,
    /// When it was established.
    pub(super) since: Millis,
    /// A notification has been received.
    pub(super) is_heard: bool,
    /// A write is in progress.
    pub(super) is_writing: bool,
    /// A notification was sent, and none has been received since.
    pub(super) is_unanswered: bool,
    /// When a tick first found the connection unanswered.
    pub(super) silent_since: Option<Millis>,
}

/// Another server, which may be in no configuration.
#[derive(Debug, Default)]
pub(super) struct RemoteServer {
    /// The configured addresses, committed ones first. Empty for unknown peers.
    pub(super) configured: Vec<DialAddress>,
    /// The addresses that the server advertised.
    pub(super) advertised: Vec<DialAddress>,
    /// The index of the next address to dial, in round-robin order.
    pub(super) next_address: usize,
    pub(super) link: Option<ElectionConn>,
    pub(super) is_dialling: bool,
    /// The server requested a dial-back during our dial, which may be going to an outdated address.
    pub(super) has_requested_dial_back: bool,
    /// The earliest time for the next dial.
    pub(super) not_before: Millis,
    /// Whether a dial is scheduled for `not_before`.
    pub(super) is_retry_scheduled: bool,
    /// The number of consecutive dials that failed.
    pub(super) failures: u32,
    /// The number of consecutive connections that were closed early, before any notification arrived.
    pub(super) hangups: u32,
    /// The number of consecutive connections closed for silence.
    pub(super) silences: u32,
    /// The newest notification that has not been written yet.
    pub(super) queued: Option<Notification>,
    /// The last notification written.
    pub(super) last_sent: Option<Notification>,
    /// The reachability last reported to the election.
    pub(super) is_unreachable: bool,
}

impl RemoteServer {
    /// Returns whether the server is in neither configuration.
    pub(super) fn is_unknown(&self) -> bool {
        self.configured.is_empty()
    }

    /// Returns the id of the server's connection, if it has one.
    pub(super) fn conn(&self) -> Option<ElectionConnId> {
        self.link.as_ref().map(|link| link.conn)
    }

    /// Closes the server's connection, if it has one.
    pub(super) fn disconnect(&mut self, out: &mut Vec<ElectionConnAction>) {
        if let Some(link) = self.link.take() {
            out.push(ElectionConnAction::Close { conn: link.conn });
        }
    }

    /// Makes the next dial wait at least until `not_before`.
    pub(super) fn postpone_dial(&mut self, not_before: Millis) {
        self.not_before = self.not_before.max(not_before);
    }

    /// Returns the next address to dial. A dial-back starts with the advertised addresses, and other dials with the
    /// configured ones.
    pub(super) fn next_dial_address(&mut self, cause: DialCause) -> Option<DialAddress> {
        if cause == DialCause::DialBackRequest {
            // The advertised addresses follow the configured ones.
            self.next_address = self.configured.len();
        }
        let count = self.configured.len() + self.advertised.len();
        // `checked_rem` returns `None` if the server has no known address.
        let index = self.next_address.checked_rem(count)?;
        self.next_address = index + 1;
        self.configured.iter().chain(&self.advertised).nth(index).cloned()
    }

    /// Makes `conn` the peer's connection, closing any older one. It sends the queued notification, or else resends the
    /// last one in case it was lost.
    pub(super) fn attach(&mut self, conn: ElectionConnId, now: Millis, out: &mut Vec<ElectionConnAction>) {
        self.disconnect(out);
        self.link = Some(ElectionConn {
            conn,
            since: now,
            is_heard: false,
            is_writing: false,
            is_unanswered: false,
            silent_since: None,
        });
        self.is_retry_scheduled = false;
        self.not_before = now;

        if self.queued.is_none() {
            self.queued = self.last_sent.take();
        }
        self.write_next(out);
    }

    /// Writes the queued notification, if the connection is idle.
    pub(super) fn write_next(&mut self, out: &mut Vec<ElectionConnAction>) {
        let Some(link) = self.link.as_mut().filter(|link| !link.is_writing) else {
            return;
        };
        if let Some(notification) = self.queued.take() {
            link.is_writing = true;
            link.is_unanswered = true;
            out.push(ElectionConnAction::Write {
                conn: link.conn,
                notification: notification.clone(),
            });
            self.last_sent = Some(notification);
        }
    }

    /// Reports to the election that the server is reachable, unless that was the last report.
    pub(super) fn report_reachable(&mut self, sid: Sid, out: &mut Vec<ElectionConnAction>) {
        if self.is_unreachable {
            self.is_unreachable = false;
            out.push(ElectionConnAction::Reachability {
                sid,
                is_reachable: true,
            });
        }
    }

    /// Reports to the election that the server is unreachable, unless that was the last report.
    pub(super) fn report_unreachable(&mut self, sid: Sid, out: &mut Vec<ElectionConnAction>) {
        if !self.is_unreachable {
            self.is_unreachable = true;
            out.push(ElectionConnAction::Reachability {
                sid,
                is_reachable: false,
            });
        }
    }
}
