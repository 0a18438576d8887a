//! Finds the descendants of this process in /proc, and reaps its children.
//!
//! A subreaper adopts orphans, so a process remains a descendant even if it changes its group, session or user.
//!
//! A scan can miss a process that is being forked. Only [`reap`] proves that no process is left.

use std::collections::HashMap;
use std::{fmt, fs, io};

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
        let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
        Process::parse(pid, &String::from_utf8_lossy(&stat))
    }

    fn parse(pid: Pid, stat: &str) -> Option<Process> {
        // The name may contain any character, including parentheses.
        let (_, after_pid) = stat.split_once('(')?;
        let (name, fields) = after_pid.rsplit_once(") ")?;
        let fields: Vec<&str> = fields.split(' ').collect();
        let [_state, parent, group, _session, terminal, ..] = fields[..] else {
            return None;
        };
        let parent: i32 = parent.parse().ok()?;
        let group: i32 = group.parse().ok()?;
        let terminal: i32 = terminal.parse().ok()?;

        // A process that is being removed has the group -1. Map negative ids to 0, for which `from_raw` returns `None`.
        let parent = Pid::from_raw(parent.max(0));
        let group = Pid::from_raw(group.max(0));
        Some(Process {
            pid,
            name: name.to_owned(),
            parent,
            group,
            has_terminal: terminal != 0,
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
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let pids = entries.filter_map(|entry| Pid::from_raw(entry.file_name().to_str()?.parse().ok()?));
    let mut children: HashMap<Option<Pid>, Vec<Process>> = HashMap::new();
    for process in pids.filter(|pid| !spared.contains(pid)).filter_map(Process::read) {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_parentheses_does_not_confuse_the_parser() {
        // The name `a) S 1 (b` is followed by the state, parent 7, group 8, the session and the terminal.
        let process = Process::parse(getpid(), "9 (a) S 1 (b) S 7 8 6 34816 8 0").unwrap();
        assert_eq!(process.parent, Pid::from_raw(7));
        assert_eq!(process.group, Pid::from_raw(8));
        assert!(process.has_terminal);
    }
}
