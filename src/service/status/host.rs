//! Information about the host for `envi` and `mntr`: name, operating system, file descriptors and directory sizes.

use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use nix::unistd;
use procfs::process::Process;
use procfs::{Current as _, Meminfo};
use proto::VERSION_TEXT;

/// The value in `envi` of a property that does not exist, as in ZooKeeper.
const NOT_AVAILABLE: &str = "<NA>";

/// Returns the host's name, as the kernel knows it.
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the kernel's release, as `uname -r` prints it.
pub(crate) fn kernel_release() -> String {
    rustix::system::uname().release().to_string_lossy().into_owned()
}

/// Returns the architecture under the name that Java gives it.
pub(crate) fn java_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        other => other,
    }
}

/// The user that a process runs as.
#[derive(Debug)]
pub struct User {
    /// The login name.
    pub name: String,
    /// The home directory.
    pub home: String,
}

/// Returns this process's user. The first call may wait for a directory service, so a server makes it at its start.
pub fn user() -> &'static User {
    static USER: LazyLock<User> = LazyLock::new(look_up_user);
    &USER
}

fn look_up_user() -> User {
    match unistd::User::from_uid(unistd::getuid()) {
        Ok(Some(entry)) => User {
            name: entry.name,
            home: entry.dir.display().to_string(),
        },
        Ok(None) | Err(_) => User {
            name: NOT_AVAILABLE.to_owned(),
            home: NOT_AVAILABLE.to_owned(),
        },
    }
}

/// Returns the number of open file descriptors, or -1 if it is unavailable.
///
/// Since Linux 6.2, the size of `/proc/self/fd` is that number. On older kernels this function must list the directory,
/// which takes longer with each descriptor, so an executor must not call it.
pub(crate) fn open_descriptors() -> i64 {
    const DIRECTORY: &str = "/proc/self/fd";
    match fs::metadata(DIRECTORY).map(|directory| directory.len()) {
        Ok(count @ 1..) => count.cast_signed(),
        _ => fs::read_dir(DIRECTORY).map_or(-1, |entries| entries.count() as i64),
    }
}

/// Returns the file descriptor limit, or -1 if there is none.
pub fn descriptors_max() -> i64 {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    limit.map_or(-1, |limit| i64::try_from(limit).unwrap_or(i64::MAX))
}

/// Returns an amount of memory in Java's format `<n>MB`.
fn memory_text(bytes: Option<u64>) -> String {
    bytes.map_or_else(|| NOT_AVAILABLE.to_owned(), |bytes| format!("{}MB", bytes >> 20))
}

/// Returns the total size of the files under `path`, including preallocated space, or 0 if it does not exist.
pub fn directory_bytes(path: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(path) else { return 0 };
    let len = |entry: fs::DirEntry| match entry.metadata() {
        Ok(meta) if meta.is_dir() => directory_bytes(&entry.path()),
        Ok(meta) if meta.is_file() => meta.len(),
        _ => 0,
    };
    entries.flatten().map(len).sum()
}

/// Returns the name, type and value of the metrics about this process. Unavailable ones are omitted.
pub fn process() -> Vec<(&'static str, &'static str, f64)> {
    let stat = Process::myself().and_then(|process| process.stat()).ok();
    let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;

    let mut metrics = Vec::new();
    if let Some(stat) = &stat {
        metrics.push(("process_cpu_seconds_total", "counter", seconds(stat.utime + stat.stime)));
        if let Ok(boot) = procfs::boot_time_secs() {
            let start = boot as f64 + seconds(stat.starttime);
            metrics.push(("process_start_time_seconds", "gauge", start));
        }
    }
    metrics.push(("process_open_fds", "gauge", open_descriptors() as f64));
    metrics.push(("process_max_fds", "gauge", descriptors_max() as f64));
    if let Some(stat) = &stat {
        let resident_bytes = stat.rss * procfs::page_size();
        metrics.push(("process_virtual_memory_bytes", "gauge", stat.vsize as f64));
        metrics.push(("process_resident_memory_bytes", "gauge", resident_bytes as f64));
    }
    if let Some(bytes) = anonymous_bytes() {
        metrics.push(("ringkeeper_anonymous_memory_bytes", "gauge", bytes as f64));
    }
    let limit_bytes = tuning::cgroup::memory_bytes() as f64;
    metrics.push(("ringkeeper_memory_limit_bytes", "gauge", limit_bytes));
    metrics
}

