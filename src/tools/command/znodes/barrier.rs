//! `barrier`: makes processes wait for one another.

use std::ffi::OsString;
use std::pin::pin;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use recipe::barrier::{self, DoubleBarrier};
use time_format::duration;

use crate::error::CommandError;
use crate::job::{CommandInput, Job, owner};
use crate::options::client::node_path;
use crate::options::recipe::RecipeArguments;

/// Make processes wait until a barrier is opened, or until all participants have arrived.
#[derive(Debug, Args)]
#[command(
    after_help = "Barriers are compatible with Curator (DistributedBarrier, DistributedDoubleBarrier) and kazoo (Barrier, DoubleBarrier). The wait and pass subcommands use the same exit codes as ringkeeper lock.

Examples:
  ringkeeper barrier close /migration
      Close the barrier
  ringkeeper barrier wait /migration && ./start.sh
      Run a script once the barrier is open
  ringkeeper barrier open /migration
      Release all waiting processes
  ringkeeper barrier pass /load-test --members 8 -- ./load.sh
      Start a script on eight hosts together, and exit when all of them have finished"
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Close a barrier, so that `barrier wait` blocks.
    Close(BarrierPath),
    /// Open a barrier, and release all waiting processes.
    Open(BarrierPath),
    /// Wait until a barrier is open.
    Wait {
        #[command(flatten)]
        znode: BarrierPath,
        /// Maximum time to wait, as in 30s or 500ms; a plain number is in seconds. By default, wait indefinitely.
        #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
        timeout: Option<Duration>,
    },
    /// Wait for all participants, run a command, then wait until all participants have finished.
    Pass {
        #[command(flatten)]
        znode: BarrierPath,
        /// Number of participants.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        members: u32,
        /// Maximum time to wait for the other participants to arrive, as in 30s or 500ms; a plain number is in seconds.
        /// After the command, it limits only an outage. By default, wait indefinitely.
        #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
        timeout: Option<Duration>,
        /// Command to run, with its arguments.
        #[arg(required = true, last = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
}

#[derive(Debug, Args)]
struct BarrierPath {
    /// Path of the barrier's znode.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
}

/// Runs `ringkeeper barrier`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let client = &arguments.client;
    match &arguments.action {
        Action::Close(BarrierPath { path }) => client.run(async |session| {
            barrier::close(session, path).await?;
            Ok(ExitCode::SUCCESS)
        }),
        Action::Open(BarrierPath { path }) => client.run(async |session| {
            barrier::open(session, path).await?;
            Ok(ExitCode::SUCCESS)
        }),
        Action::Wait { znode, timeout } => Job::execute(client, *timeout, async |job| wait(job, &znode.path).await),
        Action::Pass {
            znode,
            members,
            timeout,
            command,
        } => Job::execute(client, *timeout, async |job| {
            pass(job, &znode.path, *members, command).await
        }),
    }
}

async fn wait(job: &mut Job<'_>, path: &str) -> Result<u8, CommandError> {
    let opened = barrier::wait(job.client, path, job.deadline());
    let timeout_message = || format!("timed out: the barrier {path} is still closed");
    job.wait(opened, timeout_message).await?;
    Ok(0)
}

/// Enters a double barrier, runs the command, and waits until all participants have left.
async fn pass(job: &mut Job<'_>, path: &str, members: u32, command: &[OsString]) -> Result<u8, CommandError> {
    let barrier = DoubleBarrier::new(job.client, path, members, &owner());
    let deadline = job.deadline();
    let timeout_message = || format!("timed out: not all participants have arrived at {path}");
    let membership = job.wait(barrier.enter(deadline), timeout_message).await?;

    let description = format!("the membership in the barrier {path}");
    let outcome = job
        .command_while(command, &membership, &description, CommandInput::default())
        .await;

    job.wait_while_reachable(pin!(barrier.leave(&membership))).await?;
    outcome
}
