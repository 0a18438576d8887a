//! The file name `-` means standard input or standard output in every command, and never a file.

use std::fs::{self, File};
use std::process::Command;
use std::time::Duration;

use support::command::{Finished, run_with_stdin};
use support::server::{Server, Settings};
use tempfile::TempDir;

use crate::command_line::assertions::{assert_contains, assert_exit, assert_failed, assert_refused};
use crate::command_line::commands::binary;
use crate::command_line::exit_code;
use crate::start;

const LIMIT: Duration = Duration::from_secs(60);
const BENCH: &str = "bench --time 200ms --warm-up 0 --rate 50 --nodes 4 --sessions 1";

/// A server, and an empty directory in which commands run.
struct Workplace {
    server: Server,
    folder: TempDir,
}

impl Workplace {
    fn new() -> Workplace {
        Workplace {
            server: start(Settings::new()),
            folder: TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made"),
        }
    }

    /// Runs a command, and checks that it leaves no file named `-`.
    fn run(&self, line: &str, input: &str) -> Finished {
        let finished = self.run_unchecked(line, input);
        assert!(!self.folder.path().join("-").exists(), "{line}: {finished:?}");
        finished
    }

    fn run_unchecked(&self, line: &str, input: &str) -> Finished {
        let path = self.server.directory().join("input");
        fs::write(&path, input).expect("the test owns the directory");
        let mut command = Command::new(binary());
        command.args(line.split(' ')).current_dir(&self.folder);
        command.env("RINGKEEPER_CONNECT", self.server.connect_string());
        run_with_stdin(&mut command, File::open(path).expect("the file was written"), LIMIT)
    }

    fn stdout_of(&self, line: &str, input: &str) -> String {
        self.run(line, input).expect_success(line).stdout
    }
}

/// Regression: `cli export /app - >backup` left `backup` empty, and wrote a file named `-`.
#[test]
fn an_export_goes_to_standard_output() {
    let place = Workplace::new();
    place.stdout_of("cli create -p /app/key value", "");
    let exported = place.stdout_of("cli export /app -", "");
    assert_eq!(exported, place.stdout_of("cli export /app", ""));
    assert_refused(&place.run("cli export -c /app -", ""), "name the file");

    place.run_unchecked("cli export /app ./-", "").expect_success("export");
    place.run_unchecked("cli import ./- /copy", "").expect_success("import");
    let saved = fs::read_to_string(place.folder.path().join("-")).expect("the file was written");
    assert_eq!(saved, exported);
}

#[test]
fn a_template_is_rendered_from_standard_input_to_standard_output() {
    let place = Workplace::new();
    place.stdout_of("config set /c pool=20", "");
    assert_eq!(
        place.stdout_of("config render /c - --to -", "pool {{ pool }}\n"),
        "pool 20\n"
    );

    for options in [
        "--to - --check true",
        "--to - --mode 644",
        "--to - -- true",
        "--to out --watch",
    ] {
        let refused = place.run(&format!("config render /c - {options}"), "");
        assert_exit(&refused, exit_code::USAGE, "name a file");
    }
}

#[test]
fn one_output_of_a_benchmark_replaces_its_table() {
    let place = Workplace::new();
    let json = place.stdout_of(&format!("{BENCH} --file - --json -"), "mix = \"get\"\n");
    let pages = [
        place.stdout_of("bench report - --html -", &json),
        place.stdout_of(&format!("{BENCH} --html -"), ""),
    ];
    for page in pages {
        assert!(page.starts_with("<!DOCTYPE") && page.ends_with("</html>\n"), "{page}");
    }

    let log = place.stdout_of(&format!("{BENCH} --hdr -"), "");
    assert_contains(&log, "Tag=");
    assert!(log.lines().all(|line| line.starts_with(['#', 'T'])), "{log}");

    let refused = place.run(&format!("{BENCH} --hdr - --json"), "");
    assert_exit(&refused, exit_code::USAGE, "only one of");
}

#[test]
fn settings_and_credentials_are_read_from_standard_input() {
    let place = Workplace::new();
    let whoami = place.stdout_of("cli --auth-file - whoami", "digest:bob:pw\n");
    assert_contains(&whoami, "bob");

    let settings = place.stdout_of("check-config -", "dataDir=data\nclientPort=2181\ntickTime=1500\n");
    assert_contains(&settings, "tickTime=1500");

    assert_failed(&place.run("reconfig --members -", "server.1=a:1:2\n"), "is standalone");
    assert_failed(&place.run("cli --tls - ls /", "nonsense\n"), "is not a key store");
}

/// The second reader would get nothing, and so push an empty item or run an empty script.
#[test]
fn standard_input_has_only_one_reader() {
    let place = Workplace::new();
    for line in ["queue push /q", "queue push /q --lines", "cli", "cli create /q -f -"] {
        let refused = place.run(&format!("{line} --auth-file -"), "digest:bob:pw\n");
        assert_refused(&refused, "only one value");
    }
    assert_eq!(place.stdout_of("cli ls /", ""), "[zookeeper]\n");
}

#[test]
fn a_directory_or_a_file_that_is_read_again_cannot_be_a_stream() {
    let place = Workplace::new();
    let zoo_cfg = place.server.config_path().display().to_string();
    let lines = [
        format!("backup --server {} -", place.server.connect_string()),
        format!("export {zoo_cfg} -"),
        format!("import - {zoo_cfg}"),
        format!("restore - {zoo_cfg}"),
        format!("tune --write - {zoo_cfg}"),
        format!("{BENCH} --disk -"),
    ];
    let fixed = [
        "verify -",
        "cli --backup - ls /",
        "server -",
        "repair -",
        "proxy --config -",
        "proxy --tls -",
    ];
    for line in lines.iter().map(String::as_str).chain(fixed) {
        assert_exit(&place.run(line, ""), exit_code::USAGE, "write ./-");
    }
}
