//! Reads the host settings that affect commits from /proc and /sys.
//!
//! The result is a [`Setup`], which [`crate::knobs::evaluate`] checks. Nothing is written.
//!
//! Invariant: a setting that cannot be read is `None`, never a plausible default.
//!
//! CPUs, caches and NUMA nodes are read in [`crate::topology`], and process limits in [`crate::host`].

mod interrupt;
mod volume;

use std::fs;
use std::path::{Path, PathBuf};

use procfs::process::Process;
use procfs::{CpuInfo, Current as _};

pub use interrupt::Interrupt;
pub use volume::{Disk, Mount, Volume};

use crate::cpu_time::host_times;
use crate::topology::parse_cpu_list;

/// The host's settings, as reported by the kernel.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    /// All online CPUs, including those this process may not use.
    pub online: Vec<usize>,
    /// The CPUs that run only tasks explicitly bound to them (`isolcpus`).
    pub isolated: Option<Vec<usize>>,
    /// The frequency governor of each CPU that has one. A virtual machine usually has none.
    pub governors: Vec<(usize, String)>,
    /// How long an idle virtual CPU polls before it halts, in ns. `None` unless the haltpoll governor is in use.
    pub halt_poll_ns: Option<u32>,
    /// The share of busy CPU time that the hypervisor has stolen since boot, per mille.
    pub stolen_permille: Option<u32>,
    /// Whether this is a virtual machine, if the processor reports that.
    pub is_virtual: Option<bool>,
    /// The device interrupts that have been active since boot.
    pub interrupts: Option<Vec<Interrupt>>,
    /// Transparent huge pages: `always`, `madvise` or `never`.
    pub huge_pages: Option<Choice>,
    /// Whether this process has disabled huge pages for itself, as the server does.
    pub huge_pages_declined: bool,
    /// The swap files and devices.
    pub swaps: Option<Vec<String>>,
    /// The kernel's clock source.
    pub clock: Option<Choice>,
    /// `net.core.somaxconn`: the upper limit on any listen backlog.
    pub accept_queue_max: Option<u32>,
    /// `net.ipv4.tcp_max_syn_backlog`: the limit on TCP handshakes in progress, if SYN cookies are off.
    pub syn_queue_max: Option<u32>,
    /// `net.ipv4.tcp_syncookies`: 0 is off.
    pub syn_cookies: Option<u32>,
    /// The volumes that hold the data, one per file system.
    pub volumes: Vec<Volume>,
}

/// A kernel setting with a list of possible values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Choice {
    /// The current value.
    pub chosen: String,
    /// All possible values, including the current one.
    pub offered: Vec<String>,
}

impl Choice {
    /// Parses the kernel's format, such as `none [mq-deadline] kyber`. A single word without brackets is also the
    /// current value.
    fn parse(text: &str) -> Option<Choice> {
        let bare = |word: &str| word.trim_matches(['[', ']']).to_owned();
        let bracketed = text.split_whitespace().find(|word| word.starts_with('['));
        let chosen = bare(bracketed.unwrap_or(text.trim()));
        let offered: Vec<String> = text.split_whitespace().map(bare).collect();
        offered.contains(&chosen).then_some(Choice { chosen, offered })
    }
}

impl Setup {
    /// Reads the host's settings, including the file systems of `directories`. For a directory that does not exist yet,
    /// its nearest existing parent is used.
    pub fn read(directories: &[PathBuf]) -> Setup {
        let cpus = Path::new("/sys/devices/system/cpu");

        let online = read_cpus(&cpus.join("online")).unwrap_or_default();
        let governor = |&cpu: &usize| {
            let name = read_text(cpus.join(format!("cpu{cpu}/cpufreq/scaling_governor")))?;
            Some((cpu, name))
        };
        let mut volumes: Vec<Volume> = directories.iter().map(|directory| Volume::read(directory)).collect();
        volumes.dedup_by(|next, first| next.mount.is_some() && next.mount == first.mount);

        Setup {
            isolated: read_cpus(&cpus.join("isolated")),
            governors: online.iter().filter_map(governor).collect(),
            halt_poll_ns: read_halt_poll_ns(),
            stolen_permille: host_times().stolen_permille(),
            is_virtual: runs_under_hypervisor(),
            interrupts: interrupt::read(),
            huge_pages: read_text("/sys/kernel/mm/transparent_hugepage/enabled").and_then(|text| Choice::parse(&text)),
            huge_pages_declined: declines_huge_pages(),
            swaps: read_text("/proc/swaps").map(|text| parse_swaps(&text)),
            clock: read_clock_source(),
            accept_queue_max: read_number("/proc/sys/net/core/somaxconn"),
            syn_queue_max: read_number("/proc/sys/net/ipv4/tcp_max_syn_backlog"),
            syn_cookies: read_number("/proc/sys/net/ipv4/tcp_syncookies"),
            online,
            volumes,
        }
    }
}

