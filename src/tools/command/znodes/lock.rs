//! `lock`: runs a command while holding a distributed lock.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use client::Client;
use output::stdout::print_json;
use output::terminal::escape_field;
use output::{errln, outln};
use proto::record::NO_WATCH;
use recipe::election::{Participant, participants};
use recipe::lock::{Lock, Mode};
use recipe::stripes::{STRIPES_MAX, stripe, stripe_path};
use serde_json::{Value, json};
use shell::table::table;
use time_format::dates::log_date;
use time_format::duration;

use super::json::with_data;
use crate::error::CommandError;
use crate::job::{CommandInput, Job, owner};
use crate::options::client::node_path;
use crate::options::recipe::RecipeArguments;

/// Run a command while holding a distributed lock.
///
/// The lock is a znode whose children are the holders and waiters. It is compatible with Curator (InterProcessMutex,
/// InterProcessReadWriteLock), kazoo (Lock, ReadLock, WriteLock) and ZooKeeper's lock recipe.
///
/// The lock is released when the command and every process that it started have exited. If the lock cannot be renewed,
/// they get SIGTERM, then SIGKILL, before another client can acquire it.
///
/// A paused host can still act after it has lost the lock. To guard against that, the command gets a fencing token in
/// RINGKEEPER_FENCE. The resource that it writes to should reject any token lower than the highest it has seen.
/// Compare tokens as 64-bit integers, because they can exceed 2^53.
#[derive(Debug, Args)]
#[command(after_help = "Exits with the command's exit code, or with:
  124  if --timeout expires
  125  if the lock was lost although the command exited with 0, or on any other error
  126  if the command cannot be run
  127  if the command is not found

Examples:
  ringkeeper lock /jobs/nightly -- ./nightly.sh
      Wait for the lock, then run the script
  ringkeeper lock /jobs/nightly --timeout 0 -- ./nightly.sh
      Run the script only if the lock is free now
  ringkeeper lock /data --shared -- ./report.sh
      Run alongside other shared holders, but never alongside an exclusive one
  ringkeeper lock /customers --stripes 64 --key 4711 -- ./bill.sh 4711
      Run one job at a time per customer, with all customers spread over 64 locks
  ringkeeper lock /jobs/nightly --show
      List who holds the lock and who waits for it")]
pub(crate) struct Arguments {
    /// Path of the lock's znode. It is created if it does not exist.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
    /// Take a shared (read) lock instead of an exclusive one.
    #[arg(long)]
    shared: bool,
    /// Let kazoo's ReadLock enter while this shared lock is held. kazoo's Lock then enters too, so its writers must use
    /// WriteLock.
    #[arg(long, requires = "shared")]
    kazoo_readers: bool,
    /// Use N locks below PATH and choose one by --key, so that jobs with different keys rarely block each other.
    #[arg(long, value_name = "N", requires = "key", value_parser = clap::value_parser!(u32).range(1..=STRIPES_MAX))]
    stripes: Option<u32>,
    /// Key that selects one of the --stripes locks. The same key always selects the same lock.
    #[arg(long, value_name = "KEY", requires = "stripes")]
    key: Option<String>,
    /// Maximum time to wait for the lock, as in 30s or 500ms; a plain number is in seconds. By default, wait
    /// indefinitely.
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    timeout: Option<Duration>,
    /// Instead of taking the lock, list its holders and waiters in order.
    #[arg(long, conflicts_with_all = ["shared", "timeout", "command"])]
    show: bool,
    /// With --show, print one JSON object per line.
    #[arg(long, requires = "show")]
    json: bool,
    #[command(flatten)]
    client: RecipeArguments,
    /// Command to run, with its arguments.
    #[arg(required_unless_present = "show", last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Arguments {
    /// Returns the number of stripes and the key that selects one, if the lock is striped.
    fn stripe(&self) -> Option<(u32, &str)> {
        self.stripes.zip(self.key.as_deref())
    }
}

/// Runs `ringkeeper lock`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    if arguments.show {
        return arguments.client.run(async |client| show(arguments, client).await);
    }
    Job::execute(&arguments.client, arguments.timeout, async |job| {
        let mode = if arguments.shared {
            Mode::Shared
        } else {
            Mode::Exclusive
        };
        let client = job.client;
        let deadline = job.deadline();
        let acquired = async {
            let path = match arguments.stripe() {
                Some((count, key)) => stripe(client, &arguments.path, count, key).await?,
                None => arguments.path.clone(),
            };
            let mut lock = Lock::new(client, &path, mode, &owner());
            if arguments.kazoo_readers {
                lock = lock.admit_kazoo_readers();
            }
            lock.acquire(deadline).await
        };
        let timeout_message = || format!("timed out: another client holds the lock {}", arguments.path);
        let held = job.wait(acquired, timeout_message).await?;

        let outcome = job
            .command_while(&arguments.command, &held, &arguments.path, CommandInput::default())
            .await;
        job.clean_up(held.remove()).await;
        outcome
    })
}

/// Prints the holders and the waiters of the lock.
async fn show(arguments: &Arguments, client: &Client) -> Result<ExitCode, CommandError> {
    client.sync(&arguments.path).await?;
    // Curator's locks have no znode while they are free, so this is not an error.
    let Some(root) = client.get(&arguments.path, NO_WATCH).await? else {
        errln!(
            "warning: {} does not exist, so no client holds the lock",
            arguments.path
        );
        return Ok(ExitCode::SUCCESS);
    };
    let path = match arguments.stripe() {
        Some((count, key)) => stripe_path(client, &arguments.path, count, key).await?,
        None => arguments.path.clone(),
    };
    let participants = participants(client, &path).await?;

    // The data of a striped lock's root is its number of stripes.
    let stripes = str::from_utf8(&root.data)
        .ok()
        .and_then(|text| text.parse::<u32>().ok());
    if let Some(count) = stripes
        && arguments.stripes.is_none()
        && participants.is_empty()
    {
        errln!(
            "warning: {} may have {count} stripes; select one with --stripes {count} --key KEY",
            arguments.path
        );
    }

    if arguments.json {
        for participant in &participants {
            print_json(&as_json(participant));
        }
    } else if !participants.is_empty() {
        let head = ["state", "mode", "owner", "session", "token", "joined"];
        let rows = participants.iter().map(row).collect();
        outln!("{}", table(&head, rows));
    }
    Ok(ExitCode::SUCCESS)
}

fn row(participant: &Participant) -> Vec<String> {
    vec![
        if participant.is_holder { "holds" } else { "waits" }.to_owned(),
        if participant.is_shared { "shared" } else { "exclusive" }.to_owned(),
        escape_field(&participant.data),
        format!("{:#x}", participant.session),
        participant.token.to_string(),
        log_date(participant.joined_ms),
    ]
}

fn as_json(participant: &Participant) -> Value {
    let Participant {
        data,
        is_holder,
        is_shared,
        session,
        token,
        joined_ms,
        ..
    } = participant;
    let fields = json!({
        "holds": is_holder, "shared": is_shared, "session": format!("{session:#x}"), "token": token,
        "joined_ms": joined_ms, "token_str": token.to_string(),
    });
    with_data(fields, "owner", data)
}
