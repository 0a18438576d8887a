//! `reconfig`: changes the members of a running ensemble, or previews the change.

use std::path::Path;
use std::process::ExitCode;

use clap::Args;
use client::members::{self, ReconfigPrediction, ReconfigPreview};
use client::{Client, ClientError};
use output::outln;
use shell::member_list::{self, MemberFileError};
use tree::code::Code;
use zab::change::MembershipChange;

use crate::error::{CommandError, fail};
use crate::exit::Exit;
use crate::options::client::ClientArguments;
use crate::options::files::FileOrStream;

/// Add, remove or change members of a running ensemble.
///
/// Requires reconfigEnabled=true on the servers, and write permission on /zookeeper/config.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper reconfig --server one.example:2181 --add 'server.4=four.example:2888:3888;2181' --dry-run
      Preview adding server 4, and check whether it has caught up enough to vote
  ringkeeper reconfig --server one.example:2181 --remove 2 --auth digest:super:secret
      Remove server 2; if it is the leader, it hands over leadership first")]
pub(crate) struct Arguments {
    #[command(flatten)]
    client: ClientArguments,
    /// Add a member, or change an existing one: `server.N=host:port:port[:role][;[host:]port]`. Give the client port only if all members' lines have one. May be repeated.
    #[arg(long, value_name = "MEMBER")]
    add: Vec<String>,
    /// Remove the member with this server id, which must exist. May be repeated.
    #[arg(long, value_name = "N")]
    remove: Vec<String>,
    /// Replace the whole member list with the server.N lines in this file, or in standard input if FILE is -.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["add", "remove"])]
    members: Option<FileOrStream>,
    /// Apply the change only if the current configuration has this version (in hex, as shown in /zookeeper/config).
    #[arg(long, value_name = "HEX", value_parser = |text: &str| u64::from_str_radix(text, 16))]
    if_version: Option<u64>,
    /// Show what would happen, without changing anything.
    #[arg(long)]
    dry_run: bool,
}

/// Runs `ringkeeper reconfig`. Exits with 0 if the change was applied or is predicted to succeed, with 1 if it was or
/// would be rejected, and with 2 if the arguments specify no change.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let listed = match arguments.members.as_deref().map(read_member_list).transpose() {
        Ok(listed) => listed,
        Err(error) => return fail(Exit::Configuration, format!("--members: {error}")),
    };
    if listed.is_none() && arguments.add.is_empty() && arguments.remove.is_empty() {
        return fail(
            Exit::Configuration,
            "nothing to change; specify --add, --remove or --members",
        );
    }

    let add = arguments.add.join(",");
    let remove = arguments.remove.join(",");
    let change = MembershipChange {
        joining: non_empty(&add),
        leaving: non_empty(&remove),
        members: listed.as_deref(),
    };
    arguments
        .client
        .run(async |client| apply_or_preview(arguments, client, &change).await)
}

fn read_member_list(path: &Path) -> Result<String, MemberFileError> {
    let bytes = user_file::read(path, user_file::TEXT_LEN_MAX)?;
    member_list::from_file(&bytes)
}

fn non_empty(text: &str) -> Option<&str> {
    if text.is_empty() { None } else { Some(text) }
}

async fn apply_or_preview(
    arguments: &Arguments,
    client: &Client,
    change: &MembershipChange<'_>,
) -> Result<ExitCode, CommandError> {
    member_list::check_removals(client, change)
        .await
        .map_err(CommandError::other)?;
    if arguments.dry_run {
        preview(arguments, client, change).await
    } else {
        apply(arguments, client, change).await
    }
}

/// Prints what `change` would do, and returns a failure code if the leader would reject it.
async fn preview(
    arguments: &Arguments,
    client: &Client,
    change: &MembershipChange<'_>,
) -> Result<ExitCode, CommandError> {
    let current = members::current(client).await?;
    let objections = members::preflight(client, change, &current, arguments.if_version).await?;
    let leader_report = members::query_leader(&arguments.client.server.servers, &current);
    let voters_min = members::voters_min(client, change, &current).await?;
    let preview = ReconfigPreview::new(current, change, voters_min, leader_report, objections);
    outln!("{preview}");

    let is_refused = matches!(preview.predict(), ReconfigPrediction::Refused(_));
    let exit = if is_refused { Exit::Unexpected } else { Exit::Success };
    Ok(exit.into())
}

/// Applies `change`, and prints the new member list.
async fn apply(
    arguments: &Arguments,
    client: &Client,
    change: &MembershipChange<'_>,
) -> Result<ExitCode, CommandError> {
    let changed = match members::change(client, change, arguments.if_version).await {
        Err(ClientError::Refused { code, .. }) => {
            let reason = explain(client, change, code).await;
            return Err(format!("refused: {reason}").into());
        }
        result => result?,
    };
    outln!("{}", changed.to_text());
    Ok(Exit::Success.into())
}

/// Describes why the leader rejected `change`. The current member list often shows more than the error code does.
async fn explain(client: &Client, change: &MembershipChange<'_>, code: i32) -> String {
    let Ok(current) = members::current(client).await else {
        return members::explain(code);
    };
    if current.members().is_empty() {
        return members::explain(Code::Unimplemented.to_i32());
    }
    // Validate the change locally, to find the reason for the refusal. The leader's minimum number of voters is not
    // queried here, so assume two, or one if the ensemble has only one voter now.
    let voters_min = current.voters().len().min(2);
    match change.apply(&current, current.version(), voters_min) {
        Err(invalid) if code == Code::BadArguments => invalid.to_string(),
        _ => members::explain(code),
    }
}
