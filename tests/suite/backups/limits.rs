//! Files of a backup that are too large.

use std::fs::File;

use super::backup::{backup, restore_elsewhere, start, zxid};
use crate::command_line::assertions::assert_refused;
use crate::command_line::commands::ringkeeper;
use crate::under_test;

/// Regression: the manifest was read whole, whatever its size.
#[test]
fn a_manifest_beyond_the_limit_counts_as_damaged() {
    let (server, admin) = start(&under_test());
    let backups = server.directory().join("backups");
    backup(admin, &backups).expect_success("a backup");
    let manifest = File::options().write(true).open(backups.join("manifest")).unwrap();
    manifest.set_len(33 << 20).unwrap();

    let reason = "longer than 33554432 bytes";
    assert_refused(&ringkeeper(&["verify"], Some(&backups)), reason);
    restore_elsewhere(&backups, &zxid(&server), "").expect_success("a zxid needs no manifest");

    assert_refused(&backup(admin, &backups), reason);
    ringkeeper(&["verify"], Some(&backups)).expect_success("the manifest was rebuilt");
}
