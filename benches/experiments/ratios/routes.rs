//! The server's CPU time for each route of the admin port and each four-letter command, including the connection.
//!
//! A route that ZooKeeper lacks is compared with the one of ZooKeeper's that returns the most similar data.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use support::{four_letter, http};

use super::cost::{Costs, Reference};
use super::fixture::Fixture;
use crate::server::Program;

/// The most requests in one measurement. Each leaves a closed socket for a minute.
const REQUESTS_MAX: u32 = 200;
/// ZooKeeper's cheapest route.
const RUOK: &str = "GET /commands/ruok";

/// The requests that both programs serve.
pub(super) const SHARED: &[&str] = &[
    "GET /commands",
    RUOK,
    "GET /commands/configuration",
    "GET /commands/connection_stat_reset",
    "GET /commands/connections",
    "GET /commands/dirs",
    "GET /commands/dump",
    "GET /commands/environment",
    "GET /commands/get_trace_mask",
    "GET /commands/hash",
    "GET /commands/initial_configuration",
    "GET /commands/is_read_only",
    "GET /commands/last_snapshot",
    "GET /commands/monitor",
    "GET /commands/server_stats",
    "GET /commands/set_trace_mask?traceMask=306",
    "GET /commands/stat_reset",
    "GET /commands/stats",
    "GET /commands/system_properties",
    "GET /commands/watch_summary",
    "GET /commands/watches",
    "GET /commands/watches_by_path",
    "GET /commands/observers",
    "GET /commands/observer_connection_stat_reset",
    "GET /commands/leader",
    "GET /commands/voting_view",
    "GET /commands/zabstate",
    "GET /commands/snapshot",
];

/// The requests that only Ringkeeper serves, each with ZooKeeper's request to compare with. A body follows the path.
pub(super) const OWN: &[(&str, &str)] = &[
    ("GET /", RUOK),
    ("GET /live", RUOK),
    ("GET /ready", RUOK),
    ("GET /owner-challenge", RUOK),
    ("GET /metrics", "GET /commands/monitor"),
    ("GET /page/now", "GET /commands/monitor"),
    ("GET /page/heaviest", "GET /commands/connections"),
    ("GET /page/connections", "GET /commands/connections"),
    ("GET /page/warnings", RUOK),
    ("GET /page/settings", "GET /commands/system_properties"),
    (r#"POST /page/node {"path":"ROOT/wide"}"#, "GET /commands/watches"),
    ("GET /log?after=0x1", "GET /commands/snapshot"),
    ("GET /log/start?zxid=0x1", "GET /commands/snapshot"),
    ("GET /commands/drain_status", RUOK),
    ("POST /commands/undrain", RUOK),
    (
        r#"POST /commands/shed_connections {"percentage":0}"#,
        "GET /commands/connections",
    ),
];

/// The four-letter commands. `stmk` is left out, because it has an argument.
const FOUR_LETTER_COMMANDS: [&str; 17] = [
    "conf", "cons", "crst", "dirs", "dump", "envi", "gtmk", "hash", "isro", "mntr", "ruok", "srst", "srvr", "stat",
    "wchc", "wchp", "wchs",
];

/// Measures every route that the fixture's server has.
pub(super) fn measure(fixture: &mut Fixture<'_>, costs: &mut Costs) -> io::Result<()> {
    let subject = |request: &str| format!("`{request}`");
    let mut rows: Vec<(&str, &str)> = SHARED.iter().map(|&request| (request, request)).collect();
    if !fixture.server.program().is_jvm() {
        rows.extend(OWN);
    }
    let admin_address = fixture.server.admin_address();
    let is_baseline = matches!(fixture.server.program(), Program::Baseline(_));
    for (request, peer) in rows {
        let line = request.replace("ROOT", &fixture.root);
        let cpu_time = match cpu_time_of(fixture, || send(admin_address, &line)) {
            // An older build lacks the newer routes.
            Err(error) if is_baseline && error.kind() == io::ErrorKind::NotFound => continue,
            result => result?,
        };
        costs.add(&subject(request), cpu_time, Reference::ZooKeeper(subject(peer)));
    }

    let address = fixture.server.address();
    for command in FOUR_LETTER_COMMANDS {
        let cpu_time = cpu_time_of(fixture, || four_letter::ask(address, command).map(drop))?;
        costs.add(&subject(command), cpu_time, Reference::ZooKeeper(subject(command)));
    }
    Ok(())
}

fn cpu_time_of(fixture: &mut Fixture<'_>, request: impl Fn() -> io::Result<()>) -> io::Result<Duration> {
    let run = |_: &mut Fixture<'_>, count| {
        for _ in 0..count {
            request()?;
        }
        Ok(())
    };
    fixture.cpu_time_of(REQUESTS_MAX, |_, count| Ok(count), run)
}

/// Sends a method, a path and an optional body. Only a route that demands it gets an administrator's credentials.
fn send(address: SocketAddr, line: &str) -> io::Result<()> {
    let mut words = line.split(' ');
    let method = words.next().unwrap_or_default();
    let path = words.next().unwrap_or_default();
    let body = words.next().unwrap_or_default();
    let status = if path.starts_with("/log") || path.ends_with("/snapshot") {
        http::get_as(address, path, Some("ip")).0
    } else if method == "POST" && path.starts_with("/commands") {
        http::post(address, path, body.as_bytes()).0
    } else {
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: {address}\r\nringkeeper-page: 1\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        http::try_exchange(address, request.as_bytes())?.0
    };
    let kind = match status {
        200 => return Ok(()),
        404 => io::ErrorKind::NotFound,
        _ => io::ErrorKind::Other,
    };
    Err(io::Error::new(kind, format!("{line} failed with the status {status}")))
}
