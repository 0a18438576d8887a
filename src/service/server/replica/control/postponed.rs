//! The requests for a change that have reached the leader before it has applied all that may be committed.
//!
//! The operator may have seen a session, its ephemeral znodes or a new ACL at a follower that has committed them early.
//!
//! A request needs no deadline here. The leader commits those transactions or ends its term, and a client whose request
//! times out is told that the request may still execute.

use std::collections::VecDeque;

use ids::Zxid;
use proto::record::ControlEnvelope;

/// The most postponed requests. Further ones are handled at once, with a tree that may lack the newest commits.
const POSTPONED_MAX: usize = 64;

/// The requests that wait for the tree, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Postponed {
    requests: VecDeque<PostponedRequest>,
}

#[derive(Debug)]
struct PostponedRequest {
    /// The transaction that the tree must have.
    awaited: Zxid,
    envelope: ControlEnvelope,
}

impl Postponed {
    /// Returns whether another request may be postponed.
    pub(crate) fn has_room(&self) -> bool {
        self.requests.len() < POSTPONED_MAX
    }

    /// Postpones a request until the tree has the transaction `awaited`.
    pub(crate) fn push(&mut self, envelope: ControlEnvelope, awaited: Zxid) {
        self.requests.push_back(PostponedRequest { awaited, envelope });
    }

    /// Removes the oldest request, if a tree with the transactions up to `applied` can handle it.
    pub(crate) fn pop_due(&mut self, applied: Zxid) -> Option<ControlEnvelope> {
        let request = self.requests.pop_front_if(|request| request.awaited <= applied)?;
        Some(request.envelope)
    }
}

#[cfg(test)]
mod tests {
    use ids::Epoch;
    use proto::record::{ControlMessage, ControlReply};

    use super::*;

    fn envelope(number: i64) -> ControlEnvelope {
        let reply = ControlReply::Refused { reason: String::new() };
        ControlEnvelope {
            from: 1,
            to: 2,
            number,
            list_len_max: 0,
            message: ControlMessage::Reply { reply },
        }
    }

    #[test]
    fn a_full_queue_has_room_again_once_its_oldest_request_is_due() {
        let mut postponed = Postponed::default();
        for counter in 1..=POSTPONED_MAX as u32 {
            assert!(postponed.has_room());
            postponed.push(envelope(counter.into()), Zxid::new(Epoch::new(1), counter));
        }
        assert!(!postponed.has_room());
        assert_eq!(postponed.pop_due(Zxid::ZERO), None);

        let applied = Zxid::new(Epoch::new(1), 1);
        assert_eq!(postponed.pop_due(applied), Some(envelope(1)));
        assert_eq!(postponed.pop_due(applied), None);
        assert!(postponed.has_room());
    }
}
