//! A server process, Ringkeeper or a real ZooKeeper, with a free loopback port and its own directory.
//!
//! `Server::start` writes zoo.cfg, spawns the process and waits until it serves. `kill` sends SIGKILL, and `restart`
//! reuses the directory and the port. Dropping the server kills it and removes its files. An ensemble member is
//! prepared, spawned and awaited in three separate steps, because it cannot serve until the others run.
//!
//! Invariant: when `start` or `restart` returns, the process is alive and has answered `srvr`.

mod ports;
mod settings;

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;

pub use self::ports::{free_address, listen_when_free};
use self::settings::DiskKind;
pub use self::settings::Settings;
use crate::boot::BootingJvm;
use crate::command::{self, without_host_env};
use crate::disk::SmallDisk;
use crate::driver::Driver;
use crate::four_letter;
pub use crate::kind::Kind;
use crate::volume::Volume;

/// The startup timeout. Only a hang reaches it; a cold JVM on a loaded machine needs about 10 s.
const START_LIMIT: Duration = Duration::from_secs(120);
/// The timeout of one `srvr` probe during startup.
const PROBE_LIMIT: Duration = Duration::from_millis(500);
/// The client port of a server that runs on its own host.
const HOST_PORT: u16 = 2181;
/// The number of log lines in a failure message.
const LOG_TAIL_LINES: usize = 60;
/// The number of log lines that are reported from the start of a server's panic.
const PANIC_REPORT_LINES: usize = 40;

