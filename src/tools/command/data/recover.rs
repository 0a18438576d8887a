//! `recover`: makes a stopped survivor the origin of a new ensemble, after a majority of the members is lost.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use config::Config;
use data_dir::host::OsHost;
use output::outln;
use recover::{Decision, Plan, Recovered, Report, recover};

use super::offline;
use super::repair::is_yes;
use crate::options::defines::Defines;

/// Recover an ensemble from one stopped survivor, after a majority of its members is lost for good.
///
/// The command asks the other members what they have, so leave the other survivors running. It refuses if a quorum is
/// alive, another member is further ahead, or a member accepts the connection but does not answer. Otherwise it reports
/// what is lost, and asks for confirmation.
///
/// Recover exactly one member. It keeps its data, and gets a new ensemble id and unused epochs. Start it first, and
/// then start all other members without data.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper recover --dry-run /etc/ringkeeper/zoo.cfg
      Report what the other members have, and what would be lost
  ringkeeper recover /etc/ringkeeper/zoo.cfg
      Recover from this member, after confirmation")]
pub(crate) struct Arguments {
    /// Configuration file of the survivor.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
    /// Accept the loss without a prompt. Required if standard input is not a terminal.
    #[arg(long)]
    yes: bool,
    /// Run all checks and report what would be lost, without changing anything.
    #[arg(long)]
    dry_run: bool,
    /// Treat these members as lost if they accept the connection but do not answer, as a proxy in front of a lost
    /// member does. Separate the ids with commas.
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    assume_lost: Vec<u64>,
    #[command(flatten)]
    defines: Defines,
}

/// Runs `ringkeeper recover`. Exits with 0 if the member is recovered or a dry run found no objection, with 1 if the
/// recovery is refused or not confirmed, and with 3 if the member is running or has no usable data.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let work =
        async |config: &Config| recover::<OsHost>(config, &arguments.assume_lost, |plan| decide(arguments, plan)).await;
    offline::run(&arguments.defines, arguments.path.as_deref(), work, print_outcome)
}

/// Prints the plan, and decides from the options or the operator's answer whether to carry it out.
fn decide(arguments: &Arguments, plan: &Plan) -> Decision {
    print_plan(plan);
    if arguments.dry_run {
        return Decision::DryRun;
    }
    if arguments.yes {
        return Decision::Proceed;
    }
    if !io::stdin().is_terminal() {
        return Decision::Declined("there is no terminal to ask for confirmation; pass --yes to accept the loss");
    }

    outln!("To accept the loss and recover, type yes:");
    if is_yes(&mut io::stdin().lock()) {
        Decision::Recheck
    } else {
        Decision::Declined("the answer was not yes")
    }
}

fn print_plan(plan: &Plan) {
    let Plan {
        survivor,
        last,
        nodes,
        others,
    } = plan;
    outln!(
        "survivor   member {}, with {nodes} znodes up to zxid {last}",
        survivor.to_u64()
    );
    for (sid, report) in others {
        outln!("{:<10} {report}", format!("member {}", sid.to_u64()));
    }

    outln!("lost       every write after zxid {last}, even if it was acknowledged, and the sessions created since");
    let is_silent = |report: &Report| matches!(report, Report::Unknown(_) | Report::Unresponsive(_));
    if others.iter().any(|(_, report)| is_silent(report)) {
        outln!("warning    members that did not answer may have later writes, and must not start with their old data");
    }
}

fn print_outcome(outcome: Option<Recovered>) {
    let Some(Recovered {
        seed,
        first_epoch,
        is_repeated,
    }) = outcome
    else {
        outln!("dry run    nothing was changed");
        return;
    };

    if is_repeated {
        outln!("unchanged  this member has already been recovered");
    }
    outln!("recovered  as ensemble {seed}, from epoch {}", first_epoch.to_u32());
    outln!("next       recover no other member: start this one, and then all others without data");
}
