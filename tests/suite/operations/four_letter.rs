//! Four-letter commands. Ringkeeper and a real ZooKeeper 3.9.5 get the same history, and their outputs are compared
//! field by field.
//!
//! Values that may differ (times, latencies, sizes, paths, session ids) are masked. Their format is checked where it
//! matters.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use support::client::Session;
use support::four_letter::{ask, ask_bytes, metric};
use support::server::{Kind, Server, Settings};
use support::wait::until;
use support::wire::create_mode::{EPHEMERAL, PERSISTENT};
use support::wire::{ANY_VERSION, Writer, opcode};

use crate::{start, under_test};

/// How long the outputs may take to agree. This is well below the session timeout, and only a bug comes close to it.
const LIMIT: Duration = Duration::from_secs(15);

/// The output of one command on both servers.
#[derive(Debug)]
struct Outputs {
    zookeeper: String,
    ours: String,
}

/// Two servers with the same history, and the sessions that created it.
struct ServerPair {
    zookeeper: Server,
    ours: Server,
    zookeeper_sessions: Vec<Session>,
    our_sessions: Vec<Session>,
}

impl ServerPair {
    fn start() -> Self {
        let settings = Settings::new().line("maxSessionTimeout", 60_000);
        let zookeeper = Server::start(&Kind::ZooKeeper395, settings.clone());
        let ours = Server::start(&under_test(), settings);
        Self {
            zookeeper_sessions: create_history(&zookeeper),
            our_sessions: create_history(&ours),
            zookeeper,
            ours,
        }
    }

    /// Returns each server with its sessions.
    fn each_mut(&mut self) -> [(&Server, &mut Vec<Session>); 2] {
        [
            (&self.zookeeper, &mut self.zookeeper_sessions),
            (&self.ours, &mut self.our_sessions),
        ]
    }

    /// Returns both servers' output for a command, with each session id replaced by the session's index.
    fn ask(&self, command: &str) -> Outputs {
        let ask_server = |server: &Server, sessions: &[Session]| {
            let mut text = ask(server.address(), command).unwrap_or_else(|error| panic!("{command}: {error}"));
            for (index, session) in sessions.iter().enumerate() {
                text = text.replace(&format!("{:x}", session.id()), &format!("<session {index}>"));
            }
            text
        };
        Outputs {
            zookeeper: ask_server(&self.zookeeper, &self.zookeeper_sessions),
            ours: ask_server(&self.ours, &self.our_sessions),
        }
    }

    /// Repeats a command until both outputs are equal after `mask`. The servers notice closed connections at different
    /// times.
    fn wait_until_equal(&self, command: &str, mask: impl Fn(&str) -> String) -> Outputs {
        let deadline = Instant::now() + LIMIT;
        loop {
            let outputs = self.ask(command);
            let zookeeper = mask(&outputs.zookeeper);
            let ours = mask(&outputs.ours);
            if zookeeper == ours {
                return outputs;
            }
            assert!(
                Instant::now() < deadline,
                "{command}: masked output of ZooKeeper:\n{zookeeper}\nand of the server under \
                     test:\n{ours}\nunmasked:\n{outputs:#?}"
            );
            thread::sleep(Duration::from_millis(50));
        }
    }
}

/// Creates something for every report: znodes, an ephemeral, watches in both tables, and a failed request.
fn create_history(server: &Server) -> Vec<Session> {
    let mut first = Session::open(server.address());
    let mut second = Session::open(server.address());
    first.create("/a", b"value", PERSISTENT).expect("a fresh server");
    first.create("/a/e", b"", EPHEMERAL).expect("a fresh server");
    second.create("/b", b"", PERSISTENT).expect("a fresh server");
    second.get("/a", true).expect("just created");
    second.exists("/nothing", true).expect_err("never created");
    second.children("/", true).expect("always there");
    first.get("/b", true).expect("just created");
    first.create("/a", b"", PERSISTENT).expect_err("it is there");

    let recursive_mode = 1;
    let watch = Writer::new().string("/b").int(recursive_mode).done();
    second.call(opcode::ADD_WATCH, &watch).expect("always possible");
    vec![first, second]
}

/// Replaces each number by `#`. This includes decimal fractions, and hexadecimal numbers that start with `0x`.
pub(crate) fn masked(text: &str) -> String {
    let mut masked = String::new();
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        if first.is_ascii_digit() {
            masked.push('#');
            rest = skip_number(rest);
        } else {
            masked.push(first);
            rest = &rest[first.len_utf8()..];
        }
    }
    masked
}

