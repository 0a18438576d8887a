//! Operator commands select members by connect string, server id or admin address, and never act on another server.

use std::fs;
use std::net::Ipv4Addr;
use std::process::Command;

use support::command::{Finished, run};
use support::ensemble::LIMIT;
use support::four_letter::ask;
use support::network;
use support::server::{Settings, free_address, listen_when_free};

use super::{Dev, signal};
use crate::command_line::assertions::{assert_contains, assert_refused};
use crate::command_line::commands::{binary, ringkeeper};
use crate::start;

/// A value of `RINGKEEPER_CONNECT` for a command that must take its address from its arguments.
const INVALID_CONNECT: &str = "not valid";

/// Runs a command in the folder of `dev`, with `connect` as `RINGKEEPER_CONNECT`.
pub(super) fn command(dev: &Dev, connect: &str, words: &str) -> Finished {
    let mut command = Command::new(binary());
    command
        .args(words.split(' '))
        .env("RINGKEEPER_CONNECT", connect)
        .current_dir(&dev.folder);
    run(&mut command, LIMIT)
}

/// Returns the server ids of the members that are draining.
fn draining(dev: &Dev) -> Vec<usize> {
    let mut ids = Vec::new();
    for (index, row) in dev.rows().iter().enumerate() {
        let address = row.clients.parse().expect("the text is an address");
        if ask(address, "srvr").is_ok_and(|report| report.contains("draining")) {
            ids.push(index + 1);
        }
    }
    ids
}

#[test]
fn one_connect_string_and_an_id_select_a_member() {
    let dev = Dev::start(&["--port", "0"]);
    let rows = dev.rows();
    let connect = &rows[1].clients;
    let output = |connect: &str, words: &str| command(&dev, connect, words).expect_success(words).stdout;

    let status = output(connect, "status --member 3 --json");
    assert_eq!(status.lines().count(), 1, "{status}");
    assert_contains(&status, &rows[2].clients);

    output(connect, "rebalance --all --dry-run");
    output(connect, "backup --member 3 backup");
    output(INVALID_CONNECT, &format!("backup --server {connect} backup"));

    // One server that responds is enough, and a chroot is ignored.
    let report = output(&format!("{},{connect}/app", free_address()), "drain 1");
    assert!(report.ends_with("member 1 is drained\n"));
    assert_eq!(draining(&dev), [1]);

    let undo = format!("drain --undo --member 1 --server {}", rows[0].clients);
    output(INVALID_CONNECT, &undo);
    assert!(draining(&dev).is_empty());

    // The admin address may be a URL, or a host and a port.
    output(connect, &format!("drain {}", rows[0].page));
    assert_eq!(draining(&dev), [1]);
    let admin = rows[0].page["http:".len()..].trim_matches('/');
    output(INVALID_CONNECT, &format!("drain --undo {admin}"));

    // There is no member 7.
    for words in [
        "drain 7",
        "status --member 7",
        "backup --member 1,7 backup",
        "reconfig --remove 3 --remove 7",
        "reconfig --remove 7 --dry-run",
    ] {
        assert_refused(&command(&dev, connect, words), "the members are 1, 2, 3");
    }
    let removed = command(&dev, connect, "cli reconfig -remove 7").expect_success("cli");
    assert_contains(&removed.stderr, "no member 7");

    assert_refused(&command(&dev, connect, &format!("drain {connect}")), "pass `2 --server");
    let refused = command(&dev, connect, &format!("drain {} --server {connect}", rows[0].page));
    assert_refused(&refused, "not a server id");
    assert!(draining(&dev).is_empty());
}

