//! The Zab packets that members exchange on the quorum port.
//!
//! The server's codec encodes them. Forwarded requests and session revalidation use the same connections, but do not
//! pass through this crate.

use alloc::boxed::Box;

use bytes::Bytes;
use ids::{Epoch, Sid, Zxid};

use crate::origin::DataOrigin;

/// Identifies a quorum-port connection, either accepted by this member or opened to its leader. Ids are never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct LinkId(pub u64);

/// The first packet that a learner sends.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Hello {
    /// The learner's id.
    pub sid: Sid,
    /// Whether it is an observer (OBSERVERINFO instead of FOLLOWERINFO).
    pub is_observer: bool,
    /// The last epoch that it has promised to a leader.
    pub accepted_epoch: Epoch,
    /// Version of the configuration that it knows to be committed.
    pub config_version: u64,
    /// Whether it runs Ringkeeper and supports the protocol extensions. Java ignores this marker.
    pub is_ringkeeper: bool,
    /// Whether it understands DURABLE and SYNCAFTER, with which a follower commits before its leader does.
    pub commits_early: bool,
    /// The origin of its data. `None` if it does not store an ensemble id.
    pub origin: Option<DataOrigin>,
}

/// A packet of the quorum port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Packet {
    /// FOLLOWERINFO or OBSERVERINFO.
    Hello(Hello),
    /// LEADERINFO: announces the leader's new epoch.
    LeaderInfo {
        /// The new epoch.
        epoch: Epoch,
        /// Whether the leader runs Ringkeeper. Only sent to Ringkeeper learners.
        is_ringkeeper: bool,
    },
    /// ENSEMBLE: the leader sends the ensemble id to a learner that stores ids. It is sent before LEADERINFO, before
    /// NEWLEADER, and when the id is decided.
    Ensemble {
        /// The ensemble's identity. Never `Founder`.
        origin: DataOrigin,
    },
    /// ACKEPOCH: the learner promises to ignore leaders of older epochs.
    AckEpoch {
        /// The learner's last logged zxid. An empty learner that abstains sends -1, and its promise is not counted.
        last: Zxid,
        /// The last epoch whose history the learner adopted. `None` means that the promise must not be counted: the
        /// learner had already promised this epoch, abstains, or requests a snapshot with zxid 0.
        current_epoch: Option<Epoch>,
    },
    /// DIFF: the learner keeps its log, and the missing transactions follow.
    Diff {
        /// The leader's last transaction. Informational.
        last: Zxid,
    },
    /// TRUNC: the learner must discard the transactions after `last`.
    Trunc {
        /// The last transaction to keep.
        last: Zxid,
    },
    /// SNAP: a snapshot follows as raw bytes, outside any packet.
    Snap {
        /// The snapshot contains everything up to this zxid.
        last: Zxid,
    },
    /// NEWLEADER: the history sent so far is the new epoch's initial history.
    NewLeader {
        /// The epoch.
        epoch: Epoch,
        /// The leader's last seen configuration, as text.
        config: Option<Box<str>>,
    },
    /// UPTODATE: a quorum has adopted the history, and the learner may serve clients.
    UpToDate,
    /// PROPOSAL: the learner must log this transaction.
    Proposal {
        /// The transaction's zxid.
        zxid: Zxid,
        /// The transaction, in log format.
        entry: Bytes,
    },
    /// ACK: the proposal is on the sender's disk. A zxid with counter 0 acknowledges NEWLEADER.
    Ack {
        /// The acknowledged zxid.
        zxid: Zxid,
    },
    /// COMMIT: a quorum has the proposal on disk.
    Commit {
        /// The committed zxid.
        zxid: Zxid,
    },
    /// DURABLE: the proposals are on the leader's disk, and the leader and this follower are a quorum. The follower
    /// commits each of them as soon as it is on its own disk too. Only sent to a follower that commits early.
    Durable {
        /// The last of those proposals.
        zxid: Zxid,
    },
    /// COMMITANDACTIVATE: commits a new configuration.
    CommitAndActivate {
        /// The committed zxid.
        zxid: Zxid,
        /// The leader under the new configuration.
        designated: Sid,
    },
    /// INFORM: proposal and commit in one, for observers.
    Inform {
        /// The transaction's zxid.
        zxid: Zxid,
        /// The transaction.
        entry: Bytes,
    },
    /// INFORMANDACTIVATE: an INFORM for a new configuration.
    InformAndActivate {
        /// The transaction's zxid.
        zxid: Zxid,
        /// The leader under the new configuration.
        designated: Sid,
        /// The transaction.
        entry: Bytes,
    },
    /// SYNC: everything proposed before the learner's sync request is committed. A Ringkeeper leader has also been
    /// confirmed by a quorum since that request.
    Sync,
    /// SYNCAFTER: like SYNC, except that the proposals before the sync request may not be committed yet. The follower
    /// waits for them itself. Only sent to a follower that commits early.
    SyncAfter {
        /// The last proposal before the sync request.
        zxid: Zxid,
    },
    /// PAUSE: a handover is starting, and the learner must stop forwarding requests. Only sent between Ringkeeper
    /// members.
    Pause,
    /// The reply to PAUSE: no more requests follow.
    Paused,
    /// HANDOVER: the term is over, and all of its packets were sent.
    HandOver {
        /// The next leader, provided that a quorum promises it an epoch.
        successor: Sid,
    },
    /// PING: the leader's heartbeat, or its request to be confirmed as the leader.
    Ping {
        /// The last proposal, or the id of a confirmation round with [`ROUND_MARK`](crate::leader::ROUND_MARK) set.
        last: Zxid,
    },
    /// The reply to PING. The caller handles the session data that it carries.
    Pong {
        /// Echoes the ping's `last`. An unsolicited reply has the learner's last zxid instead.
        last: Zxid,
    },
}

impl Packet {
    /// Returns the transaction to log, if the packet carries one.
    pub fn entry(&self) -> Option<&Bytes> {
        match self {
            Packet::Proposal { entry, .. } | Packet::Inform { entry, .. } | Packet::InformAndActivate { entry, .. } => {
                Some(entry)
            }
            _ => None,
        }
    }

    /// Returns the packet's name in the protocol.
    pub const fn name(&self) -> &'static str {
        match self {
            Packet::Hello(Hello { is_observer: false, .. }) => "FOLLOWERINFO",
            Packet::Hello(_) => "OBSERVERINFO",
            Packet::LeaderInfo { .. } => "LEADERINFO",
            Packet::Ensemble { .. } => "ENSEMBLE",
            Packet::AckEpoch { .. } => "ACKEPOCH",
            Packet::Diff { .. } => "DIFF",
            Packet::Trunc { .. } => "TRUNC",
            Packet::Snap { .. } => "SNAP",
            Packet::NewLeader { .. } => "NEWLEADER",
            Packet::UpToDate => "UPTODATE",
            Packet::Proposal { .. } => "PROPOSAL",
            Packet::Ack { .. } => "ACK",
            Packet::Commit { .. } => "COMMIT",
            Packet::Durable { .. } => "DURABLE",
            Packet::CommitAndActivate { .. } => "COMMITANDACTIVATE",
            Packet::Inform { .. } => "INFORM",
            Packet::InformAndActivate { .. } => "INFORMANDACTIVATE",
            Packet::Sync => "SYNC",
            Packet::SyncAfter { .. } => "SYNCAFTER",
            Packet::Pause | Packet::Paused => "PAUSE",
            Packet::HandOver { .. } => "HANDOVER",
            Packet::Ping { .. } | Packet::Pong { .. } => "PING",
        }
    }
}
