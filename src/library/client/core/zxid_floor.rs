//! Keeps a new session away from read-only servers that are behind what earlier sessions have seen.
//!
//! A server refuses a client that has seen a later zxid than its own. After a session is lost, presenting its last zxid
//! is therefore both useful and harmful:
//!
//! - A read-only server may be far behind, and the zxid keeps the client from reading an older state there.
//! - A writable server that was set up again with empty data would refuse that zxid forever.
//!
//! The client therefore alternates between two kinds of *round*, in each of which it tries every server once. One kind
//! presents the old zxid and accepts read-only servers. The other presents no zxid, and accepts only writable servers.

/// The highest zxid of the sessions that were lost since the client last had one. It is 0 if there is none.
#[derive(Debug, Default)]
pub(super) struct ZxidFloor {
    zxid: i64,
    /// Whether the current round accepts only writable servers.
    needs_writable: bool,
}

impl ZxidFloor {
    /// Raises the floor to what the lost session has seen.
    pub(crate) fn on_session_lost(&mut self, last_zxid_seen: i64) {
        self.zxid = self.zxid.max(last_zxid_seen);
    }

    /// Switches to the other kind of round, after every server has failed.
    pub(crate) fn on_round_failed(&mut self) {
        self.needs_writable = self.zxid > 0 && !self.needs_writable;
    }

    /// Returns the zxid to present to a server that may be read-only, or `None` if this round must not accept one.
    pub(crate) fn for_read_only_server(&self) -> Option<i64> {
        (!self.needs_writable).then_some(self.zxid)
    }

    /// Resets the floor, because a server has granted a session. Returns the zxid that this session counts as seen: the
    /// floor if the server is read-only, and 0 otherwise.
    pub(crate) fn on_session(&mut self, is_read_only: bool) -> i64 {
        let floor = std::mem::take(self);
        if is_read_only { floor.zxid } else { 0 }
    }
}
