//! `ringkeeper doctor` writes one file with all diagnostic information and no secrets.

use std::fs;

use support::client::Session;
use support::server::{Server, Settings, free_address};
use support::wait::until;
use support::wire::create_mode::PERSISTENT;

use crate::command_line::assertions::assert_contains;
use crate::command_line::commands::ringkeeper;
use crate::under_test;

fn doctor_report(server: &Server) -> String {
    let output = server.directory().join("report.txt");
    let arguments = ["doctor", "--output", &output.display().to_string()];
    ringkeeper(&arguments, Some(&server.config_path())).expect_success("doctor");
    fs::read_to_string(&output).expect("it was written")
}

#[test]
fn doctor_reports_on_running_and_stopped_servers() {
    let settings = Settings::new()
        .admin_port(free_address())
        .property("zookeeper.no.such.key", 1)
        .line("DigestAuthenticationProvider.superDigest", "super:nobodys-business");
    let mut server = Server::start(&under_test(), settings);
    Session::open(server.address())
        .create("/a", b"of-a-customer", PERSISTENT)
        .expect("it serves");
    server.send_signal("USR1");
    until("the signal is handled", || server.log().contains("ignoring SIGUSR1"));

    let text = doctor_report(&server);
    for part in [
        "==== host\n",
        "clientPort=",
        "DigestAuthenticationProvider.superDigest=<hidden>",
        "\"znode_count\": 6",
        "ignoring SIGUSR1",
        "Mode: standalone",
        "version-2/ringkeeper/log/segment.",
        "==== host check (ringkeeper tune)\n",
    ] {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
    assert!(!text.contains("nobodys-business"), "{text}");
    assert!(!text.contains("of-a-customer"), "{text}");

    server.kill();
    let text = doctor_report(&server);
    assert!(text.contains("request failed: "), "{text}");
    assert!(text.contains("clientPort="), "{text}");

    fs::write(server.config_path(), "clientPort=many\n").expect("the test owns it");
    assert!(doctor_report(&server).contains("==== configuration errors\n"));
}

#[test]
fn doctor_reports_passwords_that_any_client_can_compute() {
    const KEY: &str = "ringkeeper.sessionPasswords";
    let settings = Settings::new().admin_port(free_address()).line(KEY, "computed");
    let mut server = Server::start(&under_test(), settings);
    let older = Session::open(server.address());
    assert_contains(
        &doctor_report(&server),
        "any client can compute the password of a new session",
    );

    server.terminate();
    server.change_settings(|settings| settings.without(KEY));
    server.restart();
    assert_contains(&doctor_report(&server), "those of older sessions (1 open)");

    older.reattach(server.address()).expect("it serves").close();
    assert_contains(&doctor_report(&server), "==== session passwords\n\nall are secret\n");
}
