//! A server process, Ringkeeper or a real ZooKeeper, with a free loopback port and its own directory.
//!
//! `Server::start` writes zoo.cfg, spawns the process and waits until it serves. `kill` sends SIGKILL, and `restart`
//! reuses the directory and the port. Dropping the server kills it and removes its files. An ensemble member is
//! prepared, spawned and awaited in three separate steps, because it cannot serve until the others run.
//!
//! Invariant: when `start` or `restart` returns, the process is alive and has answered `srvr`.
//!
//! Ports are allocated sequentially from below the kernel's ephemeral range.

use std::env;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{self, Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

use crate::boot::BootingJvm;
use crate::command::{self, without_host_env};
use crate::disk::{FileSystem, SmallDisk};
use crate::driver::{self, Driver};
use crate::four_letter;
pub use crate::kind::Kind;
use crate::network::Host;
use crate::sandbox::Sandbox;

/// The startup timeout. Only a hang reaches it; a cold JVM on a loaded machine needs about 10 s.
const START_LIMIT: Duration = Duration::from_secs(120);
/// The timeout of one `srvr` probe during startup.
const PROBE_LIMIT: Duration = Duration::from_millis(500);
/// The first port to allocate. The range ends below the kernel's ephemeral range (32768), which outgoing connections
/// use.
const PORT_FIRST: u32 = 12_000;
/// The exclusive end of the port range.
const PORT_END: u32 = 32_000;
/// The client port of a server that runs on its own host.
const HOST_PORT: u16 = 2181;
/// The size of a file-backed disk. It fits a few log segments and snapshots of small trees.
const FILE_DISK_MIB: u64 = 512;

/// The storage for a server's data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum DiskKind {
    /// The machine's own disk.
    #[default]
    Shared,
    /// A tmpfs of this many MiB.
    Memory(u64),
    /// A file-backed file system of this many MiB, which can be frozen.
    File(FileSystem, u64),
}

/// The settings that a test adds to the default server configuration.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    lines: Vec<(String, String)>,
    properties: Vec<(String, String)>,
    environment: Vec<(String, String)>,
    disk: DiskKind,
    host: Option<Arc<Host>>,
    driver: Option<Driver>,
    sandbox: Option<Sandbox>,
    is_logged: bool,
    lacks_plain_port: bool,
    has_proxy_protocol_port: bool,
}

impl Settings {
    /// Returns the default settings.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds or overrides a line of zoo.cfg (a later duplicate wins in both servers).
    #[must_use]
    pub fn line(mut self, key: &str, value: impl ToString) -> Self {
        self.lines.push((key.to_owned(), value.to_string()));
        self
    }

    /// Enables the admin port at `address`.
    #[must_use]
    pub fn admin_port(self, address: SocketAddr) -> Self {
        let settings = self.property("zookeeper.admin.serverAddress", address.ip());
        settings
            .line("admin.enableServer", true)
            .line("admin.serverPort", address.port())
    }

    /// Enables the PROXY protocol port, and trusts 127.0.0.1 as a sender unless a line lists other senders.
    #[must_use]
    pub fn proxy_protocol_port(self) -> Self {
        Self {
            has_proxy_protocol_port: true,
            ..self
        }
    }

    /// Leaves out `clientPort`. The harness cannot probe such a server, so start it with [`Server::spawn`].
    #[must_use]
    pub fn without_plain_port(self) -> Self {
        Self {
            lacks_plain_port: true,
            ..self
        }
    }

    /// Removes a line that was added earlier.
    #[must_use]
    pub fn without(mut self, key: &str) -> Self {
        self.lines.retain(|(known, _)| known != key);
        self
    }

    /// Adds a Java system property. Ringkeeper also accepts it as `-Dkey=value`.
    #[must_use]
    pub fn property(mut self, key: &str, value: impl ToString) -> Self {
        self.properties.push((key.to_owned(), value.to_string()));
        self
    }

