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
use crate::state::unrecorded;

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
    proven: Vec<VerifiedRange>,
    warnings: Vec<String>,
    broken: Vec<DamagedFile>,
}

impl From<DamagedFile> for VerifyReport {
    fn from(broken: DamagedFile) -> VerifyReport {
        VerifyReport {
            broken: vec![broken],
            ..VerifyReport::default()
        }
    }
}

/// Checks all timelines of a directory, and calls `tell` for each range of states that passes, oldest first.
///
/// # Errors
/// A file is missing or damaged. If there are several, the last error is returned and the others are logged.
pub fn verify(backups: &Path, options: TreeOptions, tell: impl FnMut(VerifiedRange)) -> Result<(), DamagedFile> {
    let (Ok(mut report) | Err(mut report)) = read_consistently(backups, |catalog| check_all(catalog, options));
    for warning in report.warnings.iter() {
        tracing::warn!("{warning}");
    }
    report.proven.into_iter().for_each(tell);
    let last = report.broken.pop();
    for broken in report.broken.iter() {
        tracing::error!("{broken}");
    }
    last.map_or(Ok(()), Err)
}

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
            proven,
            warnings,
            broken,
        } = check.report;
        let intact = proven.last().map(|proven| proven.last);
        report.broken.extend(
            broken
                .into_iter()
                .map(|broken| advise(broken, catalog, listing, intact, is_end_intact)),
        );
        report.proven.extend(proven);
        report.warnings.extend(warnings);
    }
    if let Err(broken) = catalog.check_extent() {
        let newest = report
            .proven
            .last()
            .map_or((&catalog.dir, None), |proven| (&proven.dir, Some(proven.last)));
        let broken = broken
            .with_advice(newest.0, newest.1)
            .with_note("A successful `ringkeeper backup` repairs the manifest");
        report.broken.push(broken);
    } else if catalog.timelines.is_empty() {
        report
            .broken
            .push(DamagedFile::new(&catalog.dir, "there is no backup here"));
    } else {
        report.warnings.extend(
            catalog
                .timelines
                .iter()
                .rfind(|listing| listing.record.is_none())
                .map(unrecorded),
        );
    }
    if report.broken.is_empty() {
        Ok(report)
    } else {
        Err(report)
    }
}

/// Appends recovery advice to an error. `intact` is the last state of the timeline that passed the check.
fn advise(
    broken: DamagedFile,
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
            "The last state of this timeline is intact. Replace it from another copy of the backup, or give up the states that need \
             this file: {}",
            set_aside(&broken.path)
        );
        return broken.with_note(&advice);
    }
    let is_newest = catalog
        .timelines
        .last()
        .is_some_and(|newest| newest.name == listing.name);
    let advice = match is_newest {
        true => "To fetch the data again, run `ringkeeper backup`, or restart it if it runs with --follow".to_owned(),
        false => format!("To give up this timeline, run {}", set_aside(Path::new(&listing.name))),
    };
    broken.with_advice(&listing.dir, intact).with_note(&advice)
}

/// The check of one timeline.
struct TimelineCheck<'l> {
    listing: &'l TimelineFiles,
    options: TreeOptions,
    report: VerifyReport,
}

impl<'l> TimelineCheck<'l> {
    /// Returns whether the last state of the timeline can be restored.
    fn run(&mut self) -> bool {
        if let Err(broken) = self.listing.first_snapshot() {
            self.fail(broken);
            return false;
        }
        let mut range: Option<(Replay<'l>, VerifiedRange)> = None;
        for (index, snapshot) in self.listing.snapshots.iter().enumerate() {
            range = range.and_then(|range| self.advance(range, snapshot.zxid));
            let mut loaded = match Replay::load(self.listing, snapshot, self.options) {
                Ok(loaded) => loaded,
                Err(broken) => {
                    self.fail(broken);
                    continue;
                }
            };
            match &mut range {
                Some((replay, _)) if replay.tree.digest() != loaded.tree.digest() => {
                    self.fail(DamagedFile::new(
                        &snapshot.path,
                        "it does not hold the tree that the log produces",
                    ));
                }
                Some((_, proven)) => (proven.snapshots, proven.compared) = (proven.snapshots + 1, proven.compared + 1),
                None => {
                    if index == 0 {
                        loaded.include_earlier_logs();
                    }
                    let dir = self.listing.dir.clone();
                    range = Some((
                        loaded,
                        VerifiedRange {
                            dir,
                            first: snapshot.zxid,
                            snapshots: 1,
                            ..VerifiedRange::default()
                        },
                    ));
                }
            }
        }
        let Some((replay, proven)) = range.and_then(|range| self.advance(range, Zxid::MAX)) else {
            return false;
        };
        self.end_range(
            &replay,
            proven,
            self.listing.record.as_ref().and_then(|record| record.complete_until_ms),
        );
        true
    }

    /// Extends a range to a snapshot's zxid, or to the end of the log. Closes the range if the log does not reach that
    /// far.
    fn advance(
        &mut self,
        (mut replay, proven): (Replay<'l>, VerifiedRange),
        upto: Zxid,
    ) -> Option<(Replay<'l>, VerifiedRange)> {
        match replay.advance(upto) {
            Ok(is_reached) if is_reached || upto == Zxid::MAX => return Some((replay, proven)),
            // The server provided no log, or the backup was interrupted after a snapshot. Only a manifest rules out a
            // lost log.
            Ok(_) if self.listing.record.is_some() || self.listing.logs.is_empty() => {}
            Ok(_) => self.fail(log_reader::missing(self.listing, replay.reached, upto)),
            Err(broken) => self.fail(broken),
        }
        self.end_range(&replay, proven, None);
        None
    }

    fn end_range(&mut self, replay: &Replay<'_>, proven: VerifiedRange, complete_until: Option<i64>) {
        self.report.warnings.extend(replay.warnings());
        self.report.proven.push(VerifiedRange {
            last: replay.reached,
            last_time: replay.last_time.max(complete_until),
            txns: replay.txns,
            nodes: replay.tree.node_count(),
            compared: proven.compared + replay.compared,
            ..proven
        });
    }

    /// Records damage, once per file: a log that spans a snapshot is read twice.
    fn fail(&mut self, broken: DamagedFile) {
        if self.report.broken.iter().all(|known| known.path != broken.path) {
            self.report.broken.push(broken);
        }
    }
}
