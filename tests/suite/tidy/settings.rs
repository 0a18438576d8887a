//! Every setting that is shown as effective must be read somewhere. Otherwise an operator could set it without any
//! effect.
//!
//! Each key in the table without `not_yet` or `never` must be read where the configuration is built. Each public field
//! of the built configuration must be read by the server. A setting's own tests check that it does the right thing.

use std::collections::BTreeMap;

use super::crates::PURE;
use super::{assert_no_problems, is_identifier_char, is_test_file, product_code, rust_files, starts_with_any};

/// The directory that builds the configuration.
const CONFIG: &str = "src/service/config";
/// The directory with the table of keys.
const KEYS: &str = "src/service/config/keys";
/// Keys with only one allowed value, which the table itself enforces.
const SINGLE_VALUE_KEYS: [&str; 1] = ["electionAlg"];
/// Calls that mention a key's name without reading its value.
const DIAGNOSTIC_CALLS: [&str; 4] = [".problem(", ".warning(", ".resolve(", ".origin("];
/// Types that are not part of the configuration: the file's lines, and errors, which format their own fields.
const NOT_CONFIGURATION: [&str; 3] = ["Property", "ParseError", "LoadError"];

/// Returns the code of all product files whose path `is_selected` accepts, without comments and tests.
fn sources(is_selected: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
    rust_files()
        .into_iter()
        .filter(|(path, _)| path.starts_with("src/") && !is_test_file(path) && is_selected(path))
        .map(|(path, text)| (path, product_code(&text)))
        .collect()
}

/// Returns the entries of a file's table of keys, each joined into one line.
fn table_rows(text: &str) -> Vec<String> {
    let table = text
        .lines()
        .skip_while(|line| !line.ends_with(" KEYS: &[Key] = &["))
        .skip(1)
        .take_while(|line| *line != "];");

    let mut rows: Vec<String> = Vec::new();
    for line in table.filter(|line| !line.trim().is_empty()) {
        match rows.last_mut() {
            Some(row) if !starts_row(line) => row.push_str(line.trim_start()),
            _ => rows.push(line.trim_start().to_owned()),
        }
    }
    rows
}

/// Returns the names of the supported keys in a table. The TLS table has a different form, and yields no keys.
fn supported_keys(text: &str) -> Vec<String> {
    let mut names = Vec::new();
    for row in table_rows(text) {
        let is_supported = !row.contains(".not_yet(") && !row.contains(".never(");
        if is_supported {
            let name = row.split('"').nth(1).expect("a row begins with its name");
            names.push(name.to_owned());
        }
    }
    names
}

/// Returns whether `line` is the first line of a key's entry.
fn starts_row(line: &str) -> bool {
    line.starts_with("    key(") || line.starts_with("    unset(")
}

/// Returns whether `text` reads the value of the key `name`.
fn is_key_read(name: &str, text: &str) -> bool {
    let quoted = format!("\"{}\"", name.trim_end_matches('*'));
    let is_diagnostic = |offset: usize| DIAGNOSTIC_CALLS.iter().any(|call| text[..offset].ends_with(call));
    text.match_indices(&quoted).any(|(offset, _)| !is_diagnostic(offset))
}

#[test]
fn every_supported_key_is_read() {
    let builders = sources(|path| path.starts_with(CONFIG) && !path.starts_with(KEYS));

    let mut count = 0;
    let mut problems = Vec::new();
    for (path, text) in sources(|path| path.starts_with(&format!("{KEYS}/"))) {
        for name in supported_keys(&text) {
            count += 1;
            let is_read = builders.values().any(|text| is_key_read(&name, text));
            if !is_read && !SINGLE_VALUE_KEYS.contains(&name.as_str()) {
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
        } else if let Some(owner) = &owner
            && let Some(declaration) = line.strip_prefix("    pub ")
            && let Some((field, _)) = declaration.split_once(':')
        {
            found.push((owner.clone(), field.to_owned()));
        }
    }
    found
}

/// Returns whether `text` has `.field` as a whole identifier.
fn is_field_read(field: &str, text: &str) -> bool {
    let access = format!(".{field}");
    text.match_indices(&access).any(|(offset, _)| {
        let rest = &text[offset + access.len()..];
        !rest.starts_with(is_identifier_char)
    })
}

#[test]
fn every_field_of_the_configuration_is_read_by_the_server() {
    // The mapping of Kerberos principals is in this crate too, but the server runs it for every login.
    let is_config = |path: &str| path.starts_with(CONFIG) && !path.starts_with("src/service/config/kerberos");
    // Pure crates have fields of the same names, and never see the configuration.
    let server = sources(|path| !is_config(path) && !starts_with_any(path, &PURE));

    let mut count = 0;
    let mut problems = Vec::new();
    for (path, text) in sources(|path| is_config(path) && !path.starts_with(KEYS)) {
        for (owner, field) in fields(&text) {
            if NOT_CONFIGURATION.contains(&owner.as_str()) {
                continue;
            }
            count += 1;
            if !server.values().any(|text| is_field_read(&field, text)) {
                problems.push(format!("{path}: nothing outside {CONFIG} reads {owner}::{field}"));
            }
        }
    }

    assert!(count > 50, "only {count} fields were found: the parser is broken");
    assert_no_problems(problems);
}
