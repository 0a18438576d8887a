//! Frees disk space by need, so that the volume never fills with files that a snapshot can replace.
//!
//! It looks at the free space every second, and before each segment that the log creates. When space is short, it takes
//! the first of these steps that helps:
//!
//! 1. Purge the log before the oldest snapshot.
//! 2. Remove the oldest snapshot. One that `autopurge.snapRetainCount` retains goes only as a [last resort](outlook).
//! 3. Request a new snapshot, after which the other steps apply again.
//!
//! Invariants: an intact snapshot and the log after it always remain. No file is removed while purging is off, and no
//! log is removed that a running backup needs.
//!
//! The [reserve](survey) is the space that is kept for the next snapshot. Old snapshots that could be removed count
//! towards it. The log may use that space only while a snapshot waits for the log, while the files are being replaced,
//! or if no snapshot would free any space. While purging is off, the log leaves only what the snapshot itself needs.

mod outlook;
mod quota;
mod survey;
mod surveyor;

use std::cell::{Cell, RefCell};
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::{Config, Purge};
use data_dir::host::Host;
use futures_lite::future;
use process::reload::Reloads;
use runtime::request_channel::QueuedRequest;
use runtime::sleep;
use shared::Shared;
use shared::disk_space::{PurgeRequest, RestOfLog};
use status::refusal::WriteRefusal;
use storage::Disk as _;
use tree::tree::Tree;

use super::ExecutorContext;
use crate::log::scrub::retention::{is_purge_safe, list};
use crate::replica::Replica;
use crate::replica::snapshots::{RETRY_DELAY, SnapshotControl, TrimGuard};
use outlook::{Demand, Outlook};
use survey::{Removable, Survey};
use surveyor::Surveyor;

/// The interval between checks, because other processes also fill and free the disk.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The interval between checks while the log waits for space.
const WAIT_INTERVAL: Duration = Duration::from_millis(10);

/// The result of one step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    /// Nothing needs to be done, or nothing can be done now.
    Idle,
    /// Nothing needs to be done yet, because old snapshots can still make room.
    Covered,
    /// Files were removed, or the oldest snapshot has turned out to be needed. Another step follows.
    Freed,
    /// Work is in progress that will free space.
    Waiting,
    /// A snapshot would free space, but it does not fit, or the last one has failed a moment ago.
    Blocked,
    /// Only an operator can help.
    NeedsOperator(WriteRefusal),
}

/// The task that frees disk space, and approves the log's new segments.
pub(crate) struct SpaceKeeper<H> {
    /// The configuration with which the server started. Purging follows the latest one in `reloads` instead, if there
    /// has been a reload.
    config: Arc<Config>,
    reloads: Reloads,
    surveyor: Surveyor<H>,
    tree: Rc<RefCell<Tree>>,
    control: Rc<SnapshotControl>,
    shared: Arc<Shared>,
    /// Whether this process has written the newest snapshot.
    has_written: Rc<Cell<bool>>,
    /// Set when the oldest snapshot had to be kept because all newer ones were unreadable. The value is the zxid of the
    /// newest snapshot at that time. The snapshots are not verified again until the newest one has another zxid.
    newest_unreadable: Cell<Option<u64>>,
    /// Whether the log waits for a snapshot that cannot begin while the tree is sent to a learner.
    waits_for_transfer: Cell<bool>,
    /// Whether there has been space for a snapshot ever since one was last needed. If there has not, and there is now,
    /// the next attempt begins without the usual delay after a failure.
    last_snapshot_fitted: Cell<bool>,
}

impl<H: Host> SpaceKeeper<H> {
    /// Spawns the task, which ends with the replica's executor.
    pub(crate) fn start(replica: &Replica, context: &ExecutorContext, has_written: Rc<Cell<bool>>) {
        let keeper = SpaceKeeper::<H> {
            config: Arc::new(context.config.clone()),
            reloads: context.reloads.clone(),
            surveyor: Surveyor::new(replica, context),
            tree: Rc::clone(replica.tree()),
            control: Rc::clone(replica.snapshots()),
            shared: Arc::clone(&context.shared),
            has_written,
            newest_unreadable: Cell::new(None),
            waits_for_transfer: Cell::new(false),
            last_snapshot_fitted: Cell::new(true),
        };
        runtime::spawn(keeper.run()).detach();
    }

