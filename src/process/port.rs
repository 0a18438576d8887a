//! Advice for errors when listening on a port.

use std::fs;
use std::io::{self, ErrorKind};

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

/// A process that listens on a port.
struct Owner {
    process: u32,
    name: String,
}

/// Finds the process that listens on `port`. Only root can see the sockets of other users' processes.
fn owner(port: u16) -> Option<Owner> {
    let tables = ["/proc/net/tcp", "/proc/net/tcp6"].map(|path| fs::read_to_string(path).unwrap_or_default());
    let sockets: Vec<String> = tables
        .iter()
        .flat_map(|table| listening(table, port))
        .map(|inode| format!("socket:[{inode}]"))
        .collect();
    let processes = fs::read_dir("/proc")
        .ok()?
        .flatten()
        .filter(|entry| !sockets.is_empty() && entry.path().is_dir());
    processes
        .filter_map(|entry| Some((entry.path(), entry.file_name().to_str()?.parse().ok()?)))
        .find_map(|(folder, process)| {
            let descriptors = fs::read_dir(folder.join("fd")).ok()?.flatten();
            let mut targets = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
            targets.find(|target| sockets.iter().any(|socket| target.as_os_str() == socket.as_str()))?;
            let name = fs::read_to_string(folder.join("comm"))
                .unwrap_or_default()
                .trim()
                .to_owned();
            Some(Owner { process, name })
        })
}

/// Returns the inodes of the sockets that listen on `port`, from a table such as /proc/net/tcp.
fn listening(table: &str, port: u16) -> impl Iterator<Item = &str> {
    /// The state TCP_LISTEN.
    const LISTEN: &str = "0A";
    table.lines().skip(1).filter_map(move |line| {
        let mut fields = line.split_whitespace().skip(1);
        let local = fields.next()?;
        let _ = fields.next()?;
        let state = fields.next()?;
        let found = u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()?;
        (found == port && state == LISTEN).then(|| fields.nth(5)).flatten()
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_process_using_a_port_is_named() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = taken.local_addr().unwrap().port();
        let said = advice(port, &ErrorKind::AddrInUse.into());
        assert!(said.contains(&format!("Process {} (", std::process::id())), "{said}");
        drop(taken);
        let said = advice(port, &ErrorKind::AddrInUse.into());
        assert!(said.ends_with(&format!("sudo ss -ltnp 'sport = :{port}'")), "{said}");
    }
}
