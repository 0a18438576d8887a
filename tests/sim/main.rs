//! Runs seeds in the deterministic simulator.
//!
//! ```text
//! sim [--protocol zab|disaster|recipes|proxy|overload|paxos] [--seed N] [--seeds N] [--profile NAME] [--jobs N]
//!     [--story none|notes|messages]
//! ```
//!
//! `zab`, the default, simulates an ensemble of the real server. With `recipes`, its clients use locks, queues and the
//! other recipes: each kind in turn, or only the one named by `--recipe NAME` (for example `Lock`). With `overload`, they
//! cause bursts of work, and no faults are injected. With `proxy`, they connect through two proxies. With
//! `disaster`, most members are lost for good, and the operator uses `recover` or `restore`.
//!
//! `--seed N` alone prints the trace of that seed as a timeline. `--story messages` includes every message, and
//! `--story none` omits the trace. `--seeds N` runs N consecutive seeds and stops at the first failure, which it
//! shrinks and prints. A run is identified by its protocol, profile, seed and source commit: the same four always give
//! the same fingerprint.
//!
//! `--bug NAME` injects a bug, to demonstrate how it is detected. The bug is in Zab (`ForgedConfirmation`,
//! `TrustsStaleList`), in Paxos
//! (`ForgetPromise`), in the proxies (`SkipsSync` and others, see README.md) or in the clients that use recipes (`NoFencing`, `RepeatsBlindly`, `WatchesTheParent`).
//!
//! Profiles: calm, crashes, partitions, disks, clocks, elections, failovers, isolation, members, wipes, rolling,
//! chaos (the default).

#![allow(clippy::print_stdout, clippy::print_stderr, reason = "not part of the product")]

use std::env;
use std::process::ExitCode;
use std::time::Instant;

use client::injected_bug::InjectedClientBug;
use sim::ensemble::disaster::DisasterTrial;
use sim::ensemble::forger::ForgedTrial;
use sim::ensemble::overload::OverloadTrial;
use sim::ensemble::proxied::bugs::ProxyBug;
use sim::ensemble::proxied::trial::ProxyTrial;
use sim::ensemble::trial::{EnsembleTrial, StaleListTrial};
use sim::ensemble::users::trial::RecipeTrial;
use sim::ensemble::users::{ClientBug, Recipe};
use sim::faults::Profile;
use sim::paxos::Bug;
use sim::paxos::trial::PaxosTrial;
use sim::run::{Failure, Range, Summary, Trial, run_seeds};
use sim::trace::Detail;

/// The number of trace lines printed for a failing seed. The failure is at the end of the trace.
const TAIL_LINES: usize = 120;

/// The command-line options.
struct SimOptions {
    range: Range,
    profile: Profile,
    /// The trace detail for a single seed. With many seeds, only the failing seed's trace is printed.
    detail: Detail,
    is_single_seed: bool,
    protocol: &'static str,
    /// The injected bug: `bug` for Paxos members, `mistake` for recipe clients.
    bug: Option<Bug>,
    mistake: Option<ClientBug>,
    /// The injected bug for Zab members.
    forges_confirmations: bool,
    trusts_stale_list: bool,
    /// The injected bug for proxies.
    proxy_bug: Option<ProxyBug>,
    /// If set, only this recipe is used.
    recipe: Option<Recipe>,
}

/// The bugs that can be injected into recipe clients, by name.
const CLIENT_BUGS: [(&str, ClientBug); 3] = [
    ("NoFencing", ClientBug::NoFencing),
    ("RepeatsBlindly", ClientBug::Session(InjectedClientBug::RepeatsBlindly)),
    ("WatchesTheParent", ClientBug::Session(InjectedClientBug::WatchesTheParent)),
];

