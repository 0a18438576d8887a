//! Decides from `/proc` whether a command can do nothing until it receives more bytes.
//!
//! Its threads are inspected twice. If all of them sleep both times, and none was scheduled in between, then they slept
//! all the while, so none has woken another. If the sockets were empty during that time, no bytes will wake one either.
//! A thread that waits for a CPU or for the disk does not count as sleeping, so the host's load has no effect.

use std::fs;
use std::path::{Path, PathBuf};

/// The states `ESTABLISHED`, `SYN_SENT`, `SYN_RECV` and `LISTEN` in `/proc/net/tcp`.
const OPEN_STATES: [&str; 4] = ["01", "02", "03", "0A"];
/// The lengths of both queues of an idle socket. For a listener, they count the connections to accept.
const EMPTY_QUEUES: &str = "00000000:00000000";
/// The address 127.0.0.1 as the kernel stores it.
const LOCALHOST: u32 = u32::from_ne_bytes([127, 0, 0, 1]);

/// A sleeping thread.
#[derive(PartialEq, Eq)]
struct Sleeper {
    directory: PathBuf,
    /// The lines of its status that count context switches.
    switches: Vec<String>,
}

/// Returns whether a process and its descendants sleep, and no bytes are on their way to or from a local `port`.
pub(super) fn is_reached(process_id: u32, port: u16) -> bool {
    let process = process_id.to_string();
    let Some(before) = sleepers(&process) else {
        return false;
    };
    are_sockets_empty(port) && sleepers(&process) == Some(before)
}

/// Returns the threads of a process and of its descendants, or `None` if one of them is awake or has just ended.
fn sleepers(process: &str) -> Option<Vec<Sleeper>> {
    let mut found = Vec::new();
    for thread in fs::read_dir(format!("/proc/{process}/task")).ok()? {
        let directory = thread.ok()?.path();
        found.push(sleeper(&directory)?);
        // Some kernels are built without this file.
        let children = fs::read_to_string(directory.join("children")).unwrap_or_default();
        for child in children.split_whitespace() {
            found.extend(sleepers(child)?);
        }
    }
    Some(found)
}

fn sleeper(directory: &Path) -> Option<Sleeper> {
    let status = fs::read_to_string(directory.join("status")).ok()?;
    let state = status.lines().find_map(|line| line.strip_prefix("State:\t"))?;
    if !state.starts_with(['S', 'Z']) {
        return None;
    }
    // A thread sets its state just before it sleeps, and may still change its mind. This file reports it as running
    // until it has left the run queue. Some hosts forbid reading it.
    if fs::read_to_string(directory.join("syscall")).is_ok_and(|call| call.starts_with("running")) {
        return None;
    }

    let switches = status.lines().filter(|line| line.contains("ctxt_switches"));
    Some(Sleeper {
        directory: directory.to_owned(),
        switches: switches.map(str::to_owned).collect(),
    })
}

/// Returns whether both ends of every connection to `port` have read and acknowledged everything.
fn are_sockets_empty(port: u16) -> bool {
    let address = format!("{LOCALHOST:08X}:{port:04X}");
    let table = fs::read_to_string("/proc/thread-self/net/tcp").expect("/proc is mounted");
    table.lines().filter(|line| line.contains(&address)).all(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_slot, _local, _remote, state, queues, ..] = fields[..] else {
            panic!("invalid line in /proc/net/tcp: {line}");
        };
        !OPEN_STATES.contains(&state) || queues == EMPTY_QUEUES
    })
}
