//! Reads how long threads have run, and how long they were kept from running. All values are cumulative.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use procfs::process::Schedstat;
use procfs::{CpuTime, CurrentSI as _, FromRead as _, KernelStats};

/// A thread whose times any other thread can read.
#[derive(Clone, Debug)]
pub struct Thread {
    schedstat: PathBuf,
}

/// The scheduler's statistics of one thread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadTimes {
    /// The time on a CPU.
    pub running: Duration,
    /// The time for which it was runnable, but did not run.
    pub waiting: Duration,
    /// How often it has got a CPU.
    pub runs: u64,
}

/// The times of all CPUs of the host, in clock ticks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HostTimes {
    /// The time for which they worked.
    pub busy: u64,
    /// The time for which they had no work.
    pub idle: u64,
    /// The time for which they had work, but the hypervisor did not run them.
    pub stolen: u64,
}

impl Thread {
    /// Returns the calling thread, unless /proc is missing.
    pub fn current() -> Option<Thread> {
        let directory = fs::canonicalize("/proc/thread-self").ok()?;
        let schedstat = directory.join("schedstat");
        Some(Thread { schedstat })
    }

    /// Returns the thread's times, unless it has ended or the kernel does not keep them.
    pub fn times(&self) -> Option<ThreadTimes> {
        let stat = Schedstat::from_file(&self.schedstat).ok()?;
        Some(ThreadTimes {
            running: Duration::from_nanos(stat.sum_exec_runtime),
            waiting: Duration::from_nanos(stat.run_delay),
            runs: stat.pcount,
        })
    }
}

/// Returns the times of the host's CPUs. They are 0 if they are unknown.
pub fn host_times() -> HostTimes {
    KernelStats::current().map_or_else(|_| HostTimes::default(), |stats| HostTimes::of(&stats.total))
}

impl HostTimes {
    /// Returns the stolen share of the time in which the CPUs had work, per mille, or `None` if they have had none.
    pub(crate) fn stolen_permille(self) -> Option<u32> {
        let permille = (1_000 * self.stolen).checked_div(self.busy + self.stolen)?;
        u32::try_from(permille).ok()
    }

    fn of(time: &CpuTime) -> HostTimes {
        // The time of guests is included in that of users.
        let interrupts = time.irq.unwrap_or(0) + time.softirq.unwrap_or(0);
        HostTimes {
            busy: time.user + time.nice + time.system + interrupts,
            idle: time.idle + time.iowait.unwrap_or(0),
            stolen: time.steal.unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use procfs::FromReadSI;

    use super::*;

    #[test]
    fn steal_is_apart_from_work_and_idle_time() {
        let text = "cpu  500 100 200 9000 700 50 50 100 30 0\nctxt 1\nbtime 1\nprocesses 1\n";
        let stats: KernelStats = FromReadSI::from_read(text.as_bytes(), procfs::current_system_info()).unwrap();
        let times = HostTimes::of(&stats.total);
        assert_eq!([times.busy, times.idle, times.stolen], [900, 9700, 100]);
        assert_eq!(times.stolen_permille(), Some(100));
        assert_eq!(HostTimes::default().stolen_permille(), None);
    }
}
