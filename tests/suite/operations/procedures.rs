//! Runs procedures of the operating guides as they are written, on three hosts with the default addresses and ports.

mod machine;

use std::fs;
use std::path::Path;

use support::client::{Handshake, Session};
use support::network;
use support::wait::{self, until};
use support::wire::create_mode::EPHEMERAL;

use self::machine::Machine;
use crate::command_line::assertions::{assert_contains, assert_refused};

const GUIDES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/operating");
const CLIENT_PORT: u16 = 2181;
/// Settings that keep a busy test machine from causing the end of a session.
const LONG_TIMEOUTS: &str = "maxSessionTimeout=300000\n";

/// Returns the code blocks in the section `## heading` of a page in docs/operating.
fn code_blocks<const COUNT: usize>(page: &str, heading: &str) -> [String; COUNT] {
    let text = fs::read_to_string(Path::new(GUIDES).join(page)).expect("the page exists");
    let section = text
        .split("\n## ")
        .find(|section| section.lines().next() == Some(heading));
    let section = section.unwrap_or_else(|| panic!("{page} has no section {heading:?}"));

    let mut blocks = Vec::new();
    for fenced in section.split("```").skip(1).step_by(2) {
        let (_language, code) = fenced.split_once('\n').expect("a fence ends its line");
        blocks.push(code.to_owned());
    }
    blocks.try_into().expect("the test knows every block of the section")
}

/// Follows "Starting an ensemble".
fn start_ensemble(machines: &[Machine]) {
    let [zoo_cfg, start, status] = code_blocks("ensembles.md", "Starting an ensemble");
    for (id, machine) in (1..).zip(machines) {
        machine.configure(&format!("{zoo_cfg}{LONG_TIMEOUTS}"));
        let start = start.replace("echo 1", &format!("echo {id}"));
        machine.run(&start).expect_success(&start);
    }
    until("all members serve", || machines[2].run(&status).status.success());
}

/// Regression: the page drained a member from another host, which cannot reach the admin port by default.
#[test]
#[ignore = "needs root"]
fn the_documented_rolling_restart_works_with_the_default_admin_address() {
    network::within(3, |network| {
        let machines = Machine::all_in(network);
        let address = |index: usize| network.hosts()[index % 3].at(CLIENT_PORT);
        start_ensemble(&machines);

        let remote_drain = machines[1].run("ringkeeper drain 1 --server one.example:2181");
        assert_refused(&remote_drain, "on that server's host (one.example)");

        let long_timeout = Handshake {
            timeout_ms: 300_000,
            ..Handshake::default()
        };
        let mut session = Session::handshake(address(0), &long_timeout).expect("the member serves");
        session.create("/held", b"", EPHEMERAL).expect("the member serves");

        let [restart] = code_blocks("ensembles.md", "Rolling restarts");
        for (index, machine) in machines.iter().enumerate() {
            let old_process = machine.server_process_id();
            let restarted = machine.run(&restart).expect_success(&restart);
            assert_contains(&restarted.stdout, "127.0.0.1:8080 is drained");
            assert_ne!(machine.server_process_id(), old_process);

            // The client moves to the member that is restarted next.
            session = wait::value("the session resumes", || session.reattach(address(index + 1)).ok());
        }
        let owner = session.exists("/held", false).map(|stat| stat.ephemeral_owner);
        assert_eq!(owner, Ok(session.id()));

        let [rebalance, _with_reachable_admin_ports] = code_blocks("load-balancing.md", "Rebalancing");
        let rebalanced = machines[0].run(&rebalance).expect_success(&rebalance);
        assert_contains(&rebalanced.stdout, "the members are even");
        assert_eq!(rebalanced.stderr, "");
    });
}
