//! Runs a few seeds of every profile behind proxies, and checks that each injected bug is found.

use proxy::core::{MoveCause, Stats};

use sim::ensemble::proxied::bugs::ProxyBug;
use sim::ensemble::proxied::trial::ProxyTrial;
use sim::faults::Profile;
use sim::run::{Trial, assert_passes};
use sim::trace::Detail;

use crate::find_bug;

/// The number of seeds within which an injected bug must be found. The search ends at the first failure.
const SEEDS_TO_FIND_MAX: u64 = 1000;

/// Asserts that this many seeds pass, and returns the statistics of their proxies.
fn run_seeds(profile: Profile, seeds: u64) -> Stats {
    let trial = ProxyTrial::new(profile, None);
    assert_passes(&trial, 1..=seeds);
    trial.into_totals()
}

/// Asserts that one of `checks` reports the bug.
fn assert_is_found(bug: ProxyBug, profile: Profile, known_seed: u64, checks: &[&str]) {
    let trial = ProxyTrial::new(profile, Some(bug));
    let (seed, message) = find_bug(&trial, known_seed, 1..=SEEDS_TO_FIND_MAX).expect("some seed fails");
    assert!(
        checks.iter().any(|check| message.starts_with(check)),
        "seed {seed}: {message}"
    );
}

#[test]
fn clients_notice_nothing_while_each_member_fails_in_turn() {
    let totals = run_seeds(Profile::Rolling, 10);

    for cause in MoveCause::ALL {
        assert!(totals.moves.contains_key(&cause), "{totals:?}");
    }
    assert!(totals.recovered_writes > 0, "{totals:?}");
    assert!(totals.resent_requests > 0, "{totals:?}");
    assert!(totals.replayed_events > 0, "{totals:?}");
}

#[test]
fn proxies_keep_the_guarantees_under_every_profile() {
    let is_skipped = |profile: &Profile| matches!(profile, Profile::Rolling | Profile::Operators);
    for profile in Profile::ALL.into_iter().filter(|profile| !is_skipped(profile)) {
        println!("{}", profile.name());
        run_seeds(profile, 4);
    }
}

#[test]
fn a_seed_determines_the_run() {
    let trial = ProxyTrial::new(Profile::Chaos, None);
    let fingerprint = |detail| trial.play(1, trial.plan(1), detail).trace.fingerprint();
    assert_eq!(fingerprint(Detail::Nothing), fingerprint(Detail::Messages));
}

#[test]
fn a_repeated_write_is_found() {
    let known_seed = 2;
    let checks = ["session order", "exactly once"];
    assert_is_found(ProxyBug::RepeatsWrites, Profile::Rolling, known_seed, &checks);
}

#[test]
fn a_move_without_a_sync_is_found() {
    let known_seed = 588;
    let checks = ["session order", "exactly once", "going back"];
    assert_is_found(ProxyBug::SkipsSync, Profile::Disks, known_seed, &checks);
}

/// Regression: a learner could complete the handshake before it had the session's writes. These seeds revealed that
/// with a proxy that skips its sync, which would otherwise hide the problem.
#[test]
fn a_move_to_a_learner_waits_for_the_writes_of_its_session() {
    let trial = ProxyTrial::new(Profile::Failovers, Some(ProxyBug::SkipsSync));
    assert_passes(&trial, [103, 106, 200]);
}

#[test]
fn a_read_that_is_repeated_after_a_later_write_is_found() {
    let known_seed = 1;
    assert_is_found(ProxyBug::RepeatsReads, Profile::Failovers, known_seed, &["going back"]);
}

#[test]
fn the_lost_events_of_a_partly_delivered_transaction_are_found() {
    let known_seed = 14;
    assert_is_found(ProxyBug::LosesEvents, Profile::Failovers, known_seed, &["lost event"]);
}

#[test]
fn a_repeated_event_is_found() {
    let known_seed = 1;
    assert_is_found(ProxyBug::RepeatsEvents, Profile::Rolling, known_seed, &["extra event"]);
}

#[test]
fn a_move_that_loses_an_identity_is_found() {
    let known_seed = 1;
    let checks = ["identities", "lost event"];
    assert_is_found(ProxyBug::ForgetsAuth, Profile::Rolling, known_seed, &checks);
}

#[test]
fn an_event_from_before_an_authentication_is_found() {
    let known_seed = 69;
    assert_is_found(
        ProxyBug::BackdatesAuth,
        Profile::Failovers,
        known_seed,
        &["extra event"],
    );
}

#[test]
fn taking_a_session_back_is_found() {
    let known_seed = 3;
    let checks = ["seamless", "kept connections", "session order", "late write"];
    assert_is_found(ProxyBug::TakesSessionBack, Profile::Calm, known_seed, &checks);
}

#[test]
fn a_replayed_create2_without_its_stat_is_found() {
    let known_seed = 30;
    assert_is_found(ProxyBug::LosesStats, Profile::Rolling, known_seed, &["results"]);
}
