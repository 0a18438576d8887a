//! The recent history of metrics, so that the web page's charts are not empty when it is opened.
//!
//! [`poll_server`] queries the server every [`IDLE_INTERVAL`], or every [`ACTIVE_INTERVAL`] while the page is open.
//! Each poll adds a row of [`COLUMNS`] and of each member's figures, up to [`ROWS_MAX`] rows. `/page/now` returns the
//! rows that the viewer has not seen yet. The other members are polled only if the page was open within
//! [`RETENTION_MS`], so a page that is not used causes no traffic.
//!
//! Invariant: all viewers share one status query. Rates and percentiles cover the interval between two polls, not the
//! time since startup.

use std::collections::VecDeque;
use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use client::connect_string::Address;
use config::Config;
use ids::Sid;
use metrics::interval::Interval;
use metrics::{Counter, Latency, Metrics, Summary};
use output::logging::recent;
use proto::VERSION_TEXT;
use runtime::clock::Now;
use serde_json::{Map, Value, json};
use status::command::FourLetterCommand;
use status::roles::{FrontendStatus, Mode, TermCause, TermStart};
use status::status_report::StatusReport;
use status::top::TopSamples;
use tokio::sync::Notify;
use tokio::time::timeout;

use super::members::{self, MemberRow, PolledMembers, Reading};
use super::top::TopWindow;
use super::usage::{self, UsageMeter};
use crate::{AdminState, peers, query_status};

/// Poll interval while the page is not open.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Poll interval while the page is open.
const ACTIVE_INTERVAL: Duration = Duration::from_secs(1);
/// The page counts as open if its last request is more recent than this.
const VIEWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The time span of the charts.
const RETENTION_MS: i64 = 15 * 60 * 1000;
/// Enough rows for that span if the page is open all the time.
const ROWS_MAX: usize = 900;

/// Two consecutive polls and the time between them.
struct PollInterval<'r> {
    report: &'r StatusReport,
    before: &'r Metrics,
    seconds: f64,
    /// Whether an earlier poll found the server serving.
    has_served: bool,
}

impl PollInterval<'_> {
    fn rate(&self, count: u64) -> Option<f64> {
        Some((count as f64 / self.seconds * 10.0).round() / 10.0)
    }

    fn counted(&self, counter: Counter) -> Option<f64> {
        self.rate(self.report.metrics.counted_since(self.before, counter))
    }

    fn timed(&self, latency: Latency, of: fn(Interval) -> u64) -> Option<f64> {
        self.report
            .metrics
            .timed_since(self.before, latency)
            .map(|interval| of(interval) as f64)
    }

    fn requests(&self, latency: Latency) -> Option<f64> {
        self.rate(
            self.report
                .metrics
                .timed_since(self.before, latency)
                .map_or(0, |interval| interval.count),
        )
    }

    fn sum(&self, of: impl Fn(&FrontendStatus) -> usize) -> Option<f64> {
        Some(self.report.frontends.iter().map(of).sum::<usize>() as f64)
    }
}

