//! Measures the free space on the volumes of the log and the snapshots, and corrects it for [quotas](super::quota).
//!
//! Invariant: no quota is measured while a snapshot is written, because the measurement would take its space.

use std::cell::RefCell;
use std::marker::PhantomData;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use data_dir::host::Host;
use data_dir::recovery::data_paths::DataPaths;
use shared::Shared;
use shared::disk_space::FreeBytes;
use storage::Disk as _;
use storage::disk::BLOCK;
use tree::tree::Tree;

use super::quota::Quota;
use super::survey::Survey;
use crate::executor::ExecutorContext;
use crate::replica::Replica;
use crate::replica::snapshots::{self, SnapshotControl};

/// What a snapshot's file has besides its contents: a header, a trailer, and the padding of its last block.
const FILE_OVERHEAD_BYTES: u64 = 3 * BLOCK as u64;
/// A quota is measured up to this multiple of the space that counts as ample. The rest is for the log that is written
/// during a snapshot.
const MEASURED_FACTOR: u64 = 2;
/// The free space of the snapshots' own volume if it is unknown or unlimited.
const UNLIMITED: u64 = u64::MAX;

/// Creates the [`Survey`]s of one server.
pub(crate) struct Surveyor<H> {
    log_dir: PathBuf,
    segment_bytes: u64,
    tree: Rc<RefCell<Tree>>,
    control: Rc<SnapshotControl>,
    shared: Arc<Shared>,
    log_quota: Quota,
    /// Unused if the snapshots are on the log's volume.
    snapshot_quota: Quota,
    host: PhantomData<H>,
}

impl<H: Host> Surveyor<H> {
    /// Creates a surveyor that knows of no quota yet.
    pub(crate) fn new(replica: &Replica, context: &ExecutorContext) -> Surveyor<H> {
        Surveyor {
            log_dir: DataPaths::new(&context.config).log_base,
            segment_bytes: u64::from(context.config.local.storage.segment_size_kib) * 1024,
            tree: Rc::clone(replica.tree()),
            control: Rc::clone(replica.snapshots()),
            shared: Arc::clone(&context.shared),
            log_quota: Quota::default(),
            snapshot_quota: Quota::default(),
            host: PhantomData,
        }
    }

    /// Measures the free space, and publishes it for the metrics. Returns `None` if the space on the log's volume is
    /// unknown or unlimited.
    pub(crate) async fn survey(&self, next_segment_bytes: Option<u64>) -> Option<Survey> {
        let reported = self.reported(next_segment_bytes).await?;
        self.note_failures(&reported);
        let is_volume_busy = self.control.is_writing() || H::disk().is_reclaiming();
        if is_volume_busy {
            self.expire_quotas();
        } else {
            self.measure_quotas(&reported).await;
        }

        let known = self.corrected(&reported, Quota::unusable_bytes);
        self.publish(Some(known.log_volume.bytes), known.snapshot_volume_bytes);
        if is_volume_busy {
            return Some(self.corrected(&reported, Quota::unconfirmed_bytes));
        }
        Some(known)
    }

    /// Makes the next survey measure the quotas again, if there are any.
    pub(crate) fn expire_quotas(&self) {
        self.log_quota.expire();
        self.snapshot_quota.expire();
    }

    /// Whether the log's volume may have less space than it reports.
    pub(crate) fn suspects_quota(&self) -> bool {
        self.log_quota.is_suspected()
    }

    /// Whether the free space on the log's volume is only a guess, which the log must be allowed to test.
    pub(crate) fn is_guessing(&self) -> bool {
        self.log_quota.is_guess()
    }

    /// Returns the estimated size of a snapshot's file.
    pub(crate) fn snapshot_len(&self) -> u64 {
        snapshots::len_estimate(&self.tree.borrow()) + FILE_OVERHEAD_BYTES
    }

