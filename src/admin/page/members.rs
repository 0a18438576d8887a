//! The web page's member list. It combines the readings of all members, this server included, with the leader's view of
//! them.
//!
//! [`poll`] queries the other members, [`PolledMembers`] stores each round of readings, and [`all`] formats the latest.
//!
//! Invariant: the time at which a member took its role is either reported by the member, or seen between two rounds.
//! Otherwise it is unknown.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use client::connect_string::Address;
use client::members::client_address;
use client::survey::ServerStats;
use config::Config;
use ids::Sid;
use runtime::clock::Now;
use serde_json::{Value, json};
use status::roles::{LearnerStatus, Mode};
use status::status_report::StatusReport;

use super::figures::{self, FIGURES, Readings, metric, zxid};
use crate::own_address;
use crate::peers::{self, addresses, ensemble, members};

/// A reading of another member sends `srvr` and `mntr`.
const REQUESTS_PER_READING: u64 = 2;
/// A reported start time varies with the delay of the response. A change below this many ms is ignored.
const SINCE_JITTER_MS: u64 = 1000;

/// The values of `mntr` that the page displays as they are.
const DISPLAYED_METRICS: [&str; 9] = [
    "data_memory_bytes",
    "data_memory_limit_bytes",
    "connection_memory_bytes",
    "connection_memory_limit_bytes",
    "log_has_room",
    "self_heal_waiting",
    "self_heal_count",
    "scrub_last_pass_time_seconds",
    "scrub_damaged_files_count",
];

/// One attempt to read a member.
pub struct Reading {
    sid: Sid,
    /// The member's status, or an error message.
    answer: Result<ServerStats, String>,
    at: Now,
    is_here: bool,
    /// Whether the member's whitelist lacks `mntr`.
    is_mntr_denied: bool,
}

impl Reading {
    /// Returns the reading of this server. A standalone server has the id 0.
    pub fn own(config: &Config, report: &StatusReport, at: Now) -> Reading {
        let sid = config
            .membership
            .as_ref()
            .map_or(Sid::new(0), |membership| membership.my_id);
        Reading {
            sid,
            answer: Ok(figures::own_reading(report)),
            at,
            is_here: true,
            is_mntr_denied: false,
        }
    }

    /// Returns the member's mode, or `None` if it did not respond.
    fn mode(&self) -> Option<&str> {
        self.answer.as_ref().ok().map(|stats| &*stats.mode)
    }

    /// Returns the member's status if it is serving.
    fn serving(&self) -> Option<&ServerStats> {
        self.answer.as_ref().ok().filter(|stats| !stats.mode.is_empty())
    }

    fn after<'r>(&'r self, before: &'r Reading) -> Option<Readings<'r>> {
        // Without a leader, `srvr` has no figures. This server's own reading always has them.
        let stats = |reading: &'r Reading| {
            if reading.is_here {
                reading.answer.as_ref().ok()
            } else {
                reading.serving()
            }
        };
        Some(Readings {
            before: stats(before)?,
            now: stats(self)?,
            seconds: (self.at.instant - before.at.instant).as_secs_f64(),
            own_requests: if self.is_here { 0 } else { REQUESTS_PER_READING },
        })
    }

    /// Returns the member's lag in transactions: as the leader measures it, or else the difference of their zxids.
    fn lag(&self, leader: &Reading) -> Option<u64> {
        let own = self.serving().filter(|stats| stats.mode != "leader")?;
        let leaders = leader.serving()?;
        let name = |what| format!("member_{}_{what}", self.sid.to_u64());
        if metric::<String>(leaders, &name("state")).is_some_and(|state| state != "down") {
            return metric(leaders, &name("lag_zxids"));
        }
        (zxid(own).epoch() == zxid(leaders).epoch()).then(|| leaders.zxid.saturating_sub(own.zxid))
    }
}

/// The latest reading of each member.
#[derive(Default)]
pub struct PolledMembers {
    last: BTreeMap<Sid, LastPoll>,
    /// The last member that was seen leading.
    leader: Option<Sid>,
}

struct LastPoll {
    reading: Reading,
    /// When the member took its role, or stopped responding (wall clock, ms).
    since_ms: Option<i64>,
    /// Requests per second between the last two readings.
    rate: Option<f64>,
    lag: Option<u64>,
}

/// A member's id, and its figures in the order of [`row_names`].
pub type MemberRow = (Sid, Vec<Option<f64>>);

/// Returns the names of the figures in a [`MemberRow`].
pub fn row_names() -> impl Iterator<Item = &'static str> {
    FIGURES.iter().map(|(name, _)| *name).chain(["lag"])
}

