//! The list of a server's files in `storage/DESIGN.md`.

use std::fs;
use std::path::Path;

use support::ensemble::{Ensemble, Settings};
use support::wire::create_mode::PERSISTENT;

use crate::under_test;

const DESIGN: &str = include_str!("../../../storage/DESIGN.md");

#[test]
fn the_design_page_lists_the_files_of_a_running_member() {
    let (_, section) = DESIGN.split_once("## Files\n").expect("the page has the heading");
    let list = section.split("```").nth(1).expect("the section has a list");
    let listed: Vec<&str> = list.split([' ', '\n', '/', ',', '.', '[']).collect();

    let ensemble = Ensemble::start(
        &[under_test(), under_test(), under_test()],
        Settings::new().admin_port(),
    );
    let leader = ensemble.wait_for_leader();
    let created = ensemble.session(leader).create("/a", b"", PERSISTENT);
    created.expect("a fresh ensemble");

    let mut stems = stems_below(&ensemble.member(leader).data_dir().join("version-2"));
    assert!(stems.iter().any(|stem| stem == "segment"), "{stems:?}");
    stems.retain(|stem| !listed.contains(&stem.as_str()));
    assert_eq!(stems, [] as [&str; 0], "add these files to storage/DESIGN.md");
}

/// Returns the names of all files and directories below `path`, up to their first dot.
fn stems_below(path: &Path) -> Vec<String> {
    let mut stems = Vec::new();
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        stems.extend(name.split('.').next().map(str::to_owned));
        stems.extend(stems_below(&entry.path()));
    }
    stems
}
