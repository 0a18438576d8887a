//! `ringkeeper.dataMemoryMb`, and long child lists.

use std::fs;

use support::client::Session;
use support::four_letter::metric;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::create_mode::{PERSISTENT, PERSISTENT_SEQUENTIAL};
use support::wire::{ANY_VERSION, code, opcode, record};

use crate::command_line::commands::ringkeeper;
use crate::requests::budget::rss_mib;
use crate::requests::layouts::on_each_layout;
use crate::start;

const LIMIT_KEY: &str = "ringkeeper.dataMemoryMb";
/// The value of `zk_writes_refused` at the data limit.
const REFUSED_AT_DATA_LIMIT: i64 = 5;
const BATCH_LEN: usize = 128;

/// Creates a batch of sequential znodes, and returns whether all succeeded.
fn create_batch(session: &mut Session, prefix: &str, len: usize) -> bool {
    let create = record::create(prefix, &vec![7; len], PERSISTENT_SEQUENTIAL);
    for _ in 0..BATCH_LEN {
        session.send(opcode::CREATE, &create);
    }

    let mut have_all_succeeded = true;
    for _ in 0..BATCH_LEN {
        let reply = session.receive_reply().expect("it stays connected");
        have_all_succeeded &= reply.err == code::OK;
    }
    have_all_succeeded
}

/// Creates znodes with values of `len` bytes until one is rejected.
fn fill_to_limit(server: &Server, len: usize) -> Session {
    let mut session = Session::open(server.address());
    for _ in 0..2_000 {
        if !create_batch(&mut session, "/n", len) {
            return session;
        }
    }
    panic!("no create was rejected");
}

#[test]
fn the_estimate_covers_the_memory_of_a_full_tree() {
    const LIMIT_MIB: usize = 32;
    for len in [100, 5_000] {
        let server = start(
            Settings::new()
                .line(LIMIT_KEY, LIMIT_MIB)
                .line("ringkeeper.layout", "single"),
        );
        let before = rss_mib(&server);
        fill_to_limit(&server, len);
        let grown = rss_mib(&server) - before;
        // The estimate may be up to twice the real use.
        let grown_min = LIMIT_MIB / 2;
        // By default, the limit is 70% of the available memory. The real use must fit into the amount of memory for
        // which `LIMIT_MIB` would be the default.
        let grown_max = LIMIT_MIB * 100 / 70;
        assert!(
            (grown_min..=grown_max).contains(&grown),
            "{grown} MiB with values of {len} B"
        );
    }
}

#[test]
fn the_limit_outlasts_a_restart_and_is_reloaded() {
    on_each_layout(|layout, settings| {
        let mut server = start(settings.line(LIMIT_KEY, 1));
        fill_to_limit(&server, 10_000);
        server.kill();
        server.restart();
        let mut session = Session::open(server.address());
        assert_eq!(
            session.create("/more", &[0; 10_000], PERSISTENT),
            Err(code::SYSTEM_ERROR),
            "{layout}"
        );

        let text = fs::read_to_string(server.config_path()).unwrap();
        fs::write(server.config_path(), text.replace(&format!("{LIMIT_KEY}=1"), "")).unwrap();
        server.send_signal("HUP");
        until("auto applies", || {
            metric(server.address(), "zk_data_memory_limit_bytes") > 1 << 20
        });
        session.create("/more", &[0; 10_000], PERSISTENT).unwrap();
    });
}

