//! Recognizes file systems that accept O_DIRECT but use the page cache, as ext4 does with `data=journal`.

use std::fs::{self, File};
use std::path::Path;

use rustix::fs::{AtFlags, Statx, StatxAttributes, StatxFlags, statx};

/// Returns whether the file system uses the page cache for `file` although it is opened with O_DIRECT.
pub(super) fn ignores_direct_flag(file: &File) -> bool {
    let Ok(status) = statx(file, "", AtFlags::EMPTY_PATH, StatxFlags::DIOALIGN) else {
        return false;
    };
    // Linux reports the answer from 6.1 on.
    if StatxFlags::from_bits_retain(status.stx_mask).contains(StatxFlags::DIOALIGN) {
        return status.stx_dio_offset_align == 0;
    }
    status.stx_attributes.contains(StatxAttributes::ENCRYPTED) || journals_data(&status)
}

/// Returns whether a file is on ext4 with `data=journal`. Unlike the mount table, ext4's own list of options includes
/// the defaults that are stored on the volume.
fn journals_data(status: &Statx) -> bool {
    let link = format!("/sys/dev/block/{}:{}", status.stx_dev_major, status.stx_dev_minor);
    let Ok(device) = fs::read_link(link) else { return false };
    let name = device.file_name().unwrap_or_default();
    let options = fs::read_to_string(Path::new("/proc/fs/ext4").join(name).join("options"));
    options.is_ok_and(|options| options.lines().any(|option| option == "data=journal"))
}

#[cfg(test)]
mod tests {
    use support::disk::{FileSystem, SmallDisk};

    use super::*;

    #[test]
    #[ignore = "needs root"]
    fn journaled_data_is_recognized_without_a_report_of_the_kernel() {
        for (system, is_journaled) in [(FileSystem::Ext4DataJournal, true), (FileSystem::Ext4, false)] {
            let folder = tempfile::tempdir().unwrap();
            let directory = folder.path().join("volume");
            fs::create_dir(&directory).unwrap();
            let disk = SmallDisk::mount_file(system, &directory, &folder.path().join("image"), 32);
            let file = File::create(disk.outside(&directory).join("log")).unwrap();

            let status = statx(&file, "", AtFlags::EMPTY_PATH, StatxFlags::empty()).unwrap();
            assert_eq!(journals_data(&status), is_journaled);
            assert_eq!(ignores_direct_flag(&file), is_journaled);
        }
    }
}
