//! A server process to measure: Ringkeeper or ZooKeeper, with production settings.
//!
//! `start_members` starts servers on empty directories, `restart` reuses the directory, and `stop` sends SIGTERM.
//! Dropping a server kills it.
//!
//! Both programs get the same zoo.cfg and a directory on the same disk, and neither logs during a measurement. The test
//! suite's short ticks and small heaps (`support::server`) are not used, because they would distort the results.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, io, thread};

use client::connect_string::Address;
use client::internal::{SessionConfig, sockets};
use futures_lite::future;
use rustix::process::{Pid, Signal, kill_process};
use support::peers;
use support::server::free_address;
use support::volume::{Volume, VolumeConfig};
use tempfile::TempDir;

use crate::layout::Layout;
use crate::{floor, process};

/// ZooKeeper's heap size. Its documentation starts from this value, and the performance goals were set against it.
const HEAP: &str = "-Xmx1g";
/// How long a server may take to start serving or to exit. Only a hang comes close to it.
pub const LIMIT: Duration = Duration::from_secs(180);
/// Long enough that no experiment outlasts it, and that a busy server does not expire the sessions.
pub const SESSION_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of one readiness probe. A server that accepts a connection before it serves may never reply.
const PROBE_TIMEOUT_MS: i64 = 50;
/// The interval between readiness probes, and so the resolution of the start time. A probe costs the starting server
/// little.
const PROBE_INTERVAL: Duration = Duration::from_millis(2);

/// How much of a server's log is reported if it does not start.
const LOG_TAIL_CHARS: usize = 4_000;

/// The name of Callgrind's profile in a server's directory.
pub const CALLGRIND_PROFILE: &str = "profile";
/// The prefix of the pipes through which `vgdb` controls Callgrind, in a server's directory.
pub const VGDB_PREFIX: &str = "vgdb";

/// The server program to run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Program {
    /// A Ringkeeper binary, which takes `server <zoo.cfg>`.
    Ringkeeper(PathBuf),
    /// Another build of Ringkeeper, to compare with.
    Baseline(PathBuf),
    /// Ringkeeper with a different `ringkeeper.log.strategy`.
    Strategy(PathBuf, &'static str),
    /// Ringkeeper with this `ringkeeper.runtime`.
    Driver(PathBuf, &'static str),
    /// Ringkeeper with this `ringkeeper.keeperExtensions`.
    Extensions(PathBuf, &'static str),
    /// Ringkeeper with `ringkeeper.log.overlap=off`.
    OverlapOff(PathBuf),
    /// Ringkeeper with this layout.
    Layout(PathBuf, Layout),
    /// A Ringkeeper binary under Callgrind; see `experiments::instructions`.
    Callgrind(PathBuf),
    /// A Ringkeeper binary that sizes itself for a container with this many bytes of memory. It needs root.
    Contained(PathBuf, u64),
    /// ZooKeeper 3.9.5, from the jars of `tests/setup`.
    ZooKeeper395,
    /// ZooKeeper 3.8.0, from Debian's jars.
    ZooKeeper380,
    /// A stateless server that sends a fixed reply; see `echo`.
    Echo,
    /// A server that only forwards, appends, syncs and replies; see `floor`. One process runs all its members.
    Floor,
    /// Debian's etcd 3.4, which uses a different protocol; see `experiments::etcd`.
    Etcd,
}

impl Program {
    /// Returns the program's name in result tables.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Ringkeeper(_) => "ringkeeper",
            Self::Baseline(_) => "baseline",
            Self::Strategy(_, value) | Self::Driver(_, value) | Self::Extensions(_, value) => value,
            Self::OverlapOff(_) => "overlap off",
            Self::Layout(_, layout) => layout.name(),
            Self::Callgrind(_) => "ringkeeper under callgrind",
            Self::Contained(..) => "ringkeeper in a container",
            Self::ZooKeeper395 => "zookeeper 3.9.5",
            Self::ZooKeeper380 => "zookeeper 3.8.0",
            Self::Echo => "bare echo",
            Self::Floor => "floor",
            Self::Etcd => "etcd 3.4",
        }
    }

    /// Returns the binary of a Ringkeeper program that has the default settings.
    pub fn binary(&self) -> Option<&Path> {
        match self {
            Self::Ringkeeper(binary) | Self::Baseline(binary) => Some(binary),
            _ => None,
        }
    }

    /// Returns whether the program runs on a JVM, which is slow until it has compiled its hot code.
    pub fn is_jvm(&self) -> bool {
        matches!(self, Self::ZooKeeper395 | Self::ZooKeeper380)
    }

    /// Returns whether the program stores znodes.
    pub fn has_tree(&self) -> bool {
        !matches!(self, Self::Echo | Self::Floor)
    }

    /// Returns the program's share of a load's warm-up time. Only a JVM needs all of it.
    pub fn warm_up(&self, whole: Duration) -> Duration {
        if self.is_jvm() { whole } else { whole / 10 }
    }
}

