//! `semaphore`: runs a command while fewer than so many others run theirs.

use std::process::ExitCode;

use clap::Args;
use recipe::semaphore::{Layout, Semaphore};

use super::client_arguments::node_path;
use super::job::{Job, Told, owner};
use super::recipe_arguments::RecipeArguments;

/// Runs a command while it has one of a number of leases, and ends with the command's exit code.
///
/// Others may share the semaphore with Curator's InterProcessSemaphoreV2, or with kazoo's Semaphore if all use that. Everybody has to
/// name the same number.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes of its own are those of ringkeeper lock.

Examples:
  ringkeeper semaphore /downloads --leases 3 -- ./download.sh
      three at a time, on all hosts together")]
pub struct Arguments {
    /// The semaphore's node. It is made when it is missing.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
    /// How many may run at the same time.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    leases: u32,
    /// How long to wait for a lease, s; without an end if it is left out.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Shares it with kazoo in the place of Curator.
    #[arg(long)]
    kazoo: bool,
    #[command(flatten)]
    client: RecipeArguments,
    /// What to run.
    #[arg(required = true, last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub fn run(arguments: &Arguments) -> ExitCode {
    Job::run(&arguments.client, arguments.timeout, async |job| {
        let layout = if arguments.kazoo { Layout::Kazoo } else { Layout::Curator };
        let path = arguments.client.path(&arguments.path);
        let semaphore = Semaphore::new(job.client, &path, arguments.leases, layout, &owner());
        let give_up = job.give_up();
        let lease =
            job.wait(semaphore.acquire(give_up), || format!("all leases of {} are taken", arguments.path)).await?;
        let what = format!("the lease of {}", arguments.path);
        let ended = job.command_while(&arguments.command, &lease, &what, Told::default()).await;
        job.farewell(lease.remove()).await;
        ended
    })
}
