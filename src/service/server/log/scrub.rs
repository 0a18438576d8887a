//! The scrubber: finds damage in snapshots and log segments while the tree in memory can still replace them.
//!
//! Two tasks run on the log's executor:
//!
//! - One makes passes over the files. Each file is verified by `storage::scrub` on another thread, which sleeps between
//!   reads to keep to the configured rate.
//! - The other heals. It closes the open segment if that is damaged, and requests a snapshot that covers every damaged
//!   segment. The replica writes it, and then sets the damaged snapshots aside (`retention`).
//!
//! Invariant: a file is reported only if it is still in use after it was read, and only once until the next start.
//!
//! A damaged segment is not removed. Its intact records may still serve a learner or a backup until it is purged.

pub(crate) mod retention;

use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::Scrub;
use data_dir::member_store::MemberStore;
use ids::Zxid;
use probe::Probe;
use runtime::blocking::{self, ThreadPool};
use runtime::clock::Now;
use runtime::notify::Notify;
use runtime::sleep;
use shared::Shared;
use shared::scrubbing::SnapshotFile;
use storage::Disk;
use storage::record::SegmentId;
use storage::scrub::{DurableSegment, VerifyError, verify_snapshot};

/// The delay between attempts to heal. An attempt costs no I/O while the log has no next segment or the tree is behind,
/// and the replica spaces out snapshots that fail.
const HEAL_RETRY: Duration = Duration::from_secs(1);

/// The state of the scrubber's tasks.
pub(crate) struct Scrubber<D: Disk> {
    disk: D,
    settings: Scrub,
    store: Rc<MemberStore<D>>,
    shared: Arc<Shared>,
    pool: ThreadPool,
    /// The damaged segments that have been reported and may still be in the log. The handles prevent the reuse of their
    /// files, which may have bad sectors.
    damaged_segments: RefCell<Vec<(SegmentId, Arc<()>)>>,
    healing_wanted: Notify,
    is_healing: Cell<bool>,
}

impl<D: Disk> Scrubber<D> {
    /// Spawns the scrubber's tasks, unless the settings disable it. They end with the executor.
    pub(crate) fn start(disk: D, settings: Scrub, store: Rc<MemberStore<D>>, shared: Arc<Shared>) {
        if settings.rate_kib_per_s == 0 || settings.pause_ms == 0 {
            return;
        }
        let scrubber = Rc::new(Scrubber {
            disk,
            settings,
            store,
            shared,
            pool: ThreadPool::serial("scrub"),
            damaged_segments: RefCell::default(),
            healing_wanted: Notify::default(),
            is_healing: Cell::new(false),
        });
        runtime::spawn(Rc::clone(&scrubber).heal()).detach();
        runtime::spawn(scrubber.scrub_periodically()).detach();
    }

    /// Verifies all files again and again. It pauses first, because recovery has just read the most important ones.
    async fn scrub_periodically(self: Rc<Self>) {
        loop {
            let open_before_pause = self.segments().pop().map(|segment| segment.id);
            sleep(Duration::from_millis(self.settings.pause_ms.into())).await;
            let scrubbing = &self.shared.scrubbing;
            scrubbing.set_running(true);
            let result = self.scrub_all(open_before_pause).await;
            scrubbing.set_running(false);
            match result {
                Ok(()) => {
                    let now_s = Now::read().wall.to_i64() / 1000;
                    scrubbing.count_pass(now_s);
                }
                Err(error) => tracing::warn!("the scrubber's pass is incomplete: {error}; the next pass tries again"),
            }
        }
    }

    /// Verifies every file once. Returns the first error that kept a file from being verified.
    async fn scrub_all(&self, open_before_pause: Option<SegmentId>) -> io::Result<()> {
        let was_healing = self.is_healing.get();
        let snapshots = retention::list(&self.disk, &self.store.paths().snapshots()).await?;
        // A truncation may have removed the snapshot that covered a damaged segment. A restart would then need that
        // segment again, so healing must be repeated.
        let newest = snapshots.first().map(|(seq, _)| *seq);
        let is_needed = |segment: DurableSegment| segment.is_open() || newest < Some(segment.last_seq);
        if !was_healing && self.last_damaged_segment().is_some_and(is_needed) {
            self.healing_wanted.notify();
        }

        let mut result = Ok(());
        for (seq, path) in snapshots {
            result = result.and(self.scrub_snapshot(seq, path).await);
        }
        result.and(self.scrub_segments(open_before_pause).await)
    }

    /// Verifies one snapshot, unless it has been removed or is known to be damaged.
    async fn scrub_snapshot(&self, seq: u64, path: PathBuf) -> io::Result<()> {
        let file = match SnapshotFile::at(&self.disk, path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            file => file?,
        };
        if self.shared.scrubbing.damaged_snapshots().contains(&file) {
            return Ok(());
        }

        let target = self.disk.scrub_target(&file.path);
        let verified = self
            .run_paced(move |on_read| verify_snapshot(&target, seq, on_read))
            .await?;
        if let Err(error) = verified
            && file.is_in_place(&self.disk).await
        {
            Probe::ScrubberFindsDamagedSnapshot.reach();
            self.report(error)?;
            self.shared.scrubbing.damaged_snapshots().push(file);
        }
        Ok(())
    }

