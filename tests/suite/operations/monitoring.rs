//! The `srvr`, `stat` and `mntr` output of a leader, a follower, an observer and an isolated member, compared with that
//! of a real ZooKeeper 3.9.5. Also compares dates under several values of `TZ`.
//!
//! Two ensembles get the same history. The same command goes to the same role in both, until the outputs agree. Values
//! that always differ (times, versions, ids) are masked. Names, value types and counts are compared.

use std::fs::{self, File};
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use support::ensemble::{Ensemble, LIMIT, Mode, Settings};
use support::four_letter::{ask, ask_bytes};
use support::peers::WITH_LOG;
use support::server::{Kind, free_address};
use support::wait::until;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use tempfile::TempDir;

use crate::operations::four_letter::{masked, masked_unless};
use crate::operations::monitoring_agents;
use crate::under_test;

/// The interval between two checks of a condition. No result depends on it.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The timeout of one readiness probe.
const PROBE_LIMIT: Duration = Duration::from_millis(500);

/// The metrics whose values follow from the history.
const EXACT_METRICS: [&str; 15] = [
    "approximate_data_size",
    "ephemerals_count",
    "global_sessions",
    "last_proposal_size",
    "learner_commit_received_count",
    "learner_proposal_received_count",
    "learners",
    "max_proposal_size",
    "min_proposal_size",
    "proposal_count",
    "quorum_size",
    "synced_followers",
    "synced_non_voting_followers",
    "synced_observers",
    "znode_count",
];

/// The metrics that are zero or non-zero depending on the member's role. Their exact values depend on the start order.
const ROLE_DEPENDENT_METRICS: [&str; 6] = [
    "cnt_election_time",
    "cnt_follower_sync_time",
    "cnt_leader_unavailable_time",
    "cnt_observer_sync_time",
    "cnt_unavailable_time",
    "looking_count",
];

/// The suffixes of Ringkeeper's metrics that have text values.
const TEXT_SUFFIXES: [&str; 5] = ["version", "server_state", "peer_state", "_state", "_last_zxid"];

/// Two ensembles with the same history.
struct EnsemblePair {
    zookeeper: Ensemble,
    ours: Ensemble,
}

/// Starts two voters and an observer, and writes through each of them.
fn start_with_history(kind: Kind) -> Ensemble {
    // The hash of a secret password would show in the size of the smallest proposal.
    let settings = Settings::new()
        .observers(1)
        .property("readonlymode.enabled", true)
        .property("ringkeeper.sessionPasswords", "computed");
    let ensemble = Ensemble::start(&[kind.clone(), kind.clone(), kind], settings);
    for mode in [Mode::Leader, Mode::Follower, Mode::Observer] {
        let mut session = ensemble.session(wait_for_member(&ensemble, mode));
        let path = format!("/{mode:?}");
        session.create(&path, b"value", PERSISTENT).expect("a fresh ensemble");
        session
            .create(&format!("{path}/ephemeral"), b"", EPHEMERAL)
            .expect("a fresh ensemble");
        session.set(&path, &[0; 100], 0).expect("it is there");
        session.close();
    }
    ensemble
}

fn wait_for_member(ensemble: &Ensemble, mode: Mode) -> usize {
    ensemble.wait_for("member", |ensemble| {
        (0..ensemble.size()).find(|index| ensemble.mode(*index) == Some(mode))
    })
}

fn command_output(ensemble: &Ensemble, index: usize, command: &str) -> String {
    ask(ensemble.address(index), command).unwrap_or_else(|error| panic!("{command}: {error}\n{}", ensemble.logs()))
}

/// Calls `probe` on both ensembles until the results agree. Members notice events at different times.
fn wait_until_equal(pair: &EnsemblePair, what: &str, probe: impl Fn(&Ensemble) -> Vec<String>) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let zookeeper = probe(&pair.zookeeper);
        let ours = probe(&pair.ours);
        if zookeeper == ours {
            return;
        }
        if Instant::now() > deadline {
            assert_eq!(
                ours,
                zookeeper,
                "{what}: the server under test, then ZooKeeper\n{}",
                pair.ours.logs()
            );
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the lines of `srvr` or `stat`, masked except for those that must be equal.
fn summary(text: &str) -> Vec<String> {
    let exact = ["Mode", "Node count", "Outstanding", "Proposal sizes last/min/max"];
    let lines = text.lines().skip(1).filter(|line| !line.starts_with(" /"));
    lines.map(|line| masked_unless(line, ':', &exact)).collect()
}

/// Returns the name, without its prefix, and the value of each metric in the output of `mntr`.
fn metrics(text: &str) -> Vec<(&str, &str)> {
    let mut metrics = Vec::new();
    for line in text.lines() {
        let metric = line.strip_prefix("zk_").and_then(|rest| rest.split_once('\t'));
        metrics.push(metric.unwrap_or_else(|| panic!("not a metric: {line:?}")));
    }
    metrics
}

/// Returns the metrics with these `names` in the output of `mntr`, as sorted lines.
fn selected_metrics(text: &str, names: &[&str]) -> Vec<String> {
    let selected = metrics(text).into_iter().filter(|(name, _)| names.contains(name));
    let mut lines: Vec<String> = selected.map(|(name, value)| format!("{name} {value}")).collect();
    lines.sort();
    lines
}

/// Returns the state lines that follow the version at the start of `mntr`.
fn states(text: &str) -> Vec<String> {
    // The suffix matches both `server_state` and `peer_state`.
    let is_state = |name: &str| name.ends_with("er_state") || name == "observer_master_id";
    metrics(text)[1..]
        .iter()
        .take_while(|(name, _)| is_state(name))
        .map(|(name, value)| masked(&format!("{name} {value}")))
        .collect()
}

/// Classifies a value as monitoring agents do.
fn kind_of(value: &str) -> &'static str {
    let is_whole = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let unsigned = value.strip_prefix('-').unwrap_or(value);
    match unsigned.split_once('.') {
        Some((whole, fraction)) if is_whole(whole) && is_whole(fraction) => "decimal",
        None if is_whole(unsigned) => "whole",
        _ => "text",
    }
}