type Column = fn(&PollInterval<'_>) -> Option<f64>;

const P50: fn(Interval) -> u64 = |interval| interval.p50_us;
const P99: fn(Interval) -> u64 = |interval| interval.p99_us;

/// The columns of a row, after its number, time and duration in ms. Latencies are in us and rates are per second.
const COLUMNS: [(&str, Column); 35] = [
    ("leader", |look| {
        look.report
            .replica
            .ensemble
            .as_ref()?
            .leader
            .map(|leader| leader.to_u64() as f64)
    }),
    ("epoch", |look| {
        look.report
            .replica
            .ensemble
            .as_ref()
            .map(|ensemble| f64::from(ensemble.epoch))
    }),
    ("serves", |look| Some(f64::from(u8::from(serves(look.report))))),
    ("has_served", |look| Some(f64::from(u8::from(look.has_served)))),
    ("unserved_ms", |look| {
        Some(look.report.metrics.sum_since(look.before, Summary::Unavailable) as f64)
    }),
    ("reads", |look| look.requests(Latency::Read)),
    ("writes", |look| look.requests(Latency::Update)),
    ("commits", |look| look.requests(Latency::StageSync)),
    ("read_p50", |look| look.timed(Latency::Read, P50)),
    ("read_p99", |look| look.timed(Latency::Read, P99)),
    ("write_p50", |look| look.timed(Latency::Update, P50)),
    ("write_p99", |look| look.timed(Latency::Update, P99)),
    ("decode_p50", |look| look.timed(Latency::StageDecode, P50)),
    ("decode_p99", |look| look.timed(Latency::StageDecode, P99)),
    ("prepare_p50", |look| look.timed(Latency::StagePrepare, P50)),
    ("prepare_p99", |look| look.timed(Latency::StagePrepare, P99)),
    ("sync_p50", |look| look.timed(Latency::StageSync, P50)),
    ("sync_p99", |look| look.timed(Latency::StageSync, P99)),
    ("quorum_p50", |look| look.timed(Latency::StageQuorum, P50)),
    ("quorum_p99", |look| look.timed(Latency::StageQuorum, P99)),
    ("apply_p50", |look| look.timed(Latency::StageApply, P50)),
    ("apply_p99", |look| look.timed(Latency::StageApply, P99)),
    ("flush_p50", |look| look.timed(Latency::StageFlush, P50)),
    ("flush_p99", |look| look.timed(Latency::StageFlush, P99)),
    ("received_bytes", |look| look.counted(Counter::BytesReceived)),
    ("sent_bytes", |look| look.counted(Counter::ResponseBytes)),
    ("connections", |look| look.sum(|frontend| frontend.connections)),
    ("sessions", |look| {
        Some((look.report.sessions + look.report.replica.local_sessions) as f64)
    }),
    ("outstanding", |look| look.sum(|frontend| frontend.in_process)),
    ("watches", |look| look.sum(|frontend| frontend.watch_count)),
    ("not_read", |look| look.sum(|frontend| frontend.not_read)),
    ("nodes", |look| Some(look.report.summary.node_count as f64)),
    ("data_bytes", |look| Some(look.report.data_bytes as f64)),
    ("lag_ms", |look| {
        let ensemble = look
            .report
            .replica
            .ensemble
            .as_ref()
            .filter(|_| look.report.mode == Mode::Leader)?;
        ensemble
            .members
            .iter()
            .map(|member| member.lag_ms as f64)
            .reduce(f64::max)
    }),
    ("role_ms", |look| Some(look.report.uptime_ms as f64)),
];

/// The history kept for the web page. Any task on the admin thread may read and write it.
#[derive(Default)]
pub struct PageHistory {
    state: Mutex<State>,
    /// Notified when the page is opened.
    opened: Notify,
    /// Notified after each poll.
    polled: Notify,
    usage: UsageMeter,
}

#[derive(Default)]
struct State {
    rows: VecDeque<Row>,
    last: u64,
    report: Option<StatusReport>,
    /// Time since the server started, as of `report`. Unlike the uptime in `mntr`, it does not restart with each role.
    uptime: Duration,
    /// When the server stopped responding to polls (wall clock, ms).
    silent_since_ms: Option<i64>,
    /// Whether any poll has found the server serving.
    has_served: bool,
    last_request: Option<Instant>,
    members: PolledMembers,
    top: TopWindow,
    /// When `report` arrived (wall clock, ms).
    report_at_ms: i64,
    /// The scrubber's state, as of `report`.
    scrubber: &'static str,
}

struct Row {
    number: u64,
    at_ms: i64,
    took_ms: i64,
    values: Vec<Option<f64>>,
    members: Vec<MemberRow>,
}

impl PageHistory {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_open(&self) -> bool {
        self.state()
            .last_request
            .is_some_and(|requested_at| requested_at.elapsed() < VIEWER_TIMEOUT)
    }

    /// Returns the other members that the next poll reads.
    fn members_to_poll(&self, config: &Config) -> Vec<(Sid, Address)> {
        let state = self.state();
        let was_open = state
            .last_request
            .is_some_and(|requested_at| requested_at.elapsed().as_millis() < RETENTION_MS as u128);
        state
            .report
            .as_ref()
            .filter(|_| was_open)
            .map(|report| peers::addresses(config, report))
            .unwrap_or_default()
    }

    /// Waits until the next poll is due or the page is opened.
    async fn pause(&self, began: Instant) {
        let pause = if self.is_open() { ACTIVE_INTERVAL } else { IDLE_INTERVAL };
        // Continue on either the notification or the timeout.
        let _ = timeout(pause.saturating_sub(began.elapsed()), self.opened.notified()).await;
    }

    /// Returns the server's status and the rows after number `last`. If the page was just opened, waits for the next
    /// poll first.
    pub async fn since(&self, config: &Config, last: u64) -> Value {
        let was_open = self.is_open();
        self.state().last_request = Some(Instant::now());
        if !was_open {
            let looked = self.polled.notified();
            self.opened.notify_waiters();
            // On timeout, return the older data.
            let _ = timeout(ACTIVE_INTERVAL, looked).await;
        }
        let state = self.state();
        // A row number that is too high comes from a previous server process.
        let last = if last > state.last { 0 } else { last };
        let unseen = state.rows.iter().filter(|row| row.number > last);
        let rows = unseen.clone().map(|row| {
            let head = [json!(row.number), json!(row.at_ms), json!(row.took_ms)];
            head.into_iter()
                .chain(row.values.iter().map(|figure| json!(figure)))
                .collect::<Value>()
        });
        let member_rows = unseen.map(|row| {
            row.members
                .iter()
                .map(|(sid, values)| (sid.to_u64().to_string(), json!(values)))
                .collect::<Map<_, _>>()
        });
        let names = ["number", "at_ms", "took_ms"]
            .into_iter()
            .chain(COLUMNS.iter().map(|(name, _)| *name));
        json!({
            "is_writable": config.local.operators.is_page_writable,
            "clock_ms": Now::read().wall.to_i64(),
            "kept_ms": RETENTION_MS,
            "silent_since_ms": state.silent_since_ms,
            "warnings": recent::warnings_count(),
            "server": state.report.as_ref().map(|report| server(config, report, &state)),
            "usage": self.usage.latest(),
            "members": state.report.as_ref().map(|report| members::all(config, report, &state.members)),
            "is_at_the_edge": state.report.as_ref().is_some_and(|report| members::is_quorum_at_risk(config, report, &state.members)),
            "names": names.collect::<Vec<_>>(),
            "rows": rows.collect::<Vec<_>>(),
            "member_names": members::row_names().collect::<Vec<_>>(),
            "member_rows": member_rows.collect::<Vec<_>>(),
        })
    }

    /// Returns the busiest clients and paths.
    pub fn heaviest(&self) -> Value {
        self.state().top.lists()
    }
}

fn serves(report: &StatusReport) -> bool {
    !matches!(report.mode, Mode::Idle | Mode::ReadOnly)
}

fn terms(report: &StatusReport) -> &[TermStart] {
    report.replica.ensemble.as_ref().map_or(&[], |ensemble| &ensemble.terms)
}

fn term(
    TermStart {
        at,
        leader,
        waited_ms,
        cause,
    }: &TermStart,
) -> Value {
    let cause = match cause {
        TermCause::Start => "start",
        TermCause::Handover => "handover",
        TermCause::Election => "election",
        TermCause::Rejoin => "rejoin",
    };
    json!({ "at_ms": at.to_i64(), "leader": leader.map(Sid::to_u64), "waited_ms": waited_ms, "cause": cause })
}

fn server(config: &Config, report: &StatusReport, state: &State) -> Value {
    let ensemble = report.replica.ensemble.as_ref();
    json!({
        "mode": report.mode.name(),
        "version": VERSION_TEXT.split(',').next(),
        "uptime_ms": state.uptime.as_millis() as u64,
        "zxid": report.summary.zxid.to_string(),
        "has_room": report.replica.has_room,
        "quorum_size": ensemble.map(|ensemble| ensemble.quorum_size),
        "leader": ensemble.and_then(|ensemble| ensemble.leader).map(|leader| leader.to_u64()),
        "epoch": ensemble.map(|ensemble| ensemble.epoch),
        "leaderless_since_ms": ensemble.and_then(|ensemble| ensemble.leaderless_for_ms).map(|ms| state.report_at_ms - ms),
        "leader_serves": config.membership.as_ref().is_none_or(|membership| membership.leader_serves),
        "terms": terms(report).iter().map(term).collect::<Value>(),
        "scrubber": state.scrubber,
    })
}

/// Polls the server and the other members until the process exits.
pub async fn poll_server(admin: Arc<AdminState>) {
    let record = &admin.record;
    let started = Instant::now();
    let mut before: Option<(Instant, Metrics)> = None;
    loop {
        let began = Instant::now();
        if record.is_open() {
            record.usage.refresh(&admin.config);
        }
        // All members are read at the same time, so that their figures and zxids can be compared.
        let others = tokio::spawn(members::poll(record.members_to_poll(&admin.config)));
        // A missing part has default values, which would read as a full disk and no leader.
        let report = query_status(&admin, FourLetterCommand::Page)
            .await
            .filter(|report| report.is_complete);
        let now = Now::read();
        let mut readings = others.await.unwrap_or_default();
        {
            let state = &mut *record.state();
            match report {
                Some(mut report) => {
                    let mut seen = TopSamples::default();
                    for frontend in report.frontends.iter_mut() {
                        seen.merge(mem::take(&mut frontend.seen));
                    }
                    state.top.add(seen, now.instant);
                    readings.push(Reading::own(&admin.config, &report, now));
                    let was_handed_over = terms(&report)
                        .last()
                        .is_some_and(|term| term.cause == TermCause::Handover);
                    let members = state.members.record_round(readings, was_handed_over);
                    if let Some((then, metrics)) = &before {
                        state.add(&report, metrics, members, now.instant - *then, now.wall.to_i64());
                    }
                    before = Some((now.instant, report.metrics.clone()));
                    state.has_served |= serves(&report);
                    state.uptime = now.instant - started;
                    state.silent_since_ms = None;
                    state.report_at_ms = now.wall.to_i64();
                    state.scrubber = usage::scrubber(&admin);
                    state.report = Some(report);
                }
                None => drop(state.silent_since_ms.get_or_insert(now.wall.to_i64())),
            }
        }
        record.polled.notify_waiters();
        record.pause(began).await;
    }
}

impl State {
    fn add(&mut self, report: &StatusReport, before: &Metrics, members: Vec<MemberRow>, took: Duration, at_ms: i64) {
        let look = PollInterval {
            report,
            before,
            seconds: took.as_secs_f64(),
            has_served: self.has_served,
        };
        let values = COLUMNS.iter().map(|(_, figure)| figure(&look)).collect();
        self.last += 1;
        self.rows.push_back(Row {
            number: self.last,
            at_ms,
            took_ms: took.as_millis() as i64,
            values,
            members,
        });
        // The row limit also holds if the clock is set back.
        while self.rows.len() > ROWS_MAX || self.rows.front().is_some_and(|row| row.at_ms < at_ms - RETENTION_MS) {
            self.rows.pop_front();
        }
    }
}
