//! `barrier`: makes processes wait for one another.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use recipe::barrier::{self, DoubleBarrier};

use super::client_arguments::node_path;
use super::job::{Job, Told, owner};
use super::recipe_arguments::RecipeArguments;

/// Makes processes wait: until somebody opens a barrier, or until a group is complete.
#[derive(Debug, Args)]
#[command(
    after_help = "Others may use the same barriers with Curator (DistributedBarrier, DistributedDoubleBarrier) or kazoo (Barrier,
DoubleBarrier). Exit codes of its own are those of ringkeeper lock.

Examples:
  ringkeeper barrier close /migration
  ringkeeper barrier wait /migration && ./start.sh
  ringkeeper barrier open /migration
      everybody who waits goes on
  ringkeeper barrier pass /load-test --members 8 -- ./load.sh
      eight hosts begin together, and go on when all are done"
)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Closes a barrier.
    Close(Place),
    /// Opens it for everybody who waits.
    Open(Place),
    /// Waits until it is open.
    Wait {
        #[command(flatten)]
        place: Place,
        /// How long, s; without an end if it is left out.
        #[arg(long, value_name = "SECONDS")]
        timeout: Option<u32>,
    },
    /// Runs a command when a group is complete, and ends when all of the group are done.
    Pass {
        #[command(flatten)]
        place: Place,
        /// How many are in the group.
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
        members: u32,
        /// How long to wait for the others, s; without an end if it is left out.
        #[arg(long, value_name = "SECONDS")]
        timeout: Option<u32>,
        /// What to run.
        #[arg(required = true, last = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
}

#[derive(Debug, Args)]
struct Place {
    /// The barrier's node.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
}

pub fn run(arguments: &Arguments) -> ExitCode {
    let client = &arguments.client;
    match &arguments.action {
        Action::Close(Place { path }) => client.run(async |session| {
            barrier::close(session, &client.path(path)).await?;
            Ok(ExitCode::SUCCESS)
        }),
        Action::Open(Place { path }) => client.run(async |session| {
            barrier::open(session, &client.path(path)).await?;
            Ok(ExitCode::SUCCESS)
        }),
        Action::Wait { place: Place { path }, timeout } => Job::run(client, *timeout, async |job| {
            let (session, full, give_up) = (job.client, client.path(path), job.give_up());
            job.wait(barrier::wait(session, &full, give_up), || format!("{path} is closed")).await?;
            Ok(0)
        }),
        Action::Pass { place: Place { path }, members, timeout, command } => Job::run(client, *timeout, async |job| {
            let barrier = DoubleBarrier::new(job.client, &client.path(path), *members, &owner());
            let give_up = job.give_up();
            let place = job.wait(barrier.enter(give_up), || format!("the group at {path} is not complete")).await?;
            let ended = job.command_while(command, &place, &format!("the place at {path}"), Told::default()).await;
            let left = async { barrier.leave(&place).await.map(Some) };
            job.wait(left, String::new).await?;
            ended
        }),
    }
}
