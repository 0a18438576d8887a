//! Finds the descendants of this process in /proc, and reaps its children.
//!
//! A subreaper adopts orphans, so a process remains a descendant even if it changes its group, session or user.
//!
//! A scan can miss a process that is being forked. Only [`reap`] proves that no process is left.

use std::collections::HashMap;
use std::{fmt, fs, io};

use procfs::process::all_processes;
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, set_child_subreaper, wait};

/// One entry of /proc.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Process {
    pub pid: Pid,
    name: String,
    parent: Option<Pid>,
    pub group: Option<Pid>,
    pub has_terminal: bool,
}

impl Process {
    /// Reads a process's entry. Returns `None` if the process has exited.
    pub(crate) fn read(pid: Pid) -> Option<Process> {
        Process::of(&procfs::process::Process::new(pid.as_raw_pid()).ok()?)
    }

    fn of(entry: &procfs::process::Process) -> Option<Process> {
        let stat = entry.stat().ok()?;
        Some(Process {
            pid: Pid::from_raw(entry.pid)?,
            name: stat.comm,
            // A process that is being removed has the group -1. For 0, `from_raw` returns `None`.
            parent: Pid::from_raw(stat.ppid.max(0)),
            group: Pid::from_raw(stat.pgrp.max(0)),
            has_terminal: stat.tty_nr != 0,
        })
    }

    /// Sends SIGKILL. Returns false if that is not permitted.
    pub(crate) fn kill(&self) -> bool {
        kill_process(self.pid, Signal::KILL) != Err(Errno::PERM)
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.pid, self.name.escape_debug())
    }
}

/// Fails unless /proc belongs to this process's PID namespace. PIDs from another namespace would refer to unrelated
/// processes.
pub(crate) fn check_proc() -> io::Result<()> {
    let is_ours = fs::read_link("/proc/self").is_ok_and(|link| link.as_os_str() == &*getpid().to_string());
    if is_ours {
        Ok(())
    } else {
        Err(io::Error::other(
            "/proc is not mounted for this PID namespace; mount it, as with unshare --mount-proc",
        ))
    }
}

/// Makes this process the parent of every descendant whose own parent ends.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// Returns all descendants, parents first, except for the `spared` processes and their descendants.
pub(crate) fn descendants(spared: &[Pid]) -> Vec<Process> {
    descendants_of(getpid(), spared)
}

/// Like [`descendants`], for another process.
pub(crate) fn descendants_of(ancestor: Pid, spared: &[Pid]) -> Vec<Process> {
    // Entries that cannot be read are skipped, because processes may exit during the scan.
    let entries = all_processes().into_iter().flatten().flatten();
    let processes = entries.filter_map(|entry| Process::of(&entry));
    let mut children: HashMap<Option<Pid>, Vec<Process>> = HashMap::new();
    for process in processes.filter(|process| !spared.contains(&process.pid)) {
        children.entry(process.parent).or_default().push(process);
    }

    // Traverse breadth-first, with `found` as the queue.
    let mut found = children.remove(&Some(ancestor)).unwrap_or_default();
    let mut next = 0;
    while let Some(process) = found.get(next) {
        found.extend(children.remove(&Some(process.pid)).unwrap_or_default());
        next += 1;
    }
    found
}

/// Reaps every child that has ended, without waiting. Returns whether any child is left.
pub(crate) fn reap(mut on_ended: impl FnMut(Pid, WaitStatus)) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) => on_ended(pid, status),
            result => return !matches!(result, Err(Errno::CHILD)),
        }
    }
}
