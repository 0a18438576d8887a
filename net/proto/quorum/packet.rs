//! Quorum packets: their type numbers, fields and encoding.
//!
//! Invariant: null data is distinct from empty data, and null identities are distinct from an empty list.

use bytes::Bytes;

use crate::jute::Writer;

/// Packet type numbers. A learner is a follower or an observer.
pub mod kind {
    /// Learner to leader: a client's write, or sync.
    pub const REQUEST: i32 = 1;
    /// Leader to follower: log this transaction.
    pub const PROPOSAL: i32 = 2;
    /// Learner to leader: the transaction is logged.
    pub const ACK: i32 = 3;
    /// Leader to follower: apply the transaction.
    pub const COMMIT: i32 = 4;
    /// Leader to learner: heartbeat. The response lists the sessions that were active.
    pub const PING: i32 = 5;
    /// Learner to leader: check whether a session is still valid. Also used for the response.
    pub const REVALIDATE: i32 = 6;
    /// Leader to learner: a forwarded sync has completed.
    pub const SYNC: i32 = 7;
    /// Leader to observer: log and apply.
    pub const INFORM: i32 = 8;
    /// Leader to follower: apply a new configuration.
    pub const COMMIT_AND_ACTIVATE: i32 = 9;
    /// Leader to learner: the leader's history has been sent completely.
    pub const NEW_LEADER: i32 = 10;
    /// Follower to leader: the first packet, which identifies the follower.
    pub const FOLLOWER_INFO: i32 = 11;
    /// Leader to learner: start serving clients.
    pub const UP_TO_DATE: i32 = 12;
    /// Leader to learner: keep the current log; the missing transactions follow.
    pub const DIFF: i32 = 13;
    /// Leader to learner: truncate the log.
    pub const TRUNC: i32 = 14;
    /// Leader to learner: a full snapshot follows.
    pub const SNAP: i32 = 15;
    /// Observer to leader: the first packet, which identifies the observer.
    pub const OBSERVER_INFO: i32 = 16;
    /// Leader to learner: the new epoch.
    pub const LEADER_INFO: i32 = 17;
    /// Learner to leader: the epoch is promised.
    pub const ACK_EPOCH: i32 = 18;
    /// Leader to observer: log and apply a new configuration.
    pub const INFORM_AND_ACTIVATE: i32 = 19;

    /// Ringkeeper extension, leader to learner: stop forwarding requests. The learner sends it back after its last
    /// request.
    pub const PAUSE: i32 = 0x100;
    /// Ringkeeper extension, leader to learner: another member takes over as leader.
    pub const HAND_OVER: i32 = 0x101;
    /// Ringkeeper extension, leader to learner: a session has moved to another member.
    pub const DISMISS: i32 = 0x102;
    /// Ringkeeper extension, leader to learner: the ensemble id.
    pub const ENSEMBLE: i32 = 0x103;
    /// Ringkeeper extension, in both directions: an operator's control request, or its reply.
    pub const CONTROL: i32 = 0x104;
    /// Ringkeeper extension, leader to learner: report how the tree's digest compares. Also used for the report.
    pub const DIGEST: i32 = 0x105;
    /// Ringkeeper extension, leader to learner: the learner's tree differs from a quorum's, and must be replaced.
    pub const DIVERGED: i32 = 0x106;
    /// Ringkeeper extension, learner to leader: the learner's leader priority.
    pub const PRIORITY: i32 = 0x107;
    /// Ringkeeper extension, leader to follower: try to connect to a member's quorum port. Also used for the result.
    pub const PROBE: i32 = 0x108;
    /// Ringkeeper extension, leader to follower: the proposals up to the zxid are on the leader's disk.
    pub const DURABLE: i32 = 0x109;
    /// Ringkeeper extension, leader to follower: the oldest sync is complete once the zxid is committed.
    pub const SYNC_AFTER: i32 = 0x10a;
    /// Ringkeeper extension, learner to leader: more of the leader's data has arrived, but cannot be acknowledged yet.
    pub const PROGRESS: i32 = 0x10b;
    /// Ringkeeper extension, leader to learner: which kind of password new sessions get.
    pub const PASSWORDS: i32 = 0x10c;

