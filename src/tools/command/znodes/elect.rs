//! `elect`: runs a command while this process is the elected leader.

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use client::Client;
use output::outln;
use output::stdout::print_json;
use output::terminal::escape_field;
use recipe::election::participants;
use recipe::lock::{Lock, Mode};
use serde_json::json;
use time_format::duration;

use super::json::with_data;
use crate::error::CommandError;
use crate::job::{CommandInput, Job, owner};
use crate::options::client::node_path;
use crate::options::recipe::RecipeArguments;

/// Join a leader election, and run a command while this process is the leader.
///
/// Candidates are children of the election's znode, and the oldest one is the leader. Elections are compatible with
/// Curator (LeaderLatch, LeaderSelector) and kazoo (Election).
#[derive(Debug, Args)]
#[command(
    after_help = "A leader that cannot reach the ensemble steps down: its command gets SIGTERM, then SIGKILL, before another candidate can take over.

Exits with the command's exit code. Other exit codes are the same as for ringkeeper lock.

Examples:
  ringkeeper elect /services/billing/leader -- ./billing --active
      Run a service on one host at a time, and fail over to another host
  ringkeeper elect /services/billing/leader --show
      List the leader and the waiting candidates"
)]
pub(crate) struct Arguments {
    /// Path of the election's znode. It is created if it does not exist.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
    /// Name of this candidate, as shown to others. [default: host name and process id]
    #[arg(long, value_name = "NAME")]
    id: Option<String>,
    /// Rejoin the election after the command exits with 0 or leadership is lost.
    #[arg(long)]
    again: bool,
    /// Maximum time to wait for leadership, as in 30s or 500ms; a plain number is in seconds. By default, wait
    /// indefinitely.
    #[arg(long, value_name = "DURATION", value_parser = duration::seconds)]
    timeout: Option<Duration>,
    /// Instead of joining, list the candidates in order, starting with the leader.
    #[arg(long, conflicts_with_all = ["id", "again", "timeout", "command"])]
    show: bool,
    /// With --show, print one JSON object per line.
    #[arg(long, requires = "show", conflicts_with = "command")]
    json: bool,
    #[command(flatten)]
    client: RecipeArguments,
    /// Command to run, with its arguments.
    #[arg(required_unless_present = "show", last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

/// Runs `ringkeeper elect`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    if arguments.show {
        return arguments.client.run(async |client| show(arguments, client).await);
    }
    Job::execute(&arguments.client, arguments.timeout, async |job| {
        campaign(arguments, job).await
    })
}

/// Prints the candidates, starting with the leader.
async fn show(arguments: &Arguments, client: &Client) -> Result<ExitCode, CommandError> {
    let candidates = participants(client, &arguments.path).await?;
    for (position, candidate) in candidates.iter().enumerate() {
        if arguments.json {
            let fields = json!({ "leads": position == 0 });
            print_json(&with_data(fields, "id", &candidate.data));
        } else {
            outln!("{}", escape_field(&candidate.data));
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Waits for the leadership and runs the command: once, or repeatedly with `--again`.
async fn campaign(arguments: &Arguments, job: &mut Job<'_>) -> Result<u8, CommandError> {
    let path = &arguments.path;
    let id = arguments.id.clone().unwrap_or_else(owner);
    let description = format!("the leadership of {path}");
    loop {
        let election = Lock::new(job.client, path, Mode::Leader, &id);
        let deadline = job.deadline();
        let timeout_message = || format!("timed out: another candidate is the leader of {path}");
        let leadership = job.wait(election.acquire(deadline), timeout_message).await?;
        let outcome = job
            .command_while(&arguments.command, &leadership, &description, CommandInput::default())
            .await;

        let was_lost = job.has_lost() || job.client.session() != Some(leadership.session());
        let has_failed = !was_lost && !matches!(outcome, Ok(0));
        if !arguments.again || job.is_signalled() || has_failed {
            job.clean_up(leadership.remove()).await;
            return outcome;
        }

        // Unlike `clean_up`, wait for the removal without a timeout. If a znode of this leadership remained, this
        // process's next candidacy would wait behind it.
        if let Err(code) = job.until_signalled(leadership.remove()).await {
            return Ok(code);
        }
    }
}
