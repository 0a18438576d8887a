//! Runs the example commands of each documentation page in order, and compares their output with the page.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use support::command::run;
use support::server::Settings;

use crate::start;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(60);

/// A command and its expected output, with stdout and stderr combined as in a terminal.
#[derive(Debug, PartialEq, Eq)]
struct Example {
    command: String,
    answer: String,
}

/// Extracts the examples from `console` code blocks. A command follows `$ `, and its output is on the lines below.
fn examples(page: &str) -> Vec<Example> {
    let mut found: Vec<Example> = Vec::new();
    let mut is_console = false;
    for line in page.lines() {
        if line.starts_with("```") {
            is_console = line == "```console";
        } else if is_console {
            match (line.strip_prefix("$ "), found.last_mut()) {
                (Some(command), _) => found.push(Example { command: command.to_owned(), answer: String::new() }),
                (None, Some(last)) => last.answer += &format!("{line}\n"),
                (None, None) => panic!("output without a command: {line}"),
            }
        }
    }
    found
}

fn check(page: &str) {
    let server = start(Settings::new());
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs").join(page);
    let examples = examples(&fs::read_to_string(path).expect("it is in the repository"));
    assert!(!examples.is_empty(), "{page} has no command that could be run");
    let binary = PathBuf::from(env!("CARGO_BIN_EXE_ringkeeper"));
    let folder = binary.parent().expect("it is in one").display().to_string();
    let search = std::env::var("PATH").expect("there is one");
    for Example { command, answer } in examples {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec 2>&1; {command}")]).stdin(Stdio::null()).current_dir(server.directory());
        shell.env("PATH", format!("{folder}:{search}")).env("RINGKEEPER_CONNECT", server.connect_string());
        // Turn logging off, because log lines contain timestamps.
        shell.env("RINGKEEPER_LOG", "off");
        let finished = run(&mut shell, LIMIT);
        assert_eq!(finished.stdout.trim_end(), answer.trim_end(), "{page}: {command}");
    }
}

#[test]
fn documented_commands_print_the_documented_output() {
    ["locks.md", "elections.md", "queues.md", "services.md", "shared-config.md", "cli.md"].into_iter().for_each(check);
}
