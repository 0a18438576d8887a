//! Failure scenarios on ensembles of real processes.
//!
//! Environment variables run any scenario with any members (defaults in parentheses):
//! - `RINGKEEPER_MEMBERS` (`zookeeper395,zookeeper395,zookeeper395`): the members, each `ringkeeper`, `zookeeper395` or
//!   `zookeeper380`.
//! - `RINGKEEPER_SCENARIOS` (`smoke`): the scenarios to run.
//! - `RINGKEEPER_OTHER` (the first member's kind): the kind that `rolling` replaces the members with.
//! - `RINGKEEPER_SEED` (1): the seed of the load.
//!
//! The `ensemble` binary does the same without compiling the whole suite.

mod ports;

use std::env;
use std::path::{Path, PathBuf};

use support::scenario::{self, Run};
use support::server::Kind;

use crate::number;

fn words(name: &str, default: &str) -> String {
    env::var(name).unwrap_or_else(|_| default.to_owned())
}

/// Returns the path of the Ringkeeper binary: this build, unless `RINGKEEPER_SERVER` names another one.
fn ringkeeper() -> PathBuf {
    let ours = env!("CARGO_BIN_EXE_ringkeeper");
    env::var("RINGKEEPER_SERVER").ok().filter(|name| Path::new(name).exists()).map_or(ours.into(), PathBuf::from)
}

fn play(members: &str, other: Option<&str>, scenarios: &str) {
    play_observed(members, 0, other, scenarios);
}

/// Runs the scenarios. The last `observers` members are observers.
fn play_observed(members: &str, observers: usize, other: Option<&str>, scenarios: &str) {
    let parse = |name: &str| Kind::parse(name, ringkeeper).unwrap_or_else(|problem| panic!("{problem}"));
    let kinds = Kind::parse_list(members, &ringkeeper()).unwrap_or_else(|problem| panic!("{problem}"));
    let mut run = Run::new(&kinds, number("RINGKEEPER_SEED", 1));
    run.observers = observers;
    if let Some(other) = other {
        run.other = parse(other);
    }
    for name in scenarios.split(',') {
        println!("{name}, {members}, seed {}", run.seed);
        scenario::named(name).unwrap_or_else(|| panic!("no scenario is called {name}"))(&run);
    }
}

/// Uses the members in `RINGKEEPER_MEMBERS`. The default is three ZooKeepers, which tests the scenarios themselves.
#[test]
fn members_outlive_what_happens_to_them() {
    let members = words("RINGKEEPER_MEMBERS", "zookeeper395,zookeeper395,zookeeper395");
    let other = env::var("RINGKEEPER_OTHER").ok();
    play(&members, other.as_deref(), &words("RINGKEEPER_SCENARIOS", "smoke"));
}

#[test]
fn three_of_ours_outlive_what_happens_to_them() {
    play("ringkeeper,ringkeeper,ringkeeper", None, "smoke,short-absence,uncommitted,undecided");
}

#[test]
fn three_of_ours_outlive_cut_links_and_a_disk_that_stands_still() {
    play("ringkeeper,ringkeeper,ringkeeper", None, "cut-links,slow-disk");
}

#[test]
fn five_of_ours_outlive_their_leader() {
    play("ringkeeper,ringkeeper,ringkeeper,ringkeeper,ringkeeper", None, "smoke");
}

#[test]
fn leaders_of_ours_go_by_plan() {
    play("ringkeeper,ringkeeper,ringkeeper", None, "planned-stop,epoch-ends");
    play("ringkeeper,ringkeeper,zookeeper395", None, "planned-stop,epoch-ends");
}

#[test]
fn groups_and_weights_decide() {
    play("ringkeeper,ringkeeper,ringkeeper,ringkeeper,ringkeeper", None, "groups");
    play("ringkeeper,ringkeeper,zookeeper395", None, "groups");
}

#[test]
fn ours_stand_beside_the_original() {
    play("ringkeeper,zookeeper395,zookeeper395", None, "smoke,short-absence");
    play("ringkeeper,ringkeeper,zookeeper380", None, "smoke,uncommitted");
}

/// Members, including the leader, are removed, stopped and added again. This runs with Ringkeeper only, and with a
/// ZooKeeper member that follows and leads.
#[test]
fn members_change_while_clients_go_on() {
    play_observed("ringkeeper,ringkeeper,ringkeeper,ringkeeper", 1, None, "members");
    play_observed("ringkeeper,ringkeeper,zookeeper395,ringkeeper", 1, None, "members");
}

/// A Ringkeeper observer keeps up with a ZooKeeper leader, and a ZooKeeper observer with a Ringkeeper leader.
#[test]
fn observers_hold_what_voters_hold() {
    play_observed("ringkeeper,ringkeeper,ringkeeper,ringkeeper,zookeeper395", 2, None, "smoke,short-absence");
    play_observed("zookeeper395,zookeeper395,zookeeper395,ringkeeper", 1, None, "smoke");
}

/// A live ZooKeeper ensemble is replaced by Ringkeeper one member at a time, and then replaced back, under load.
#[test]
fn an_ensemble_moves_over_and_back() {
    play("zookeeper395,zookeeper395,zookeeper395", Some("ringkeeper"), "rolling");
}