/// A running server and its directory.
#[derive(Debug)]
pub struct Server {
    program: Program,
    /// This is dropped before the directory, which has its mount point.
    volume: Option<Volume>,
    directory: TempDir,
    address: SocketAddr,
    /// The size of the server's ensemble.
    members: usize,
    child: Option<Child>,
}

impl Server {
    /// Starts an ensemble of `count` members, or a standalone server if `count` is 1, and waits until every member
    /// serves. The servers get empty directories under `base`, and `lines` are added to their zoo.cfg. The floor
    /// is returned as a single server, whatever its size.
    ///
    /// # Errors
    /// Fails if a server does not start serving in time. The message includes the end of its log.
    pub fn start_members(program: &Program, base: &Path, count: usize, lines: &str) -> io::Result<Vec<Self>> {
        let port = || free_address().port();
        let mut lines = format!("{lines}\n");
        if count > 1 {
            for sid in 1..=count {
                lines.push_str(&format!("server.{sid}=127.0.0.1:{}:{}\n", port(), port()));
            }
        }
        Self::start_each(program, base, &vec![lines; count], None)
    }

    /// Like `start_members`, but each member has its own `lines`, which include its list of the members. With
    /// `volume`, each member has its data on a volume of its own, which only the server can see.
    ///
    /// # Errors
    /// The same as for `start_members`.
    pub fn start_each(
        program: &Program,
        base: &Path,
        lines: &[String],
        volume: Option<VolumeConfig>,
    ) -> io::Result<Vec<Self>> {
        let count = lines.len();
        let processes = if *program == Program::Floor { 1 } else { count };
        let mut members = Vec::new();
        for (sid, lines) in (1..=processes).zip(lines) {
            let address = free_address();
            let directory = create_directory(base, sid, address, lines)?;
            let mut member = Self {
                program: program.clone(),
                volume: volume.map(|config| mount_volume(config, &directory, sid)),
                directory,
                address,
                members: count,
                child: None,
            };
            member.spawn()?;
            members.push(member);
        }
        let begin = Instant::now();
        for member in &mut members {
            member.wait_until_answering(begin)?;
        }
        Ok(members)
    }

    /// Starts the server on its existing data. Returns the time from process start to the first reply.
    ///
    /// # Errors
    /// The same as for `start_members`.
    pub fn restart(&mut self) -> io::Result<Duration> {
        let begin = Instant::now();
        self.spawn()?;
        self.wait_until_answering(begin)
    }

