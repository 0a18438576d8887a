//! The file `stamp`, by which a server notices that its data directory is a copy. It contains its own creation time,
//! which a copy of the file does not keep.
//!
//! Invariant: a directory that was not copied is never taken for a copy. Some file systems record no creation times, and
//! may give a file another inode number at each mount, so copies are not noticed there.

use std::io;

use ids::Zxid;
use storage::Disk;
use storage::disk::Metadata;

use super::data_paths::DataPaths;

/// The lowest number that is a creation time, in nanoseconds since 1970. It is in 2001. Some file systems report 0
/// instead of no time, and the stamps of version 0.6.0 can have an inode number.
const TIME_MIN_NS: u128 = 1_000_000_000_000_000_000;

/// Returns whether the data directory was copied since it was stamped.
pub(crate) fn is_copied(disk: &impl Disk, paths: &DataPaths) -> bool {
    let path = paths.stamp();
    let recorded = disk.read_text(&path).ok().and_then(|text| parse(&text));
    let actual = disk.metadata(&path).ok().and_then(creation_time);
    recorded
        .zip(actual)
        .is_some_and(|(recorded, actual)| recorded != actual)
}

/// Logs a warning if the data directory is a copy. The server starts anyway, because a directory that was moved to
/// another disk is a copy too.
pub(crate) fn warn_if_copied(disk: &impl Disk, paths: &DataPaths, last: Zxid) {
    if is_copied(disk, paths) {
        tracing::warn!(
            "{} is a file copy, whose data ends at zxid {last}. If it has replaced newer files, their later \
             transactions are missing",
            paths.base.display()
        );
    }
}

/// Gives the directory a new stamp, so that it is no longer a copy, and its earlier copies cannot pass for it.
pub(crate) async fn write(disk: &impl Disk, paths: &DataPaths) {
    // Ignore a failure, because a server must also start on a full disk.
    if let Err(error) = try_to_write(disk, paths).await {
        tracing::debug!(path = %paths.stamp().display(), "cannot write the stamp: {error}");
    }
}

/// Replaces the stamp atomically, because a copy that is taken after a crash must have one too.
async fn try_to_write(disk: &impl Disk, paths: &DataPaths) -> io::Result<()> {
    // A copy that overwrites the files keeps their creation times, so an older stamp must not have the current one.
    let new = paths.stamp().with_extension("tmp");
    if disk.metadata_async(&new).await.is_ok() {
        disk.remove(&new).await?;
    }
    disk.write_text(&new, "").await?;
    if let Some(created) = creation_time(disk.metadata_async(&new).await?) {
        disk.write_text(&new, &format!("{created}\n")).await?;
    }
    disk.rename(&new, &paths.stamp()).await?;

    // A file system that makes up creation times may report that of the last change.
    let recorded = parse(&disk.read_text_async(&paths.stamp()).await?);
    if recorded != creation_time(disk.metadata_async(&paths.stamp()).await?) {
        disk.write_text(&paths.stamp(), "").await?;
    }
    disk.sync_dir(&paths.base).await
}

/// Returns the time in a stamp. One without its line break was not written completely.
fn parse(text: &[u8]) -> Option<u128> {
    let time = str::from_utf8(text).ok()?.strip_suffix('\n')?.parse().ok()?;
    (time >= TIME_MIN_NS).then_some(time)
}

fn creation_time(metadata: Metadata) -> Option<u128> {
    let time = metadata.created?.as_nanos();
    (time >= TIME_MIN_NS).then_some(time)
}

#[cfg(test)]
mod tests {
    use storage::MemDisk;
    use storage::mem::block_on;

    use super::*;

    /// Regression: `cp` keeps the creation time of a file that it overwrites, and the old stamp had that time.
    #[test]
    fn an_earlier_stamp_that_overwrites_the_current_one_shows_a_copy() {
        let disk = MemDisk::without_history();
        let paths = DataPaths::in_one("/data".into());
        block_on(disk.create_dir(&paths.base)).unwrap();
        block_on(write(&disk, &paths));
        let earlier = disk.bytes(&paths.stamp()).unwrap();

        block_on(write(&disk, &paths));
        disk.corrupt(&paths.stamp(), |bytes| *bytes = earlier);
        assert!(is_copied(&disk, &paths));
    }

    /// Regression: an inode number, which some file systems change at each mount, made a plain restart look like a copy.
    #[test]
    fn only_another_creation_time_shows_a_copy() {
        let disk = MemDisk::without_history();
        let paths = DataPaths::in_one("/data".into());
        block_on(disk.create_dir(&paths.base)).unwrap();
        block_on(write(&disk, &paths));
        assert!(!is_copied(&disk, &paths));

        let another_time = "1700000000000000000\n";
        let inode = "131075\n";
        for (stamp, is_copy) in [(another_time, true), (another_time.trim_end(), false), (inode, false)] {
            block_on(disk.write_text(&paths.stamp(), stamp)).unwrap();
            assert_eq!(is_copied(&disk, &paths), is_copy, "{stamp}");
        }
    }
}
