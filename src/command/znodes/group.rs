//! `group`: group membership.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use output::{errln, outln};
use recipe::group::{Layout, Member, keep_registered, member_znode, members, read};
use recipe::view::{View, ZnodeChange};
use serde_json::json;

use super::input::read_value;
use crate::command::job::{Job, owner};
use crate::command::options::client::{CommandError, node_path, report_exit};
use crate::command::options::recipe::{RecipeArguments, node_name};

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
pub struct Arguments {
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
        data_file: Option<PathBuf>,
        /// Use the layout of kazoo's Party, which only sees members that use this layout.
        #[arg(long, conflicts_with = "data")]
        kazoo: bool,
        /// Command to run while a member, with its arguments.
        #[arg(last = true, value_name = "COMMAND")]
        command: Vec<String>,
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
    /// Print one JSON object per line, with the fields name and data. watch adds change (added, changed or removed).
    #[arg(long)]
    json: bool,
}

/// Runs `ringkeeper group`, and returns its exit code.
pub fn run(arguments: &Arguments) -> ExitCode {
    let client = &arguments.client;
    match &arguments.action {
        Action::Join {
            znode: GroupPath { path },
            name,
            data,
            data_file,
            kazoo,
            command,
        } => {
            let data = match data_file
                .as_deref()
                .map_or_else(|| Ok(data.clone().into_bytes()), read_value)
            {
                Ok(data) => data,
                Err(error) => return report_exit(Err(error)),
            };
            let member = Member {
                name: name.clone().unwrap_or_else(owner),
                data,
            };
            let layout = if *kazoo { Layout::Kazoo } else { Layout::Curator };
            Job::execute(client, None, async |job| {
                join(job, path, &member, layout, command).await
            })
        }
        Action::List(Listing {
            znode: GroupPath { path },
            json,
        }) => client.run(async |session| {
            // The server deletes the znode of an empty group, so this is no error.
            if session.exists(path, false).await?.is_none() {
                errln!("warning: {path} does not exist: the group has no members, or the path is wrong");
            }
            for member in members(&read(session, path, false).await?).iter() {
                show(None, member, *json);
            }
            Ok(ExitCode::SUCCESS)
        }),
        Action::Watch(Listing {
            znode: GroupPath { path },
            json,
        }) => {
            let mut before = View::default();
            client.follow(async |session| {
                let now = read(session, path, true).await?;
                for change in &now.diff(&before) {
                    match change {
                        ZnodeChange::Created(node, data) => show(Some(("+ ", "added")), &Member::of(node, data), *json),
                        ZnodeChange::Updated(node, data) => {
                            show(Some(("~ ", "changed")), &Member::of(node, data), *json)
                        }
                        ZnodeChange::Deleted(node, data) => {
                            show(Some(("- ", "removed")), &Member::of(node, data), *json)
                        }
                    }
                }
                before = now;
                Ok(())
            })
        }
    }
}

async fn join(
    job: &mut Job<'_>,
    group: &str,
    member: &Member,
    layout: Layout,
    command: &[String],
) -> Result<u8, CommandError> {
    if layout == Layout::Curator {
        node_name(&member.name).map_err(|problem| format!("invalid member name {:?}: {problem}", member.name))?;
    }
    let client = job.client;
    let (path, data) = member_znode(client, group, member, layout);
    let joined = async {
        let joined = keep_registered(client, &path, &data, |_| {
            tracing::info!("joined {group} as {}", member.name)
        })
        .await;
        joined.map(|never| match never {}).map_err(CommandError::from)
    };
    if command.is_empty() {
        return job.until_signalled(joined).await.unwrap_or_else(Ok);
    }
    job.command_beside(command, Some(&path), joined).await
}

/// Prints a member. `change` has the sign and the name of what happened to it.
fn show(change: Option<(&str, &str)>, member: &Member, as_json: bool) {
    let data = String::from_utf8_lossy(&member.data);
    match change {
        Some((_, change)) if as_json => outln!("{}", json!({ "change": change, "name": member.name, "data": data })),
        None if as_json => outln!("{}", json!({ "name": member.name, "data": data })),
        _ => outln!(
            "{}{}",
            change.map_or("", |(sign, _)| sign),
            [&member.name, &*data].join("\t").trim_end()
        ),
    }
}