/// Returns what follows the number at the start of `text`.
fn skip_number(text: &str) -> &str {
    let is_hex_digit = |character: char| character.is_ascii_hexdigit();
    match text.strip_prefix("0x") {
        Some(digits) if digits.starts_with(is_hex_digit) => digits.trim_start_matches(is_hex_digit),
        _ => text.trim_start_matches(|character: char| character.is_ascii_digit() || character == '.'),
    }
}

/// Masks the numbers in a field, unless its key, which precedes `separator`, is one of `exact_keys`.
pub(crate) fn masked_unless(field: &str, separator: char, exact_keys: &[&str]) -> String {
    match field.split_once(separator) {
        Some((key, _)) if exact_keys.contains(&key) => field.to_owned(),
        _ => masked(field),
    }
}

/// Returns the key of each line, which is the part before `separator`.
fn keys(text: &str, separator: char) -> Vec<&str> {
    text.lines()
        .filter_map(|line| line.split_once(separator).map(|(key, _)| key))
        .collect()
}

#[test]
#[ignore = "needs other programs"]
fn fixed_answers_are_the_same() {
    let pair = ServerPair::start();
    for command in ["ruok", "isro", "gtmk", "crst", "srst"] {
        pair.wait_until_equal(command, str::to_owned);
    }
    assert_eq!(pair.ask("ruok").ours, "imok");

    for server in [&pair.zookeeper, &pair.ours] {
        let trace_mask: i64 = 2;
        let mut command = b"stmk".to_vec();
        command.extend(trace_mask.to_be_bytes());
        assert_eq!(ask_bytes(server.address(), &command, LIMIT).expect("an answer"), "2");
        assert_eq!(ask(server.address(), "gtmk").expect("an answer"), "2");

        // A newline after a command, or a pause in the middle of one, makes no difference.
        assert_eq!(ask(server.address(), "ruok\n").expect("an answer"), "imok");
        let mut slow = TcpStream::connect(server.address()).expect("it listens");
        slow.set_read_timeout(Some(LIMIT)).expect("a limit above zero");
        slow.write_all(b"ru").expect("a small write");
        thread::sleep(Duration::from_millis(20));
        slow.write_all(b"ok").expect("a small write");
        let mut answer = String::new();
        slow.read_to_string(&mut answer).expect("an answer");
        assert_eq!(answer, "imok");
    }
}

#[test]
#[ignore = "needs other programs"]
fn srvr_and_stat_have_the_same_form_and_counts() {
    let pair = ServerPair::start();
    let exact = ["Zxid", "Mode", "Node count", "Connections", "Outstanding"];
    for command in ["srvr", "stat"] {
        let outputs = pair.wait_until_equal(command, |text| {
            let lines = text.lines().filter(|line| !line.starts_with("Zookeeper version:"));
            let lines = lines.map(|line| masked_unless(line, ':', &exact));
            sorted_clients(lines.collect())
        });

        let version = outputs.ours.lines().next().unwrap_or_default();
        let number = version.strip_prefix("Zookeeper version: ").unwrap_or_default();
        assert!(number.starts_with("3.9."), "{version}");
        assert!(number.contains(", built on "), "{version}");
        assert!(outputs.ours.ends_with('\n'));
    }
}

/// Sorts the client lines of `stat` and `cons`, whose order is unspecified.
fn sorted_clients(mut lines: Vec<String>) -> String {
    let is_client = |line: &String| line.starts_with(" /");
    if let Some(first) = lines.iter().position(is_client) {
        let count = lines[first..].iter().take_while(|line| is_client(line)).count();
        lines[first..first + count].sort();
    }
    lines.join("\n")
}

/// Returns the lines of a server's `conf` output, without its port, its directory and the sizes of its files.
fn masked_conf(text: &str, server: &Server) -> Vec<String> {
    let text = text
        .replace(&server.data_dir().display().to_string(), "<data>")
        .replace(&server.address().port().to_string(), "<port>");
    let mask_size = |line: &str| match line.split_once('=') {
        Some((key @ ("dataDirSize" | "dataLogSize"), size)) => {
            assert!(size.parse::<u64>().is_ok(), "{line}");
            format!("{key}=<size>")
        }
        _ => line.to_owned(),
    };
    text.lines().map(mask_size).collect()
}

