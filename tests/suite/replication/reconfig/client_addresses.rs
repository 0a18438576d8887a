//! The member list has a client address for all members or for none.
//!
//! Members used to be added with a client port although the others had none. Curator then used only the new ones.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use support::command::run;
use support::ensemble::Ensemble;
use support::peers;
use support::server::free_address;

use super::{LIMIT, reconfig, reconfigurable, refusal, served_list};
use crate::under_test;

/// Returns the line of a fourth member, without a client port.
fn observer_line() -> String {
    format!("server.4={}:{}:observer", free_address(), free_address().port())
}

#[test]
fn a_client_port_for_only_the_new_member_is_refused_and_both_fixes_work() {
    let ensemble = Ensemble::start(&vec![under_test(); 3], reconfigurable());
    let without_port = observer_line();
    let with_port = format!("{without_port};{}", free_address());
    for options in [&["--add", &with_port][..], &["--add", &with_port, "--dry-run"]] {
        let reason = refusal(&reconfig(&ensemble, options));
        assert!(
            reason.contains("server 4 has a client port and server 1 has none"),
            "{reason}"
        );
        assert!(reason.contains("leave the port out of all lines"), "{reason}");
    }
    assert_eq!(served_list(&ensemble, 0).len(), 3);

    reconfig(&ensemble, &["--add", &without_port]).expect_success("no line has a port");
    let all = [ensemble.line(0), ensemble.line(1), ensemble.line(2), with_port].join(",");
    reconfig(&ensemble, &["--add", &all]).expect_success("every line has a port");
}

#[test]
#[ignore = "needs other programs"]
fn curator_takes_all_members_from_the_list_or_none() {
    let ensemble = Ensemble::start(&vec![under_test(); 3], reconfigurable());
    let classes = peers::compile_java("CuratorServers.java");
    let servers_after = |lines: &str| {
        reconfig(&ensemble, &["--add", lines]);
        let mut curator = peers::java(64, Some(&classes));
        curator
            .arg("CuratorServers")
            .arg(ensemble.address(ensemble.wait_for_leader()).to_string());
        let servers = run(&mut curator, LIMIT).expect_success("Curator").stdout;
        servers.matches(':').count()
    };

    let joining = format!("{};{}", observer_line(), free_address());
    assert_eq!(servers_after(&joining), 0);
    let all = [ensemble.line(0), ensemble.line(1), ensemble.line(2), joining].join(",");
    assert_eq!(servers_after(&all), 4);
}

/// A configuration file or a ZooKeeper leader can still provide such a list.
#[test]
fn a_list_with_some_client_ports_causes_a_warning_and_our_client_keeps_its_servers() {
    let mut ensemble = Ensemble::prepare(&vec![under_test(); 3], reconfigurable());
    let line = ensemble.line(0);
    let (key, value) = line.split_once('=').expect("a line has a key");
    for index in 0..3 {
        ensemble.change_settings(index, |settings| settings.without(key).line(key, value));
        ensemble.spawn(index);
    }
    ensemble.wait_until_all_serve();

    let servers = format!("{},{}", ensemble.address(0), ensemble.address(1));
    let mut lock = Command::new(env!("CARGO_BIN_EXE_ringkeeper"));
    lock.args(["lock", "/l", "--server", &servers, "--session-timeout", "10s"]);
    // The job outlasts the session timeout. Its own exit code shows that it was not terminated.
    lock.args(["--", "sh", "-c", "echo held; sleep 12; exit 7"]);
    let mut lock = lock.stdout(Stdio::piped()).spawn().expect("it runs");
    let mut output = BufReader::new(lock.stdout.take().expect("a pipe"));
    output.read_line(&mut String::new()).expect("the job prints a line");

    ensemble.kill(0);
    assert_eq!(
        lock.wait().expect("it is ours").code(),
        Some(7),
        "the job was terminated"
    );
    ensemble
        .member(1)
        .wait_for_log("server.2: has no client port although another line has one");
}
