//! Runs etcd under the loads that both systems support: sets and gets of 100 B on 10,000 keys.
//!
//! etcd uses gRPC, so its load comes from a program built on its own client library (`etcd/load.go`), which
//! `benches/compare` builds. etcd runs with its defaults, as its manual advises for a local network.

use std::ffi::OsString;
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use load::host::StealTimer;
use load::plan::Load;
use load::workload::Pace;
use support::http;
use support::server::free_address;
use support::volume::{Volume, VolumeConfig};
use tempfile::TempDir;

use crate::Setup;
use crate::report::Percentile;
use crate::server::LIMIT;
use crate::trial::Trial;

/// The environment variable that holds the path of the load generator.
const LOAD: &str = "RINGKEEPER_ETCD_LOAD";
/// The interval between searches for the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A running etcd member and its directory. The process is killed on drop.
struct Member {
    child: Child,
    /// This is dropped before the directory, which has its mount point.
    volume: Option<Volume>,
    _directory: TempDir,
}

impl Drop for Member {
    fn drop(&mut self) {
        // Ignore errors: the process may already have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Runs the `saturate` experiment against etcd.
///
/// # Errors
/// Returns I/O errors, including when etcd or its load generator is missing.
pub fn saturate(trial: &mut Trial<'_>) -> io::Result<()> {
    let cluster = Cluster::start(trial.setup, trial.members, None, Ok)?;
    for operation in ["set", "get"] {
        let sessions = trial.setup.sessions;
        let outstanding = trial.setup.outstanding;
        let steal = StealTimer::start();
        let figures = load(trial, &cluster, operation, sessions, outstanding)?;
        let [_, p99_ms] = figures.percentiles(trial.setup.time, steal.percent());
        trial.add(&format!("{operation}, 100 B: 1/s"), figures.rate);
        trial.add_percentile(&format!("{operation}, 100 B: p99 ms"), p99_ms);
    }
    Ok(())
}

/// Sends one request at a time to one member, with random pauses of up to `pause_max`. Returns the median latency.
pub(super) fn median_ms(address: SocketAddr, operation: &str, pause_max: Duration, time: Duration) -> io::Result<f64> {
    let mut generator = generator(&[address], operation)?;
    generator
        .args(["-connections", "1", "-outstanding", "1"])
        .args(["-pause", &duration(pause_max)])
        .args(["-warm-up", &duration(time / 10)])
        .args(["-time", &duration(time)]);
    let [p50, ..] = run(&mut generator)?.latencies_ms;
    Ok(p50)
}

/// Runs the sets of `load`, with its addresses, sessions, pace, number of keys and times.
pub(super) fn sets(load: &Load) -> io::Result<Figures> {
    let mut generator = generator(&load.servers, "set")?;
    match load.pace {
        Pace::Outstanding(count) => generator.args(["-outstanding", &count.to_string()]),
        Pace::Even(rate) => generator.args(["-rate", &rate.to_string(), "-even"]),
        Pace::Random(rate) => generator.args(["-rate", &rate.to_string()]),
    };
    generator
        .args(["-connections", &load.sessions.to_string()])
        .args(["-nodes", &load.nodes.to_string()])
        .args(["-warm-up", &duration(load.warm_up)])
        .args(["-time", &duration(load.time)]);
    run(&mut generator)
}

/// Running etcd members.
pub(super) struct Cluster {
    members: Vec<Member>,
    addresses: Vec<SocketAddr>,
}

/// The addresses of a member.
struct Addresses {
    clients: SocketAddr,
    /// Where it listens for the other members.
    peers: SocketAddr,
    /// Where the other members connect to it.
    advertised: SocketAddr,
}

impl Cluster {
    /// Starts `count` members, and waits for a leader. Given the address on which a member listens for the others,
    /// `route` returns the one to which they connect. With `volume`, each member gets a volume of its own.
    pub(super) fn start(
        setup: &Setup,
        count: usize,
        volume: Option<VolumeConfig>,
        mut route: impl FnMut(SocketAddr) -> io::Result<SocketAddr>,
    ) -> io::Result<Self> {
        let mut all = Vec::new();
        let mut list = Vec::new();
        for index in 0..count {
            let peers = free_address();
            let advertised = route(peers)?;
            list.push(format!("m{index}=http://{advertised}"));
            all.push(Addresses {
                clients: free_address(),
                peers,
                advertised,
            });
        }

        let mut members = Vec::new();
        for (index, addresses) in all.iter().enumerate() {
            members.push(spawn_member(setup, index, addresses, &list.join(","), volume)?);
        }
        let cluster = Self {
            members,
            addresses: all.iter().map(|addresses| addresses.clients).collect(),
        };
        cluster.wait_for_leader()?;
        Ok(cluster)
    }

    /// Returns the members' client addresses.
    pub(super) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Returns the members' volumes, if they have any.
    pub(super) fn volumes(&self) -> Vec<&Volume> {
        self.members
            .iter()
            .filter_map(|member| member.volume.as_ref())
            .collect()
    }

    /// Waits until a member leads, and returns its index.
    pub(super) fn wait_for_leader(&self) -> io::Result<usize> {
        let begin = Instant::now();
        while begin.elapsed() < LIMIT {
            if let Some(index) = self.addresses.iter().position(|&address| is_leader(address)) {
                return Ok(index);
            }
            thread::sleep(POLL_INTERVAL);
        }
        Err(io::Error::other("etcd has elected no leader"))
    }
}

fn is_leader(address: SocketAddr) -> bool {
    let Ok(response) = http::try_exchange(address, b"GET /metrics HTTP/1.0\r\n\r\n") else {
        return false;
    };
    let (_, metrics) = http::as_text(response);
    metrics.lines().any(|line| line == "etcd_server_is_leader 1")
}

/// Starts the member `index` in a new directory. `cluster` lists the names and peer URLs of all members.
fn spawn_member(
    setup: &Setup,
    index: usize,
    addresses: &Addresses,
    cluster: &str,
    volume: Option<VolumeConfig>,
) -> io::Result<Member> {
    let clients = &format!("http://{}", addresses.clients);
    let peers = &format!("http://{}", addresses.peers);
    let advertised = &format!("http://{}", addresses.advertised);
    let directory = TempDir::with_prefix_in("ringkeeper-bench-", &setup.base)?;
    let data = directory.path().join("data");
    fs::create_dir(&data)?;
    let volume = volume.map(|config| Volume::mount(config, &data));

    let mut command = Command::new("etcd");
    command
        .args(["--name", &format!("m{index}"), "--log-level", "error", "--data-dir"])
        .arg(data.join("etcd"))
        .args(["--listen-client-urls", clients, "--advertise-client-urls", clients])
        .args(["--listen-peer-urls", peers, "--initial-advertise-peer-urls", advertised])
        .args(["--initial-cluster", cluster]);
    if let Some(volume) = &volume {
        command = volume.inside(&command);
    }
    let child = command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    Ok(Member {
        child,
        volume,
        _directory: directory,
    })
}

/// The results of etcd's load generator.
pub(super) struct Figures {
    /// Replies per second.
    pub(super) rate: f64,
    /// The latency at each quantile of [`ALL`](crate::trial::ALL).
    latencies_ms: [f64; 4],
}

impl Figures {
    /// Returns the median and the p99 in ms, of a measurement that has taken `time`.
    pub(super) fn percentiles(&self, time: Duration, steal_percent: f64) -> [Percentile; 2] {
        let [p50_ms, p99_ms, ..] = self.latencies_ms;
        [(0.5, p50_ms), (0.99, p99_ms)].map(|(quantile, value)| Percentile {
            quantile,
            value,
            samples: (self.rate * time.as_secs_f64()) as u64,
            steal_percent,
        })
    }
}

/// Runs a closed loop on all members.
fn load(
    trial: &Trial<'_>,
    cluster: &Cluster,
    operation: &str,
    clients: usize,
    outstanding: usize,
) -> io::Result<Figures> {
    let mut generator = generator(cluster.addresses(), operation)?;
    generator
        .args(["-connections", &clients.to_string()])
        .args(["-outstanding", &outstanding.to_string()])
        .args(["-warm-up", &duration(trial.setup.warm_up / 4)])
        .args(["-time", &duration(trial.setup.time)]);
    run(&mut generator)
}

/// Formats a duration for the load generator.
fn duration(time: Duration) -> String {
    format!("{}us", time.as_micros())
}

/// Returns the command of the load generator, to which the caller adds the shape of the load.
fn generator(addresses: &[SocketAddr], operation: &str) -> io::Result<Command> {
    let missing = || {
        io::Error::other(format!(
            "{LOAD} is not set; run benches/compare, which builds the load generator for etcd"
        ))
    };
    let program: OsString = env::var_os(LOAD).ok_or_else(missing)?;
    let endpoints: Vec<_> = addresses.iter().map(SocketAddr::to_string).collect();
    let mut command = Command::new(program);
    command.args(["-endpoints", &endpoints.join(","), "-operation", operation]);
    Ok(command)
}

fn run(generator: &mut Command) -> io::Result<Figures> {
    let output = generator.stderr(Stdio::inherit()).output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let figures: Vec<f64> = text
        .split_whitespace()
        .filter_map(|figure| figure.parse().ok())
        .collect();
    match figures[..] {
        [rate, p50, p99, p999, max] => Ok(Figures {
            rate,
            latencies_ms: [p50, p99, p999, max],
        }),
        _ => Err(io::Error::other(format!(
            "unexpected output from etcd's load generator: {text:?}"
        ))),
    }
}
