//! The `top` and `sessions` commands, which report the load by server, client and path.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem;

use client::survey::{ClientConnectionStats, clients, survey};
use ids::Millis;
use output::stdout::{is_pipe_closed, print_json};
use output::{errln, outln, stdout};
use proto::record::{AddWatchRequest, Request};
use serde_json::{Value, json};
use time_format::duration::seconds;

use super::watches::PERSISTENT_RECURSIVE;
use crate::control::NO_SESSION;
use crate::failure::CliError;
use crate::member_survey::{MemberReport, MemberSurvey};
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::table::table;

/// The default refresh interval.
const INTERVAL_DEFAULT_MS: i64 = 2_000;
/// The shortest refresh interval. It is limited because each refresh opens several connections to every server.
const INTERVAL_MIN_MS: i64 = 100;
/// Number of rows in the client and path tables.
const ROWS_MAX: usize = 10;
/// The escape sequence that clears the screen and moves the cursor to the top left.
const CLEAR: &str = "\x1b[2J\x1b[H";
/// Changes are counted by this many leading components of their paths.
const PATH_COMPONENTS: usize = 2;
/// The columns that describe a server.
const SERVER_HEAD: [&str; 9] = [
    "server",
    "mode",
    "requests/s",
    "latency ms",
    "outstanding",
    "connections",
    "nodes",
    "zxid",
    "member",
];
/// The columns that describe a client.
const CLIENT_HEAD: [&str; 6] = ["client", "session", "requests", "queued", "max latency ms", "last"];

/// The server, or the client of a server, whose requests are counted.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct RateKey {
    server: String,
    /// The client's address, or `None` for the server's total.
    client: Option<String>,
}

/// Computes request rates from the counts of two consecutive rounds, for each server and each client address. A round
/// is one refresh of `top`: it queries every member once, and prints the tables.
#[derive(Default)]
struct Rates {
    /// The request counts of the previous round.
    before: BTreeMap<RateKey, u64>,
    current: BTreeMap<RateKey, u64>,
    /// When the current round began.
    began: Millis,
    /// The time between the two rounds. It is never 0 once a round has begun.
    elapsed_ms: u64,
}

/// One server in one round of `top`.
struct ServerLoad<'r> {
    report: &'r MemberReport,
    /// Requests per second since the previous round.
    rate: Option<u64>,
}

/// The number of changes below a path since `top` started.
struct PathLoad<'p> {
    path: &'p str,
    changes: u64,
}

/// One client in one round of `top`.
struct ClientLoad<'r> {
    member: &'r MemberReport,
    client: &'r ClientConnectionStats,
    /// Requests per second since the previous round, or since connecting if that round did not list the client.
    rate: Option<u64>,
}

/// Runs `top`. On a terminal, it refreshes its tables until it is interrupted. Otherwise, it prints one round.
pub(super) async fn top(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let default_rounds = if cli.is_terminal { u64::MAX } else { 1 };
    let rounds = args.number("n")?.unwrap_or(default_rounds);
    let interval_ms = args.duration_ms("d", seconds)?.unwrap_or(INTERVAL_DEFAULT_MS);
    let interval_ms = interval_ms.max(INTERVAL_MIN_MS);

    let events = cli.client.events();
    let counts_changes = args.has("p");
    if counts_changes {
        watch_whole_tree(cli).await?;
    }

    let mut members = MemberSurvey::new(cli);
    let mut rates = Rates::default();
    let mut changes_by_path: BTreeMap<String, u64> = BTreeMap::new();
    let mut reports = Vec::new();
    for round in (0..rounds).take_while(|_| !is_pipe_closed()) {
        if round > 0 {
            cli.client.sleep_until(cli.client.now().plus(interval_ms)).await;
        }
        reports = members.ask(NO_SESSION).await;
        while let Some(event) = events.take() {
            let prefix = path_prefix(&event.path).to_owned();
            *changes_by_path.entry(prefix).or_default() += 1;
        }

        let changed = counts_changes.then(|| busiest_paths(&changes_by_path));

        if cli.is_terminal {
            stdout::print(CLEAR)?;
        }
        rates.begin_round(cli.client.now());
        print_round(cli, &reports, &mut rates, changed.as_deref());
        for warning in reports.iter().filter_map(MemberReport::warning) {
            errln!("warning: {warning}");
        }
    }

    members.close().await;
    check_complete(cli, &reports)
}

async fn watch_whole_tree(cli: &Cli) -> Result<(), CliError> {
    let request = AddWatchRequest {
        path: Some("/".into()),
        mode: PERSISTENT_RECURSIVE,
    };
    cli.request(&Request::AddWatch(request), "/").await?;
    Ok(())
}

/// Fails unless every server has reported its clients.
fn check_complete(cli: &Cli, reports: &[MemberReport]) -> Result<(), CliError> {
    if !reports.is_empty() && reports.iter().all(|report| report.stats.is_none()) {
        return Err(format!("no server responds at {}", cli.target).into());
    }
    if reports.iter().any(|report| report.problem.is_some()) {
        return Err("the list of clients is incomplete, because not every member could be asked".into());
    }
    Ok(())
}

