//! Decides whether a command can do nothing until it receives more bytes.
//!
//! Its threads are inspected twice. If all of them sleep both times, and none was scheduled in between, then they slept
//! all the while, so none has woken another. If the sockets were empty during that time, no bytes will wake one either.
//! A thread that waits for a CPU or for the disk does not count as sleeping, so the host's load has no effect.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketType, netlink, recv, send, socket};

/// The type of a socket query and of its response, and the state of an open connection. See sock_diag(7).
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const ESTABLISHED: u8 = 1;
/// The length of a `nlmsghdr` with an `inet_diag_req_v2`.
const QUERY_LEN: u32 = 72;
/// The places of the type, the state, and the lengths of both queues in a `nlmsghdr` with an `inet_diag_msg`.
const TYPE: Range<usize> = 4..6;
const STATE: usize = 17;
const QUEUES: Range<usize> = 72..80;

/// A sleeping thread.
#[derive(PartialEq, Eq)]
struct Sleeper {
    directory: PathBuf,
    /// The lines of its status that count context switches.
    switches: Vec<String>,
}

/// Returns whether a process and its descendants sleep, and no bytes are on their way between the relay's `port`
/// and any of the `client_ports`.
pub(super) fn is_reached(process_id: u32, port: u16, client_ports: &[u16]) -> bool {
    let process = process_id.to_string();
    let Some(before) = sleepers(&process) else {
        return false;
    };
    let is_drained = |&client: &u16| is_socket_empty(port, client) && is_socket_empty(client, port);
    client_ports.iter().all(is_drained) && sleepers(&process) == Some(before)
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

/// Returns whether a socket on loopback has nothing unread or unacknowledged. A closed one counts as empty.
///
/// So does every socket if the kernel has no sock_diag. Loopback then still delivers nearly all bytes before the call
/// that sends them returns.
fn is_socket_empty(local_port: u16, remote_port: u16) -> bool {
    let Ok(response) = query_socket(local_port, remote_port) else {
        return true;
    };
    let is_open = response[TYPE] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() && response[STATE] == ESTABLISHED;
    !is_open || response[QUEUES].iter().all(|&byte| byte == 0)
}

/// Looks up one TCP socket, and returns the start of the response. `/proc/net/tcp` would take milliseconds.
fn query_socket(local_port: u16, remote_port: u16) -> io::Result<[u8; QUEUES.end]> {
    let mut address = [0; 16];
    address[..4].copy_from_slice(&Ipv4Addr::LOCALHOST.octets());
    let query: [&[u8]; 12] = [
        &QUERY_LEN.to_ne_bytes(),
        &SOCK_DIAG_BY_FAMILY.to_ne_bytes(),
        &(libc::NLM_F_REQUEST as u16).to_ne_bytes(),
        &[0; 8], // No sequence number and no sender
        &[libc::AF_INET as u8, libc::IPPROTO_TCP as u8, 0, 0],
        &[0xff; 4], // Any state
        &local_port.to_be_bytes(),
        &remote_port.to_be_bytes(),
        &address,
        &address,
        &[0; 4],    // Any interface
        &[0xff; 8], // No cookie
    ];

    let kernel = socket(AddressFamily::NETLINK, SocketType::DGRAM, Some(netlink::SOCK_DIAG))?;
    send(&kernel, &query.concat(), SendFlags::empty())?;
    let mut response = [0; QUEUES.end];
    recv(&kernel, &mut response, RecvFlags::empty())?;
    Ok(response)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_socket_is_empty_only_after_its_bytes_are_read() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut receiver, remote) = listener.accept().unwrap();
        let port = receiver.local_addr().unwrap().port();
        sender.write_all(b"ab").unwrap();

        receiver.read_exact(&mut [0]).unwrap();
        assert!(!is_socket_empty(port, remote.port()));
        receiver.read_exact(&mut [0]).unwrap();
        assert!(is_socket_empty(port, remote.port()));
    }
}
