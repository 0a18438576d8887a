//! Prevents the purging of log that backups have not fetched yet.
//!
//! At most `BACKUPS_MAX` backups are tracked, each for `HOLD_TIME` after its last request. The log kept for them is
//! limited to the configured size. While space is short, it is kept only for those that are running.
//!
//! The positions survive a restart, after which `HOLD_TIME` begins again.

mod positions_file;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, Instant};

use data_dir::server_log::{BackupHolds, ServerLog};
use futures_lite::future;
use ids::Zxid;
use runtime::clock::Now;
use runtime::request_channel::RequestChannel;
use runtime::sleep;
use shared::channels::BackupPosition;
use storage::Disk;

use positions_file::PositionsFile;

/// The maximum number of backups that are tracked. A further backup replaces the one whose last request is oldest.
const BACKUPS_MAX: usize = 16;
/// How long a backup's log is kept after its last request. This is long enough for a daily job that starts late.
const HOLD_TIME: Duration = Duration::from_secs(26 * 3600);
/// A backup counts as running for this long after its last request. The server refuses writes rather than purge its
/// log.
const RUNNING_TIME: Duration = Duration::from_secs(60);
/// How often expiry is checked while a backup is tracked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The backups that are tracked.
#[derive(Default)]
struct Requests {
    /// The last request of each backup, oldest first.
    latest: VecDeque<Request>,
}

struct Request {
    position: BackupPosition,
    received: Instant,
    /// The backup counts as running before this time.
    running_until: Instant,
}

impl Requests {
    /// Returns the backups that were tracked before a restart. None of them is running. The log begins after `oldest`.
    fn restore(saved: &[BackupPosition], oldest: Zxid, now: Instant) -> Requests {
        let restore = |saved: &BackupPosition| Request {
            // The backup may have advanced after the save, so it may need the log even if its position was purged.
            position: BackupPosition {
                after: saved.after.max(oldest),
                ..*saved
            },
            received: now,
            running_until: now,
        };
        Requests {
            latest: saved.iter().take(BACKUPS_MAX).map(restore).collect(),
        }
    }

    fn positions(&self) -> Vec<BackupPosition> {
        self.latest.iter().map(|request| request.position).collect()
    }

    /// Records the latest request of a backup, and drops the oldest backup if there are too many.
    fn insert(&mut self, position: BackupPosition, now: Instant) {
        self.latest.retain(|known| known.position.backup != position.backup);
        if self.latest.len() == BACKUPS_MAX {
            self.latest.pop_front();
        }
        self.latest.push_back(Request {
            position,
            received: now,
            running_until: now + RUNNING_TIME,
        });
    }

    /// Forgets the backups that have expired, and returns the positions of the others. The log begins after
    /// `oldest`.
    fn holds(&mut self, bytes_max: u64, oldest: Zxid, now: Instant) -> BackupHolds {
        self.latest
            .retain(|request| now.duration_since(request.received) < HOLD_TIME);
        let mut holds = BackupHolds {
            bytes_max,
            ..BackupHolds::default()
        };
        for request in &self.latest {
            let list = if now < request.running_until {
                &mut holds.running
            } else {
                &mut holds.idle
            };
            list.push(hold_for(request.position.after, oldest));
        }
        holds
    }
}

/// Returns the zxid after which the log is kept for a backup that ends with `last`. Its next run compares that
/// transaction with the server's, so it is kept too, if the log has it.
fn hold_for(last: Zxid, oldest: Zxid) -> Zxid {
    if last > oldest {
        Zxid::from_u64(last.to_u64() - 1)
    } else {
        last
    }
}

/// Applies the positions of backups to the log.
pub(crate) struct BackupRetention<D: Disk> {
    log: Rc<ServerLog<D>>,
    requests: Requests,
    file: PositionsFile<D>,
    bytes_max: u64,
}

impl<D: Disk> BackupRetention<D> {
    /// Applies the positions that are saved in `dir`. Call this before the first purge.
    pub(crate) fn restore(log: Rc<ServerLog<D>>, disk: D, dir: PathBuf, bytes_max: u64) -> BackupRetention<D> {
        let now = Now::read().instant;
        let file = PositionsFile::open(disk, dir, now);
        let oldest = Zxid::from_u64(log.log().oldest());
        let mut retention = BackupRetention {
            requests: Requests::restore(file.positions(), oldest, now),
            log,
            file,
            bytes_max,
        };
        retention.set_holds(now);
        retention
    }

    /// Handles the positions that backups report. Runs on the log's executor until it stops.
    pub(crate) async fn run(mut self, channel: RequestChannel<BackupPosition, ()>) {
        loop {
            let is_idle = self.requests.latest.is_empty() && self.file.positions().is_empty();
            let check = async {
                if is_idle {
                    future::pending::<()>().await;
                }
                sleep(CHECK_INTERVAL).await;
                None
            };
            let request = future::or(async { Some(channel.next().await) }, check).await;
            let now = Now::read().instant;
            if let Some(request) = &request {
                self.requests.insert(request.body, now);
            }

            self.set_holds(now);
            let log = Rc::clone(&self.log);
            runtime::spawn(async move { log.purge().await }).detach();
            self.file.update(self.requests.positions(), now).await;
            if let Some(request) = request {
                // Sending fails only if the backup has stopped waiting.
                _ = request.reply.send(());
            }
        }
    }

    fn set_holds(&mut self, now: Instant) {
        let oldest = Zxid::from_u64(self.log.log().oldest());
        self.log.set_holds(self.requests.holds(self.bytes_max, oldest, now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holds_are_bounded_in_number_and_time() {
        let mut requests = Requests::default();
        let start = Instant::now();
        let position = |backup, after| BackupPosition {
            backup,
            after: Zxid::from_u64(after),
        };
        for backup in 0..=BACKUPS_MAX as u32 {
            requests.insert(position(backup, backup.into()), start);
        }
        // Backup 5 makes a second request a little later.
        let renewed_zxid = 99;
        requests.insert(position(5, renewed_zxid), start + CHECK_INTERVAL);

        let bytes_max = 1;
        let held = requests.holds(bytes_max, Zxid::ZERO, start + CHECK_INTERVAL).running;
        assert_eq!(held.len(), BACKUPS_MAX);
        assert_eq!(requests.positions()[0].backup, 1, "backup 0 was dropped");

        let later = requests.holds(bytes_max, Zxid::ZERO, start + RUNNING_TIME);
        assert_eq!(later.running, [Zxid::from_u64(renewed_zxid - 1)]);
        assert_eq!(later.idle.len(), BACKUPS_MAX - 1);

        let much_later = requests.holds(bytes_max, Zxid::ZERO, start + HOLD_TIME);
        assert_eq!(much_later.idle, [Zxid::from_u64(renewed_zxid - 1)]);
    }

    #[test]
    fn a_saved_position_that_was_purged_holds_the_remaining_log() {
        let [purged, oldest, later] = [3, 5, 9].map(Zxid::from_u64);
        let saved = [(1, purged), (2, later)].map(|(backup, after)| BackupPosition { backup, after });
        let now = Instant::now();

        let holds = Requests::restore(&saved, oldest, now).holds(1, oldest, now);
        assert_eq!(holds.idle, [oldest, Zxid::from_u64(8)]);
        assert!(holds.running.is_empty());
    }
}