/// A running (or killed) server and everything it owns.
#[derive(Debug)]
pub struct Server {
    kind: Kind,
    settings: Settings,
    /// This is dropped before the directory, which has its mount point.
    volume: Option<Volume>,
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
        let disk = mount_disk(settings.disk, directory.path());
        let volume = match settings.disk {
            DiskKind::Volume(config) => Some(Volume::mount(config, &data_dir(directory.path()))),
            _ => None,
        };
        let address = match &settings.host {
            Some(host) => host.at(HOST_PORT),
            None => free_address(),
        };
        Self {
            kind: kind.clone(),
            settings,
            volume,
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
            panic!(
                "{problem}\n--- end of the server's log\n{}",
                self.log_tail(LOG_TAIL_LINES)
            );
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

    /// Removes the empty log files that a ZooKeeper server leaves if it is killed before it writes their header. Older
    /// versions refuse to start while such a file exists (ZOOKEEPER-2332).
    fn remove_empty_java_logs(&self) {
        let Ok(entries) = fs::read_dir(self.data_dir().join("version-2")) else {
            return;
        };
        for entry in entries.flatten() {
            let is_log = entry.file_name().to_string_lossy().starts_with("log.");
            if is_log && entry.metadata().is_ok_and(|file| file.len() == 0) {
                fs::remove_file(entry.path()).expect("the test directory is writable");
            }
        }
    }

    /// Builds the command line, wrapped for the server's sandbox, disk, host and cgroup.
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
        if let Some(volume) = &self.volume {
            command = volume.inside(&command);
        }
        if let Some(host) = &self.settings.host {
            command = host.inside(&command);
        }
        if let Some(cgroup) = &self.settings.cgroup {
            command = cgroup.inside(&command);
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
            if answer.is_ok() {
                // The full load resumes at the first answer, which usually comes before the server has joined its
                // ensemble.
                drop(booting.take());
            }
            if answer.is_ok_and(|answer| is_serving(&answer)) {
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

    /// Checks that Ringkeeper runs on the driver that the test has chosen, if any.
    fn check_driver(&self) {
        let Some(expected) = self.settings.driver else {
            return;
        };
        if self.kind.is_java() {
            return;
        }
        let found = self.drivers();
        assert!(
            found.iter().all(|driver| *driver == expected),
            "expected {expected}, found {found:?}"
        );
    }

    /// Returns the drivers that Ringkeeper has logged since its last start. Waits for the first one, because the log is
    /// written in the background.
    ///
    /// # Panics
    /// On timeout.
    pub fn drivers(&self) -> Vec<Driver> {
        let deadline = Instant::now() + START_LIMIT;
        loop {
            let log = self.log();
            let since_spawn = log.get(self.log_len_at_spawn..).unwrap_or_default();
            let drivers = Driver::logged(since_spawn);
            if !drivers.is_empty() {
                return drivers;
            }
            assert!(
                Instant::now() < deadline,
                "the server did not log its driver\n{}",
                self.log_tail(LOG_TAIL_LINES)
            );
            thread::sleep(Duration::from_millis(10));
        }
    }

    /// Returns the exit status if the server has exited by itself. From then on it is treated as not running.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        let child = self.child.as_mut()?;
        let status = child.try_wait().expect("waiting for a child process succeeds")?;
        self.child = None;
        Some(status)
    }

    /// Kills the server with SIGKILL, if it is running. Unlike a power failure, this keeps the page cache.
    /// Its ports may still be in use when this returns; see [`listen_when_free`].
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
        let status = command::wait_or_kill(&mut child, START_LIMIT, Duration::from_millis(5));
        status.unwrap_or_else(|| panic!("the server ignored SIG{name} for {START_LIMIT:?}"))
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
        match &self.disk {
            Some(disk) => disk.outside(&self.data_dir()),
            None => self.data_dir(),
        }
    }

    /// Returns the server's private disk, if it has one.
    pub fn disk(&self) -> Option<&SmallDisk> {
        self.disk.as_ref()
    }

    /// Returns the server's volume.
    ///
    /// # Panics
    /// If its settings have none.
    pub fn volume(&self) -> &Volume {
        self.volume.as_ref().expect("the server has a volume")
    }

    /// Mounts the volume again after a power cut. See [`Volume::reboot`].
    pub fn reboot_volume(&mut self) {
        assert!(self.child.is_none(), "cannot unmount the volume of a running server");
        self.volume.as_mut().expect("the server has a volume").reboot();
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
        let bytes = fs::read(self.log_path()).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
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
                self.log_tail(LOG_TAIL_LINES)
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
    /// otherwise. If the test has failed already, prints the end of the log, which is removed next.
    fn drop(&mut self) {
        // A process cannot exit while one of its threads waits for a write.
        if let Some(volume) = &self.volume {
            volume.release();
        }
        self.kill();
        if thread::panicking() {
            eprintln!(
                "--- end of the log of {}\n{}",
                self.address,
                self.log_tail(LOG_TAIL_LINES)
            );
            return;
        }

        let log = self.log();
        let report: Vec<&str> = log
            .lines()
            .skip_while(|line| !line.contains(" panicked at "))
            .take(PANIC_REPORT_LINES)
            .collect();
        assert!(report.is_empty(), "the server panicked:\n{}", report.join("\n"));
    }
}

fn data_dir(directory: &Path) -> PathBuf {
    directory.join("data")
}

/// Mounts a private disk as the data directory below `directory`, unless the server uses the machine's disk or a
/// volume.
fn mount_disk(kind: DiskKind, directory: &Path) -> Option<SmallDisk> {
    let data_dir = data_dir(directory);
    if kind != DiskKind::Shared {
        fs::create_dir(&data_dir).expect("the directory is new");
    }
    match kind {
        DiskKind::Shared | DiskKind::Volume(_) => None,
        DiskKind::Memory { len_mib } => Some(SmallDisk::mount(&data_dir, len_mib)),
        DiskKind::File { system, len_mib } => {
            let image = directory.join("disk.image");
            Some(SmallDisk::mount_file(system, &data_dir, &image, len_mib))
        }
    }
}

/// Returns whether a response to `srvr` reports a role other than read-only.
fn is_serving(srvr: &str) -> bool {
    srvr.contains("Mode: ") && !srvr.contains("Mode: read-only")
}
