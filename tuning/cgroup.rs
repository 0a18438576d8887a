//! Reads the limits of this process's control group and of the groups above it, in cgroup v1 or v2.
//!
//! In a container, the root is usually the container's own group, and the groups above that are not visible.

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the host's memory, or the lowest cgroup limit if that is less.
pub fn memory_bytes() -> u64 {
    let host = rustix::system::sysinfo();
    let host_bytes = (host.totalram as u64).saturating_mul(u64::from(host.mem_unit));
    let limits = folders("memory").into_iter().flat_map(|folder| {
        let [v2, v1, stat] =
            ["memory.max", "memory.limit_in_bytes", "memory.stat"].map(|file| read_text(&folder.join(file)));
        // Only v1 has this line. It includes the groups that a container cannot see.
        let inherited =
            stat.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit ")?.parse::<u64>().ok());
        [v2.parse().ok(), v1.parse().ok(), inherited]
    });
    limits.flatten().fold(host_bytes, u64::min)
}

/// Reads `cpu.max`, or its v1 equivalent, of each group from our own up to the root.
pub(crate) fn read_quotas() -> Vec<String> {
    // A group has either the first file or the other two.
    let files = ["cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"];
    folders("cpu").iter().map(|folder| files.map(|file| read_text(&folder.join(file))).join(" ")).collect()
}

/// Returns the folders of a controller, from that of our own group up to the root.
fn folders(controller: &str) -> Vec<PathBuf> {
    let (groups, mount) = (read_text(Path::new("/proc/self/cgroup")), Path::new("/sys/fs/cgroup"));
    let (root, group) = match our_group(&groups, controller) {
        Some(group) => (mount.join(controller), group),
        None => (mount.to_owned(), our_group(&groups, "").unwrap_or("/")),
    };
    Path::new(group.trim_start_matches('/')).ancestors().map(|group| root.join(group)).collect()
}

/// Returns this process's group for `controller` from /proc/self/cgroup. The unified hierarchy has an empty controller
/// name.
fn our_group<'a>(groups: &'a str, controller: &str) -> Option<&'a str> {
    groups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        controllers.split(',').any(|name| name == controller).then_some(group)
    })
}

/// Reads a file of the kernel. A missing file is empty.
pub(crate) fn read_text(path: &Path) -> String {
    fs::read_to_string(path).map(|text| text.trim().to_owned()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_control_group_is_found_in_both_hierarchies() {
        let older = "9:name=systemd:/init\n3:cpuset:/sets\n2:cpuacct,cpu:/quotas/ours\n0::/\n";
        assert_eq!((our_group(older, "cpu"), our_group(older, "")), (Some("/quotas/ours"), Some("/")));
        assert_eq!((our_group("0::/a.slice", "cpu"), our_group("0::/a.slice", "")), (None, Some("/a.slice")));
    }

    #[test]
    fn the_host_has_memory() {
        assert!(memory_bytes() > 64 << 20);
    }
}
