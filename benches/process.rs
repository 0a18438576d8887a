//! The memory and CPU time of a running process, and the host's idle time, from /proc.

use std::time::Duration;
use std::{fs, io};

/// The unit of CPU times in /proc. USER_HZ is 100 on every Linux.
const TICK_MS: u64 = 10;
/// The numbers of two fields in `/proc/<pid>/stat`. stime follows utime.
const STATE_FIELD: usize = 3;
const UTIME_FIELD: usize = 14;
/// The index of the idle time among the words of `/proc/stat`. iowait follows it.
const IDLE_INDEX: usize = 4;

/// Returns the resident memory in bytes.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn resident_bytes(process_id: u32) -> io::Result<u64> {
    status_bytes(process_id, "VmRSS")
}

/// Returns the most resident memory since the process started, in bytes.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn peak_resident_bytes(process_id: u32) -> io::Result<u64> {
    status_bytes(process_id, "VmHWM")
}

/// Returns the resident memory that is not backed by a file, in bytes.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn anonymous_bytes(process_id: u32) -> io::Result<u64> {
    status_bytes(process_id, "RssAnon")
}

fn status_bytes(process_id: u32, field: &str) -> io::Result<u64> {
    let status = fs::read_to_string(format!("/proc/{process_id}/status"))?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix(field)?.strip_prefix(':'));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
    let kib = kib.ok_or_else(|| io::Error::other(format!("no {field} in the process's status")))?;
    Ok(kib << 10)
}

/// Returns the CPU time that the process has used.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn cpu_time(process_id: u32) -> io::Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{process_id}/stat"))?;
    // The process name may contain any character. The state follows it.
    let fields = stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace();
    let ticks: u64 = fields
        .skip(UTIME_FIELD - STATE_FIELD)
        .take(2)
        .filter_map(|field| field.parse::<u64>().ok())
        .sum();
    Ok(Duration::from_millis(ticks * TICK_MS))
}

/// Returns the time in which a mean CPU of the host has had nothing to run.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn host_idle_time() -> io::Result<Duration> {
    let stat = fs::read_to_string("/proc/stat")?;
    // The first line sums the CPUs, and each of them then has its own.
    let cpus = stat.lines().skip(1).filter(|line| line.starts_with("cpu")).count();
    let ticks: u64 = stat
        .split_whitespace()
        .skip(IDLE_INDEX)
        .take(2)
        .filter_map(|field| field.parse::<u64>().ok())
        .sum();
    Ok(Duration::from_millis(ticks * TICK_MS) / cpus.max(1) as u32)
}
