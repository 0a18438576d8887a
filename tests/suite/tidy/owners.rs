//! State is divided into small types, so that a reader can tell what a change may break.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use super::{assert_no_problems, rust_files, without_tests};

/// The folders whose types are limited. Each is one crate, so a name identifies a type within it.
const FOLDERS: [&str; 3] = ["src/pure/zab/", "src/service/data_dir/", "src/service/server/"];
/// The most fields of one struct.
const FIELDS_MAX: usize = 20;
/// The most files with methods of one type.
const FILES_MAX: usize = 3;

#[test]
fn types_have_few_fields() {
    // `structs` captures the name and the body of each top-level struct with named fields. `fields` matches the start
    // of each field in such a body.
    let structs = Regex::new(r"(?m)^(?:pub\S* )?struct (\w+).*\{\n((?: .*\n|\n)*)\}").unwrap();
    let fields = Regex::new(r"(?m)^    (?:pub\S* )?\w+:").unwrap();

    let mut problems = Vec::new();
    let mut total = 0;
    for (path, text) in FOLDERS.into_iter().flat_map(sources_in) {
        for found in structs.captures_iter(&text) {
            let name = &found[1];
            let count = fields.find_iter(&found[2]).count();
            if count > FIELDS_MAX {
                problems.push(format!("{path}: {name} has {count} fields"));
            }
            total += count;
        }
    }

    assert!(total > 300, "only {total} fields were found: the parser is broken");
    assert_no_problems(problems);
}

#[test]
fn types_have_methods_in_few_files() {
    let mut problems = Vec::new();
    for folder in FOLDERS {
        let files = files_by_type(folder);
        let count = files.len();
        assert!(
            count > 10,
            "only {count} types were found in {folder}: the parser is broken"
        );

        for (name, paths) in files {
            if paths.len() > FILES_MAX {
                problems.push(format!("{name} has methods in {paths:?}"));
            }
        }
    }
    assert_no_problems(problems);
}

#[test]
fn the_tree_has_methods_in_few_files() {
    let paths = &files_by_type("src/pure/tree/")["Tree"];
    assert!(paths.len() <= FILES_MAX, "Tree has methods in {paths:?}");
}

/// Returns the product code in `folder` by path, without tests.
fn sources_in(folder: &str) -> BTreeMap<String, String> {
    let mut sources = BTreeMap::new();
    for (path, text) in rust_files() {
        if path.starts_with(folder) && !path.contains("tests") {
            let lines: Vec<&str> = without_tests(&text).collect();
            sources.insert(path, lines.join("\n"));
        }
    }
    sources
}

/// Returns the files in `folder` that have an `impl` block for each type.
fn files_by_type(folder: &str) -> BTreeMap<String, BTreeSet<String>> {
    // Captures the type's name, without its module path, in both `impl Type` and `impl Trait for Type`.
    let impls = Regex::new(r"(?m)^impl(?:<.*?>)? (?:.* for )?(?:\w+::)*(\w+)").expect("the pattern is valid");
    let mut files: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (path, text) in sources_in(folder) {
        for found in impls.captures_iter(&text) {
            let name = found[1].to_owned();
            files.entry(name).or_default().insert(path.clone());
        }
    }
    files
}
