//! Tracks by how much a quota makes a volume's reported free space too high.
//!
//! A quota is suspected if the file system lists one, or if an allocation fails although space is reported. From then
//! on, the space is measured by allocating it before each decision. Between two measurements, it is assumed to shrink
//! as the reported space does, but not to grow: btrfs reports a measurement's own file as used for a while.

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant};

use storage::Disk;

/// How long a volume that cannot be measured counts as full after a failed allocation. The log retries every second,
/// which renews the guess while it is right.
const GUESS_TTL: Duration = Duration::from_secs(3);
/// A measurement is repeated when the reported space has changed by the wanted space divided by this.
const DRIFT_DIVISOR: u64 = 16;

/// What is known about the quota on one volume.
#[derive(Default)]
pub(crate) struct Quota {
    is_suspected: Cell<bool>,
    /// Whether `finding` is recent enough for a decision.
    is_current: Cell<bool>,
    /// Whether an allocation has failed since the last measurement, although space was reported.
    has_failed: Cell<bool>,
    finding: Cell<Option<Finding>>,
}

/// The result of a measurement.
#[derive(Clone, Copy)]
struct Finding {
    reported_bytes: u64,
    allocatable_bytes: u64,
    kind: FindingKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum FindingKind {
    /// No more could be allocated.
    Exact,
    /// No more was tried.
    LowerBound,
    /// The volume cannot be measured, and an allocation failed at this time.
    Guess(Instant),
}

impl Quota {
    /// Whether the reported free space may be too high.
    pub(crate) fn is_suspected(&self) -> bool {
        self.is_suspected.get()
    }

    /// Whether only another allocation can show that there is space again.
    pub(crate) fn is_guess(&self) -> bool {
        let finding = self.finding.get();
        finding.is_some_and(|finding| matches!(finding.kind, FindingKind::Guess(_)))
    }

    /// Returns the part of `reported_bytes` that is known to be unusable.
    pub(crate) fn unusable_bytes(&self, reported_bytes: u64) -> u64 {
        match self.finding.get() {
            Some(finding) if finding.kind == FindingKind::LowerBound => 0,
            _ => self.unconfirmed_bytes(reported_bytes),
        }
    }

    /// Returns the part of `reported_bytes` that may be unusable.
    pub(crate) fn unconfirmed_bytes(&self, reported_bytes: u64) -> u64 {
        let Some(finding) = self.finding.get() else { return 0 };
        let highest_report_bytes = match finding.kind {
            // Without a measurement, only the reports can show that files were removed.
            FindingKind::Guess(_) => finding.reported_bytes,
            FindingKind::Exact | FindingKind::LowerBound => finding.reported_bytes.max(reported_bytes),
        };
        highest_report_bytes - finding.allocatable_bytes
    }

    /// Makes the next [`update`](Quota::update) measure again.
    pub(crate) fn expire(&self) {
        self.is_current.set(false);
    }

    /// Records that an allocation has failed for which the reported space was enough.
    pub(crate) fn on_failure(&self) {
        self.is_suspected.set(true);
        self.has_failed.set(true);
        self.expire();
    }

    /// Measures up to `wanted_bytes` in `dir`, if a quota is suspected and the last finding is out of date.
    pub(crate) async fn update(&self, disk: &impl Disk, dir: &Path, reported_bytes: u64, wanted_bytes: u64) {
        let has_drifted =
            |finding: Finding| finding.reported_bytes.abs_diff(reported_bytes) > wanted_bytes / DRIFT_DIVISOR;
        let was_current = self.is_current.replace(true);
        if was_current && !self.finding.get().is_some_and(has_drifted) {
            return;
        }
        if !self.is_suspected() && !disk.may_have_quota(dir).await {
            return;
        }
        self.is_suspected.set(true);

        let has_failed = self.has_failed.take();
        let wanted_bytes = wanted_bytes.min(reported_bytes);
        let (allocatable_bytes, kind) = match disk.allocatable(dir, wanted_bytes).await {
            Some(bytes) if bytes < wanted_bytes => (bytes, FindingKind::Exact),
            Some(_) => (wanted_bytes, FindingKind::LowerBound),
            None if has_failed => (0, FindingKind::Guess(runtime::now())),
            None => return self.keep_recent_guess(),
        };
        self.finding.set(Some(Finding {
            reported_bytes,
            allocatable_bytes,
            kind,
        }));
    }

    /// Forgets the finding, unless it is a guess that still holds.
    fn keep_recent_guess(&self) {
        let is_recent =
            |finding: &Finding| matches!(finding.kind, FindingKind::Guess(at) if runtime::since(at) < GUESS_TTL);
        self.finding.set(self.finding.get().filter(is_recent));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: btrfs reported 266 MiB more a second after a measurement, and the log took space that was not there.
    #[test]
    fn the_measured_space_shrinks_with_the_reported_one_but_does_not_grow() {
        let quota = Quota::default();
        quota.finding.set(Some(Finding {
            reported_bytes: 3000,
            allocatable_bytes: 100,
            kind: FindingKind::Exact,
        }));
        let usable = |reported_bytes: u64| reported_bytes - quota.unusable_bytes(reported_bytes);

        assert_eq!(usable(2960), 60);
        assert_eq!(usable(3266), 100);
    }
}
