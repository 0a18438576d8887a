//! `lock`: runs a command while nobody else runs theirs.

use std::process::ExitCode;

use clap::Args;
use recipe::lock::{Lock, Mode};
use recipe::stripes::{STRIPES_MAX, stripe};

use super::client_arguments::node_path;
use super::job::{Job, Told, owner};
use super::recipe_arguments::RecipeArguments;

/// Runs a command while it holds a lock, and ends with its exit code.
///
/// The lock is a node; who waits for it is below. Others may hold and wait for the same lock with Curator (InterProcessMutex,
/// InterProcessReadWriteLock), kazoo (Lock, ReadLock, WriteLock) or ZooKeeper's own recipe.
///
/// The lock is released when the command and every process that it started have ended. If the lock cannot be renewed, they get
/// SIGTERM, and SIGKILL before the lock can pass on. A paused host can still act too late: let the resource that the command writes
/// to reject any RINGKEEPER_FENCE below the highest that it has seen.
#[derive(Debug, Args)]
#[command(after_help = "Exit codes of its own:
  124 if --timeout expires, 126 and 127 if the command cannot be run or found,
  125 for other errors, and if the lock was lost although the command exited with 0

Examples:
  ringkeeper lock /jobs/nightly -- ./nightly.sh
      runs it when nobody else does
  ringkeeper lock /jobs/nightly --timeout 0 -- ./nightly.sh
      runs it now, or not at all
  ringkeeper lock /data --shared -- ./report.sh
      beside others that share the lock, and never beside one that does not
  ringkeeper lock /customers --stripes 64 --key 4711 -- ./bill.sh 4711
      one at a time for each customer, with 64 locks for all of them")]
pub struct Arguments {
    /// The lock's node. It is made when it is missing.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
    /// Lets others share it.
    #[arg(long)]
    shared: bool,
    /// Spreads keys over so many locks below PATH, so that one lock does not hold up everybody. Needs --key.
    #[arg(long, value_name = "N", requires = "key", value_parser = clap::value_parser!(u32).range(1..=STRIPES_MAX))]
    stripes: Option<u32>,
    /// What is locked, where there are stripes: the same key is always the same lock.
    #[arg(long, value_name = "KEY", requires = "stripes")]
    key: Option<String>,
    /// How long to wait for it, s; without an end if it is left out.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u32>,
    #[command(flatten)]
    client: RecipeArguments,
    /// What to run.
    #[arg(required = true, last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

pub fn run(arguments: &Arguments) -> ExitCode {
    Job::run(&arguments.client, arguments.timeout, async |job| {
        let mode = if arguments.shared { Mode::Shared } else { Mode::Exclusive };
        let (client, root) = (job.client, arguments.client.path(&arguments.path));
        let (stripes, give_up) = (arguments.stripes.zip(arguments.key.as_deref()), job.give_up());
        let acquired = async {
            let path = match stripes {
                Some((count, key)) => stripe(client, &root, count, key).await?,
                None => root,
            };
            Lock::new(client, &path, mode, &owner()).acquire(give_up).await
        };
        let held = job.wait(acquired, || format!("somebody else has {}", arguments.path)).await?;
        let ended = job.command_while(&arguments.command, &held, &arguments.path, Told::default()).await;
        job.farewell(held.remove()).await;
        ended
    })
}
