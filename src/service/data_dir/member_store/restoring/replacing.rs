//! Replaces the needed files that cannot be copied back, because another program has overwritten them, or because they
//! are not held or cannot be read.
//!
//! 1. Stop syncing the log, so that nothing more is acknowledged.
//! 2. The caller requests a snapshot of everything that is durable. It does not wait for the log.
//! 3. If the log's last segment is lost, move the pending records to a new one.
//! 4. Set the overwritten segments aside, and resume syncing.
//!
//! A member's tree may lack durable transactions until a leader commits them. The operations with which it joins a
//! leader therefore still sync the log. If it dies before the snapshot, its next start finds the damage.

use ids::Zxid;
use output::cause::with_cause;
use storage::{Disk, Log};

use super::FileWatch;
use crate::member_store::needed::{Kind, NeededFile};

/// What the server waits for before it acknowledges writes again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Replacement {
    /// A snapshot at this zxid or later, which the caller must request.
    Snapshot(Zxid),
    /// The log's next segment, which is being prepared.
    Segment,
}

impl<D: Disk> FileWatch<D> {
    /// Records that a leader's state has been adopted, which replaces every lost file of the previous generation.
    pub(in crate::member_store) fn on_adopted(&self) {
        self.note_replacement(&[]);
    }

    /// Records what has to replace the `lost` files, which cannot be restored. The sync task waits until that exists.
    pub(super) fn note_replacement(&self, lost: &[NeededFile<D>]) {
        let mut first = None;
        let mut replacement = None;
        let mut covered = None;
        for file in lost {
            let seq = match &file.kind {
                Kind::Segment { log, segment } if segment.is_prepared && log.abandon_prepared(segment.index) => {
                    continue;
                }
                Kind::Segment { log, segment } if segment.last_seq.is_none() => {
                    log.hurry();
                    (!self.has_snapshot_of(log)).then(|| log.durable_seq())
                }
                Kind::Segment { segment, .. } => segment.last_seq,
                Kind::Snapshot { seq } => Some(*seq),
                _ => continue,
            };
            first.get_or_insert(file);
            covered = covered.max(seq);
            replacement = Some(covered.map_or(Replacement::Segment, |seq| Replacement::Snapshot(Zxid::from_u64(seq))));
        }

        match covered {
            Some(_) => self.own.guard().handshake.begin_waiting(),
            None => self.own.guard().handshake.end_waiting(),
        }
        let was_waiting = self.replacement.replace(replacement).is_some();
        match first {
            Some(first) if !was_waiting => tracing::error!(
                "{} {}, and cannot be copied back: no writes are acknowledged until the server has saved its state \
                 again. Do not stop it before that is done",
                first.path.display(),
                if first.is_overwritten {
                    "was overwritten or shortened"
                } else {
                    "or a file that replaces it is missing"
                }
            ),
            None if was_waiting => {
                tracing::info!("a restart no longer needs the missing files; writes are acknowledged again");
            }
            _ => {}
        }
    }

    /// Returns whether the sync task must wait for a replacement. A member that is about to adopt another state does
    /// not, because it writes no snapshot until then.
    pub(super) fn awaits_replacement(&self) -> bool {
        self.replacement.get().is_some() && !self.generations.awaits_adoption()
    }

    /// Continues the log in a new segment, if only that is missing. Returns whether it did.
    pub(super) async fn leave_lost_segment(&self) -> bool {
        let _pausing = self.pausing.lock().await;
        let sync_guard = self.generations.log().syncing.lock().await;
        // Another task may have synced the log since the snapshot was found sufficient.
        let log = self.generations.log().log();
        if !self.awaits_replacement() || !self.has_snapshot_of(&log) || !log.continue_in_next_segment() {
            return false;
        }
        self.generations.readers().clear();
        // If the sync fails, the log's own tasks get the same error and stop the server.
        self.generations.log().sync_locked(&sync_guard).await.is_ok()
    }

    /// Sets the overwritten segments aside. A restart must no longer need them.
    pub(super) async fn set_overwritten_aside(&self) {
        let _purging = self.generations.log().purging.lock().await;
        if let Err(error) = self.generations.log().log().set_overwritten_aside().await {
            tracing::warn!("cannot set an overwritten segment aside: {}", with_cause(&error));
        }
    }

    /// Returns whether the held snapshot of the newest generation has all durable records of `log`.
    fn has_snapshot_of(&self, log: &Log<D>) -> bool {
        let (paths, _) = self
            .generations
            .with_logs()
            .pop()
            .expect("there is a current generation");
        self.own.held_snapshot(&paths.snapshots()).unwrap_or(0) >= log.durable_seq()
    }
}
