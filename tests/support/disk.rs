//! A private disk for one test server: a small in-memory file system that fills up quickly, or a loop-mounted file
//! system that can be frozen or made to fail.
//!
//! `mount` or `mount_file` creates the disk, and `inside` runs a command that can see it. Dropping the disk discards
//! its contents. `fill` uses up all free space until the returned file is removed. `stall` blocks all writers in the
//! kernel until the `Stall` is dropped.
//!
//! Invariant: a disk never stays frozen. The process that froze it thaws it when the test process exits, for whatever
//! reason.
//!
//! The kernel's I/O throttling is not used. It differs between cgroups v1 and v2, does not apply to the journal thread,
//! and cannot stall a disk completely, which is the case that members must survive.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::namespace::{Kind, Namespace, first_line};
use crate::needs;

/// Freezes the file system, prints a line, and thaws it when standard input closes. The script ignores signals, because
/// Ctrl-C in a terminal also reaches it.
const STALL: &str =
    r#"trap '' INT TERM HUP; fsfreeze --freeze "$1" && echo frozen; read -r _; fsfreeze --unfreeze "$1""#;

/// Shrinks the loop device that is mounted at `$1` to nothing. A write between the two steps extends the image again,
/// so they are repeated until the size is zero.
const FAIL: &str = r#"set -e
    device=$(findmnt --noheadings --output SOURCE "$1")
    image=$(losetup --noheadings --output BACK-FILE "$device")
    until [ "$(blockdev --getsize64 "$device")" = 0 ]; do
        truncate --size 0 "$image"
        losetup --set-capacity "$device"
    done"#;

/// Succeeds if a loop device on the image `$1` can have sectors of 16 KiB.
const PROBE_LARGE_SECTORS: &str =
    r#"device=$(losetup --find --show --sector-size 16384 "$1") && losetup --detach "$device""#;

/// File systems on which a server's data may be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    /// Lacks `fallocate`.
    Ext3,
    /// The most common file system.
    Ext4,
    /// Ext4 with `data=journal`, which accepts `O_DIRECT` but uses the page cache anyway.
    Ext4DataJournal,
    /// Supports copy-on-write file clones (reflinks).
    Xfs,
    /// XFS on a disk with sectors of 16 KiB, which rejects smaller direct writes.
    XfsLargeSectors,
    /// A copy-on-write file system.
    Btrfs,
    /// In memory.
    Tmpfs,
    /// In memory, without a size limit and without `fallocate`.
    Ramfs,
    /// A layer over another directory, as used by containers.
    Overlay,
}

impl FileSystem {
    /// All file systems, each with its default options.
    pub const ALL: [Self; 7] = [
        Self::Ext3,
        Self::Ext4,
        Self::Xfs,
        Self::Btrfs,
        Self::Tmpfs,
        Self::Ramfs,
        Self::Overlay,
    ];

    /// Returns the `mkfs` programs that the script runs.
    fn programs(self) -> Vec<&'static str> {
        self.script()
            .split(' ')
            .filter(|word| word.starts_with("mkfs."))
            .collect()
    }

    /// Returns the script that mounts the file system at `$1`. `$2` is the image file, if one is needed, and `$3` is
    /// the size in MiB of an in-memory file system.
    const fn script(self) -> &'static str {
        match self {
            Self::Ext3 => r#"mkfs.ext3 -q "$2" && mount -t ext3 -o loop "$2" "$1""#,
            Self::Ext4 => r#"mkfs.ext4 -q "$2" && mount -o loop "$2" "$1""#,
            Self::Ext4DataJournal => r#"mkfs.ext4 -q "$2" && mount -o loop,data=journal "$2" "$1""#,
            Self::Xfs => r#"mkfs.xfs -q "$2" && mount -o loop "$2" "$1""#,
            Self::XfsLargeSectors => {
                r#"device=$(losetup --find --show --sector-size 16384 "$2") && {
                mkfs.xfs -q -b size=16384 "$device" && mount "$device" "$1"; losetup --detach "$device"; } &&
                mountpoint -q "$1""#
            }
            Self::Btrfs => r#"mkfs.btrfs -q "$2" >/dev/null && mount -o loop "$2" "$1""#,
            Self::Tmpfs => r#"mount -t tmpfs -o size="$3"m tmpfs "$1""#,
            Self::Ramfs => r#"mount -t ramfs ramfs "$1""#,
            Self::Overlay => {
                r#"mount -t tmpfs -o size="$3"m tmpfs "$1" && cd "$1" && mkdir lower upper work &&
                mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay "$1" && cd /"#
            }
        }
    }
}

/// A mounted disk.
#[derive(Debug)]
pub struct SmallDisk {
    namespace: Namespace,
    directory: PathBuf,
}

