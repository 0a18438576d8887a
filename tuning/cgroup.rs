//! Reads the limits of this process's control group and of the groups above it, in cgroup v1 or v2.
//!
//! In a container, the root is usually the container's own group, and the groups above that are not visible.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use std::{fs, io};

use procfs::{FromRead as _, ProcessCGroup, ProcessCGroups};
use rustix::io::Errno;

const GROUPS: &str = "/proc/self/cgroup";
/// The controller name of the unified hierarchy (cgroup v2) in [`GROUPS`].
const UNIFIED: &str = "";

/// Returns the host's memory, or the lowest cgroup limit if that is less.
///
/// `memory.high` is a limit too, because the kernel throttles a group that exceeds it so much that the server
/// can no longer serve. If the process has no file descriptor left to read the limits, the last known one is used.
pub fn memory_bytes() -> u64 {
    static LAST_LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);
    if let Ok(limit) = memory_limit() {
        LAST_LIMIT.store(limit, Ordering::Relaxed);
    }
    let host = rustix::system::sysinfo();
    let host_bytes = (host.totalram as u64).saturating_mul(u64::from(host.mem_unit));
    host_bytes.min(LAST_LIMIT.load(Ordering::Relaxed))
}

/// Returns the lowest memory limit, or `u64::MAX`.
fn memory_limit() -> io::Result<u64> {
    let mut lowest = u64::MAX;
    let groups = try_read_text(Path::new(GROUPS))?;
    for folder in folders(&groups, "memory") {
        lowest = lowest.min(memory_limit_of(&folder)?);
    }
    Ok(lowest)
}

/// Returns the lowest memory limit in the files of one group, or `u64::MAX`.
fn memory_limit_of(folder: &Path) -> io::Result<u64> {
    let read = |file| try_read_text(&folder.join(file));
    let max = read("memory.max")?;
    let high = read("memory.high")?;
    let v1 = read("memory.limit_in_bytes")?;

    // Under v1, which has no `memory.max`, `memory.stat` has the limit that is inherited from parent groups. A
    // container cannot see those groups itself.
    let stat = if max.is_empty() {
        read("memory.stat")?
    } else {
        String::new()
    };
    let inherited = stat
        .lines()
        .find_map(|line| line.strip_prefix("hierarchical_memory_limit "))
        .unwrap_or_default();

    let limits = [&*max, &*high, &*v1, inherited];
    // A missing file is empty, and `max` means no limit. Neither parses as a number.
    let lowest = limits.iter().filter_map(|text| text.parse().ok()).min();
    Ok(lowest.unwrap_or(u64::MAX))
}

/// Reads `cpu.max`, or its v1 equivalent, of each group from our own up to the root.
pub(crate) fn read_quotas() -> Vec<String> {
    // A cgroup v2 group has only the first file, and a v1 group only the other two. Missing files are empty, so joining
    // all three gives the quota and the period in both cases.
    let files = ["cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"];
    folders(&read_text(Path::new(GROUPS)), "cpu")
        .iter()
        .map(|folder| files.map(|file| read_text(&folder.join(file))).join(" "))
        .collect()
}

/// Returns for how long CPU quotas have throttled our group and those above it. On several CPUs, the time of each counts.
pub fn throttled_time() -> Duration {
    let groups = folders(&read_text(Path::new(GROUPS)), "cpu");
    let stats = groups.iter().map(|folder| read_text(&folder.join("cpu.stat")));
    stats.filter_map(|stat| parse_throttled_time(&stat)).sum()
}

fn parse_throttled_time(stat: &str) -> Option<Duration> {
    stat.lines().find_map(|line| match line.split_once(' ')? {
        ("throttled_usec", us) => us.parse().ok().map(Duration::from_micros),
        // The name under v1.
        ("throttled_time", ns) => ns.parse().ok().map(Duration::from_nanos),
        _ => None,
    })
}

/// Returns the folders of a controller, from that of our own group up to the root.
fn folders(groups: &str, controller: &str) -> Vec<PathBuf> {
    let mount = Path::new("/sys/fs/cgroup");
    let (root, group) = match our_group(groups, controller) {
        Some(group) => (mount.join(controller), group),
        None => (mount.to_owned(), our_group(groups, UNIFIED).unwrap_or_default()),
    };
    Path::new(group.trim_start_matches('/'))
        .ancestors()
        .map(|group| root.join(group))
        .collect()
}

/// Returns this process's group for `controller` from /proc/self/cgroup.
fn our_group(groups: &str, controller: &str) -> Option<String> {
    let ProcessCGroups(groups) = ProcessCGroups::from_read(groups.as_bytes()).ok()?;
    // The unified hierarchy lists no controllers.
    let has_controller = |group: &ProcessCGroup| match controller {
        UNIFIED => group.controllers.is_empty(),
        _ => group.controllers.iter().any(|name| name == controller),
    };
    groups.into_iter().find(has_controller).map(|group| group.pathname)
}

/// Reads a file of the kernel. A missing file is empty.
pub(crate) fn read_text(path: &Path) -> String {
    try_read_text(path).unwrap_or_default()
}

/// Like [`read_text`], but fails if the process lacks the resources to read the file.
fn try_read_text(path: &Path) -> io::Result<String> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(error) if is_out_of_resources(&error) => Err(error),
        Err(_) => Ok(String::new()),
    }
}

fn is_out_of_resources(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::MFILE | Errno::NFILE | Errno::NOMEM)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_control_group_is_found_in_both_hierarchies() {
        let older = "9:name=systemd:/init\n3:cpuset:/sets\n2:cpuacct,cpu:/quotas/ours\n0::/\n";
        assert_eq!(our_group(older, "cpu").as_deref(), Some("/quotas/ours"));
        assert_eq!(our_group(older, UNIFIED).as_deref(), Some("/"));
        assert_eq!(our_group("0::/a.slice", "cpu").as_deref(), None);
        assert_eq!(our_group("0::/a.slice", UNIFIED).as_deref(), Some("/a.slice"));
    }

    #[test]
    fn throttling_is_read_in_both_hierarchies() {
        let time = Some(Duration::from_millis(5));
        assert_eq!(parse_throttled_time("nr_throttled 2\nthrottled_usec 5000\n"), time);
        assert_eq!(parse_throttled_time("nr_throttled 2\nthrottled_time 5000000\n"), time);
        assert_eq!(parse_throttled_time("usage_usec 7\n"), None);
    }

    #[test]
    fn the_host_has_memory() {
        assert!(memory_bytes() > 64 << 20);
    }
}
