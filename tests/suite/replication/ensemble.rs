//! Failure scenarios on ensembles of real processes.
//!
//! `RINGKEEPER_SEED` selects the seed of the load. The program in tests/support/bin/ensemble.rs runs any scenario with
//! any members.

mod observer_master;
mod pipelines;
mod ports;

use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use support::driver::Driver;
use support::ensemble::Ensemble;
use support::scenario::Run;
use support::server::Kind;

use crate::number;

/// Makes the member list of each stopped member include the client ports.
pub(crate) fn list_client_ports(ensemble: &mut Ensemble) {
    ensemble.list_client_ports();
}

/// Returns the path of the Ringkeeper binary: this build, unless `RINGKEEPER_SERVER` names another one.
fn ringkeeper() -> PathBuf {
    match env::var("RINGKEEPER_SERVER") {
        Ok(name) if Path::new(&name).exists() => PathBuf::from(name),
        _ => PathBuf::from(env!("CARGO_BIN_EXE_ringkeeper")),
    }
}

/// Prepares a run with these `members`, whose names are separated by commas.
fn run_of(members: &str) -> Run {
    println!("members {members}");
    let kinds = Kind::parse_list(members, &ringkeeper()).unwrap_or_else(|problem| panic!("{problem}"));
    Run::new(&kinds, number("RINGKEEPER_SEED", 1))
}

fn run_scenarios(members: &str, scenarios: &str) {
    run_each(&run_of(members), scenarios);
}

/// Runs the scenarios. The last `observers` members are observers.
fn run_with_observers(members: &str, observers: usize, scenarios: &str) {
    let mut run = run_of(members);
    run.observers = observers;
    run_each(&run, scenarios);
}

fn kind_named(name: &str) -> Kind {
    Kind::parse(name, ringkeeper).unwrap_or_else(|problem| panic!("{problem}"))
}

/// Runs the scenarios. `other` names the kind that `rolling` replaces the members with.
fn run_with_replacement(members: &str, other: &str, scenarios: &str) {
    let mut run = run_of(members);
    run.other = kind_named(other);
    run_each(&run, scenarios);
}

/// Runs the scenarios on which durability depends, with one Ringkeeper member for each of `drivers`.
fn run_on_drivers(drivers: [Driver; 3]) {
    println!("drivers {drivers:?}");
    let mut run = run_of("ringkeeper,ringkeeper,ringkeeper");
    run.drivers = drivers.to_vec();
    run_each(&run, "smoke,outage,undecided,slow-disk");
}

fn run_each(run: &Run, scenarios: &str) {
    for name in scenarios.split(',') {
        println!("{name}, seed {}", run.seed);
        run.play(name);
    }
}

#[test]
fn three_members_survive_crashes_and_restarts() {
    run_scenarios(
        "ringkeeper,ringkeeper,ringkeeper",
        "smoke,short-absence,uncommitted,undecided",
    );
}

#[test]
#[ignore = "takes long"]
fn three_members_survive_partitions() {
    run_scenarios("ringkeeper,ringkeeper,ringkeeper", "cut-links");
}

/// With a delay, a follower acknowledges each write of its clients well before the other members have applied it.
#[test]
#[ignore = "takes long"]
fn distant_members_survive_crashes_and_handovers() {
    let mut run = run_of("ringkeeper,ringkeeper,ringkeeper");
    run.delay = Duration::from_millis(5);
    run_each(&run, "smoke,planned-stop,outage");
}

/// glommio runs the same scenarios in the ensemble of all three drivers.
mod three_members_keep_acknowledged_writes {
    use super::{Driver, run_on_drivers};

    #[test]
    #[ignore = "takes long"]
    fn uring() {
        run_on_drivers([Driver::Uring; 3]);
    }

    #[test]
    #[ignore = "takes long"]
    fn epoll() {
        run_on_drivers([Driver::Epoll; 3]);
    }
}