/// Returns the resident memory that the kernel cannot reclaim, which excludes the mapped log.
fn anonymous_bytes() -> Option<u64> {
    let kib = Process::myself().ok()?.status().ok()?.rssanon?;
    Some(kib << 10)
}

/// Returns the entries of `envi`. There is no JVM, but tools look for its entries.
pub fn environment() -> Vec<(&'static str, String)> {
    let memory = Meminfo::current().ok();
    let free_bytes = memory.as_ref().and_then(|memory| memory.mem_available);
    let total_bytes = memory.map(|memory| memory.mem_total);
    let user = user();
    let directory = std::env::current_dir().map_or_else(|_| NOT_AVAILABLE.to_owned(), |dir| dir.display().to_string());
    vec![
        ("zookeeper.version", VERSION_TEXT.to_owned()),
        ("host.name", host_name()),
        ("java.version", NOT_AVAILABLE.to_owned()),
        ("java.vendor", NOT_AVAILABLE.to_owned()),
        ("java.home", NOT_AVAILABLE.to_owned()),
        ("java.class.path", NOT_AVAILABLE.to_owned()),
        ("java.library.path", NOT_AVAILABLE.to_owned()),
        ("java.io.tmpdir", NOT_AVAILABLE.to_owned()),
        ("java.compiler", NOT_AVAILABLE.to_owned()),
        ("os.name", "Linux".to_owned()),
        ("os.arch", java_arch().to_owned()),
        ("os.version", kernel_release()),
        ("user.name", user.name.clone()),
        ("user.home", user.home.clone()),
        ("user.dir", directory),
        ("os.memory.free", memory_text(free_bytes)),
        ("os.memory.max", memory_text(total_bytes)),
        ("os.memory.total", memory_text(total_bytes)),
    ]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn a_directory_counts_its_files() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("a"), [0; 10]).unwrap();
        fs::create_dir(directory.path().join("below")).unwrap();
        fs::write(directory.path().join("below/b"), [0; 5]).unwrap();
        assert_eq!(directory_bytes(directory.path()), 15);
        assert_eq!(directory_bytes(&directory.path().join("absent")), 0);
    }

    #[test]
    fn this_process_has_a_user() {
        let user = user();
        assert!(!user.name.is_empty(), "{user:?}");
        assert!(!user.name.contains(':'), "{user:?}");
        assert!(!user.home.is_empty(), "{user:?}");
    }

    #[test]
    fn process_metrics_include_start_time_and_memory() {
        let metrics: BTreeMap<_, _> = process().into_iter().map(|(name, _, value)| (name, value)).collect();
        let now = std::time::SystemTime::now().duration_since(UNIX_EPOCH).unwrap();

        let age = now.as_secs_f64() - metrics["process_start_time_seconds"];
        assert!((-2.0..86_400.0).contains(&age), "{age}");
        assert!(metrics["process_resident_memory_bytes"] > 1e6, "{metrics:?}");
        let usable_bytes = 1e4..metrics["ringkeeper_memory_limit_bytes"];
        assert!(usable_bytes.contains(&metrics["ringkeeper_anonymous_memory_bytes"]));
        assert_eq!(metrics.len(), 8, "{metrics:?}");
    }

    #[test]
    fn this_process_has_descriptors() {
        assert!(open_descriptors() >= 3);
        assert!(descriptors_max() == -1 || descriptors_max() >= open_descriptors());
    }
}
