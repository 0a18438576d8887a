//! Tests against the real binary or the whole repository: real clients, comparisons with a real ZooKeeper, crashes, and
//! the repository's style rules.
//!
//! Each test starts its own servers (`support::server`). Tests wait for conditions, and no result depends on the length
//! of a sleep.
//!
//! A test that needs other programs or root declares that through `support::needs`. No test is skipped silently.

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

// The examples in docs/examples use the names that these crates have outside the workspace.
extern crate client as ringkeeper_client;
extern crate recipe as ringkeeper_recipe;

mod admin;
mod admin_access;
mod admin_page;
mod audit;
mod backup;
mod backup_damage;
mod backup_source;
mod budget;
mod c_client;
mod cli;
mod cli_transfer;
mod clickhouse;
mod commands;
mod config_files;
mod container;
mod curator;
mod damaged_pages;
mod data_limit;
mod defects;
mod dev;
mod differential;
mod directories;
mod disk_space;
mod doc_examples;
mod doctor;
mod draining;
mod ensemble;
mod ensemble_clients;
mod failed_sync;
mod file_systems;
mod four_letter;
mod growing;
mod healing;
mod heartbeats;
mod import;
mod interrupted;
mod java_data;
mod jobs;
mod kazoo;
mod keeper_extensions;
mod kept_clients;
mod kill9;
mod kubernetes;
mod large_values;
mod layouts;
mod leader_serves;
mod learner;
mod library;
mod linearizable_sync;
mod load;
mod load_access;
mod load_report;
mod lock;
mod lock_loss;
mod log_output;
mod member_addresses;
mod mixed_ensemble;
mod modes;
mod monitoring;
mod monitoring_agents;
mod namespaces;
mod old_paths;
mod overload;
mod ownership;
mod package;
mod protocol;
mod proxy;
mod proxy_failover;
mod proxy_protocol;
mod readme;
mod reaping;
mod recipe_acl;
mod recipe_commands;
mod recipe_safety;
mod recipes;
mod reconfig;
mod recover;
mod reference;
mod refusals;
mod restored_ensemble;
mod resume;
mod revoked;
mod sandboxed;
mod sasl;
mod saved;
mod scrubbing;
mod service;
mod shared_config;
mod shared_options;
mod signals;
mod slow_disk;
mod slow_requests;
mod snapshots;
mod soak;
mod starts;
mod status_all;
mod suggested_commands;
mod test_scripts;
mod tidy;
mod tls;
mod tls_matrix;
mod tls_records;
mod tune;
mod user_files;
mod wiped;
mod wrong_port;
mod zkcli;

use std::env;
use std::path::PathBuf;

use support::server::{Kind, Server, Settings};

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

/// Reads a number from an environment variable. This allows longer runs than the default ones in CI.
fn number(name: &str, default: u64) -> u64 {
    match env::var(name) {
        Ok(text) => text
            .parse()
            .unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")),
        Err(_) => default,
    }
}