#[test]
#[ignore = "takes long"]
fn members_on_glommio_uring_and_epoll_form_one_ensemble() {
    run_on_drivers(Driver::ALL);
}

#[test]
#[ignore = "takes long"]
fn five_members_survive_the_loss_of_their_leader() {
    run_scenarios("ringkeeper,ringkeeper,ringkeeper,ringkeeper,ringkeeper", "smoke");
}

#[test]
#[ignore = "takes long"]
fn leaders_hand_over_on_a_planned_stop_and_at_the_end_of_an_epoch() {
    run_scenarios("ringkeeper,ringkeeper,ringkeeper", "planned-stop,epoch-ends");
}

#[test]
#[ignore = "takes long"]
fn leaders_hand_over_beside_a_zookeeper_member() {
    run_scenarios("ringkeeper,ringkeeper,zookeeper395", "planned-stop,epoch-ends");
}

#[test]
#[ignore = "takes long"]
fn groups_and_weights_determine_the_quorum() {
    run_scenarios("ringkeeper,ringkeeper,ringkeeper,ringkeeper,ringkeeper", "groups");
}

#[test]
#[ignore = "takes long"]
fn groups_and_weights_determine_the_quorum_beside_a_zookeeper_member() {
    run_scenarios("ringkeeper,ringkeeper,zookeeper395", "groups");
}

#[test]
#[ignore = "takes long"]
fn ringkeeper_and_zookeeper_3_9_form_one_ensemble() {
    run_scenarios("ringkeeper,zookeeper395,zookeeper395", "smoke,short-absence");
}

#[test]
#[ignore = "takes long"]
fn ringkeeper_and_zookeeper_3_8_form_one_ensemble() {
    run_scenarios("ringkeeper,ringkeeper,zookeeper380", "smoke,uncommitted");
}

/// Members, including the leader, are removed, stopped and added again.
#[test]
#[ignore = "takes long"]
fn membership_changes_while_clients_keep_working() {
    let observers = 1;
    run_with_observers("ringkeeper,ringkeeper,ringkeeper,ringkeeper", observers, "members");
}

/// The ZooKeeper member both follows and leads.
#[test]
#[ignore = "takes long"]
fn membership_changes_beside_a_zookeeper_member() {
    let observers = 1;
    run_with_observers("ringkeeper,ringkeeper,zookeeper395,ringkeeper", observers, "members");
}

#[test]
#[ignore = "takes long"]
fn observers_of_both_kinds_keep_up_with_a_ringkeeper_leader() {
    let observers = 2;
    run_with_observers(
        "ringkeeper,ringkeeper,ringkeeper,ringkeeper,zookeeper395",
        observers,
        "smoke,short-absence",
    );
}

#[test]
#[ignore = "takes long"]
fn a_ringkeeper_observer_keeps_up_with_a_zookeeper_leader() {
    let observers = 1;
    run_with_observers("zookeeper395,zookeeper395,zookeeper395,ringkeeper", observers, "smoke");
}

/// A live ZooKeeper ensemble is replaced by Ringkeeper one member at a time, and then replaced back, under load.
#[test]
#[ignore = "takes long"]
fn an_ensemble_migrates_from_zookeeper_and_back() {
    run_with_replacement("zookeeper395,zookeeper395,zookeeper395", "ringkeeper", "rolling");
}

/// The sessions start with secret passwords, and ZooKeeper members get logs and snapshots with their hashes.
#[test]
#[ignore = "takes long"]
fn an_ensemble_that_began_with_ringkeeper_keeps_its_sessions_on_the_way_to_zookeeper() {
    run_with_replacement("ringkeeper,ringkeeper,ringkeeper", "zookeeper395", "rolling");
}

#[test]
#[ignore = "takes long"]
fn an_ensemble_migrates_from_zookeeper_3_6_and_back() {
    run_with_replacement("zookeeper363,zookeeper363,zookeeper363", "ringkeeper", "rolling");
}