    /// Sets an environment variable for the server.
    #[must_use]
    pub fn environment(mut self, key: &str, value: impl ToString) -> Self {
        self.environment.push((key.to_owned(), value.to_string()));
        self
    }

    /// Puts the data on a tmpfs of `len_mib` MiB.
    #[must_use]
    pub fn disk_mib(mut self, len_mib: u64) -> Self {
        self.disk = DiskKind::Memory(len_mib);
        self
    }

    /// Puts the data on a disk that can be frozen.
    #[must_use]
    pub fn disk_that_stalls(mut self) -> Self {
        self.disk = DiskKind::File(FileSystem::Ext4, FILE_DISK_MIB);
        self
    }

    /// Puts the data on a file system of the given type and size.
    #[must_use]
    pub fn file_system(mut self, system: FileSystem, len_mib: u64) -> Self {
        self.disk = DiskKind::File(system, len_mib);
        self
    }

    /// Runs the server on `host`. Its clients must run in the namespace of that network's switch.
    #[must_use]
    pub fn host(mut self, host: &Arc<Host>) -> Self {
        self.host = Some(Arc::clone(host));
        self
    }

    /// Runs Ringkeeper on `driver`. At each start, the server's log must confirm it. ZooKeeper ignores this.
    #[must_use]
    pub fn driver(self, driver: Driver) -> Self {
        driver.require();
        Self {
            driver: Some(driver),
            ..self.property(driver::SETTING, driver)
        }
    }

    /// Runs Ringkeeper in a sandbox.
    #[must_use]
    pub fn sandbox(self, sandbox: Sandbox) -> Self {
        Self {
            sandbox: Some(sandbox),
            ..self
        }
    }

    /// Enables logging for a Java server. Ringkeeper always logs.
    #[must_use]
    pub fn logged(mut self) -> Self {
        self.is_logged = true;
        self
    }
}

/// A running (or killed) server and everything it owns.
#[derive(Debug)]
pub struct Server {
    kind: Kind,
    settings: Settings,
    directory: TempDir,
    address: SocketAddr,
    proxy_protocol_address: OnceLock<SocketAddr>,
    disk: Option<SmallDisk>,
    child: Option<Child>,
    /// The length of the log when the process was last spawned, in bytes.
    log_len_at_spawn: usize,
}

impl Server {
    /// Starts a server on an empty directory and waits until it serves.
    ///
    /// # Panics
    /// If it does not serve in time. The message includes the tail of its log.
    pub fn start(kind: &Kind, settings: Settings) -> Self {
        let mut server = Self::prepare(kind, settings);
        server.restart();
        server
    }

    /// Like `start`, but does not start the process.
    pub fn prepare(kind: &Kind, settings: Settings) -> Self {
        let directory = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let data_dir = data_dir(directory.path());
        if settings.disk != DiskKind::Shared {
            fs::create_dir(&data_dir).expect("the directory is new");
        }
        let disk = match settings.disk {
            DiskKind::Shared => None,
            DiskKind::Memory(len_mib) => Some(SmallDisk::mount(&data_dir, len_mib)),
            DiskKind::File(system, len_mib) => Some(SmallDisk::mount_file(
                system,
                &data_dir,
                &directory.path().join("disk.image"),
                len_mib,
            )),
        };
        let address = settings
            .host
            .as_ref()
            .map_or_else(free_address, |host| host.at(HOST_PORT));
        Self {
            kind: kind.clone(),
            settings,
            directory,
            address,
            proxy_protocol_address: OnceLock::new(),
            disk,
            child: None,
            log_len_at_spawn: 0,
        }
    }

    /// Changes the server's kind from its next start on. The data is kept; the caller must remove it if necessary.
    pub fn set_kind(&mut self, kind: &Kind) {
        assert!(self.child.is_none(), "cannot change the kind of a running server");
        self.kind = kind.clone();
    }

    /// Changes the server's settings from its next start on.
    pub fn change_settings(&mut self, change: impl FnOnce(Settings) -> Settings) {
        assert!(self.child.is_none(), "cannot change the settings of a running server");
        self.settings = change(std::mem::take(&mut self.settings));
    }