    async fn run(self) {
        let mut request = None;
        loop {
            let may_allocate = self.make_room(&mut request).await;
            reply_to_log(&mut request, may_allocate);
            let is_due = async {
                future::or(
                    runtime::sleep_at_most(CHECK_INTERVAL),
                    self.control.space.until_check_is_due(),
                )
                .await;
                None
            };
            let next_request = async { Some(self.shared.disk_space.segments.next().await) };
            request = future::or(next_request, is_due).await;
        }
    }

    /// Frees space for as long as that helps. `request` is the log's request to create a segment, if it has made one,
    /// and is approved as soon as there is room. Returns the answer for a request that is still open: whether the log
    /// may create the segment even if that uses the reserve.
    async fn make_room(&self, request: &mut Option<QueuedRequest<u64, bool>>) -> bool {
        let space = &self.control.space;
        if request.is_some() || space.is_check_due() || self.shared.disk_space.obstacle().is_some() {
            self.surveyor.expire_quotas();
        }
        loop {
            let segment_bytes = request.as_ref().map(|request| request.body);
            let is_check_due = space.is_check_due();
            let Some(survey) = self.surveyor.survey(segment_bytes).await else {
                space.end_check();
                return true;
            };

            self.publish_survey(&survey);
            if survey.has_room() {
                reply_to_log(request, true);
            }

            let demand = Demand {
                has_segment_request: request.is_some(),
                is_snapshot_due: is_check_due,
                has_incoming_snapshot: space.incoming_bytes.get() > 0,
            };
            let step = self.step(&survey, demand).await;
            if step != Step::Freed && space.awaits_log.get() {
                reply_to_log(request, true);
            }

            let is_obstacle = matches!(step, Step::Blocked | Step::NeedsOperator(_));
            // Measure again before reporting an obstacle, because the purge that follows a snapshot may have freed
            // space since the survey.
            if is_obstacle && request.is_some() {
                self.surveyor.expire_quotas();
            }
            if is_obstacle
                && let Some(latest) = self.surveyor.survey(segment_bytes).await
                && latest.has_more_than(&survey)
            {
                continue;
            }

            if step == Step::Freed {
                space.failed_at.set(None);
                self.surveyor.expire_quotas();
            } else if is_check_due {
                space.end_check();
            }

            self.publish_obstacle(step, &survey);
            match step {
                Step::Freed => {}
                Step::Waiting if request.is_some() => sleep(WAIT_INTERVAL).await,
                // No space can be freed now, but a later snapshot could free some. Refuse the segment if it would use
                // the space that this snapshot needs.
                Step::Blocked | Step::NeedsOperator(WriteRefusal::HeldByBackup) => {
                    return !survey.would_displace_snapshot() || self.surveyor.is_guessing();
                }
                Step::NeedsOperator(WriteRefusal::PurgingOff) if request.is_some() => {
                    return !self.would_prevent_purging(&survey).await;
                }
                Step::Idle | Step::Covered | Step::Waiting | Step::NeedsOperator(_) => return true,
            }
        }
    }

    /// Whether the next segment would keep an operator from freeing the volume by enabling purging.
    async fn would_prevent_purging(&self, survey: &Survey) -> bool {
        let Some(_guard) = self.control.begin_trim() else {
            return false;
        };
        let request = PurgeRequest {
            purge_before: 0,
            needed_snapshot: self.tree.borrow().last_zxid().to_u64(),
            next_snapshot: 0,
        };
        let log = self.shared.disk_space.purges.request(request).await;
        log.is_some_and(|log| survey.would_displace_useful_snapshot(log.removable_bytes))
    }

    /// Shares the limits that follow from `survey` with the log and the snapshot writer.
    fn publish_survey(&self, survey: &Survey) {
        let space = &self.control.space;
        // The log compares this with the reported free space, which means nothing under a quota.
        let ample_bytes = if self.surveyor.suspects_quota() {
            u64::MAX
        } else {
            survey.ample_bytes()
        };
        self.shared.disk_space.set_ample_bytes(ample_bytes);
        self.shared.disk_space.set_spare_bytes(survey.spare_bytes());
        space.is_short.set(survey.is_tight());
        space.log_bytes_max.set(Some(survey.log_bytes_max()));
    }