impl PolledMembers {
    /// Records a round of readings, and returns the figures of the members that reported any. Members without a
    /// reading are forgotten. `was_handed_over` is whether the latest change of the leader was a handover, through which
    /// the other members keep their roles.
    pub fn record_round(&mut self, readings: Vec<Reading>, was_handed_over: bool) -> Vec<MemberRow> {
        // A deposed leader may not know that it was replaced.
        let leaders = readings.iter().filter(|reading| reading.mode() == Some("leader"));
        let leader = leaders.max_by_key(|reading| reading.serving().map(|stats| stats.zxid));
        let lags: Vec<Option<u64>> = readings.iter().map(|reading| reading.lag(leader?)).collect();
        let has_new_leader = leader.is_some_and(|new| self.leader.replace(new.sid).is_some_and(|old| old != new.sid));
        let before = std::mem::take(&mut self.last);
        let mut rows = Vec::new();
        for (reading, lag) in readings.into_iter().zip(lags) {
            let last = before.get(&reading.sid);
            let two = last.and_then(|last| reading.after(&last.reading));
            if let Some(two) = &two {
                let values = FIGURES
                    .iter()
                    .map(|(_, figure)| figure(two))
                    .chain([lag.map(|lag| lag as f64)]);
                rows.push((
                    reading.sid,
                    values.map(|value| Some((value? * 10.0).round() / 10.0)).collect(),
                ));
            }
            let rate = two.and_then(|two| two.requests()).map(f64::round);
            let since_ms = since_ms(&reading, last, has_new_leader && !was_handed_over);
            self.last.insert(
                reading.sid,
                LastPoll {
                    reading,
                    since_ms,
                    rate,
                    lag,
                },
            );
        }
        rows
    }
}

fn since_ms(reading: &Reading, last: Option<&LastPoll>, had_election: bool) -> Option<i64> {
    let now_ms = reading.at.wall.to_i64();
    // In `mntr`, the uptime is the time in the current role.
    if let Some(uptime_ms) = reading
        .answer
        .as_ref()
        .ok()
        .and_then(|stats| metric::<i64>(stats, "uptime"))
    {
        let reported = now_ms.saturating_sub(uptime_ms).clamp(0, now_ms.max(0));
        let known = last
            .and_then(|last| last.since_ms)
            .filter(|known| known.abs_diff(reported) < SINCE_JITTER_MS);
        return known.or(Some(reported));
    }
    let last = last?;
    let has_changed = last.reading.mode() != reading.mode() || had_election && reading.serving().is_some();
    if has_changed { Some(now_ms) } else { last.since_ms }
}

/// Returns whether the serving members form a quorum that the loss of one member could break.
pub fn is_quorum_at_risk(config: &Config, report: &StatusReport, heard: &PolledMembers) -> bool {
    let Some(ensemble) = ensemble(config, report) else {
        return false;
    };
    let is_up = |sid: Sid| {
        heard
            .last
            .get(&sid)
            .is_some_and(|last| matches!(last.reading.mode(), Some("leader" | "follower")))
    };
    let verifier = ensemble.verifier();
    let would_end = |lost: &Sid| is_up(*lost) && !verifier.is_quorum(|sid| sid != *lost && is_up(sid));
    verifier.is_quorum(is_up) && verifier.voters().iter().any(would_end)
}

/// Reads the other members concurrently.
pub async fn poll(members: Vec<(Sid, Address)>) -> Vec<Reading> {
    let tasks: Vec<_> = members
        .into_iter()
        .map(|(sid, address)| tokio::spawn(read(sid, address)))
        .collect();
    let mut readings = Vec::new();
    for task in tasks {
        readings.extend(task.await.ok());
    }
    readings
}

async fn read(sid: Sid, address: Address) -> Reading {
    let summary = peers::srvr(&address).await;
    let at = Now::read();
    // If only `mntr` fails, the figures of `srvr` are still valid.
    let metrics = if summary.is_ok() {
        peers::mntr(&address).await.unwrap_or_default()
    } else {
        String::new()
    };
    let answer = summary.map_err(|error| error_text(&error)).map(|mut stats| {
        // Do not count our own connection.
        stats.connections = stats.connections.saturating_sub(1);
        stats.monitored.extend(ServerStats::read("", &metrics, "").monitored);
        stats
    });
    Reading {
        sid,
        answer,
        at,
        is_here: false,
        is_mntr_denied: metrics.starts_with("mntr is not executed"),
    }
}

/// Formats an error without its OS error number.
fn error_text(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or_default().to_lowercase()
}

