//! Files must not depend on each other in a cycle, so that a reader can read a file's dependencies first.
//!
//! The test resolves the paths in each file's code to other files. It then repeatedly removes the files that have no
//! dependencies or no dependents. The remaining files are in a cycle.
//!
//! A reference from a file to one of its parent modules is ignored, because the `mod` declaration makes them one unit.

use std::collections::{BTreeMap, BTreeSet};

use super::crates::product_folders;
use super::{assert_no_problems, is_identifier_char, is_test_file, product_code, rust_files};

/// A module's path from the crate's root.
type Module = Vec<String>;
/// The files that each file refers to, by their paths.
type Dependencies = BTreeMap<String, BTreeSet<String>>;

/// Returns the module in the file `path` of the crate in `folder`.
fn module_of(path: &str, folder: &str) -> Module {
    let path = path[folder.len() + 1..].trim_end_matches(".rs");
    path.split('/')
        .filter(|part| !["mod", "lib"].contains(part))
        .map(str::to_owned)
        .collect()
}

/// Expands an import tree into `found`, such as `a::{b, c::D}` into `a::b` and `a::c::D`. Each path gets `prefix`.
/// Returns the text after the tree.
fn expand<'t>(mut text: &'t str, prefix: &Module, found: &mut Vec<Module>) -> &'t str {
    let mut path = prefix.clone();
    loop {
        text = text.trim_start();
        if let Some(group) = text.strip_prefix('{') {
            return expand_group(group, &path, found);
        }

        let name_len = text.find(|letter| !is_identifier_char(letter)).unwrap_or(text.len());
        let (name, rest) = text.split_at(name_len);
        path.push(name.to_owned());
        if let Some(next_segment) = rest.strip_prefix("::") {
            text = next_segment;
            continue;
        }

        found.push(path);
        // Skip a rename, or anything else that is not part of the path.
        let rest = rest.trim_start();
        let end = rest.find([',', '}', ';', '\n']).unwrap_or(rest.len());
        return &rest[end..];
    }
}

/// Expands each import tree that follows an opening brace. Returns the text after the closing brace.
fn expand_group<'t>(mut text: &'t str, prefix: &Module, found: &mut Vec<Module>) -> &'t str {
    loop {
        text = text.trim_start();
        if text.is_empty() || text.starts_with('}') {
            return text.trim_start_matches('}');
        }
        text = expand(text, prefix, found).trim_start().trim_start_matches(',');
    }
}

/// Returns the paths in the `code` of `module` that start with `crate`, `super` or `self`, from the crate's root.
fn keyword_paths(module: &Module, code: &str) -> Vec<Module> {
    let mut found = Vec::new();
    for keyword in ["crate::", "super::", "self::"] {
        for (offset, _) in code.match_indices(keyword) {
            let (before, path) = code.split_at(offset);
            let continues_a_path = before.ends_with("::");
            if continues_a_path {
                continue;
            }

            let mut prefix = if keyword == "crate::" {
                Module::new()
            } else {
                module.clone()
            };
            let mut rest = path.trim_start_matches("crate::").trim_start_matches("self::");
            while let Some(after_super) = rest.strip_prefix("super::") {
                prefix.pop();
                rest = after_super;
            }
            expand(rest, &prefix, &mut found);
        }
    }
    found
}

/// Returns the paths in the `code` of `module` that start with one of its child modules, from the crate's root.
fn child_paths(module: &Module, code: &str, files: &BTreeMap<Module, String>) -> Vec<Module> {
    let is_child = |other: &&Module| other.len() == module.len() + 1 && other.starts_with(module);

    let mut found = Vec::new();
    for child in files.keys().filter(is_child) {
        let first_segment = format!("{}::", child[module.len()]);
        for (offset, _) in code.match_indices(&first_segment) {
            let (before, path) = code.split_at(offset);
            let continues_a_path = before.ends_with(|letter| is_identifier_char(letter) || letter == ':');
            if !continues_a_path {
                expand(path, module, &mut found);
            }
        }
    }
    found
}

