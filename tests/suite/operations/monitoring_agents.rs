//! Monitoring agents written for ZooKeeper find the fields that they read, in the format that they expect.
//!
//! `testdata/monitoring/reads.toml` lists the tools, their sources and their fields. The test starts an ensemble and a
//! standalone server, sends each tool's requests to each role, and collects the fields that are missing or have the
//! wrong format.
//!
//! The metrics listed under `lacks` must really be missing, so remove a metric from that list when you add it. The
//! tools themselves are not run. The `monitoring` tests compare values with ZooKeeper's.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::LazyLock;

use regex::Regex;
use serde::Deserialize;
use serde_json::Value;
use support::client::Session;
use support::ensemble::{Ensemble, Mode, Settings};
use support::four_letter::ask;
use support::server::{self, Server, free_address};
use support::wire::create_mode::PERSISTENT;

use crate::under_test;

/// The prefixes that `mntr` puts before a summary's name.
const STATISTICS: [&str; 9] = ["avg_", "min_", "max_", "cnt_", "sum_", "p50_", "p95_", "p99_", "p999_"];

static READS: LazyLock<Reads> = LazyLock::new(|| {
    toml::from_str(include_str!("../../testdata/monitoring/reads.toml")).expect("reads.toml is valid")
});

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reads {
    reader: Vec<Reader>,
    /// The metrics that Ringkeeper does not have, as groups of space-separated names.
    lacks: BTreeMap<String, String>,
}

/// One tool's request, and the fields that it reads from the response. Each list of names is one space-separated
/// string.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Reader {
    tool: String,
    source: String,
    /// The four-letter command, or the path on the admin port.
    asks: String,
    /// The fields that must be numbers.
    #[serde(default)]
    number: String,
    /// The fields that must be integers.
    #[serde(default)]
    whole: String,
    /// The fields that must not be empty.
    #[serde(default)]
    text: String,
    /// The integer fields that only a leader must have.
    #[serde(default)]
    leader: String,
    /// A pattern that each line must match.
    each_line: Option<String>,
    /// A pattern that the whole response must match.
    form: Option<String>,
    /// The tool reads only this many bytes.
    first_bytes: Option<usize>,
    /// Whether the tool takes any field whose name starts with the one that it looks for.
    #[serde(default)]
    by_prefix: bool,
}

/// Returns whether `names` contains this metric, or the summary that it belongs to in `mntr`.
fn is_among(name: &str, names: &str) -> bool {
    let summary = STATISTICS.iter().find_map(|statistic| name.strip_prefix(statistic));
    names
        .split_whitespace()
        .any(|other| other == name || Some(other) == summary)
}

/// Returns whether `reads.toml` lists this metric as one that Ringkeeper does not have.
fn is_lacking(name: &str) -> bool {
    READS.lacks.values().any(|names| is_among(name, names))
}

/// Returns whether any tool reads this `mntr` metric, unless it is listed as lacking.
pub(crate) fn is_read_by_a_tool(name: &str) -> bool {
    let reads = |reader: &Reader| {
        [&reader.number, &reader.whole, &reader.leader]
            .iter()
            .any(|names| is_among(name, names))
    };
    !is_lacking(name) && READS.reader.iter().any(reads)
}

/// A server's role and addresses.
struct MonitoredServer {
    role: &'static str,
    clients: SocketAddr,
    admin: SocketAddr,
}

impl MonitoredServer {
    fn query(&self, request: &str) -> String {
        if request.starts_with('/') {
            let (status, body) = support::http::get(self.admin, request);
            assert_eq!(status, 200, "{request}: {body}");
            return body;
        }
        ask(self.clients, request).unwrap_or_else(|error| panic!("{request} at a {}: {error}", self.role))
    }
}

/// The values in a response, by name.
type Fields = BTreeMap<String, String>;

/// Parses the response to `request`. Four-letter commands other than `mntr` have no fields.
fn parse_fields(request: &str, response: &str) -> Fields {
    let mut found = Fields::new();
    match request {
        "mntr" => {
            let metrics = response.lines().filter_map(|line| line.strip_prefix("zk_"));
            for (name, value) in metrics.filter_map(|metric| metric.split_once('\t')) {
                found.insert(name.to_owned(), value.to_owned());
            }
        }
        "/metrics" => collect_samples(response, &mut found),
        _ if request.starts_with('/') => {
            let json = serde_json::from_str(response).expect("it answers in JSON");
            collect_leaves("", &json, &mut found);
        }
        _ => {}
    }
    found
}

/// Collects the Prometheus samples. A summary counts as present only if its quantiles, sum and count all are.
fn collect_samples(response: &str, found: &mut Fields) {
    let sample_lines = response.lines().filter(|line| !line.starts_with('#'));
    for (sample, value) in sample_lines.filter_map(|line| line.rsplit_once(' ')) {
        let name = sample.split('{').next().unwrap_or(sample);
        found.insert(name.to_owned(), value.to_owned());
    }

    let declarations = response.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    for name in declarations.filter_map(|declaration| declaration.strip_suffix(" summary")) {
        let has_sum = found.contains_key(&format!("{name}_sum"));
        let has_count = found.contains_key(&format!("{name}_count"));
        if !has_sum || !has_count {
            found.remove(name);
        }
    }
}

