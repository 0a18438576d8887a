//! Every setting that is shown as effective must be read somewhere. Otherwise an operator could set it without any
//! effect.
//!
//! Each key in the table without `not_yet` or `never` must be read where the configuration is built. Each public field
//! of the built configuration must be read by the server. A setting's own tests check that it does the right thing.

use std::collections::BTreeMap;

use super::crates::PURE;
use super::{assert_no_problems, code, rust_files, without_tests};

/// The directory that builds the configuration.
const CONFIG: &str = "src/config";
/// The directory with the table of keys.
const KEYS: &str = "src/config/keys";
/// Keys with only one allowed value, which the table itself enforces.
const WITHOUT_CHOICE: [&str; 1] = ["electionAlg"];
/// Calls that mention a key's name without reading its value.
const REMARKS: [&str; 4] = [".problem(", ".warning(", ".resolve(", ".origin("];
/// Types that are not part of the configuration: the file's lines, and errors, which format their own fields.
const NO_CONFIGURATION: [&str; 3] = ["Property", "ParseError", "LoadError"];

/// Returns the code of all files that `is_meant` accepts, without comments and tests.
fn source(is_meant: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
    let is_test = |path: &str| path.ends_with("tests.rs") || path.contains("/tests/");
    let meant = rust_files()
        .into_iter()
        .filter(|(path, _)| path.starts_with("src/") && !is_test(path) && is_meant(path));
    meant
        .map(|(path, text)| (path, without_tests(&text).map(code).collect::<Vec<_>>().join("\n")))
        .collect()
}

/// Returns the names of the supported keys in a table. The TLS table has a different form, and yields no keys.
fn working_keys(text: &str) -> Vec<String> {
    let mut rows: Vec<String> = Vec::new();
    let table = text
        .lines()
        .skip_while(|line| !line.ends_with(" KEYS: &[Key] = &["))
        .skip(1);
    for line in table
        .take_while(|line| *line != "];")
        .filter(|line| !line.trim().is_empty())
    {
        match rows.last_mut() {
            Some(row) if !starts_row(line) => row.push_str(line.trim_start()),
            _ => rows.push(line.trim_start().to_owned()),
        }
    }
    let works = |row: &&String| !row.contains(".not_yet(") && !row.contains(".never(");
    let name = |row: &String| row.split('"').nth(1).expect("a row begins with its name").to_owned();
    rows.iter().filter(works).map(name).collect()
}

/// Returns whether `line` is the first line of a key's entry.
fn starts_row(line: &str) -> bool {
    line.starts_with("    key(") || line.starts_with("    unset(")
}

/// Returns whether `text` reads the value of the key `name`.
fn is_key_read(name: &str, text: &str) -> bool {
    let quoted = format!("\"{}\"", name.trim_end_matches('*'));
    text.match_indices(&quoted)
        .any(|(at, _)| !REMARKS.iter().any(|remark| text[..at].ends_with(remark)))
}

#[test]
fn every_supported_key_is_read() {
    let builders = source(|path| path.starts_with(CONFIG) && !path.starts_with(KEYS));
    let mut count = 0;
    let mut problems = Vec::new();
    for (path, text) in source(|path| path.starts_with(&format!("{KEYS}/"))) {
        for name in working_keys(&text) {
            count += 1;
            let is_read = builders.values().any(|text| is_key_read(&name, text));
            if !is_read && !WITHOUT_CHOICE.contains(&name.as_str()) {
                problems.push(format!(
                    "{path}: nothing reads {name}: mark it never() or not_yet(), or implement it"
                ));
            }
        }
    }
    assert!(count > 50, "only {count} keys were found: the parser is broken");
    assert_no_problems(problems);
}

/// Returns the public fields of a file's structs, as pairs of type and field name.
fn fields(text: &str) -> Vec<(String, String)> {
    let mut owner = None;
    let mut found = Vec::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("pub struct ") {
            owner = rest.strip_suffix(" {").map(str::to_owned);
        } else if line == "}" {
            owner = None;
        } else if let (Some(owner), Some(rest)) = (&owner, line.strip_prefix("    pub "))
            && let Some((field, _)) = rest.split_once(':')
        {
            found.push((owner.clone(), field.to_owned()));
        }
    }
    found
}

fn is_field_read(field: &str, text: &str) -> bool {
    let is_end = |rest: &str| !rest.starts_with(|next: char| next.is_alphanumeric() || next == '_');
    let access = format!(".{field}");
    text.match_indices(&access)
        .any(|(at, _)| is_end(&text[at + access.len()..]))
}

#[test]
fn every_field_of_the_configuration_is_read_by_the_server() {
    // The mapping of Kerberos principals is in this crate too, but the server runs it for every login.
    let is_config = |path: &str| path.starts_with(CONFIG) && !path.starts_with("src/config/kerberos");
    // Pure crates have fields of the same names, and never see the configuration.
    let server = source(|path| !is_config(path) && !PURE.iter().any(|pure| path.starts_with(pure)));
    let mut count = 0;
    let mut problems = Vec::new();
    for (path, text) in source(|path| is_config(path) && !path.starts_with(KEYS)) {
        for (owner, field) in fields(&text)
            .into_iter()
            .filter(|(owner, _)| !NO_CONFIGURATION.contains(&owner.as_str()))
        {
            count += 1;
            if !server.values().any(|text| is_field_read(&field, text)) {
                problems.push(format!("{path}: nothing outside {CONFIG} reads {owner}::{field}"));
            }
        }
    }
    assert!(count > 50, "only {count} fields were found: the parser is broken");
    assert_no_problems(problems);
}
