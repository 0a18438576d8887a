//! Finds the storage that holds a directory: its file system, the mount options, and the underlying disks.

use std::fs;
use std::path::{Path, PathBuf};

use procfs::process::{MountInfo, MountInfos, Process};

use super::{Choice, read_text};

/// A directory with its file system and disks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    /// The requested directory or, if that is missing, its nearest existing parent.
    pub directory: PathBuf,
    /// The file system. `None` if it could not be found.
    pub mount: Option<Mount>,
    /// Whether the file system has a journal. Known only for ext4.
    pub journal: Option<bool>,
    /// The whole disks, not partitions. Empty for in-memory, network and pooled file systems.
    pub disks: Vec<Disk>,
}

/// A mounted file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mount {
    /// The mount point.
    pub point: PathBuf,
    /// The file system type, such as `ext4`.
    pub kind: String,
    /// The device or other mount source.
    pub source: String,
    /// The device's major and minor numbers, such as `254:0`.
    pub device: String,
    /// The options of the mount and of the file system.
    pub options: Vec<String>,
}

/// A disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    /// The kernel's name for the disk, such as `nvme0n1`.
    pub name: String,
    /// The I/O scheduler.
    pub scheduler: Option<Choice>,
    /// The cache mode. With `write back`, a sync flushes the disk's cache. With `write through`, the kernel treats
    /// every completed write as durable.
    pub write_cache: Option<String>,
    /// The interrupt numbers of its controller.
    pub interrupts: Vec<u32>,
}

impl Mount {
    /// Whether any of `options` is set.
    pub fn has(&self, options: &[&str]) -> bool {
        self.options.iter().any(|option| options.contains(&option.as_str()))
    }

    fn of(info: MountInfo) -> Mount {
        let pairs = info.mount_options.into_iter().chain(info.super_options);
        let as_written = |(name, value)| match value {
            Some(value) => format!("{name}={value}"),
            None => name,
        };
        let mut options: Vec<String> = pairs.map(as_written).collect();
        // Equal mounts must compare as equal.
        options.sort();
        Mount {
            point: PathBuf::from(unescaped(&info.mount_point.to_string_lossy())),
            kind: info.fs_type,
            source: unescaped(info.mount_source.as_deref().unwrap_or("none")),
            device: info.majmin,
            options,
        }
    }
}

impl Volume {
    /// Finds the file system and the disks of `directory`, or of its nearest existing parent.
    pub(super) fn read(directory: &Path) -> Volume {
        let absolute = std::path::absolute(directory).unwrap_or_else(|_| directory.to_owned());
        let Some(directory) = absolute.ancestors().find_map(|path| fs::canonicalize(path).ok()) else {
            return Volume {
                directory: absolute,
                ..Volume::default()
            };
        };

        let mounts = Process::myself().and_then(|process| process.mountinfo());
        let mount = mounts.ok().and_then(|mounts| mount_of(&directory, mounts));
        let device = mount.as_ref().and_then(block_device);
        let journal = device.as_deref().and_then(has_journal);
        Volume {
            directory,
            mount,
            journal,
            disks: device.map(|device| disks_below(&device)).unwrap_or_default(),
        }
    }
}

/// Returns whether the file system on `device` has a journal, or `None` if it is not ext4.
fn has_journal(device: &Path) -> Option<bool> {
    let folder = Path::new("/sys/fs/ext4").join(device.file_name()?);
    let task = read_text(folder.join("journal_task"))?;
    Some(task != "<none>")
}

/// Returns the deepest mount that contains `directory`. Of several on the same mount point, the last one hides the
/// others.
fn mount_of(directory: &Path, mounts: MountInfos) -> Option<Mount> {
    let mounts = mounts.into_iter().map(Mount::of);
    let above = mounts.filter(|mount| directory.starts_with(&mount.point));
    above.max_by_key(|mount| mount.point.components().count())
}

/// Decodes the octal escapes that the kernel uses for spaces, tabs, newlines and backslashes.
fn unescaped(text: &str) -> String {
    text.replace("\\040", " ")
        .replace("\\011", "\t")
        .replace("\\012", "\n")
        .replace("\\134", "\\")
}

