//! Runs the example commands of each documentation page in order, and compares their output with the page.

use std::time::Duration;

use support::server::Settings;
use support::transcript::Transcript;
use support::{command, peers};

use crate::command_line::commands::ringkeeper_line;
use crate::start;

/// The pages whose commands need only a new standalone server.
const PAGES: [&str; 7] = [
    "applications/cli.md",
    "applications/coordination.md",
    "applications/locks.md",
    "applications/queues.md",
    "applications/service-discovery.md",
    "applications/shared-config.md",
    "reference/cli.md",
];

#[test]
fn documented_commands_print_the_documented_output() {
    for page in PAGES {
        let server = start(Settings::new());
        Transcript::page(env!("CARGO_BIN_EXE_ringkeeper"), page)
            .server(server.connect_string())
            .finish();
    }
}

/// The page promises that a program's token and that of `ringkeeper lock` are on one scale.
#[test]
#[ignore = "needs other programs"]
fn the_python_lock_example_shares_its_fencing_tokens_with_the_command() {
    let program = include_str!("../../../docs/examples/lock.py");
    assert!(
        include_str!("../../../docs/applications/locks.md").contains(program),
        "the page lacks docs/examples/lock.py"
    );

    let server = start(Settings::new());
    let token_of_program = || {
        let mut python = peers::python();
        python
            .args(["-c", program])
            .env("RINGKEEPER_CONNECT", server.connect_string());
        let finished = command::run(&mut python, Duration::from_secs(120)).expect_success("lock.py");
        last_number(&finished.stdout)
    };

    let token_of_command = || {
        let line = format!(
            "lock --server {} /billing/lock -- printenv RINGKEEPER_FENCE",
            server.connect_string()
        );
        last_number(&ringkeeper_line(&line, None).expect_success("lock").stdout)
    };

    let tokens = [token_of_program(), token_of_command(), token_of_program()];
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

fn last_number(output: &str) -> u64 {
    output
        .split_whitespace()
        .last()
        .and_then(|word| word.parse().ok())
        .expect("the output ends with a number")
}
