//! A znode's metadata, in its stored form and in the form that clients see.
//!
//! `StatPersisted` is used in the tree, in snapshots and in the digest. `Stat` is used in replies.
//!
//! `StatPersisted::cversion` counts only child creations. Clients see creations plus deletions, which is `2 *
//! cversion - child_count` in wrapping arithmetic (ZooKeeper's `DataNode.copyStat`). The `owner` module describes the
//! special values of `ephemeral_owner`.

/// A znode's metadata as a client gets it. Fields in wire order, 68 bytes on the wire.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Stat {
    /// Zxid of the creation.
    pub czxid: i64,
    /// Zxid of the last change of the data.
    pub mzxid: i64,
    /// Time of the creation, ms since 1970.
    pub ctime: i64,
    /// Time of the last change of the data, ms since 1970.
    pub mtime: i64,
    /// Number of data changes; wraps.
    pub version: i32,
    /// Children created plus children deleted; wraps.
    pub cversion: i32,
    /// Number of ACL changes; wraps.
    pub aversion: i32,
    /// The session that owns an ephemeral, else 0 (also for containers and TTL nodes).
    pub ephemeral_owner: i64,
    /// Bytes of data; 0 for null.
    pub data_length: i32,
    /// Number of children.
    pub num_children: i32,
    /// Zxid of the last creation or deletion of a child.
    pub pzxid: i64,
}

/// A znode's stored metadata. Fields are in the order of the snapshot record (60 bytes).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StatPersisted {
    /// Zxid of the creation.
    pub czxid: i64,
    /// Zxid of the last change of the data.
    pub mzxid: i64,
    /// Time of the creation, ms since 1970.
    pub ctime: i64,
    /// Time of the last change of the data, ms since 1970.
    pub mtime: i64,
    /// Number of data changes; wraps.
    pub version: i32,
    /// Number of children ever created, used as the sequential counter. Deletions do not change it.
    pub cversion: i32,
    /// Number of ACL changes; wraps.
    pub aversion: i32,
    /// 0, a session, the container marker or a TTL: see `owner`.
    pub ephemeral_owner: i64,
    /// Zxid of the last creation or deletion of a child.
    pub pzxid: i64,
}

impl StatPersisted {
    /// The length of a stat's input to the digest.
    pub const DIGEST_LEN: usize = 60;

    /// Returns the stat's input to the digest: big-endian, in `DigestCalculator`'s field order, where `pzxid` is third.
    #[inline]
    pub(crate) fn digest_bytes(&self) -> [u8; Self::DIGEST_LEN] {
        // The five longs come first, then the three ints, and then the owner.
        const INTS_START: usize = 5 * size_of::<i64>();
        const OWNER_START: usize = INTS_START + 3 * size_of::<i32>();

        let mut out = [0; Self::DIGEST_LEN];
        let longs = [self.czxid, self.mzxid, self.pzxid, self.ctime, self.mtime];
        let long_slots = out[..INTS_START].chunks_exact_mut(size_of::<i64>());
        for (slot, value) in long_slots.zip(longs) {
            slot.copy_from_slice(&value.to_be_bytes());
        }
        let ints = [self.version, self.cversion, self.aversion];
        let int_slots = out[INTS_START..OWNER_START].chunks_exact_mut(size_of::<i32>());
        for (slot, value) in int_slots.zip(ints) {
            slot.copy_from_slice(&value.to_be_bytes());
        }
        out[OWNER_START..].copy_from_slice(&self.ephemeral_owner.to_be_bytes());
        out
    }

    /// Converts to the stat that clients see. `visible_owner` is the session of an ephemeral, or else 0.
    pub(crate) fn to_stat(self, visible_owner: i64, data_length: usize, child_count: u32) -> Stat {
        Stat {
            czxid: self.czxid,
            mzxid: self.mzxid,
            ctime: self.ctime,
            mtime: self.mtime,
            version: self.version,
            cversion: self.cversion.wrapping_mul(2).wrapping_sub(child_count as i32),
            aversion: self.aversion,
            ephemeral_owner: visible_owner,
            data_length: i32::try_from(data_length).expect("data fits in a frame, which is at most 2 GiB"),
            num_children: child_count as i32,
            pzxid: self.pzxid,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shown_cversion_counts_creations_and_deletions() {
        let no_owner = 0;
        let data_length = 0;
        let child_count = 1;

        let stored = StatPersisted {
            cversion: 4,
            ..StatPersisted::default()
        };
        assert_eq!(
            stored.to_stat(no_owner, data_length, child_count).cversion,
            7,
            "three creates, three deletes, one create"
        );

        let new_root = StatPersisted::default();
        assert_eq!(
            new_root.to_stat(no_owner, data_length, child_count).cversion,
            -1,
            "the built-in child was never created"
        );
    }
}
