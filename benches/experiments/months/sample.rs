//! Measures what the members of an ensemble hold.
//!
//! A sample has the largest value of any member. Leaders hold more than followers, and the leader changes, so one
//! member's values would not be comparable over time.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use support::cgroup::MemoryCgroup;
use support::four_letter;

use super::MEMBERS;
use super::variant::Deployment;
use crate::process;

/// The timeout of `mntr` during the load, when a member may be paused.
const BUSY_LIMIT: Duration = Duration::from_millis(300);
/// The timeout of `mntr` for an idle member. Only a hang reaches it.
const IDLE_LIMIT: Duration = Duration::from_secs(30);

/// What one member holds, or the most that any member holds.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Sample {
    /// Resident memory that is not backed by a file.
    pub memory_bytes: u64,
    pub descriptors: u64,
    pub threads: u64,
    /// The lines of `mntr`, or 0 if the member did not answer.
    pub series: u64,
    /// The files in the data directory.
    pub files: u64,
}

impl Sample {
    /// Returns the larger of each value.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            memory_bytes: self.memory_bytes.max(other.memory_bytes),
            descriptors: self.descriptors.max(other.descriptors),
            threads: self.threads.max(other.threads),
            series: self.series.max(other.series),
            files: self.files.max(other.files),
        }
    }
}

/// Takes the samples of one ensemble.
pub(crate) struct Probe {
    members: Vec<Member>,
}

struct Member {
    process_id: u32,
    address: SocketAddr,
    data_dir: PathBuf,
    cgroup: Arc<MemoryCgroup>,
}

impl Probe {
    /// Creates a probe for the running members of `deployment`.
    pub(crate) fn of(deployment: &Deployment) -> Self {
        let mut members = Vec::new();
        for index in 0..MEMBERS {
            let server = deployment.ensemble().member(index);
            members.push(Member {
                process_id: server.process_id().expect("the member is running"),
                address: server.address(),
                data_dir: server.data_dir(),
                cgroup: Arc::clone(deployment.cgroup(index)),
            });
        }
        Self { members }
    }

    /// Takes a sample. The series of a member that does not answer at once are left out.
    pub(crate) fn sample(&self) -> io::Result<Sample> {
        self.largest(|member| Ok(member.series(BUSY_LIMIT).unwrap_or(0)))
    }

    /// Takes a sample, and fails unless every member answers.
    pub(crate) fn complete_sample(&self) -> io::Result<Sample> {
        self.largest(|member| member.series(IDLE_LIMIT))
    }

    fn largest(&self, series: impl Fn(&Member) -> io::Result<u64>) -> io::Result<Sample> {
        let mut largest = Sample::default();
        for member in &self.members {
            let sample = series(member).and_then(|series| member.sample(series));
            largest = largest.max(sample.map_err(|error| member.explain(&error))?);
        }
        Ok(largest)
    }
}

impl Member {
    fn sample(&self, series: u64) -> io::Result<Sample> {
        let entries = |folder: &str| fs::read_dir(format!("/proc/{}/{folder}", self.process_id));
        Ok(Sample {
            memory_bytes: process::anonymous_bytes(self.process_id)?,
            descriptors: entries("fd")?.count() as u64,
            threads: entries("task")?.count() as u64,
            series,
            files: count_files(&self.data_dir),
        })
    }

    fn series(&self, limit: Duration) -> io::Result<u64> {
        let report = four_letter::ask_bytes(self.address, b"mntr", limit)?;
        Ok(report.lines().count() as u64)
    }

    fn explain(&self, error: &io::Error) -> io::Error {
        let address = self.address;
        if self.cgroup.oom_kills() > 0 {
            return io::Error::other(format!("the kernel has killed the member at {address} for memory"));
        }
        io::Error::other(format!("the member at {address} has exited or hangs: {error}"))
    }
}

/// Counts the files below `folder`. Those that are deleted meanwhile may be left out.
fn count_files(folder: &Path) -> u64 {
    let Ok(entries) = fs::read_dir(folder) else {
        return 0;
    };
    let mut count = 0;
    for path in entries.flatten().map(|entry| entry.path()) {
        count += if path.is_dir() { count_files(&path) } else { 1 };
    }
    count
}
