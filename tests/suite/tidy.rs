//! Checks the conventions of the source tree that rustfmt, clippy and rustc do not.
//!
//! Each test lists all violations that it finds, so one run shows everything.

mod crates;
mod cycles;
mod docs;
mod functions;
mod owners;
mod readability;
mod settings;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The longest Rust file, including its tests.
const FILE_LINES_MAX: usize = 600;
/// The longest file in another language.
const FOREIGN_LINES_MAX: usize = 700;
/// Folders with generated or captured files.
const SKIPPED: [&str; 6] = [
    "target",
    ".git",
    "corpus",
    "artifacts",
    "testdata",
    "proptest-regressions",
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the files with one of these endings, by their path from the root.
fn files(extensions: &[&str]) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut folders = vec![root()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the checkout is readable").flatten() {
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            if path.is_dir() {
                if !SKIPPED.contains(&name.as_str()) {
                    folders.push(path);
                }
            } else if extensions.iter().any(|extension| name.ends_with(extension))
                && let Ok(text) = fs::read_to_string(&path)
            {
                found.insert(relative(&path), text);
            }
        }
    }
    assert!(!found.is_empty(), "no file ends with {extensions:?}");
    found
}

fn relative(path: &Path) -> String {
    path.strip_prefix(root())
        .expect("found below the root")
        .to_string_lossy()
        .into_owned()
}

fn rust_files() -> BTreeMap<String, String> {
    files(&[".rs"])
}

