//! Prevents the purging of log that backups have not fetched yet.
//!
//! At most [`BACKUPS_MAX`] backups are tracked, each for [`HOLD_TIME`] after its last request. The log kept for them is
//! limited to the configured size, and to the free space on its disk.
//!
//! Positions are not persisted. After a restart, a backup is tracked again from its next request.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use data_dir::server_log::{BackupHolds, ServerLog};
use futures_lite::future;
use ids::Zxid;
use process::channels::BackupPosition;
use process::shared::LogRoom;
use runtime::clock::Now;
use runtime::request_channel::RequestChannel;
use runtime::sleep;
use storage::Disk;

/// Backups that are tracked. The one with the oldest request is dropped first.
const BACKUPS_MAX: usize = 16;
/// Long enough for a daily job that starts late.
const HOLD_TIME: Duration = Duration::from_secs(26 * 3600);
/// How often expiry and free space are checked while a backup is tracked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The last request of each backup, oldest first.
#[derive(Default)]
struct Requests(VecDeque<(BackupPosition, Instant)>);

impl Requests {
    fn insert(&mut self, position: BackupPosition, now: Instant) {
        self.0.retain(|(known, _)| known.backup != position.backup);
        if self.0.len() == BACKUPS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((position, now));
    }

    fn unexpired(&mut self, now: Instant) -> Vec<Zxid> {
        self.0.retain(|(_, at)| now.duration_since(*at) < HOLD_TIME);
        self.0.iter().map(|(position, _)| position.after).collect()
    }
}

/// Applies the positions of backups to the log. Runs on the log's executor until it stops.
pub async fn hold_log<D: Disk>(
    disk: D,
    log: Rc<ServerLog<D>>,
    channel: RequestChannel<BackupPosition, ()>,
    bytes_max: u64,
) {
    let mut requests = Requests::default();
    loop {
        let check = async {
            match requests.0.is_empty() {
                true => future::pending().await,
                false => sleep(CHECK_INTERVAL).await,
            }
            None
        };
        let request = future::or(async { Some(channel.next().await) }, check).await;
        let free = disk.free_async(&log.log().options().dir).await;
        let now = Now::read().instant;
        if let Some(request) = request {
            requests.insert(request.body, now);
            // The holds are set below, before any other task of this executor runs.
            _ = request.reply.send(());
        }
        let free_bytes = if log.room() == LogRoom::Out { 0 } else { free.map_or(u64::MAX, |free| free.bytes) };
        log.set_holds(BackupHolds { positions: requests.unexpired(now), bytes_max: bytes_max.min(free_bytes) });
        let log = Rc::clone(&log);
        runtime::spawn(async move { log.purge().await }).detach();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_are_bounded_in_number_and_time() {
        let (mut requests, start) = (Requests::default(), Instant::now());
        let position = |backup, after| BackupPosition { backup, after: Zxid::from_u64(after) };
        (0..=BACKUPS_MAX as u32).for_each(|backup| requests.insert(position(backup, backup.into()), start));
        requests.insert(position(5, 99), start + CHECK_INTERVAL);
        let held = requests.unexpired(start + CHECK_INTERVAL);
        assert_eq!((held.len(), held[0]), (BACKUPS_MAX, Zxid::from_u64(1)));
        assert_eq!(requests.unexpired(start + HOLD_TIME), [Zxid::from_u64(99)]);
    }
}
