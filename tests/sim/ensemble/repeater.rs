//! An injected bug: a learner that has lost its link repeats its last write on the next one, before it knows whether
//! the leader has ordered it. The network does that, and the server itself is unchanged.

use proto::quorum::{RawPacket, encode};

use super::quorum_tap::QuorumTap;

/// The write that a lost link has left without a result.
#[derive(Default)]
pub struct Repeater {
    write: Option<RawPacket>,
}

impl Repeater {
    /// Takes the unanswered write of a link that has closed.
    pub fn on_closed(&mut self, tap: QuorumTap) {
        self.write = tap.unanswered_write.or(self.write.take());
    }

    /// Inserts that write before `bytes`, if their link accepts requests.
    pub fn on_send(&mut self, tap: &QuorumTap, bytes: &mut Vec<u8>) {
        if let Some(write) = self.write.take_if(|_| tap.accepts_request()) {
            let mut repeated = Vec::new();
            encode(&write, &mut repeated);
            bytes.splice(..0, repeated);
        }
    }
}
