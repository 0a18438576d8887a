//! Checks the dependencies between crates against the diagram in ARCHITECTURE.md.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use toml::{Table, Value};

use super::{assert_no_problems, code, root, rust_files, without_tests};

/// Crates without access to clocks, files, sockets or threads.
pub(super) const PURE: [&str; 4] = ["src/pure/ids", "src/pure/probe", "src/pure/tree", "src/pure/zab"];
/// The libraries that pure crates may use. None of them needs std.
const PURE_LIBRARIES: [&str; 4] = ["bytes", "hashbrown", "crc32fast", "thiserror"];
/// Each crate of the product: its name, its folder, and the crates that it may depend on directly. It may also use `ids`,
/// `probe`, `random`, and whatever its dependencies use.
const PRODUCT: [(&str, &str, &[&str]); 35] = [
    ("ids", "src/pure/ids", &[]),
    ("probe", "src/pure/probe", &[]),
    ("random", "src/base/random", &[]),
    ("tree", "src/pure/tree", &[]),
    ("zab", "src/pure/zab", &[]),
    ("proto", "net/proto", &[]),
    ("storage", "storage", &["runtime"]),
    ("tuning", "tuning", &[]),
    ("output", "src/base/output", &[]),
    ("time_format", "src/base/time_format", &[]),
    ("user_file", "src/base/user_file", &[]),
    ("tls", "src/base/tls", &["user_file"]),
    ("sasl", "src/base/sasl", &[]),
    ("runtime", "src/base/runtime", &["tuning"]),
    ("net", "net", &["proto", "runtime"]),
    ("http", "src/base/http", &["output", "proto"]),
    ("codec", "src/base/codec", &["proto", "tree", "zab"]),
    ("config", "src/service/config", &["proto", "tls", "sasl", "tuning"]),
    ("client", "src/library/client", &["proto", "sasl", "tree", "zab"]),
    ("recipe", "src/library/recipe", &["client"]),
    (
        "shell",
        "src/tools/shell",
        &["recipe", "output", "time_format", "user_file"],
    ),
    ("load", "src/tools/load", &["client", "net", "output", "time_format"]),
    (
        "backup",
        "src/tools/backup",
        &[
            "client",
            "codec",
            "http",
            "storage",
            "time_format",
            "tuning",
            "user_file",
        ],
    ),
    ("metrics", "src/base/metrics", &["tree"]),
    (
        "status",
        "src/service/status",
        &["config", "metrics", "runtime", "time_format"],
    ),
    ("security", "src/service/security", &["http", "status"]),
    ("shared", "src/service/shared", &["status", "storage"]),
    ("process", "src/service/process", &["security"]),
    ("data_dir", "src/service/data_dir", &["codec", "process", "shared"]),
    ("admin", "src/service/admin", &["client", "data_dir", "http", "net"]),
    ("server", "src/service/server", &["admin"]),
    ("recover", "src/tools/recover", &["server"]),
    (
        "proxy",
        "src/tools/proxy",
        &["client", "http", "metrics", "net", "output", "time_format", "tls"],
    ),
    (
        "command",
        "src/tools/command",
        &["recover", "proxy", "shell", "load", "backup"],
    ),
    ("ringkeeper", "src", &["command"]),
];
/// The folders of each group of crates. A group may use only itself and the later ones.
const GROUPS: [&[&str]; 5] = [
    &["src/tools/"],
    &["src/service/"],
    &["src/library/"],
    &["src/base/", "storage", "net", "tuning"],
    &["src/pure/"],
];
/// The test support library uses no product code, so that it cannot share a bug with it.
const SUPPORT: &str = "ringkeeper-tests";

/// Returns the folder of each crate of the product.
pub(super) fn product_folders() -> impl Iterator<Item = &'static str> {
    PRODUCT.iter().map(|(_, folder, _)| *folder)
}

fn read(path: &str) -> Table {
    fs::read_to_string(root().join(path))
        .expect("the file exists")
        .parse()
        .expect("it is TOML")
}

/// Returns the names of a crate's dependencies, without those that only its tests use.
fn dependencies(folder: &str) -> Vec<String> {
    let manifest = read(&if folder == "src" {
        "Cargo.toml".into()
    } else {
        format!("{folder}/Cargo.toml")
    });
    let tables = ["dependencies", "build-dependencies"]
        .into_iter()
        .filter_map(|title| manifest.get(title)?.as_table());
    tables.flat_map(Table::keys).cloned().collect()
}

