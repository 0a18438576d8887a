//! The file `stamp`, by which a server notices that its data directory is a copy.

use std::io;
use std::path::Path;

use ids::Zxid;
use storage::Disk;
use storage::disk::Metadata;

use super::data_paths::DataPaths;

/// Returns whether the data directory was copied since a server last started in it.
pub(crate) fn is_copied(disk: &impl Disk, paths: &DataPaths) -> bool {
    let path = paths.stamp();
    match (disk.read_text(&path), disk.metadata(&path).map(creation_time)) {
        // A stamp without its line break was not written completely.
        (Ok(recorded), Ok(actual)) => recorded.ends_with(b"\n") && recorded != actual.as_bytes(),
        _ => false,
    }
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

/// Writes the stamp file, which contains its own creation time. A copy of the file has another creation time, and so
/// no longer matches its contents.
pub(crate) async fn write(disk: &impl Disk, paths: &DataPaths) {
    let path = paths.stamp();

    // Ignore a failure, because a server must also start on a full disk. Without a stamp, a later copy of this
    // directory is not recognised as a copy, and is checked as strictly as its original.
    if let Err(error) = try_to_write(disk, &path).await {
        tracing::debug!(path = %path.display(), "cannot write the stamp: {error}");
    }
}

async fn try_to_write(disk: &impl Disk, path: &Path) -> io::Result<()> {
    if disk.metadata_async(path).await.is_err() {
        disk.write_text(path, "").await?;
    }
    let created = creation_time(disk.metadata_async(path).await?);

    let recorded = disk.read_text_async(path).await;
    if !recorded.is_ok_and(|recorded| recorded == created.as_bytes()) {
        disk.write_text(path, &created).await?;
    }
    Ok(())
}

/// Returns the creation time of a file as a line of text, or its inode number if the file system records none.
fn creation_time(metadata: Metadata) -> String {
    let mark = match metadata.created {
        Some(time) => time.as_nanos(),
        None => metadata.inode.into(),
    };
    format!("{mark}\n")
}
