//! Disk and file system checks: whether synced data is durable, and what slows down a sync.

use super::{Knob, KnobProblem, ProbeMetric};
use crate::setup::{Disk, Mount, Volume};

/// In-memory file systems, which lose their data on reboot.
const IN_MEMORY: [&str; 2] = ["tmpfs", "ramfs"];
/// Container file systems, which are removed with the container.
const CONTAINER_LAYERS: [&str; 2] = ["overlay", "aufs"];
/// Copy-on-write file systems that let a file opt out, as the log does.
const OPTIONAL_COW: [&str; 1] = ["btrfs"];
/// File systems that always copy on write.
const ALWAYS_COW: [&str; 2] = ["zfs", "bcachefs"];
/// Network and FUSE file systems.
const NETWORK_OR_FUSE: [&str; 12] = [
    "nfs",
    "nfs4",
    "cifs",
    "smb3",
    "ceph",
    "9p",
    "virtiofs",
    "glusterfs",
    "lustre",
    "afs",
    "fuse",
    "fuseblk",
];
/// Journaling file systems that overwrite in place.
const SUITABLE: [&str; 2] = ["ext4", "xfs"];

/// The fix for an unsuitable file system.
const MOVE_DATA: &str = "put dataDir and dataLogDir on an ext4 or xfs file system of a local disk";

/// Checks the file system of a volume, its mount options, and each of its disks.
pub(super) fn evaluate(volume: &Volume) -> Vec<Knob> {
    let Some(mount) = &volume.mount else {
        let found = format!("cannot determine the file system of {}", volume.directory.display());
        return vec![Knob::unknown("file system", found)];
    };
    let mut knobs = vec![file_system(volume, mount), barriers(mount), mount_options(mount)];
    for disk in &volume.disks {
        knobs.push(scheduler(disk));
        knobs.push(write_cache(disk));
    }
    knobs
}

fn file_system(volume: &Volume, mount: &Mount) -> Knob {
    let name = "file system";
    let found = format!("{} is on {} ({})", volume.directory.display(), mount.kind, mount.source);
    // Match on the family, so that `fuse.sshfs` is treated as `fuse`.
    let family = mount.kind.split('.').next().unwrap_or_default();

    if IN_MEMORY.contains(&family) {
        let why = "it is stored in memory: all acknowledged writes are lost on reboot";
        Knob::wrong(name, found, KnobProblem::of_data(why, MOVE_DATA))
    } else if CONTAINER_LAYERS.contains(&family) {
        let why = "it is the container's own layer: all acknowledged writes are lost when the container is replaced";
        let fix = format!(
            "docker run --volume /var/lib/ringkeeper:{}, or a persistent volume",
            volume.directory.display()
        );
        Knob::wrong(name, found, KnobProblem::of_data(why, fix))
    } else if NETWORK_OR_FUSE.contains(&family) {
        let why = "every sync waits for another process or machine, and is durable only if that one really stores it";
        Knob::wrong(name, found, KnobProblem::of_latency(why, ProbeMetric::Sync, MOVE_DATA))
    } else if OPTIONAL_COW.contains(&family) {
        let why = "every sync writes a tree of metadata. The server disables copy-on-write for its log (as chattr +C \
             does), but a file system snapshot enables it again: overwriting a block then needs free space, and a \
             nearly full disk rejects writes";
        let fix = format!("{MOVE_DATA}, or at least on a subvolume of their own that is never snapshotted");
        Knob::wrong(name, found, KnobProblem::of_latency(why, ProbeMetric::Sync, fix))
    } else if ALWAYS_COW.contains(&family) {
        let why = "the log overwrites preallocated blocks so that a sync changes no metadata, but this file system \
             writes every block to a new place and updates its metadata; a nearly full disk also rejects writes";
        Knob::wrong(name, found, KnobProblem::of_latency(why, ProbeMetric::Sync, MOVE_DATA))
    } else if volume.journal == Some(false) {
        let why = "without a journal, a host crash can corrupt the file system, and repairing it can lose files";
        let fix = format!("sudo tune2fs -O has_journal {} while it is not mounted", mount.source);
        let problem = KnobProblem::of_data(why, fix);
        Knob::wrong(name, format!("{found}, without a journal"), problem)
    } else if SUITABLE.contains(&family) {
        Knob::right(name, found)
    } else {
        Knob::unknown(name, format!("{found}, on which the server has not been measured"))
    }
}

