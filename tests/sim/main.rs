//! The simulator's command line. README.md describes the protocols, the profiles and the injected bugs.
//!
//! A run is identified by its protocol, profile, seed and source commit: the same four always give the same
//! fingerprint.

use std::cmp::Reverse;
use std::fmt::Debug;
use std::process::ExitCode;
use std::time::Instant;

use clap::{Parser, ValueEnum};
use output::{errln, outln};
use probe::Probe;
use sim::ensemble::ServerBug;
use sim::ensemble::disaster::DisasterTrial;
use sim::ensemble::keeper::KeeperTrial;
use sim::ensemble::overload::OverloadTrial;
use sim::ensemble::proxied::bugs::ProxyBug;
use sim::ensemble::proxied::trial::ProxyTrial;
use sim::ensemble::trial::{EnsembleTrial, ServerBugTrial};
use sim::ensemble::users::tampering::SessionBug;
use sim::ensemble::users::trial::RecipeTrial;
use sim::ensemble::users::{ClientBug, Recipe};
use sim::faults::Profile;
use sim::paxos::Bug;
use sim::paxos::trial::PaxosTrial;
use sim::run::{Failure, Range, Summary, Trial, play, run_seeds, shrink};
use sim::trace::{Detail, TAIL_LINES};

/// The exit status after invalid options.
const USAGE_ERROR: u8 = 2;

const DETAILS: [(&str, Detail); 3] = [
    ("none", Detail::Nothing),
    ("notes", Detail::Notes),
    ("messages", Detail::Messages),
];

const CLIENT_BUGS: [(&str, ClientBug); 4] = [
    ("TornRead", ClientBug::TornRead),
    ("NoFencing", ClientBug::NoFencing),
    ("RepeatsBlindly", ClientBug::Session(SessionBug::RepeatsBlindly)),
    ("WatchesTheParent", ClientBug::Session(SessionBug::WatchesTheParent)),
];

/// Runs seeds in the deterministic simulator. See tests/sim/README.md.
#[derive(Clone, Parser)]
#[command(name = "sim", args_override_self = true)]
struct Options {
    /// What to simulate
    #[arg(long, default_value = "zab")]
    protocol: Protocol,
    /// The faults to inject. --protocol overload always uses calm, and --bug TrustsStaleList uses members
    #[arg(long, default_value = "chaos", value_parser = parse_profile)]
    profile: Profile,
    /// The first or only seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Run this many consecutive seeds, and stop at the first failure. Without it, one seed runs and prints its trace
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Continue after a failure, and print one line for each
    #[arg(long, requires = "seeds")]
    keep_going: bool,
    /// Run --seeds new seeds for each combination of a profile and a protocol but Paxos, and fail if a probe is not
    /// reached
    #[arg(long, requires = "seeds", conflicts_with_all = ["protocol", "profile", "recipe", "bug"])]
    sweep: bool,
    /// Print how often each probe was reached
    #[arg(long)]
    probes: bool,
    /// The number of seeds that run in parallel
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// The detail of the trace: none, notes or messages
    #[arg(long = "story", default_value = "notes", value_parser = |name: &str| choose(name, DETAILS))]
    detail: Detail,
    /// Use only this recipe, with --protocol recipes
    #[arg(long, value_parser = |name: &str| choose(name, Recipe::ALL.map(with_name)))]
    recipe: Option<Recipe>,
    /// Inject this bug of the protocol, to see how it is reported
    #[arg(long)]
    bug: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Protocol {
    /// An ensemble with clients that send random requests
    Zab,
    /// An ensemble that loses most of its members
    Disaster,
    /// An ensemble with clients that use locks, queues and the other recipes
    Recipes,
    /// An ensemble behind two proxies
    Proxy,
    /// An ensemble with clients that use ClickHouse Keeper's extensions, behind proxies in even seeds
    Keeper,
    /// A healthy ensemble under bursts of work
    Overload,
    /// Single-decree Paxos
    Paxos,
}

impl Protocol {
    /// Returns the cost of a seed under `profile`, relative to an ordinary seed. A sweep divides its number of seeds by
    /// this cost.
    fn cost(self, profile: Profile) -> u64 {
        match self {
            Protocol::Overload => 10,
            // Only this combination has the return of replaced members.
            Protocol::Disaster if profile == Profile::Operators => 1,
            Protocol::Disaster => 3,
            _ if profile == Profile::Rolling => 5,
            _ if profile == Profile::Blips && self != Protocol::Zab => 5,
            _ => 1,
        }
    }

