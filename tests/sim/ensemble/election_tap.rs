//! Extracts a member's votes from the bytes that it sends on its election connections.

use std::collections::BTreeMap;

use codec::election::to_notification;
use proto::election::{Initial, decode_notification, split_initial, split_notification};
use proto::frame::{HEADER_LEN, Split};
use zab::vote::{Notification, PeerState};

use super::{ELECTION_PORT, PORT_SHIFT};
use crate::check::event::CheckEvent;
use crate::stream::StreamId;

/// Decodes what one member sends to the others in elections.
#[derive(Default)]
pub struct ElectionTap {
    streams: BTreeMap<StreamId, Sent>,
}

/// The unprocessed bytes of one connection.
struct Sent {
    bytes: Vec<u8>,
    /// Whether they begin with the initial message, which only the side that dials sends.
    has_initial_message: bool,
}

impl ElectionTap {
    /// Follows a connection that the member opens, if `port` is an election port.
    pub fn on_dial(&mut self, stream: StreamId, port: u16) {
        self.on_accepted(stream, port);
        if let Some(sent) = self.streams.get_mut(&stream) {
            sent.has_initial_message = true;
        }
    }

    /// Follows a connection that has arrived, if `port` is an election port.
    pub fn on_accepted(&mut self, stream: StreamId, port: u16) {
        if [ELECTION_PORT, ELECTION_PORT + PORT_SHIFT].contains(&port) {
            let sent = Sent {
                bytes: Vec::new(),
                has_initial_message: false,
            };
            self.streams.insert(stream, sent);
        }
    }

    /// Processes bytes that the member sends on any connection. Returns an event if they complete a vote.
    pub fn on_send(&mut self, stream: StreamId, bytes: &[u8]) -> Option<CheckEvent> {
        let sent = self.streams.get_mut(&stream)?;
        sent.bytes.extend_from_slice(bytes);
        sent.skip_initial_message()?;

        let mut has_voted = false;
        while let Some(body) = sent.next_frame() {
            let wire = decode_notification(&body).expect("members send valid notifications");
            has_voted |= to_notification(&wire).as_ref().is_some_and(is_vote);
        }
        has_voted.then_some(CheckEvent::SendsVote)
    }

    /// Forgets a connection.
    pub fn on_close(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
    }
}

impl Sent {
    /// Drops the initial message, if there is one. Returns `None` if it is incomplete.
    fn skip_initial_message(&mut self) -> Option<()> {
        if self.has_initial_message {
            let initial = split_initial(&self.bytes).expect("members send a valid initial message");
            let Initial::Whole { len, .. } = initial else {
                return None;
            };
            self.bytes.drain(..len);
            self.has_initial_message = false;
        }
        Some(())
    }

    /// Removes the next frame and returns its body, if it is complete.
    fn next_frame(&mut self) -> Option<Vec<u8>> {
        let split = split_notification(&self.bytes).expect("members send valid frames");
        let Split::Frame { body_len } = split else {
            return None;
        };
        let frame = self.bytes.drain(..HEADER_LEN + body_len);
        Some(frame.skip(HEADER_LEN).collect())
    }
}

/// Returns whether the sender looks for a leader, and supports a candidate.
fn is_vote(notification: &Notification) -> bool {
    let vote = notification.vote;
    let abstains = vote.zxid < 0;
    notification.state == PeerState::Looking && vote.leader().is_some() && !abstains
}