#[test]
#[ignore = "needs other programs"]
fn monitoring_output_matches_zookeeper_for_every_role() {
    let mut pair = EnsemblePair {
        zookeeper: start_with_history(Kind::ZooKeeper395),
        ours: start_with_history(under_test()),
    };
    for mode in [Mode::Leader, Mode::Follower, Mode::Observer] {
        let output = |ensemble: &Ensemble, command| command_output(ensemble, wait_for_member(ensemble, mode), command);
        wait_until_equal(&pair, "srvr", |ensemble| summary(&output(ensemble, "srvr")));
        wait_until_equal(&pair, "stat", |ensemble| summary(&output(ensemble, "stat")));
        wait_until_equal(&pair, "mntr", |ensemble| {
            let text = output(ensemble, "mntr");
            [states(&text), selected_metrics(&text, &EXACT_METRICS)].concat()
        });
        let zookeeper = output(&pair.zookeeper, "mntr");
        let ours = output(&pair.ours, "mntr");
        check_metrics(mode, &metrics(&zookeeper), &metrics(&ours));
    }
    check_reset(&pair);
    check_read_only(&mut pair);
}

/// Kills the leader, which leaves the other two members without a quorum, and compares their output.
fn check_read_only(pair: &mut EnsemblePair) {
    for ensemble in [&mut pair.zookeeper, &mut pair.ours] {
        let leader = wait_for_member(ensemble, Mode::Leader);
        ensemble.kill(leader);
    }
    let survivor_output = |ensemble: &Ensemble, command| {
        let index = (0..ensemble.size())
            .find(|index| ensemble.is_running(*index))
            .expect("two of them run");
        command_output(ensemble, index, command)
    };
    let is_read_only = |ensemble: &Ensemble| survivor_output(ensemble, "isro") == "ro";
    for ensemble in [&pair.zookeeper, &pair.ours] {
        ensemble.wait_for("read-only service", |ensemble| is_read_only(ensemble).then_some(()));
    }
    wait_until_equal(pair, "srvr, read-only", |ensemble| {
        summary(&survivor_output(ensemble, "srvr"))
    });
    wait_until_equal(pair, "mntr, read-only", |ensemble| {
        states(&survivor_output(ensemble, "mntr"))
    });
}

/// Checks that we have each ZooKeeper metric that a tool reads, with a value of the same type.
fn check_metrics(mode: Mode, zookeeper: &[(&str, &str)], ours: &[(&str, &str)]) {
    let find = |name| ours.iter().find(|(other, _)| *other == name).map(|(_, value)| *value);
    for (name, value) in zookeeper {
        let Some(ours) = find(*name) else {
            assert!(
                !monitoring_agents::is_read_by_a_tool(name),
                "{mode:?}: {name} is missing"
            );
            continue;
        };
        // Java writes large and small decimals with an exponent: `4.3078488E7`.
        let mantissa = value.split_once('E').map_or(*value, |(mantissa, _)| mantissa);
        assert_eq!(
            kind_of(ours),
            kind_of(mantissa),
            "{mode:?}: {name} is {ours:?}, which is not the same type as {value:?}"
        );
        if ROLE_DEPENDENT_METRICS.contains(name) {
            assert_eq!(ours == "0", *value == "0", "{mode:?}: {name} is {ours}, not {value}");
        }
    }

    if mode == Mode::Follower {
        // The only follower is in every quorum, so each write waits for its disk. The wait for the leader that follows
        // is measured too, but takes no time if the leader's disk is faster.
        assert_ne!(find("sum_stage_sync_us"), Some("0"));
        assert_ne!(find("cnt_stage_quorum_us"), Some("0"));
    }

    for (name, value) in ours {
        let is_text = TEXT_SUFFIXES.iter().any(|text| name.ends_with(text));
        assert!(is_text || kind_of(value) != "text", "{mode:?}: {name} is {value:?}");
        assert_eq!(value.trim(), *value, "{mode:?}: {name} is {value:?}");
        assert!(!value.is_empty(), "{mode:?}: {name} is {value:?}");
    }
}

