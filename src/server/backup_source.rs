//! The server's side of backups: the requests that the admin port makes to the roles that own the data.

pub mod barrier;
pub mod retention;

use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use glommio::timer::sleep;
use ids::Zxid;
use storage::Disk;

use crate::log::member_store::{COPIER, Keeper};
use crate::task::request_channel::Desk;

/// Pause between two checks of a condition that a backup request waits for.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A part of the log.
#[derive(Clone, Copy, Debug)]
pub struct Part {
    /// The last transaction that the backup has.
    pub after: Zxid,
    /// The last transaction that is known to be committed: the log may go further.
    pub upto: Zxid,
}

/// The queues for these requests.
#[derive(Clone, Default)]
pub struct Copies {
    /// Transactions as the log has them, fewer than asked for if they are many. `None` if the log does not reach back so far.
    pub log: Desk<Part, Option<Vec<(Zxid, Bytes)>>>,
    /// The path of a newly written snapshot. `None` if writing it failed.
    pub snapshots: Desk<(), Option<PathBuf>>,
    /// The last applied zxid after a sync with the leader. There is no answer if this member has no leader.
    pub barriers: Desk<(), Zxid>,
    /// How far a backup has read, so that the log after that is kept.
    pub positions: Desk<retention::Position, ()>,
}

/// Answers requests for parts of the log, one at a time.
pub async fn lend_log<D: Disk>(keeper: Rc<Keeper<D>>, desk: Desk<Part, Option<Vec<(Zxid, Bytes)>>>)
where
    D::Map: Send,
{
    loop {
        let question = desk.next().await;
        let Part { after, upto } = question.asked;
        // A member applies what a quorum has, possibly before its own disk has it. An empty part must mean that nothing is left.
        let is_behind = |log: &storage::Log<D>| log.durable_seq() < upto.to_u64().min(log.last_seq());
        while is_behind(&keeper.log().log()) && !question.answer.is_canceled() {
            sleep(POLL_INTERVAL).await;
        }
        // The caller may have timed out.
        drop(question.answer.send(keeper.read(COPIER, after, upto).await));
    }
}
