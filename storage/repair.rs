//! Repair: truncates a damaged log where the damage begins. Opening a log never does this; the caller must request it.
//!
//! Before anything is changed, the removed data is saved next to the log as `cut.<segment>.<offset>`, including whole
//! segments. A file saved by an earlier repair is never overwritten; the new one gets a numeric suffix.
//!
//! Unreadable pages are saved as zeros. They are rewritten when the log is wiped, which makes most disks remap the bad
//! sector.
//!
//! Later segments are set aside first and the damaged one is handled last. An interrupted repair therefore leaves a log
//! that is either still reported as damaged, or repaired.
//!
//! This module does not judge whether the removed data mattered. Acknowledged records may be lost, and the caller must
//! report that.

use std::path::{Path, PathBuf};

use crate::disk::{
    BLOCK, Disk, DiskFile, DiskMap, Entry, OpenMode, Strategy, UNREADABLE, block_down, never_stop, write_padded,
};
use crate::error::{OpenError, RepairError};
use crate::log::LogOptions;
use crate::prepare;
use crate::recover::{self, Damage, LogScanError, wipe};
use crate::segment;

/// Bytes copied at a time.
const COPY_LEN: usize = 1 << 20;

/// What a repair did.
#[derive(Debug)]
pub struct Repaired {
    /// The damage that was found.
    pub damage: OpenError,
    /// The log's last seq after the repair.
    pub last_seq: u64,
    /// The files that hold the removed data.
    pub saved: Vec<PathBuf>,
}

/// Truncates the log in `options.dir` at its damage. `from_seq` is the seq of the snapshot that the log continues.
///
/// The caller must hold the directory's lock.
///
/// # Errors
/// If the log is not damaged, if truncation cannot fix it, or if a system call fails. In the last case the call can be
/// retried.
pub async fn repair<D: Disk>(disk: &D, options: &LogOptions, from_seq: u64) -> Result<Repaired, RepairError> {
    let damage = match recover::examine(disk, options, from_seq).await {
        Ok(_) => return Err(RepairError::NotDamaged),
        Err(LogScanError::Other(error)) => return Err(RepairError::Hopeless(error)),
        Err(LogScanError::Damage(damage)) => damage,
    };

    let repairer = Repairer { disk, options };
    let saved = repairer.truncate_log(&damage).await?;
    let last_seq = repairer.finish(from_seq).await?;
    Ok(Repaired {
        damage: damage.error,
        last_seq,
        saved,
    })
}

struct Repairer<'a, D: Disk> {
    disk: &'a D,
    options: &'a LogOptions,
}

