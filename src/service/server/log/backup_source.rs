//! Reads ranges of the log for backups.

use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use data_dir::member_store::{BACKUP_LINK, MemberStore};
use ids::Zxid;
use runtime::request_channel::RequestChannel;
use runtime::sleep;
use shared::channels::LogRange;
use storage::Disk;

/// Pause between two checks of a condition that a backup request waits for.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Serves requests for ranges of the log, one at a time.
pub(crate) async fn serve_log_ranges<D: Disk>(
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
        let entries = store.read(BACKUP_LINK, after, upto).await;
        // The caller may have timed out.
        drop(request.reply.send(entries));
    }
}
