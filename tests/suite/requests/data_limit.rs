//! `ringkeeper.dataMemoryMb`, and long child lists.

use std::fs;

use support::client::Session;
use support::four_letter::metric;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::{Writer, code, opcode};

use crate::command_line::commands::ringkeeper;
use crate::requests::budget::rss_mib;
use crate::requests::layouts::on_each_layout;
use crate::start;

const KEY: &str = "ringkeeper.dataMemoryMb";
const SEQUENTIAL: i32 = 2;
const BATCH: usize = 128;

/// Creates a batch of sequential znodes, and returns whether all succeeded.
fn create_batch(session: &mut Session, prefix: &str, len: usize) -> bool {
    let create = Writer::new()
        .string(prefix)
        .buffer(Some(&vec![7; len]))
        .int(1)
        .int(31)
        .string("world");
    let create = create.string("anyone").int(SEQUENTIAL).done();
    for _ in 0..BATCH {
        _ = session.send(opcode::CREATE, &create);
    }
    (0..BATCH)
        .filter(|_| session.receive_reply().expect("it stays connected").err == code::OK)
        .count()
        == BATCH
}

fn fill(server: &Server, len: usize) -> Session {
    let mut session = Session::open(server.address());
    assert!(
        (0..2_000).any(|_| !create_batch(&mut session, "/n", len)),
        "no create was rejected"
    );
    session
}

#[test]
fn the_estimate_covers_the_memory_of_a_full_tree() {
    const LIMIT_MIB: usize = 32;
    for len in [100, 5_000] {
        let server = start(Settings::new().line(KEY, LIMIT_MIB).line("ringkeeper.layout", "single"));
        let before = rss_mib(&server);
        fill(&server, len);
        let grown = rss_mib(&server) - before;
        // The rest of the 70 % in `auto`.
        assert!(
            (LIMIT_MIB / 2..=LIMIT_MIB * 10 / 7).contains(&grown),
            "{grown} MiB with values of {len} B"
        );
    }
}

#[test]
fn the_limit_outlasts_a_restart_and_is_reloaded() {
    on_each_layout(|layout, settings| {
        let mut server = start(settings.line(KEY, 1));
        fill(&server, 10_000);
        server.kill();
        server.restart();
        let mut session = Session::open(server.address());
        assert_eq!(
            session.create("/more", &[0; 10_000], 0),
            Err(code::SYSTEM_ERROR),
            "{layout}"
        );

        let text = fs::read_to_string(server.config_path()).unwrap();
        fs::write(server.config_path(), text.replace(&format!("{KEY}=1"), "")).unwrap();
        server.send_signal("HUP");
        until("auto applies", || {
            metric(server.address(), "zk_data_memory_limit_bytes") > 1 << 20
        });
        session.create("/more", &[0; 10_000], 0).unwrap();
    });
}

#[test]
fn long_child_lists_are_counted_and_logged_once() {
    let server = start(Settings::new().logged());
    let mut session = Session::open(server.address());
    // The first list is sent at once, and the second in slices.
    for (parent, name_len, count) in [("/long", 5_000, BATCH), ("/many", 30, 16_384), ("/short", 1, BATCH)] {
        session.create(parent, b"", 0).unwrap();
        let prefix = format!("{parent}/{}", "n".repeat(name_len));
        assert!((0..count / BATCH).all(|_| create_batch(&mut session, &prefix, 0)));
        for _ in 0..2 {
            assert_eq!(session.children(parent, false).unwrap().len(), count);
        }
    }
    assert_eq!(
        ["zk_long_child_list_count", "zk_wide_znode_count"].map(|name| metric(server.address(), name)),
        [4, 1]
    );
    server.wait_for_log("a child list has 720900 bytes");
    let counts = ["/long", "/many", "/short", "has 16384 children"].map(|text| {
        server
            .log()
            .lines()
            .filter(|line| line.contains("a Java client cannot") && line.contains(text))
            .count()
    });
    assert_eq!(counts, [1, 2, 0, 1]);
}

/// Regression: the server closed the connection of every command, so nothing could find or delete the children.
#[test]
fn commands_handle_a_child_list_that_exceeds_the_memory_of_connections() {
    const CHILDREN: usize = 12_000;
    let server = start(Settings::new().line("ringkeeper.connectionMemoryMb", 9));
    let mut session = Session::open(server.address());
    session.create("/leak", b"", 0).unwrap();
    let prefix = format!("/leak/{}", "n".repeat(990));
    assert!((0..CHILDREN / 500).all(|_| session.create_many(&prefix, b"", 500)));
    let cli = |words: &[&str]| {
        let address = server.connect_string();
        ringkeeper(&[&["cli", "--server", &address], words].concat(), None)
            .expect_success(words[0])
            .stdout
    };
    let names: Vec<String> = serde_json::from_str(&cli(&["--json", "ls", "/leak"])).unwrap();
    assert!(names.len() == CHILDREN && names.is_sorted_by(|a, b| a < b));
    assert_eq!(cli(&["ls", "/leak"]), format!("[{}]\n", names.join(", ")));
    assert_eq!(cli(&["ls", "-R", "/leak"]).lines().count(), CHILDREN + 1);
    assert_eq!(cli(&["find", "/leak"]).lines().count(), CHILDREN + 1);
    assert!(cli(&["du", "/"]).contains(&(CHILDREN + 1).to_string()));
    assert_eq!(cli(&["export", "/leak"]).matches(&prefix[6..]).count(), CHILDREN);
    assert_eq!(session.children("/leak", false), Err(code::MARSHALLING_ERROR));
    cli(&["deleteall", "/leak"]);
    assert_eq!(session.exists("/leak", false), Err(code::NO_NODE));
}

/// Regression: `status` showed nothing at the limit.
#[test]
fn status_names_the_limit_and_keeps_its_exit_code() {
    let server = start(Settings::new().line(KEY, 1));
    let mut session = fill(&server, 10_000);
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
    assert_eq!(metric(server.address(), "zk_writes_refused"), 5);
    for number in 0..10 {
        session.delete(&format!("/n{number:010}"), -1).unwrap();
    }
    assert_eq!(
        (status().stderr.as_str(), metric(server.address(), "zk_writes_refused")),
        ("", 0)
    );
}
