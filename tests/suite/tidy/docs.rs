//! Checks the links between the Markdown pages, and that the pages cite no commits.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use regex::Regex;

use super::{assert_no_problems, files, root};

/// Returns the lines of a page that are outside code blocks.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        is_code ^= line.trim_start().starts_with("```");
        !is_code
    })
}

/// Returns the anchors of a page's headings, as GitHub derives them.
fn anchors(page: &str) -> BTreeSet<String> {
    let headings = prose(page).filter_map(|line| line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' '));
    let is_dropped = |letter: char| !letter.is_alphanumeric() && !"_- ".contains(letter);
    headings
        .map(|heading| heading.to_lowercase().replace(is_dropped, "").replace(' ', "-"))
        .collect()
}

/// Returns the target of each link within the repository: its path from the root, and its anchor or an empty string.
fn links<'a>(path: &str, page: &'a str) -> Vec<(String, &'a str)> {
    let targets = prose(page)
        .flat_map(|line| line.split("](").skip(1))
        .filter_map(|rest| rest.split(')').next());
    let resolved = targets.filter(|target| !target.contains("://")).map(|target| {
        let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
        (
            if file.is_empty() {
                path.to_owned()
            } else {
                resolve(path, file)
            },
            anchor,
        )
    });
    resolved.collect()
}

fn resolve(page: &str, relative: &str) -> String {
    let mut path = PathBuf::from(page);
    path.pop();
    for component in Path::new(relative).components() {
        if component != Component::ParentDir || !path.pop() {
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
        for (target, anchor) in links(path, page) {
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
        .map(|(target, _)| target)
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
        let missing = name
            .find_iter(&text)
            .filter(|page| !root().join(page.as_str()).exists());
        problems.extend(missing.map(|page| format!("{path}: {} does not exist", page.as_str())));
    }
    assert_no_problems(problems);
}

#[test]
fn no_page_cites_a_commit() {
    let hash = Regex::new("`[0-9a-f]{7,40}`").expect("the pattern is valid");
    let mut problems = Vec::new();
    for (path, page) in files(&[".md"]) {
        // A default value can have as many digits, but it has no letter.
        let cited = hash
            .find_iter(&page)
            .filter(|found| found.as_str().contains(char::is_alphabetic));
        problems.extend(cited.map(|found| format!("{path}: name a version instead of {}", found.as_str())));
    }
    assert_no_problems(problems);
}
