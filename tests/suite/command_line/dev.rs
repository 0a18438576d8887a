//! `ringkeeper dev`: the README, the tutorial, how it stops, and how it fails. No test uses the default ports.

mod addressing;
mod listings;
mod readme;
mod tutorial;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::net::{SocketAddr, TcpListener};
use std::process::{Child, Command, ExitStatus, Stdio};

use support::command::{kill, run, without_host_env};
use support::ensemble::LIMIT;
use support::four_letter::ask;
use support::server::free_address;
use support::wait::until;
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_exit};
use crate::command_line::commands::{binary, ringkeeper, ringkeeper_line};
use crate::command_line::exit_code;

/// The name of the directory for the temporary files of `dev`. Its characters need escaping in a zoo.cfg.
const TMPDIR: &str = "tmp \\ é";

/// A `dev` process with a temporary directory of its own.
struct Dev {
    process: Child,
    folder: TempDir,
}

/// A row of the table that `dev` prints.
struct Row {
    /// The member's client address.
    clients: String,
    pid: String,
    /// The URL of the member's admin page.
    page: String,
}

impl Dev {
    fn spawn(words: &[&str]) -> Dev {
        Dev::spawn_under(&["env"], words)
    }

    /// Starts `dev` through the command `wrapper`.
    fn spawn_under(wrapper: &[&str], words: &[&str]) -> Dev {
        let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        let temporary = folder.path().join(TMPDIR);
        fs::create_dir(&temporary).expect("the test owns the directory");
        let output = File::create(folder.path().join("output")).expect("the test owns the directory");

        let mut command = Command::new(wrapper[0]);
        command.args(&wrapper[1..]).arg(binary());
        command.args(["dev"]).args(words).env("TMPDIR", temporary);
        command
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("the descriptor can be duplicated"))
            .stderr(output);
        let process = without_host_env(&mut command).spawn().expect("the process starts");
        Dev { process, folder }
    }

    /// Starts `dev`, and waits until its members serve.
    fn start(words: &[&str]) -> Dev {
        let mut dev = Dev::spawn(words);
        dev.wait_for("RINGKEEPER_CONNECT=");
        dev
    }

    fn output(&self) -> String {
        fs::read_to_string(self.folder.path().join("output")).expect("the file exists")
    }

    /// Waits until the output has `text` and ends with a complete line. Fails if `dev` exits.
    fn wait_for(&mut self, text: &str) {
        until(text, || {
            let status = self.process.try_wait().expect("the process is our child");
            let output = self.output();
            assert_eq!(status, None, "{output}");
            output.contains(text) && output.ends_with('\n')
        });
    }

    fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for line in self.output().lines() {
            let cells: Vec<&str> = line.split_whitespace().collect();
            if let [_server_id, clients, pid, page] = cells[..]
                && page.starts_with("http://")
            {
                rows.push(Row {
                    clients: clients.into(),
                    pid: pid.into(),
                    page: page.into(),
                });
            }
        }
        rows
    }

    fn signal(&self, name: &str) {
        signal(name, &self.process.id().to_string());
    }

    fn wait(&mut self) -> ExitStatus {
        until("dev exits", || {
            self.process.try_wait().expect("the process is our child").is_some()
        });
        self.process.wait().expect("the process is our child")
    }

    /// Returns whether a member still runs, which is any process whose command line names our directory. A zombie has
    /// no command line, so it is not counted.
    fn has_members(&self) -> bool {
        let name = self.folder.path().file_name().expect("the path has a name");
        let name = name.to_string_lossy();

        let mut processes = fs::read_dir("/proc").expect("/proc is mounted").flatten();
        processes.any(|process| {
            let command_line = fs::read_to_string(process.path().join("cmdline"));
            command_line.is_ok_and(|line| line.contains(&*name))
        })
    }

    fn assert_nothing_is_left(&self) {
        assert!(!self.has_members());
        let files = fs::read_dir(self.folder.path().join(TMPDIR)).expect("the directory exists");
        assert_eq!(files.count(), 0);
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        // The process may already have exited.
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn signal(name: &str, pid: &str) {
    run(kill().args([&format!("-{name}"), pid]), LIMIT).expect_success("kill");
}

#[test]
fn operator_commands_need_no_credentials() {
    let dev = Dev::start(&["--port", "0"]);
    let server = &dev.rows()[0].clients;
    let run = |line: &str| ringkeeper_line(&format!("{line} --server {server}"), None);

    // A member may still be catching up.
    for line in ["transfer-leader", "cli top"] {
        until(line, || run(line).status.success());
    }
    until("all serve", || run("status --all").status.success());

    let list = run("reconfig --remove 3").expect_success("reconfig").stdout;
    assert_eq!(list.matches("server.").count(), 2, "{list}");
}

#[test]
fn one_member_serves_next_to_a_taken_port_and_every_signal_cleans_up() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let port = taken.local_addr().expect("the listener is bound").port().to_string();
    for name in ["TERM", "HUP"] {
        let mut dev = Dev::start(&["--members", "1", "--port", &port]);
        assert_contains(&dev.output(), &format!("port {port} is not available"));
        let address = dev.rows()[0].clients.parse().expect("the text is an address");
        let metrics = ask(address, "mntr").expect("the server serves");
        assert_contains(&metrics, "zk_server_state\tleader");

        dev.signal(name);
        assert!(dev.wait().success(), "{}", dev.output());
        dev.assert_nothing_is_left();
    }
}

