//! Checks the durability rules of `src/pure/zab/DESIGN.md` that concern only one server process and its own disk.
//! [`promises`](crate::check::promises) has those that outlive a process.
//!
//! | Must be durable | Before the member |
//! |---|---|
//! | A proposal, on the leader | sends DURABLE for it |
//! | A proposal, on a follower | applies it without a COMMIT |
//! | The committed member list | adopts a snapshot |
//!
//! With `forceSync=no`, only the last rule applies.

use std::collections::BTreeMap;

use proto::quorum::kind;

use super::deployment::Deployment;
use super::quorum_tap::Packets;
use crate::files::OnDisk;
use crate::model::Zxid;
use crate::stream::StreamId;

/// What a server has stored, and what it has exchanged on the quorum port. Its methods panic if a rule is broken.
#[derive(Default)]
pub struct Durability {
    commits_unsynced: bool,
    disk: OnDisk,
    to_learners: BTreeMap<StreamId, Packets>,
    /// The last transaction that any leader has sent as committed.
    committed: Zxid,
    /// The last applied transaction at the previous check.
    applied: Zxid,
}

impl Durability {
    /// Creates the checks of a server with these settings.
    pub fn new(deployment: &Deployment) -> Durability {
        Durability {
            commits_unsynced: deployment.commits_unsynced(),
            ..Durability::default()
        }
    }

    /// Checks a change of the files. `list_at_adoption` is the version of the member list that was committed when the
    /// server last began to adopt a snapshot.
    pub fn on_disk(&mut self, disk: OnDisk, list_at_adoption: Zxid) {
        let has_adopted = disk.registered.epochs.generation > self.disk.registered.epochs.generation;
        assert!(
            !has_adopted || disk.members_version >= list_at_adoption,
            "durability: a member adopts a snapshot before it has stored the member list {list_at_adoption:#x}"
        );
        self.disk = disk;
    }

    /// Begins to follow a connection that the quorum port has accepted.
    pub fn on_learner(&mut self, stream: StreamId) {
        self.to_learners.insert(stream, Packets::new());
    }

    /// Forgets a connection.
    pub fn on_close(&mut self, stream: StreamId) {
        self.to_learners.remove(&stream);
    }

    /// Checks the bytes that the server sends on any connection.
    pub fn on_send(&mut self, stream: StreamId, bytes: &[u8]) {
        let Some(packets) = self.to_learners.get_mut(&stream) else {
            return;
        };
        let stored = self.disk.durable.last;
        packets.received.extend_from_slice(bytes);
        while let Some(packet) = packets.next() {
            let zxid = packet.zxid as Zxid;
            assert!(
                packet.kind != kind::DURABLE || zxid <= stored || self.commits_unsynced,
                "durability: a leader reports {zxid:#x} as durable, but its disk has {stored:#x}"
            );
        }
    }

    /// Records that a leader has sent the history up to `zxid` as committed.
    pub fn on_commit(&mut self, zxid: Zxid) {
        self.committed = self.committed.max(zxid);
    }

    /// Checks the last transaction that a learner has applied, once. Another program may remove its file later.
    pub fn check_applied(&mut self, zxid: Zxid) {
        if zxid == self.applied {
            return;
        }
        self.applied = zxid;

        let stored = self.disk.durable.last;
        assert!(
            zxid <= self.committed.max(stored) || self.commits_unsynced,
            "durability: a follower applies {zxid:#x} without a COMMIT, but its disk has {stored:#x}"
        );
    }
}

#[cfg(test)]
mod tests {
    use codec::quorum::{PeerPacket, encode};
    use zab::message::Packet;

    use super::*;

    const STORED: Zxid = 5;
    const LIST_VERSION: Zxid = 3;

    fn disk(generation: u64) -> OnDisk {
        let mut disk = OnDisk::default();
        disk.durable.last = STORED;
        disk.registered.epochs.generation = generation;
        disk.members_version = LIST_VERSION;
        disk
    }

    fn durability() -> Durability {
        let mut durability = Durability::default();
        durability.on_disk(disk(1), LIST_VERSION);
        durability
    }

    #[test]
    #[should_panic(expected = "reports 0x6 as durable")]
    fn an_early_report_is_found_even_after_a_snapshot() {
        let mut bytes = Vec::new();
        let last = ids::Zxid::ZERO;
        encode(&PeerPacket::Zab(Packet::Snap { last }), &mut bytes);
        bytes.extend(b"the znodes\0\0\0\x0aBenWasHere");
        for zxid in [STORED, STORED + 1].map(ids::Zxid::from_u64) {
            encode(&PeerPacket::Zab(Packet::Durable { zxid }), &mut bytes);
        }

        let mut durability = durability();
        durability.on_learner(StreamId(1));
        for byte in bytes {
            durability.on_send(StreamId(1), &[byte]);
        }
    }

    #[test]
    #[should_panic(expected = "applies 0x7 without a COMMIT")]
    fn a_follower_needs_a_commit_to_be_ahead_of_its_disk() {
        let mut durability = durability();
        durability.check_applied(STORED);
        durability.on_commit(STORED + 1);
        durability.check_applied(STORED + 1);
        durability.check_applied(STORED + 2);
    }

    #[test]
    #[should_panic(expected = "stored the member list 0x4")]
    fn a_snapshot_is_adopted_only_after_the_member_list_is_stored() {
        durability().on_disk(disk(2), LIST_VERSION + 1);
    }
}