fn barriers(mount: &Mount) -> Knob {
    let name = "write barriers";
    let point = mount.point.display();
    if !mount.has(&["nobarrier", "barrier=0"]) {
        return Knob::right(name, format!("not switched off for {point}"));
    }
    let why = "a sync reaches only the disk's cache: a power failure loses acknowledged writes and can corrupt the \
         remaining data";
    let fix = format!("sudo mount -o remount,barrier {point}, and remove nobarrier or barrier=0 from /etc/fstab");
    let problem = KnobProblem::of_data(why, fix);
    Knob::wrong(name, format!("SWITCHED OFF for {point}"), problem)
}

fn mount_options(mount: &Mount) -> Knob {
    let name = "mount options";
    let point = mount.point.display();
    if mount.has(&["sync"]) {
        let why = "every write waits for the disk, including snapshot writes, instead of only the log's syncs";
        let fix = format!("sudo mount -o remount,async {point}");
        let problem = KnobProblem::of_latency(why, ProbeMetric::Sync, fix);
        return Knob::wrong(name, format!("sync for {point}"), problem);
    }

    if !mount.has(&["noatime", "relatime"]) {
        let why = "every read of the log, at startup or for a member that catches up, writes an access time";
        let fix = format!("sudo mount -o remount,noatime {point}");
        let problem = KnobProblem::of_latency(why, None, fix);
        return Knob::wrong(name, format!("strictatime for {point}"), problem);
    }

    if mount.has(&["discard"]) {
        let why = "every freed block is discarded immediately, and the log's syncs have to wait for that";
        let fix = format!(
            "sudo mount -o remount,nodiscard {point}, and trim weekly instead: systemctl enable --now fstrim.timer"
        );
        let problem = KnobProblem::of_latency(why, None, fix);
        return Knob::wrong(name, format!("discard for {point}"), problem);
    }
    Knob::right(name, format!("neither sync, strictatime nor discard for {point}"))
}

/// Returns the I/O scheduler that `disk` should use: the current one, unless that delays the log. `None` if it has no
/// scheduler.
pub(crate) fn scheduler_for(disk: &Disk) -> Option<&str> {
    let chosen = disk.scheduler.as_ref()?.chosen.as_str();
    Some(if chosen == "bfq" { "none" } else { chosen })
}

fn scheduler(disk: &Disk) -> Knob {
    let name = "disk scheduler";
    let (Some(current), Some(wanted)) = (&disk.scheduler, scheduler_for(disk)) else {
        return Knob::unknown(name, format!("cannot read the scheduler of {}", disk.name));
    };

    let found = format!("{} on {}", current.chosen, disk.name);
    if current.chosen == wanted {
        return Knob::right(name, found);
    }

    let why = "to share the disk fairly, bfq keeps it idle for a process that may write again, which delays the log";
    let fix = format!("echo {wanted} | sudo tee /sys/block/{}/queue/scheduler", disk.name);
    Knob::wrong(name, found, KnobProblem::of_latency(why, ProbeMetric::Sync, fix))
}

/// Describes the write cache mode. It is never reported as wrong, because the right mode depends on the hardware, which
/// the kernel cannot verify.
fn write_cache(disk: &Disk) -> Knob {
    let name = "disk's write cache";
    let disk_name = &disk.name;
    match disk.write_cache.as_deref() {
        Some("write back") => Knob::right(
            name,
            format!(
                "write back on {disk_name}: every sync flushes the cache, which a disk with power-loss protection can \
                 skip"
            ),
        ),
        Some("write through") => Knob::right(
            name,
            format!(
                "write through on {disk_name}: syncs do not flush the cache. Never set this by hand for a disk that \
                 loses its cache in a power failure"
            ),
        ),
        _ => Knob::unknown(name, format!("cannot read the write cache mode of {disk_name}")),
    }
}