/// Returns everything that can be reached from `start`, including itself.
fn reachable(start: &str, next: impl Fn(&str) -> Vec<String>) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut pending = vec![start.to_owned()];
    while let Some(name) = pending.pop() {
        if found.insert(name.clone()) {
            pending.extend(next(&name));
        }
    }
    found
}

/// Returns all packages that a package needs, directly or not, according to the lock file. Test dependencies count too.
fn packages_needed_by(package: &str) -> BTreeSet<String> {
    let mut edges: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for entry in read("Cargo.lock")["package"].as_array().expect("a list") {
        let listed = entry
            .get("dependencies")
            .and_then(Value::as_array)
            .into_iter()
            .flatten();
        // A package that is present in several versions is listed as "name version".
        let names = listed.map(|name| name.as_str().expect("a name").split(' ').take(1).collect::<String>());
        edges
            .entry(entry["name"].as_str().expect("a name").to_owned())
            .or_default()
            .extend(names);
    }
    reachable(package, |name| edges[name].clone())
}

#[test]
fn dependencies_follow_the_arrows() {
    let row = |name: &str| PRODUCT.iter().find(|(other, ..)| *other == name);
    let workspace = read("Cargo.toml");
    let is_ours = |name: &str| {
        workspace["workspace"]["dependencies"]
            .get(name)
            .is_none_or(|it| it.get("path").is_some())
    };
    let mut problems = Vec::new();
    for (name, folder, _) in PRODUCT {
        let allowed = reachable(name, |name| {
            row(name).unwrap().2.iter().map(|name| (*name).to_owned()).collect()
        });
        for used in dependencies(folder) {
            // Of our own crates, a pure crate may use only `ids` and `probe`, and any other crate follows the arrows.
            // External libraries are restricted only for pure crates.
            let is_allowed = match (is_ours(&used), PURE.contains(&folder)) {
                (true, true) => ["ids", "probe"].contains(&used.as_str()),
                (true, false) => allowed.contains(&used) || ["ids", "probe", "random"].contains(&used.as_str()),
                (false, is_pure) => !is_pure || PURE_LIBRARIES.contains(&used.as_str()),
            };
            if !is_allowed {
                problems.push(format!("{folder}/Cargo.toml: {name} must not depend on {used}"));
            }
        }
    }
    for member in workspace["workspace"]["members"]
        .as_array()
        .unwrap()
        .iter()
        .filter_map(Value::as_str)
    {
        if !member.starts_with("tests") && member != "benches" && !product_folders().any(|folder| folder == member) {
            problems.push(format!("{member} is missing from this test's table"));
        }
    }
    assert_no_problems(problems);
}

#[test]
fn a_group_uses_only_itself_and_those_below_it() {
    let group_of = |folder: &str| {
        let is_in = |group: &&[&str]| group.iter().any(|start| folder.starts_with(start));
        let group = GROUPS.iter().position(is_in);
        group.unwrap_or_else(|| panic!("{folder} is in none of the groups"))
    };
    let mut problems = Vec::new();
    for folder in product_folders().filter(|folder| *folder != "src") {
        let used = dependencies(folder);
        for (name, other_folder, _) in PRODUCT {
            if used.iter().any(|used| used == name) && group_of(other_folder) < group_of(folder) {
                problems.push(format!("{folder}/Cargo.toml: {other_folder} is in a higher group"));
            }
        }
        if PURE.contains(&folder) != folder.starts_with("src/pure/") {
            problems.push(format!("{folder}: exactly the pure crates belong in src/pure"));
        }
    }
    assert_no_problems(problems);
}

