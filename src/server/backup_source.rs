//! The server's side of backups: the requests that the admin port makes to the roles that own the data.

pub mod barrier;
pub mod retention;

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ids::Zxid;
use runtime::sleep;
use storage::Disk;

use crate::log::member_store::{BACKUP_LINK, MemberStore};
use crate::task::request_channel::RequestChannel;

/// Pause between two checks of a condition that a backup request waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A range of the log that a backup requests.
#[derive(Clone, Copy, Debug)]
pub struct LogRange {
    /// The last transaction that the backup has.
    pub after: Zxid,
    /// The last transaction known to be committed. The log may contain later ones.
    pub upto: Zxid,
}

/// The request channels that serve backups.
#[derive(Clone, Default)]
pub struct BackupChannels {
    /// Returns encoded transactions from the log. A large range is returned only in part. `None` if its start has been
    /// purged.
    pub log: RequestChannel<LogRange, Option<Vec<(Zxid, Bytes)>>>,
    /// The path of a newly written snapshot. `None` if writing it failed.
    pub snapshots: RequestChannel<(), Option<PathBuf>>,
    /// The last applied zxid after a sync with the leader. There is no reply if this member has no leader.
    pub barriers: RequestChannel<(), Zxid>,
    /// How far a backup has read, so that the log after that is kept.
    pub positions: RequestChannel<retention::BackupPosition, ()>,
}

/// Serves requests for ranges of the log, one at a time.
pub async fn serve_log_ranges<D: Disk>(
    store: Rc<MemberStore<D>>,
    channel: RequestChannel<LogRange, Option<Vec<(Zxid, Bytes)>>>,
) where
    D::Map: Send,
{
    loop {
        let request = channel.next().await;
        let LogRange { after, upto } = request.body;
        // A member may apply a committed transaction before its own disk has it. Wait for the disk, because an empty
        // reply must mean that nothing is left.
        let is_behind = |log: &storage::Log<D>| log.durable_seq() < upto.to_u64().min(log.last_seq());
        while is_behind(&store.log().log()) && !request.reply.is_canceled() {
            sleep(POLL_INTERVAL).await;
        }
        // The caller may have timed out.
        drop(request.reply.send(store.read(BACKUP_LINK, after, upto).await));
    }
}