/// Returns the longest prefix of `path` that is a module with a file of its own.
fn enclosing_module<'p>(path: &'p Module, files: &BTreeMap<Module, String>) -> Option<&'p [String]> {
    let mut prefixes = (1..=path.len()).rev().map(|len| &path[..len]);
    prefixes.find(|prefix| files.contains_key(*prefix))
}

/// Returns whether `path` is in `folder`, and not in another crate that is nested in it.
fn belongs_to_crate(path: &str, folder: &str) -> bool {
    let is_in = |directory: &str| path.starts_with(&format!("{directory}/"));
    is_in(folder) && !product_folders().any(|other| other.len() > folder.len() && is_in(other))
}

/// Returns the dependencies between the files of the crate in `folder`, without its tests.
fn file_dependencies(folder: &str, sources: &BTreeMap<String, String>) -> Dependencies {
    let paths: Vec<&String> = sources
        .keys()
        .filter(|path| belongs_to_crate(path, folder) && !is_test_file(path))
        .collect();
    let mut files = BTreeMap::new();
    for &path in &paths {
        files.insert(module_of(path, folder), path.clone());
    }

    let mut dependencies = Dependencies::new();
    for path in paths {
        let module = module_of(path, folder);
        let code = product_code(&sources[path]);
        let mut references = keyword_paths(&module, &code);
        references.extend(child_paths(&module, &code, &files));

        let mut used_files = BTreeSet::new();
        for reference in &references {
            if let Some(used) = enclosing_module(reference, &files)
                && !module.starts_with(used)
            {
                used_files.insert(files[used].clone());
            }
        }
        dependencies.insert(path.clone(), used_files);
    }
    dependencies
}

#[test]
fn no_files_form_a_dependency_cycle() {
    let sources = rust_files();
    let dependencies: Dependencies = product_folders()
        .chain(["benches"])
        .flat_map(|folder| file_dependencies(folder, &sources))
        .collect();

    let count: usize = dependencies.values().map(BTreeSet::len).sum();
    assert!(count > 500, "imports are parsed incorrectly");
    assert_no_problems(find_cycles(dependencies));
}

/// A module may use only the modules of earlier rows. The roles share a row, except for `link`, whose messages the
/// replica sends.
const SERVER_LAYERS: [&[&str]; 7] = [
    &["mailbox"],
    &["monitor"],
    &["link"],
    &["frontend", "replica", "log"],
    &["executor"],
    &["start"],
    &["lib"],
];

/// Returns the top-level module of the server that contains the file `path`.
fn server_module(path: &str) -> String {
    let module = module_of(path, "src/service/server");
    module.into_iter().next().unwrap_or_else(|| "lib".to_owned())
}

/// Returns the row of `module` in [`SERVER_LAYERS`].
fn layer(module: &str) -> usize {
    SERVER_LAYERS
        .iter()
        .position(|row| row.contains(&module))
        .expect("the module has a layer")
}

#[test]
fn the_servers_modules_depend_on_each_other_in_one_direction() {
    let mut problems = Vec::new();
    for (path, used_files) in file_dependencies("src/service/server", &rust_files()) {
        let module = server_module(&path);
        for used_file in used_files {
            let used = server_module(&used_file);
            if used != module && layer(&used) >= layer(&module) {
                problems.push(format!("{path}: {module} must not use {used}"));
            }
        }
    }
    assert_no_problems(problems);
}

/// Removes files without dependencies or without dependents until there are none, and describes those that remain.
fn find_cycles(mut dependencies: Dependencies) -> Vec<String> {
    loop {
        let remaining: BTreeSet<String> = dependencies.keys().cloned().collect();
        let with_dependents: BTreeSet<String> = dependencies.values().flatten().cloned().collect();

        for used_files in dependencies.values_mut() {
            used_files.retain(|file| remaining.contains(file));
        }
        dependencies.retain(|path, used_files| !used_files.is_empty() && with_dependents.contains(path));
        if dependencies.len() == remaining.len() {
            break;
        }
    }

    dependencies
        .iter()
        .map(|(path, used_files)| format!("{path} -> {used_files:?}: part of a dependency cycle"))
        .collect()
}
