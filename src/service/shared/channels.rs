//! The requests that the admin thread sends to the executors that own the data.

use std::path::PathBuf;

use bytes::Bytes;
use ids::Zxid;
use runtime::request_channel::RequestChannel;
use tree::acl::{Acl, Identity};
use tree::stat::Stat;

use crate::purge_pause::PurgePause;

/// A request to view a node.
#[derive(Clone, Debug)]
pub struct NodeQuery {
    /// The node's path.
    pub path: Box<str>,
    /// The caller's identities.
    pub identities: Vec<Identity>,
    /// List only children that sort after this name. An empty string starts at the first child.
    pub after: Box<str>,
    /// List only children whose name contains this string. An empty string matches every child.
    pub part: Box<str>,
}

/// A node as the web page displays it.
#[derive(Clone, Debug)]
pub struct NodeView {
    /// The node's Stat.
    pub stat: Stat,
    /// Its data, or `None` for null.
    pub data: Option<Bytes>,
    /// Whether the server is in read-only mode, in which its tree may be out of date.
    pub is_read_only: bool,
    /// The node's ACL, as `getAcl` returns it.
    pub acl: Vec<Acl>,
    /// The first matching children, sorted by name. The Stat is `None` if the caller may not read the child.
    pub children: Vec<(Box<str>, Option<Stat>)>,
    /// Whether more matching children follow.
    pub has_more: bool,
    /// The first children by sequence number and then by name, whatever the query's filters are.
    pub previews: Vec<ChildPreview>,
}

/// A child, with enough of its data for the web page to recognize a lock's contender or a service instance.
#[derive(Clone, Debug)]
pub struct ChildPreview {
    /// The child's name.
    pub name: Box<str>,
    /// Its Stat, or `None` if the caller may not read the child.
    pub stat: Option<Stat>,
    /// The beginning of its data, if the child is ephemeral or the data starts like a JSON object.
    pub data: Option<Vec<u8>>,
}

/// The request channels that serve backups.
#[derive(Clone, Default)]
pub struct BackupChannels {
    /// Requests a range of the log. The reply holds the encoded transactions, or only the first ones if the range is
    /// large. The reply is `None` if the start of the range has been purged.
    pub log: RequestChannel<LogRange, Option<Vec<(Zxid, Bytes)>>>,
    /// Requests a new snapshot. The reply is the path of the snapshot, or `None` if writing it failed.
    pub snapshots: RequestChannel<(), Option<PathBuf>>,
    /// Requests a sync with the leader. The reply is the last zxid that this member has applied after the sync. There
    /// is no reply if this member has no leader.
    pub barriers: RequestChannel<(), Zxid>,
    /// Reports how far a backup has read, so that the server keeps the transactions that the backup still needs.
    pub positions: RequestChannel<BackupPosition, ()>,
    /// Requests a past state at which a backup can start. An error is the reason why there is none.
    pub starts: RequestChannel<StartQuery, Result<BackupStart, String>>,
    /// Keeps old files while a backup fetches them.
    pub purge_pause: PurgePause,
}

/// A request for the newest retained state within `limit`, or else the oldest one.
#[derive(Clone, Copy, Debug)]
pub struct StartQuery {
    /// The latest state that is early enough.
    pub limit: StartLimit,
    /// The last transaction known to be committed.
    pub upto: Zxid,
}

/// The point from which a backup wants every state.
#[derive(Clone, Copy, Debug)]
pub enum StartLimit {
    /// The state after this transaction.
    Zxid(Zxid),
    /// The state at this time, in ms since 1970.
    TimeMs(i64),
}

/// A past state that the log continues.
#[derive(Clone, Debug)]
pub struct BackupStart {
    /// The state's last transaction.
    pub zxid: Zxid,
    /// The earliest time at which the state is known to have been current, in ms since 1970.
    pub time_ms: i64,
    /// The state's snapshot, or `None` for the empty tree before the first transaction.
    pub snapshot: Option<PathBuf>,
}

/// A range of the log that a backup requests.
#[derive(Clone, Copy, Debug)]
pub struct LogRange {
    /// The last transaction that the backup has.
    pub after: Zxid,
    /// The last transaction known to be committed. The log may contain later ones.
    pub upto: Zxid,
}

/// How far a backup has read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BackupPosition {
    /// An id that the backup chooses to distinguish itself from others.
    pub backup: u32,
    /// The last transaction that it has.
    pub after: Zxid,
}
