//! `ringkeeper.dataMemoryMb`, and the warnings about long child lists.

use std::fs;

use support::client::Session;
use support::four_letter::metric;
use support::server::{Server, Settings};
use support::wait::until;
use support::wire::{Writer, code, opcode};

use crate::budget::rss_mib;
use crate::layouts::on_each_layout;
use crate::start;

const KEY: &str = "ringkeeper.dataMemoryMb";
const SEQUENTIAL: i32 = 2;
const BATCH: usize = 128;

/// Creates a batch of sequential znodes, and returns whether all succeeded.
fn create_batch(session: &mut Session, prefix: &str, len: usize) -> bool {
    let create = Writer::new().string(prefix).buffer(Some(&vec![7; len])).int(1).int(31).string("world");
    let create = create.string("anyone").int(SEQUENTIAL).done();
    (0..BATCH).for_each(|_| _ = session.send(opcode::CREATE, &create));
    (0..BATCH).filter(|_| session.receive_reply().expect("it stays connected").err == code::OK).count() == BATCH
}

fn fill(server: &Server, len: usize) -> Session {
    let mut session = Session::open(server.address());
    assert!((0..2_000).any(|_| !create_batch(&mut session, "/n", len)), "no create was rejected");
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
        assert!((LIMIT_MIB / 2..=LIMIT_MIB * 10 / 7).contains(&grown), "{grown} MiB with values of {len} B");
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
        assert_eq!(session.create("/more", &[0; 10_000], 0), Err(code::SYSTEM_ERROR), "{layout}");

        let text = fs::read_to_string(server.config_path()).unwrap();
        fs::write(server.config_path(), text.replace(&format!("{KEY}=1"), "")).unwrap();
        server.send_signal("HUP");
        until("auto applies", || metric(server.address(), "zk_data_memory_limit_bytes") > 1 << 20);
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
        (0..2).for_each(|_| assert_eq!(session.children(parent, false).unwrap().len(), count));
    }
    assert_eq!(["zk_long_child_list_count", "zk_wide_znode_count"].map(|name| metric(server.address(), name)), [4, 1]);
    server.wait_for_log("a child list has 720900 bytes");
    let counts = ["/long", "/many", "/short", "has 16384 children"].map(|text| {
        server.log().lines().filter(|line| line.contains("a Java client cannot") && line.contains(text)).count()
    });
    assert_eq!(counts, [1, 2, 0, 1]);
}
