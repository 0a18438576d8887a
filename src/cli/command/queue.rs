//! `queue`: work for whoever has time.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use output::answer::{is_answer_lost, is_reader_gone, print_item};
use output::{errln, outln};
use recipe::queue::{Item, PRIORITY, PRIORITY_MAX, Queue};

use super::client_arguments::node_path;
use super::input::{Input, read_input};
use super::job::{Job, Told, owner};
use super::recipe_arguments::RecipeArguments;

const CLAIM_LOST: &str = "the claim on the item was lost before the item was removed; it may be delivered again";

/// Puts work into a queue, and takes it out: one item for one taker, most urgent first.
#[derive(Debug, Args)]
#[command(
    after_help = "An item whose taker dies comes back, so that a command may see an item again that it has nearly finished.
Others may use the same queue with kazoo's LockingQueue. Exit codes of its own are those of ringkeeper lock.

Examples:
  ringkeeper queue push /mails 'to: amy'
  ringkeeper queue take /mails --each -- ./send.sh
      runs the script for one item after the other, with the item on its standard input
  ringkeeper queue pop /mails --timeout 0
      prints an item, if there is one"
)]
pub struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Puts items into the queue: all of them, or none.
    Push {
        #[command(flatten)]
        place: Place,
        #[command(flatten)]
        input: Input,
        /// Lower ones come first.
        #[arg(long, value_name = "0..999", default_value_t = PRIORITY, value_parser = clap::value_parser!(u16).range(..=i64::from(PRIORITY_MAX)))]
        priority: u16,
    },
    /// Takes an item out and prints it.
    Pop {
        #[command(flatten)]
        place: Place,
        /// How long to wait for one, s; without an end if it is left out.
        #[arg(long, value_name = "SECONDS")]
        timeout: Option<u32>,
    },
    /// Runs a command with an item on its standard input. If it fails, the item goes back.
    Take {
        #[command(flatten)]
        place: Place,
        /// How long to wait for an item, s; without an end if it is left out.
        #[arg(long, value_name = "SECONDS")]
        timeout: Option<u32>,
        /// Goes on with the next item, until the command fails.
        #[arg(long)]
        each: bool,
        /// What to run.
        #[arg(required = true, last = true, value_name = "COMMAND")]
        command: Vec<String>,
    },
    /// Shows what waits, in the order in which it is taken: priority, number, and whether somebody has it.
    List(Place),
}

#[derive(Debug, Args)]
struct Place {
    /// The queue's node. It is made when it is missing.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
}

pub fn run(arguments: &Arguments) -> ExitCode {
    let client = &arguments.client;
    match &arguments.action {
        Action::Push { place, input, priority } => client.run(async |session| {
            let items = read_input(input)?;
            let items: Vec<&[u8]> = items.iter().map(Vec::as_slice).collect();
            Queue::new(session, &client.path(&place.path), &owner()).push(&items, *priority).await?;
            Ok(ExitCode::SUCCESS)
        }),
        Action::List(place) => client.run(async |session| {
            let queue = Queue::new(session, &client.path(&place.path), &owner());
            for entry in queue.list(false).await? {
                let state = if entry.is_taken { "taken" } else { "waits" };
                outln!("{:3} {:010} {state}", entry.priority, entry.number);
            }
            Ok(ExitCode::SUCCESS)
        }),
        Action::Pop { place, timeout } => Job::run(client, *timeout, async |job| {
            let mut queue = Queue::new(job.client, &client.path(&place.path), &owner());
            let item = next(job, &mut queue, &place.path).await?;
            print_item(&item.data);
            if is_answer_lost() || is_reader_gone() {
                item.put_back().await;
                return Ok(1);
            }
            if item.done().await? { Ok(0) } else { Err(CLAIM_LOST.to_owned().into()) }
        }),
        Action::Take { place, timeout, each, command } => Job::run(client, *timeout, async |job| {
            let mut queue = Queue::new(job.client, &client.path(&place.path), &owner());
            loop {
                let item = next(job, &mut queue, &place.path).await?;
                let told = Told { input: Some(item.data.clone()), ..Told::default() };
                let ended = job.command_while(command, &item.taken, "the item", told).await;
                if let Err(problem) = &ended
                    && *each
                    && job.has_lost()
                    && !job.is_signalled()
                {
                    errln!("warning: {}; the item goes back into the queue", problem.text);
                    match job.until_signalled(item.put_back()).await {
                        Ok(()) => continue,
                        Err(code) => return Ok(code),
                    }
                }
                if !matches!(ended, Ok(0)) {
                    job.farewell(item.put_back()).await;
                    return ended;
                }
                let is_last = !each || job.is_signalled();
                match item.done().await? {
                    true if is_last => return ended,
                    false if is_last => return Err(CLAIM_LOST.to_owned().into()),
                    true => {}
                    false => errln!("warning: {CLAIM_LOST}"),
                }
            }
        }),
    }
}

async fn next(job: &mut Job<'_>, queue: &mut Queue, path: &str) -> Result<Item, super::client_arguments::Problem> {
    let give_up = job.give_up();
    job.wait(queue.take(give_up), || format!("nothing waits in {path}")).await
}
