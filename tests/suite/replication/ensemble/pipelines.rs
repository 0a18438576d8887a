//! Histories of clients that pipeline long reads, short reads, multis, writes and closes on one connection.
//!
//! Each test runs in the default layout of a small host and in that of a large one. `RINGKEEPER_SEED` selects the
//! requests.

use support::ensemble::{Ensemble, Settings};
use support::history::pipeline::check::assert_ordered;
use support::history::pipeline::load::{Load, SUPER_DIGEST};
use support::server;

use crate::command_line::commands::ringkeeper;
use crate::replication::recover::{damage_log, spawn_until_looking};
use crate::{number, start, under_test};

/// The number of sessions in a run without faults.
const SESSIONS: usize = 120;
/// The number of sessions before and after each fault.
const SESSIONS_AROUND_FAULT: usize = 10;

/// Defines two tests for each function, which takes the size of the host.
macro_rules! on_each_host {
    ($($test:ident),* $(,)?) => {$(
        mod $test {
            #[test]
            #[ignore = "takes long"]
            fn small_host() {
                super::$test(super::Host::Small);
            }

            #[test]
            #[ignore = "takes long"]
            fn large_host() {
                super::$test(super::Host::Large);
            }
        }
    )*};
}

on_each_host!(
    a_standalone_server_keeps_the_order_of_each_session,
    an_ensemble_keeps_the_order_of_each_session,
    an_ensemble_survives_its_leader_after_a_member_has_healed,
    an_ensemble_survives_its_leader_after_a_recovery,
);

#[derive(Clone, Copy)]
enum Host {
    Small,
    Large,
}

/// Whether a server runs alone or in an ensemble, where it also has the link role.
#[derive(Clone, Copy)]
enum Deployment {
    Standalone,
    Member,
}

/// Adds the layout that `auto` chooses on `host`. A large host's executors share the CPUs of this machine.
fn configure(settings: server::Settings, host: Host, deployment: Deployment) -> server::Settings {
    let cpus: Vec<usize> = tuning::Machine::read().cpus().iter().map(|cpu| cpu.id).collect();
    let first = cpus[0];
    let last = cpus[cpus.len() - 1];
    let layout = match (host, deployment) {
        (Host::Small, _) => "single".to_owned(),
        (Host::Large, Deployment::Standalone) => format!("replica={first}/log={first}/serve={last}"),
        (Host::Large, Deployment::Member) => format!("replica={first}/log={first}/link={last}/serve={last}"),
    };
    settings
        .property("ringkeeper.layout", layout)
        .property("zookeeper.DigestAuthenticationProvider.superDigest", SUPER_DIGEST)
}

/// Starts three members and a load for them.
fn start_ensemble(host: Host) -> (Ensemble, Load) {
    let settings = Settings::new()
        .line("syncLimit", 120)
        .each(|settings| configure(settings, host, Deployment::Member));
    let ensemble = Ensemble::start(&[under_test(), under_test(), under_test()], settings);
    let load = Load::new(&ensemble.addresses(), number("RINGKEEPER_SEED", 1));
    (ensemble, load)
}

/// Kills the leader, and restarts it once the other two serve without it.
fn replace_leader(ensemble: &mut Ensemble) {
    let leader = ensemble.wait_for_agreement();
    ensemble.kill(leader);
    ensemble.wait_for("leader among the two remaining members", Ensemble::leader);
    ensemble.restart(leader);
}

/// Replaces the leader twice under load, and then checks the history and the members' trees.
fn finish_with_failovers(mut ensemble: Ensemble, mut load: Load) {
    for _ in 0..2 {
        load.run_around(SESSIONS_AROUND_FAULT, || replace_leader(&mut ensemble));
    }
    assert_ordered(&load.exchanges);
    ensemble.check_equal();
}

fn a_standalone_server_keeps_the_order_of_each_session(host: Host) {
    let mut server = start(configure(server::Settings::new(), host, Deployment::Standalone));
    let mut load = Load::new(&[server.address()], number("RINGKEEPER_SEED", 1));
    load.run(SESSIONS);
    load.run_around(SESSIONS_AROUND_FAULT, || {
        server.kill();
        server.restart();
    });
    assert_ordered(&load.exchanges);
}

fn an_ensemble_keeps_the_order_of_each_session(host: Host) {
    let (ensemble, mut load) = start_ensemble(host);
    load.run(SESSIONS);
    finish_with_failovers(ensemble, load);
}

/// Regression: a new leader never counted a healed member's acceptance of its epoch, so those two formed no quorum.
fn an_ensemble_survives_its_leader_after_a_member_has_healed(host: Host) {
    let (mut ensemble, mut load) = start_ensemble(host);
    let leader = ensemble.wait_for_agreement();
    let damaged = if leader == 0 { 1 } else { 0 };
    load.run_around(SESSIONS_AROUND_FAULT, || {
        ensemble.terminate(damaged);
        damage_log(ensemble.member(damaged));
        ensemble.restart(damaged);
        ensemble.member(damaged).wait_for_log("healed: ");
    });

    // Between equal histories the higher id wins, so the healed member must follow the next leader.
    ensemble.check_equal();
    replace_leader(&mut ensemble);
    finish_with_failovers(ensemble, load);
}

fn an_ensemble_survives_its_leader_after_a_recovery(host: Host) {
    let (mut ensemble, mut load) = start_ensemble(host);
    // The survivor must have the znodes that the clients need.
    ensemble.check_equal();
    load.run_around(SESSIONS_AROUND_FAULT, || {
        ensemble.kill_and_wait_for_ports(&[0, 1, 2]);
        ringkeeper(&["recover", "--yes"], Some(&ensemble.member(0).config_path())).expect_success("recover");
        spawn_until_looking(&mut ensemble, 0);
        for index in [1, 2] {
            ensemble.wipe(index);
            ensemble.spawn(index);
        }
        ensemble.wait_until_all_serve();
    });
    finish_with_failovers(ensemble, load);
}
