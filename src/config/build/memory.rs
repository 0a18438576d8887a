//! Determines the memory limit for client connections, from the setting or from the memory available to the process.

use std::fs;
use std::path::Path;

use crate::settings::Settings;

const KEY: &str = "ringkeeper.connectionMemoryMb";

/// By default, connections get the available memory divided by this. The rest is for the tree, the log's buffers and
/// the page cache.
const MEMORY_DIVISOR: u64 = 8;

/// The minimum for `auto`.
const AUTO_MIN_MIB: u64 = 64;

/// The number of `jute.maxbuffer`-sized requests that must fit, so that one can always be received while others wait.
const REQUESTS_MIN: u64 = 8;

/// Returns the effective `ringkeeper.connectionMemoryMb`, in MiB.
pub(super) fn connection_memory_mib(settings: &mut Settings) -> u32 {
    let request = u64::from(settings.u32("jute.maxbuffer")) + 1;
    let least_mib = (REQUESTS_MIN * request).div_ceil(1 << 20);
    let given = settings.int_if_set(KEY).map(i64::unsigned_abs);
    let mib = given.unwrap_or_else(|| ((memory_bytes() / MEMORY_DIVISOR) >> 20).max(AUTO_MIN_MIB).max(least_mib));
    if mib < least_mib {
        let text = format!(
            "found {mib}; allowed: auto, or at least {least_mib} (room for eight requests of size jute.maxbuffer)"
        );
        settings.problem(KEY, text);
    }
    settings.resolve(KEY, mib);
    u32::try_from(mib).unwrap_or(u32::MAX)
}

/// Returns the host's memory, or the cgroup limit if that is lower.
pub(crate) fn memory_bytes() -> u64 {
    let host = rustix::system::sysinfo();
    let host_bytes = (host.totalram as u64).saturating_mul(u64::from(host.mem_unit));
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    limit_files(&groups).iter().filter_map(|file| limit_of(Path::new(file))).fold(host_bytes, u64::min)
}

/// Returns the files that may hold a memory limit for this cgroup or its ancestors. In a container, the root is the
/// container's own cgroup.
fn limit_files(groups: &str) -> Vec<String> {
    let mut files = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(group)) = (parts.next(), parts.next()) else { continue };
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("/sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => continue,
        };
        let above = Path::new(group).ancestors().filter_map(Path::to_str);
        files.extend(above.map(|group| format!("{root}/{}/{file}", group.trim_matches('/'))));
    }
    files
}

/// Reads a limit. Returns `None` if the file is missing or contains `max`.
fn limit_of(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_looked_for_up_to_the_root_in_both_hierarchies() {
        let files = limit_files("4:cpu,memory:/a/b\n2:cpuset:/c\n0::/d\n");
        assert_eq!(
            files,
            [
                "/sys/fs/cgroup/memory/a/b/memory.limit_in_bytes",
                "/sys/fs/cgroup/memory/a/memory.limit_in_bytes",
                "/sys/fs/cgroup/memory//memory.limit_in_bytes",
                "/sys/fs/cgroup/d/memory.max",
                "/sys/fs/cgroup//memory.max",
            ]
        );
    }

    #[test]
    fn the_host_has_memory() {
        assert!(memory_bytes() > 64 << 20);
    }
}
