//! The memory and CPU time of a running process, and the host's idle time, from /proc.

use std::io;
use std::time::Duration;

use procfs::process::{Process, Status};
use procfs::{CurrentSI as _, KernelStats, ProcResult};

/// Returns the resident memory in bytes.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn resident_bytes(process_id: u32) -> io::Result<u64> {
    status_bytes(process_id, |status| status.vmrss)
}

/// Returns the most resident memory since the process started, in bytes.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn peak_resident_bytes(process_id: u32) -> io::Result<u64> {
    status_bytes(process_id, |status| status.vmhwm)
}

/// Returns the resident memory that is not backed by a file, in bytes.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn anonymous_bytes(process_id: u32) -> io::Result<u64> {
    status_bytes(process_id, |status| status.rssanon)
}

fn status_bytes(process_id: u32, kib_in: fn(Status) -> Option<u64>) -> io::Result<u64> {
    let kib = kib_in(read(process_id, Process::status)?);
    let kib = kib.ok_or_else(|| io::Error::other("the process has exited"))?;
    Ok(kib << 10)
}

fn read<T>(process_id: u32, file: fn(&Process) -> ProcResult<T>) -> io::Result<T> {
    let process = Process::new(process_id.cast_signed());
    process.and_then(|process| file(&process)).map_err(io::Error::other)
}

/// Returns the CPU time that the process has used.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn cpu_time(process_id: u32) -> io::Result<Duration> {
    let stat = read(process_id, Process::stat)?;
    let ms = (stat.utime + stat.stime) * 1000 / procfs::ticks_per_second();
    Ok(Duration::from_millis(ms))
}

/// Returns the time in which a mean CPU of the host has had nothing to run.
///
/// # Errors
/// Fails if the value cannot be read from /proc.
pub fn host_idle_time() -> io::Result<Duration> {
    let KernelStats { total, cpu_time, .. } = KernelStats::current().map_err(io::Error::other)?;
    let idle = total.idle_duration() + total.iowait_duration().unwrap_or_default();
    Ok(idle / cpu_time.len().max(1) as u32)
}
