//! Runs a few seeds of every profile.

use sim::ensemble::ServerBug;
use sim::ensemble::disaster::DisasterTrial;
use sim::ensemble::overload::OverloadTrial;
use sim::ensemble::trial::{EnsembleTrial, ServerBugTrial};
use sim::faults::Profile;
use sim::run::{Trial, assert_passes, first_failure};
use sim::trace::Detail;

use crate::find_bug;

/// Defines a test for each profile, with its number of seeds.
macro_rules! keeps_its_guarantees {
    ($($name:ident: $profile:ident, $seeds:literal;)*) => {$(
        #[test]
        fn $name() {
            assert_passes(&EnsembleTrial { profile: Profile::$profile }, 1..=$seeds);
        }
    )*};
}

keeps_its_guarantees! {
    calm_runs_keep_the_guarantees: Calm, 8;
    crashes_keep_the_guarantees: Crashes, 30;
    partitions_keep_the_guarantees: Partitions, 30;
    disk_faults_keep_the_guarantees: Disks, 30;
    clock_faults_keep_the_guarantees: Clocks, 30;
    elections_keep_the_guarantees: Elections, 30;
    failovers_keep_the_guarantees: Failovers, 16;
    isolated_leaders_keep_the_guarantees: Isolation, 24;
    member_changes_keep_the_guarantees: Members, 36;
    wipes_keep_the_guarantees: Wipes, 25;
    rolling_restarts_keep_the_guarantees: Rolling, 10;
    lasting_faults_leave_a_quorum_that_serves: Lasting, 10;
    chaos_keeps_the_guarantees: Chaos, 36;
    short_faults_cost_the_clients_only_time: Blips, 12;
    copies_repairs_and_strangers_keep_the_guarantees: Operators, 16;
}

#[test]
fn recover_and_restore_keep_the_guarantees() {
    let trial = DisasterTrial {
        profile: Profile::Chaos,
    };
    assert_passes(&trial, 1..=25);
}

#[test]
fn replaced_members_that_return_keep_the_guarantees() {
    let trial = DisasterTrial {
        profile: Profile::Operators,
    };
    assert_passes(&trial, 1..=10);
}

#[test]
fn a_busy_leader_keeps_its_followers() {
    assert_passes(&OverloadTrial, 1..=4);
}

#[test]
fn a_forged_confirmation_is_found_as_a_stale_sync() {
    let trial = ServerBugTrial {
        profile: Profile::Isolation,
        bug: ServerBug::ForgedConfirmation,
    };
    let known_seed = 1;
    let found = find_bug(&trial, known_seed, 1..=500);
    let (seed, message) = found.expect("a deposed leader answers a sync");
    assert!(message.starts_with("stale sync"), "seed {seed}: {message}");
}

#[test]
fn a_commit_without_the_leaders_report_is_found_as_a_missing_quorum() {
    let trial = ServerBugTrial {
        profile: Profile::Calm,
        bug: ServerBug::ForgedReport,
    };
    let known_seed = 1;
    let found = find_bug(&trial, known_seed, 1..=50);
    let (seed, message) = found.expect("a follower commits what only its own disk has");
    assert!(message.starts_with("quorum"), "seed {seed}: {message}");
}

#[test]
fn a_write_that_is_repeated_before_its_outcome_is_known_is_found() {
    let trial = ServerBugTrial {
        profile: Profile::Blips,
        bug: ServerBug::RepeatsEarly,
    };
    // In some runs, the member notices a transaction that answers no request, and closes the connection.
    let mut failures = (1..=50).filter_map(|seed| first_failure(&trial, [seed]));
    let found = failures.find(|(_, message)| !message.starts_with("kept connections"));
    let (seed, message) = found.expect("a write takes effect twice or too early");
    assert!(message.starts_with("session order"), "seed {seed}: {message}");
}

#[test]
fn a_member_that_trusts_a_stale_list_is_found() {
    let trial = ServerBugTrial {
        profile: Profile::Members,
        bug: ServerBug::TrustsStaleList,
    };
    // In some runs, another check first notices that the bug has removed the stored list.
    let mut failures = (1..=200).filter_map(|seed| first_failure(&trial, [seed]));
    let found = failures.find(|(_, message)| !message.contains("before it has stored"));
    let (seed, message) = found.expect("a member votes without the list in effect");
    assert!(message.contains("member lists"), "seed {seed}: {message}");
}

#[test]
fn a_seed_determines_the_run() {
    let trial = EnsembleTrial {
        profile: Profile::Chaos,
    };
    for seed in 1..4 {
        let play = |detail| trial.play(seed, trial.plan(seed), detail).trace;
        let silent = play(Detail::Nothing);
        let traced = play(Detail::Messages);
        assert_eq!(silent.events(), traced.events());
        assert_eq!(silent.fingerprint(), traced.fingerprint());
    }
}