#[test]
fn long_child_lists_are_counted_and_logged_once() {
    let server = start(Settings::new().logged());
    let mut session = Session::open(server.address());
    // Each case has a parent, the length of its children's names, and their number. The list of `/long` is large
    // because of its names, and is sent at once. That of `/many` is large because of its count, and is sent in slices.
    // The list of `/short` must not be reported.
    for (parent, name_len, count) in [
        ("/long", 5_000, BATCH_LEN),
        ("/many", 30, 16_384),
        ("/short", 1, BATCH_LEN),
    ] {
        session.create(parent, b"", PERSISTENT).unwrap();
        let prefix = format!("{parent}/{}", "n".repeat(name_len));
        for _ in 0..count / BATCH_LEN {
            assert!(create_batch(&mut session, &prefix, 0));
        }
        for _ in 0..2 {
            assert_eq!(session.children(parent, false).unwrap().len(), count);
        }
    }

    // `/long` and `/many` were listed twice each. Only `/many` is also reported for its number of children.
    assert_eq!(metric(server.address(), "zk_long_child_list_count"), 4);
    assert_eq!(metric(server.address(), "zk_wide_znode_count"), 1);
    // The list of `/many` has a count of 4 bytes, and 16,384 entries of 44 bytes: a length of 4 bytes, a prefix of 30,
    // and a sequence number of 10.
    let log = server.wait_for_log("a child list has 720900 bytes");
    let warnings: Vec<&str> = log
        .lines()
        .filter(|line| line.contains("a Java client cannot"))
        .collect();
    for (text, expected) in [("/long", 1), ("/many", 2), ("/short", 0), ("has 16384 children", 1)] {
        let count = warnings.iter().filter(|line| line.contains(text)).count();
        assert_eq!(count, expected, "{text} in {warnings:#?}");
    }
}

/// Regression: the server closed the connection of every command, so nothing could find or delete the children.
#[test]
fn commands_handle_a_child_list_that_exceeds_the_memory_of_connections() {
    const CHILDREN: usize = 12_000;
    let server = start(Settings::new().line("ringkeeper.connectionMemoryMb", 9));
    let mut session = Session::open(server.address());
    session.create("/leak", b"", PERSISTENT).unwrap();
    let prefix = format!("/leak/{}", "n".repeat(990));
    for _ in 0..CHILDREN / 500 {
        assert!(session.create_many(&prefix, b"", 500));
    }

    let cli = |words: &[&str]| {
        let address = server.connect_string();
        ringkeeper(&[&["cli", "--server", &address], words].concat(), None)
            .expect_success(words[0])
            .stdout
    };

    let names: Vec<String> = serde_json::from_str(&cli(&["--json", "ls", "/leak"])).unwrap();
    assert_eq!(names.len(), CHILDREN);
    assert!(names.is_sorted_by(|name, next| name < next));
    assert_eq!(cli(&["ls", "/leak"]), format!("[{}]\n", names.join(", ")));
    assert_eq!(cli(&["ls", "-R", "/leak"]).lines().count(), CHILDREN + 1);
    assert_eq!(cli(&["find", "/leak"]).lines().count(), CHILDREN + 1);
    assert!(cli(&["du", "/"]).contains(&(CHILDREN + 1).to_string()));
    assert_eq!(
        cli(&["export", "/leak"]).matches(&prefix["/leak/".len()..]).count(),
        CHILDREN
    );
    assert_eq!(session.children("/leak", false), Err(code::MARSHALLING_ERROR));

    cli(&["deleteall", "/leak"]);
    assert_eq!(session.exists("/leak", false), Err(code::NO_NODE));
}

/// Regression: `status` showed nothing at the limit.
#[test]
fn status_names_the_limit_and_keeps_its_exit_code() {
    let server = start(Settings::new().line(LIMIT_KEY, 1));
    let mut session = fill_to_limit(&server, 10_000);
    let status =
        || ringkeeper(&["status", "--server", &server.connect_string(), "--json"], None).expect_success("status");

    let refused = status();
    assert!(
        refused
            .stderr
            .contains("refuses writes: the data has reached its memory limit"),
        "{refused:?}"
    );
    assert!(
        refused.stdout.contains(r#""writes_refused":"the data has"#),
        "{refused:?}"
    );
    assert_eq!(metric(server.address(), "zk_writes_refused"), REFUSED_AT_DATA_LIMIT);

    for number in 0..10 {
        session.delete(&format!("/n{number:010}"), ANY_VERSION).unwrap();
    }
    assert_eq!(status().stderr.as_str(), "");
    assert_eq!(metric(server.address(), "zk_writes_refused"), 0);
}
