//! Describes the generator's host, and measures its baseline latencies, which no server on it can beat.

use std::path::Path;
use std::time::Duration;
use std::{fmt, io, thread};

use output::terminal::escape_field;
use procfs::{CpuInfo, Current as _, LoadAverage};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use tuning::cpu_time;
use tuning::probe::{self, Percentiles, SYNC_BYTES};

use crate::percentile::MARK;
use crate::workload::Operation;

/// The p50 and p99 of a baseline latency, in µs. The probes are short, so the p99 is always marked as rough.
pub type Floor = [f64; 2];

/// The hardware of the generator's host and its baseline latencies.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Host {
    /// The CPU model.
    pub cpu: String,
    /// The number of CPUs available to this process.
    pub cpus: usize,
    /// The Linux release.
    pub kernel: String,
    /// The one-minute load average.
    pub load_average: String,
    /// The round trip time of a small message over loopback.
    pub round_trip_us: Floor,
    /// The time for a small write and its sync. `None` if no disk was measured.
    pub sync_us: Option<Floor>,
    /// The pause between probes, in µs, or 0 for none. It matches the benchmark's rate, because idle hardware responds
    /// more slowly.
    #[serde(default)]
    pub rest_us: u64,
}

impl Host {
    /// Measures this host, and the disk of `directory` if given. `interval` is the benchmark's average time
    /// between operations.
    ///
    /// # Errors
    /// If a system call fails.
    pub fn read(directory: Option<&Path>, interval: Duration) -> io::Result<Host> {
        let info = CpuInfo::current().ok();
        let cpu = info.as_ref().and_then(|info| info.model_name(0)).unwrap_or("unknown");
        let cpus = thread::available_parallelism()?.get();
        let load_average = load_average().unwrap_or_else(|_| "unknown".to_owned());

        let round_trip_us = floor(probe::round_trip(interval)?);
        let file_count = 1;
        let sync_us = match directory {
            Some(directory) => Some(floor(probe::sync(directory, file_count, interval)?)),
            None => None,
        };
        Ok(Host {
            cpu: cpu.to_owned(),
            cpus,
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
            load_average,
            round_trip_us,
            sync_us,
            rest_us: interval.as_micros() as u64,
        })
    }

    /// Returns the lowest possible latency of the named operation for a standalone server on this host. Returns `None`
    /// if the operation needs several requests, or needs a disk that was not measured.
    pub(crate) fn floor_us(&self, operation: &str) -> Option<Floor> {
        let operation = Operation::ALL.into_iter().find(|known| known.name() == operation)?;
        let [p50, p99] = self.round_trip_us;
        if !operation.waits_for_disk()? {
            return Some([p50, p99]);
        }
        let [sync_p50, sync_p99] = self.sync_us?;
        Some([p50 + sync_p50, p99 + sync_p99])
    }
}

/// Converts probe times to µs, rounded to one decimal.
pub fn floor(times: Percentiles) -> Floor {
    let rounded_us = |time: Duration| {
        let tenths_of_us = time.as_secs_f64() * 1e7;
        tenths_of_us.round() / 10.0
    };
    [rounded_us(times.p50), rounded_us(times.p99)]
}

/// Measures the steal time: the share of all CPUs' time in which the hypervisor ran something else.
#[derive(Clone, Copy, Debug)]
pub struct StealTimer {
    stolen_ticks: u64,
    total_ticks: u64,
}

impl StealTimer {
    /// Starts measuring. Without `/proc/stat`, the result is 0.
    pub fn start() -> StealTimer {
        let times = cpu_time::host_times();
        StealTimer {
            stolen_ticks: times.stolen,
            total_ticks: times.busy + times.idle + times.stolen,
        }
    }

    /// Returns the steal time since the start, in percent.
    pub fn percent(self) -> f64 {
        let now = StealTimer::start();
        let total = now.total_ticks.saturating_sub(self.total_ticks).max(1);
        let stolen = now.stolen_ticks.saturating_sub(self.stolen_ticks);
        100.0 * stolen as f64 / total as f64
    }
}

/// Returns the CPU time of the current thread.
///
/// # Panics
/// Never, because the kernel's nanosecond field is below one second.
pub fn thread_cpu() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(
        time.tv_sec.unsigned_abs(),
        u32::try_from(time.tv_nsec).expect("below a second"),
    )
}

/// Returns the one-minute load average.
///
/// # Errors
/// If `/proc/loadavg` cannot be read.
pub fn load_average() -> io::Result<String> {
    let load = LoadAverage::current().map_err(io::Error::other)?;
    Ok(format!("{:.2}", load.one))
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Host {
            cpu,
            cpus,
            kernel,
            load_average,
            round_trip_us: [p50, p99],
            sync_us,
            rest_us,
        } = self;
        let [cpu, kernel, load_average] = [cpu, kernel, load_average].map(escape_field);
        write!(f, "{cpus} CPUs ({cpu}), Linux {kernel}, load average {load_average}; ")?;
        if *rest_us > 0 {
            write!(f, "every {rest_us} us: ")?;
        }
        write!(f, "loopback round trip: p50 {p50:.0} us, p99 {MARK}{p99:.0} us")?;
        if let Some([p50, p99]) = sync_us {
            write!(
                f,
                "; {SYNC_BYTES} B overwrite + fdatasync: p50 {p50:.0} us, p99 {MARK}{p99:.0} us"
            )?;
        }
        Ok(())
    }
}