/// Returns all members, ordered by id. A standalone server is the only entry.
pub fn all(config: &Config, report: &StatusReport, heard: &PolledMembers) -> Value {
    if config.membership.is_none() {
        return heard.last.values().map(polled).collect();
    }
    let known = Address {
        host: "".into(),
        port: own_address(&config.local).port,
    };
    let learners = report.replica.ensemble.iter().flat_map(|ensemble| &ensemble.members);
    let learners: BTreeMap<Sid, &LearnerStatus> = learners.map(|status| (status.sid, status)).collect();
    let reachable: BTreeSet<Sid> = addresses(config, report).into_iter().map(|(sid, _)| sid).collect();
    let members = members(config, report).into_iter().map(|(sid, spec)| {
        let unknown = || json!({ "cannot_be_asked": !reachable.contains(&sid) });
        let mut member = heard.last.get(&sid).map_or_else(unknown, polled);
        member["id"] = json!(sid.to_u64());
        member["address"] = json!(client_address(&spec, &known).to_string());
        member["is_observer"] = json!(spec.is_observer);
        if let Some(status) = learners.get(&sid).filter(|_| report.mode == Mode::Leader) {
            member["state"] = json!(status.state.name());
            member["lag_ms"] = json!(status.lag_ms);
            member["lag_zxids"] = json!(status.lag_zxids);
            if member.get("is_draining").is_none() {
                member["is_draining"] = json!(status.priority.is_some_and(|priority| priority < 0));
            }
        }
        member
    });
    members.collect()
}

fn polled(
    LastPoll {
        reading,
        since_ms,
        rate,
        lag,
    }: &LastPoll,
) -> Value {
    match &reading.answer {
        Err(problem) => json!({ "problem": problem, "since_ms": since_ms }),
        Ok(stats) => json!({
            "is_here": reading.is_here,
            "mode": stats.mode,
            "since_ms": since_ms,
            "zxid": [zxid(stats).epoch().to_u32(), zxid(stats).counter()],
            "lag": lag,
            "connections": stats.connections,
            "outstanding": stats.outstanding,
            "requests": rate,
            "version": stats.version,
            "is_draining": stats.is_draining(),
            "write_refusal": stats.write_refusal(),
            "metrics": Value::from_iter(DISPLAYED_METRICS.map(|name| (name, metric::<f64>(stats, name)))),
            "is_mntr_denied": reading.is_mntr_denied,
            "lacks_stages": stats.monitored.contains_key("version") && !stats.monitored.contains_key("cnt_stage_sync_us"),
        }),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// Records a round `ms` after `start`, from each member's output of `srvr` and `mntr`. Ids start at 1.
    fn round(heard: &mut PolledMembers, start: Now, ms: u64, outputs: &[&str]) -> Vec<Value> {
        let at = Now {
            wall: start.wall.plus(ms as i64),
            instant: start.instant + Duration::from_millis(ms),
            ..start
        };
        let readings = (1..).zip(outputs).map(|(id, text)| Reading {
            sid: Sid::new(id),
            answer: Ok(ServerStats::read(text, text, "")),
            at,
            is_here: false,
            is_mntr_denied: false,
        });
        heard.record_round(readings.collect(), false);
        heard.last.values().map(polled).collect()
    }

    /// Regression: `since_ms` was the time of the first poll.
    #[test]
    fn since_ms_is_reported_by_the_member_or_seen_between_two_rounds() {
        let mut heard = PolledMembers::default();
        let start = Now::read();
        let ms = start.wall.to_i64();
        let first = round(
            &mut heard,
            start,
            0,
            &["Mode: leader\nzk_uptime\t5000", "Mode: follower\nReceived: 10"],
        );
        assert_eq!(
            (&first[0]["since_ms"], &first[1]["since_ms"]),
            (&json!(ms - 5000), &Value::Null)
        );
        let next = round(
            &mut heard,
            start,
            2000,
            &["Mode: leader\nzk_uptime\t6990", "Mode: follower\nReceived: 42"],
        );
        assert_eq!(
            (&next[0]["since_ms"], &next[1]["requests"]),
            (&json!(ms - 5000), &json!(15.0))
        );
        let elected = round(
            &mut heard,
            start,
            3000,
            &["Mode: follower", "Mode: follower", "Mode: leader"],
        );
        assert_eq!(elected[1]["since_ms"], ms + 3000);
        assert_eq!(round(&mut heard, start, 4000, &["Mode: follower"]).len(), 1);
    }

    /// Regression: the leader was behind a follower that had been read a moment later.
    #[test]
    fn lag_is_measured_from_the_leader() {
        let outputs = [
            "Mode: leader\nZxid: 0x100000050\nzk_member_4_state\tup\nzk_member_4_lag_zxids\t3",
            "Mode: follower\nZxid: 0x100000090",
            "Mode: follower\nZxid: 0x100000040",
            "Mode: follower\nZxid: 0x100000040",
        ];
        let members = round(&mut PolledMembers::default(), Now::read(), 0, &outputs);
        assert_eq!(
            members.iter().map(|member| member["lag"].clone()).collect::<Value>(),
            json!([null, 0, 16, 3])
        );
    }
}
