//! The `top` and `sessions` commands, which report the load by server, client and path.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::mem;

use client::survey::{ClientConnectionStats, clients, survey};
use ids::Millis;
use output::duration::seconds;
use output::stdout::is_pipe_closed;
use output::{errln, outln, stdout};
use proto::record::{AddWatchRequest, Request};
use serde_json::{Value, json};

use crate::failure::CliError;
use crate::member_survey::{MemberReport, MemberSurvey};
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::table::table;

/// The default refresh interval.
const INTERVAL_DEFAULT_MS: i64 = 2_000;
/// The shortest refresh interval. Each round opens several connections to every server.
const INTERVAL_MIN_MS: i64 = 100;
/// Number of rows in the client and path tables.
const ROWS_MAX: usize = 10;
/// The escape sequence that clears the screen and moves the cursor to the top left.
const CLEAR: &str = "\x1b[2J\x1b[H";
/// The `addWatch` mode of a persistent recursive watch.
const RECURSIVE: i32 = 1;
/// The columns that describe a client.
const CLIENT_HEAD: [&str; 6] = ["client", "session", "requests", "queued", "max latency ms", "last"];

/// Computes request rates from the counts of two rounds, by server and client address.
#[derive(Default)]
struct Rates {
    before: BTreeMap<(String, String), u64>,
    current: BTreeMap<(String, String), u64>,
    began: Millis,
    elapsed_ms: u64,
}

/// One client in one round of `top`.
struct ClientLoad<'r> {
    member: &'r MemberReport,
    client: &'r ClientConnectionStats,
    /// Requests per second since the previous round, or since connecting if that round did not list the client.
    rate: Option<u64>,
}

pub(super) async fn top(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let rounds: u64 = args.number("n")?.unwrap_or(if cli.is_terminal { u64::MAX } else { 1 });
    let interval_ms = args
        .duration_ms("d", seconds)?
        .unwrap_or(INTERVAL_DEFAULT_MS)
        .max(INTERVAL_MIN_MS);
    let events = cli.client.events();
    if args.has("p") {
        let request = AddWatchRequest {
            path: Some("/".into()),
            mode: RECURSIVE,
        };
        cli.request(&Request::AddWatch(request), "/").await?;
    }
    let mut members = MemberSurvey::new(cli);
    let mut rates = Rates::default();
    let mut paths: BTreeMap<String, u64> = BTreeMap::new();
    let mut reports = Vec::new();
    for round in (0..rounds).take_while(|_| !is_pipe_closed()) {
        if round > 0 {
            cli.client.sleep_until(cli.client.now().plus(interval_ms)).await;
        }
        reports = members.ask(0).await;
        while let Some(event) = events.take() {
            let end = event
                .path
                .match_indices('/')
                .nth(2)
                .map_or(event.path.len(), |(at, _)| at);
            *paths.entry(event.path[..end].to_owned()).or_default() += 1;
        }
        let mut changed: Vec<(&String, &u64)> = paths.iter().collect();
        changed.sort_unstable_by_key(|(_, count)| Reverse(**count));
        changed.truncate(ROWS_MAX);
        if cli.is_terminal {
            stdout::print(CLEAR)?;
        }
        rates.begin_round(cli.client.now());
        print_round(cli, &reports, &mut rates, args.has("p").then_some(&changed));
        for warning in reports.iter().filter_map(MemberReport::warning) {
            errln!("warning: {warning}");
        }
    }
    members.close().await;
    if !reports.is_empty() && reports.iter().all(|report| report.stats.is_none()) {
        return Err(format!("no server responds at {}", cli.target).into());
    }
    if reports.iter().any(|report| report.problem.is_some()) {
        return Err("the list of clients is incomplete, because not every member could be asked".into());
    }
    Ok(())
}

impl Rates {
    fn begin_round(&mut self, now: Millis) {
        self.before = mem::take(&mut self.current);
        self.elapsed_ms = (now.to_i64() - mem::replace(&mut self.began, now).to_i64())
            .max(1)
            .unsigned_abs();
    }

    /// Records the request count of a server or a client address. Returns its rate, if the previous round had it too.
    fn per_second(&mut self, key: (&str, &str), received: u64) -> Option<u64> {
        let key = (key.0.to_owned(), key.1.to_owned());
        let before = self.before.get(&key).copied();
        self.current.insert(key, received);
        Some(received.saturating_sub(before?).saturating_mul(1000) / self.elapsed_ms)
    }
}

/// Returns the clients with the highest rates. The first round knows only averages, which understate an old connection
/// that has become busy, so it fills half of the rows by the total of requests.
fn busiest_clients<'r>(reports: &'r [MemberReport], rates: &mut Rates) -> Vec<ClientLoad<'r>> {
    let mut all = Vec::new();
    let is_first_round = rates.before.is_empty();
    for member in reports {
        for (at, client) in member.clients.iter().enumerate() {
            let average = member.average_rates.get(at).map(|rate| rate.unsigned_abs());
            let rate = rates
                .per_second((&member.name, &client.address), client.received)
                .or(average);
            all.push(ClientLoad { member, client, rate });
        }
    }
    all.sort_unstable_by_key(|load| Reverse((load.rate.unwrap_or(0), load.client.received)));
    if is_first_round {
        let by_total = |load: &ClientLoad<'_>| Reverse(load.client.received);
        all.get_mut(ROWS_MAX / 2..)
            .unwrap_or_default()
            .sort_unstable_by_key(by_total);
        all.truncate(ROWS_MAX);
        all.sort_unstable_by_key(by_total);
        for load in all.iter_mut() {
            load.rate = None;
        }
    }
    all.truncate(ROWS_MAX);
    all
}