fn main() -> ExitCode {
    let range = Range { first: 1, seeds: 1, jobs: 2 };
    let mut wish = SimOptions {
        range,
        profile: Profile::Chaos,
        detail: Detail::Notes,
        is_single_seed: true,
        protocol: "zab",
        bug: None,
        mistake: None,
        forges_confirmations: false,
        trusts_stale_list: false,
        proxy_bug: None,
        recipe: None,
    };
    let mut arguments = env::args().skip(1);
    while let Some(name) = arguments.next() {
        let value = arguments.next().unwrap_or_default();
        let number = || value.parse::<u64>();
        match (name.as_str(), number(), value.as_str()) {
            ("--protocol", _, "paxos") => wish.protocol = "paxos",
            ("--protocol", _, "overload") => wish.protocol = "overload",
            ("--protocol", _, "zab") => wish.protocol = "zab",
            ("--protocol", _, "recipes") => wish.protocol = "recipes",
            ("--protocol", _, "disaster") => wish.protocol = "disaster",
            ("--protocol", _, "proxy") => wish.protocol = "proxy",
            ("--bug", _, name) if ProxyBug::from_name(name).is_some() => wish.proxy_bug = ProxyBug::from_name(name),
            ("--recipe", _, name) if Recipe::ALL.iter().any(|recipe| format!("{recipe:?}") == name) => {
                wish.recipe = Recipe::ALL.into_iter().find(|recipe| format!("{recipe:?}") == name);
            }
            ("--bug", _, name) if CLIENT_BUGS.iter().any(|(known, _)| *known == name) => {
                wish.mistake = CLIENT_BUGS.iter().find(|(known, _)| *known == name).map(|(_, mistake)| *mistake);
            }
            ("--bug", _, "ForgedConfirmation") => wish.forges_confirmations = true,
            ("--bug", _, "TrustsStaleList") => (wish.trusts_stale_list, wish.profile) = (true, Profile::Members),
            ("--seed", Ok(number), _) => wish.range.first = number,
            ("--seeds", Ok(number), _) => (wish.range.seeds, wish.is_single_seed) = (number, false),
            ("--jobs", Ok(number), _) => wish.range.jobs = number as usize,
            ("--story", _, "none") => wish.detail = Detail::Nothing,
            ("--story", _, "notes") => wish.detail = Detail::Notes,
            ("--story", _, "messages") => wish.detail = Detail::Messages,
            ("--profile", _, name) if Profile::from_name(name).is_some() => {
                wish.profile = Profile::from_name(name).unwrap_or(wish.profile);
            }
            ("--bug", _, name) if Bug::ALL.iter().any(|bug| format!("{bug:?}") == name) => {
                wish.bug = Bug::ALL.into_iter().find(|bug| format!("{bug:?}") == name);
            }
            _ => {
                eprintln!("invalid option: {name} {value}; the options are documented in tests/sim/README.md");
                return ExitCode::from(2);
            }
        }
    }
    if let Err(problem) = wish.check() {
        eprintln!("{problem}");
        return ExitCode::from(2);
    }
    run(wish)
}

impl SimOptions {
    /// Rejects options that would have no effect.
    fn check(&self) -> Result<(), String> {
        let needs = [
            (self.bug.is_some(), "paxos"),
            (self.mistake.is_some() || self.recipe.is_some(), "recipes"),
            (self.forges_confirmations || self.trusts_stale_list, "zab"),
            (self.proxy_bug.is_some(), "proxy"),
        ];
        if let Some((_, protocol)) = needs.iter().find(|(is_set, protocol)| *is_set && *protocol != self.protocol) {
            return Err(format!("this --bug or --recipe requires --protocol {protocol}"));
        }
        if self.protocol == "disaster" && matches!(self.profile, Profile::Members | Profile::Wipes) {
            return Err(format!("--protocol disaster has no profile {}; try chaos", self.profile.name()));
        }
        if self.range.seeds == 0 || self.range.first.checked_add(self.range.seeds).is_none() {
            return Err("--seeds must be at least 1, and the last seed must fit in 64 bits".to_owned());
        }
        Ok(())
    }
}