    /// Restarts the server with the same directory and port. It must not be running.
    ///
    /// # Panics
    /// See `start`.
    pub fn restart(&mut self) {
        if let Err(problem) = self.try_restart() {
            panic!("{problem}\n--- end of the server's log\n{}", self.log_tail(60));
        }
    }

    /// Like `restart`, for tests in which the server may refuse to start.
    ///
    /// # Errors
    /// If the server cannot be spawned, exits, or does not serve in time.
    pub fn try_restart(&mut self) -> Result<(), String> {
        self.spawn()?;
        self.wait_until_serving()
    }

    /// Spawns the server and kills it after the given time, however far its startup has progressed.
    pub fn kill_during_start(&mut self, after: Duration) {
        self.spawn().expect("the server could be spawned before");
        thread::sleep(after);
        self.kill();
    }

    /// Spawns the server process without waiting for it to serve.
    ///
    /// # Errors
    /// If the process cannot be spawned.
    pub fn spawn(&mut self) -> Result<(), String> {
        assert!(self.child.is_none(), "the server is already running");
        if !self.has_rewritten_config() {
            self.write_config();
        }
        if self.kind.is_java() {
            self.remove_empty_java_logs();
        }
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_path())
            .expect("the test directory is writable");
        self.log_len_at_spawn = self.log().len();
        let mut command = self.command();
        command
            .current_dir(self.directory.path())
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the descriptor can be duplicated"))
            .stderr(log);
        let child = without_host_env(&mut command)
            .spawn()
            .map_err(|error| format!("cannot start {command:?}: {error}"))?;
        self.child = Some(child);
        Ok(())
    }

    /// A ZooKeeper server that is killed between creating a log file and writing its header leaves the file empty. Older
    /// versions then refuse to start until it is removed (ZOOKEEPER-2332).
    fn remove_empty_java_logs(&self) {
        for entry in fs::read_dir(self.data_dir().join("version-2"))
            .into_iter()
            .flatten()
            .flatten()
        {
            let is_log = entry.file_name().to_string_lossy().starts_with("log.");
            if is_log && entry.metadata().is_ok_and(|file| file.len() == 0) {
                fs::remove_file(entry.path()).expect("the test directory is writable");
            }
        }
    }

    fn command(&self) -> Command {
        let properties = self
            .settings
            .properties
            .iter()
            .map(|(key, value)| format!("-D{key}={value}"));
        let mut command = self.kind.command(properties, self.settings.is_logged);
        command.arg(self.config_path());
        if let Some(sandbox) = &self.settings.sandbox {
            command = sandbox.inside(&command, self.directory.path());
        }
        if let Some(disk) = &self.disk {
            command = disk.inside(&command);
        }
        if let Some(host) = &self.settings.host {
            command = host.inside(&command);
        }
        command.envs(self.settings.environment.iter().cloned());
        command
    }

    /// Returns whether the server has rewritten its zoo.cfg to use a dynamic configuration, which the next start must
    /// keep.
    fn has_rewritten_config(&self) -> bool {
        fs::read_to_string(self.config_path()).is_ok_and(|text| text.contains("\ndynamicConfigFile="))
    }

    fn write_config(&self) {
        let mut text = format!("dataDir={}\n", self.data_dir().display());
        if !self.settings.lacks_plain_port {
            text.push_str(&format!(
                "clientPort={}\nclientPortAddress={}\n",
                self.address.port(),
                self.address.ip()
            ));
        }
        if self.settings.has_proxy_protocol_port {
            let port = self.proxy_protocol_address().port();
            text.push_str(&format!(
                "ringkeeper.proxyProtocolPort={port}\nringkeeper.proxyProtocolSenders=127.0.0.1\n"
            ));
        }
        // Short ticks make expiry quick to test; the wide bounds let a test choose its session timeout.
        text.push_str("tickTime=500\nminSessionTimeout=500\nmaxSessionTimeout=120000\n");
        text.push_str("maxClientCnxns=0\nadmin.enableServer=false\n4lw.commands.whitelist=*\n");
        for (key, value) in &self.settings.lines {
            text.push_str(&format!("{key}={value}\n"));
        }
        fs::write(self.config_path(), text).expect("the test directory is writable");
    }

    /// Waits until the server reports its role in `srvr`. Read-only mode does not qualify, because such a member has
    /// not joined a leader yet.
    ///
    /// # Errors
    /// If the server exits, or on timeout, in which case it is killed.
    pub fn wait_until_serving(&mut self) -> Result<(), String> {
        let deadline = Instant::now() + START_LIMIT;
        let mut booting = self.kind.is_java().then(BootingJvm::new);
        loop {
            if let Some(status) = self.ended() {
                return Err(format!("the server exited with {status} before it served"));
            }
            // ZooKeeper never answers a command that arrives while its threads are starting, so retry quickly.
            let answer = four_letter::ask_bytes(self.address, b"srvr", PROBE_LIMIT);
            // The full load resumes at the first answer, which usually comes before the server has joined its ensemble.
            booting.take_if(|_| answer.is_ok());
            if answer.is_ok_and(|answer| answer.contains("Mode: ") && !answer.contains("Mode: read-only")) {
                self.check_driver();
                return Ok(());
            }
            if Instant::now() > deadline {
                self.kill();
                return Err(format!("the server did not serve within {START_LIMIT:?}"));
            }
            thread::sleep(self.kind.poll_interval());
        }
    }

    fn check_driver(&self) {
        if let Some(expected) = self.settings.driver.filter(|_| !self.kind.is_java()) {
            let found = self.drivers();
            assert!(
                found.iter().all(|driver| *driver == expected),
                "expected {expected}, found {found:?}"
            );
        }
    }

    /// Returns the drivers that Ringkeeper has logged since its last start. Waits for the first one, because the log is
    /// written in the background.
    ///
    /// # Panics
    /// On timeout.
    pub fn drivers(&self) -> Vec<Driver> {
        let deadline = Instant::now() + START_LIMIT;
        loop {
            let drivers = Driver::logged(self.log().get(self.log_len_at_spawn..).unwrap_or_default());
            if !drivers.is_empty() {
                return drivers;
            }
            assert!(
                Instant::now() < deadline,
                "the server did not log its driver\n{}",
                self.log_tail(60)
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns the exit status if the server has exited by itself. From then on it is treated as not running.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let status = self
            .child
            .as_mut()?
            .try_wait()
            .expect("waiting for a child process succeeds")?;
        self.child = None;
        Some(status)
    }

    /// Kills the server with SIGKILL, if it is running. Unlike a power failure, this keeps the page cache.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().expect("killing a child process succeeds");
            child.wait().expect("waiting for a child process succeeds");
        }
    }

    /// Sends SIGTERM, waits for the server to exit, and returns its status.
    ///
    /// # Panics
    /// See `signal`.
    pub fn terminate(&mut self) -> ExitStatus {
        self.signal("TERM")
    }

    /// Sends the named signal (without the `SIG` prefix), waits for the server to exit, and returns its status.
    ///
    /// # Panics
    /// If the server is not running, or does not exit in time.
    pub fn signal(&mut self, name: &str) -> ExitStatus {
        self.send_signal(name);
        let mut child = self.child.take().expect("the process has just received a signal");
        let deadline = Instant::now() + START_LIMIT;
        loop {
            if let Some(status) = child.try_wait().expect("waiting for a child process succeeds") {
                return status;
            }
            if Instant::now() > deadline {
                child.kill().expect("killing a child process succeeds");
                child.wait().expect("waiting for a child process succeeds");
                panic!("the server ignored SIG{name} for {START_LIMIT:?}");
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Sends a signal without waiting for the server to exit, for example STOP or CONT. After STOP, waits until all
    /// threads are stopped.
    ///
    /// # Panics
    /// If the server is not running.
    pub fn send_signal(&self, name: &str) {
        command::send_signal(self.child.as_ref().expect("the server is running"), name);
    }

    /// Returns the client address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the address of the port that [`Settings::proxy_protocol_port`] enables.
    pub fn proxy_protocol_address(&self) -> SocketAddr {
        *self
            .proxy_protocol_address
            .get_or_init(|| SocketAddr::new(self.address.ip(), free_address().port()))
    }

    /// Returns the client address as a connect string.
    pub fn connect_string(&self) -> String {
        self.address.to_string()
    }

    /// Returns the server's kind.
    pub fn kind(&self) -> &Kind {
        &self.kind
    }

    /// Returns the pid, if the server is running.
    pub fn process_id(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the data directory, as the server sees it.
    pub fn data_dir(&self) -> PathBuf {
        data_dir(self.directory.path())
    }

    /// Returns the data directory as the test process sees it. This differs if the server has a private disk.
    pub fn data_dir_from_here(&self) -> PathBuf {
        self.disk
            .as_ref()
            .map_or_else(|| self.data_dir(), |disk| disk.outside(&self.data_dir()))
    }

    /// Returns the server's private disk, if it has one.
    pub fn disk(&self) -> Option<&SmallDisk> {
        self.disk.as_ref()
    }

    /// Returns the server's temporary directory, where a test may store other files.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the path of zoo.cfg.
    pub fn config_path(&self) -> PathBuf {
        self.directory.path().join("zoo.cfg")
    }

    fn log_path(&self) -> PathBuf {
        self.directory.path().join("server.log")
    }

    /// Returns everything that the server has written to standard output and standard error since its first start.
    pub fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.log_path()).unwrap_or_default()).into_owned()
    }

    /// Waits until the log, which is written in the background, contains `text`. Returns the log.
    ///
    /// # Panics
    /// On timeout.
    pub fn wait_for_log(&self, text: &str) -> String {
        let deadline = Instant::now() + START_LIMIT;
        loop {
            let log = self.log();
            if log.contains(text) {
                return log;
            }
            assert!(
                Instant::now() < deadline,
                "the server did not log {text:?}\n{}",
                self.log_tail(60)
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns the last `lines` lines of the log.
    pub fn log_tail(&self, lines: usize) -> String {
        let text = self.log();
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }
}

impl Drop for Server {
    /// Fails the test if the server has panicked. A test that kills members or expects a failure would not notice
    /// otherwise.
    fn drop(&mut self) {
        self.kill();
        if !thread::panicking() {
            let log = self.log();
            let report: Vec<&str> = log
                .lines()
                .skip_while(|line| !line.contains(" panicked at "))
                .take(40)
                .collect();
            assert!(report.is_empty(), "the server panicked:\n{}", report.join("\n"));
        }
    }
}

fn data_dir(directory: &Path) -> PathBuf {
    directory.join("data")
}

/// Returns an unused loopback address.
///
/// The port is free again until its user binds it. Tests that nextest runs at the same time therefore take their ports from
/// separate parts of the range. Each process starts at a different port of its part, and threads share a counter.
pub fn free_address() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let number = |name| env::var(name).ok()?.parse::<u32>().ok();
    let (part, parts) = number("NEXTEST_TEST_GLOBAL_SLOT")
        .zip(number("NEXTEST_TEST_THREADS"))
        .unwrap_or((0, 1));
    let span = (PORT_END - PORT_FIRST) / parts;
    // Fibonacci hashing spreads neighbouring process ids over the range.
    let start = process::id().wrapping_mul(0x9e37_79b1) % span;
    for _ in 0..span {
        let offset = part * span + (start + NEXT.fetch_add(1, Ordering::Relaxed)) % span;
        let port = u16::try_from(PORT_FIRST + offset).expect("the range lies below 65536");
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        if TcpListener::bind(address).is_ok() {
            return address;
        }
    }
    panic!("no free loopback port between {PORT_FIRST} and {PORT_END}");
}