    fn spawn(&mut self) -> io::Result<()> {
        assert!(self.child.is_none(), "a running server is not started twice");
        let log = File::create(self.directory.path().join("server.log"))?;
        let mut command = self.command()?;
        if let Some(volume) = &self.volume {
            command = volume.inside(&command);
        }
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn()?);
        Ok(())
    }

    fn wait_until_answering(&mut self, begin: Instant) -> io::Result<Duration> {
        loop {
            if self.is_answering()? {
                if let Program::Layout(_, layout) = self.program {
                    layout.on_started(self.process_id())?;
                }
                return Ok(begin.elapsed());
            }
            let child = self.child.as_mut().expect("it was just started");
            if child.try_wait()?.is_some() || begin.elapsed() > LIMIT {
                let log = fs::read_to_string(self.directory.path().join("server.log"))?;
                let tail_start = log
                    .char_indices()
                    .rev()
                    .nth(LOG_TAIL_CHARS)
                    .map_or(0, |(offset, _)| offset);
                let message = format!("{} did not start serving:\n{}", self.program.name(), &log[tail_start..]);
                return Err(io::Error::other(message));
            }
            thread::sleep(PROBE_INTERVAL);
        }
    }

    fn is_answering(&self) -> io::Result<bool> {
        let address = Address {
            host: self.address.ip().to_string().into(),
            port: self.address.port(),
        };
        let client = sockets::client(vec![address], SessionConfig::with_timeout(10_000));
        let answer = async { client.exists("/", false).await.is_ok() };
        let timed_out = async {
            client.sleep_until(client.now().plus(PROBE_TIMEOUT_MS)).await;
            false
        };
        sockets::run(&client, async {
            let is_answering = future::or(answer, timed_out).await;
            if is_answering {
                client.close().await;
            }
            is_answering
        })
    }

    fn command(&self) -> io::Result<Command> {
        let config = self.directory.path().join("zoo.cfg");
        let ringkeeper = |binary: &Path, setting: Option<String>| {
            let mut command = Command::new(binary);
            command.arg("server").args(setting).env("RINGKEEPER_LOG", "warn");
            command
        };
        let mut command = match &self.program {
            Program::Ringkeeper(binary) | Program::Baseline(binary) => ringkeeper(binary, None),
            Program::Strategy(binary, name) => ringkeeper(binary, Some(format!("-Dringkeeper.log.strategy={name}"))),
            Program::Driver(binary, name) => ringkeeper(binary, Some(format!("-Dringkeeper.runtime={name}"))),
            Program::Extensions(binary, name) => {
                ringkeeper(binary, Some(format!("-Dringkeeper.keeperExtensions={name}")))
            }
            Program::OverlapOff(binary) => ringkeeper(binary, Some("-Dringkeeper.log.overlap=off".to_owned())),
            Program::Layout(binary, layout) => {
                let mut command = ringkeeper(binary, None);
                command.args(layout.arguments());
                command
            }
            Program::Callgrind(binary) => {
                let directory = self.directory.path().display();
                let mut command = Command::new("valgrind");
                command.args(["--tool=callgrind", "--quiet"]);
                command.arg(format!("--callgrind-out-file={directory}/{CALLGRIND_PROFILE}"));
                command.arg(format!("--vgdb-prefix={directory}/{VGDB_PREFIX}"));
                command.arg(binary).arg("server").env("RINGKEEPER_LOG", "warn");
                command
            }
            Program::Contained(binary, memory_bytes) => contained_command(binary, *memory_bytes),
            Program::Floor => {
                let mut command = Command::new(env::current_exe()?);
                command.args([floor::COMMAND, &self.address.to_string(), &self.members.to_string()]);
                command.current_dir(self.directory.path());
                return Ok(command);
            }
            Program::Echo => {
                let mut command = Command::new(env::current_exe()?);
                command.arg("echo").arg(self.address.to_string());
                return Ok(command);
            }
            Program::Etcd => {
                return Err(io::Error::other(
                    "etcd takes part in saturate, latency, delay and volume only",
                ));
            }
            Program::ZooKeeper395 => zookeeper_command("jars"),
            Program::ZooKeeper380 => zookeeper_command("jars-3.8.0"),
        };
        command.arg(config).current_dir(self.directory.path());
        Ok(command)
    }

    /// Sends a signal to a running server.
    ///
    /// # Errors
    /// Fails if the signal cannot be sent.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        let child = self.child.as_ref().expect("the server is running");
        Ok(kill_process(Pid::from_child(child), signal)?)
    }

    /// Sends SIGTERM and waits for the process to exit.
    ///
    /// # Errors
    /// Fails if the process does not exit in time.
    pub fn stop(&mut self) -> io::Result<()> {
        self.signal(Signal::TERM)?;
        let child = self.child.as_mut().expect("it has just received a signal");
        let begin = Instant::now();
        while child.try_wait()?.is_none() {
            if begin.elapsed() > LIMIT {
                return Err(io::Error::other("the server did not exit after SIGTERM"));
            }
            thread::sleep(PROBE_INTERVAL);
        }
        self.child = None;
        Ok(())
    }

    /// Sends SIGKILL and waits for the process to exit. Does nothing if the server is stopped.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // Ignore errors: the process may already have exited.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Deletes a stopped server's data, except for its `myid` file.
    ///
    /// # Errors
    /// Returns I/O errors.
    pub fn wipe(&mut self) -> io::Result<()> {
        assert!(self.child.is_none(), "only a stopped server can be wiped");
        fs::remove_dir_all(self.directory.path().join("data/version-2"))
    }

    /// Returns the client address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the directory that has the server's configuration, log and data.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the volume that has the server's data, if it has one.
    pub fn volume(&self) -> Option<&Volume> {
        self.volume.as_ref()
    }

    /// Returns the program that this server runs.
    pub fn program(&self) -> &Program {
        &self.program
    }

    /// Returns the resident memory in bytes.
    ///
    /// # Errors
    /// Fails if the value cannot be read from /proc.
    pub fn resident_bytes(&self) -> io::Result<u64> {
        process::resident_bytes(self.process_id())
    }

    /// Returns the names of the snapshots in the data directory. Both programs put "snapshot" in these names.
    ///
    /// # Errors
    /// Returns I/O errors.
    pub fn snapshots(&self) -> io::Result<Vec<String>> {
        let mut found = Vec::new();
        let mut folders = vec![self.directory.path().join("data")];
        while let Some(folder) = folders.pop() {
            for entry in fs::read_dir(folder)? {
                let entry = entry?;
                let name = entry.file_name().to_string_lossy().into_owned();
                if entry.file_type()?.is_dir() {
                    folders.push(entry.path());
                } else if name.contains("snap") {
                    found.push(name);
                }
            }
        }
        found.sort();
        Ok(found)
    }

    /// Returns the process id of a running server.
    pub fn process_id(&self) -> u32 {
        self.child.as_ref().expect("the server is running").id()
    }
}

