//! Copies files as an operator does, so that a server can recognize the copy.

use storage::MemDisk;
use storage::disk::{Disk as _, OpenMode, Strategy};
use storage::mem::block_on;

/// Returns what `cp -a` makes of the files on `disk`: the same names and bytes, with new inode numbers and creation
/// times. [`MemDisk::copy`] keeps both, like a volume snapshot.
pub fn file_copy(disk: &MemDisk) -> MemDisk {
    let target = disk.copy();
    for path in disk.paths() {
        let contents = disk.bytes(&path).expect("the file was just listed");
        block_on(target.open(&path, OpenMode::Fresh, Strategy::Buffered)).expect("a new disk has no faults");
        target.corrupt(&path, |bytes| *bytes = contents);
    }
    // Copying the disk again makes the new files durable.
    target.copy()
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    #[test]
    fn only_a_file_copy_changes_creation_times() {
        let disk = MemDisk::without_history();
        let path = Path::new("/data/stamp");
        block_on(disk.create_dir(Path::new("/data"))).unwrap();
        block_on(disk.write_text(path, "text")).unwrap();
        block_on(disk.sync_dir(Path::new("/data"))).unwrap();
        let created = |disk: &MemDisk| disk.metadata(path).map(|file| (file.inode, file.created)).unwrap();

        assert_eq!(created(&disk.crash()), created(&disk));
        assert_eq!(created(&disk.copy()), created(&disk));

        let copy = file_copy(&disk).crash();
        assert_ne!(created(&copy), created(&disk));
        assert_eq!(copy.bytes(path), disk.bytes(path));
    }
}