#[test]
#[ignore = "needs other programs"]
fn conf_has_the_same_lines() {
    let pair = ServerPair::start();
    let outputs = pair.ask("conf");
    let zookeeper = masked_conf(&outputs.zookeeper, &pair.zookeeper);
    let ours = masked_conf(&outputs.ours, &pair.ours);

    // Ringkeeper's own lines, which describe the layout, follow those that ZooKeeper has.
    let (common, own) = ours
        .split_at_checked(zookeeper.len())
        .unwrap_or_else(|| panic!("lines are missing in {ours:?}"));
    assert_eq!(common, zookeeper, "conf");
    assert!(own.iter().all(|line| line.starts_with("ringkeeper.")), "{own:?}");
}

/// Masks the numbers in a line of `cons` that may differ between the servers.
fn masked_connection(line: &str) -> String {
    const EXACT: [&str; 8] = ["queued", "recved", "sent", "sid", "lop", "to", "lcxid", "lzxid"];
    let Some((head, fields)) = line.split_once('(') else {
        return line.to_owned();
    };
    let fields = fields.trim_end_matches(')').split(',');
    let fields: Vec<String> = fields.map(|field| masked_unless(field, '=', &EXACT)).collect();
    format!("{}({})", masked(head), fields.join(","))
}

#[test]
#[ignore = "needs other programs"]
fn cons_has_the_same_fields() {
    let pair = ServerPair::start();
    let outputs = pair.wait_until_equal("cons", |text| {
        let lines = text.lines().map(masked_connection);
        sorted_clients(lines.collect())
    });
    assert!(outputs.ours.ends_with("\n\n"), "an empty line ends the report");
}

/// Returns the distinct lines of `dump`, masked, sorted, and prefixed with their section.
///
/// The expiry buckets depend on timing. They are left out, and only the format of their dates is checked.
fn masked_dump(text: &str) -> String {
    let mut section = "";
    let mut lines = BTreeSet::new();
    for line in text.lines() {
        if let Some((_, date)) = line.split_once(" expire at ") {
            check_date(date.trim_end_matches(':'));
            continue;
        }
        if line.ends_with("dump:") {
            section = line;
        }
        // The connection block includes the connection that sent `dump`, and others that are still closing.
        if line.contains("ip: /") {
            continue;
        }

        let is_count = line.contains(" Sets (") || line.starts_with("Session Sets");
        if is_count {
            lines.insert(masked(line));
        } else {
            lines.insert(format!("{section} {}", masked(line)));
        }
    }
    Vec::from_iter(lines).join("\n")
}

#[test]
#[ignore = "needs other programs"]
fn dump_lists_sessions_and_ephemerals() {
    let pair = ServerPair::start();
    let outputs = pair.wait_until_equal("dump", masked_dump);

    assert!(outputs.ours.contains("\t/a/e\n"), "{}", outputs.ours);
    assert!(outputs.ours.contains("Session Sets ("), "{}", outputs.ours);
    assert!(outputs.ours.contains("\tip: /127.0.0.1:"), "{}", outputs.ours);

    // Both servers expire the `dump` connection at the end of the same interval, unless an interval ends between the
    // two requests.
    until("both servers expire the connection at the same time", || {
        let dumps = pair.ask("dump");
        let zookeeper = dump_connection_expiry(&dumps.zookeeper);
        let ours = dump_connection_expiry(&dumps.ours);
        (zookeeper - ours).abs() <= 1
    });
}

/// Returns when the connection without a session expires, in seconds since midnight.
fn dump_connection_expiry(dump: &str) -> i32 {
    let (before, _) = dump
        .split_once(" sessionId: 0x0\n")
        .expect("the dump lists its own connection");
    let (_, date) = before
        .rsplit_once(" expire at ")
        .expect("the connection has an expiry time");
    // The time follows the weekday, the month and the day.
    let time = date.split(' ').nth(3).expect("a date has a time");
    let parts: Vec<i32> = time.split(':').map(|part| part.parse().expect("a number")).collect();
    let [hours, minutes, seconds] = parts[..] else {
        panic!("not a time: {time}")
    };
    (hours * 60 + minutes) * 60 + seconds
}