    /// Frees space once, if that is needed and allowed now.
    async fn step(&self, survey: &Survey, demand: Demand) -> Step {
        if !survey.is_tight() && !survey.must_trim() {
            return Step::Idle;
        }
        let config = self.reloads.latest().unwrap_or_else(|| Arc::clone(&self.config));
        let retention = &config.local.storage.retention;
        if retention.purge == Purge::Never {
            return Step::NeedsOperator(WriteRefusal::PurgingOff);
        }
        if H::disk().is_reclaiming() {
            return Step::Waiting;
        }
        let Some(guard) = self.control.begin_trim() else {
            return Step::Idle;
        };

        let freed = self.free_space(survey, demand, retention.snapshots as usize, &guard);
        freed.await.unwrap_or_else(|error| {
            tracing::warn!("cannot free disk space: {error}");
            Step::NeedsOperator(WriteRefusal::DiskFull)
        })
    }

    /// Purges old log, or else removes the oldest snapshot, or else requests a new snapshot. `retained` is
    /// `autopurge.snapRetainCount`.
    async fn free_space(
        &self,
        survey: &Survey,
        demand: Demand,
        retained: usize,
        guard: &TrimGuard<'_>,
    ) -> io::Result<Step> {
        let disk = H::disk();
        let dir = guard.dir();
        let snapshots = list(&disk, &dir).await?;
        let oldest = if survey.must_trim() { snapshots.last() } else { None };
        if oldest.is_some() {
            // The writer may have just renamed a snapshot, which a power failure could still undo.
            disk.sync_dir(&dir).await?;
        }

        let newest = snapshots.first().map(|(seq, _)| *seq);
        let is_oldest_needed = self.newest_unreadable.get() == newest;
        let needed = if is_oldest_needed {
            snapshots.last()
        } else {
            snapshots.first()
        };
        let tree_zxid = self.tree.borrow().last_zxid().to_u64();
        let request = PurgeRequest {
            purge_before: oldest.map_or(0, |(seq, _)| *seq),
            needed_snapshot: needed.map_or(0, |(seq, _)| *seq),
            next_snapshot: if newest < Some(tree_zxid) { tree_zxid } else { 0 },
        };
        let Some(purged) = self.shared.disk_space.purges.request(request).await else {
            return Ok(Step::Idle);
        };
        if purged.has_freed {
            return Ok(Step::Freed);
        }

        let removable = Removable {
            snapshot_bytes: bytes_before(&disk, &dir, request.needed_snapshot).await?,
            log_bytes: purged.removable_bytes,
        };
        let outlook = Outlook::new(survey, removable, purged.rest, demand);
        let has_surplus = snapshots.len() > retained && survey.must_trim();
        if snapshots.len() > 1 && !is_oldest_needed && (has_surplus || outlook.needs_removal()) {
            self.remove_oldest(&dir, &snapshots, retained).await?;
            return Ok(Step::Freed);
        }
        Ok(self.step_without_removal(&outlook, guard))
    }

    /// Removes the last of `snapshots`, unless none of the others is intact.
    async fn remove_oldest(&self, dir: &Path, snapshots: &[(u64, PathBuf)], retained: usize) -> io::Result<()> {
        let [(newest, _), .., (_, path)] = snapshots else {
            return Ok(());
        };
        let disk = H::disk();
        let remaining = snapshots.len() - 1;
        // A snapshot that is to be the only one is always read, because the scrubber may not have checked it yet.
        let is_trusted = remaining > 1 && self.is_newest_intact();
        if !is_trusted && !is_purge_safe(&disk, dir, remaining).await {
            self.newest_unreadable.set(Some(*newest));
            return Ok(());
        }

        remove_snapshot(&disk, dir, path).await?;
        if remaining < retained {
            tracing::warn!(
                path = %path.display(),
                remaining,
                "removed a snapshot that autopurge.snapRetainCount retains, because writes need its space; enlarge the \
                 volume, or remove other programs' files from it"
            );
        } else {
            tracing::info!(path = %path.display(), "removed an old snapshot early, because space is short");
        }
        Ok(())
    }

    /// Whether the newest snapshot is known to be intact without reading it.
    fn is_newest_intact(&self) -> bool {
        self.has_written.get() && self.shared.scrubbing.damaged_snapshots().is_empty()
    }

