//! Checks that every state of a backup can be restored.
//!
//! For each timeline, the first snapshot is loaded and every transaction is replayed. Each transaction's digest must
//! match the tree, and each later snapshot must contain the same tree that the log produces. After damage, the check
//! continues from the next intact snapshot.

use std::path::{Path, PathBuf};

use ids::Zxid;
use tree::tree::TreeOptions;
use tuning::shell::quoted;

use crate::catalog::{Catalog, TimelineFiles, read_consistently};
pub use crate::damage::DamagedFile;
use crate::log_reader;
use crate::replay::Replay;
use crate::state::unrecorded_warning;

/// A range of states that can be restored: a whole timeline, or a part of one between damaged files.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct VerifiedRange {
    /// The directory of the timeline.
    pub dir: PathBuf,
    /// The first state that can be restored.
    pub first: Zxid,
    /// The last state that can be restored.
    pub last: Zxid,
    /// The time up to which states can be restored, in ms since 1970. `None` if there is no log.
    pub last_time: Option<i64>,
    /// Number of snapshots in the range.
    pub snapshots: usize,
    /// Number of transactions applied.
    pub txns: u64,
    /// Number of znodes in the last state.
    pub nodes: usize,
    /// Number of states whose digest was compared.
    pub compared: u64,
}

/// The outcome for a whole backup.
#[derive(Default)]
struct VerifyReport {
    ranges: Vec<VerifiedRange>,
    warnings: Vec<String>,
    damage: Vec<DamagedFile>,
}

impl From<DamagedFile> for VerifyReport {
    fn from(damage: DamagedFile) -> VerifyReport {
        VerifyReport {
            damage: vec![damage],
            ..VerifyReport::default()
        }
    }
}

/// Checks all timelines of a directory, and calls `on_range` for each range of states that passes, oldest first.
///
/// # Errors
/// A file is missing or damaged. If there are several, the last error is returned and the others are logged.
pub fn verify(
    backups: &Path,
    options: TreeOptions,
    mut on_range: impl FnMut(VerifiedRange),
) -> Result<(), DamagedFile> {
    let (Ok(mut report) | Err(mut report)) = read_consistently(backups, |catalog| check_all(catalog, options));
    for warning in &report.warnings {
        tracing::warn!("{warning}");
    }
    for range in report.ranges {
        on_range(range);
    }
    let last = report.damage.pop();
    for damage in &report.damage {
        tracing::error!("{damage}");
    }
    last.map_or(Ok(()), Err)
}

/// Checks every timeline and the manifest. The report is an error if it lists damage, so that the check is retried.
fn check_all(catalog: &Catalog, options: TreeOptions) -> Result<VerifyReport, VerifyReport> {
    let mut report = VerifyReport::default();
    for listing in &catalog.timelines {
        let mut check = TimelineCheck {
            listing,
            options,
            report: VerifyReport::default(),
        };
        let is_end_intact = check.run();
        let VerifyReport {
            ranges,
            warnings,
            damage,
        } = check.report;
        let intact = ranges.last().map(|range| range.last);
        for file in damage {
            report
                .damage
                .push(advise(file, catalog, listing, intact, is_end_intact));
        }
        report.ranges.extend(ranges);
        report.warnings.extend(warnings);
    }

    check_manifest(catalog, &mut report);

    if report.damage.is_empty() {
        Ok(report)
    } else {
        Err(report)
    }
}

/// Adds to `report` whether the manifest proves that the backup is complete.
fn check_manifest(catalog: &Catalog, report: &mut VerifyReport) {
    if let Err(damage) = catalog.check_extent() {
        let damage = match report.ranges.last() {
            Some(range) => damage.with_advice(&range.dir, Some(range.last)),
            None => damage.with_advice(&catalog.dir, None),
        };
        let damage = damage.with_note("A successful `ringkeeper backup` repairs the manifest");
        report.damage.push(damage);
    } else if catalog.timelines.is_empty() {
        let damage = DamagedFile::new(&catalog.dir, "there is no backup here");
        report.damage.push(damage);
    } else if let Some(listing) = catalog.timelines.iter().rfind(|listing| listing.record.is_none()) {
        report.warnings.push(unrecorded_warning(listing));
    }
}

