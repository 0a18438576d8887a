//! `queue`: a distributed work queue with priorities.

mod file;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use client::Client;
use output::stdout::{is_output_lost, is_pipe_closed, print_item, print_json};
use output::{errln, outln};
use proto::record::NO_WATCH;
use recipe::queue::{Entry, Item, PRIORITY, PRIORITY_MAX, Queue};
use serde_json::json;
use time_format::duration;

use super::input::{Batching, Input};
use crate::error::{CommandError, report_exit};
use crate::job::{CommandInput, Job, owner};
use crate::options::client::node_path;
use crate::options::recipe::RecipeArguments;

/// The most lines that `push --lines` sends in one transaction, unless it sends a whole file.
const BATCH_LEN_MAX: usize = 250;
/// The exit code if an item cannot be printed.
const PRINT_FAILED: u8 = 1;
const CLAIM_LOST: &str = "the claim on the item was lost before the item was removed; it may be delivered again";

/// Add items to a distributed priority queue, and consume them.
#[derive(Debug, Args)]
#[command(
    after_help = "Each item is given to one consumer at a time. If that consumer dies, the item returns to the queue, so an item may be processed more than once.

Queues are compatible with kazoo's LockingQueue. The pop and take subcommands use the same exit codes as ringkeeper lock.

Examples:
  ringkeeper queue push /mails 'to: amy'
      Add an item
  ringkeeper queue take /mails --each -- ./send.sh
      Run the script for each item in turn, with the item on its standard input
  ringkeeper queue pop /mails --timeout 0
      Remove and print an item, if one is available now"
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Add items to the queue: all of them or none.
    ///
    /// With --lines, input from a pipe or a terminal is sent as it arrives. A file that is too large for one request is
    /// sent in parts, with a warning.
    Push {
        #[command(flatten)]
        znode: QueuePath,
        #[command(flatten)]
        input: Input,
        /// Priority of the items. Lower values are taken first.
        #[arg(long, value_name = "0..999", default_value_t = PRIORITY, value_parser = clap::value_parser!(u16).range(..=i64::from(PRIORITY_MAX)))]
        priority: u16,
    },
    /// Remove the next item and print it.
    Pop {
        #[command(flatten)]
        znode: QueuePath,
        /// Maximum time to wait for an item, as in 30s or 500ms; a plain number is in seconds. By default, wait
        /// indefinitely.
        #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
        timeout: Option<Duration>,
    },
    /// Run a command with the next item on its standard input. If the command fails, the item returns to the queue.
    Take {
        #[command(flatten)]
        znode: QueuePath,
        /// Maximum time to wait for an item, as in 30s or 500ms; a plain number is in seconds. By default, wait
        /// indefinitely.
        #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
        timeout: Option<Duration>,
        /// Keep taking items until the command fails.
        #[arg(long)]
        each: bool,
        /// Command to run, with its arguments.
        #[arg(required = true, last = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// List the items in delivery order, with their priority, sequence number and state (waits or taken).
    List {
        #[command(flatten)]
        znode: QueuePath,
        /// Print one JSON object per line.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Debug, Args)]
struct QueuePath {
    /// Path of the queue's znode. Every subcommand except list creates it if it does not exist.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
}

/// Runs `ringkeeper queue`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let client = &arguments.client;
    match &arguments.action {
        Action::Push { znode, input, priority } => push(client, input, &znode.path, *priority),
        Action::List { znode, json } => client.run(async |session| list(session, &znode.path, *json).await),
        Action::Pop { znode, timeout } => Job::execute(client, *timeout, async |job| pop(job, &znode.path).await),
        Action::Take {
            znode,
            timeout,
            each,
            command,
        } => Job::execute(client, *timeout, async |job| {
            take(job, &znode.path, command, *each).await
        }),
    }
}

/// Adds the input to the queue: a regular file in one transaction if possible, and anything else in batches.
fn push(client: &RecipeArguments, input: &Input, path: &str, priority: u16) -> ExitCode {
    match file::push(client, input, path, priority) {
        Ok(file::Outcome::Pushed) => return ExitCode::SUCCESS,
        Ok(file::Outcome::MustStream) => {}
        Err(error) => return report_exit(Err(error)),
    }

    let open = |session: &_| Queue::new(session, path, &owner());
    // Each batch must fit into one request.
    let batching = Batching {
        len_max: BATCH_LEN_MAX,
        ahead_bytes: 0,
    };
    input.send(client, batching, open, async |queue, items, sent| {
        let items: Vec<&[u8]> = items.iter().map(Vec::as_slice).collect();
        queue.push(&items, priority).await?;
        *sent += items.len();
        Ok(())
    })
}

async fn list(client: &Client, path: &str, as_json: bool) -> Result<ExitCode, CommandError> {
    if client.exists(&format!("{path}/entries"), NO_WATCH).await?.is_none() {
        errln!("warning: there is no queue at {path}: nothing has been pushed yet, or the path is wrong");
    }

    let queue = Queue::new(client, path, &owner());
    for entry in queue.list(NO_WATCH).await? {
        show(&entry, as_json);
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the next item, and removes it. An item that cannot be printed returns to the queue.
async fn pop(job: &mut Job<'_>, path: &str) -> Result<u8, CommandError> {
    let mut queue = Queue::new(job.client, path, &owner());
    let item = next(job, &mut queue, path).await?;
    print_item(&item.data);
    if is_output_lost() || is_pipe_closed() {
        item.put_back().await;
        return Ok(PRINT_FAILED);
    }

    let is_removed = item.done().await?;
    if is_removed { Ok(0) } else { Err(CLAIM_LOST.into()) }
}

/// Runs `command` for the next item, or with `repeats` for one item after another until it fails.
async fn take(job: &mut Job<'_>, path: &str, command: &[OsString], repeats: bool) -> Result<u8, CommandError> {
    let mut queue = Queue::new(job.client, path, &owner());
    loop {
        let item = next(job, &mut queue, path).await?;
        let input = CommandInput {
            input: Some(item.data.clone()),
            ..CommandInput::default()
        };
        let outcome = job.command_while(command, &item.taken, "the item", input).await;
        let is_last = !repeats || job.is_signalled();

        match outcome {
            Ok(0) => {
                let is_removed = item.done().await?;
                if is_last {
                    return if is_removed { Ok(0) } else { Err(CLAIM_LOST.into()) };
                }
                if !is_removed {
                    errln!("warning: {CLAIM_LOST}");
                }
            }
            Err(error) if job.has_lost() && !is_last => {
                errln!("warning: {}; returning the item to the queue", error.text);
                if let Err(code) = job.until_signalled(item.put_back()).await {
                    return Ok(code);
                }
            }
            failed => {
                job.clean_up(item.put_back()).await;
                return failed;
            }
        }
    }
}

/// Waits for an item, and claims it.
async fn next(job: &mut Job<'_>, queue: &mut Queue, path: &str) -> Result<Item, CommandError> {
    let deadline = job.deadline();
    let timeout_message = || format!("timed out: no item is available in {path}");
    job.wait(queue.take(deadline), timeout_message).await
}

fn show(entry: &Entry, as_json: bool) {
    if as_json {
        print_json(&json!({ "priority": entry.priority, "number": entry.number, "taken": entry.is_taken }));
    } else {
        let state = if entry.is_taken { "taken" } else { "waits" };
        outln!("{:3} {:010} {state}", entry.priority, entry.number);
    }
}
