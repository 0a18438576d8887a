//! The host on which the generator runs, and the floor that it puts under every figure.

use std::path::Path;
use std::time::Duration;
use std::{fmt, fs, io, thread};

use serde::{Deserialize, Serialize};
use tuning::probe::{self, SYNC_BYTES, Times};

use crate::workload::Operation;

/// p50 and p99, us.
pub type Floor = [f64; 2];

/// See the head of the file.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Host {
    /// Its model.
    pub cpu: String,
    /// Those that this process may use.
    pub cpus: usize,
    /// The release of Linux.
    pub kernel: String,
    /// Of the last minute.
    pub load_average: String,
    /// A small message over loopback and back.
    pub round_trip_us: Floor,
    /// A small write and its sync; `None` when no disk was looked at.
    pub sync_us: Option<Floor>,
    /// From one of either to the next, us, as in the load: what has rested is slower. 0 is back to back.
    #[serde(default)]
    pub rest_us: u64,
}

impl Host {
    /// Looks at this one, and at the disk below `directory`, for a load with so much time between two operations.
    ///
    /// # Errors
    /// The kernel's.
    pub fn read(directory: Option<&Path>, rest: Duration) -> io::Result<Host> {
        let info = fs::read_to_string("/proc/cpuinfo")?;
        let cpu = info.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or("unknown");
        Ok(Host {
            cpu: cpu.trim_start_matches([' ', '\t', ':']).to_owned(),
            cpus: thread::available_parallelism()?.get(),
            kernel: fs::read_to_string("/proc/sys/kernel/osrelease")?.trim().to_owned(),
            load_average: load_average()?,
            round_trip_us: floor(probe::round_trip(rest)?),
            sync_us: directory.map(|directory| probe::sync(directory, 1, rest).map(floor)).transpose()?,
            rest_us: rest.as_micros() as u64,
        })
    }

    /// What an operation of this name takes at least, from a server alone on this host. `None` when that is more than one
    /// request, or nobody has looked at the disk.
    pub fn floor_us(&self, operation: &str) -> Option<Floor> {
        let operation = Operation::ALL.into_iter().find(|one| one.name() == operation)?;
        let [p50, p99] = self.round_trip_us;
        if !operation.waits_for_disk()? {
            return Some([p50, p99]);
        }
        self.sync_us.map(|sync| [p50 + sync[0], p99 + sync[1]])
    }
}

/// As it is told.
pub fn floor(times: Times) -> Floor {
    [times.p50, times.p99].map(|time| (time.as_secs_f64() * 1e7).round() / 10.0)
}

/// Of the last minute.
///
/// # Errors
/// The kernel's.
pub fn load_average() -> io::Result<String> {
    let text = fs::read_to_string("/proc/loadavg")?;
    Ok(text.split(' ').next().unwrap_or_default().to_owned())
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Host { cpu, cpus, kernel, load_average, round_trip_us: [p50, p99], sync_us, rest_us } = self;
        write!(f, "{cpus} CPUs ({cpu}), Linux {kernel}, load average {load_average}; ")?;
        if *rest_us > 0 {
            write!(f, "every {rest_us} us: ")?;
        }
        write!(f, "loopback round trip: p50 {p50:.0} us, p99 {p99:.0} us")?;
        match sync_us {
            Some([p50, p99]) => {
                write!(f, "; {SYNC_BYTES} B written over + fdatasync: p50 {p50:.0} us, p99 {p99:.0} us")
            }
            None => Ok(()),
        }
    }
}