/// Creates the directory of the member `sid` under `base`, with its myid and its zoo.cfg.
fn create_directory(base: &Path, sid: usize, address: SocketAddr, lines: &str) -> io::Result<TempDir> {
    let directory = TempDir::with_prefix_in("ringkeeper-bench-", base)?;
    let data = directory.path().join("data");
    fs::create_dir(&data)?;
    fs::write(data.join("myid"), format!("{sid}\n"))?;
    fs::write(directory.path().join("zoo.cfg"), config(&directory, address, lines))?;
    Ok(directory)
}

/// Mounts a volume over the data directory of the member `sid`, and writes its myid there.
fn mount_volume(config: VolumeConfig, directory: &TempDir, sid: usize) -> Volume {
    let volume = Volume::mount(config, &directory.path().join("data"));
    volume.run(&format!(r#"echo {sid} >"$1/myid""#));
    volume
}

/// Returns the command that runs Ringkeeper in a mount namespace, where the files of both cgroup versions report a
/// limit of `memory_bytes`. The kernel does not enforce that limit. The caller adds the zoo.cfg.
fn contained_command(binary: &Path, memory_bytes: u64) -> Command {
    let script = format!(
        "mount -t tmpfs limits /sys/fs/cgroup && mkdir /sys/fs/cgroup/memory && \
         echo {memory_bytes} | tee /sys/fs/cgroup/memory.max >/sys/fs/cgroup/memory/memory.limit_in_bytes && \
         exec \"$@\""
    );
    let mut command = Command::new("unshare");
    command.args(["--mount", "sh", "-c", &script, "sh"]);
    command.arg(binary).arg("server").env("RINGKEEPER_LOG", "warn");
    command
}

/// Returns the command that runs the ZooKeeper in the folder `jars`. The caller adds the zoo.cfg.
fn zookeeper_command(jars: &str) -> Command {
    let mut command = Command::new("java");
    command
        .arg(HEAP)
        .arg("-cp")
        .arg(peers::server_class_path(jars, peers::WITHOUT_LOG));
    // Makes Debian's logging library log only errors. The 3.9.5 jars have no logging library.
    command.arg("-Dorg.slf4j.simpleLogger.defaultLogLevel=error");
    command.arg("org.apache.zookeeper.server.quorum.QuorumPeerMain");
    command
}

/// Returns the zoo.cfg, which is the same for all programs.
fn config(directory: &TempDir, address: SocketAddr, lines: &str) -> String {
    format!(
        "dataDir={}\nclientPortAddress=127.0.0.1\nclientPort={}\ntickTime=2000\nmaxClientCnxns=0\n\
         initLimit=10\nsyncLimit=5\nmaxSessionTimeout=600000\nadmin.enableServer=false\n\
         4lw.commands.whitelist=*\n{lines}\n",
        directory.path().join("data").display(),
        address.port(),
    )
}

impl Drop for Server {
    fn drop(&mut self) {
        self.kill();
    }
}