    /// Decides what to do while no file is to be removed.
    fn step_without_removal(&self, outlook: &Outlook, guard: &TrimGuard<'_>) -> Step {
        let Outlook {
            after_removal, rest, ..
        } = outlook;
        // A regular snapshot can fail for lack of space while this task needs none, because no log is replaceable.
        if !after_removal.fits_snapshot() {
            self.last_snapshot_fitted.set(false);
        }

        let has_reserve = after_removal.has_room() && !after_removal.lacks_snapshot_reserve();
        let has_obstacle = self.shared.disk_space.obstacle().is_some();
        let step = match rest {
            RestOfLog::HeldByBackup if !after_removal.lacks_snapshot_reserve() => {
                Step::NeedsOperator(WriteRefusal::HeldByBackup)
            }
            _ if guard.is_snapshot_in_progress() => Step::Waiting,
            RestOfLog::Replaceable if after_removal.is_tight() => self.request_snapshot(outlook),
            // A log that was refused a segment asks only once per second, so an obstacle stays in between.
            RestOfLog::Needed if !has_obstacle && outlook.current_segment_covers_reserve() => Step::Covered,
            _ => Step::NeedsOperator(WriteRefusal::DiskFull),
        };
        // With the reserve intact, the log neither waits for a requested snapshot nor meets an obstacle.
        if has_reserve { Step::Covered } else { step }
    }

    /// Requests a snapshot if there is space for it.
    fn request_snapshot(&self, outlook: &Outlook) -> Step {
        let survey = &outlook.after_removal;
        let fits = survey.fits_snapshot();
        let space = &self.control.space;
        let last_snapshot_fitted = self.last_snapshot_fitted.replace(fits);
        if fits && !last_snapshot_fitted {
            space.failed_at.set(None);
        }

        let has_failed = space.failed_at.get().is_some_and(|at| runtime::since(at) < RETRY_DELAY);
        // Blocks that are reserved for root, or compression, can provide more than the reported space.
        let may_fit = fits || survey.is_exhausted();
        if has_failed || !may_fit {
            return Step::Blocked;
        }
        if outlook.should_postpone_snapshot() {
            return Step::Covered;
        }

        let waits_for_transfer = self.control.is_lent() && !survey.has_room();
        let waited_for_transfer = self.waits_for_transfer.replace(waits_for_transfer);
        if waits_for_transfer && !waited_for_transfer {
            tracing::warn!("writes wait for disk space until a member has received its snapshot; enlarge the volume");
        }
        self.control.request_for_space();
        Step::Waiting
    }

    /// Publishes why the reserve cannot be kept, and logs that when it begins.
    fn publish_obstacle(&self, step: Step, survey: &Survey) {
        let obstacle = match step {
            _ if survey.has_room() && !survey.lacks_snapshot_reserve() => None,
            Step::Covered => None,
            Step::NeedsOperator(obstacle) => Some(obstacle),
            Step::Blocked => Some(WriteRefusal::DiskFull),
            Step::Idle | Step::Freed | Step::Waiting => return,
        };
        let before = self.shared.disk_space.replace_obstacle(obstacle);
        if obstacle != before
            && let Some(obstacle) = obstacle
        {
            tracing::warn!(
                log_free_mib = survey.log_volume.bytes >> 20,
                snapshots_free_mib = survey.free_for_snapshots() >> 20,
                snapshot_mib = self.surveyor.snapshot_len().div_ceil(1 << 20),
                "the server cannot free the space that it needs, and will refuse writes once {}",
                obstacle.text()
            );
        }
    }
}

/// Tells the log whether it may create its next segment, if it is waiting for that.
fn reply_to_log(request: &mut Option<QueuedRequest<u64, bool>>, may_allocate: bool) {
    if let Some(request) = request.take() {
        // The log no longer waits if the server is stopping.
        _ = request.reply.send(may_allocate);
    }
}

/// Returns the size of the snapshots in `dir` that are older than `zxid`.
async fn bytes_before(disk: &impl storage::Disk, dir: &Path, zxid: u64) -> io::Result<u64> {
    let entries = disk.list(dir).await?;
    let older = entries
        .iter()
        .filter(|entry| storage::snapshot::seq_of(&entry.name).is_some_and(|seq| seq < zxid));
    Ok(older.map(|entry| entry.len).sum())
}

/// Durably removes a snapshot, before its log is purged.
async fn remove_snapshot(disk: &impl storage::Disk, dir: &Path, path: &Path) -> io::Result<()> {
    // The file is unlinked as a whole. Truncating it in steps would break a backup that is downloading it.
    match disk.remove(path).await {
        // The purge that follows a snapshot has already removed the file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        removed => removed?,
    }
    disk.sync_dir(dir).await
}
