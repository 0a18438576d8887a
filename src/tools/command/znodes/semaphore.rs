//! `semaphore`: runs a command while holding one of a limited number of leases.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use recipe::semaphore::{Layout, Semaphore};
use time_format::duration;

use crate::job::{CommandInput, Job, owner};
use crate::options::client::node_path;
use crate::options::recipe::RecipeArguments;

/// Run a command while holding one of a limited number of leases.
///
/// The semaphore is compatible with Curator's InterProcessSemaphoreV2 or, if all participants use --kazoo, with kazoo's
/// Semaphore. All participants must use the same number of leases.
#[derive(Debug, Args)]
#[command(
    after_help = "Exits with the command's exit code. Other exit codes are the same as for ringkeeper lock.

Examples:
  ringkeeper semaphore /downloads --leases 3 -- ./download.sh
      Run at most three downloads at a time across all hosts"
)]
pub(crate) struct Arguments {
    /// Path of the semaphore's znode. It is created if it does not exist.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
    /// Maximum number of commands that may run at the same time.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    leases: u32,
    /// Maximum time to wait for a lease, as in 30s or 500ms; a plain number is in seconds. By default, wait
    /// indefinitely.
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    timeout: Option<Duration>,
    /// Use kazoo's znode layout instead of Curator's.
    #[arg(long)]
    kazoo: bool,
    #[command(flatten)]
    client: RecipeArguments,
    /// Command to run, with its arguments.
    #[arg(required = true, last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Runs `ringkeeper semaphore`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    Job::execute(&arguments.client, arguments.timeout, async |job| {
        let layout = if arguments.kazoo {
            Layout::Kazoo
        } else {
            Layout::Curator
        };
        let semaphore = Semaphore::new(job.client, &arguments.path, arguments.leases, layout, &owner());
        let deadline = job.deadline();
        let timeout_message = || format!("timed out: all leases of {} are taken", arguments.path);
        let lease = job.wait(semaphore.acquire(deadline), timeout_message).await?;

        let description = format!("the lease of {}", arguments.path);
        let outcome = job
            .command_while(&arguments.command, &lease, &description, CommandInput::default())
            .await;
        job.clean_up(lease.remove()).await;
        outcome
    })
}
