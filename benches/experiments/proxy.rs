//! The proxy: its cost next to a direct connection and to HAProxy in TCP mode, all in front of the same server.
//!
//! Both proxies have one thread, and neither sends a PROXY protocol header. Each load runs over all routes back to
//! back, because the speed of a shared host drifts. A process's RSS does not include the kernel memory of its sockets.

use std::cell::Cell;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use std::{env, io};

use load::plan::Load;
use load::workload::Pace;
use support::haproxy::Haproxy;
use support::proxy::Proxy;
use support::server::free_address;
use tuning::probe;

use crate::process::resident_bytes;
use crate::report::mebibytes;
use crate::server::Server;
use crate::trial::{Trial, micros};

/// The mix in which writes follow unanswered reads, which the proxy holds back by default.
const MIX: &str = "get=3,set=1";

/// A way to reach the server.
#[derive(Clone, Copy)]
struct Route {
    name: &'static str,
    address: SocketAddr,
    /// The process that forwards the requests, if there is one.
    process_id: Option<u32>,
}

/// Runs one round for one program.
///
/// # Errors
/// Returns I/O errors and error codes from the server.
pub fn run(trial: &mut Trial<'_>) -> io::Result<()> {
    let servers = trial.warm_servers()?;
    let server = servers[0].address();
    let listen = free_address();
    let binary = match trial.program.binary() {
        Some(binary) => binary.to_owned(),
        None => env::current_exe()?,
    };
    let haproxy = Haproxy::forward(listen, &[server]);
    let (_default, default) = start_proxy("proxy", &binary, server, &[]);
    let (_pipelining, pipelining) = start_proxy("proxy --pipeline-writes", &binary, server, &["--pipeline-writes"]);
    let direct = Route {
        name: "direct",
        address: server,
        process_id: None,
    };
    let haproxy = Route {
        name: "HAProxy",
        address: listen,
        process_id: Some(haproxy.process_id()),
    };

    // Memory comes first, because the idle sessions would reuse what the other loads have freed.
    for route in [haproxy, default] {
        idle_memory(trial, &servers, route)?;
    }

    let warm_up = Load {
        time: Duration::from_millis(1),
        ..trial.load(&servers, "get;set")
    };
    trial.run(&warm_up)?;
    for mix in ["get", "set", MIX] {
        let mut routes = vec![direct, haproxy, default];
        if mix == MIX {
            routes.push(pipelining);
        }
        for route in rotated(routes, trial.round) {
            throughput(trial, &servers, route, mix)?;
        }
    }

    for route in rotated(vec![direct, haproxy, default], trial.round) {
        latency(trial, &servers, route)?;
    }
    let round_trip = probe::round_trip(Duration::ZERO)?;
    trial.add("bare loopback round trip: p50 us", micros(round_trip.p50));
    Ok(())
}

/// Measures the median latency of a get for one client.
fn latency(trial: &mut Trial<'_>, servers: &[Server], route: Route) -> io::Result<()> {
    let load = Load {
        sessions: 1,
        pace: Pace::Outstanding(1),
        ..load(trial, servers, route, "get")
    };
    let p50 = trial.run(&load)?[0].quantile(0.5);
    trial.add(&format!("get, one client, {}: p50 us", route.name), micros(p50));
    Ok(())
}

fn start_proxy(name: &'static str, binary: &Path, server: SocketAddr, options: &[&str]) -> (Proxy, Route) {
    let proxy = Proxy::start(binary, &[server], &[&["--threads", "1"], options].concat());
    let route = Route {
        name,
        address: proxy.address(),
        process_id: Some(proxy.process_id()),
    };
    (proxy, route)
}

/// Rotates the routes, so that a different one is first in each round.
fn rotated(mut routes: Vec<Route>, round: usize) -> Vec<Route> {
    let first = round % routes.len();
    routes.rotate_left(first);
    routes
}

fn load(trial: &Trial<'_>, servers: &[Server], route: Route, mix: &str) -> Load {
    Load {
        servers: vec![route.address],
        warm_up: trial.setup.warm_up / 10,
        ..trial.load(servers, mix)
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts stay far below 2^52")]
fn throughput(trial: &mut Trial<'_>, servers: &[Server], route: Route, mix: &str) -> io::Result<()> {
    let (outcome, cpu) = trial
        .run_timed(&load(trial, servers, route, mix), route.process_id.as_slice())?
        .remove(0);
    let name = format!("{mix}, {}", route.name);
    let answered = outcome.answered() as f64;
    trial.add(&format!("{name}: 1/s"), answered / outcome.elapsed().as_secs_f64());
    if route.process_id.is_some() {
        trial.add(&format!("{name}: its CPU us each"), cpu.as_secs_f64() * 1e6 / answered);
    }
    Ok(())
}

#[expect(clippy::cast_precision_loss, reason = "sessions are thousands")]
fn idle_memory(trial: &mut Trial<'_>, servers: &[Server], route: Route) -> io::Result<()> {
    let process_id = route.process_id.expect("the route has a proxy");
    let resident_with = |idle| {
        let pace = Pace::Outstanding(1);
        let resident = Cell::new(Ok(0));
        let load = Load {
            sessions: 1,
            idle,
            pace,
            nodes: 1,
            ..load(trial, servers, route, "get")
        };
        trial.run_observed(&load, &|| resident.set(resident_bytes(process_id)))?;
        resident.into_inner()
    };
    // A proxy needs two descriptors for each client.
    let idle = trial.setup.idle / 2;
    let before = resident_with(0)?;
    let after = resident_with(idle)?;
    let each_kib = mebibytes(after.saturating_sub(before)) * 1024.0 / idle as f64;
    trial.add(&format!("RSS per idle client, {}: KiB", route.name), each_kib);
    Ok(())
}