    /// Returns whether the protocol can run under `profile`.
    fn supports(self, profile: Profile) -> bool {
        match self {
            Protocol::Disaster => !matches!(profile, Profile::Members | Profile::Wipes | Profile::Lasting),
            Protocol::Overload => profile == Profile::Calm,
            Protocol::Zab => true,
            _ => profile != Profile::Operators,
        }
    }
}

fn main() -> ExitCode {
    let options = Options::parse();
    let prints_probes = options.probes || options.sweep;
    let result = options.execute();

    if prints_probes && result.is_ok() {
        print_probes();
    }
    if output::stdout::is_output_lost() {
        return ExitCode::FAILURE;
    }

    result.unwrap_or_else(|error| {
        errln!("error: {error}");
        output::logging::flush();
        ExitCode::from(USAGE_ERROR)
    })
}

fn exit_code(has_passed: bool) -> ExitCode {
    if has_passed {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn print_probes() {
    let mut probes = Probe::ALL.to_vec();
    probes.sort_by_key(|probe| Reverse(probe.count()));
    for probe in probes {
        outln!("{:>10} {probe:?}", probe.count());
    }
}

impl Options {
    /// Runs what the options select. An error describes invalid options.
    fn execute(self) -> Result<ExitCode, String> {
        self.check()?;
        if self.sweep { self.run_all() } else { self.run() }
    }

    /// Rejects options that would have no effect.
    fn check(&self) -> Result<(), String> {
        if self.seed.checked_add(self.seeds.unwrap_or(1)).is_none() {
            return Err("the last seed must fit in 64 bits".to_owned());
        }
        if self.recipe.is_some() && self.protocol != Protocol::Recipes {
            return Err("--recipe requires --protocol recipes".to_owned());
        }

        if self.bug.is_some() && matches!(self.protocol, Protocol::Disaster | Protocol::Overload) {
            return Err("this --protocol has no --bug".to_owned());
        }
        if self.protocol != Protocol::Overload && !self.protocol.supports(self.profile) {
            return Err("this --protocol does not have this profile; try chaos".to_owned());
        }
        Ok(())
    }

    /// Runs every combination of protocol and profile with the next seeds.
    fn run_all(self) -> Result<ExitCode, String> {
        let mut has_passed = true;
        let mut seed = self.seed;
        for profile in Profile::ALL {
            for &protocol in Protocol::value_variants() {
                if protocol == Protocol::Paxos || !protocol.supports(profile) {
                    continue;
                }

                let seeds = self.seeds.map(|seeds| seeds.div_ceil(protocol.cost(profile)));
                let options = Options {
                    protocol,
                    profile,
                    seed,
                    seeds,
                    keep_going: true,
                    ..self.clone()
                };
                options.check()?;
                has_passed &= options.run()? == ExitCode::SUCCESS;
                seed += seeds.unwrap_or(1);
            }
        }

        outln!("the seeds from {} to {} have run", self.seed, seed - 1);
        for probe in Probe::ALL.iter().filter(|probe| probe.count() == 0) {
            outln!("FAILED, no seed has reached the probe {probe:?}");
            has_passed = false;
        }
        Ok(exit_code(has_passed))
    }

    /// Runs the selected protocol with the selected profile.
    fn run(mut self) -> Result<ExitCode, String> {
        let Options { profile, recipe, .. } = self;
        let exit_code = match self.protocol {
            Protocol::Zab => self.run_zab()?,
            Protocol::Disaster => self.play(&DisasterTrial { profile }),
            Protocol::Recipes => {
                let bug = self.bug(CLIENT_BUGS)?;
                self.play(&RecipeTrial { recipe, profile, bug })
            }
            Protocol::Proxy => {
                let bug = self.bug(ProxyBug::ALL.map(with_name))?;
                self.play(&ProxyTrial::new(profile, bug))
            }
            Protocol::Keeper => {
                let bug = self.bug(ProxyBug::KEEPER.map(with_name))?;
                self.play(&KeeperTrial::new(profile, bug))
            }
            Protocol::Overload => {
                self.profile = Profile::Calm;
                self.play(&OverloadTrial)
            }
            Protocol::Paxos => {
                let bug = self.bug(Bug::ALL.map(with_name))?.unwrap_or_default();
                self.play(&PaxosTrial { profile, bug })
            }
        };
        Ok(exit_code)
    }

    fn run_zab(mut self) -> Result<ExitCode, String> {
        let bugs = [
            ServerBug::ForgedConfirmation,
            ServerBug::ForgedReport,
            ServerBug::TrustsStaleList,
            ServerBug::RepeatsEarly,
        ];
        let bug = self.bug(bugs.map(with_name))?;
        if bug == Some(ServerBug::TrustsStaleList) {
            self.profile = Profile::Members;
        }

        let profile = self.profile;
        Ok(match bug {
            None => self.play(&EnsembleTrial { profile }),
            Some(bug) => self.play(&ServerBugTrial { profile, bug }),
        })
    }

    /// Looks up the value of `--bug` among the protocol's `bugs`. Returns `None` if the option is absent.
    fn bug<T: Copy, const N: usize>(&self, bugs: [(impl AsRef<str>, T); N]) -> Result<Option<T>, String> {
        let Some(name) = &self.bug else { return Ok(None) };
        choose(name, bugs)
            .map(Some)
            .map_err(|expected| format!("this --protocol has no --bug {name}: {expected}"))
    }

    fn play(&self, trial: &impl Trial) -> ExitCode {
        match self.seeds {
            None => self.play_one(trial),
            Some(seeds) => self.play_range(trial, seeds),
        }
    }

    /// Runs one seed and prints its trace.
    fn play_one(&self, trial: &impl Trial) -> ExitCode {
        let seed = self.seed;
        let plan = trial.plan(self.seed);
        outln!("faults of seed {seed}, {}:\n{plan}", self.profile.name());
        let outcome = play(trial, seed, plan, self.detail);
        outln!("{}", outcome.trace);

        let verdict = match &outcome.result {
            Ok(()) => "passed".to_owned(),
            Err(violation) => format!("FAILED, {violation}"),
        };
        let events = outcome.trace.events();
        let fingerprint = outcome.trace.fingerprint();
        outln!("seed {seed}: {verdict}; {events} events, fingerprint {fingerprint:016x}");
        exit_code(outcome.result.is_ok())
    }

    /// Runs a range of seeds and reports the failures.
    fn play_range(&self, trial: &impl Trial, seeds: u64) -> ExitCode {
        let begun = Instant::now();
        let range = Range {
            first: self.seed,
            seeds,
            jobs: self.jobs,
            keeps_going: self.keep_going,
        };

        let Summary {
            played,
            events,
            fingerprint,
            failures,
        } = run_seeds(trial, &range);
        let seconds = begun.elapsed().as_secs_f64();
        let options = self.to_arguments();
        let rate = played as f64 / seconds;
        outln!(
            "{options}: {played} seeds, {events} events in {seconds:.1} s, {rate:.0} seeds/s, fingerprint {fingerprint:016x}"
        );

        for (seed, message) in &failures {
            if self.keep_going {
                outln!("FAILED, {options} --seed {seed}: {message}");
            } else {
                self.report(&shrink(trial, *seed));
            }
        }
        exit_code(failures.is_empty())
    }

    /// Prints a failure with the end of its trace, its shrunk plan, and the command that replays it.
    fn report(&self, failure: &Failure) {
        let Failure {
            seed,
            message,
            plan,
            dropped,
            trace,
        } = failure;
        if self.detail > Detail::Nothing {
            for line in trace.tail(TAIL_LINES) {
                outln!("{line}");
            }
        }

        outln!("\nFAILED: {message}");
        outln!(
            "reproduced with {} faults ({dropped} others were not needed):\n{plan}",
            plan.faults.len()
        );
        outln!(
            "for the full trace, run: sim {} --seed {seed} --story messages",
            self.to_arguments()
        );
    }

    /// Returns the arguments that select the runs, apart from their seeds.
    fn to_arguments(&self) -> String {
        let mut arguments = format!("--protocol {:?} --profile {}", self.protocol, self.profile.name()).to_lowercase();
        if let Some(bug) = &self.bug {
            arguments += &format!(" --bug {bug}");
        }
        if let Some(recipe) = self.recipe {
            arguments += &format!(" --recipe {recipe:?}");
        }
        arguments
    }
}

/// Returns the value called `name`, or an error that lists the names.
fn choose<T: Copy, const N: usize>(name: &str, choices: [(impl AsRef<str>, T); N]) -> Result<T, String> {
    let names = choices.each_ref().map(|(name, _)| name.as_ref());
    match names.iter().position(|known| *known == name) {
        Some(index) => Ok(choices[index].1),
        None => Err(format!("expected one of {}", names.join(", "))),
    }
}

fn parse_profile(name: &str) -> Result<Profile, String> {
    choose(name, Profile::ALL.map(|profile| (profile.name(), profile)))
}

/// Pairs a variant with its name in the source code.
fn with_name<T: Debug>(variant: T) -> (String, T) {
    (format!("{variant:?}"), variant)
}
