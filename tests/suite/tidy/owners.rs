//! The server's state is divided into small types, so that a reader can tell what a change may break.

use std::collections::{BTreeMap, BTreeSet};

use regex::Regex;

use super::{none, rust, without_tests};

const FIELDS_MAX: usize = 20;
/// The most files with methods of one type. Those with the old names of methods do not count.
const FILES_MAX: usize = 3;
const SERVER_LINES_MAX: usize = 25_000;

fn server_sources() -> impl Iterator<Item = (String, String)> {
    let sources = rust()
        .into_iter()
        .filter(|(path, _)| path.starts_with("src/server/") && !path.contains("tests"));
    sources.map(|(path, text)| (path, without_tests(&text).collect::<Vec<_>>().join("\n")))
}

#[test]
fn types_have_few_fields_and_few_files() {
    let structs = Regex::new(r"(?m)^(?:pub\S* )?struct (\w+).*\{\n((?: .*\n|\n)*)\}").unwrap();
    let fields = Regex::new(r"(?m)^    (?:pub\S* )?\w+:").unwrap();
    let impls = Regex::new(r"(?m)^impl(?:<.*?>)? (?:.* for )?(?:\w+::)*(\w+)").unwrap();
    let mut problems = Vec::new();
    let mut files = BTreeMap::<_, BTreeSet<_>>::new();
    let mut field_count = 0;
    for (path, text) in server_sources().filter(|(path, _)| !path.ends_with("aliases.rs")) {
        for found in structs.captures_iter(&text) {
            let count = fields.find_iter(&found[2]).count();
            problems.extend((count > FIELDS_MAX).then(|| format!("{path}: {} has {count} fields", &found[1])));
            field_count += count;
        }
        for found in impls.captures_iter(&text) {
            files.entry(found[1].to_owned()).or_default().insert(path.clone());
        }
    }
    assert!(field_count > 300 && files.len() > 50, "types are parsed incorrectly");
    files.retain(|_, paths| paths.len() > FILES_MAX);
    problems.extend(
        files
            .iter()
            .map(|(name, paths)| format!("{name} has methods in {paths:?}")),
    );
    none(problems);
}

#[test]
fn the_server_crate_stays_small() {
    let lines: usize = server_sources().map(|(_, text)| text.lines().count()).sum();
    assert!(
        lines <= SERVER_LINES_MAX,
        "{lines} lines: move what is not on the data path to another crate"
    );
}