/// Appends recovery advice to an error. `intact` is the last state of the timeline that passed the check.
fn advise(
    damage: DamagedFile,
    catalog: &Catalog,
    listing: &TimelineFiles,
    intact: Option<Zxid>,
    is_end_intact: bool,
) -> DamagedFile {
    let set_aside = |path: &Path| {
        format!(
            "`ringkeeper backup --set-aside {} {}`",
            quoted(path),
            quoted(&catalog.dir)
        )
    };
    if is_end_intact {
        let advice = format!(
            "The last state of this timeline is intact. Replace it from another copy of the backup, or give up the \
             states that need this file: {}",
            set_aside(&damage.path)
        );
        return damage.with_note(&advice);
    }
    let is_newest = catalog
        .timelines
        .last()
        .is_some_and(|newest| newest.name == listing.name);
    let advice = if is_newest {
        "To fetch the data again, run `ringkeeper backup`, or restart it if it runs with --follow".to_owned()
    } else {
        format!("To give up this timeline, run {}", set_aside(Path::new(&listing.name)))
    };
    damage.with_advice(&listing.dir, intact).with_note(&advice)
}

/// A range that is still being extended, and the replay that has reached its end.
struct OpenRange<'l> {
    replay: Replay<'l>,
    verified: VerifiedRange,
}

/// The check of one timeline.
struct TimelineCheck<'l> {
    listing: &'l TimelineFiles,
    options: TreeOptions,
    report: VerifyReport,
}

impl<'l> TimelineCheck<'l> {
    /// Checks the timeline, and fills in the report. Returns whether the timeline's last state can be restored.
    fn run(&mut self) -> bool {
        if let Err(damage) = self.listing.first_snapshot() {
            self.fail(damage);
            return false;
        }

        let mut range: Option<OpenRange<'l>> = None;
        for (index, snapshot) in self.listing.snapshots.iter().enumerate() {
            range = range.and_then(|range| self.advance(range, snapshot.zxid));
            let mut loaded = match Replay::load(self.listing, snapshot, self.options) {
                Ok(loaded) => loaded,
                Err(damage) => {
                    self.fail(damage);
                    continue;
                }
            };
            if index == 0 {
                loaded.include_earlier_logs();
            }
            match &mut range {
                Some(range) => self.compare_snapshot(range, &loaded),
                None => range = Some(self.start_range(loaded)),
            }
        }

        let Some(range) = range.and_then(|range| self.advance(range, Zxid::MAX)) else {
            return false;
        };
        let complete_until = self.listing.record.as_ref().and_then(|record| record.complete_until_ms);
        self.end_range(range, complete_until);
        true
    }

    /// Starts a range at a snapshot that has just been loaded.
    fn start_range(&self, replay: Replay<'l>) -> OpenRange<'l> {
        let verified = VerifiedRange {
            dir: self.listing.dir.clone(),
            first: replay.reached,
            snapshots: 1,
            ..VerifiedRange::default()
        };
        OpenRange { replay, verified }
    }

    /// Checks that a later snapshot, `loaded`, holds the same tree as the replay that has reached it.
    fn compare_snapshot(&mut self, range: &mut OpenRange<'l>, loaded: &Replay<'l>) {
        if range.replay.tree.digest() == loaded.tree.digest() {
            range.verified.snapshots += 1;
            range.verified.compared += 1;
        } else {
            let problem = "it does not hold the tree that the log produces";
            self.fail(DamagedFile::new(&loaded.snapshot, problem));
        }
    }

    /// Extends a range to a snapshot's zxid, or to the end of the log. Closes the range if the log does not reach that
    /// far.
    fn advance(&mut self, mut range: OpenRange<'l>, upto: Zxid) -> Option<OpenRange<'l>> {
        match range.replay.advance(upto) {
            Ok(is_reached) if is_reached || upto == Zxid::MAX => return Some(range),
            // The log ends before the snapshot. That is expected if the server provided no log, or if the backup was
            // interrupted after the snapshot. Without a manifest, a lost file cannot be ruled out, and is reported.
            Ok(_) if self.listing.record.is_some() || self.listing.logs.is_empty() => {}
            Ok(_) => self.fail(log_reader::missing(self.listing, range.replay.reached, upto)),
            Err(damage) => self.fail(damage),
        }
        self.end_range(range, None);
        None
    }

    /// Adds a range to the report. `complete_until` is when its last state was still current, in ms since 1970.
    fn end_range(&mut self, range: OpenRange<'_>, complete_until: Option<i64>) {
        let OpenRange { replay, verified } = range;
        self.report.warnings.extend(replay.warnings());
        self.report.ranges.push(VerifiedRange {
            last: replay.reached,
            last_time: replay.last_time.max(complete_until),
            txns: replay.txns,
            nodes: replay.tree.node_count(),
            compared: verified.compared + replay.compared,
            ..verified
        });
    }

    /// Records damage, once per file: a log that spans a snapshot is read twice.
    fn fail(&mut self, damage: DamagedFile) {
        if self.report.damage.iter().all(|known| known.path != damage.path) {
            self.report.damage.push(damage);
        }
    }
}