impl<D: Disk> Repairer<'_, D> {
    /// Removes everything after the damage from the log, newest first. Returns the files in which it was saved.
    async fn truncate_log(&self, damage: &Damage) -> Result<Vec<PathBuf>, RepairError> {
        let mut saved = Vec::new();
        for index in self.indices().await?.into_iter().rev() {
            let keeps_nothing = index > damage.index || (index == damage.index && damage.keep == 0);
            if keeps_nothing {
                saved.push(self.set_aside(index).await?);
            }
        }
        if damage.keep > 0 {
            saved.push(self.truncate_segment(damage.index, damage.keep).await?);
        }
        Ok(saved)
    }

    /// Makes the truncated log usable, and returns its last seq. The log may now end with a closing batch, or be gone
    /// entirely.
    async fn finish(&self, from_seq: u64) -> Result<u64, RepairError> {
        // Examine the log at most twice. The first examination may find that a segment has to be created, and the
        // second verifies the result.
        for _ in 0..2 {
            match recover::examine(self.disk, self.options, from_seq).await {
                Ok(scan) if scan.end.is_some() => return Ok(scan.recovered.last_seq),
                Ok(_) => self.recreate_log(from_seq).await?,
                Err(LogScanError::Other(OpenError::NoLog { .. })) => self.recreate_log(from_seq).await?,
                Err(LogScanError::Damage(Damage {
                    index,
                    error: OpenError::Missing { .. },
                    ..
                })) => self.add_successor(index).await?,
                Err(error) => return Err(RepairError::Hopeless(error.into())),
            }
        }

        let path = self.options.dir.clone();
        let source = std::io::Error::other("the recreated log cannot be read");
        Err(RepairError::Io {
            action: "repair",
            path,
            source,
        })
    }

    /// Renames a whole segment out of the log.
    async fn set_aside(&self, index: u64) -> Result<PathBuf, RepairError> {
        let path = self.path(index);
        let saved = self.saved_path(index, 0).await?;
        self.disk
            .rename(&path, &saved)
            .await
            .map_err(io_error("rename", &path))?;
        self.sync_dir().await?;
        Ok(saved)
    }

    /// Saves the bytes of a segment after `keep`, then wipes them.
    async fn truncate_segment(&self, index: u64, keep: u64) -> Result<PathBuf, RepairError> {
        let path = self.path(index);
        let saved = self.saved_path(index, keep).await?;
        let map = self.disk.map(&path).map_err(io_error("map", &path))?;
        let tail = map[block_down(keep) as usize..keep as usize].to_vec();
        let len = map.len() as u64;
        if map.lost().is_some() {
            // The block that holds the end of the log was readable when the log was examined, but is not any more. Give
            // up: the next repair finds this new damage and truncates before it.
            return Err(io_error("read", &path)(std::io::Error::other(UNREADABLE)));
        }

        self.save_from(&map, keep, &path, &saved).await?;
        drop(map);

        let file = self
            .disk
            .open(&path, OpenMode::Existing, self.options.strategy)
            .await
            .map_err(io_error("open", &path))?;
        wipe(&file, &tail, keep, block_down(len))
            .await
            .map_err(io_error("wipe", &path))?;
        file.sync().await.map_err(io_error("sync", &path))?;
        Ok(saved)
    }

    /// Durably copies the segment at `path`, which is mapped as `map`, from `offset` on to the new file `saved`.
    async fn save_from(&self, map: &D::Map, offset: u64, path: &Path, saved: &Path) -> Result<(), RepairError> {
        let copy = self
            .disk
            .open(saved, OpenMode::Fresh, Strategy::Buffered)
            .await
            .map_err(io_error("create", saved))?;
        for (number, piece) in map[offset as usize..].chunks(COPY_LEN).enumerate() {
            write_padded(&copy, piece, (number * COPY_LEN) as u64)
                .await
                .map_err(io_error("write", saved))?;
        }

        if let Some(offset) = map.lost() {
            tracing::warn!(
                path = %path.display(),
                offset,
                "unreadable pages are saved as zeros in {}",
                saved.display()
            );
        }

        copy.sync().await.map_err(io_error("sync", saved))?;
        self.sync_dir().await
    }

    /// Creates a new first segment. Its index is above all earlier ones, so that a saved segment cannot be mistaken for
    /// it.
    async fn recreate_log(&self, from_seq: u64) -> Result<(), RepairError> {
        let names = self.list().await?;
        let highest = names
            .iter()
            .filter_map(|entry| saved_index(&entry.name))
            .max()
            .unwrap_or(0);
        recover::create(self.disk, self.options, highest + 1, from_seq)
            .await
            .map_err(RepairError::Hopeless)
    }

    /// Creates the empty segment that must follow a closed one.
    async fn add_successor(&self, index: u64) -> Result<(), RepairError> {
        let created = prepare::create_segment(self.disk, self.options, index, &[], never_stop).await;
        created.map_err(|step| io_error(step.action, &self.path(index))(step.source))?;
        Ok(())
    }

    async fn list(&self) -> Result<Vec<Entry>, RepairError> {
        let dir = &self.options.dir;
        self.disk.list(dir).await.map_err(io_error("list", dir))
    }

    /// Returns the indices of the segments, oldest first.
    async fn indices(&self) -> Result<Vec<u64>, RepairError> {
        let entries = self.list().await?;
        let mut indices: Vec<u64> = entries
            .iter()
            .filter_map(|entry| segment::index_of(&entry.name))
            .collect();
        indices.sort_unstable();
        Ok(indices)
    }

    async fn sync_dir(&self) -> Result<(), RepairError> {
        self.disk
            .sync_dir(&self.options.dir)
            .await
            .map_err(io_error("sync the directory", &self.options.dir))
    }

    fn path(&self, index: u64) -> PathBuf {
        self.options.dir.join(segment::name(index))
    }

    /// Returns an unused name for saved data. An existing file may be the only copy of what an interrupted repair has
    /// wiped.
    async fn saved_path(&self, index: u64, offset: u64) -> Result<PathBuf, RepairError> {
        let entries = self.list().await?;
        let first_choice = format!("cut.{index:016x}.{offset:08x}");
        let mut name = first_choice.clone();
        let mut suffix = 1;
        while entries.iter().any(|entry| entry.name == name) {
            suffix += 1;
            name = format!("{first_choice}.{suffix}");
        }
        Ok(self.options.dir.join(name))
    }
}

/// Returns the index of the segment that a saved file came from.
fn saved_index(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("cut.")?.split('.').next()?;
    u64::from_str_radix(digits, 16).ok()
}

/// Returns a function for `map_err` that adds the failed operation and its file to an I/O error.
fn io_error(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> RepairError {
    move |source| RepairError::Io {
        action,
        path: path.to_owned(),
        source,
    }
}

const _: () = assert!(
    COPY_LEN.is_multiple_of(BLOCK),
    "all pieces but the last must be whole blocks"
);

#[cfg(test)]
mod tests;