/// Collects the JSON leaves under dotted names. Only the first element of a list is used.
fn collect_leaves(name: &str, value: &Value, found: &mut Fields) {
    match value {
        Value::Object(object) => {
            for (key, value) in object {
                let name = if name.is_empty() {
                    key.clone()
                } else {
                    format!("{name}.{key}")
                };
                collect_leaves(&name, value, found);
            }
        }
        Value::Array(list) => {
            if let Some(first) = list.first() {
                collect_leaves(name, first, found);
            }
        }
        Value::String(text) => {
            found.insert(name.to_owned(), text.clone());
        }
        value => {
            found.insert(name.to_owned(), value.to_string());
        }
    }
}

fn pattern(text: &str) -> Regex {
    Regex::new(text).unwrap_or_else(|error| panic!("reads.toml: {error}"))
}

impl Reader {
    /// Returns the problems that this tool would have with the server's response.
    fn problems(&self, server: &MonitoredServer) -> Vec<String> {
        let response = server.query(&self.asks);
        let mut problems = Vec::new();
        if let Some(form) = &self.form
            && !pattern(form).is_match(&response)
        {
            problems.push(format!("unexpected response format: {response}"));
        }
        if let Some(each_line) = self.each_line.as_deref().map(pattern) {
            let others = response.lines().filter(|line| !each_line.is_match(line));
            problems.extend(others.map(|line| format!("unexpected line format: {line}")));
        }

        let fields = parse_fields(&self.asks, self.part_read(&response));
        self.check_fields(&fields, server.role == "leader", &mut problems);

        let context = format!("{} ({}), {} at a {}", self.tool, self.source, self.asks, server.role);
        problems.iter().map(|problem| format!("{context}: {problem}")).collect()
    }

    /// Returns the part of `response` that the tool reads, without a last line that the tool's limit cuts off.
    fn part_read<'a>(&self, response: &'a str) -> &'a str {
        let Some(start) = self.first_bytes.and_then(|len| response.get(..len)) else {
            return response;
        };
        start.rsplit_once('\n').map_or(response, |(lines, _)| lines)
    }

    /// Adds to `problems` each field that is missing, has the wrong format, or could be mistaken for another.
    fn check_fields(&self, fields: &Fields, is_leader: bool, problems: &mut Vec<String>) {
        let mut check = |names: &str, is_valid: fn(&str) -> bool| {
            for name in names.split_whitespace() {
                match fields.get(name) {
                    Some(value) if !is_valid(value) => problems.push(format!("{name} is {value:?}")),
                    None if !is_lacking(name) => problems.push(format!("{name} is missing")),
                    _ => {}
                }
                let longer = fields.keys().find(|other| *other != name && other.starts_with(name));
                if self.by_prefix
                    && let Some(other) = longer
                {
                    problems.push(format!("{other} would be mistaken for {name}"));
                }
            }
        };
        check(&self.number, |value| value.parse::<f64>().is_ok());
        check(&self.whole, |value| value.parse::<i64>().is_ok());
        check(&self.text, |value| !value.is_empty());
        if is_leader {
            // Prometheus has no integer type.
            check(&self.leader, |value| {
                value.trim_end_matches(".0").parse::<i64>().is_ok()
            });
        }
    }
}

#[test]
fn monitoring_made_for_zookeeper_finds_what_it_reads() {
    let kind = under_test();
    let admin = free_address();
    let standalone = Server::start(&kind, server::Settings::new().admin_port(admin));
    let ensemble = Ensemble::start(
        &[kind.clone(), kind.clone(), kind],
        Settings::new().observers(1).admin_port(),
    );

    let mut servers = vec![MonitoredServer {
        role: "standalone",
        clients: standalone.address(),
        admin,
    }];
    for (mode, role) in [
        (Mode::Leader, "leader"),
        (Mode::Follower, "follower"),
        (Mode::Observer, "observer"),
    ] {
        let member = |ensemble: &Ensemble| (0..ensemble.size()).find(|index| ensemble.mode(*index) == Some(mode));
        let index = ensemble.wait_for(role, member);
        servers.push(MonitoredServer {
            role,
            clients: ensemble.address(index),
            admin: ensemble.admin_address(index),
        });
    }

    // Some tools read the servers' per-client statistics.
    let mut sessions: Vec<Session> = servers.iter().map(|server| Session::open(server.clients)).collect();
    // The metrics of a namespace exist only after a read or a write in it.
    for (index, session) in sessions.iter_mut().enumerate() {
        let path = session
            .create(&format!("/app{index}"), b"", PERSISTENT)
            .expect("it is new");
        session.exists(&path, false).expect("it was just created");
    }

    let mut problems = Vec::new();
    for server in &servers {
        for reader in &READS.reader {
            problems.extend(reader.problems(server));
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n"));

    let leader = &servers[1];
    let mut metrics = parse_fields("/metrics", &leader.query("/metrics"));
    metrics.retain(|name, _| is_lacking(name));
    assert!(
        metrics.is_empty(),
        "no longer lacking, so take them out of reads.toml: {metrics:?}"
    );
}
