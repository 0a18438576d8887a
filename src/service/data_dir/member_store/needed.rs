//! The files and directories that a restart needs: which they are, which of them another program has removed, replaced
//! or overwritten, and which files it has added that a restart would read.
//!
//! They are the locks, the registers, the committed member list, and for the current and a staged generation the
//! directories, the newest snapshot and the segments after it.
//!
//! Invariant: a file is reported as lost only if it is still needed after it was found missing. The server's own purges
//! run concurrently, but they make a file unnecessary before they remove it. Its other changes do not overlap with a
//! search (see `restoring`).

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use storage::disk::{ChangeMark, HeldFile, Metadata};
use storage::held::{Expected, Sample, compare, is_missing};
use storage::log::{NeededSegment, Search};
use storage::{Disk, Log, snapshot};

use super::MemberStore;
use crate::recovery::data_paths::DataPaths;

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

impl<D: Disk> MemberStore<D>
where
    D::Map: Send,
{
    /// Sets the times of the needed files and directories to the present, so that a job that removes old files spares
    /// them.
    pub async fn touch_files(&self) {
        let DataPaths { base, log_base, .. } = self.paths();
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

    /// Returns the marks of the files and directories that [`restore_files`](MemberStore::restore_files) examines, or
    /// `None` if they are unknown.
    pub async fn change_marks(&self) -> Option<Vec<Option<ChangeMark>>> {
        let mut paths: Vec<PathBuf> = self.needed_files().into_iter().map(|file| file.path).collect();
        for (path, _) in self.small_files() {
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
        paths.extend(self.texts.paths());
        self.disk.change_marks(paths).await.ok()
    }

    /// Returns the needed files that are lost, in the order in which to restore them, and then the foreign ones.
    pub(super) async fn lost_files(&self) -> io::Result<Vec<NeededFile<D>>> {
        let mut lost = self.changed_files().await?;
        let mut foreign = Vec::new();
        if lost.is_empty() {
            foreign = self.foreign_files(Search::Newest).await;
        }
        if !lost.is_empty() || !foreign.is_empty() {
            foreign = self.foreign_files(Search::All).await;
        }

        // Restoring a file also sets aside the one that has taken its name.
        foreign.retain(|path| !lost.iter().any(|file| file.path == *path && file.can_be_restored()));
        lost.extend(foreign.into_iter().map(|path| self.needed_file(path, Kind::Foreign)));
        Ok(lost)
    }

    /// Records the small files that exist as the server's own.
    pub(super) async fn find_small_files(&self) {
        for (path, _) in self.small_files() {
            let found = self.disk.metadata_async(&path).await;
            if !found.is_err_and(|error| is_missing(&error)) {
                self.contents.add(&path);
            }
        }
    }

    /// Holds the files that have become needed, and releases those that no longer are.
    pub(super) async fn hold_needed_files(&self) -> io::Result<()> {
        for (path, _) in self.small_files() {
            if self.contents.is_unread(&path) {
                let _recording = self.recording.lock().await;
                self.read_small_file(&path).await?;
            }
        }
        self.hold_state_files().await
    }

    /// Like [`hold_needed_files`](MemberStore::hold_needed_files), but holds only snapshots and segments.
    async fn hold_state_files(&self) -> io::Result<()> {
        for (paths, log) in self.generations() {
            let dir = paths.snapshots();
            self.hold_newest_snapshot(&dir, &log).await?;
            log.hold_segments(self.held_snapshot(&dir).unwrap_or(0)).await?;
        }

        let needed = self.needed_files();
        self.held.retain(|path| needed.iter().any(|file| file.path == path));
        let small_files = self.small_files();
        let is_small = |path: &Path| small_files.iter().any(|(small, _)| small == path);
        self.contents
            .retain(|path| is_small(path) || self.held.get(path).is_some());
        Ok(())
    }

    /// Holds a small file that the server has just found or written, and remembers its contents.
    pub(super) async fn read_small_file(&self, path: &Path) -> io::Result<()> {
        if !self.contents.is_unread(path) {
            return Ok(());
        }
        self.held.hold_if_new(&self.disk, path).await?;
        let Some(held) = self.held.get(path) else { return Ok(()) };
        // A promise is never taken from the file, which may have been overwritten already.
        let register = self
            .register
            .borrow()
            .clone()
            .filter(|_| path == self.paths().register());
        let sample = match register.and_then(|register| register.contents()) {
            Some(bytes) => Sample::new(0, &bytes),
            None => Sample::of_whole(&self.disk, &held).await?,
        };
        if self.contents.is_unread(path) {
            self.contents.set(path, sample);
        }
        Ok(())
    }

    /// Returns the needed files that are missing, replaced or overwritten.
    async fn changed_files(&self) -> io::Result<Vec<NeededFile<D>>> {
        for (paths, log) in self.generations() {
            let snapshot_seq = self.held_snapshot(&paths.snapshots()).unwrap_or(0);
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
            if let (Some(held), Some(sample)) = (file.held.clone(), self.contents.get(&file.path)) {
                let samples = vec![Sample::clone(&sample)];
                expected.push(Expected { file: held, samples });
                compared.push((file, sample));
            }
        }

        let are_intact = compare(&self.disk, &expected).await?;
        for ((file, sample), is_intact) in compared.into_iter().zip(are_intact) {
            // The store itself may have written the file meanwhile.
            let is_still_expected = self
                .contents
                .get(&file.path)
                .is_some_and(|now| Rc::ptr_eq(&now, &sample));
            file.is_overwritten = is_still_expected && !is_intact;
        }
        Ok(())
    }

    /// Returns the foreign files. Those in a directory that cannot be listed are left to a later search.
    async fn foreign_files(&self, search: Search) -> Vec<PathBuf> {
        let mut foreign = Vec::new();
        if !self.restoration.is_watching() {
            return foreign;
        }

        let small_paths = self.small_files().map(|(path, _)| path);
        let all_found = self
            .disk
            .metadata_of_all(small_paths.to_vec())
            .await
            .unwrap_or_default();
        for (path, found) in small_paths.into_iter().zip(all_found) {
            if found.is_ok() && !self.contents.is_own(&path) {
                foreign.push(path);
            }
        }
        for (paths, log) in self.generations() {
            let snapshots = self.foreign_snapshots(&paths.snapshots(), &log, search).await;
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
        let generations = self.generations();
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
            if self.held.get(&path).is_some() {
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
        let held_seq = self.held_snapshot(dir);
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
            held: self.held.get(&path),
            is_overwritten: false,
            path,
            kind,
        }
    }

    fn small_files(&self) -> [(PathBuf, Kind<D>); 4] {
        let paths = self.paths();
        [
            (paths.identity(), Kind::Identity),
            (paths.register(), Kind::Epochs),
            (paths.committed_members(), Kind::Record),
            (paths.owner(), Kind::Record),
        ]
    }

    /// Returns the current generation, and then the staged one if it has a log.
    pub(super) fn generations(&self) -> Vec<(DataPaths, Rc<Log<D>>)> {
        match self.parked.borrow().clone() {
            Some(parked) => vec![(self.paths(), parked), (self.next_paths(), self.log.log())],
            None => vec![(self.paths(), self.log.log())],
        }
    }
}
