//! A real memory cgroup, v1 or v2, whose limit the kernel enforces.
//!
//! `inside` runs programs in the group, and `Settings::cgroup` runs a server there. The group has no swap, so a
//! process that exceeds the limit is killed. Dropping the group removes it, so its processes must have exited by then.
//!
//! Invariant: the group is a child of this process's own group, so the limits of that group still apply. No other group
//! is changed. Under v2, only the root may have both processes and children with a memory limit. A process in any other
//! v2 group therefore gets an error.

use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use rustix::process::geteuid;

use crate::needs;

const MOUNT: &str = "/sys/fs/cgroup";
/// How long the kernel may take to release a group after its last process has exited.
const REMOVE_LIMIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A control group with a memory limit.
#[derive(Debug)]
pub struct MemoryCgroup {
    version: Version,
    folder: PathBuf,
}

impl MemoryCgroup {
    /// Creates a group for a test, or stops the test if it cannot run on this host.
    pub fn require(limit_bytes: u64) -> Self {
        needs::root();
        Self::create(limit_bytes).unwrap_or_else(|reason| needs::skip(&reason))
    }

    /// Creates a group.
    ///
    /// # Errors
    /// If the caller is not root, or if its own group cannot have a child with a memory limit.
    pub fn create(limit_bytes: u64) -> Result<Self, String> {
        static NEXT: AtomicU32 = AtomicU32::new(0);

        if !geteuid().is_root() {
            return Err("root is required to create a memory cgroup".to_owned());
        }
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let (version, parent) = own_group(&groups).ok_or("this process is in no memory cgroup")?;
        if version == Version::V2 {
            check_delegation(&parent)?;
        }

        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let folder = parent.join(format!("ringkeeper-test-{}-{number}", process::id()));
        fs::create_dir(&folder).map_err(|error| format!("cannot create the cgroup {}: {error}", folder.display()))?;

        let group = Self { version, folder };
        group
            .set_limit(limit_bytes)
            .map_err(|error| format!("cannot limit the memory of {}: {error}", group.folder.display()))?;
        Ok(group)
    }

