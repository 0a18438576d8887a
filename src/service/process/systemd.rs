//! Reports readiness to systemd (`Type=notify`), or to any service manager that uses the same protocol.
//!
//! If `NOTIFY_SOCKET` is set, a thread polls the server's mode until it serves clients, sends `READY=1`, and exits.
//!
//! A member that has had no leader for `LEADER_TIMEOUT` is also reported as ready. Otherwise a script that starts
//! members one by one, and waits for each, would never reach a quorum.
//!
//! There is no watchdog, because a disk that stalls for a minute is no reason to kill the server.

use std::ffi::{OsStr, OsString};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use futures_lite::future;
use runtime::request_channel::RequestChannel;
use status::command::FourLetterCommand;
use status::roles::Mode;
use status::status_report::StatusReport;

const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
/// How long a member may look for a leader before it is reported as ready anyway.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between checks of the server's mode.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Notifies the service manager, if there is one, once clients are served. Returns immediately.
pub fn notify_when_ready(status_queries: RequestChannel<FourLetterCommand, StatusReport>) {
    if socket().is_none() {
        return;
    }
    let spawn_result = thread::Builder::new().name("supervisor".to_owned()).spawn(move || {
        let mode = async || {
            let report = status_queries.request(FourLetterCommand::Ruok).await?;
            Some(report.mode)
        };
        if future::block_on(wait_until_ready(mode, LEADER_TIMEOUT)) {
            notify_ready();
        }
    });
    if let Err(error) = spawn_result {
        tracing::warn!("cannot start the thread that reports readiness to the service manager: {error}");
    }
}

/// Reports readiness to the service manager, if there is one.
pub fn notify_ready() {
    let Some(socket) = socket() else { return };
    if let Err(error) = send(&socket, b"READY=1") {
        tracing::warn!(
            "cannot report readiness to the service manager, which may stop the server: {SOCKET_VARIABLE}: {error}"
        );
    }
}

fn socket() -> Option<OsString> {
    env::var_os(SOCKET_VARIABLE).filter(|name| !name.is_empty())
}

/// Waits until the server is ready. Returns `false` if it stops first. `poll_mode` does not complete before the client
/// port is open.
async fn wait_until_ready(mut poll_mode: impl AsyncFnMut() -> Option<Mode>, leader_timeout: Duration) -> bool {
    let mut deadline = None;
    while let Some(mode) = poll_mode().await {
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + leader_timeout);
        let is_serving = !matches!(mode, Mode::Idle | Mode::ReadOnly);
        if Instant::now() >= deadline || is_serving {
            return true;
        }
        thread::sleep(POLL_INTERVAL);
    }
    false
}

/// Sends one datagram. A name that starts with `@` is a Linux abstract socket.
fn send(socket: &OsStr, message: &[u8]) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(message, &address).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_up_when_it_has_a_leader_or_has_long_looked_for_one() {
        // The script of modes ends with a stop, which is reached only if the server does not come up.
        let comes_up = |modes: &[Mode], leader_timeout| {
            let mut script = modes.iter().copied().map(Some).chain([None]);
            let next_mode = async || script.next().expect("the mode is not polled again");
            let is_ready = future::block_on(wait_until_ready(next_mode, leader_timeout));
            let unread = if is_ready { 1 } else { 0 };
            assert_eq!(script.count(), unread, "{modes:?}");
            is_ready
        };
        let long_timeout = Duration::from_secs(60);

        assert!(comes_up(&[Mode::Standalone], long_timeout));
        assert!(comes_up(&[Mode::Idle, Mode::Follower], long_timeout));
        assert!(!comes_up(&[Mode::Idle], long_timeout));
        assert!(comes_up(&[Mode::Idle], Duration::ZERO));
    }

    #[test]
    fn path_and_abstract_sockets_are_supported() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let path_socket = UnixDatagram::bind(&path).unwrap();
        let abstract_name = format!("ringkeeper-test-{}", std::process::id());
        let abstract_address = SocketAddr::from_abstract_name(&abstract_name).unwrap();
        let abstract_socket = UnixDatagram::bind_addr(&abstract_address).unwrap();

        for (listener, name) in [
            (path_socket, path.into_os_string()),
            (abstract_socket, format!("@{abstract_name}").into()),
        ] {
            send(&name, b"READY=1").unwrap();
            let mut received = [0; 16];
            let len = listener.recv(&mut received).unwrap();
            assert_eq!(&received[..len], b"READY=1");
        }
    }
}
