//! Generates the pages in docs/reference from the code, and checks that the committed pages are current.
//!
//! With `RINGKEEPER_GOLDEN=write`, the tests rewrite the pages first.

mod commands;
mod files;
mod metrics;
mod settings;

use std::path::Path;
use std::{env, fs};

/// The command that rewrites the pages.
const REWRITE: &str = "RINGKEEPER_GOLDEN=write cargo test --test suite reference::";

/// Checks that the page `name` consists of `body` and a note that it is generated.
fn check_page(name: &str, body: &str) {
    let text = format!(
        "<!-- Generated from the code. To update it, run: {REWRITE} -->\n\n{}",
        body.trim_end()
    );
    let expected: String = text.lines().flat_map(|line| [line.trim_end(), "\n"]).collect();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("docs/reference");
    let path = directory.join(name);
    if env::var("RINGKEEPER_GOLDEN").is_ok_and(|word| word == "write") {
        fs::create_dir_all(&directory).expect("docs is writable");
        fs::write(&path, &expected).expect("the page is writable");
    }

    let found = fs::read_to_string(&path).unwrap_or_default();
    let equal_lines = found
        .lines()
        .zip(expected.lines())
        .take_while(|(found, expected)| found == expected)
        .count();
    assert!(
        found == expected,
        "docs/reference/{name} is out of date at line {}\n   found: {:?}\nexpected: {:?}\nrun: {REWRITE}",
        equal_lines + 1,
        found.lines().nth(equal_lines),
        expected.lines().nth(equal_lines),
    );
}

/// Formats a Markdown table, preceded by an empty line.
fn table<const N: usize>(headings: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut text = format!("\n| {} |\n|{}\n", headings.join(" | "), "---|".repeat(N));
    for row in rows {
        let cells = row.map(|cell| cell.replace('|', "\\|"));
        text += &format!("| {} |\n", cells.join(" | "));
    }
    text
}

/// Formats `text` as inline code.
fn code(text: &str) -> String {
    format!("`{text}`")
}
