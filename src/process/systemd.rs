//! Reports readiness to systemd (`Type=notify`), or to any service manager that uses the same protocol.
//!
//! If `NOTIFY_SOCKET` is set, a thread polls the server's mode until it serves clients, sends `READY=1`, and exits.
//!
//! A member that has had no leader for [`LEADER_TIMEOUT`] is also reported as ready. Otherwise a script that starts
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

const VARIABLE: &str = "NOTIFY_SOCKET";
/// How long a member may look for a leader before it is reported as ready anyway.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// The interval between checks of the server's mode.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Notifies the service manager, if there is one, once clients are served. Returns immediately.
pub fn notify_when_ready(status_queries: RequestChannel<FourLetterCommand, StatusReport>) {
    if socket().is_none() {
        return;
    }
    let started = thread::Builder::new().name("supervisor".to_owned()).spawn(move || {
        let mode = async || {
            let report = status_queries.request(FourLetterCommand::Ruok).await?;
            Some(report.mode)
        };
        if future::block_on(is_up(mode, LEADER_TIMEOUT)) {
            notify_ready();
        }
    });
    if let Err(error) = started {
        tracing::warn!("cannot start the thread that reports readiness to the service manager: {error}");
    }
}

/// Reports readiness to the service manager, if there is one.
pub fn notify_ready() {
    let Some(socket) = socket() else { return };
    if let Err(error) = send(&socket, b"READY=1") {
        tracing::warn!(
            "cannot report readiness to the service manager, which may stop the server: {VARIABLE}: {error}"
        );
    }
}

fn socket() -> Option<OsString> {
    env::var_os(VARIABLE).filter(|name| !name.is_empty())
}

/// Waits until the server is ready. Returns `false` if it stops first. `mode` does not complete before the client port
/// is open.
async fn is_up(mut mode: impl AsyncFnMut() -> Option<Mode>, patience: Duration) -> bool {
    let mut deadline = None;
    while let Some(mode) = mode().await {
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + patience);
        if Instant::now() >= deadline || !matches!(mode, Mode::Idle | Mode::ReadOnly) {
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
        let comes_up = |modes: &[Mode], patience| {
            let mut script = modes.iter().copied().map(Some).chain([None]);
            let next_mode = async || script.next().expect("the mode is not polled again");
            let is_up = future::block_on(is_up(next_mode, patience));
            let unread = if is_up { 1 } else { 0 };
            assert_eq!(script.count(), unread, "{modes:?}");
            is_up
        };
        let long = Duration::from_secs(60);

        assert!(comes_up(&[Mode::Standalone], long));
        assert!(comes_up(&[Mode::Idle, Mode::Follower], long));
        assert!(!comes_up(&[Mode::Idle], long));
        assert!(comes_up(&[Mode::Idle], Duration::ZERO));
    }

    #[test]
    fn path_and_abstract_sockets_are_supported() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("notify");
        let named = UnixDatagram::bind(&path).unwrap();
        let abstract_name = format!("ringkeeper-test-{}", std::process::id());
        let abstract_address = SocketAddr::from_abstract_name(&abstract_name).unwrap();
        let nameless = UnixDatagram::bind_addr(&abstract_address).unwrap();

        for (listener, name) in [
            (named, path.into_os_string()),
            (nameless, format!("@{abstract_name}").into()),
        ] {
            send(&name, b"READY=1").unwrap();
            let mut received = [0; 16];
            let len = listener.recv(&mut received).unwrap();
            assert_eq!(&received[..len], b"READY=1");
        }
    }
}