    /// Wraps `command` so that it runs in the group from its first instruction. The child's pid is that of the program.
    pub fn inside(&self, command: &Command) -> Command {
        let mut inside = Command::new("sh");
        inside.args(["-c", r#"echo $$ >"$1" && shift && exec "$@""#, "sh"]);
        inside.arg(self.folder.join("cgroup.procs"));
        inside.arg(command.get_program()).args(command.get_args());

        for (name, value) in command.get_envs() {
            match value {
                Some(value) => inside.env(name, value),
                None => inside.env_remove(name),
            };
        }
        if let Some(directory) = command.get_current_dir() {
            inside.current_dir(directory);
        }
        inside
    }

    /// Returns the most memory that the group has used, or `None` under v2 before Linux 5.19.
    ///
    /// This includes the page cache, which the kernel reclaims only at the limit. A peak at the limit is therefore no
    /// fault.
    pub fn peak_bytes(&self) -> Option<u64> {
        let file = match self.version {
            Version::V1 => "memory.max_usage_in_bytes",
            Version::V2 => "memory.peak",
        };
        let text = fs::read_to_string(self.folder.join(file)).ok()?;
        text.trim().parse().ok()
    }

    /// Returns how many of the group's processes the kernel has killed for lack of memory.
    ///
    /// # Panics
    /// Before Linux 4.13, which does not count them.
    pub fn oom_kills(&self) -> u64 {
        let file = match self.version {
            Version::V1 => "memory.oom_control",
            Version::V2 => "memory.events",
        };
        let text = fs::read_to_string(self.folder.join(file)).expect("the group exists");
        let count = text.lines().find_map(|line| line.strip_prefix("oom_kill "));
        count
            .and_then(|count| count.parse().ok())
            .expect("the kernel counts OOM kills")
    }

    fn set_limit(&self, limit_bytes: u64) -> io::Result<()> {
        let limit = limit_bytes.to_string();
        match self.version {
            Version::V1 => {
                self.write("memory.limit_in_bytes", &limit)?;
                self.write("memory.swappiness", "0")?;
                // A new group inherits `oom_kill_disable`, with which a process hangs at the limit.
                self.write("memory.oom_control", "0")
            }
            Version::V2 => {
                self.write("memory.max", &limit)?;
                match self.write("memory.swap.max", "0") {
                    // The file is missing if the kernel does not account for swap.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                    result => result,
                }
            }
        }
    }

    /// Writes to one of the kernel's files. It never creates one, so a folder that only imitates a group is an error.
    fn write(&self, name: &str, value: &str) -> io::Result<()> {
        let mut file = fs::File::options().write(true).open(self.folder.join(name))?;
        io::Write::write_all(&mut file, value.as_bytes())
    }
}

impl Drop for MemoryCgroup {
    fn drop(&mut self) {
        let deadline = Instant::now() + REMOVE_LIMIT;
        while let Err(error) = fs::remove_dir(&self.folder) {
            if error.kind() != io::ErrorKind::ResourceBusy || Instant::now() > deadline {
                eprintln!("cannot remove the cgroup {}: {error}", self.folder.display());
                return;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Version {
    V1,
    V2,
}

/// Returns the folder of the memory group that the text of /proc/self/cgroup names. On a host with both versions, the
/// memory controller belongs to v1 if that lists it.
fn own_group(groups: &str) -> Option<(Version, PathBuf)> {
    let group_of = |controller: &str| {
        groups.lines().find_map(|line| {
            let (_id, rest) = line.split_once(':')?;
            let (controllers, group) = rest.split_once(':')?;
            let is_listed = controllers.split(',').any(|name| name == controller);
            is_listed.then(|| group.trim_start_matches('/'))
        })
    };

    let mount = Path::new(MOUNT);
    match group_of("memory") {
        Some(group) => Some((Version::V1, mount.join("memory").join(group))),
        None => Some((Version::V2, mount.join(group_of("")?))),
    }
}

/// Checks that the children of a v2 group have the memory controller.
fn check_delegation(parent: &Path) -> Result<(), String> {
    let path = parent.join("cgroup.subtree_control");
    let controllers = fs::read_to_string(&path).unwrap_or_default();
    if controllers.split_whitespace().any(|name| name == "memory") {
        return Ok(());
    }
    Err(format!(
        "{} does not list the memory controller, so a child cgroup can have no limit; \
         run in the root cgroup, or on a host with cgroup v1",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt as _;

    use super::*;
    use crate::command;

    #[test]
    fn the_own_group_is_found_in_both_versions() {
        let v1 = own_group("4:memory:/a/b\n1:cpu:/\n0::/c\n");
        assert_eq!(v1, Some((Version::V1, "/sys/fs/cgroup/memory/a/b".into())));
        let v2 = own_group("0::/a.slice\n");
        assert_eq!(v2, Some((Version::V2, "/sys/fs/cgroup/a.slice".into())));
        assert_eq!(own_group("1:cpu:/\n"), None);
    }

    #[test]
    #[ignore = "needs root and a memory cgroup"]
    fn a_process_above_the_limit_is_killed_and_the_group_is_removed() {
        let limit_bytes = 16 << 20;
        let group = MemoryCgroup::require(limit_bytes);
        let mut dd = Command::new("dd");
        dd.args(["if=/dev/zero", "of=/dev/null", "bs=64M", "count=1"]);

        let finished = command::run(&mut group.inside(&dd), Duration::from_secs(60));
        assert_eq!(finished.status.signal(), Some(libc::SIGKILL));
        assert_eq!(group.oom_kills(), 1);
        assert!(group.peak_bytes().is_none_or(|peak| peak > limit_bytes / 2));

        let folder = group.folder.clone();
        drop(group);
        assert!(!folder.exists());
    }
}
