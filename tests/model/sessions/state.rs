//! The state of one session: its connections, two followers, their links, and the leader.

/// The number of followers.
pub(crate) const FOLLOWERS: u8 = 2;

/// A write of the session. The client issues writes in ascending order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) struct Write {
    /// How often the client had reconnected when it issued the write.
    pub reconnects: u8,
    pub number: u8,
}

/// A transaction of the session. `conn` is an index into [`State::conns`], and takes the place of the cxid.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Txn {
    /// A write that succeeds. `is_late` records that the client had already resumed its session on the other member
    /// when the leader accepted the write. Only the properties read it.
    Write {
        conn: u8,
        write: Write,
        is_late: bool,
    },
    /// A write that failed with SESSIONMOVED.
    Refused {
        conn: u8,
        write: Write,
    },
    Fence {
        member: u8,
        is_by_client: bool,
    },
}

/// A packet from a follower to the leader.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Request {
    Write {
        conn: u8,
        write: Write,
    },
    /// Asks the leader to give the session to `conn`. If `after_sync` is set, the member sends this packet only after
    /// the leader has handled all earlier requests.
    Revalidate {
        conn: u8,
        after_sync: bool,
    },
    Sync {
        conn: u8,
    },
    /// Reports the session as active, which claims it if it has no owner.
    Touch,
}

/// A packet from the leader to a follower.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Reply {
    Commit { len: u8 },
    Revalidated { conn: u8, is_valid: bool },
    Synced { conn: u8 },
    Dismiss,
}

/// A connection's progress, as its member sees it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Stage {
    /// The member has not read the handshake yet.
    Connecting,
    Revalidating,
    /// The proxy waits for its sync.
    Syncing,
    /// The member reads the write with this number next.
    Open {
        next: u8,
    },
    Closed,
}

impl Stage {
    /// An open connection that its client or proxy has abandoned, so that nothing more can be read from it.
    pub(crate) const ABANDONED: Stage = Stage::Open { next: u8::MAX };
}

/// A connection of the client or the proxy. A member does not notice that it was abandoned.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Conn {
    pub member: u8,
    pub reconnects: u8,
    /// For a connection that the proxy has opened to move the session, the number of transactions that the proxy had
    /// seen by then. It is `None` for any other connection.
    pub moved_after: Option<u8>,
    pub stage: Stage,
}

impl Conn {
    /// Returns whether the proxy has opened this connection, to move the session.
    pub(crate) fn is_move(&self) -> bool {
        self.moved_after.is_some()
    }
}

/// A follower, and both directions of its link.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Follower {
    /// The epoch of the leader under which it last served.
    pub served_epoch: u8,
    /// The length of the leader's log when the link broke, until the follower has joined a leader again.
    pub broken_at: Option<u8>,
    pub applied: u8,
    /// The forwarded writes whose transactions have not arrived, each with its connection.
    pub forwarded: Vec<(u8, Write)>,
    /// Whether it has forwarded a write to the current ZooKeeper leader since its last revalidation.
    pub may_have_queued_writes: bool,
    pub requests: Vec<Request>,
    pub replies: Vec<Reply>,
}

impl Follower {
    /// Returns the index of the first revalidation on the link that does not wait for the earlier requests.
    pub(crate) fn first_unsynced_revalidation(&self) -> Option<usize> {
        let is_unsynced = |request: &Request| matches!(request, Request::Revalidate { after_sync: false, .. });
        self.requests.iter().position(is_unsynced)
    }
}

/// The current leader. It has no clients of its own.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Leader {
    pub epoch: u8,
    pub is_zookeeper: bool,
    pub log: Vec<Txn>,
    pub committed: u8,
    pub owner: Option<u8>,
    /// The replies that wait for the next commit, each with its follower.
    pub waiting: Vec<(u8, Reply)>,
}

/// Everything that the model tracks.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct State {
    pub leader: Leader,
    pub followers: [Follower; FOLLOWERS as usize],
    pub conns: Vec<Conn>,
    /// The number of links that have broken.
    pub breaks: u8,
    /// The number of transactions that the proxy has seen on its connection.
    pub proxy_seen: u8,
    /// For each member, the last reconnect that the client has completed there. Only the properties depend on it.
    pub resumed: [u8; FOLLOWERS as usize],
}

impl State {
    /// Returns the follower `member`, for a step that changes it.
    pub(crate) fn follower(&mut self, member: u8) -> &mut Follower {
        &mut self.followers[usize::from(member)]
    }

    /// Returns the connection with the index `conn`, for a step that changes it.
    pub(crate) fn conn(&mut self, conn: u8) -> &mut Conn {
        &mut self.conns[usize::from(conn)]
    }

    /// Returns whether `member` has joined the current leader.
    pub(crate) fn serves(&self, member: u8) -> bool {
        let follower = &self.followers[usize::from(member)];
        follower.served_epoch == self.leader.epoch && follower.broken_at.is_none()
    }

    /// Returns the connection that owns the session on a member.
    pub(crate) fn owner_on(&self, member: u8) -> Option<u8> {
        let owns = |conn: &Conn| conn.member == member && matches!(conn.stage, Stage::Syncing | Stage::Open { .. });
        self.conns.iter().position(owns).map(|conn| conn as u8)
    }

    /// Returns how often the client has reconnected.
    pub(crate) fn reconnects(&self) -> u8 {
        self.conns.iter().map(|conn| conn.reconnects).max().unwrap_or(0)
    }

    /// Returns whether the proxy still reads from `conn`. The proxy's connections are those from before the client's
    /// first reconnect, and the proxy reads only the newest of them.
    pub(crate) fn is_read_by_proxy(&self, conn: u8) -> bool {
        self.conns.iter().rposition(|conn| conn.reconnects == 0) == Some(conn.into())
    }

    /// Returns whether `conn` is a move that the client has superseded by resuming the session itself. That is so if
    /// the first `len` transactions contain a client's fence that the proxy had not seen.
    pub(crate) fn is_superseded(&self, conn: u8, len: usize) -> bool {
        let Some(seen) = self.conns[usize::from(conn)].moved_after else {
            return false;
        };
        self.leader.log[..len]
            .iter()
            .skip(seen.into())
            .any(|txn| matches!(txn, Txn::Fence { is_by_client: true, .. }))
    }

    /// Returns the committed part of the leader's log.
    pub(crate) fn committed(&self) -> &[Txn] {
        &self.leader.log[..self.leader.committed.into()]
    }

    /// Returns whether the leader has a proposal that is not committed.
    pub(crate) fn has_uncommitted(&self) -> bool {
        self.committed().len() < self.leader.log.len()
    }

    /// Returns how often the proxy has moved the session.
    pub(crate) fn moves(&self) -> usize {
        self.conns.iter().filter(|conn| conn.is_move()).count()
    }

    /// Returns the writes that have taken effect, in their order.
    pub(crate) fn writes(&self) -> impl Iterator<Item = Write> + Clone {
        self.committed().iter().filter_map(|txn| match txn {
            Txn::Write { write, .. } => Some(*write),
            _ => None,
        })
    }
}