fn run(wish: SimOptions) -> ExitCode {
    match wish.protocol {
        "paxos" => play(&PaxosTrial { profile: wish.profile, bug: wish.bug.unwrap_or_default() }, &wish),
        "proxy" => {
            let trial = ProxyTrial::new(wish.profile, wish.proxy_bug);
            let code = play(&trial, &wish);
            println!("totals of the proxies: {:?}", trial.into_totals());
            code
        }
        "disaster" => play(&DisasterTrial { profile: wish.profile }, &wish),
        "overload" => play(&OverloadTrial, &wish),
        "recipes" => play(&RecipeTrial { recipe: wish.recipe, profile: wish.profile, mistake: wish.mistake }, &wish),
        _ if wish.trusts_stale_list => play(&StaleListTrial, &wish),
        _ if wish.forges_confirmations => play(&ForgedTrial { profile: wish.profile }, &wish),
        _ => play(&EnsembleTrial { profile: wish.profile }, &wish),
    }
}

fn play(trial: &impl Trial, wish: &SimOptions) -> ExitCode {
    if wish.is_single_seed { run_one_seed(trial, wish) } else { run_many_seeds(trial, wish) }
}

/// Runs one seed and prints its trace.
fn run_one_seed(trial: &impl Trial, wish: &SimOptions) -> ExitCode {
    let seed = wish.range.first;
    let plan = trial.plan(seed);
    println!("faults of seed {seed}, {}:\n{plan}", wish.profile.name());
    let outcome = trial.play(seed, plan, wish.detail);
    println!("{}", outcome.trace);
    let verdict = outcome.result.as_ref().map_or_else(|what| format!("FAILED, {what}"), |()| "passed".to_owned());
    let (events, fingerprint) = (outcome.trace.events(), outcome.trace.fingerprint());
    println!("seed {seed}: {verdict}; {events} events, fingerprint {fingerprint:016x}");
    if outcome.result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs a range of seeds and reports the first failure.
fn run_many_seeds(trial: &impl Trial, wish: &SimOptions) -> ExitCode {
    let begun = Instant::now();
    let summary = run_seeds(trial, &wish.range);
    let seconds = begun.elapsed().as_secs_f64();
    let Summary { played, events, fingerprint, .. } = summary;
    let (profile, rate) = (wish.profile.name(), played as f64 / seconds);
    println!(
        "{profile}: {played} seeds, {events} events in {seconds:.1} s, {rate:.0} seeds/s, fingerprint {fingerprint:016x}"
    );
    let Some(failure) = summary.failure else { return ExitCode::SUCCESS };
    report(&failure, wish);
    ExitCode::FAILURE
}

fn report(failure: &Failure, wish: &SimOptions) {
    let Failure { seed, message, plan, dropped, trace: story } = failure;
    if let Some(story) = story.as_ref().filter(|_| wish.detail > Detail::Nothing) {
        story.tail(TAIL_LINES).for_each(|line| println!("{line}"));
    }
    println!("\nFAILED: {message}");
    println!("reproduced with {} faults ({dropped} others were not needed):\n{plan}", plan.faults.len());
    let mistake =
        CLIENT_BUGS.iter().find(|(_, mistake)| Some(*mistake) == wish.mistake).map(|(name, _)| (*name).to_owned());
    let mistake = mistake.or(wish.proxy_bug.map(|bug| format!("{bug:?}")));
    let mistake = mistake.or(wish.trusts_stale_list.then(|| "TrustsStaleList".to_owned()));
    let mistake = mistake.or(wish.forges_confirmations.then(|| "ForgedConfirmation".to_owned()));
    let bug =
        wish.bug.map(|bug| format!("{bug:?}")).or(mistake).map_or_else(String::new, |bug| format!(" --bug {bug}"));
    let bug = bug + &wish.recipe.map_or_else(String::new, |recipe| format!(" --recipe {recipe:?}"));
    let (protocol, profile) = (wish.protocol, wish.profile.name());
    println!(
        "for the full trace, run: sim --protocol {protocol} --profile {profile}{bug} --seed {seed} --story messages"
    );
}