/// Checks that a date has the format `EEE MMM dd HH:mm:ss zzz yyyy`.
fn check_date(date: &str) {
    let words: Vec<&str> = date.split(' ').collect();
    let [weekday, month, day, time, zone, year] = words[..] else {
        panic!("no date: {date}")
    };
    assert!(
        ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"].contains(&weekday),
        "{date}"
    );
    assert!("JanFebMarAprMayJunJulAugSepOctNovDec".contains(month), "{date}");
    assert_eq!(month.len(), 3, "{date}");
    assert_eq!(day.len(), 2, "{date}");
    assert_eq!(time.len(), 8, "{date}");
    assert!(!zone.is_empty(), "{date}");
    assert_eq!(year.len(), 4, "{date}");
}

#[test]
#[ignore = "needs other programs"]
fn watch_reports_name_the_same_watches() {
    const ANY_WATCH: i32 = 3;
    let mut pair = ServerPair::start();
    compare_watch_reports(&pair);

    // A connection whose data watches had fired used to be missing. One that removes its last watch is not listed.
    for (server, sessions) in pair.each_mut() {
        sessions[0].set("/b", b"", ANY_VERSION).expect("it exists");
        let mut removing = Session::open(server.address());
        let mut child_watcher = Session::open(server.address());
        removing.get("/a", true).expect("it exists");
        let removal = Writer::new().string("/a").int(ANY_WATCH).done();
        removing.call(opcode::REMOVE_WATCHES, &removal).expect("it is set");
        child_watcher.children("/a", true).expect("it exists");
        sessions.extend([removing, child_watcher]);
    }
    compare_watch_reports(&pair);

    for (_, sessions) in pair.each_mut() {
        sessions.remove(0).close();
    }
    compare_watch_reports(&pair);
}

/// Sorts the blocks of a watch report, and the indented lines within each. Their order is unspecified.
fn sorted_blocks(text: &str) -> String {
    let mut blocks: Vec<Vec<&str>> = Vec::new();
    for line in text.lines() {
        if line.starts_with('\t') {
            blocks.last_mut().expect("a block opens before its lines").push(line);
        } else {
            blocks.push(vec![line]);
        }
    }
    for block in &mut blocks {
        block[1..].sort_unstable();
    }
    blocks.sort();
    blocks.concat().join("\n")
}

fn compare_watch_reports(pair: &ServerPair) {
    pair.wait_until_equal("wchs", str::to_owned);
    for command in ["wchc", "wchp"] {
        pair.wait_until_equal(command, sorted_blocks);
    }
    assert!(pair.ask("wchc").ours.ends_with("\n\n"));
}

/// Substrings of the names of ZooKeeper metrics for components that Ringkeeper does not have.
const ABSENT_METRICS: [&str; 36] = [
    // Ensemble metrics.
    "commit_propagation_latency",
    "inflight_",
    "learner_request_processor",
    "_om_",
    "proposal_ack_creation_latency",
    "proposal_latency",
    "quit_leading",
    // The threads of ZooKeeper's request pipeline, and the queues between them.
    "commit_process_time",
    "commit_proc",
    "commit_queued",
    "commitproc",
    "committed_time_ms",
    "final_proc_time_ms",
    "forwarded_to_commit_processor",
    "pending_session_queue_size",
    "prep_process_time",
    "prep_processor_queue_",
    "proposal_process_time",
    "session_queue",
    "skip_learner_request",
    "sync_process_time",
    "sync_processor_queue_",
    // Netty and the admin server.
    "netty_queued",
    "cnxn_closed_without_zk_server_running",
    "insecure_admin_count",
    "restore_",
    "snapshot_error_count",
    "snapshot_rate_limited_count",
    // The JVM, and ZooKeeper's sockets, caches and alternative watch manager.
    "jvm_",
    "socket_closing_time",
    "response_packet",
    "dead_watcher",
    "outstanding_changes_",
    "close_session_prep_time",
    // Bytes per first path component. Every request would have to update this table.
    "read_per_namespace",
    "write_per_namespace",
];