    /// Verifies the segments in order. The open segment is included only if it was already open before the pause.
    async fn scrub_segments(&self, open_before_pause: Option<SegmentId>) -> io::Result<()> {
        let segments = self.segments();
        if !segments.is_empty() {
            let is_in_log = |id: &SegmentId| segments.iter().any(|segment| segment.id == *id);
            self.damaged_segments.borrow_mut().retain(|(id, _)| is_in_log(id));
        }

        let mut result = Ok(());
        let mut previous_end = None;
        let removed = self.count_removed(&segments).await;
        for segment in segments.into_iter().skip(removed) {
            let id = segment.id;
            let previous = previous_end.take();
            // Reading the open segment would delay appends. If the log is busy, that segment will be closed soon, and
            // the next pass verifies it.
            let is_busy = segment.is_open() && open_before_pause != Some(id);
            if is_busy || self.is_damaged(id) {
                continue;
            }

            let target = self.disk.scrub_target(&segment.path);
            let verified = self
                .run_paced(move |on_read| segment.verify(&target, previous, on_read))
                .await?;
            match verified {
                Ok(end) => previous_end = Some(end),
                // The segment was removed while it was read.
                Err(_) if self.segments().iter().all(|current| current.id != id) => {}
                Err(error) => result = result.and(self.report_segment(id, error)),
            }
        }
        result
    }

    /// Returns how many of the oldest `segments` do not exist. A cleanup job may remove those, as a purge does.
    /// `file_watch` restores any that a restart needs.
    async fn count_removed(&self, segments: &[DurableSegment]) -> usize {
        for (count, segment) in segments.iter().enumerate() {
            let found = self.disk.metadata_async(&segment.path).await;
            if !found.is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
                return count;
            }
        }
        segments.len()
    }

    /// Like [`report`](Scrubber::report), and keeps the file of a damaged segment from being reused.
    fn report_segment(&self, id: SegmentId, error: VerifyError) -> io::Result<()> {
        self.report(error)?;
        let handle = self.store.log().log().prevent_reuse(id);
        self.damaged_segments.borrow_mut().push((id, handle));
        Ok(())
    }

    /// Runs `verify` on the scrubber's thread. `verify` passes the length of each read to its callback, which
    /// counts the bytes and sleeps to keep to the rate.
    async fn run_paced<T: Send + 'static>(
        &self,
        verify: impl FnOnce(&mut dyn FnMut(u64)) -> T + Send + 'static,
    ) -> io::Result<T> {
        let shared = Arc::clone(&self.shared);
        let bytes_per_s = u64::from(self.settings.rate_kib_per_s) * 1024;
        let mut on_read = move |len: u64| {
            shared.scrubbing.count_bytes(len);
            blocking::pause(Duration::from_nanos(len * 1_000_000_000 / bytes_per_s));
        };
        self.pool
            .run(move || verify(&mut on_read))
            .await
            .map_err(io::Error::other)
    }

    /// Logs and counts damage, and starts healing. Returns any other error.
    fn report(&self, error: VerifyError) -> io::Result<()> {
        if !matches!(error, VerifyError::Damaged { .. }) {
            return Err(io::Error::other(error));
        }
        tracing::error!("the scrubber found that {error}; writing a new snapshot from memory. Check the disk");
        self.shared.scrubbing.count_damaged_file();
        self.is_healing.set(true);
        self.healing_wanted.notify();
        Ok(())
    }

    /// Retries healing whenever damage is reported, until a restart no longer needs the damaged files.
    async fn heal(self: Rc<Self>) {
        loop {
            self.healing_wanted.wait().await;
            self.is_healing.set(true);
            // More damage may be reported during an attempt.
            while !self.try_heal().await || self.healing_wanted.take() {
                sleep(HEAL_RETRY).await;
            }
            Probe::ScrubberHealsDamage.reach();
            self.is_healing.set(false);
            tracing::info!("the damage is healed: a restart does not need the damaged files");
        }
    }

    /// Requests a snapshot that covers all damaged segments. Returns whether it was written.
    async fn try_heal(&self) -> bool {
        if let Some(open) = self.last_damaged_segment().filter(DurableSegment::is_open) {
            Probe::ScrubberClosesDamagedSegment.reach();
            self.store.files().wait_for_restoration().await;
            // If the sync fails, the log's own tasks get the same error and stop the server.
            let _ = self.store.log().close_segment(open.id).await;
        }

        // This attempt covers everything that has been reported so far.
        self.healing_wanted.take();
        let covered = match self.last_damaged_segment() {
            Some(segment) if segment.is_open() => return false,
            Some(segment) => Zxid::from_u64(segment.last_seq),
            None => Zxid::ZERO,
        };
        let Some(path) = self.shared.scrubbing.snapshots.request(covered).await.flatten() else {
            return false;
        };

        // The tree may have been replaced by an older one while the request waited.
        let seq = path
            .file_name()
            .and_then(|name| storage::snapshot::seq_of(name.to_str()?));
        seq >= Some(covered.to_u64())
    }

    fn last_damaged_segment(&self) -> Option<DurableSegment> {
        self.segments().into_iter().rfind(|segment| self.is_damaged(segment.id))
    }

    fn is_damaged(&self, id: SegmentId) -> bool {
        self.damaged_segments.borrow().iter().any(|(damaged, _)| *damaged == id)
    }

    /// Returns the segments of the current generation, or none while the log writes to a staged one.
    fn segments(&self) -> Vec<DurableSegment> {
        let log = self.store.log().log();
        if log.options().dir == self.store.paths().log() {
            log.durable_segments()
        } else {
            Vec::new()
        }
    }
}
