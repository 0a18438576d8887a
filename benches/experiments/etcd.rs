//! Runs etcd under the loads that both systems support: sets and gets of 100 B on 10,000 keys.
//!
//! etcd uses gRPC, so its load comes from a program built on its own client library (`etcd/load.go`), which
//! `benches/compare` builds. etcd runs with its defaults, as its manual advises for a local network.

use std::ffi::OsString;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, io};

use load::host::StealTimer;
use support::server::free_address;
use tempfile::TempDir;

use crate::trial::{ALL, Trial};

/// The environment variable that holds the path of the load generator.
const LOAD: &str = "RINGKEEPER_ETCD_LOAD";

/// A running etcd member and its directory. The process is killed on drop.
struct Member {
    child: Child,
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
    let (_members, endpoints) = start(trial)?;
    for operation in ["set", "get"] {
        let sessions = trial.setup.sessions;
        let outstanding = trial.setup.outstanding;
        let steal = StealTimer::start();
        let Figures {
            rate,
            latencies_ms: [_, p99, ..],
        } = load(trial, &endpoints, operation, sessions, outstanding)?;
        trial.add(&format!("{operation}, 100 B: 1/s"), rate);
        trial.add_quantile(&format!("{operation}, 100 B: p99 ms"), 0.99, p99, steal.percent());
    }
    Ok(())
}

/// Runs the `latency` experiment against etcd.
///
/// # Errors
/// The same as for `saturate`.
pub fn latency(trial: &mut Trial<'_>) -> io::Result<()> {
    let (_members, endpoints) = start(trial)?;
    for (name, clients) in [("one client", 1), ("16 clients", 16)] {
        for operation in ["set", "get"] {
            let steal = StealTimer::start();
            let figures = load(trial, &endpoints, operation, clients, 1)?;
            for (&(label, quantile), latency_ms) in ALL.iter().zip(figures.latencies_ms) {
                let row = format!("{operation}, {name}: {label} ms");
                trial.add_quantile(&row, quantile, latency_ms, steal.percent());
            }
        }
    }
    Ok(())
}

/// The URLs at which a member listens.
struct Urls {
    clients: String,
    peers: String,
}

/// Starts the members, and returns them with their client addresses, separated by commas.
fn start(trial: &Trial<'_>) -> io::Result<(Vec<Member>, String)> {
    let url = || format!("http://{}", free_address());
    let mut urls = Vec::new();
    let mut cluster = Vec::new();
    for index in 0..trial.members {
        let member = Urls {
            clients: url(),
            peers: url(),
        };
        cluster.push(format!("m{index}={}", member.peers));
        urls.push(member);
    }

    let mut members = Vec::new();
    let cluster = cluster.join(",");
    for (index, member_urls) in urls.iter().enumerate() {
        members.push(spawn_member(trial, index, member_urls, &cluster)?);
    }

    let endpoints: Vec<&str> = urls
        .iter()
        .map(|member| member.clients.trim_start_matches("http://"))
        .collect();
    Ok((members, endpoints.join(",")))
}

/// Starts the member `index` in a new directory. `cluster` lists the names and peer URLs of all members.
fn spawn_member(trial: &Trial<'_>, index: usize, urls: &Urls, cluster: &str) -> io::Result<Member> {
    let Urls { clients, peers } = urls;
    let directory = TempDir::with_prefix_in("ringkeeper-bench-", &trial.setup.base)?;
    let child = Command::new("etcd")
        .args(["--name", &format!("m{index}"), "--log-level", "error", "--data-dir"])
        .arg(directory.path())
        .args(["--listen-client-urls", clients, "--advertise-client-urls", clients])
        .args(["--listen-peer-urls", peers, "--initial-advertise-peer-urls", peers])
        .args(["--initial-cluster", cluster])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    Ok(Member {
        child,
        _directory: directory,
    })
}

/// The results of etcd's load generator.
struct Figures {
    /// Replies per second.
    rate: f64,
    /// The latency at each quantile of [`ALL`].
    latencies_ms: [f64; 4],
}

/// Waits until the members serve, then runs a load.
fn load(
    trial: &Trial<'_>,
    endpoints: &str,
    operation: &str,
    clients: usize,
    outstanding: usize,
) -> io::Result<Figures> {
    let missing = || {
        io::Error::other(format!(
            "{LOAD} is not set; run benches/compare, which builds the load generator for etcd"
        ))
    };
    let program: OsString = env::var_os(LOAD).ok_or_else(missing)?;
    let time = |time: Duration| format!("{}ms", time.as_millis());
    let output = Command::new(program)
        .args(["-endpoints", endpoints, "-operation", operation])
        .args(["-connections", &clients.to_string()])
        .args(["-outstanding", &outstanding.to_string()])
        .args(["-warm-up", &time(trial.setup.warm_up / 4)])
        .args(["-time", &time(trial.setup.time)])
        .stderr(Stdio::inherit())
        .output()?;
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