/// Regression: each released its ports before its members listened, so several chose the same ones, and one failed.
#[test]
fn ensembles_that_start_together_all_serve() {
    let port = free_address().port().to_string();
    let mut devs = [(); 4].map(|()| Dev::spawn(&["--members", "1", "--port", &port]));

    let mut addresses = BTreeSet::new();
    for dev in &mut devs {
        dev.wait_for("RINGKEEPER_CONNECT=");
        addresses.insert(dev.rows().remove(0).clients);
    }
    assert_eq!(addresses.len(), devs.len(), "{addresses:?}");
    assert!(addresses.contains(&format!("127.0.0.1:{port}")), "{addresses:?}");
}

/// A member that is down does not listen, like one that is still starting. Another `dev` used to take its port.
#[test]
fn a_port_stays_reserved_while_its_member_does_not_listen() {
    let mut first = Dev::start(&["--members", "1", "--port", &free_address().port().to_string()]);
    let member = first.rows().remove(0);
    let address: SocketAddr = member.clients.parse().expect("the text is an address");
    signal("KILL", &member.pid);
    first.wait_for("member 1 has exited");

    let second = Dev::start(&["--members", "1", "--port", &address.port().to_string()]);
    assert_ne!(second.rows()[0].clients, member.clients);

    first.signal("USR1");
    until("the member serves again", || {
        ask(address, "mntr").is_ok_and(|metrics| metrics.contains("zk_server_state\tleader"))
    });
}

#[test]
fn a_property_takes_effect_or_causes_a_warning() {
    let words =
        "--members 1 --port 0 -DtickTime=500 -Dzookeeper.4lw.commands.whitelist=ruok -Dzookeeper.admin.serverPort=1";
    let words: Vec<&str> = words.split(' ').collect();
    let dev = Dev::start(&words);

    let address = dev.rows()[0].clients.parse().unwrap();
    assert_contains(&ask(address, "conf").unwrap(), "tickTime=500\n");
    assert_contains(&ask(address, "mntr").unwrap(), "not in the whitelist");
    assert_contains(&dev.output(), "warning: -Dzookeeper.admin.serverPort: has no effect");
}

#[test]
fn sighup_is_ignored_under_nohup() {
    let mut dev = Dev::spawn_under(&["nohup"], &["--members", "1", "--port", "0"]);
    dev.wait_for("RINGKEEPER_CONNECT=");
    dev.signal("HUP");

    // `dev` still runs, so it reports the member's exit and restarts it.
    signal("KILL", &dev.rows()[0].pid);
    dev.wait_for("member 1 has exited");
    dev.signal("USR1");
    dev.wait_for("member 1 is restarted");
}

#[test]
fn no_member_survives_sigkill() {
    let dev = Dev::start(&["--members", "2", "--port", "0"]);
    assert!(dev.has_members());
    dev.signal("KILL");
    until("the members are gone", || !dev.has_members());
}

#[test]
fn a_failed_start_reports_the_log_and_cleans_up() {
    let mut dev = Dev::spawn(&["--port", "0", "-Dringkeeper.runtime=none"]);
    assert_eq!(dev.wait().code(), Some(exit_code::FAILURE));
    let output = dev.output();
    assert_contains(&output, "did not start");
    assert_contains(&output, "ringkeeper.runtime");
    dev.assert_nothing_is_left();
}

#[test]
fn a_port_that_stays_taken_ends_the_attempts() {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let taken_port = taken.local_addr().expect("the listener is bound").port();
    let proxy_port = format!("-Dringkeeper.proxyProtocolPort={taken_port}");
    let senders = "-Dringkeeper.proxyProtocolSenders=127.0.0.1";

    let mut dev = Dev::spawn(&["--members", "1", "--port", "0", &proxy_port, senders]);
    assert_eq!(dev.wait().code(), Some(exit_code::FAILURE));
    assert_contains(&dev.output(), "Address already in use");
    dev.assert_nothing_is_left();
}

#[test]
fn a_bad_count_is_a_usage_error() {
    for count in ["0", "10", "-1", "three", "999"] {
        let finished = ringkeeper(&["dev", "--port", "0", &format!("--members={count}")], None);
        assert_exit(&finished, exit_code::USAGE, "--members");
    }
}
