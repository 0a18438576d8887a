//! `zkCli.sh` and `zkServer.sh` read the settings of ZooKeeper's scripts, and answer like them.

use std::fs::{self, File};

use support::command::{Finished, run, run_with_stdin};
use support::four_letter::ask;
use support::server::Settings;

use super::{Container, LIMIT, USER};
use crate::command_line::assertions::{assert_contains, assert_exit};
use crate::command_line::exit_code;
use crate::command_line::suggested_commands::install_script;
use crate::start;

/// Runs one of the two scripts, as `docker exec` does.
fn exec(container: &Container, script: &str, variables: &[(&str, &str)], words: &[&str]) -> Finished {
    let program = container.path("bin").join(script);
    run(&mut container.exec(&program, variables, words), LIMIT)
}

fn write_java_env(container: &Container, directory: &str, text: &str) {
    fs::create_dir_all(container.path(directory)).expect("the test owns the directory");
    fs::write(container.path(directory).join("java.env"), text).expect("the test owns the directory");
}

/// Regression: the client did not get the flags, and so connected without its login.
#[test]
#[ignore = "needs root"]
fn the_client_keeps_its_user_and_gets_the_flags_of_the_environment_files() {
    let container = Container::new();
    install_script(
        &container.path("bin/ringkeeper"),
        "id -un; echo $CLIENT_JVMFLAGS $JVMFLAGS",
    );
    let variables = [("CLIENT_JVMFLAGS", "-Da"), ("JVMFLAGS", "-Db")];
    let client = |words: &[&str]| exec(&container, "zkCli.sh", &variables, words);
    assert_eq!(client(&[]).stdout, "root\n-Da -Db\n");

    write_java_env(
        &container,
        "conf",
        r#"CLIENT_JVMFLAGS="$CLIENT_JVMFLAGS -Duser=$(id -un)""#,
    );
    assert_eq!(client(&[]).stdout, format!("root\n-Da -Duser={USER} -Db\n"));

    write_java_env(&container, "other", "JVMFLAGS=-Dother");
    let other = container.path("other").display().to_string();
    assert_eq!(client(&["--config", &other]).stdout, "root\n-Da -Dother\n");

    write_java_env(&container, "conf", "CLIENT_JVMFLAGS=-Da -Db");
    assert_exit(&client(&[]), exit_code::USAGE, "without quotes");
}

#[test]
#[ignore = "needs root"]
fn the_scripts_answer_like_zookeepers() {
    let container = Container::new();
    container.install_binary();
    let server = start(Settings::new());
    let here = server.connect_string();

    let srvr = ask(server.address(), "srvr").expect("the server answers");
    let version = srvr.split([' ', ',']).nth(2).expect("the first line has the version");
    let printed = exec(&container, "zkServer.sh", &[], &["version"]).expect_success("version");
    assert_eq!(printed.stdout, format!("Apache ZooKeeper, version {version}\n"));

    let missing = exec(
        &container,
        "zkServer.sh",
        &[("RINGKEEPER_CONNECT", &here)],
        &["status", "none.cfg"],
    );
    assert_exit(&missing, exit_code::FAILURE, "Using config");
    assert_contains(&missing.stdout, "Unable to find either secure or unsecure client port");

    fs::write(container.path("script"), "get /none\nls /\n").expect("the test owns the directory");
    let script = File::open(container.path("script")).expect("the file was written");
    let mut client = container.exec(&container.path("bin/zkCli.sh"), &[], &["-server", &here]);
    let finished = run_with_stdin(&mut client, script, LIMIT).expect_success("the last command");
    assert_eq!(finished.stderr, "Node does not exist: /none\n");
}
