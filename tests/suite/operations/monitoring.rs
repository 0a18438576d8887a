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
use support::server::{Kind, free_address};
use support::wait::until;
use tempfile::TempDir;

use crate::operations::four_letter::masked;
use crate::operations::monitoring_agents;
use crate::under_test;

/// The interval between two checks of a condition. No result depends on it.
const POLL: Duration = Duration::from_millis(20);

/// The timeout of one readiness probe.
const PROBE_LIMIT: Duration = Duration::from_millis(500);

/// The metrics whose values follow from the history.
const COUNTED: [&str; 15] = [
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
const ROLE_DEPENDENT: [&str; 6] = [
    "cnt_election_time",
    "cnt_follower_sync_time",
    "cnt_leader_unavailable_time",
    "cnt_observer_sync_time",
    "cnt_unavailable_time",
    "looking_count",
];

/// The suffixes of Ringkeeper's metrics that have text values.
const TEXTS: [&str; 5] = ["version", "server_state", "peer_state", "_state", "_last_zxid"];

/// Two ensembles: ZooKeeper first, then the server under test.
type Both = [Ensemble; 2];

fn start() -> Both {
    [Kind::ZooKeeper395, under_test()].map(|kind| {
        let settings = Settings::new().observers(1).property("readonlymode.enabled", true);
        let ensemble = Ensemble::start(&[kind.clone(), kind.clone(), kind], settings);
        for mode in [Mode::Leader, Mode::Follower, Mode::Observer] {
            let mut session = ensemble.session(member(&ensemble, mode));
            let path = format!("/{mode:?}");
            session.create(&path, b"value", 0).expect("a fresh ensemble");
            session
                .create(&format!("{path}/ephemeral"), b"", 1)
                .expect("a fresh ensemble");
            session.set(&path, &[0; 100], 0).expect("it is there");
            session.close();
        }
        ensemble
    })
}

fn member(ensemble: &Ensemble, mode: Mode) -> usize {
    ensemble.wait_for("member", |ensemble| {
        (0..ensemble.size()).find(|index| ensemble.mode(*index) == Some(mode))
    })
}

fn command_output(ensemble: &Ensemble, index: usize, word: &str) -> String {
    ask(ensemble.address(index), word).unwrap_or_else(|error| panic!("{word}: {error}\n{}", ensemble.logs()))
}

/// Calls `look` on both ensembles until the results agree. Members notice events at different times.
fn agree(both: &Both, what: &str, look: impl Fn(&Ensemble) -> Vec<String>) {
    let deadline = Instant::now() + LIMIT;
    loop {
        let [original, ours] = [look(&both[0]), look(&both[1])];
        if original == ours {
            return;
        }
        if Instant::now() > deadline {
            assert_eq!(
                ours,
                original,
                "{what}: the server under test, then ZooKeeper\n{}",
                both[1].logs()
            );
        }
        thread::sleep(POLL);
    }
}

/// Returns the lines of `srvr` or `stat`, masked except for those that must be equal.
fn summary(text: &str) -> Vec<String> {
    let exact = ["Mode", "Node count", "Outstanding", "Proposal sizes last/min/max"];
    let lines = text.lines().skip(1).filter(|line| !line.starts_with(" /"));
    let line = |line: &str| match line.split_once(": ") {
        Some((key, _)) if exact.contains(&key) => line.to_owned(),
        _ => masked(line),
    };
    lines.map(line).collect()
}

fn metrics(text: &str) -> Vec<(&str, &str)> {
    let metric = |line| -> Option<(&str, &str)> { str::strip_prefix(line, "zk_")?.split_once('\t') };
    text.lines()
        .map(|line| metric(line).unwrap_or_else(|| panic!("not a metric: {line:?}")))
        .collect()
}

/// Returns the state lines that follow the version at the start of `mntr`.
fn states(text: &str) -> Vec<String> {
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
    match value.strip_prefix('-').unwrap_or(value).split_once('.') {
        Some((whole, rest)) if is_whole(whole) && is_whole(rest) => "decimal",
        None if is_whole(value.strip_prefix('-').unwrap_or(value)) => "whole",
        _ => "text",
    }
}

#[test]
fn monitoring_output_matches_zookeeper_for_every_role() {
    let mut both = start();
    for mode in [Mode::Leader, Mode::Follower, Mode::Observer] {
        let told = |ensemble: &Ensemble, word| command_output(ensemble, member(ensemble, mode), word);
        agree(&both, "srvr", |ensemble| summary(&told(ensemble, "srvr")));
        agree(&both, "stat", |ensemble| summary(&told(ensemble, "stat")));
        agree(&both, "mntr", |ensemble| {
            let text = told(ensemble, "mntr");
            let counted = metrics(&text).into_iter().filter(|(name, _)| COUNTED.contains(name));
            let mut lines: Vec<String> = counted.map(|(name, value)| format!("{name} {value}")).collect();
            lines.sort();
            [states(&text), lines].concat()
        });
        let [original, ours] = [told(&both[0], "mntr"), told(&both[1], "mntr")];
        check_metrics(mode, &metrics(&original), &metrics(&ours));
    }
    check_reset(&both);
    for ensemble in &mut both {
        let leader = member(ensemble, Mode::Leader);
        ensemble.kill(leader);
    }
    let alone = |ensemble: &Ensemble, word| {
        let index = (0..ensemble.size())
            .find(|index| ensemble.is_running(*index))
            .expect("two of them run");
        command_output(ensemble, index, word)
    };
    let is_read_only = |ensemble: &Ensemble| alone(ensemble, "isro") == "ro";
    for ensemble in both.iter() {
        ensemble.wait_for("read-only service", |ensemble| is_read_only(ensemble).then_some(()));
    }
    agree(&both, "srvr, read-only", |ensemble| summary(&alone(ensemble, "srvr")));
    agree(&both, "mntr, read-only", |ensemble| states(&alone(ensemble, "mntr")));
}

fn check_metrics(mode: Mode, original: &[(&str, &str)], ours: &[(&str, &str)]) {
    let find = |name| ours.iter().find(|(other, _)| *other == name).map(|(_, value)| *value);
    for (name, value) in original {
        match find(*name) {
            Some(ours) => {
                // Java writes large and small decimals with an exponent: `4.3078488E7`.
                let mantissa = value.split_once('E').map_or(*value, |(mantissa, _)| mantissa);
                assert_eq!(
                    kind_of(ours),
                    kind_of(mantissa),
                    "{mode:?}: {name} is {ours:?}, which is not the same type as {value:?}"
                );
                let is_lived = ROLE_DEPENDENT.contains(name);
                assert!(
                    !is_lived || (ours == "0") == (*value == "0"),
                    "{mode:?}: {name} is {ours}, not {value}"
                );
            }
            None => assert!(!monitoring_agents::is_read(name), "{mode:?}: {name} is missing"),
        }
    }
    if mode == Mode::Follower {
        // A follower's write cannot commit before it has reached the leader, so this stage takes time.
        assert_ne!(find("sum_stage_quorum_us"), Some("0"));
    }
    for (name, value) in ours {
        let is_text = TEXTS.iter().any(|text| name.ends_with(text));
        assert!(is_text || kind_of(value) != "text", "{mode:?}: {name} is {value:?}");
        assert!(
            value.trim() == *value && !value.is_empty(),
            "{mode:?}: {name} is {value:?}"
        );
    }
}

/// A monitor that resets the statistics on every poll must get only what happened since the reset.
fn check_reset(both: &Both) {
    agree(both, "srst", |ensemble| {
        let leader = member(ensemble, Mode::Leader);
        let reset = command_output(ensemble, leader, "srst");
        let text = command_output(ensemble, leader, "mntr");
        let names = [
            "last_proposal_size",
            "looking_count",
            "proposal_count",
            "cnt_election_time",
        ];
        let mut left: Vec<String> = metrics(&text)
            .into_iter()
            .filter(|(name, _)| names.contains(name))
            .map(|(name, value)| format!("{name} {value}"))
            .collect();
        left.sort();
        [vec![reset], left].concat()
    });
}

/// Learners used to be sampled only by a timer, so their series were missing immediately after an election or a reset.
#[test]
fn a_leader_has_metrics_for_each_learner_that_it_counts() {
    let ensemble = Ensemble::start(
        &[under_test(), under_test(), under_test()],
        Settings::new().observers(1),
    );
    let leader = member(&ensemble, Mode::Leader);
    // The timer may fire between the two commands, but not in every iteration.
    for _ in 0..10 {
        let text = ensemble.wait_for("two learners", |ensemble| {
            command_output(ensemble, leader, "srst");
            Some(command_output(ensemble, leader, "mntr")).filter(|text| text.contains("zk_learners\t2\n"))
        });
        for family in ["_learner_handler_qp_size", "_learner_handler_qp_time_ms"] {
            let mut sampled = metrics(&text);
            sampled.retain(|(name, count)| name.starts_with("cnt_") && name.ends_with(family) && *count != "0");
            assert_eq!(sampled.len(), 2, "{family}: {sampled:?}");
        }
    }
}

/// A server that runs with a given `TZ`.
struct ZonedServer {
    child: Child,
    folder: TempDir,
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
            "dataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\nadmin.enableServer=false\n4lw.commands.whitelist=*\n",
            folder.path().join("data").display(),
            address.port()
        );
        fs::write(&path, text).expect("our own directory is writable");
        // ZooKeeper gets two time zone settings. The first takes effect, and it is empty, so `TZ` applies.
        let zone = kind.is_java().then(|| "-Duser.timezone=".to_owned());
        let log = File::create(folder.path().join("log")).expect("our own directory is writable");
        let mut command = kind.command(zone.into_iter(), true);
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
            assert_eq!(
                server.child.try_wait().expect("it is ours"),
                None,
                "the server ended: {}",
                server.log()
            );
            // ZooKeeper never answers a command that arrives while its threads start, so use a short timeout and retry.
            ask_bytes(address, b"srvr", PROBE_LIMIT).is_ok_and(|answer| answer.contains("Mode: "))
        });
        let dump = ask(address, "dump").expect("it serves");
        let date = dump
            .lines()
            .find_map(|line| line.split_once(" expire at "))
            .expect("our own connection")
            .1;
        date.trim_end_matches(':').clone_into(&mut server.date);
        server
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).expect("it is there")
    }

    /// Returns the date's zone name, and its day and time in minutes.
    fn zone(&self) -> (String, i64) {
        let words: Vec<&str> = self.date.split(' ').collect();
        let [_, _, day, time, zone, _] = words[..] else {
            panic!("no date: {}", self.date)
        };
        let time: Vec<i64> = time.split(':').map(|part| part.parse().expect("a number")).collect();
        (
            zone.to_owned(),
            (day.parse::<i64>().expect("a number") * 24 + time[0]) * 60 + time[1],
        )
    }
}

#[test]
fn dates_follow_tz_as_javas_do() {
    for tz in ["Asia/Kolkata", ":/etc/localtime", "GMT-2"] {
        let [original, ours] = [Kind::ZooKeeper395, under_test()].map(|kind| ZonedServer::start(&kind, tz));
        let [(zone, minutes), (our_zone, our_minutes)] = [&original, &ours].map(ZonedServer::zone);
        assert_eq!(our_zone, zone, "TZ={tz}");
        // The day is the day of the month, and a month may end between the two requests.
        assert!(
            (our_minutes - minutes).abs() < 5 || our_minutes < 2880,
            "TZ={tz}: {} {}",
            original.date,
            ours.date
        );
    }
}