/// A monitor that resets the statistics on every poll must get only what happened since the reset.
fn check_reset(pair: &EnsemblePair) {
    wait_until_equal(pair, "srst", |ensemble| {
        let leader = wait_for_member(ensemble, Mode::Leader);
        let reset = command_output(ensemble, leader, "srst");
        let text = command_output(ensemble, leader, "mntr");
        let names = [
            "last_proposal_size",
            "looking_count",
            "proposal_count",
            "cnt_election_time",
        ];
        [vec![reset], selected_metrics(&text, &names)].concat()
    });
}

/// Learners used to be sampled only by a timer, so their series were missing immediately after an election or a reset.
#[test]
fn a_leader_has_metrics_for_each_learner_that_it_counts() {
    let ensemble = Ensemble::start(
        &[under_test(), under_test(), under_test()],
        Settings::new().observers(1),
    );
    let leader = wait_for_member(&ensemble, Mode::Leader);
    // The sampling timer may fire between the two commands and hide the bug, but not in all ten iterations.
    for _ in 0..10 {
        let text = ensemble.wait_for("two learners", |ensemble| {
            command_output(ensemble, leader, "srst");
            let text = command_output(ensemble, leader, "mntr");
            text.contains("zk_learners\t2\n").then_some(text)
        });
        for family in ["_learner_handler_qp_size", "_learner_handler_qp_time_ms"] {
            let mut sampled = metrics(&text);
            sampled.retain(|(name, count)| name.starts_with("cnt_") && name.ends_with(family) && *count != "0");
            assert_eq!(sampled.len(), 2, "{family}: {sampled:?}");
        }
    }
}

const MINUTES_PER_DAY: i64 = 24 * 60;

/// A server that runs with a given `TZ`.
struct ZonedServer {
    child: Child,
    folder: TempDir,
    /// A date from the output of `dump`.
    date: String,
}

impl Drop for ZonedServer {
    fn drop(&mut self) {
        self.child.kill().expect("it is ours");
        self.child.wait().expect("it is ours");
    }
}

impl ZonedServer {
    fn start(kind: &Kind, tz: &str) -> ZonedServer {
        let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let address = free_address();
        let path = folder.path().join("zoo.cfg");
        let text = format!(
            "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n\
             4lw.commands.whitelist=*\n",
            folder.path().join("data").display(),
            address.port()
        );
        fs::write(&path, text).expect("our own directory is writable");

        // The harness passes its own time zone to ZooKeeper. This empty setting overrides that one, so `TZ` applies.
        let zone_option = kind.is_java().then(|| "-Duser.timezone=".to_owned());
        let log = File::create(folder.path().join("log")).expect("our own directory is writable");
        let mut command = kind.command(zone_option.into_iter(), WITH_LOG);
        command.arg(path).current_dir(folder.path()).env("TZ", tz);
        let child = command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("it starts");

        let mut server = ZonedServer {
            child,
            folder,
            date: String::new(),
        };
        until("it serves", || {
            let status = server.child.try_wait().expect("it is ours");
            assert_eq!(status, None, "the server ended: {}", server.log());
            // ZooKeeper never answers a command that arrives while its threads start, so use a short timeout and retry.
            ask_bytes(address, b"srvr", PROBE_LIMIT).is_ok_and(|answer| answer.contains("Mode: "))
        });

        let dump = ask(address, "dump").expect("it serves");
        let (_, date) = dump
            .lines()
            .find_map(|line| line.split_once(" expire at "))
            .expect("our own connection");
        date.trim_end_matches(':').clone_into(&mut server.date);
        server
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).expect("it is there")
    }

    /// Returns the date's zone name, and its day and time in minutes.
    fn zone_and_minutes(&self) -> (String, i64) {
        let words: Vec<&str> = self.date.split(' ').collect();
        let [_, _, day, time, zone, _] = words[..] else {
            panic!("no date: {}", self.date)
        };
        let day: i64 = day.parse().expect("a number");
        let parts: Vec<i64> = time.split(':').map(|part| part.parse().expect("a number")).collect();
        let [hour, minute, ..] = parts[..] else {
            panic!("not a time: {time}")
        };
        (zone.to_owned(), day * MINUTES_PER_DAY + hour * 60 + minute)
    }
}

#[test]
#[ignore = "needs other programs"]
fn dates_follow_tz_as_javas_do() {
    for tz in ["Asia/Kolkata", ":Europe/Berlin", "UTC-3"] {
        let zookeeper = ZonedServer::start(&Kind::ZooKeeper395, tz);
        let ours = ZonedServer::start(&under_test(), tz);
        let (zone, minutes) = zookeeper.zone_and_minutes();
        let (our_zone, our_minutes) = ours.zone_and_minutes();

        assert_eq!(our_zone, zone, "TZ={tz}");
        // The day is the day of the month, and a month may end between the two requests.
        let is_first_day = our_minutes / MINUTES_PER_DAY == 1;
        // The servers start in turn, so their times may differ by a few minutes. Zones differ by far more.
        let is_same_time = (our_minutes - minutes).abs() < 5;
        assert!(
            is_same_time || is_first_day,
            "TZ={tz}: {} {}",
            zookeeper.date,
            ours.date
        );
    }
}