/// Returns the device's directory in /sys. btrfs uses its own device numbers, so it is found by its mount source.
fn block_device(mount: &Mount) -> Option<PathBuf> {
    if let Ok(by_number) = fs::canonicalize(Path::new("/sys/dev/block").join(&mount.device)) {
        return Some(by_number);
    }
    let source = fs::canonicalize(&mount.source).ok()?;
    fs::canonicalize(Path::new("/sys/class/block").join(source.file_name()?)).ok()
}

/// Returns the disks that hold `device`: the device itself, the disk of a partition, or the disks of a logical volume.
fn disks_below(device: &Path) -> Vec<Disk> {
    let whole = match device.parent() {
        Some(parent) if device.join("partition").exists() => parent,
        _ => device,
    };
    let parts = underlying_devices(whole);
    if parts.is_empty() {
        return vec![read_disk(whole)];
    }

    let mut disks: Vec<Disk> = parts.iter().flat_map(|part| disks_below(part)).collect();
    disks.sort_by(|a, b| a.name.cmp(&b.name));
    disks.dedup();
    disks
}

/// Returns the devices that a logical volume or RAID consists of. A plain disk has none.
fn underlying_devices(device: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(device.join("slaves")) else {
        return Vec::new();
    };
    entries
        .flatten()
        .filter_map(|entry| fs::canonicalize(entry.path()).ok())
        .collect()
}

fn read_disk(folder: &Path) -> Disk {
    let name = folder.file_name().unwrap_or_default();
    Disk {
        name: name.to_string_lossy().into_owned(),
        scheduler: read_text(folder.join("queue/scheduler")).and_then(|text| Choice::parse(&text)),
        write_cache: read_text(folder.join("queue/write_cache")),
        interrupts: controller_interrupts(folder),
    }
}

/// Returns the interrupt numbers of a disk's controller, which is the nearest parent device that has any.
fn controller_interrupts(disk: &Path) -> Vec<u32> {
    let Some(entries) = disk
        .ancestors()
        .find_map(|above| fs::read_dir(above.join("msi_irqs")).ok())
    else {
        return Vec::new();
    };

    let mut numbers: Vec<u32> = entries
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .collect();
    numbers.sort_unstable();
    numbers
}

#[cfg(test)]
mod tests {
    use procfs::FromRead as _;

    use super::*;

    /// Captured on a virtual machine with a container. One path contains a space.
    const CAPTURED: &str = "\
22 28 0:21 / /proc rw,relatime - proc proc rw
28 1 254:0 / / rw,relatime - ext4 /dev/vda rw,discard,resuid=65534,resgid=65534
46 28 254:0 /run/netns /run/netns rw,relatime shared:1 - ext4 /dev/vda rw,discard,resuid=65534,resgid=65534
51 28 0:44 / /srv/the\\040data rw,noatime shared:7 master:2 - tmpfs tmpfs rw,size=1024k
52 28 259:3 / /srv/log rw,relatime - xfs /dev/nvme0n1p3 rw,attr2
53 28 259:4 / /srv/log rw,relatime - ext4 /dev/nvme0n1p4 rw,nobarrier";

    fn mount(directory: &str) -> Mount {
        let mounts = MountInfos::from_read(CAPTURED.as_bytes()).unwrap();
        mount_of(Path::new(directory), mounts).unwrap()
    }

    #[test]
    fn a_directory_is_on_the_deepest_mount_above_it() {
        let root = mount("/var/lib/ringkeeper");
        assert_eq!(root.kind.as_str(), "ext4");
        assert_eq!(root.source.as_str(), "/dev/vda");
        assert_eq!(root.device.as_str(), "254:0");
        assert!(root.has(&["resuid=65534"]));
        assert!(root.has(&["relatime"]));
        assert!(!root.has(&["nobarrier"]));
        assert_eq!(mount("/srv/the data/version-2").kind, "tmpfs");
        assert_eq!(
            mount("/srv/the database").kind,
            "ext4",
            "a name that only begins the same is another directory"
        );
    }

    #[test]
    fn of_two_mounts_on_one_point_the_last_is_seen() {
        assert!(mount("/srv/log").has(&["nobarrier"]));
    }
}
