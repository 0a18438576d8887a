//! A `ringkeeper proxy` process, with free loopback ports for clients and metrics.
//!
//! Dropping the proxy kills it, and fails the test if it has panicked.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::command::{self, without_host_env};
use crate::driver::Driver;
use crate::http;
use crate::server::free_address;

/// The limit of every wait. Only a hang reaches it.
const WAIT_LIMIT: Duration = Duration::from_secs(120);

/// A running proxy.
#[derive(Debug)]
pub struct Proxy {
    child: Child,
    address: SocketAddr,
    metrics_address: SocketAddr,
    directory: TempDir,
}

impl Proxy {
    /// Starts the `ringkeeper` executable at `binary` as a proxy for `members`, and waits until it is ready and has
    /// checked each of them.
    pub fn start(binary: impl AsRef<Path>, members: &[SocketAddr], arguments: &[&str]) -> Self {
        let members: Vec<String> = members.iter().map(SocketAddr::to_string).collect();
        let members = members.join(",");
        let arguments = [&["--server", &members], arguments].concat();
        let proxy = Self::spawn(Command::new(binary.as_ref()), &arguments);
        proxy.wait_until_ready();
        proxy
    }

    /// Adds the subcommand, the two ports and `arguments` to `command`, runs it, and waits until the ports are open.
    pub fn spawn(command: Command, arguments: &[&str]) -> Self {
        Self::spawn_on(command, free_address(), free_address(), arguments)
    }

    /// Like [`Proxy::spawn`], on the given addresses.
    pub fn spawn_on(
        mut command: Command,
        address: SocketAddr,
        metrics_address: SocketAddr,
        arguments: &[&str],
    ) -> Self {
        let directory = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let log = File::create(directory.path().join("proxy.log")).expect("the test directory is writable");

        command.args([
            "proxy",
            &format!("--listen={address}"),
            &format!("--metrics-listen={metrics_address}"),
        ]);
        if let Some(driver) = Driver::from_env()
            && !arguments.contains(&"--runtime")
        {
            command.arg(format!("--runtime={driver}"));
        }
        command
            .args(arguments)
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log);
        let child = without_host_env(&mut command)
            .spawn()
            .expect("the proxy can be started");

        let mut proxy = Self {
            child,
            address,
            metrics_address,
            directory,
        };
        proxy.wait_until_live();
        proxy
    }

    fn wait_until_live(&mut self) {
        let deadline = Instant::now() + WAIT_LIMIT;
        while self.try_get("/live").is_none() {
            let status = self.child.try_wait().expect("waiting for a child process succeeds");
            assert!(
                status.is_none() && Instant::now() < deadline,
                "the proxy did not start\n{}",
                self.log()
            );
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until `/ready` succeeds, and every member has been checked.
    pub fn wait_until_ready(&self) {
        self.wait_for("readiness", |proxy| {
            let (status, _) = proxy.get("/ready");
            status == 200 && proxy.sum("member_status", "unknown") == 0
        });
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address of `/metrics`, `/live` and `/ready`.
    pub fn metrics_address(&self) -> SocketAddr {
        self.metrics_address
    }

    /// Returns the pid.
    pub fn process_id(&self) -> u32 {
        self.child.id()
    }

    /// Requests a path from the metrics port, and returns the status and the body.
    pub fn get(&self, path: &str) -> (u16, String) {
        self.try_get(path)
            .unwrap_or_else(|| panic!("the proxy did not answer {path}\n{}", self.log()))
    }

    fn try_get(&self, path: &str) -> Option<(u16, String)> {
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        let response = http::try_exchange(self.metrics_address, request.as_bytes()).ok()?;
        Some(http::as_text(response))
    }

    /// Returns the labels and the value of each sample of a metric, which is named without `ringkeeper_proxy_`.
    pub fn samples(&self, name: &str) -> Vec<(String, u64)> {
        let (_, text) = self.get("/metrics");
        let name = format!("ringkeeper_proxy_{name}");
        assert!(
            text.contains(&format!("# TYPE {name} ")),
            "{name} is missing in\n{text}"
        );
        text.lines().filter_map(|line| parse_sample(line, &name)).collect()
    }

    /// Returns the sum of all samples of a metric.
    pub fn metric(&self, name: &str) -> u64 {
        self.samples(name).iter().map(|(_, value)| value).sum()
    }

    /// Returns the sum of those samples of a metric that have a label with this value.
    pub fn sum(&self, name: &str, label_value: impl ToString) -> u64 {
        let quoted = format!("\"{}\"", label_value.to_string());
        self.samples(name)
            .iter()
            .filter(|(labels, _)| labels.contains(&quoted))
            .map(|(_, value)| value)
            .sum()
    }

    /// Waits until a condition holds. On timeout, the panic message has the metrics and the log.
    pub fn wait_for(&self, what: &str, mut is_done: impl FnMut(&Self) -> bool) {
        let deadline = Instant::now() + WAIT_LIMIT;
        while !is_done(self) {
            assert!(
                Instant::now() < deadline,
                "timed out: {what}\n{}\n{}",
                self.get("/metrics").1,
                self.log()
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Waits until the log contains `text`.
    pub fn wait_for_log(&self, text: &str) {
        self.wait_for(text, |proxy| proxy.log().contains(text));
    }

    /// Sends the named signal, without the `SIG` prefix. After `STOP`, waits until all threads are stopped.
    pub fn send_signal(&self, name: &str) {
        command::send_signal(&self.child, name);
    }

    /// Waits until the proxy exits.
    pub fn wait_for_exit(&mut self) -> ExitStatus {
        let deadline = Instant::now() + WAIT_LIMIT;
        loop {
            if let Some(status) = self.child.try_wait().expect("waiting for a child process succeeds") {
                return status;
            }
            assert!(Instant::now() < deadline, "the proxy did not exit\n{}", self.log());
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Returns everything that the proxy has logged.
    pub fn log(&self) -> String {
        let bytes = fs::read(self.directory.path().join("proxy.log")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // These fail only if the process has already been awaited.
        let _ = self.child.kill();
        let _ = self.child.wait();

        let log = self.log();
        if thread::panicking() {
            eprintln!("--- the proxy's log\n{log}");
        } else {
            assert!(!log.contains(" panicked at "), "the proxy panicked:\n{log}");
        }
    }
}

/// Returns the labels and the value in `line`, if it is a sample of the metric `name`.
fn parse_sample(line: &str, name: &str) -> Option<(String, u64)> {
    let (labels, value) = line.strip_prefix(name)?.rsplit_once(' ')?;
    let has_longer_name = !labels.is_empty() && !labels.starts_with('{');
    if has_longer_name {
        return None;
    }
    Some((labels.to_owned(), value.parse().expect("a whole number")))
}
