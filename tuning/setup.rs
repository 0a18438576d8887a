//! Reads the host settings that affect commits from /proc and /sys.
//!
//! Pure parsers turn the kernel's files into a [`Setup`], which [`crate::knobs::evaluate`] checks. Nothing is written.
//!
//! Invariant: a setting that cannot be read is `None`, never a plausible default.
//!
//! CPUs, caches and NUMA nodes are read in [`crate::topology`], and process limits in [`crate::host`].

mod interrupt;
mod volume;

use std::fs;
use std::path::{Path, PathBuf};

pub use interrupt::Interrupt;
pub use volume::{Disk, Mount, Volume};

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
            stolen_permille: read_text("/proc/stat").and_then(|text| parse_stolen(&text)),
            is_virtual: read_text("/proc/cpuinfo").and_then(|info| runs_under_hypervisor(&info)),
            interrupts: interrupt::read(),
            huge_pages: read_text("/sys/kernel/mm/transparent_hugepage/enabled").and_then(|text| Choice::parse(&text)),
            huge_pages_declined: read_text("/proc/self/status").is_some_and(|status| declines_huge_pages(&status)),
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

/// Computes the stolen share from the first line of /proc/stat. Its fields are user, nice, system, idle, iowait, irq,
/// softirq, steal, and guest time, which is already included in user.
fn parse_stolen(text: &str) -> Option<u32> {
    let line = text.strip_prefix("cpu ")?.lines().next()?;
    let ticks: Vec<u64> = line.split_whitespace().flat_map(str::parse).collect();
    let [user, nice, system, _idle, _iowait, irq, softirq, stolen, ..] = ticks[..] else {
        return None;
    };
    let busy = user + nice + system + irq + softirq + stolen;
    u32::try_from(1_000 * stolen / busy.max(1)).ok()
}

/// Whether /proc/cpuinfo has the `hypervisor` flag. Returns `None` if it has no `flags` line, which only x86 has.
fn runs_under_hypervisor(info: &str) -> Option<bool> {
    let flags = info.lines().find(|line| line.starts_with("flags"))?;
    Some(flags.split_whitespace().any(|flag| flag == "hypervisor"))
}

/// Returns the names in /proc/swaps, skipping the header line.
fn parse_swaps(text: &str) -> Vec<String> {
    text.lines()
        .skip(1)
        .filter_map(|line| line.split_whitespace().next())
        .map(str::to_owned)
        .collect()
}

/// Whether /proc/self/status reports that huge pages are disabled for the process. Kernels before 5.0 do not report
/// this.
fn declines_huge_pages(status: &str) -> bool {
    status
        .lines()
        .filter_map(|line| line.strip_prefix("THP_enabled:"))
        .any(|value| value.trim() == "0")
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
    fn a_virtual_machine_is_known_by_its_flags() {
        let info = |flags| format!("processor\t: 0\nflags\t\t: fpu {flags}\nbugs\t\t:\n");
        assert_eq!(runs_under_hypervisor(&info("sse2 hypervisor lahf_lm")), Some(true));
        assert_eq!(runs_under_hypervisor(&info("sse2")), Some(false));
        assert_eq!(runs_under_hypervisor("processor\t: 0\nFeatures\t: fp asimd\n"), None);
    }

    #[test]
    fn stolen_time_is_a_share_of_the_busy_time() {
        let text = "cpu  500 100 200 9000 700 50 50 100 0 0\ncpu0 500 100 200 9000 700 50 50 100 0 0\nintr 1\n";
        assert_eq!(parse_stolen(text), Some(100), "100 of 1000 busy ticks");
        assert_eq!(parse_stolen("cpu  0 0 0 0 0 0 0 0 0 0\n"), Some(0));
        assert_eq!(parse_stolen("cpu  500 100 200 9000\n"), None, "before Linux 2.6.11");
    }

    #[test]
    fn a_process_without_huge_pages_is_seen() {
        assert!(declines_huge_pages("Name:\tringkeeper\nTHP_enabled:\t0\nThreads:\t1\n"));
        assert!(!declines_huge_pages("Name:\tcat\nTHP_enabled:\t1\n"));
        assert!(!declines_huge_pages("Name:\tcat\n"));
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
