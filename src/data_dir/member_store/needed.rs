//! The files and directories that a restart needs: which they are, and which of them another program has removed or
//! replaced.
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

use ids::Zxid;
use storage::disk::{HeldFile, Metadata};
use storage::held::is_missing;
use storage::{Disk, Log, SnapshotReader, snapshot};

use super::MemberStore;
use crate::recovery::data_paths::DataPaths;

/// The most times that the snapshots are listed in a row. A purge may remove the newest listed one before it is opened.
const LISTINGS_MAX: usize = 3;

/// A file or directory that a restart needs.
pub(super) struct NeededFile<D: Disk> {
    pub path: PathBuf,
    pub kind: Kind<D>,
    /// The file that belongs at `path`, if it is open.
    pub held: Option<Rc<HeldFile>>,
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
    /// See [`NeededSegment`](storage::log::NeededSegment).
    Segment {
        log: Rc<Log<D>>,
        index: u64,
        last_seq: Option<u64>,
    },
}

impl<D: Disk> NeededFile<D> {
    /// Returns whether it can be restored without a new snapshot.
    pub(super) fn can_be_restored(&self) -> bool {
        self.held.is_some() || matches!(self.kind, Kind::Lock | Kind::Directory)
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

    /// Holds the newest snapshot instead of older ones, whose removal would free no space while they are open. It does
    /// not wait for a restoration, which may need that space. The caller must keep truncations from running meanwhile.
    pub async fn release_old_snapshots(&self) {
        let (paths, log) = self.generations().swap_remove(0);
        let dir = paths.snapshots();
        if let Err(error) = self.hold_newest_snapshot(&dir, &log).await {
            tracing::debug!("cannot open the newest snapshot: {error}");
        }
        let newest = self.held_snapshot(&dir).unwrap_or(0);
        self.held
            .retain(|path| seq_in(&dir, path).is_none_or(|seq| seq == newest));
    }

    /// Returns the needed files that are missing or replaced, in the order in which to restore them.
    pub(super) async fn lost_files(&self) -> io::Result<Vec<NeededFile<D>>> {
        let needed = self.needed_files();
        let paths = needed.iter().map(|file| file.path.clone()).collect();
        let all_found = self.disk.metadata_of_all(paths).await?;
        let mut lost = Vec::new();
        for (file, found) in needed.into_iter().zip(all_found) {
            if !self.is_in_place(&file, found)? {
                lost.push(file);
            }
        }
        if lost.is_empty() {
            return Ok(lost);
        }

        if self.hold_needed_files().await.is_err() {
            // A newer snapshot may exist, for example if no descriptor is left to find it. Other losses are certain.
            lost.retain(|file| !matches!(file.kind, Kind::Snapshot { .. }));
        }
        let needed = self.needed_files();
        lost.retain(|file| needed.iter().any(|other| other.is_same(file)));
        Ok(lost)
    }

    /// Holds the files that have become needed, and releases those that no longer are.
    pub(super) async fn hold_needed_files(&self) -> io::Result<()> {
        for (path, _) in self.small_files() {
            self.held.hold_if_new(&self.disk, &path).await?;
        }
        for (paths, log) in self.generations() {
            let dir = paths.snapshots();
            self.hold_newest_snapshot(&dir, &log).await?;
            log.hold_segments(self.held_snapshot(&dir).unwrap_or(0)).await?;
        }

        let needed = self.needed_files();
        self.held.retain(|path| needed.iter().any(|file| file.path == path));
        Ok(())
    }

    /// Releases the snapshots in `dir` that contain transactions after `last`.
    pub(super) fn release_snapshots_above(&self, dir: &Path, last: Zxid) {
        self.held
            .retain(|path| seq_in(dir, path).is_none_or(|seq| seq <= last.to_u64()));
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
            let kind = Kind::Segment {
                log: Rc::clone(log),
                index: segment.index,
                last_seq: segment.last_seq,
            };
            needed.push(NeededFile {
                path: segment.path,
                kind,
                held: segment.held,
            });
        }
    }

    fn needed_file(&self, path: PathBuf, kind: Kind<D>) -> NeededFile<D> {
        let held = self.held.get(&path);
        NeededFile { path, kind, held }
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
    fn generations(&self) -> Vec<(DataPaths, Rc<Log<D>>)> {
        match self.parked.borrow().clone() {
            Some(parked) => vec![(self.paths(), parked), (self.next_paths(), self.log.log())],
            None => vec![(self.paths(), self.log.log())],
        }
    }

    /// Returns the seq of the newest held snapshot in `dir`.
    fn held_snapshot(&self, dir: &Path) -> Option<u64> {
        self.held.paths().iter().filter_map(|path| seq_in(dir, path)).max()
    }

    /// Holds the newest snapshot in `dir` that `log` reaches, unless it is older than the held one.
    async fn hold_newest_snapshot(&self, dir: &Path, log: &Log<D>) -> io::Result<()> {
        for _ in 0..LISTINGS_MAX {
            let names = match self.disk.names_async(dir).await {
                Err(error) if is_missing(&error) => break,
                names => names?,
            };
            let candidates = self.held_snapshot(dir).unwrap_or(0)..=log.last_seq();
            let seqs = names.iter().filter_map(|name| snapshot::seq_of(name));
            let Some(newest) = seqs.filter(|seq| candidates.contains(seq)).max() else {
                break;
            };
            match self.hold_snapshot(&dir.join(snapshot::name(newest)), newest).await {
                Err(error) if is_missing(&error) => {}
                held => return held,
            }
        }
        Ok(())
    }

    /// Holds the snapshot at `path`. If that has replaced the held one, it must be a snapshot at the same `seq`, such
    /// as the server writes if there has been no transaction since the last one.
    async fn hold_snapshot(&self, path: &Path, seq: u64) -> io::Result<()> {
        if let Some(held) = self.held.get(path) {
            let found = self.disk.metadata_async(path).await?;
            let is_replaced = !held.metadata.is_same_file(&found);
            if !is_replaced || found.is_dir || !self.is_snapshot(path, seq).await? {
                return Ok(());
            }
        }
        self.held.insert(path, self.disk.hold(path).await?);
        Ok(())
    }

    /// Returns whether the file at `path` begins and ends like a snapshot at `seq`. The scrubber verifies the rest.
    async fn is_snapshot(&self, path: &Path, seq: u64) -> io::Result<bool> {
        let map = self.disk.map_async(path).await?;
        let path = path.to_owned();
        let check = move || SnapshotReader::new(map, &path).is_ok_and(|reader| reader.seq() == seq);
        self.disk.unblock(check).await
    }
}

/// Returns the seq of `path` if it is a snapshot in `dir`.
fn seq_in(dir: &Path, path: &Path) -> Option<u64> {
    snapshot::seq_of(path.strip_prefix(dir).ok()?.to_str()?)
}
