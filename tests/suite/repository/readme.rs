//! Runs the transcript in README.md against a new server, and compares the output byte for byte.

use std::env;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use support::command::run;
use support::server::Settings;

use crate::start;

/// How long a command may take. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(60);

/// Returns the contents of the README's only `console` code block.
fn transcript() -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("README.md");
    let readme = fs::read_to_string(path).expect("README.md is readable");
    let (_, rest) = readme
        .split_once("```console\n")
        .expect("README.md has a console block");
    let (block, rest) = rest.split_once("```").expect("the console block is closed");
    assert!(
        !rest.contains("```console"),
        "README.md has a second console block, which this test does not run"
    );
    block.to_owned()
}

#[test]
fn readme_transcript_matches_the_real_output() {
    let expected = transcript();
    let commands: Vec<&str> = expected.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    assert!(!commands.is_empty(), "the transcript has no commands");

    let server = start(Settings::new());
    let folder = Path::new(env!("CARGO_BIN_EXE_ringkeeper"))
        .parent()
        .expect("the binary is in a directory");
    let search_path = format!("{}:{}", folder.display(), env::var("PATH").expect("PATH is set"));

    let mut actual = String::new();
    for command in commands {
        // Combine stdout and stderr as a terminal does. Logging stays at its default, as it is for the reader.
        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("exec 2>&1; {command}")])
            .stdin(Stdio::null())
            .current_dir(server.directory())
            .env("PATH", &search_path)
            .env("RINGKEEPER_CONNECT", server.connect_string())
            .env_remove("RINGKEEPER_LOG");
        let finished = run(&mut shell, LIMIT).expect_success(command);
        actual += &format!("$ {command}\n{}", finished.stdout);
    }

    assert_eq!(
        actual, expected,
        "the transcript in README.md differs from the real output"
    );
}
