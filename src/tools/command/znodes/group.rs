//! `group`: group membership.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use client::Client;
use output::stdout::print_json;
use output::terminal::escape_field;
use output::{errln, outln};
use proto::record::{NO_WATCH, SET_WATCH};
use recipe::ephemerals::Ephemerals;
use recipe::group::{Layout, Member, keep_registered, member_znode, members, read};
use recipe::view::{View, ZnodeChange};
use serde_json::json;

use super::change::Change;
use super::input::read_value;
use super::json::with_data;
use crate::error::{CommandError, report_exit};
use crate::job::{Job, owner};
use crate::options::client::node_path;
use crate::options::files::FileOrStream;
use crate::options::recipe::{RecipeArguments, node_name};

/// Join a group of live processes, or list and watch its members.
#[derive(Debug, Args)]
#[command(
    after_help = "Groups are compatible with Curator (GroupMember) and kazoo (Party, ShallowParty).

Examples:
  ringkeeper group join /workers -- ./work.sh
      Be a member while the script runs
  ringkeeper group list /workers
      List the current members
  ringkeeper group watch /workers
      Print members as they join (+) and leave (-)"
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    client: RecipeArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Join a group until this process is stopped or COMMAND exits.
    Join {
        #[command(flatten)]
        znode: GroupPath,
        /// Name of this member. [default: host name and process id]
        #[arg(long = "as", value_name = "NAME")]
        name: Option<String>,
        /// Data to publish with this member.
        #[arg(long, value_name = "TEXT", default_value = "")]
        data: String,
        /// Read the data from this file, or from standard input if FILE is -.
        #[arg(long, value_name = "FILE", conflicts_with_all = ["data", "kazoo"])]
        data_file: Option<FileOrStream>,
        /// Use the layout of kazoo's Party, which only sees members that use this layout.
        #[arg(long, conflicts_with = "data")]
        kazoo: bool,
        /// Command to run while a member, with its arguments.
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<OsString>,
    },
    /// List the members' names and data. A group that does not exist is empty, and causes a warning.
    List(Listing),
    /// List the members, then print each change: + joined, ~ changed, - left.
    Watch(Listing),
}

#[derive(Debug, Args)]
struct GroupPath {
    /// Path of the group's znode.
    #[arg(value_name = "PATH", value_parser = node_path)]
    path: String,
}

#[derive(Debug, Args)]
struct Listing {
    #[command(flatten)]
    znode: GroupPath,
    /// Print one JSON object per line, with the fields name and data, or base64 if the data is not UTF-8. watch adds
    /// change (added, changed or removed).
    #[arg(long)]
    json: bool,
}

/// Runs `ringkeeper group`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let client = &arguments.client;
    match &arguments.action {
        Action::Join {
            znode,
            name,
            data,
            data_file,
            kazoo,
            command,
        } => {
            let data = match data_file.as_deref().map(read_value) {
                None => data.clone().into_bytes(),
                Some(Ok(data)) => data,
                Some(Err(error)) => return report_exit(Err(error)),
            };
            let name = name.clone().unwrap_or_else(owner);
            let member = Member { name, data };
            let layout = if *kazoo { Layout::Kazoo } else { Layout::Curator };
            Job::execute(client, None, async |job| {
                join(job, &znode.path, &member, layout, command).await
            })
        }
        Action::List(listing) => client.run(async |session| list(session, listing).await),
        Action::Watch(listing) => watch(client, listing),
    }
}

/// Prints the members and then their changes, until stdout is closed.
fn watch(client: &RecipeArguments, listing: &Listing) -> ExitCode {
    let mut before = View::default();
    client.follow(async |session| {
        let current = read(session, &listing.znode.path, SET_WATCH).await?;
        show_changes(&before, &current, listing.json);
        before = current;
        Ok(())
    })
}

async fn list(client: &Client, listing: &Listing) -> Result<ExitCode, CommandError> {
    let path = &listing.znode.path;
    // The server deletes the znode of an empty group, so this is no error.
    if client.exists(path, NO_WATCH).await?.is_none() {
        errln!("warning: {path} does not exist: the group has no members, or the path is wrong");
    }

    let view = read(client, path, NO_WATCH).await?;
    for member in &members(&view) {
        show(None, member, listing.json);
    }
    Ok(ExitCode::SUCCESS)
}

fn show_changes(before: &View, current: &View, as_json: bool) {
    for change in &current.diff(before) {
        let (change, member) = match change {
            ZnodeChange::Created(node, data) => (Change::Added, Member::of(node, data)),
            ZnodeChange::Updated(node, data) => (Change::Changed, Member::of(node, data)),
            ZnodeChange::Deleted(node, data) => (Change::Removed, Member::of(node, data)),
        };
        show(Some(change), &member, as_json);
    }
}

/// Keeps `member` in the group until a signal arrives, or until `command` exits if there is one.
async fn join(
    job: &mut Job<'_>,
    group: &str,
    member: &Member,
    layout: Layout,
    command: &[OsString],
) -> Result<u8, CommandError> {
    if layout == Layout::Curator {
        node_name(&member.name).map_err(|problem| format!("invalid member name {:?}: {problem}", member.name))?;
    }
    let client = job.client;
    let (path, data) = member_znode(client, group, member, layout);
    let joined = async {
        let on_joined = |_: &Ephemerals| tracing::info!("joined {group} as {}", member.name);
        let Err(error) = keep_registered(client, &path, &data, on_joined).await;
        Err(CommandError::from(error))
    };

    if command.is_empty() {
        return match job.until_signalled(joined).await {
            Ok(outcome) => outcome,
            Err(signal_exit_code) => Ok(signal_exit_code),
        };
    }
    job.command_beside(command, Some(&path), joined).await
}

/// Prints a member, and what has happened to it if there is a `change`.
fn show(change: Option<Change>, member: &Member, as_json: bool) {
    let Member { name, data } = member;
    if as_json {
        let fields = match change {
            Some(change) => json!({ "change": change.name(), "name": name }),
            None => json!({ "name": name }),
        };
        return print_json(&with_data(fields, "data", data));
    }

    let row = format!("{}\t{}", escape_field(name), escape_field(data.trim_ascii_end()));
    match change {
        Some(change) => outln!("{} {}", change.sign(), row.trim_end()),
        None => outln!("{}", row.trim_end()),
    }
}
