//! A real HAProxy process with a given configuration, for tests and benchmarks.
//!
//! Invariant: when `start` returns, HAProxy accepts connections. Dropping it kills the process and removes its files.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::needs;

/// Where `tests/setup` installs HAProxy.
const PROGRAM: &str = "/usr/sbin/haproxy";
/// The startup timeout. Only a hang reaches it.
const START_LIMIT: Duration = Duration::from_secs(120);

/// A running HAProxy.
#[derive(Debug)]
pub struct Haproxy {
    child: Child,
    directory: TempDir,
}

impl Haproxy {
    /// Starts HAProxy in the foreground with the text of a configuration file.
    ///
    /// # Panics
    /// If HAProxy is missing, rejects the configuration, or does not start in time.
    pub fn start(configuration: &str) -> Self {
        let directory = TempDir::with_prefix("ringkeeper-haproxy-").expect("a temporary directory can be made");
        let config_path = directory.path().join("haproxy.cfg");
        let socket = directory.path().join("socket");

        // HAProxy binds this listener last, so probing it shows readiness without a connection to a server.
        let probe = format!(
            "frontend started\n    bind unix@{}\n    timeout client 1s\n",
            socket.display()
        );
        fs::write(&config_path, format!("{configuration}\n{probe}")).expect("the directory is writable");

        let log = File::create(directory.path().join("log")).expect("the directory is writable");
        let child = needs::program(PROGRAM)
            .args(["-db", "-f"])
            .arg(config_path)
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the descriptor can be duplicated"))
            .stderr(log)
            .spawn()
            .unwrap_or_else(|error| panic!("cannot start {PROGRAM}: {error}; run tests/setup"));

        let mut haproxy = Self { child, directory };
        haproxy.wait_until_listening(&socket);
        haproxy
    }

    fn wait_until_listening(&mut self, socket: &Path) {
        let deadline = Instant::now() + START_LIMIT;
        while UnixStream::connect(socket).is_err() {
            let status = self.child.try_wait().expect("waiting for a child process succeeds");
            assert!(
                status.is_none() && Instant::now() < deadline,
                "HAProxy did not start:\n{}",
                self.log()
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Starts HAProxy with one thread. It forwards TCP connections from `listen` to `servers`, without health checks.
    ///
    /// # Panics
    /// See `start`.
    pub fn forward(listen: SocketAddr, servers: &[SocketAddr]) -> Self {
        let servers: Vec<String> = servers
            .iter()
            .enumerate()
            .map(|(index, server)| format!("    server s{index} {server}\n"))
            .collect();
        Self::start(&format!(
            "global\n    nbthread 1\n    fd-hard-limit 50000\n\
             listen members\n    bind {listen}\n    mode tcp\n    balance leastconn\n\
             \x20   timeout connect 10s\n    timeout client 10m\n    timeout server 10m\n{}",
            servers.concat()
        ))
    }

    /// Returns the process id.
    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// Returns everything that HAProxy has written to standard output and standard error.
    pub fn log(&self) -> String {
        let bytes = fs::read(self.directory.path().join("log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Haproxy {
    fn drop(&mut self) {
        // Both fail only if the process has already been reaped.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
