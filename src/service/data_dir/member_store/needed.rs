//! The files and directories that a restart needs: which they are, which of them another program has removed, replaced
//! or overwritten, and which files it has added that a restart would read.
//!
//! They are the locks, the registers, the committed member list, and for the current and a staged generation the
//! directories, the newest snapshot and the segments after it.
//!
//! Invariant: a file is reported as lost only if it is still needed after it was found missing. The server's own purges
//! run concurrently, but they make a file unnecessary before they remove it. Its other changes do not overlap with a
//! search (see `restoring`).

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use storage::disk::{HeldFile, Metadata};
use storage::held::{Expected, Sample, compare, is_missing};
use storage::log::{NeededSegment, Search};
use storage::{Disk, Log, snapshot};

use super::base_dirs::BaseDirs;
use super::epoch_file::EpochFile;
use super::generations::Generations;
use super::own_files::OwnFiles;
use super::reached::LogEnd;
use crate::recovery::data_paths::DataPaths;

/// Searches the directories for lost and foreign files.
pub(super) struct NeededFiles<D: Disk> {
    disk: D,
    generations: Rc<Generations<D>>,
    own: Rc<OwnFiles<D>>,
    epochs: Rc<EpochFile<D>>,
    bases: BaseDirs,
    /// Whether the server's own files are known, so that all others are foreign.
    is_watching: Cell<bool>,
}

/// A file or directory that a restart needs.
pub(super) struct NeededFile<D: Disk> {
    pub path: PathBuf,
    pub kind: Kind<D>,
    /// The file that belongs at `path`, if it is open.
    pub held: Option<Rc<HeldFile>>,
    /// Whether another program has changed the held file.
    pub is_overwritten: bool,
}

/// What a needed file is.
pub(super) enum Kind<D: Disk> {
    Lock,
    Directory,
    Identity,
    Epochs,
    /// A small file that is not written in place.
    Record,
    /// The snapshot from which the log continues. Any snapshot at `seq` or later can replace it.
    Snapshot {
        seq: u64,
    },
    Segment {
        log: Rc<Log<D>>,
        segment: NeededSegment,
    },
    /// A file that must not exist, because the server has neither written it nor found it at its start.
    Foreign,
}

impl<D: Disk> NeededFile<D> {
    /// Returns whether it can be restored without a new snapshot.
    pub(super) fn can_be_restored(&self) -> bool {
        match self.kind {
            Kind::Lock | Kind::Directory | Kind::Foreign => true,
            Kind::Identity | Kind::Epochs | Kind::Record => self.held.is_some(),
            Kind::Snapshot { .. } | Kind::Segment { .. } => self.held.is_some() && !self.is_overwritten,
        }
    }

    fn is_same(&self, other: &NeededFile<D>) -> bool {
        self.path == other.path && self.held.as_ref().map(Rc::as_ptr) == other.held.as_ref().map(Rc::as_ptr)
    }
}

impl<D: Disk> NeededFiles<D> {
    /// Creates a search that reports no foreign files until it [begins watching](NeededFiles::begin_watching).
    pub(super) fn new(
        disk: D,
        generations: Rc<Generations<D>>,
        own: Rc<OwnFiles<D>>,
        epochs: Rc<EpochFile<D>>,
    ) -> NeededFiles<D> {
        NeededFiles {
            disk,
            generations,
            own,
            epochs,
            bases: BaseDirs::default(),
            is_watching: Cell::new(false),
        }
    }

    /// Returns the base directories and their locks.
    pub(super) fn bases(&self) -> &BaseDirs {
        &self.bases
    }

    /// Sets the times of the needed files, and of the directories around them, to the present.
    pub(super) async fn touch(&self) {
        let DataPaths { base, log_base, .. } = self.generations.paths();
        let mut paths: Vec<PathBuf> = self.needed_files().into_iter().map(|file| file.path).collect();
        for base in [base, log_base] {
            let names = self.disk.names_async(&base).await.unwrap_or_default();
            paths.extend(names.iter().map(|name| base.join(name)));
            // The base directory, and `version-2`.
            paths.extend(base.ancestors().take(2).map(Path::to_owned));
        }
        paths.sort();
        paths.dedup();

        for path in paths {
            if let Err(error) = self.disk.touch(&path).await {
                tracing::debug!(path = %path.display(), "cannot update the file's times: {error}");
            }
        }
    }

