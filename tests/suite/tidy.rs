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
/// The extensions of text files, and the scripts that have none.
const TEXT_FILES: [&str; 16] = [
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
];

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// Returns the text of each file whose name has one of these endings, by its path from the root.
fn files(extensions: &[&str]) -> BTreeMap<String, String> {
    let mut found = BTreeMap::new();
    let mut folders = vec![root()];

    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(&folder).expect("the checkout is readable").flatten() {
            let path = entry.path();
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_selected = extensions.iter().any(|extension| relative(&path).ends_with(extension));

            if path.is_dir() {
                if !SKIPPED.contains(&name.as_str()) {
                    folders.push(path);
                }
            } else if is_selected && let Ok(text) = fs::read_to_string(&path) {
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

/// Returns whether `text` starts with one of `prefixes`.
fn starts_with_any(text: &str, prefixes: &[&str]) -> bool {
    prefixes.iter().any(|prefix| text.starts_with(prefix))
}

/// Returns whether `path` names a test module in a file of its own.
fn is_test_file(path: &str) -> bool {
    path.ends_with("tests.rs") || path.contains("/tests/")
}

/// Returns the code of a file, without its comments and its inline test module.
fn product_code(text: &str) -> String {
    let lines: Vec<&str> = without_tests(text).map(code).collect();
    lines.join("\n")
}

/// Returns whether `letter` can be part of an identifier.
fn is_identifier_char(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Returns the lines before a file's inline test module.
fn without_tests(text: &str) -> impl Iterator<Item = &str> {
    let end = text.find("\n#[cfg(test)]\nmod tests {").unwrap_or(text.len());
    text[..end].lines()
}

/// Strips the comment from a line. A string that contains `//` is cut too, which affects no rule here.
fn code(line: &str) -> &str {
    line.split("//").next().unwrap_or_default()
}

#[test]
fn every_rust_file_has_a_header() {
    let mut problems = Vec::new();
    for (path, text) in rust_files() {
        if !text.starts_with("//! ") {
            problems.push(format!("{path}: must open with a //! header"));
        }
    }
    assert_no_problems(problems);
}

#[test]
fn files_stay_short() {
    let limits = [
        (rust_files(), FILE_LINES_MAX),
        (files(&[".py", ".java", ".c", ".sh", ".js", ".css"]), FOREIGN_LINES_MAX),
    ];

    let mut problems = Vec::new();
    for (sources, lines_max) in limits {
        for (path, text) in sources {
            let lines = text.lines().count();
            if lines > lines_max {
                problems.push(format!("{path}: {lines} lines, {lines_max} allowed"));
            }
        }
    }
    assert_no_problems(problems);
}

#[test]
fn no_file_has_a_catch_all_name() {
    let vague = ["util", "utils", "common", "types", "misc", "helpers"];

    let mut problems = Vec::new();
    for path in rust_files().into_keys() {
        let stem = Path::new(&path).file_stem().unwrap_or_default();
        if vague.iter().any(|name| stem == *name) {
            problems.push(format!("{path}: name it after its one job"));
        }
    }
    assert_no_problems(problems);
}

#[test]
fn simulated_code_reads_clocks_only_through_the_runtime() {
    let direct_calls = [
        "Instant::now",
        ".elapsed()",
        "SystemTime::now",
        "thread::sleep",
        "thread::spawn",
        "thread::Builder",
    ];
    let simulated = [
        "net/",
        "src/service/data_dir/",
        "src/base/metrics/",
        "src/service/process/dump",
        "src/tools/proxy/",
        "src/tools/recover/",
        "src/service/server/",
        "src/service/shared/",
        "src/service/status/",
    ];
    let not_simulated = [
        "src/service/data_dir/offline/hand_back",
        "src/service/data_dir/offline/running",
        "src/service/data_dir/recovery/import_source",
        "src/service/data_dir/recovery/read_ahead",
        "src/tools/proxy/http",
        "src/tools/proxy/port_check",
        "src/tools/proxy/service",
        "src/service/server/start/zookeeper",
    ];

    let mut problems = Vec::new();
    for (path, text) in rust_files() {
        let is_simulated = starts_with_any(&path, &simulated) && !starts_with_any(&path, &not_simulated);
        if !is_simulated || path.contains("tests") {
            continue;
        }

        for (index, line) in without_tests(&text).enumerate() {
            if let Some(call) = direct_calls.iter().find(|call| code(line).contains(**call)) {
                problems.push(format!(
                    "{path}:{}: the simulator cannot replace {call}; use the runtime crate",
                    index + 1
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
        // This file spells out the forms that it looks for.
        if path.ends_with("suite/tidy.rs") {
            continue;
        }
        let is_in_sys = path.contains("/sys/") || path.ends_with("/sys.rs");

        // Each comment covers only the next use.
        let mut has_safety_comment = false;
        for (index, line) in text.lines().enumerate() {
            if line.trim_start().starts_with("// SAFETY:") || line.contains("# Safety") {
                has_safety_comment = true;
            }
            if !uses_unsafe(line) {
                continue;
            }

            if !is_in_sys {
                problems.push(format!("{path}:{}: unsafe outside sys/", index + 1));
            } else if !has_safety_comment {
                problems.push(format!("{path}:{}: no SAFETY comment before it", index + 1));
            }
            has_safety_comment = false;
        }
    }
    assert_no_problems(problems);
}

fn uses_unsafe(line: &str) -> bool {
    let forms = ["unsafe {", "unsafe fn ", "unsafe impl ", "unsafe extern "];
    forms.iter().any(|form| code(line).contains(form))
}

#[test]
fn no_work_is_marked_as_unfinished() {
    // Split in halves, or this file would break its own rule.
    let words = [
        ["to", "do!("],
        ["unimple", "mented!("],
        ["dbg", "!("],
        ["FIX", "ME"],
        // An ignored test must give its reason.
        ["#[ig", "nore]"],
        ["XX", "X:"],
    ];
    let words = words.map(|halves| halves.concat());

    let mut problems = Vec::new();
    for (path, text) in files(&TEXT_FILES) {
        for (index, line) in text.lines().enumerate() {
            for word in words.iter().filter(|word| line.contains(word.as_str())) {
                problems.push(format!("{path}:{}: {word}", index + 1));
            }
        }
    }
    assert_no_problems(problems);
}

#[test]
fn text_has_no_tabs_no_trailing_blanks_and_no_machine_paths() {
    // Directories of a particular machine, split in halves so that this file does not break the rule.
    let homes = [["/ro", "ot/"], ["/ho", "me/"], ["/wo", "rk/"], ["/Us", "ers/"]].map(|halves| halves.concat());

    let mut problems = Vec::new();
    for (path, text) in files(&TEXT_FILES) {
        for (index, line) in text.lines().enumerate() {
            let place = format!("{path}:{}", index + 1);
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
        for name in text.lines().filter_map(fuzz_function_name) {
            parsers += 1;
            if !targets.contains(&format!("fuzz_{name}")) {
                problems.push(format!("{path}: fuzz_{name} has no target in tests/fuzz/"));
            }
        }
    }

    assert!(parsers > 0, "no parser has a fuzz function");
    assert_no_problems(problems);
}

/// Returns `NAME` if `line` declares the public function `fuzz_NAME`.
fn fuzz_function_name(line: &str) -> Option<&str> {
    let signature = line.trim().strip_prefix("pub fn fuzz_")?;
    let (name, _) = signature.split_once('(')?;
    Some(name)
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
    let list = fs::read_to_string(root().join("src/pure/zab/DEFECTS.md")).expect("the list is there");
    let sources = rust_files();
    let test_exists = |name: &str| sources.values().any(|text| text.contains(&format!("fn {name}() {{")));

    let mut problems = Vec::new();
    // The first row has the headings.
    for row in list.lines().filter(|line| line.starts_with("| ")).skip(1) {
        let Some((_, last_cell)) = row.trim_end_matches(" |").rsplit_once(" | ") else {
            continue;
        };
        // Every second piece is between backticks.
        let names: Vec<&str> = last_cell.split('`').skip(1).step_by(2).collect();
        if names.is_empty() || !names.iter().all(|name| test_exists(name)) {
            problems.push(format!("src/pure/zab/DEFECTS.md: no such test: {row}"));
        }
    }
    assert_no_problems(problems);
}