#[test]
#[ignore = "needs other programs"]
fn mntr_has_every_zookeeper_metric() {
    let pair = ServerPair::start();
    let exact = [
        "zk_server_state",
        "zk_znode_count",
        "zk_watch_count",
        "zk_ephemerals_count",
        "zk_approximate_data_size",
        "zk_global_sessions",
        "zk_local_sessions",
        "zk_outstanding_requests",
        "zk_num_alive_connections",
    ];
    let outputs = pair.wait_until_equal("mntr", |text| {
        let is_exact = |line: &&str| exact.contains(&line.split('\t').next().unwrap_or_default());
        let mut lines: Vec<&str> = text.lines().filter(is_exact).collect();
        lines.sort_unstable();
        lines.join("\n")
    });

    let zookeeper = keys(&outputs.zookeeper, '\t');
    let ours = keys(&outputs.ours, '\t');
    let is_absent = |key: &str| ABSENT_METRICS.iter().any(|part| key.contains(part));
    let missing: Vec<_> = zookeeper
        .iter()
        .filter(|key| !ours.contains(key) && !is_absent(key))
        .collect();
    assert!(missing.is_empty(), "missing: {missing:?}");

    assert_eq!(ours[..2], ["zk_version", "zk_server_state"]);
    for line in outputs.ours.lines().skip(2) {
        let (key, value) = line.split_once('\t').unwrap_or_else(|| panic!("no tab: {line}"));
        assert!(key.starts_with("zk_"), "{line}");
        assert!(value.parse::<f64>().is_ok(), "{line}");
    }
}

#[test]
fn a_dropped_connection_is_counted_and_a_closed_session_is_not() {
    let server = start(Settings::new());
    Session::open(server.address()).close();
    drop(Session::open(server.address()));
    // The one remaining connection is that of `mntr` itself.
    until("both are gone", || {
        metric(server.address(), "zk_num_alive_connections") == 1
    });
    assert_eq!(metric(server.address(), "zk_connection_drop_count"), 1);
}

#[test]
#[ignore = "needs other programs"]
fn envi_keeps_what_tools_read() {
    let pair = ServerPair::start();
    let outputs = pair.ask("envi");
    assert!(outputs.ours.starts_with("Environment:\n"), "{}", outputs.ours);
    assert_eq!(keys(&outputs.ours, '='), keys(&outputs.zookeeper, '='));
    for key in ["os.name", "os.arch", "os.version", "user.name", "user.home"] {
        let value = |text: &str| {
            let value = text.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('='));
            value.map(str::to_owned)
        };
        assert_eq!(value(&outputs.ours), value(&outputs.zookeeper), "{key}");
    }
}

#[test]
#[ignore = "needs other programs"]
fn dirs_and_hash_have_zookeepers_format() {
    let mut pair = ServerPair::start();
    assert_eq!(masked(&pair.ask("dirs").ours), "datadir_size: #\nlogdir_size: #\n");

    // Snapshots and log share a directory here.
    pair.wait_until_equal("dirs", |text| {
        let sizes: BTreeSet<&str> = text.lines().filter_map(|line| line.split(' ').nth(1)).collect();
        format!("{} size", sizes.len())
    });

    // A digest is kept for every zxid that is a multiple of 128 (0x80), so 300 writes give two digests.
    for (_, sessions) in pair.each_mut() {
        for _ in 0..300 {
            sessions[0].set("/a", b"", ANY_VERSION).expect("it is there");
        }
    }

    // Digests include timestamps, so only the zxids can be compared.
    pair.wait_until_equal("hash", |text| {
        let mut zxids = Vec::new();
        for line in text.lines() {
            let (zxid, digest) = line.split_once(": ").unwrap_or_else(|| panic!("no digest: {line}"));
            assert!(digest.parse::<i64>().is_ok() || digest.parse::<u64>().is_ok(), "{line}");
            zxids.push(zxid);
        }
        zxids.join("\n")
    });
    let ours = pair.ask("hash").ours;
    assert!(ours.starts_with("80: "), "{ours}");
}

#[test]
fn only_listed_commands_are_executed() {
    let refused = |command: &str| format!("{command} is not executed because it is not in the whitelist.\n");
    let server = start(Settings::new().line("4lw.commands.whitelist", "ruok, mntr"));
    for command in [
        "stat", "conf", "cons", "dump", "envi", "wchs", "wchc", "wchp", "dirs", "isro", "gtmk", "hash",
    ] {
        assert_eq!(ask(server.address(), command).expect("an answer"), refused(command));
    }
    assert_eq!(
        ask(server.address(), "stmk").expect("an answer"),
        refused("stmk"),
        "the mask is not awaited"
    );

    assert_eq!(ask(server.address(), "ruok").expect("an answer"), "imok");
    assert!(ask(server.address(), "mntr").expect("an answer").contains("zk_version"));
    assert!(
        ask(server.address(), "srvr").expect("an answer").contains("Mode: "),
        "srvr is always allowed"
    );

    // Four letters that are not a command are read as a frame length, which is too large.
    for command in ["nope", "RUOK", "GET "] {
        assert_eq!(ask(server.address(), command).unwrap_or_default(), "");
    }
}