    /// Returns the paths that a search examines.
    pub(super) fn paths(&self) -> Vec<PathBuf> {
        let mut paths: Vec<PathBuf> = self.needed_files().into_iter().map(|file| file.path).collect();
        for (path, _) in self.small_files() {
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
        paths
    }

    /// Returns the needed files that are lost, in the order in which to restore them, and then the foreign ones.
    pub(super) async fn lost_files(&self) -> io::Result<Vec<NeededFile<D>>> {
        let mut lost = self.changed_files().await?;
        // Reading only the newest files is cheap, and enough to notice another program. Once there is a sign of one,
        // all files are read, because it may have added older ones too.
        if lost.is_empty() && self.foreign_files(Search::Newest).await.is_empty() {
            return Ok(lost);
        }
        let mut foreign = self.foreign_files(Search::All).await;

        // Restoring a file also sets aside the one that has taken its name.
        foreign.retain(|path| !lost.iter().any(|file| file.path == *path && file.can_be_restored()));
        lost.extend(foreign.into_iter().map(|path| self.needed_file(path, Kind::Foreign)));
        Ok(lost)
    }

    /// Records the base directories, and the small files that exist as the server's own. Any others are then foreign.
    pub(super) async fn begin_watching(&self) {
        let paths = self.generations.paths();
        self.bases.add(&self.disk, &paths.base).await;
        self.bases.add(&self.disk, &paths.log_base).await;
        for (path, _) in self.small_files() {
            let found = self.disk.metadata_async(&path).await;
            if !found.is_err_and(|error| is_missing(&error)) {
                self.own.add(&path);
            }
        }
        self.is_watching.set(true);
    }

    /// Holds the files that have become needed, and releases those that no longer are.
    pub(super) async fn hold(&self, log_end: &LogEnd<D>) -> io::Result<()> {
        for (path, _) in self.small_files() {
            if self.own.is_unread(&path) {
                let _recording = log_end.lock().await;
                // A promise is never taken from the file, which may have been overwritten already.
                let known_contents = || self.epochs.contents_of(&path);
                self.own.read_small_file(&path, known_contents).await?;
            }
        }
        self.hold_state_files().await
    }

    /// Like [`hold`](NeededFiles::hold), but holds only snapshots and segments.
    async fn hold_state_files(&self) -> io::Result<()> {
        for (paths, log) in self.generations.with_logs() {
            let dir = paths.snapshots();
            self.own.hold_newest_snapshot(&dir, &log).await?;
            log.hold_segments(self.own.held_snapshot(&dir).unwrap_or(0)).await?;
        }

        let needed = self.needed_files();
        self.own
            .held()
            .retain(|path| needed.iter().any(|file| file.path == path));
        let small_files = self.small_files();
        let is_small = |path: &Path| small_files.iter().any(|(small, _)| small == path);
        self.own
            .retain(|path| is_small(path) || self.own.held().get(path).is_some());
        Ok(())
    }

    /// Returns the needed files that are missing, replaced or overwritten.
    async fn changed_files(&self) -> io::Result<Vec<NeededFile<D>>> {
        for (paths, log) in self.generations.with_logs() {
            let snapshot_seq = self.own.held_snapshot(&paths.snapshots()).unwrap_or(0);
            log.compare_segments(snapshot_seq.max(log.oldest())).await?;
        }
        let mut needed = self.needed_files();
        self.compare_contents(&mut needed).await?;

        let paths = needed.iter().map(|file| file.path.clone()).collect();
        let all_found = self.disk.metadata_of_all(paths).await?;
        let mut lost = Vec::new();
        for (file, found) in needed.into_iter().zip(all_found) {
            if file.is_overwritten || !self.is_in_place(&file, found)? {
                lost.push(file);
            }
        }
        if lost.is_empty() {
            return Ok(lost);
        }

        if self.hold_state_files().await.is_err() {
            // A newer snapshot may exist, for example if no descriptor is left to find it. Other losses are certain.
            lost.retain(|file| !matches!(file.kind, Kind::Snapshot { .. }));
        }
        let needed = self.needed_files();
        lost.retain(|file| needed.iter().any(|other| other.is_same(file)));
        Ok(lost)
    }

    /// Marks those of the `files` as overwritten that differ from their remembered contents.
    async fn compare_contents(&self, files: &mut [NeededFile<D>]) -> io::Result<()> {
        let mut compared = Vec::new();
        let mut expected = Vec::new();
        for file in files {
            if let (Some(held), Some(sample)) = (file.held.clone(), self.own.sample(&file.path)) {
                let samples = vec![Sample::clone(&sample)];
                expected.push(Expected { file: held, samples });
                compared.push((file, sample));
            }
        }

        let are_intact = compare(&self.disk, &expected).await?;
        for ((file, sample), is_intact) in compared.into_iter().zip(are_intact) {
            // The store itself may have written the file meanwhile.
            let is_still_expected = self.own.sample(&file.path).is_some_and(|now| Rc::ptr_eq(&now, &sample));
            file.is_overwritten = is_still_expected && !is_intact;
        }
        Ok(())
    }

    /// Returns the foreign files. Those in a directory that cannot be listed are left to a later search.
    async fn foreign_files(&self, search: Search) -> Vec<PathBuf> {
        let mut foreign = Vec::new();
        if !self.is_watching.get() {
            return foreign;
        }

        let small_paths = self.small_files().map(|(path, _)| path);
        let all_found = self
            .disk
            .metadata_of_all(small_paths.to_vec())
            .await
            .unwrap_or_default();
        for (path, found) in small_paths.into_iter().zip(all_found) {
            if found.is_ok() && !self.own.is_own(&path) {
                foreign.push(path);
            }
        }
        for (paths, log) in self.generations.with_logs() {
            let snapshots = self.own.foreign_snapshots(&paths.snapshots(), &log, search).await;
            foreign.extend(snapshots.unwrap_or_default());
            foreign.extend(log.foreign_segments(search).await.unwrap_or_default());
        }
        foreign
    }

    fn is_in_place(&self, file: &NeededFile<D>, found: io::Result<Metadata>) -> io::Result<bool> {
        let found = match found {
            Err(error) if is_missing(&error) => return Ok(false),
            found => found?,
        };
        Ok(match (&file.kind, &file.held) {
            (Kind::Lock, _) => self.bases.has_locked(&found),
            (Kind::Directory, _) => found.is_dir,
            (_, Some(held)) => held.metadata.is_same_file(&found),
            (_, None) => true,
        })
    }

    /// Returns the needed files. The identity precedes all data, so that a server that dies while it restores them
    /// knows at its next start that some are missing.
    fn needed_files(&self) -> Vec<NeededFile<D>> {
        let generations = self.generations.with_logs();
        let mut needed = Vec::new();
        for path in self.bases.lock_paths() {
            needed.push(self.needed_file(path, Kind::Lock));
        }
        for (paths, _) in &generations {
            needed.push(self.needed_file(paths.snapshots(), Kind::Directory));
            needed.push(self.needed_file(paths.log(), Kind::Directory));
        }
        for (path, kind) in self.small_files() {
            // Not every server has all of them.
            if self.own.held().get(&path).is_some() {
                needed.push(self.needed_file(path, kind));
            }
        }
        for (paths, log) in &generations {
            self.add_state_files(&paths.snapshots(), log, &mut needed);
        }
        needed
    }

    /// Adds the snapshot in `dir` and the segments of `log` that recovery would read.
    fn add_state_files(&self, dir: &Path, log: &Rc<Log<D>>, needed: &mut Vec<NeededFile<D>>) {
        let held_seq = self.own.held_snapshot(dir);
        // If the log has been purged beyond the held snapshot, a newer one is needed.
        let seq = held_seq.unwrap_or(0).max(log.oldest());
        if held_seq.is_some() || seq > 0 {
            needed.push(self.needed_file(dir.join(snapshot::name(seq)), Kind::Snapshot { seq }));
        }

        for segment in log.needed_segments(seq) {
            needed.push(NeededFile {
                path: segment.path.clone(),
                held: segment.held.clone(),
                is_overwritten: segment.is_overwritten,
                kind: Kind::Segment {
                    log: Rc::clone(log),
                    segment,
                },
            });
        }
    }

    fn needed_file(&self, path: PathBuf, kind: Kind<D>) -> NeededFile<D> {
        NeededFile {
            held: self.own.held().get(&path),
            is_overwritten: false,
            path,
            kind,
        }
    }

    fn small_files(&self) -> [(PathBuf, Kind<D>); 4] {
        let paths = self.generations.paths();
        [
            (paths.identity(), Kind::Identity),
            (paths.register(), Kind::Epochs),
            (paths.committed_members(), Kind::Record),
            (paths.owner(), Kind::Record),
        ]
    }
}
