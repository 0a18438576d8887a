//! Finds a learner that has other transactions than its leader with the same zxids (`tree::epoch_start`).
//!
//! The learner's ACKEPOCH has the first transactions of its last epochs. If one differs from the leader's, the learner
//! gets a snapshot, and keeps its own state as lost. If either member runs ZooKeeper, or version 0.5.0 or earlier,
//! only the digests show the difference.

use codec::quorum::PeerPacket;
use ids::{Epoch, Zxid};
use tree::epoch_start::{EpochStart, have_forked};
use zab::message::{LinkId, Packet};

use crate::replica::database::Database;
use crate::replica::member::Member;

/// How many epochs a learner reports. The last one decides, unless the leader truncates it. This many fit into a packet
/// whatever `jute.maxbuffer` is.
const REPORTED_STARTS_MAX: usize = 16;

/// Returns this learner's ACKEPOCH.
pub(super) fn ack_epoch(member: &Member, db: &Database, last: Zxid, current_epoch: Option<Epoch>) -> PeerPacket {
    if !member.is_leader_ringkeeper {
        return PeerPacket::Zab(Packet::AckEpoch { last, current_epoch });
    }
    let mut starts = epoch_starts(db);
    starts.drain(..starts.len().saturating_sub(REPORTED_STARTS_MAX));
    PeerPacket::AckEpoch {
        last,
        current_epoch,
        starts,
    }
}

/// Makes this leader send a snapshot to the learner on `link`, if its `starts` belong to another history.
pub(super) fn check_learner(member: &mut Member, db: &Database, link: LinkId, starts: &[EpochStart]) {
    if let Some(learner) = member.learner(link).map(|handler| handler.sid)
        && have_forked(&epoch_starts(db), starts)
    {
        tracing::warn!(
            learner = learner.to_u64(),
            "a learner has other transactions with the same zxids, as after an older copy has replaced a member's \
             files. It gets a snapshot, and keeps its own state"
        );
        member.input(|peer, _, _| peer.on_forked(link));
    }
}

/// Returns the first transactions of this member's last epochs, oldest first, including those that are only logged.
pub(super) fn epoch_starts(db: &Database) -> Vec<EpochStart> {
    let mut starts: Vec<EpochStart> = db.tree().borrow().epoch_starts().collect();
    let outstanding = db.outstanding();
    let first_after = |epoch: Epoch| {
        let index = outstanding.partition_point(|waiting| waiting.txn.zxid.epoch() <= epoch);
        outstanding.get(index)
    };

    let mut epoch = db.announced().epoch();
    while let Some(first) = first_after(epoch) {
        starts.push(EpochStart::of(&first.txn));
        epoch = first.txn.zxid.epoch();
    }
    starts
}
