//! Information about the host for `envi` and `mntr`: name, operating system, file descriptors and directory sizes.

use std::fs;
use std::path::Path;

use proto::VERSION_TEXT;

/// Reads a file under /proc, without its trailing newline.
fn proc_text(path: &str) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim_end().to_owned())
}

/// The host's name.
pub fn host_name() -> String {
    proc_text("/proc/sys/kernel/hostname").unwrap_or_else(|| "<NA>".to_owned())
}

/// The kernel's release.
pub fn kernel_release() -> String {
    proc_text("/proc/sys/kernel/osrelease").unwrap_or_else(|| "<NA>".to_owned())
}

/// The architecture under the name that Java gives it.
pub fn java_arch() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        other => other,
    }
}

/// Returns the name and home directory of this process's user, from /etc/passwd or else the environment.
pub fn user() -> (String, String) {
    let list = fs::read("/etc/passwd").unwrap_or_default();
    let list = String::from_utf8_lossy(&list);
    let number = rustix::process::getuid().as_raw().to_string();
    let entry = list
        .lines()
        .map(|line| line.split(':').collect::<Vec<_>>())
        .find(|entry| entry.get(2) == Some(&&*number));
    let field = |at: usize, variable: &str| match entry.as_ref().and_then(|entry| entry.get(at)) {
        Some(found) if !found.is_empty() => (*found).to_owned(),
        _ => std::env::var(variable).unwrap_or_else(|_| "<NA>".to_owned()),
    };
    (field(0, "USER"), field(5, "HOME"))
}

/// Returns the number of open file descriptors, or -1 if it is unavailable.
///
/// Since Linux 6.2, this is the size of their directory. Older kernels must list it, so an executor must not call this.
pub fn open_descriptors() -> i64 {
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

/// Returns the host's available, maximum and total memory in Java's format, `<n>MB`. Maximum and total are the same.
pub fn memory_mb() -> (String, String, String) {
    let status = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let field = |name: &str| {
        let line = status.lines().find(|line| line.starts_with(name))?;
        line.split_whitespace().nth(1)?.parse::<u64>().ok()
    };
    let text = |kib: Option<u64>| kib.map_or_else(|| "<NA>".to_owned(), |kib| format!("{}MB", kib / 1024));
    (
        text(field("MemAvailable:")),
        text(field("MemTotal:")),
        text(field("MemTotal:")),
    )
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

/// Returns Prometheus's standard process metrics, read from /proc. Unavailable ones are omitted.
pub fn process() -> Vec<(&'static str, &'static str, f64)> {
    let stat = proc_text("/proc/self/stat").unwrap_or_default();
    // The program name, in parentheses, may contain spaces.
    let fields: Vec<&str> = stat
        .rsplit_once(')')
        .map_or("", |(_, rest)| rest)
        .split_whitespace()
        .collect();
    let field = |number: usize| fields.get(number - 3)?.parse::<f64>().ok();
    let ticks = rustix::param::clock_ticks_per_second() as f64;
    let booted = fs::read_to_string("/proc/stat").unwrap_or_default();
    let booted = booted
        .lines()
        .find_map(|line| line.strip_prefix("btime ")?.parse::<f64>().ok());
    let known = [
        (
            "process_cpu_seconds_total",
            "counter",
            field(14).zip(field(15)).map(|(user, system)| (user + system) / ticks),
        ),
        (
            "process_start_time_seconds",
            "gauge",
            field(22).zip(booted).map(|(start, booted)| booted + start / ticks),
        ),
        ("process_open_fds", "gauge", Some(open_descriptors() as f64)),
        ("process_max_fds", "gauge", Some(descriptors_max() as f64)),
        ("process_virtual_memory_bytes", "gauge", field(23)),
        (
            "process_resident_memory_bytes",
            "gauge",
            field(24).map(|pages| pages * rustix::param::page_size() as f64),
        ),
    ];
    known
        .into_iter()
        .filter_map(|(name, kind, value)| Some((name, kind, value?)))
        .collect()
}

/// The value in `envi` of a property that does not exist, as in ZooKeeper.
const NOT_AVAILABLE: &str = "<NA>";

/// Returns the entries of `envi`. There is no JVM, but tools look for its entries.
pub fn environment() -> Vec<(&'static str, String)> {
    let (free, max, total) = memory_mb();
    let (user, home) = user();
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
        ("user.name", user),
        ("user.home", home),
        ("user.dir", directory),
        ("os.memory.free", free),
        ("os.memory.max", max),
        ("os.memory.total", total),
    ]
}

#[cfg(test)]
mod tests {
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
        let (name, home) = user();
        assert!(
            !name.is_empty() && !home.is_empty() && !name.contains(':'),
            "{name}, {home}"
        );
    }

    #[test]
    fn process_metrics_include_start_time_and_memory() {
        let known: std::collections::BTreeMap<_, _> =
            process().into_iter().map(|(name, _, value)| (name, value)).collect();
        let now = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap()
            .as_secs_f64();
        let age = now - known["process_start_time_seconds"];
        assert!((-2.0..86_400.0).contains(&age), "{age}");
        assert!(
            known["process_resident_memory_bytes"] > 1e6 && known.len() == 6,
            "{known:?}"
        );
    }

    #[test]
    fn this_process_has_descriptors() {
        assert!(open_descriptors() >= 3);
        assert!(descriptors_max() == -1 || descriptors_max() >= open_descriptors());
    }
}
