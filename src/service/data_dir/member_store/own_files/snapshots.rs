//! Tells the server's own snapshots from those that another program has put next to them, and holds the newest.
//!
//! Invariant: only a snapshot that the server has written, or has found at its start, is held.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ids::Zxid;
use shared::file_guard::{FileGuard, Origin};
use storage::held::is_missing;
use storage::log::Search;
use storage::snapshot::Trailer;
use storage::{Disk, Log, snapshot};

use super::OwnFiles;
use crate::snapshot::Lineage;

/// The most times that the snapshots are listed in a row. A purge may remove the newest listed one before it is opened.
const LISTINGS_MAX: usize = 3;

impl<D: Disk> OwnFiles<D> {
    /// Registers the snapshots that recovery has found in `dir` with `guard`, and uses that from now on.
    pub(crate) fn share_snapshots(&self, guard: Arc<FileGuard>, dir: &Path, log: &Log<D>) {
        let found = self.found_snapshots.take();
        for seq in found.seqs {
            guard.register(dir, seq, None);
        }
        if let Some((seq, metadata)) = found.loaded {
            guard.register(dir, seq, Some(&metadata));
        }
        guard.watch(dir, log.salt());
        self.guard.replace(guard);
    }

    /// Returns the state that is shared with the snapshot writer.
    pub(crate) fn guard(&self) -> Arc<FileGuard> {
        Arc::clone(&self.guard.borrow())
    }

    /// Holds the newest snapshot in `dir` instead of older ones.
    pub(crate) async fn release_old_snapshots(&self, dir: &Path, log: &Log<D>) {
        if let Err(error) = self.hold_newest_snapshot(dir, log).await {
            tracing::debug!("cannot open the newest snapshot: {error}");
        }
        let newest = self.held_snapshot(dir).unwrap_or(0);
        self.held
            .retain(|path| seq_in(dir, path).is_none_or(|seq| seq == newest));
    }

    /// Releases the snapshots in `dir` that contain transactions after `last`.
    pub(crate) fn release_snapshots_above(&self, dir: &Path, last: Zxid) {
        self.held
            .retain(|path| seq_in(dir, path).is_none_or(|seq| seq <= last.to_u64()));
    }

    /// Returns the seq of the newest held snapshot in `dir`.
    pub(crate) fn held_snapshot(&self, dir: &Path) -> Option<u64> {
        self.held.paths().iter().filter_map(|path| seq_in(dir, path)).max()
    }

    /// Holds the newest own snapshot in `dir` that has a trailer, unless it is older than the held one.
    pub(crate) async fn hold_newest_snapshot(&self, dir: &Path, log: &Log<D>) -> io::Result<()> {
        for _ in 0..LISTINGS_MAX {
            match self.try_to_hold_newest_snapshot(dir, log).await {
                Err(error) if is_missing(&error) => {}
                held => return held,
            }
        }
        Ok(())
    }

    /// Returns the snapshots in `dir` that belong to another server or to an earlier time.
    pub(crate) async fn foreign_snapshots(&self, dir: &Path, log: &Log<D>, search: Search) -> io::Result<Vec<PathBuf>> {
        let held_seq = self.held_snapshot(dir);
        let seqs = self.list_snapshots(dir).await?;
        let guard = self.guard();
        if search == Search::Newest {
            // Nothing is lost, so this is the right directory, and the snapshots that it lacks were purged.
            guard.retain_snapshots(dir, |seq| Some(seq) >= held_seq || seqs.contains(&seq));
        }

        let mut foreign = Vec::new();
        for seq in seqs {
            let path = dir.join(snapshot::name(seq));
            let is_read = search == Search::All || Some(seq) > held_seq;
            let trailer = if is_read && let Ok(file) = self.disk.hold(&path).await {
                Trailer::read(&self.disk, &file).await
            } else {
                None
            };
            let is_foreign = match (guard.origin(dir, seq), trailer) {
                (Origin::Foreign, _) => true,
                (Origin::Own(known), Some(trailer)) => !known.contains(&trailer.metadata),
                (Origin::Found, Some(trailer)) if Some(seq) != held_seq => {
                    let salt = Lineage::parse(&trailer.metadata).log_salt;
                    salt.is_some_and(|salt| salt != log.salt())
                }
                (Origin::Own(_) | Origin::Found, _) => false,
            };
            if is_foreign {
                foreign.push(path);
            }
        }
        Ok(foreign)
    }

    async fn try_to_hold_newest_snapshot(&self, dir: &Path, log: &Log<D>) -> io::Result<()> {
        let seqs = self.list_snapshots(dir).await?;
        let held_seq = self.held_snapshot(dir).unwrap_or(0);
        for &seq in seqs.range(held_seq..).rev() {
            let is_candidate = match self.guard().origin(dir, seq) {
                Origin::Foreign => false,
                Origin::Found => seq <= log.last_seq(),
                Origin::Own(_) => true,
            };
            if is_candidate && self.hold_snapshot(dir, seq).await? {
                break;
            }
        }
        Ok(())
    }

    /// Holds the snapshot at `seq` if the file is the server's own, and returns whether it is held. The server replaces
    /// a snapshot under the same name if there has been no transaction since.
    async fn hold_snapshot(&self, dir: &Path, seq: u64) -> io::Result<bool> {
        let path = dir.join(snapshot::name(seq));
        let found = self.disk.metadata_async(&path).await?;
        let held = self.held.get(&path);
        if held.as_ref().is_some_and(|held| held.metadata.is_same_file(&found)) {
            return Ok(true);
        }
        if found.is_dir {
            return Ok(false);
        }

        let file = self.disk.hold(&path).await?;
        // The scrubber verifies the rest.
        let trailer = Trailer::read(&self.disk, &file).await;
        let Some(trailer) = trailer.filter(|trailer| trailer.seq == seq) else {
            return Ok(false);
        };
        let is_own = match self.guard().origin(dir, seq) {
            Origin::Foreign => false,
            Origin::Found => held.is_none(),
            Origin::Own(known) => known.contains(&trailer.metadata),
        };
        if is_own {
            self.held.insert(&path, file);
            self.set(&path, trailer.sample);
        }
        Ok(is_own)
    }

    async fn list_snapshots(&self, dir: &Path) -> io::Result<BTreeSet<u64>> {
        let names = self.disk.names_async(dir).await?;
        Ok(names.iter().filter_map(|name| snapshot::seq_of(name)).collect())
    }
}

/// Returns the seq of `path` if it is a snapshot in `dir`.
fn seq_in(dir: &Path, path: &Path) -> Option<u64> {
    snapshot::seq_of(path.strip_prefix(dir).ok()?.to_str()?)
}