/// Returns a file's trimmed contents, or `None` if it cannot be read.
fn read_text(path: impl AsRef<Path>) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

fn read_number(path: impl AsRef<Path>) -> Option<u32> {
    read_text(path)?.parse().ok()
}

fn read_cpus(path: &Path) -> Option<Vec<usize>> {
    read_text(path).map(|list| parse_cpu_list(&list))
}

/// Reads how long an idle CPU polls. The parameter has an effect only with the haltpoll governor.
fn read_halt_poll_ns() -> Option<u32> {
    let governor = read_text("/sys/devices/system/cpu/cpuidle/current_governor")?;
    if governor != "haltpoll" {
        return None;
    }
    read_number("/sys/module/haltpoll/parameters/guest_halt_poll_ns")
}

fn read_clock_source() -> Option<Choice> {
    let folder = Path::new("/sys/devices/system/clocksource/clocksource0");
    let chosen = read_text(folder.join("current_clocksource"))?;
    let available = read_text(folder.join("available_clocksource")).unwrap_or_default();
    let offered = available.split_whitespace().map(str::to_owned).collect();
    Some(Choice { chosen, offered })
}

/// Returns whether the CPU has the flag `hypervisor`, or `None` if it has no flags. Only x86 has them.
fn runs_under_hypervisor() -> Option<bool> {
    let info = CpuInfo::current().ok()?;
    Some(info.flags(0)?.contains(&"hypervisor"))
}

/// Returns the names in /proc/swaps, skipping the header line.
fn parse_swaps(text: &str) -> Vec<String> {
    text.lines()
        .skip(1)
        .filter_map(|line| line.split_whitespace().next())
        .map(str::to_owned)
        .collect()
}

/// Returns whether huge pages are disabled for the process. Kernels before 5.0 do not report this.
fn declines_huge_pages() -> bool {
    let status = Process::myself().and_then(|process| process.status());
    status.is_ok_and(|status| status.thp_enabled == Some(false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn choices_are_read_with_and_without_brackets() {
        let offered = |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect::<Vec<_>>();
        let choice = |chosen: &str, words: &[&str]| {
            Some(Choice {
                chosen: chosen.into(),
                offered: offered(words),
            })
        };
        let schedulers = ["none", "mq-deadline", "kyber"];

        assert_eq!(
            Choice::parse("none [mq-deadline] kyber \n"),
            choice("mq-deadline", &schedulers)
        );
        assert_eq!(
            Choice::parse("always [madvise] never"),
            choice("madvise", &["always", "madvise", "never"])
        );
        assert_eq!(
            Choice::parse("none\n"),
            choice("none", &["none"]),
            "a device without a scheduler"
        );
        assert_eq!(Choice::parse(""), None);
    }

    #[test]
    fn swaps_are_named() {
        let heading = "Filename\t\t\t\tType\t\tSize\t\tUsed\t\tPriority\n";
        assert_eq!(parse_swaps(heading), [] as [&str; 0]);
        let text = format!("{heading}/dev/nvme0n1p3                          partition\t8388604\t\t0\t\t-2\n");
        assert_eq!(parse_swaps(&text), ["/dev/nvme0n1p3"]);
    }

    #[test]
    fn reading_this_host_creates_no_files() {
        let missing = std::env::temp_dir().join("ringkeeper-not-there/data");
        let setup = Setup::read(&[missing.clone(), missing.clone()]);
        assert!(!setup.online.is_empty());
        assert!(!missing.exists());
        assert_eq!(
            setup.volumes.len(),
            1,
            "one file system, one volume: {:?}",
            setup.volumes
        );
    }
}
