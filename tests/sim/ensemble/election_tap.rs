//! Extracts a member's votes from the bytes that it sends on its election connections.

use std::collections::BTreeMap;

use codec::election::{is_token, to_introduction, to_notification};
use proto::election::{Initial, decode_notification, split_initial, split_notification};
use proto::frame::{HEADER_LEN, Split};
use zab::vote::{Notification, PeerState};

use super::{ELECTION_PORT, PORT_SHIFT};
use crate::check::event::CheckEvent;
use crate::stream::StreamId;

/// Decodes what one member sends to the others in elections.
#[derive(Default)]
pub struct ElectionTap {
    streams: BTreeMap<StreamId, Frames>,
    /// The bytes received on each incoming connection whose initial message is incomplete.
    introductions: BTreeMap<StreamId, Vec<u8>>,
}

/// Splits one direction of an election connection into frames.
#[derive(Default)]
pub(super) struct Frames {
    /// The unprocessed bytes.
    bytes: Vec<u8>,
    /// Whether they begin with the initial message, which only the side that dials sends.
    has_initial_message: bool,
}

/// Returns whether members listen for elections on `port`, before or after they have moved their ports.
pub(super) fn is_election_port(port: u16) -> bool {
    [ELECTION_PORT, ELECTION_PORT + PORT_SHIFT].contains(&port)
}

impl ElectionTap {
    /// Follows a connection that the member opens, if `port` is an election port.
    pub fn on_dial(&mut self, stream: StreamId, port: u16) {
        if is_election_port(port) {
            self.streams.insert(stream, Frames::of_dialer());
        }
    }

    /// Follows a connection that has arrived, if `port` is an election port.
    pub fn on_accepted(&mut self, stream: StreamId, port: u16) {
        if is_election_port(port) {
            self.streams.insert(stream, Frames::default());
            self.introductions.insert(stream, Vec::new());
        }
    }

    /// Processes bytes that arrive on any connection. The reply to an address query looks like a vote but is none, so
    /// the connection of such a query is not followed further.
    pub fn on_received(&mut self, stream: StreamId, bytes: &[u8]) {
        let Some(received) = self.introductions.get_mut(&stream) else {
            return;
        };
        received.extend_from_slice(bytes);
        let Ok(Initial::Whole { message, .. }) = split_initial(received) else {
            return;
        };

        self.introductions.remove(&stream);
        if to_introduction(message).is_some_and(|(sid, _)| is_token(sid)) {
            self.streams.remove(&stream);
        }
    }

    /// Processes bytes that the member sends on any connection. Returns an event if they complete a vote.
    pub fn on_send(&mut self, stream: StreamId, bytes: &[u8]) -> Option<CheckEvent> {
        let mut has_voted = false;
        for body in self.streams.get_mut(&stream)?.push(bytes) {
            let wire = decode_notification(&body).expect("members send valid notifications");
            has_voted |= to_notification(&wire).as_ref().is_some_and(is_vote);
        }
        has_voted.then_some(CheckEvent::SendsVote)
    }

    /// Forgets a connection.
    pub fn on_close(&mut self, stream: StreamId) {
        self.streams.remove(&stream);
        self.introductions.remove(&stream);
    }
}

impl Frames {
    /// Creates the state for the bytes of the side that has dialled.
    pub(super) fn of_dialer() -> Frames {
        Frames {
            bytes: Vec::new(),
            has_initial_message: true,
        }
    }

    /// Adds bytes, and returns the bodies of the frames that they complete.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Vec<Vec<u8>> {
        self.bytes.extend_from_slice(bytes);
        if self.skip_initial_message().is_none() {
            return Vec::new();
        }
        std::iter::from_fn(|| self.next_frame()).collect()
    }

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
