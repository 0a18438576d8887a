//! The file that stores the positions of backups, so that a restart does not release their log.
//!
//! It is a mirrored file whose value has 12 bytes for each backup: its id and its zxid, in big-endian order.
//!
//! The file may be behind the backups, because an earlier position only keeps more log. A server that cannot read or
//! write it keeps running: a backup reports the gap if its log is purged.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use ids::Zxid;
use shared::channels::BackupPosition;
use storage::Disk;
use storage::mirrored::{self, Contents};

const NAME: &str = "backup-positions";
const RECORD_LEN: usize = size_of::<u32>() + size_of::<u64>();
/// The pause between two saves while backups only advance. `backup --follow` advances every second.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// The file, and what it contains.
pub(super) struct PositionsFile<D> {
    disk: D,
    dir: PathBuf,
    saved: Vec<BackupPosition>,
    /// When a save was last attempted, or the file was read.
    attempted: Instant,
    is_failing: bool,
}

impl<D: Disk> PositionsFile<D> {
    /// Reads the file in `dir`, if there is one.
    pub(crate) fn open(disk: D, dir: PathBuf, now: Instant) -> PositionsFile<D> {
        let path = dir.join(NAME);
        let saved = match mirrored::read(&disk, &path) {
            Ok(Contents::Value { value, .. }) => decode(&value),
            Ok(Contents::Missing) => Vec::new(),
            Ok(Contents::Damaged | Contents::Version(_)) | Err(_) => {
                tracing::warn!(
                    "cannot read {}, so the log that backups need may be purged; run `ringkeeper backup` now",
                    path.display()
                );
                Vec::new()
            }
        };
        PositionsFile {
            disk,
            dir,
            saved,
            attempted: now,
            is_failing: false,
        }
    }

    /// Returns the positions in the file.
    pub(crate) fn positions(&self) -> &[BackupPosition] {
        &self.saved
    }

    /// Saves `positions` at once if one of them needs log that the file does not keep, and otherwise at intervals.
    pub(crate) async fn update(&mut self, positions: Vec<BackupPosition>, now: Instant) {
        let is_urgent = !self.is_failing && !positions.iter().all(|position| self.covers(*position));
        let is_due = now.duration_since(self.attempted) >= SAVE_INTERVAL;
        if positions == self.saved || !(is_urgent || is_due) {
            return;
        }

        self.attempted = now;
        let result = mirrored::save(&self.disk, &self.dir, NAME, &encode(&positions)).await;
        match &result {
            Ok(()) => self.saved = positions,
            Err(error) if !self.is_failing => tracing::warn!(
                "cannot save {}: {error}; until a retry succeeds, a restart may purge the log that backups need",
                self.dir.join(NAME).display()
            ),
            Err(_) => {}
        }
        self.is_failing = result.is_err();
    }

    fn covers(&self, position: BackupPosition) -> bool {
        let mut saved = self.saved.iter();
        saved.any(|saved| saved.backup == position.backup && saved.after <= position.after)
    }
}

fn encode(positions: &[BackupPosition]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for position in positions {
        bytes.extend(position.backup.to_be_bytes());
        bytes.extend(position.after.to_u64().to_be_bytes());
    }
    bytes
}

fn decode(bytes: &[u8]) -> Vec<BackupPosition> {
    let (records, _) = bytes.as_chunks::<RECORD_LEN>();
    let position = |&[a, b, c, d, zxid @ ..]: &[u8; RECORD_LEN]| BackupPosition {
        backup: u32::from_be_bytes([a, b, c, d]),
        after: Zxid::from_u64(u64::from_be_bytes(zxid)),
    };
    records.iter().map(position).collect()
}

#[cfg(test)]
mod tests {
    use storage::MemDisk;
    use storage::mem::block_on;

    use super::*;

    fn position(backup: u32, after: u64) -> BackupPosition {
        BackupPosition {
            backup,
            after: Zxid::from_u64(after),
        }
    }

    #[test]
    fn the_encoding_is_stable() {
        let bytes = b"\0\0\0\x07\0\0\0\x01\0\0\0\x02";
        let positions = [position(7, 0x1_0000_0002)];
        assert_eq!(encode(&positions), bytes);
        assert_eq!(decode(bytes), positions);
    }

    #[test]
    fn only_a_backup_that_advances_waits_for_its_save() {
        let disk = MemDisk::new();
        let dir = PathBuf::from("/data");
        block_on(disk.create_dir(&dir)).unwrap();
        let start = Instant::now();
        let mut file = PositionsFile::open(disk.clone(), dir.clone(), start);
        let mut durable_after = |positions: &[BackupPosition], now| {
            block_on(file.update(positions.to_vec(), now));
            PositionsFile::open(disk.crash(), dir.clone(), now).saved
        };

        let [earlier, first, later] = [4, 5, 6].map(|after| [position(1, after)]);
        assert_eq!(durable_after(&first, start), first);
        assert_eq!(durable_after(&earlier, start), earlier);
        assert_eq!(durable_after(&later, start), earlier);
        assert_eq!(durable_after(&later, start + SAVE_INTERVAL), later);

        let two = [position(1, 6), position(2, 9)];
        assert_eq!(durable_after(&two, start + SAVE_INTERVAL), two);
    }
}
