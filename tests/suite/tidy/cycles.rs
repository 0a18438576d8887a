//! Files must not depend on each other in a cycle, so that a reader can read a file's dependencies first.
//!
//! The test resolves the paths in each file's code to other files. It then repeatedly removes the files that have no
//! dependencies or no dependents. The remaining files are in a cycle.
//!
//! A reference from a file to one of its parent modules is ignored, because the `mod` declaration makes them one unit.

use std::collections::{BTreeMap, BTreeSet};

use super::crates::product_folders;
use super::{assert_no_problems, code, rust_files, without_tests};

/// A module's path from the crate's root.
type Module = Vec<String>;

fn module_of(path: &str, folder: &str) -> Module {
    let path = path[folder.len() + 1..].trim_end_matches(".rs");
    path.split('/')
        .filter(|part| !["mod", "lib"].contains(part))
        .map(str::to_owned)
        .collect()
}

/// Expands an import tree into `found`, such as `a::{b, c::D}` into `a::b` and `a::c::D`. Returns the text after it.
fn expand<'t>(mut text: &'t str, front: &Module, found: &mut Vec<Module>) -> &'t str {
    let mut path = front.clone();
    loop {
        text = text.trim_start();
        if let Some(mut rest) = text.strip_prefix('{') {
            while !rest.trim_start().starts_with('}') && !rest.trim_start().is_empty() {
                rest = expand(rest, &path, found).trim_start().trim_start_matches(',');
            }
            return rest.trim_start().trim_start_matches('}');
        }
        let end = text
            .find(|c: char| !c.is_alphanumeric() && c != '_')
            .unwrap_or(text.len());
        path.push(text[..end].to_owned());
        match text[end..].strip_prefix("::") {
            Some(rest) => text = rest,
            None => {
                found.push(path);
                let rest = text[end..].trim_start();
                // Skip a rename, or anything else that is not part of the path.
                return &rest[rest.find([',', '}', ';', '\n']).unwrap_or(rest.len())..];
            }
        }
    }
}

/// Returns every path in a file's code, relative to the crate's root.
fn paths(module: &Module, text: &str, modules: &BTreeMap<Module, String>) -> Vec<Module> {
    let text = without_tests(text).map(code).collect::<Vec<_>>().join("\n");
    let mut found = Vec::new();
    for start in ["crate::", "super::", "self::"] {
        for (at, _) in text.match_indices(start).filter(|(at, _)| !text[..*at].ends_with("::")) {
            let mut front = if start == "crate::" {
                Module::new()
            } else {
                module.clone()
            };
            let mut rest = &text[at..];
            rest = rest.trim_start_matches("crate::").trim_start_matches("self::");
            while let Some(above) = rest.strip_prefix("super::") {
                front.pop();
                rest = above;
            }
            expand(rest, &front, &mut found);
        }
    }
    // A path may also start with a child module that the file declares.
    let is_child = |other: &&Module| other.len() == module.len() + 1 && other.starts_with(module);
    for child in modules.keys().filter(is_child) {
        let start = format!("{}::", child[module.len()]);
        let is_first = |at: usize| !text[..at].ends_with(|c: char| c.is_alphanumeric() || c == '_' || c == ':');
        for (at, _) in text.match_indices(&start).filter(|(at, _)| is_first(*at)) {
            expand(&text[at..], module, &mut found);
        }
    }
    found
}

/// Returns the files that each file's code refers to.
fn file_dependencies(folder: &str, sources: &BTreeMap<String, String>) -> BTreeMap<String, BTreeSet<String>> {
    let is_test = |path: &str| path.ends_with("tests.rs") || path.contains("/tests/");
    let inner: Vec<String> = product_folders()
        .filter(|other| other.len() > folder.len())
        .map(|other| format!("{other}/"))
        .collect();
    let is_inside =
        |path: &str| path.starts_with(&format!("{folder}/")) && !inner.iter().any(|other| path.starts_with(other));
    let files = sources.iter().filter(|(path, _)| is_inside(path) && !is_test(path));
    let modules: BTreeMap<Module, String> = files
        .clone()
        .map(|(path, _)| (module_of(path, folder), path.clone()))
        .collect();
    let mut arrows = BTreeMap::new();
    for (path, text) in files {
        let module = module_of(path, folder);
        let owner = |found: &Module| {
            (1..=found.len())
                .rev()
                .find(|len| modules.contains_key(&found[..*len]))
                .map(|len| found[..len].to_vec())
        };
        let found = paths(&module, text, &modules);
        let others = found
            .iter()
            .filter_map(owner)
            .filter(|other| !module.starts_with(other));
        arrows.insert(
            path.clone(),
            others.map(|other| modules[&other].clone()).collect::<BTreeSet<_>>(),
        );
    }
    arrows
}

#[test]
fn no_files_form_a_dependency_cycle() {
    let sources = rust_files();
    let arrows: BTreeMap<_, _> = product_folders()
        .flat_map(|folder| file_dependencies(folder, &sources))
        .collect();
    assert!(
        arrows.values().map(BTreeSet::len).sum::<usize>() > 500,
        "imports are parsed incorrectly"
    );
    assert_no_problems(in_cycles(arrows));
}

/// A module may use only the modules of earlier rows. The roles share a row, except that the replica sends the link's messages.
const SERVER_LAYERS: [&[&str]; 7] = [
    &["mailbox"],
    &["monitor"],
    &["link"],
    &["frontend", "replica", "log"],
    &["executor"],
    &["start"],
    &["aliases", "lib"],
];

#[test]
fn the_servers_modules_depend_on_each_other_in_one_direction() {
    let module = |path: &str| {
        module_of(path, "src/server")
            .into_iter()
            .next()
            .unwrap_or_else(|| "lib".to_owned())
    };
    let layer = |name: &str| {
        SERVER_LAYERS
            .iter()
            .position(|row| row.contains(&name))
            .expect("the module has a layer")
    };
    let mut problems = Vec::new();
    for (path, others) in file_dependencies("src/server", &rust_files()) {
        let own = module(&path);
        let upward = others
            .iter()
            .map(|other| module(other))
            .filter(|it| *it != own && layer(it) >= layer(&own));
        problems.extend(upward.map(|other| format!("{path}: {own} must not use {other}")));
    }
    assert_no_problems(problems);
}

fn in_cycles(mut arrows: BTreeMap<String, BTreeSet<String>>) -> Vec<String> {
    loop {
        let left: BTreeSet<String> = arrows.keys().cloned().collect();
        let aims: BTreeSet<String> = arrows.values().flatten().cloned().collect();
        for others in arrows.values_mut() {
            others.retain(|other| left.contains(other));
        }
        arrows.retain(|path, others| !others.is_empty() && aims.contains(path));
        if arrows.len() == left.len() {
            break;
        }
    }
    arrows
        .iter()
        .map(|(path, others)| format!("{path} -> {others:?}: part of a dependency cycle"))
        .collect()
}
