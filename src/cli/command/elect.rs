//! `elect`: runs a command while this process leads.

use std::process::ExitCode;

use clap::Args;
use output::outln;
use recipe::election::candidates;
use recipe::lock::{Lock, Mode};

use super::client_arguments::node_path;
use super::job::{Job, Told, owner};
use super::recipe_arguments::RecipeArguments;

/// Runs a command while this process leads a group, and ends with the command's exit code.
///
/// The election is a node; the candidates are below it, and the one that came first leads. Others may stand for the same election
/// with Curator (LeaderLatch, LeaderSelector) or kazoo (Election).
#[derive(Debug, Args)]
#[command(
    after_help = "A leader that cannot reach the ensemble steps down: the command gets SIGTERM, then SIGKILL, before another leads.
Exit codes of its own are those of ringkeeper lock.

Examples:
  ringkeeper elect /services/billing/leader -- ./billing --active
      runs it on one host at a time, and on another when that one fails
  ringkeeper elect /services/billing/leader --show
      says who leads, and who would be next"
)]
pub struct Arguments {
    /// The election's node. It is made when it is missing.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
    /// What others see of this candidate. [default: the host's name and the process's number]
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// Stands for election again when the command has ended without an error, or has lost the lead.
    #[arg(long)]
    again: bool,
    /// How long to wait for the lead, s; without an end if it is left out.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Shows the candidates, first the leader, and runs nothing.
    #[arg(long, conflicts_with_all = ["id", "again", "timeout", "command"])]
    show: bool,
    #[command(flatten)]
    client: RecipeArguments,
    /// What to run.
    #[arg(required_unless_present = "show", last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub fn run(arguments: &Arguments) -> ExitCode {
    let path = arguments.client.path(&arguments.path);
    if arguments.show {
        return arguments.client.run(async |client| {
            candidates(client, &path).await?.iter().for_each(|candidate| outln!("{candidate}"));
            Ok(ExitCode::SUCCESS)
        });
    }
    Job::run(&arguments.client, arguments.timeout, async |job| {
        let id = arguments.id.clone().unwrap_or_else(owner);
        loop {
            let election = Lock::new(job.client, &path, Mode::Leader, &id);
            let give_up = job.give_up();
            let led = job.wait(election.acquire(give_up), || format!("somebody else leads {}", arguments.path)).await?;
            let what = format!("the lead of {}", arguments.path);
            let ended = job.command_while(&arguments.command, &led, &what, Told::default()).await;
            let was_lost = job.has_lost() || job.client.session() != Some(led.session());
            if !arguments.again || job.is_signalled() || !was_lost && !matches!(ended, Ok(0)) {
                job.farewell(led.remove()).await;
                return ended;
            }
            // Without a time limit: the next candidacy would wait for nodes that are left.
            if let Err(code) = job.until_signalled(led.remove()).await {
                return Ok(code);
            }
        }
    })
}