/// Returns a line for each thing that the table of clients leaves out.
fn omissions(reports: &[MemberReport], busiest: &[ClientLoad<'_>]) -> Vec<String> {
    let cut = reports.iter().filter(|report| report.unlisted_count > 0).map(|report| {
        let listed = report.clients.len();
        let unlisted = report.unlisted_count;
        format!(
            "{} reported its {listed} busiest connections, and left out {unlisted}.",
            report.name
        )
    });
    let is_hidden = busiest.iter().any(|load| load.client.session == 0);
    let hidden = "Session ids are hidden without write permission on /zookeeper/config: the credentials are \
                  missing, wrong or insufficient; check --auth.";
    cut.chain(is_hidden.then(|| hidden.to_owned())).collect()
}

fn print_round(cli: &Cli, reports: &[MemberReport], rates: &mut Rates, paths: Option<&[(&String, &u64)]>) {
    let servers = reports.iter().map(|report| {
        (
            report,
            report
                .stats
                .as_ref()
                .and_then(|stats| rates.per_second((&report.name, ""), stats.received)),
        )
    });
    let servers: Vec<(&MemberReport, Option<u64>)> = servers.collect();
    let busiest = busiest_clients(reports, rates);
    let head = [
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
    let mut tables = vec![table(
        &head,
        servers.iter().map(|(report, rate)| server_row(report, *rate)).collect(),
    )];
    let rows = busiest
        .iter()
        .map(|load| [client_row(load.client), vec![load.member.label(), cell(load.rate)]].concat());
    tables.push(match &busiest[..] {
        [] => "no clients reported".to_owned(),
        _ => table(&[&CLIENT_HEAD[..], &["member", "requests/s"]].concat(), rows.collect()),
    });
    tables.extend(Some(omissions(reports, &busiest).join("\n")).filter(|text| !text.is_empty()));
    if let Some(paths) = paths {
        let rows = paths
            .iter()
            .map(|(path, count)| vec![(*path).clone(), count.to_string()]);
        tables.push(table(&["path", "changes"], rows.collect()));
    }
    cli.print(tables.join("\n\n"), || {
        let paths = paths
            .into_iter()
            .flatten()
            .map(|(path, count)| json!({ "path": path, "changes": count }));
        let clients = busiest.iter().map(|ClientLoad { member, client, rate }| {
            let mut client = client_json(client);
            client["server"] = json!(member.name);
            client["member"] = json!(member.id);
            client["requests_per_s"] = json!(rate);
            client
        });
        json!({
            "servers": servers.iter().map(|(report, rate)| server_json(report, *rate)).collect::<Value>(),
            "clients": clients.collect::<Value>(),
            "paths": paths.collect::<Value>(),
        })
    });
}

/// Formats a value that may be unknown.
fn cell(value: Option<impl ToString>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

fn server_row(report: &MemberReport, rate: Option<u64>) -> Vec<String> {
    let Some(server) = &report.stats else {
        let mode = if report.lacks_address {
            "unknown"
        } else {
            "not responding"
        };
        let mut row = vec![report.name.clone(), mode.to_owned()];
        row.extend([""; 6].map(str::to_owned).into_iter().chain([cell(report.id)]));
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

fn server_json(report: &MemberReport, rate: Option<u64>) -> Value {
    let MemberReport { name, id, problem, .. } = report;
    let Some(server) = &report.stats else {
        return json!({ "server": name, "responding": false, "member": id, "problem": problem });
    };
    json!({
        "server": name, "responding": true, "mode": server.mode, "requests_per_s": rate,
        "latency_avg_ms": server.latency_ms.0, "latency_max_ms": server.latency_ms.1, "outstanding": server.outstanding,
        "connections": server.connections, "nodes": server.nodes, "zxid": server.zxid, "member": id, "problem": problem,
        "unlisted_clients": report.unlisted_count,
    })
}

fn client_table(all: &[ClientConnectionStats]) -> String {
    table(&CLIENT_HEAD, all.iter().map(client_row).collect())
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
    let mut all = Vec::new();
    for (server, answer) in cli
        .target
        .servers
        .iter()
        .zip(survey(&cli.target.servers, clients).await)
    {
        let listed = answer.map_err(|error| format!("{server}: {error}"))?;
        all.extend(listed.into_iter().filter(|client| client.session != 0));
    }
    all.sort_unstable_by_key(|client| client.session);
    if cli.as_json {
        for client in all.iter() {
            outln!("{}", client_json(client));
        }
    } else {
        outln!("{}", client_table(&all));
    }
    Ok(())
}
