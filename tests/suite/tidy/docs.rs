//! Checks the links between the Markdown pages, and that the pages cite no commits.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use regex::Regex;

use super::{assert_no_problems, files, root};

/// Returns the lines of a page that are outside code blocks.
fn prose(page: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut is_in_code_block = false;
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            is_in_code_block = !is_in_code_block;
        }
        if !is_in_code_block {
            lines.push(line);
        }
    }
    lines
}

/// Returns the title of a heading, or `None` for any other line.
fn heading(line: &str) -> Option<&str> {
    line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')
}

/// Returns the anchors of a page's headings, as GitHub derives them.
fn anchors(page: &str) -> BTreeSet<String> {
    let is_dropped = |letter: char| !letter.is_alphanumeric() && !"_- ".contains(letter);
    prose(page)
        .into_iter()
        .filter_map(heading)
        .map(|title| title.to_lowercase().replace(is_dropped, "").replace(' ', "-"))
        .collect()
}

/// A link within the repository.
struct Link<'a> {
    /// The path of the linked file, from the root.
    target: String,
    /// The part after `#`. It is empty in a link to a whole file.
    anchor: &'a str,
}

/// Returns the links on the page at `path`, except those to other sites.
fn links<'a>(path: &str, page: &'a str) -> Vec<Link<'a>> {
    let destinations = prose(page)
        .into_iter()
        .flat_map(|line| line.split("](").skip(1))
        .filter_map(|rest| rest.split(')').next());

    let mut links = Vec::new();
    for destination in destinations {
        if destination.contains("://") {
            continue;
        }
        let (file, anchor) = destination.split_once('#').unwrap_or((destination, ""));
        let target = if file.is_empty() {
            path.to_owned()
        } else {
            resolve(path, file)
        };
        links.push(Link { target, anchor });
    }
    links
}

/// Converts a path that is `relative` to the file `page` into a path from the root.
fn resolve(page: &str, relative: &str) -> String {
    let mut path = PathBuf::from(page);
    path.pop();

    for component in Path::new(relative).components() {
        // A `..` at the root has no directory to remove, and stays in the path.
        if component == Component::ParentDir && path.parent().is_some() {
            path.pop();
        } else {
            path.push(component);
        }
    }
    path.to_string_lossy().into_owned()
}

#[test]
fn every_link_leads_to_a_file_and_a_heading() {
    let pages = files(&[".md"]);

    let mut problems = Vec::new();
    for (path, page) in &pages {
        for Link { target, anchor } in links(path, page) {
            if !root().join(&target).exists() {
                problems.push(format!("{path}: {target} does not exist"));
            } else if !anchor.is_empty() && !pages.get(&target).is_some_and(|page| anchors(page).contains(anchor)) {
                problems.push(format!("{path}: {target} has no heading #{anchor}"));
            }
        }
    }
    assert_no_problems(problems);
}

#[test]
fn the_index_lists_every_page_of_the_manual() {
    const INDEX: &str = "docs/README.md";

    let pages = files(&[".md"]);
    let listed: BTreeSet<String> = links(INDEX, &pages[INDEX])
        .into_iter()
        .map(|link| link.target)
        .collect();

    let unlisted = pages
        .keys()
        .filter(|path| path.starts_with("docs/") && *path != INDEX && !listed.contains(*path));
    assert_no_problems(unlisted.map(|path| format!("{path}: add it to {INDEX}")).collect());
}

#[test]
fn pages_named_in_the_code_exist() {
    let name = Regex::new(r"docs/[a-z/-]+\.md").expect("the pattern is valid");

    let mut problems = Vec::new();
    for (path, text) in files(&[".rs", ".sh", ".toml", ".yaml", ".cfg", ".js", ".html", ".service"]) {
        for page in name.find_iter(&text).map(|found| found.as_str()) {
            if !root().join(page).exists() {
                problems.push(format!("{path}: {page} does not exist"));
            }
        }
    }
    assert_no_problems(problems);
}

#[test]
fn no_page_cites_a_commit() {
    let hash = Regex::new("`[0-9a-f]{7,40}`").expect("the pattern is valid");

    let mut problems = Vec::new();
    for (path, page) in files(&[".md"]) {
        for cited in hash.find_iter(&page).map(|found| found.as_str()) {
            // A default value can have as many digits, but it has no letter.
            if cited.contains(char::is_alphabetic) {
                problems.push(format!("{path}: name a version instead of {cited}"));
            }
        }
    }
    assert_no_problems(problems);
}
