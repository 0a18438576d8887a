//! Health checks, and load balancing across commands.

use std::fs;

use support::needs;
use support::wait::until;

use super::Scripts;
use crate::command_line::exit_code;

/// A check that hangs, with a child, an orphan, and a process in another session. Each appends its id to `pids`.
const HANGING: &str = "hang() { $1 sh -c 'echo $$ >> pids; exec sleep 600'; }; hang & (hang &); hang setsid & hang";

fn process_exists(pid: &str) -> bool {
    fs::exists(format!("/proc/{pid}")).expect("/proc is mounted")
}

/// Regression: only the shell was killed, so each round leaked the processes that it had started.
#[test]
fn a_hanging_check_is_killed_with_all_its_processes() {
    let scripts = Scripts::new();
    fs::write(scripts.directory.path().join("check"), HANGING).unwrap();

    let register = scripts.spawn("register", "discover register /s --check 'sh check' --every 500ms");
    scripts.wait_for_text("register.err", "did not finish within 500ms");

    let processes_per_round = 4;
    until("two rounds", || {
        scripts.read("pids").lines().count() >= 2 * processes_per_round
    });
    let pids = scripts.read("pids");
    until("the end of the earlier checks", || !pids.lines().any(process_exists));

    drop(register);
    until("the end of the last check", || {
        !scripts.read("pids").lines().any(process_exists)
    });
}

#[test]
fn a_check_that_never_succeeds_is_reported_with_its_exit_status() {
    let scripts = Scripts::new();
    let words = "discover register /s --check 'echo discarded; echo why >&2; exit 7' --every 1";
    let _register = scripts.spawn("register", words);
    scripts.wait_for_text("register.err", "failed with exit status 7");
    scripts.wait_for_text("register.err", "why\n");
    assert_eq!(scripts.read("register.out"), "");

    scripts.assert_exit(
        "$RK discover register /s --check true --every 0",
        exit_code::USAGE,
        "at least 100ms",
    );
}

#[test]
#[ignore = "needs root"]
fn a_check_runs_without_proc() {
    needs::namespaces();
    let scripts = Scripts::new();
    let service = "until $RK discover pick /s 2> /dev/null; do sleep 0.1; done";
    let script = format!("unshare -pf $RK discover register /s --address host --check true -- sh -c '{service}'");
    assert_eq!(scripts.stdout(&script), "host\n");
}

/// Regression: every command started a new rotation, and printed the first instance.
#[test]
fn round_robin_continues_across_commands_and_follows_the_weights() {
    let scripts = Scripts::new();
    // Instance a has its weight in the payload, as earlier releases wrote it.
    scripts.stdout(
        r#"$RK cli create /s; $RK cli create /s/a '{"address":"a","payload":{"weight":2}}'
        $RK cli create /s/b '{"address":"b","weight":3}'; $RK cli create /s/c '{"address":"c"}'"#,
    );

    // The weights are 2, 3 and the default 1, so six picks are one whole rotation.
    let pick = "$RK discover pick /s --by round-robin";
    let output = scripts.stdout(&format!("for _ in $(seq 6); do {pick} & done | sort"));
    assert_eq!(output, "a\na\nb\nb\nb\nc\n");

    scripts.stdout("$RK cli setAcl /s world:anyone:r");
    let picked = scripts.assert_exit(pick, 0, "starts at a random instance");
    assert_eq!(picked.len(), "a\n".len());
}

/// Regression: such an address passed through a template, and added directives to nginx's configuration.
#[test]
fn an_instance_with_a_line_break_in_its_address_is_invalid() {
    let scripts = Scripts::new();
    let template = "{% for instance in discover('/s') %}server {{ instance.address }};{% endfor %}";
    fs::write(scripts.directory.path().join("template"), template).unwrap();
    scripts.stdout(
        r#"$RK cli create /s; $RK cli create /s/good '{"address":"good"}'; $RK config set /c a=1
        $RK cli create /s/bad '{"address":"a;\ninclude /etc/passwd"}'"#,
    );

    assert_eq!(
        scripts.stdout("$RK config render /c template").trim_end(),
        "server good;"
    );
    let listed = scripts.assert_exit("$RK discover list /s", 0, "bad is not a valid instance");
    assert_eq!(listed.lines().count(), 1, "{listed}");

    for option in ["--address 'a\nb'", "--uri 'a\nb'"] {
        let script = format!("$RK discover register /s {option} -- true");
        scripts.assert_exit(&script, exit_code::RECIPE_FAILED, r"contains '\n'");
    }
}