/// Regression: the lookup ignored the credentials.
#[test]
fn credentials_read_a_protected_member_list() {
    let dev = Dev::start(&["--port", "0"]);
    let rows = dev.rows();
    let as_amy = |connect: &str, words: &str| {
        command(&dev, connect, &format!("{words} --auth digest:amy:secret")).expect_success(words);
    };
    let first = &rows[0].clients;
    // The write permission makes her an administrator.
    as_amy(first, "cli setAcl /zookeeper/config auth::rw");

    assert_refused(&command(&dev, first, "backup --all backup"), "without credentials");
    let refused = command(&dev, first, "drain 2 --auth digest:eve:secret");
    assert_refused(&refused, "cannot read the member list");

    as_amy(first, "backup --all backup");
    as_amy(first, "rebalance --all --dry-run");
    as_amy(first, "drain 2");
    assert_eq!(draining(&dev), [2]);
    // A draining member refuses sessions, but still reports its own id.
    as_amy(&rows[1].clients, "drain 2");
    as_amy(first, "drain --undo 2");
    assert!(draining(&dev).is_empty());
}

#[test]
fn a_member_of_another_ensemble_is_not_drained() {
    let mut dev = Dev::start(&["--port", "0"]);
    let rows = dev.rows();
    signal("KILL", &rows[0].pid);
    dev.wait_for("member 1 has exited");
    drop(listen_when_free(rows[0].clients.parse().unwrap()));

    // A server of another ensemble takes the client port of the dead member.
    let port = rows[0].clients.rsplit(':').next().unwrap();
    let other = Dev::start(&["--members", "1", "--port", port]);
    let refused = command(&dev, &rows[1].clients, "drain 1 --force");
    assert_refused(&refused, "list its client address in --server");

    let both = format!("{},{}", other.rows()[0].clients, rows[1].clients);
    assert_refused(&command(&dev, &both, "drain 1 --force"), "different ensembles");
    assert!(draining(&other).is_empty());
}

/// By default, the servers on all hosts have the same admin address.
#[test]
fn another_server_at_the_admin_address_is_not_used() {
    let admin = free_address();
    let folder = tempfile::tempdir().unwrap();
    let owner = start(Settings::new().admin_port(admin));
    let other = start(Settings::new().admin_port(admin));
    let back_up = |server: &str| ringkeeper(&["backup", "--server", server], Some(folder.path()));

    assert_refused(&back_up(&other.connect_string()), "another server responds there");
    back_up(&owner.connect_string()).expect_success("backup");
}

/// Regression: `backup` and `rebalance` ignored the variable with a warning, and used the server at 127.0.0.1:8080.
#[test]
#[ignore = "needs root"]
fn the_variable_selects_the_servers_of_backup_and_rebalance() {
    // Only the loopback interface of the private network is needed.
    let hosts = 0;
    network::within(hosts, |_| {
        let local = start(Settings::new().admin_port((Ipv4Addr::LOCALHOST, 8080).into()));
        let dev = Dev::start(&["--members", "1", "--port", "0"]);
        let connect = &dev.rows()[0].clients;
        let output = |connect: &str, words: &str| command(&dev, connect, words).expect_success(words).stdout;
        output(connect, "cli create /owner named");
        output(&local.connect_string(), "cli create /owner local");

        assert_eq!(
            command(&dev, connect, "backup named").expect_success("backup").stderr,
            ""
        );
        assert_eq!(output(connect, "cli --backup named get /owner"), "named\n");
        // The local server is standalone, and would refuse this.
        output(connect, "rebalance --dry-run");

        output("", "backup local");
        assert_eq!(output(connect, "cli --backup local get /owner"), "local\n");
    });
}

#[test]
fn a_member_list_is_a_properties_file() {
    let dev = Dev::start(&["--members", "1", "--port", "0"]);
    let output = |words: &str| {
        command(&dev, &dev.rows()[0].clients, words)
            .expect_success(words)
            .stdout
    };

    let line = output("cli config").lines().next().unwrap().to_owned();
    // The file has a Latin-1 comment that ends with CR, escaped colons, and a continuation line instead of `=`.
    let escaped = line.replace(':', "\\:").replace('=', " \\\n  ");
    let bytes = [b"# caf\xe9, bar\r", escaped.as_bytes()].concat();
    fs::write(dev.folder.path().join("list"), bytes).unwrap();
    for words in ["reconfig --members list", "cli reconfig -file list"] {
        assert_contains(&output(words), &line);
    }
}