fn assert_no_problems(problems: Vec<String>) {
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

/// Returns the lines before a file's inline test module.
fn without_tests(text: &str) -> impl Iterator<Item = &str> {
    let foot = text.find("\n#[cfg(test)]\nmod tests {").unwrap_or(text.len());
    text[..foot].lines()
}

/// Strips the comment from a line. A string that contains `//` is cut too, which affects no rule here.
fn code(line: &str) -> &str {
    line.split("//").next().unwrap_or_default()
}

#[test]
fn every_rust_file_has_a_header() {
    let silent = rust_files().into_iter().filter(|(_, text)| !text.starts_with("//! "));
    assert_no_problems(
        silent
            .map(|(path, _)| format!("{path}: must open with a //! header"))
            .collect(),
    );
}

#[test]
fn files_stay_short() {
    let mut problems = Vec::new();
    for (path, text) in rust_files() {
        let lines = text.lines().count();
        if lines > FILE_LINES_MAX {
            problems.push(format!("{path}: {lines} lines, {FILE_LINES_MAX} allowed"));
        }
    }
    for (path, text) in files(&[".py", ".java", ".c", ".sh", ".js", ".css"]) {
        let lines = text.lines().count();
        if lines > FOREIGN_LINES_MAX {
            problems.push(format!("{path}: {lines} lines, {FOREIGN_LINES_MAX} allowed"));
        }
    }
    assert_no_problems(problems);
}

#[test]
fn no_file_has_a_catch_all_name() {
    let vague = ["util", "utils", "common", "types", "misc", "helpers"];
    let named = |path: &str| {
        Path::new(path)
            .file_stem()
            .map(|stem| stem.to_string_lossy().into_owned())
    };
    let found = rust_files()
        .into_keys()
        .filter(|path| named(path).is_some_and(|stem| vague.contains(&stem.as_str())));
    assert_no_problems(found.map(|path| format!("{path}: name it after its one job")).collect());
}

#[test]
fn simulated_code_reads_clocks_only_through_the_runtime() {
    let direct = [
        "Instant::now",
        ".elapsed()",
        "SystemTime::now",
        "thread::sleep",
        "thread::spawn",
        "thread::Builder",
    ];
    let simulated = [
        "net/",
        "src/data_dir/",
        "src/metrics/",
        "src/process/dump",
        "src/process/shared",
        "src/proxy/",
        "src/recover/",
        "src/server/",
        "src/status/",
    ];
    let not_simulated = [
        "src/data_dir/recovery/read_ahead",
        "src/proxy/http",
        "src/proxy/port_check",
        "src/proxy/service",
    ];
    let mut problems = Vec::new();
    for (path, text) in rust_files() {
        let is_simulated = simulated.iter().any(|start| path.starts_with(start));
        if !is_simulated || path.contains("tests") || not_simulated.iter().any(|start| path.starts_with(start)) {
            continue;
        }
        for (number, line) in without_tests(&text).enumerate() {
            if let Some(call) = direct.iter().find(|call| code(line).contains(**call)) {
                problems.push(format!(
                    "{path}:{}: the simulator cannot replace {call}; use the runtime crate",
                    number + 1
                ));
            }
        }
    }
    assert_no_problems(problems);
}

#[test]
fn unsafe_stays_in_sys() {
    let mut problems = Vec::new();
    for (path, text) in rust_files() {
        let in_sys = path.contains("/sys/") || path.ends_with("/sys.rs");
        let mut argued = false;
        for (number, line) in text.lines().enumerate() {
            argued |= line.trim_start().starts_with("// SAFETY:") || line.contains("# Safety");
            let uses = ["{", "fn ", "impl ", "extern "]
                .iter()
                .any(|what| code(line).contains(&format!("unsafe {what}")));
            if uses && !path.ends_with("suite/tidy.rs") {
                if !in_sys {
                    problems.push(format!("{path}:{}: unsafe outside sys/", number + 1));
                } else if !argued {
                    problems.push(format!("{path}:{}: no SAFETY comment before it", number + 1));
                }
                argued = false;
            }
        }
    }
    assert_no_problems(problems);
}

#[test]
fn no_work_is_marked_as_unfinished() {
    // Split in halves, or this file would break its own rule.
    let words = [
        ["to", "do!("],
        ["unimple", "mented!("],
        ["dbg", "!("],
        ["FIX", "ME"],
        ["#[ig", "nore"],
        ["XX", "X:"],
    ];
    let words = words.map(|halves| halves.concat());
    let mut problems = Vec::new();
    for (path, text) in files(&[
        ".rs",
        ".toml",
        ".md",
        ".sh",
        ".py",
        ".java",
        ".c",
        ".js",
        ".css",
        ".html",
        "tests/run",
        "tests/run-one",
        "tests/rustc",
        "tests/apt-get",
        "tests/setup",
        ".ci/run",
    ]) {
        for (number, line) in text.lines().enumerate() {
            for word in words.iter().filter(|word| line.contains(word.as_str())) {
                problems.push(format!("{path}:{}: {word}", number + 1));
            }
        }
    }
    assert_no_problems(problems);
}

#[test]
fn text_has_no_tabs_no_trailing_blanks_and_no_machine_paths() {
    // Directories of a particular machine, split in halves for the same reason.
    let homes = [["/ro", "ot/"], ["/ho", "me/"], ["/wo", "rk/"], ["/Us", "ers/"]].map(|halves| halves.concat());
    let mut problems = Vec::new();
    for (path, text) in files(&[
        ".rs",
        ".toml",
        ".md",
        ".sh",
        ".py",
        ".java",
        ".c",
        ".js",
        ".css",
        ".html",
        "tests/run",
        "tests/run-one",
        "tests/rustc",
        "tests/apt-get",
        "tests/setup",
        ".ci/run",
    ]) {
        for (number, line) in text.lines().enumerate() {
            let place = format!("{path}:{}", number + 1);
            if line.contains('\t') {
                problems.push(format!("{place}: a tab"));
            }
            if line.ends_with(' ') {
                problems.push(format!("{place}: trailing space"));
            }
            for home in homes.iter().filter(|home| line.contains(home.as_str())) {
                problems.push(format!("{place}: {home} is a path on a particular machine"));
            }
        }
        if !text.is_empty() && !text.ends_with('\n') {
            problems.push(format!("{path}: no newline at the end"));
        }
    }
    assert_no_problems(problems);
}

#[test]
fn every_parser_of_outside_bytes_is_fuzzed() {
    let sources = rust_files();
    let targets: String = sources
        .iter()
        .filter(|(path, _)| path.starts_with("tests/fuzz/"))
        .map(|(_, text)| text.as_str())
        .collect();
    let mut problems = Vec::new();
    let mut parsers = 0;
    for (path, text) in sources.iter().filter(|(path, _)| !path.starts_with("tests/")) {
        for line in text.lines() {
            if let Some((name, _)) = line
                .trim()
                .strip_prefix("pub fn fuzz_")
                .and_then(|rest| rest.split_once('('))
            {
                parsers += 1;
                if !targets.contains(&format!("fuzz_{name}")) {
                    problems.push(format!("{path}: fuzz_{name} has no target in tests/fuzz/"));
                }
            }
        }
    }
    assert!(parsers > 0, "no parser has a fuzz function");
    assert_no_problems(problems);
}

#[test]
fn the_readme_names_the_test_command() {
    let readme = fs::read_to_string(root().join("README.md")).expect("README.md is there");
    assert!(
        readme.contains("tests/run"),
        "README.md must name the one test command, tests/run"
    );
    for path in [
        "LICENSE",
        "ARCHITECTURE.md",
        "CHANGELOG.md",
        "storage/DESIGN.md",
        "tests/run",
        "tests/setup",
        ".ci/run",
    ] {
        assert!(root().join(path).exists(), "{path} is missing");
    }
}

/// For each known ZooKeeper bug, DEFECTS.md names the test that shows that Ringkeeper does not have it.
#[test]
fn tests_cited_in_the_list_of_defects_exist() {
    let list = fs::read_to_string(root().join("src/zab/DEFECTS.md")).expect("the list is there");
    let sources = rust_files();
    let mut problems = Vec::new();
    let rows = list.lines().filter(|line| line.starts_with("| ")).skip(1);
    for (row, evidence) in rows.filter_map(|row| Some((row, row.trim_end_matches(" |").rsplit_once(" | ")?.1))) {
        let names: Vec<&str> = evidence.split('`').skip(1).step_by(2).collect();
        let is_there = |name: &str| sources.values().any(|text| text.contains(&format!("fn {name}() {{")));
        if names.is_empty() || !names.iter().all(|name| is_there(name)) {
            problems.push(format!("src/zab/DEFECTS.md: no such test: {row}"));
        }
    }
    assert_no_problems(problems);
}