#[test]
fn crates_stay_clear_of_heavy_dependencies() {
    let of_the_client = [
        "glommio-ng",
        "tokio",
        "hyper",
        "regex",
        "x509-parser",
        "ringkeeper-server",
    ];
    let of_the_server = [
        "clap",
        "minijinja",
        "rustyline",
        "plotters",
        "maud",
        "indicatif",
        "comfy-table",
        "toml",
        "rand_distr",
        "mimalloc",
    ];
    let rules: [(&str, &[&str]); 6] = [
        ("ringkeeper-client", &of_the_client),
        ("ringkeeper-recipe", &of_the_client),
        ("ringkeeper-shell", &["glommio-ng", "ringkeeper-server"]),
        ("ringkeeper-proto", &["glommio-ng", "tokio"]),
        ("ringkeeper-server", &of_the_server),
        (SUPPORT, &["ringkeeper-proto", "ringkeeper-ids"]),
    ];
    let everything = packages_needed_by("ringkeeper");
    let mut problems = Vec::new();
    for (package, forbidden) in rules {
        assert!(
            forbidden.iter().all(|name| everything.contains(*name)),
            "{forbidden:?} has an unknown name"
        );
        let needed = packages_needed_by(package);
        problems.extend(
            forbidden
                .iter()
                .filter(|name| needed.contains(**name))
                .map(|name| format!("{package} needs {name}")),
        );
    }
    assert_no_problems(problems);
}

/// The lock file also lists the dependencies of tests and benchmarks, and uses the real names of renamed ones.
#[test]
fn only_the_runtime_depends_on_a_driver() {
    let lock = read("Cargo.lock");
    let packages = lock["package"].as_array().expect("a list");
    for library in ["glommio-ng", "io-uring", "async-task"] {
        let uses = |package: &&Value| {
            let mut listed = package
                .get("dependencies")
                .and_then(Value::as_array)
                .into_iter()
                .flatten();
            listed.any(|name| name.as_str().and_then(|name| name.split(' ').next()) == Some(library))
        };
        // Only the workspace's own packages have no source.
        let ours = packages.iter().filter(|package| package.get("source").is_none());
        let users: Vec<&str> = ours
            .filter(uses)
            .filter_map(|package| package["name"].as_str())
            .collect();
        assert_eq!(
            users,
            ["ringkeeper-runtime"],
            "only src/base/runtime may depend on {library}"
        );
    }
}

#[test]
fn pure_crates_do_not_use_std() {
    let mut problems = Vec::new();
    for folder in PURE {
        let path = format!("{folder}/lib.rs");
        let text = fs::read_to_string(root().join(&path)).expect("the crate has a lib.rs");
        for attribute in ["#![no_std]", "#![forbid(unsafe_code)]"] {
            if !text.lines().any(|line| line == attribute) {
                problems.push(format!("{path}: {attribute} is missing"));
            }
        }
        for (path, text) in rust_files().into_iter().filter(|(path, _)| path.starts_with(folder)) {
            let is_test = path.ends_with("tests.rs") || path.contains("/tests/") || path.ends_with("model.rs");
            for (number, line) in without_tests(&text).enumerate() {
                if !is_test && code(line).contains("std::") && !code(line).contains("#![") {
                    problems.push(format!("{path}:{}: std in a pure crate", number + 1));
                }
            }
        }
    }
    assert_no_problems(problems);
}

#[test]
fn every_dependency_of_the_workspace_has_a_reason() {
    let manifest = fs::read_to_string(root().join("Cargo.toml")).expect("the root has a manifest");
    let mut problems = Vec::new();
    let mut has_comment = false;
    let section = manifest
        .lines()
        .skip_while(|line| *line != "[workspace.dependencies]")
        .skip(1);
    for line in section.take_while(|line| !line.starts_with('[')) {
        match line.trim() {
            "" => has_comment = false,
            comment if comment.starts_with('#') => has_comment = true,
            dependency if !has_comment => {
                problems.push(format!("Cargo.toml: add a comment on why we need {dependency}"));
            }
            _ => {}
        }
    }
    assert_no_problems(problems);
}

/// `cargo test` must cover the whole product, and `cargo build` must compile nothing else.
#[test]
fn the_default_members_are_the_product_and_the_scenarios() {
    let workspace = read("Cargo.toml");
    let listed = workspace["workspace"]["default-members"].as_array().expect("a list");
    let listed: BTreeSet<&str> = listed.iter().filter_map(Value::as_str).collect();

    let mut expected: BTreeSet<&str> = product_folders().filter(|folder| *folder != "src").collect();
    expected.extend([".", "tests/sim/scenario"]);
    assert_eq!(listed, expected);
}
