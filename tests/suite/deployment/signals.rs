//! Signals that do not stop the server, and those that a container's first process gets while it starts.
//!
//! Like ZooKeeper's JVM, the server prints the state of its threads on SIGQUIT, and survives a SIGHUP that was
//! ignored when it started. SIGTERM and SIGINT are tested in `commands`.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use proto::record::NO_WATCH;
use rustix::fs::OFlags;
use support::client::Session;
use support::command::{kill, run};
use support::ensemble::{self, Ensemble};
use support::four_letter::ask;
use support::http::{get_as, post};
use support::needs;
use support::server::{Kind, Server, Settings, free_address};
use support::wait::{self, until};
use support::wire::create_mode::PERSISTENT;
use support::wire::{code, opcode, record};
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_lacks};
use crate::command_line::suggested_commands::install_script;
use crate::under_test;

const LIMIT: Duration = Duration::from_secs(30);

fn start() -> Server {
    let kind = Kind::Ringkeeper(env!("CARGO_BIN_EXE_ringkeeper").into());
    Server::start(&kind, Settings::new())
}

/// Installs a wrapper script that runs one line of shell and then executes the server.
fn install_wrapper(folder: &TempDir, line: &str) -> PathBuf {
    let path = folder.path().join("ringkeeper");
    let lines = format!("{line}\nexec '{}' \"$@\"", env!("CARGO_BIN_EXE_ringkeeper"));
    install_script(&path, &lines);
    path
}

/// SIGQUIT used to stop the server, just when an operator was investigating a problem.
#[test]
fn sigquit_reports_each_executors_state_and_the_server_keeps_serving() {
    // The report is printed regardless of the log level.
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    let quiet = install_wrapper(&folder, "export RINGKEEPER_LOG=error");
    let server = Server::start(&Kind::Ringkeeper(quiet), Settings::new());
    let mut session = Session::open(server.address());
    session.create("/before", b"", PERSISTENT).expect("the server serves");

    let expected = [
        "serve: mode standalone, ",
        " 1 sessions, ",
        "last answered CREA",
        "replica: alone, ",
        "log: ",
    ];

    // Send the signal repeatedly, because a stalled host may keep a role from reporting in time.
    until("every role has answered", || {
        server.send_signal("QUIT");
        let log = server.log();
        expected.iter().all(|part| log.contains(part))
    });
    session
        .create("/after", b"", PERSISTENT)
        .expect("the server still serves");
}

#[test]
fn unused_signals_do_not_stop_the_server() {
    let server = start();
    for signal in ["USR1", "USR2", "PIPE"] {
        server.send_signal(signal);
    }

    until("the server logs that it ignores the signals", || {
        let log = server.log();
        log.contains("ignoring SIGUSR1") && log.contains("ignoring SIGUSR2")
    });
    Session::open(server.address())
        .create("/after", b"", PERSISTENT)
        .expect("the server still serves");
}

/// Regression: the kernel discarded the signal, so the server finished its import, and served until it was killed.
#[test]
#[ignore = "needs root"]
fn sigterm_ends_a_containers_first_process_while_it_starts() {
    needs::namespaces();
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    // The server waits for its configuration for as long as this pipe is open.
    let pipe = folder.path().join("zoo.cfg");
    run(Command::new("mkfifo").arg(&pipe), LIMIT).expect_success("mkfifo");
    let mut command = Command::new("unshare");
    command.args(["--pid", "--kill-child", env!("CARGO_BIN_EXE_ringkeeper"), "server"]);
    let mut unshare = command.arg(&pipe).spawn().expect("unshare is in util-linux");

    let mut options = File::options();
    options.write(true).custom_flags(OFlags::NONBLOCK.bits().cast_signed());
    let _writer = wait::value("the server reads its configuration", || options.open(&pipe).ok());
    let children = format!("/proc/{0}/task/{0}/children", unshare.id());
    let server_id = fs::read_to_string(children).expect("unshare waits for the server");
    run(kill().args(["-TERM", server_id.trim()]), LIMIT).expect_success("kill");

    let status = wait::value("the server exits", || unshare.try_wait().expect("it is our child"));
    assert_eq!(status.code(), Some(143));
}