    /// Returns the survey according to the file systems' reports.
    async fn reported(&self, next_segment_bytes: Option<u64>) -> Option<Survey> {
        let disk = H::disk();
        let space = &self.control.space;
        // Read the snapshot's progress before the free space. A stale value then only makes the reserve larger.
        let written_bytes = space.written_bytes.get();
        let log_volume = disk.free_async(&self.log_dir).await;
        let snapshot_volume_bytes = self.free_on_snapshot_volume(&disk).await;
        let Some(log_volume) = log_volume else {
            self.publish(None, snapshot_volume_bytes);
            return None;
        };

        let unwritten_bytes = self.snapshot_len().saturating_sub(written_bytes);
        Some(Survey {
            log_volume,
            snapshot_volume_bytes,
            snapshot_bytes: unwritten_bytes.max(space.incoming_bytes.get()),
            segment_bytes: self.segment_bytes,
            next_segment_bytes: next_segment_bytes.unwrap_or(self.segment_bytes),
            log_floor_bytes: self.shared.disk_space.log_floor_bytes(),
        })
    }

    /// Returns the free space for snapshots, if their directory is on another volume than the log.
    async fn free_on_snapshot_volume(&self, disk: &H::Disk) -> Option<u64> {
        let dir = self.control.dir();
        let found = disk.metadata_of_all(vec![dir.clone(), self.log_dir.clone()]).await;
        let [Ok(of_snapshots), Ok(of_log)] = found.as_deref().ok()? else {
            return None;
        };
        if of_snapshots.device == of_log.device {
            return None;
        }
        Some(disk.free_async(&dir).await.map_or(UNLIMITED, |free| free.bytes))
    }

    /// Suspects a quota if the log or a snapshot has run out of space that was reported as free.
    fn note_failures(&self, reported: &Survey) {
        if self.shared.disk_space.take_log_failure() && reported.fits_segment() {
            self.log_quota.on_failure();
        }
        if self.control.space.has_run_out.take() && reported.fits_snapshot_safely() {
            match reported.snapshot_volume_bytes {
                Some(_) => self.snapshot_quota.on_failure(),
                None => self.log_quota.on_failure(),
            }
        }
    }

    async fn measure_quotas(&self, reported: &Survey) {
        let disk = H::disk();
        let log_bytes = reported.log_volume.bytes;
        let ample_bytes = reported.ample_bytes() + reported.next_segment_bytes;
        // The log would refuse writes if it checked the free space while the measurement holds its floor.
        let spare_bytes = log_bytes.saturating_sub(reported.log_floor_bytes);
        let wanted_bytes = spare_bytes.min(MEASURED_FACTOR * ample_bytes);
        self.log_quota
            .update(&disk, &self.log_dir, log_bytes, wanted_bytes)
            .await;

        if let Some(bytes) = reported.snapshot_volume_bytes.filter(|bytes| *bytes != UNLIMITED) {
            let dir = self.control.dir();
            self.snapshot_quota.update(&disk, &dir, bytes, reported.reserve()).await;
        }
    }

    /// Returns `reported` without the space that `excess` returns for the quota of each volume.
    fn corrected(&self, reported: &Survey, excess: fn(&Quota, u64) -> u64) -> Survey {
        let mut survey = *reported;
        let log_volume = &mut survey.log_volume;
        let excess_bytes = excess(&self.log_quota, log_volume.bytes);
        log_volume.bytes = log_volume.bytes.saturating_sub(excess_bytes);
        log_volume.total_bytes = log_volume.total_bytes.saturating_sub(excess_bytes);
        if let Some(bytes) = &mut survey.snapshot_volume_bytes {
            *bytes = bytes.saturating_sub(excess(&self.snapshot_quota, *bytes));
        }
        survey
    }

    fn publish(&self, log_bytes: Option<u64>, snapshot_volume_bytes: Option<u64>) {
        self.shared.disk_space.set_free_bytes(FreeBytes {
            log: log_bytes,
            snapshots: snapshot_volume_bytes.or(log_bytes).filter(|bytes| *bytes != UNLIMITED),
        });
    }
}