    /// Returns the name of a packet type, as ZooKeeper spells it where it defines one.
    pub const fn name(kind: i32) -> Option<&'static str> {
        Some(match kind {
            REQUEST => "REQUEST",
            PROPOSAL => "PROPOSAL",
            ACK => "ACK",
            COMMIT => "COMMIT",
            PING => "PING",
            REVALIDATE => "REVALIDATE",
            SYNC => "SYNC",
            INFORM => "INFORM",
            COMMIT_AND_ACTIVATE => "COMMITANDACTIVATE",
            NEW_LEADER => "NEWLEADER",
            FOLLOWER_INFO => "FOLLOWERINFO",
            UP_TO_DATE => "UPTODATE",
            DIFF => "DIFF",
            TRUNC => "TRUNC",
            SNAP => "SNAP",
            OBSERVER_INFO => "OBSERVERINFO",
            LEADER_INFO => "LEADERINFO",
            ACK_EPOCH => "ACKEPOCH",
            INFORM_AND_ACTIVATE => "INFORMANDACTIVATE",
            PAUSE => "PAUSE",
            HAND_OVER => "HANDOVER",
            DISMISS => "DISMISS",
            ENSEMBLE => "ENSEMBLE",
            CONTROL => "CONTROL",
            DIGEST => "DIGEST",
            DIVERGED => "DIVERGED",
            PRIORITY => "PRIORITY",
            PROBE => "PROBE",
            DURABLE => "DURABLE",
            SYNC_AFTER => "SYNCAFTER",
            PROGRESS => "PROGRESS",
            PASSWORDS => "PASSWORDS",
            _ => return None,
        })
    }
}

/// A packet that is split into its fields, with the data not yet decoded.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RawPacket {
    /// The packet type, normally one of [`kind`]. It is not validated.
    pub kind: i32,
    /// A transaction's zxid or the first zxid of an epoch. Unused by some types.
    pub zxid: i64,
    /// The payload.
    pub data: Option<Bytes>,
    /// The identities (scheme and id) of the client that sent a request. Other packet types have none.
    pub identities: Option<Vec<(Box<str>, Box<str>)>>,
}

/// Appends a complete packet.
///
/// # Panics
/// If the data is 2 GiB or longer. The sender's own limits are far below that.
pub fn encode(packet: &RawPacket, out: &mut Vec<u8>) {
    encode_head(packet.kind, packet.zxid, packet.data.as_ref().map(Bytes::len), out);
    out.extend_from_slice(packet.data.as_deref().unwrap_or_default());
    let identities = packet.identities.as_deref();
    let pairs = identities.map(|list| list.iter().map(|(scheme, id)| (&**scheme, &**id)));
    encode_tail(pairs, out);
}

/// Appends the fields that precede the data. `data_len` is `None` for null data. The caller then sends `data_len`
/// bytes, followed by the tail.
///
/// # Panics
/// Same as [`encode`].
pub fn encode_head(kind: i32, zxid: i64, data_len: Option<usize>, out: &mut Vec<u8>) {
    let mut writer = Writer::new(out);
    writer.i32(kind);
    writer.i64(zxid);
    writer.count(data_len);
}

/// Appends the fields that follow the data.
pub fn encode_tail<'i>(identities: Option<impl ExactSizeIterator<Item = (&'i str, &'i str)>>, out: &mut Vec<u8>) {
    let mut writer = Writer::new(out);
    let Some(identities) = identities else {
        writer.count(None);
        return;
    };

    writer.count(Some(identities.len()));
    for (scheme, id) in identities {
        writer.string(Some(scheme));
        writer.string(Some(id));
    }
}