/// Regression: the server ignored the signal, and kept writing to the rotated file.
#[test]
fn under_nohup_a_hangup_only_reopens_the_audit_log() {
    let folder = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
    // The wrapper makes the server inherit an ignored SIGHUP, as `nohup` does.
    let wrapper = install_wrapper(&folder, "trap '' HUP");
    let audit_file = folder.path().join("audit.log");
    let admin = free_address();
    let settings = Settings::new()
        .admin_port(admin)
        .line("audit.enable", true)
        .line("ringkeeper.audit.file", audit_file.display());
    let mut server = Server::start(&Kind::Ringkeeper(wrapper), settings);

    fs::rename(&audit_file, folder.path().join("audit.log.1")).expect("the test owns the directory");
    server.send_signal("HUP");
    until("the audit log is created again", || audit_file.exists());

    // After a restore, the server executes itself again, and must still know that it runs under nohup.
    let (_, _, snapshot) = get_as(admin, "/commands/snapshot", Some("ip"));
    assert_eq!(post(admin, "/commands/restore", &snapshot).0, 200);
    until("the server has restarted", || {
        server.log().matches("serving clients").count() == 2
    });
    server.send_signal("HUP");
    until("both signals are logged", || {
        server.log().matches("under nohup").count() == 2
    });
    assert_eq!(server.ended(), None, "{}", server.log_tail(20));
    assert_lacks(&server.log(), "configuration reloaded");
}

#[test]
fn sighup_applies_reloadable_settings_and_logs_the_others() {
    let server = start();
    let path = server.config_path();
    let text = fs::read_to_string(&path).expect("it was started with it");

    let reload = |lines: &str, expected_log: &str| {
        fs::write(&path, format!("{text}\n{lines}\n")).expect("the test owns the directory");
        server.send_signal("HUP");
        until(expected_log, || server.log().contains(expected_log));
    };

    reload("maxClientCnxns=7\ntickTime=2345", "tickTime: 2345, was ");
    until("the new limit takes effect", || {
        ask(server.address(), "conf").is_ok_and(|conf| conf.contains("maxClientCnxns=7\n"))
    });

    reload("maxClientCnxns=many", "keeping the current settings");
    let conf = ask(server.address(), "conf").expect("the server still serves");
    assert_contains(&conf, "maxClientCnxns=7\n");
    assert_lacks(&conf, "2345");

    let logins = server.directory().join("logins");
    fs::write(&logins, "Server { a.DigestLoginModule required user_bob=\"pw\"; };")
        .expect("the test owns the directory");

    let lines = format!(
        "ringkeeper.loginFile={}\nsessionRequireClientSASLAuth=true",
        logins.display()
    );
    reload(&lines, "sessionRequireClientSASLAuth: true, was false");
    assert_lacks(&server.log(), "was false: takes effect only after a restart");

    until("anonymous clients are rejected", || {
        let reply = Session::open(server.address()).try_call(opcode::EXISTS, &record::read("/", NO_WATCH));
        let is_served = reply.is_ok_and(|reply| reply.err == code::OK);
        !is_served
    });
}

/// Regression: the lines that the member itself had rewritten were reported as needing a restart.
#[test]
fn a_reload_does_not_warn_of_a_member_list_that_the_member_has_moved_to_its_own_file() {
    let settings = ensemble::Settings::new().line("reconfigEnabled", true);
    let ensemble = Ensemble::start(&[under_test(), under_test()], settings);
    let member = ensemble.member(0);
    until("the member has rewritten its file", || {
        fs::read_to_string(member.config_path()).is_ok_and(|text| text.contains("dynamicConfigFile"))
    });

    member.send_signal("HUP");
    member.wait_for_log("configuration reloaded");
    assert_lacks(&member.log(), "only after a restart");
}