/// Returns the first [`PATH_COMPONENTS`] components of `path`.
fn path_prefix(path: &str) -> &str {
    match path.match_indices('/').nth(PATH_COMPONENTS) {
        Some((end, _)) => &path[..end],
        None => path,
    }
}

/// Returns the paths with the most changes.
fn busiest_paths(changes: &BTreeMap<String, u64>) -> Vec<PathLoad<'_>> {
    let mut paths: Vec<_> = changes
        .iter()
        .map(|(path, &changes)| PathLoad { path, changes })
        .collect();
    paths.sort_unstable_by_key(|load| Reverse(load.changes));
    paths.truncate(ROWS_MAX);
    paths
}

impl Rates {
    fn begin_round(&mut self, now: Millis) {
        self.before = mem::take(&mut self.current);
        let elapsed_ms = now.to_i64() - self.began.to_i64();
        self.elapsed_ms = elapsed_ms.max(1).unsigned_abs();
        self.began = now;
    }

    /// Records the request count of a server or a client address. Returns its rate, if the previous round had it too.
    fn per_second(&mut self, server: &str, client: Option<&str>, received: u64) -> Option<u64> {
        let key = RateKey {
            server: server.to_owned(),
            client: client.map(str::to_owned),
        };
        let before = self.before.get(&key).copied();
        self.current.insert(key, received);
        let requests = received.saturating_sub(before?);
        Some(requests.saturating_mul(1000) / self.elapsed_ms)
    }
}

/// Returns the clients with the highest rates.
fn busiest_clients<'r>(reports: &'r [MemberReport], rates: &mut Rates) -> Vec<ClientLoad<'r>> {
    let mut loads = Vec::new();
    let is_first_round = rates.before.is_empty();
    for member in reports {
        for (index, client) in member.clients.iter().enumerate() {
            let average = member.average_rates.get(index).map(|rate| rate.unsigned_abs());
            let rate = rates
                .per_second(&member.name, Some(&client.address), client.received)
                .or(average);
            loads.push(ClientLoad { member, client, rate });
        }
    }

    loads.sort_unstable_by_key(|load| Reverse((load.rate.unwrap_or(0), load.client.received)));
    if is_first_round {
        select_for_first_round(&mut loads);
    } else {
        loads.truncate(ROWS_MAX);
    }
    loads
}

/// Reduces `loads`, which are sorted by rate, to the rows of the first round.
///
/// The first round has no earlier counts to compare with. It knows only each client's average rate since connecting,
/// which understates an old connection that has recently become busy. Half of the rows therefore go to the highest
/// averages, and the rest to the highest request totals. No rates are printed.
fn select_for_first_round(loads: &mut Vec<ClientLoad<'_>>) {
    let by_total = |load: &ClientLoad<'_>| Reverse(load.client.received);
    if let Some(slower) = loads.get_mut(ROWS_MAX / 2..) {
        slower.sort_unstable_by_key(by_total);
    }
    loads.truncate(ROWS_MAX);
    loads.sort_unstable_by_key(by_total);
    for load in loads {
        load.rate = None;
    }
}

