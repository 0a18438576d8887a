//! Evaluates the alert rules on scrapes of real servers, without waiting for the rules' durations.
//!
//! A test records one scrape of all servers for each phase, such as before and after a fault. promtool gets each phase
//! as twenty minutes in which nothing changes, and checks which alerts fire at their end.
//!
//! Invariant: a phase is recorded only at rest. A write in flight would look like one that hangs for twenty minutes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::SocketAddr;

use serde_json::{Value, json};
use support::ensemble::Ensemble;
use support::{http, wait};

use super::{RULES, in_checkout, promtool, regex, used_metric_patterns};

/// The label `job` of all servers.
pub(crate) const JOB: &str = "ringkeeper";
/// The length of a phase, with one sample per minute. It exceeds the `for` of every alert that a fault causes at once.
const PHASE_MINUTES: usize = 20;

/// An alert that must fire.
#[derive(Clone, Copy)]
pub(crate) enum Alert {
    /// An alert for the whole ensemble.
    OfJob(&'static str),
    /// An alert for the server with this index.
    OfServer(&'static str, usize),
}

impl Alert {
    /// Returns the sample that promtool must find for this alert.
    fn sample(self) -> Value {
        let labels = match self {
            Alert::OfJob(name) => format!(r#"{{alertname="{name}"}}"#),
            Alert::OfServer(name, index) => format!(r#"{{alertname="{name}",instance="{index}"}}"#),
        };
        json!({ "labels": labels, "value": 1 })
    }
}

/// The values in one response of `/metrics`, by name and labels. Like Prometheus, it adds `up`.
pub(crate) struct Scrape(BTreeMap<String, f64>);

impl Scrape {
    /// Returns the value of a metric without labels, if the server has reported it.
    pub(crate) fn get(&self, name: &str) -> Option<i64> {
        self.0.get(name).map(|value| *value as i64)
    }

    fn take(address: SocketAddr) -> Scrape {
        let response = http::try_exchange(address, b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n");
        let Ok((200, text)) = response.map(http::as_text) else {
            return Scrape(BTreeMap::from([("up".to_owned(), 0.0)]));
        };

        let mut values = BTreeMap::from([("up".to_owned(), 1.0)]);
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (series, value) = line.rsplit_once(' ').expect("a line ends with its value");
            values.insert(series.to_owned(), value.parse().expect("the value is a number"));
        }
        Scrape(values)
    }

    /// Returns whether no write and no check of a member's port is in progress. A leaderless member keeps its writes.
    fn is_at_rest(&self) -> bool {
        let has_write = self.get("outstanding_txns") > Some(0) && self.get("leader_id") != Some(-1);
        let is_member_unsettled = self.0.iter().any(|(name, &value)| {
            (name.ends_with("_lag_ms") && value > 0.0) || (name.ends_with("_reachable") && value < 1.0)
        });
        !has_write && !is_member_unsettled
    }
}

/// Returns whether exactly `count` members have a leader, and that leader reports the others as in sync.
pub(crate) fn is_serving(scrapes: &[Scrape], count: i64) -> bool {
    let with_leader = scrapes.iter().filter(|scrape| scrape.get("leader_id") > Some(0));
    let synced = |scrape: &Scrape| Some(scrape.get("synced_followers")? + scrape.get("synced_observers")?);
    let synced_by_leader: Vec<i64> = scrapes.iter().filter_map(synced).collect();
    with_leader.count() as i64 == count && synced_by_leader == [count - 1]
}

/// The recorded phases, and what promtool must find in them.
pub(crate) struct Timeline {
    /// The admin address of each server. Its index is its label `instance`.
    targets: Vec<SocketAddr>,
    /// For each phase, one scrape of each server.
    phases: Vec<Vec<Scrape>>,
    /// The entries of promtool's `promql_expr_test`.
    expectations: Vec<Value>,
}

impl Timeline {
    /// Creates an empty timeline of the servers with these admin addresses.
    pub(crate) fn new(targets: Vec<SocketAddr>) -> Timeline {
        Timeline {
            targets,
            phases: Vec::new(),
            expectations: Vec::new(),
        }
    }

    /// Creates an empty timeline of all members.
    pub(crate) fn of_ensemble(ensemble: &Ensemble) -> Timeline {
        let targets = (0..ensemble.size()).map(|index| ensemble.admin_address(index));
        Timeline::new(targets.collect())
    }

    /// Scrapes the servers until `has_begun` accepts the result, and adds that as a phase. At its end, `alerts` must
    /// fire, and no others. Returns the scrapes.
    #[track_caller]
    pub(crate) fn record(&mut self, mut has_begun: impl FnMut(&[Scrape]) -> bool, alerts: &[Alert]) -> &[Scrape] {
        let scrapes = wait::value("the servers reach the next phase", || {
            let scrapes: Vec<Scrape> = self.targets.iter().copied().map(Scrape::take).collect();
            (has_begun(&scrapes) && scrapes.iter().all(Scrape::is_at_rest)).then_some(scrapes)
        });
        self.phases.push(scrapes);

        let firing = r#"count by (alertname, instance) (ALERTS{alertstate="firing"})"#;
        let samples: Vec<Value> = alerts.iter().copied().map(Alert::sample).collect();
        self.expect(firing, &samples);
        self.phases.last().expect("a phase was added")
    }

    /// Expects that `query` returns at least one series at the end of the latest phase.
    pub(crate) fn expect_result(&mut self, query: &str) {
        self.expect(&format!("group({query})"), &[json!({ "labels": "{}", "value": 1 })]);
    }

    /// Returns the names of all recorded metrics.
    pub(crate) fn metric_names(&self) -> BTreeSet<&str> {
        let all_series = self.phases.iter().flatten().flat_map(|scrape| scrape.0.keys());
        all_series.map(|series| split_series(series).0).collect()
    }

    /// Runs promtool, and fails unless all expectations hold.
    pub(crate) fn check(self) {
        let test = json!({
            "interval": "1m",
            "input_series": self.input_series(),
            "promql_expr_test": self.expectations,
        });
        // JSON is a subset of YAML.
        let text = json!({ "rule_files": [in_checkout(RULES)], "tests": [test] }).to_string();
        let file = tempfile::NamedTempFile::new().expect("a temporary file can be made");
        fs::write(&file, text).expect("the test owns the file");
        promtool(&["test", "rules"], file.path());
    }

    fn expect(&mut self, query: &str, samples: &[Value]) {
        let last_minute = self.phases.len() * PHASE_MINUTES - 1;
        let expectation = json!({ "expr": query, "eval_time": format!("{last_minute}m"), "exp_samples": samples });
        self.expectations.push(expectation);
    }

    /// Returns the series that the rules or the dashboard use, in promtool's format. Others would only slow it down.
    fn input_series(&self) -> Vec<Value> {
        let is_used = regex(&format!("^({})$", used_metric_patterns().join("|")));
        let mut input = Vec::new();
        for index in 0..self.targets.len() {
            let scrapes: Vec<&Scrape> = self.phases.iter().map(|phase| &phase[index]).collect();
            let all_series: BTreeSet<&String> = scrapes.iter().flat_map(|scrape| scrape.0.keys()).collect();
            for series in all_series {
                let (name, labels) = split_series(series);
                if !is_used.is_match(name) {
                    continue;
                }
                let labelled = format!(r#"{name}{{{labels}job="{JOB}",instance="{index}"}}"#);
                let values: Vec<String> = scrapes.iter().map(|scrape| phase_values(scrape, series)).collect();
                input.push(json!({ "series": labelled, "values": values.join(" ") }));
            }
        }
        input
    }
}

/// Splits a series into its name and its labels, each of which ends with a comma.
fn split_series(series: &str) -> (&str, &str) {
    let unclosed = series.trim_end_matches('}');
    unclosed.split_once('{').unwrap_or((series, ""))
}

/// Returns the samples of one series during a phase. Prometheus marks a series that a scrape lacks as stale.
fn phase_values(scrape: &Scrape, series: &str) -> String {
    let sample = scrape.0.get(series).map_or_else(|| "stale".to_owned(), f64::to_string);
    vec![sample; PHASE_MINUTES].join(" ")
}
