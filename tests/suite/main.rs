//! Tests against the real binary or the whole repository: real clients, comparisons with a real ZooKeeper, crashes, and
//! the repository's style rules.
//!
//! The tests are grouped by subject. The header of each module below describes what belongs there.
//!
//! Each test starts its own servers (`support::server`). Tests wait for conditions, and no result depends on the length
//! of a sleep.
//!
//! A test that needs other programs or root declares that through `support::needs`. No test is skipped silently.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

// The examples in docs/examples use the names that these crates have outside the workspace.
extern crate client as ringkeeper_client;
extern crate recipe as ringkeeper_recipe;

mod backups;
mod clients;
mod command_line;
mod coordination;
mod deployment;
mod durability;
mod operations;
mod proxying;
mod reference;
mod replication;
mod repository;
mod requests;
mod security;
mod tidy;

use std::env;
use std::io::ErrorKind;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use support::server::{Kind, Server, Settings};

support::prepare_before_tests!();

/// Returns the server under test: Ringkeeper, or ZooKeeper if `RINGKEEPER_SERVER=zookeeper`, which checks the tests
/// themselves.
fn under_test() -> Kind {
    match env::var("RINGKEEPER_SERVER").as_deref() {
        Ok("zookeeper") => Kind::ZooKeeper395,
        Ok(path) => Kind::Ringkeeper(PathBuf::from(path)),
        Err(_) => Kind::Ringkeeper(PathBuf::from(env!("CARGO_BIN_EXE_ringkeeper"))),
    }
}

fn start(settings: Settings) -> Server {
    Server::start(&under_test(), settings)
}

/// Returns a link to our binary in `server`'s directory. Unlike the binary's own path, it needs no quotes in a script.
fn linked_binary(server: &Server) -> PathBuf {
    let link = server.directory().join("ringkeeper");
    match symlink(env!("CARGO_BIN_EXE_ringkeeper"), &link) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => panic!("cannot create {}: {error}", link.display()),
        _ => link,
    }
}

/// Reads a number from an environment variable. This allows longer runs than the default ones in CI.
fn number(name: &str, default: u64) -> u64 {
    match env::var(name) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")),
        Err(_) => default,
    }
}