impl SmallDisk {
    /// Mounts a tmpfs of `len_mib` MiB at the existing `directory`.
    ///
    /// # Panics
    /// If the mount is not permitted.
    pub fn mount(directory: &Path, len_mib: u64) -> Self {
        let no_image = Path::new("");
        Self::hold(FileSystem::Tmpfs, directory, no_image, len_mib)
    }

    /// Creates a file system of `len_mib` MiB in the new file `image`, and mounts it at the existing `directory`.
    ///
    /// # Panics
    /// If the mount is not permitted (it requires root), or the file system's tools are missing.
    pub fn mount_file(system: FileSystem, directory: &Path, image: &Path, len_mib: u64) -> Self {
        needs::root();
        needs::programs(&system.programs());

        let file = File::create_new(image).expect("the image does not exist yet and the test directory is writable");
        file.set_len(len_mib << 20).expect("a sparse file needs no space");

        if system == FileSystem::XfsLargeSectors {
            let mut probe = Command::new("sh");
            probe.args(["-c", PROBE_LARGE_SECTORS, "sh"]).arg(image);
            needs::success(&mut probe, "sectors of 16 KiB need Linux 6.15 or later");
        }
        Self::hold(system, directory, image, len_mib)
    }

    /// Mounts the file system in a new mount namespace, which lives as long as the disk.
    fn hold(system: FileSystem, directory: &Path, image: &Path, len_mib: u64) -> Self {
        let len_mib = len_mib.to_string();
        let arguments = [directory.as_os_str(), image.as_os_str(), OsStr::new(&len_mib)];
        let namespace = Namespace::hold(Kind::Mount, system.script(), &arguments);
        Self {
            namespace,
            directory: directory.to_owned(),
        }
    }

    /// Fills the disk to the last block with a new file. Returns the file's path, so that the caller can remove it.
    ///
    /// # Panics
    /// If a write fails for any reason other than a full disk.
    pub fn fill(&self) -> PathBuf {
        let path = self.outside(&self.directory).join("ballast");
        let mut file = File::create_new(&path).expect("the ballast file does not exist yet");
        // Repeat after each sync, because writeback may use fewer blocks than were reserved.
        for piece_len in [1 << 20, 4096, 4096, 4096] {
            let piece = vec![0xA5; piece_len];
            let error = loop {
                if let Err(error) = file.write_all(&piece) {
                    break error;
                }
            };
            assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
            file.sync_all().expect("space for the written data is reserved");
        }
        path
    }

    /// Makes every later access to a file-backed disk fail, and discards its contents. Cached pages can still be read
    /// and overwritten, so the first call to fail is usually a sync.
    ///
    /// # Panics
    /// If the disk is in memory.
    pub fn fail(&self) {
        self.run(FAIL);
    }

    /// Runs a shell script in the disk's mount namespace, with the mount point as `$1`.
    ///
    /// # Panics
    /// If the script fails.
    pub fn run(&self, script: &str) {
        let output = self.shell(script).output().expect("util-linux is installed");
        assert!(
            output.status.success(),
            "`{script}`: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }

    /// Returns the command for a script that runs in the disk's mount namespace, with the mount point as `$1`.
    fn shell(&self, script: &str) -> Command {
        let mut shell = Command::new("sh");
        shell.args(["-c", script, "sh"]).arg(&self.directory);
        self.inside(&shell)
    }

    /// Wraps `command` so that it runs in the disk's mount namespace.
    pub fn inside(&self, command: &Command) -> Command {
        self.namespace.inside(command)
    }

    /// Converts a path inside the mount namespace to one that works outside it.
    pub fn outside(&self, path: &Path) -> PathBuf {
        let relative = path.strip_prefix("/").expect("paths of servers are absolute");
        self.namespace.folder().join("root").join(relative)
    }

    /// Freezes the disk. When this returns, no write is in progress.
    ///
    /// # Panics
    /// If the file system cannot be frozen, for example because it is in memory.
    pub fn stall(&self) -> Stall {
        let mut freezer = self
            .shell(STALL)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("util-linux is installed");
        assert_eq!(
            first_line(&mut freezer),
            "frozen\n",
            "cannot freeze the disk: this requires fsfreeze and root"
        );
        Stall { freezer }
    }
}

/// Keeps a disk frozen until dropped.
#[derive(Debug)]
pub struct Stall {
    /// The process that runs [`STALL`].
    freezer: Child,
}

impl Drop for Stall {
    fn drop(&mut self) {
        drop(self.freezer.stdin.take());
        // Ignore the result. If the disk stays frozen, the test that waits for it fails.
        let _ = self.freezer.wait();
    }
}