/// Returns the notes that are printed below the table of clients. They report the connections that a member has left
/// out of its reply, and explain why session ids are hidden.
fn omissions(reports: &[MemberReport], busiest: &[ClientLoad<'_>]) -> Vec<String> {
    let mut lines = Vec::new();
    for report in reports.iter().filter(|report| report.unlisted_count > 0) {
        let name = &report.name;
        let listed = report.clients.len();
        let unlisted = report.unlisted_count;
        lines.push(format!(
            "{name} reported its {listed} busiest connections, and left out {unlisted}."
        ));
    }

    // A member reports 0 instead of each session id if this session lacks the permission to see the ids.
    if busiest.iter().any(|load| load.client.session == 0) {
        let hidden = "Session ids are hidden without write permission on /zookeeper/config: the credentials are \
                      missing, wrong or insufficient; check --auth.";
        lines.push(hidden.to_owned());
    }
    lines
}

/// Prints the tables of one round: the servers, the busiest clients, and the most frequently changed paths. `paths` is
/// `None` without the option `-p`, and the last table is then omitted.
///
/// It also records this round's request counts in `rates`, from which the next round computes its rates.
fn print_round(cli: &Cli, reports: &[MemberReport], rates: &mut Rates, paths: Option<&[PathLoad<'_>]>) {
    let mut servers = Vec::new();
    for report in reports {
        let rate = match &report.stats {
            Some(stats) => rates.per_second(&report.name, None, stats.received),
            None => None,
        };
        servers.push(ServerLoad { report, rate });
    }
    let busiest = busiest_clients(reports, rates);

    let server_rows = servers.iter().map(server_row).collect();
    let mut sections = vec![table(&SERVER_HEAD, server_rows), busiest_table(&busiest)];
    let omissions = omissions(reports, &busiest);
    if !omissions.is_empty() {
        sections.push(omissions.join("\n"));
    }
    if let Some(paths) = paths {
        let rows = paths
            .iter()
            .map(|load| vec![load.path.to_owned(), load.changes.to_string()]);
        sections.push(table(&["path", "changes"], rows.collect()));
    }

    let json = || round_json(&servers, &busiest, paths.unwrap_or_default());
    cli.print_text(sections.join("\n\n"), json);
}

fn busiest_table(busiest: &[ClientLoad<'_>]) -> String {
    if busiest.is_empty() {
        return "no clients reported".to_owned();
    }
    let head = [&CLIENT_HEAD[..], &["member", "requests/s"]].concat();
    let rows = busiest.iter().map(|load| {
        let mut row = client_row(load.client);
        row.push(load.member.label());
        row.push(cell(load.rate));
        row
    });
    table(&head, rows.collect())
}

fn round_json(servers: &[ServerLoad<'_>], busiest: &[ClientLoad<'_>], paths: &[PathLoad<'_>]) -> Value {
    let servers: Value = servers.iter().map(server_json).collect();
    let clients: Value = busiest.iter().map(client_load_json).collect();
    let paths: Value = paths
        .iter()
        .map(|load| json!({ "path": load.path, "changes": load.changes }))
        .collect();
    json!({ "servers": servers, "clients": clients, "paths": paths })
}

fn client_load_json(load: &ClientLoad<'_>) -> Value {
    let mut json = client_json(load.client);
    json["server"] = json!(load.member.name);
    json["member"] = json!(load.member.id);
    json["requests_per_s"] = json!(load.rate);
    json
}

/// Formats a value that may be unknown.
fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

fn server_row(load: &ServerLoad<'_>) -> Vec<String> {
    let ServerLoad { report, rate } = *load;
    let Some(server) = &report.stats else {
        let mode = if report.lacks_address {
            "unknown"
        } else {
            "not responding"
        };
        let mut row = vec![report.name.clone(), mode.to_owned()];
        // The server has no statistics, so every further column is empty except the last one, the member's id.
        row.resize(SERVER_HEAD.len() - 1, String::new());
        row.push(cell(report.id));
        return row;
    };

    let mode = if server.mode.is_empty() {
        "not serving"
    } else {
        &server.mode
    };
    let (average, longest) = server.latency_ms;
    vec![
        report.name.clone(),
        mode.to_owned(),
        cell(rate),
        format!("{average:.2} / {longest}"),
        server.outstanding.to_string(),
        server.connections.to_string(),
        server.nodes.to_string(),
        format!("{:#x}", server.zxid),
        cell(report.id),
    ]
}

fn server_json(load: &ServerLoad<'_>) -> Value {
    let ServerLoad { report, rate } = *load;
    let MemberReport { name, id, problem, .. } = report;
    let Some(server) = &report.stats else {
        return json!({ "server": name, "responding": false, "member": id, "problem": problem });
    };
    let (latency_avg_ms, latency_max_ms) = server.latency_ms;
    json!({
        "server": name, "responding": true, "mode": server.mode, "requests_per_s": rate,
        "latency_avg_ms": latency_avg_ms, "latency_max_ms": latency_max_ms, "outstanding": server.outstanding,
        "connections": server.connections, "nodes": server.nodes, "zxid": server.zxid, "member": id, "problem": problem,
        "unlisted_clients": report.unlisted_count, "zxid_str": server.zxid.to_string(),
    })
}

fn client_table(clients: &[ClientConnectionStats]) -> String {
    table(&CLIENT_HEAD, clients.iter().map(client_row).collect())
}

/// Formats a session id, or returns `None` if the server has withheld it.
fn session_text(session: u64) -> Option<String> {
    (session != 0).then(|| format!("{session:#x}"))
}

fn client_json(client: &ClientConnectionStats) -> Value {
    let ClientConnectionStats {
        address,
        session,
        received,
        queued,
        timeout_ms,
        last_op,
        latency_max_ms,
    } = client;
    json!({
        "session": session_text(*session), "address": address, "received": received, "queued": queued,
        "timeout_ms": timeout_ms, "last_op": last_op, "latency_max_ms": latency_max_ms,
    })
}

fn client_row(client: &ClientConnectionStats) -> Vec<String> {
    vec![
        client.address.clone(),
        session_text(client.session).unwrap_or_else(|| "hidden".to_owned()),
        client.received.to_string(),
        client.queued.to_string(),
        client.latency_max_ms.to_string(),
        client.last_op.clone(),
    ]
}

/// Lists the client sessions on all servers in the connect string.
pub(super) async fn sessions(cli: &Cli) -> Result<(), CliError> {
    let servers = &cli.target.servers;
    let responses = survey(servers, clients).await;
    let mut connections = Vec::new();
    for (server, response) in servers.iter().zip(responses) {
        let listed = response.map_err(|error| format!("{server}: {error}"))?;
        connections.extend(listed.into_iter().filter(|client| client.session != 0));
    }
    connections.sort_unstable_by_key(|client| client.session);

    if cli.as_json {
        for client in &connections {
            print_json(&client_json(client));
        }
    } else {
        outln!("{}", client_table(&connections));
    }
    Ok(())
}
