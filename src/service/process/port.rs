//! Advice for errors when listening on a port.

use std::io::{self, ErrorKind};

use procfs::net::TcpState;
use procfs::process::{FDTarget, Process, all_processes};

/// Returns a sentence to append to the bind error `source`, or an empty string if there is no advice.
pub fn advice(port: u16, source: &io::Error) -> String {
    match source.kind() {
        ErrorKind::AddrInUse => match owner(port) {
            Some(Owner { process, name }) => {
                format!(". Process {process} ({name}) is using it: stop that process, or configure another port")
            }
            None => format!(". To find the process that is using it, run: sudo ss -ltnp 'sport = :{port}'"),
        },
        ErrorKind::PermissionDenied => {
            ". Ports below 1024 need a capability: set AmbientCapabilities=CAP_NET_BIND_SERVICE in the systemd \
                 unit, or configure a higher port"
                .to_owned()
        }
        ErrorKind::AddrNotAvailable => {
            ". The address must belong to this host. To list its addresses, run: ip address".to_owned()
        }
        _ => String::new(),
    }
}

/// Returns the id of the process that listens on `port`, if the caller may see its descriptors.
pub fn listener(port: u16) -> Option<u32> {
    owner(port).map(|owner| owner.process)
}

/// A process that listens on a port.
struct Owner {
    process: u32,
    name: String,
}

/// Finds the process that listens on `port`. Only root can see the sockets of other users' processes.
fn owner(port: u16) -> Option<Owner> {
    let entries = [procfs::net::tcp(), procfs::net::tcp6()]
        .into_iter()
        .flatten()
        .flatten();
    let listeners = entries.filter(|entry| entry.state == TcpState::Listen && entry.local_address.port() == port);
    let inodes: Vec<u64> = listeners.map(|entry| entry.inode).collect();
    if inodes.is_empty() {
        return None;
    }

    let mut processes = all_processes().ok()?.flatten();
    let stat = processes.find(|process| has_socket(process, &inodes))?.stat().ok()?;
    Some(Owner {
        process: stat.pid.cast_unsigned(),
        name: stat.comm,
    })
}

/// Returns whether `process` has a descriptor for a socket with one of the `inodes`.
fn has_socket(process: &Process, inodes: &[u64]) -> bool {
    let mut descriptors = process.fd().into_iter().flatten().flatten();
    descriptors.any(|descriptor| matches!(descriptor.target, FDTarget::Socket(inode) if inodes.contains(&inode)))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_process_using_a_port_is_named() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();

        let text = advice(port, &ErrorKind::AddrInUse.into());
        assert!(text.contains(&format!("Process {} (", std::process::id())), "{text}");

        drop(listener);
        let text = advice(port, &ErrorKind::AddrInUse.into());
        assert!(text.ends_with(&format!("sudo ss -ltnp 'sport = :{port}'")), "{text}");
    }
}
