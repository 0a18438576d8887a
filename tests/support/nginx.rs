//! A real nginx process, as a reverse proxy on loopback.
//!
//! Invariant: when `start` returns, nginx accepts connections. Dropping it kills the process and removes its files.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::server::free_address;
use crate::{needs, peers, wait};

/// The modules that create a directory for temporary files at startup.
const BUFFERING_MODULES: [&str; 5] = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];

/// A running nginx.
#[derive(Debug)]
pub struct Nginx {
    child: Child,
    address: SocketAddr,
    directory: TempDir,
}

impl Nginx {
    /// Starts nginx as a single process. `locations` is the content of its only `server` block.
    ///
    /// # Panics
    /// If nginx is missing, rejects the configuration, or does not start in time.
    pub fn start(locations: &str) -> Self {
        let program = needs::installed(peers::directory().join("nginx"));
        let directory = TempDir::with_prefix("ringkeeper-nginx-").expect("a temporary directory can be made");
        let address = free_address();

        let temporary_paths = BUFFERING_MODULES.map(|module| format!("{module}_temp_path {module};\n"));
        let configuration = format!(
            "daemon off;\nmaster_process off;\npid pid;\nevents {{}}\n\
             http {{\naccess_log off;\n{}server {{\nlisten {address};\n{locations}\n}}\n}}\n",
            temporary_paths.concat()
        );
        fs::write(directory.path().join("nginx.conf"), configuration).expect("the directory is writable");

        let child = Command::new(program)
            .args(["-c", "nginx.conf", "-e", "log", "-p"])
            .arg(directory.path())
            .stdin(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("tests/setup installs nginx");
        let mut nginx = Self {
            child,
            address,
            directory,
        };
        wait::until("nginx listens", || nginx.is_listening());
        nginx
    }

    /// Returns the address on which nginx listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    fn is_listening(&mut self) -> bool {
        let status = self.child.try_wait().expect("waiting for a child process succeeds");
        let log = fs::read_to_string(self.directory.path().join("log")).unwrap_or_default();
        assert!(status.is_none(), "nginx did not start:\n{log}");
        TcpStream::connect(self.address).is_ok()
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // Both fail only if the process has already been reaped.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
