//! `reconfig`: changes the members of a running ensemble, or says what that would do.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use client::error::ClientError;
use client::handle::Client;
use client::members::{self, Outlook, Verdict};
use output::{errln, outln};
use zab::change::Change;

use super::client_arguments::{ClientArguments, Problem};
use super::exit::Exit;

/// Fewest voters that a change may leave, where one would take itself for a standalone server.
const VOTERS_MIN: usize = 2;

/// Changes the members of a running ensemble, which needs reconfigEnabled=true and the right to write /zookeeper/config.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper reconfig --server one.example:2181 --add 'server.4=four.example:2888:3888;2181' --dry-run
      says what would happen, and whether server 4 is close enough to vote
  ringkeeper reconfig --server one.example:2181 --remove 2 --auth digest:super:secret
      takes a member out; if it leads, it hands over first")]
pub struct Arguments {
    #[command(flatten)]
    client: ClientArguments,
    /// A member to add, or to give another line: server.N=host:port:port[:role];[host:]port. May be repeated.
    #[arg(long, value_name = "LINE")]
    add: Vec<String>,
    /// The number of a member to take out. May be repeated.
    #[arg(long, value_name = "N")]
    remove: Vec<String>,
    /// A file with the lines of all members, in place of single changes.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["add", "remove"])]
    members: Option<PathBuf>,
    /// The version that the change is meant for, in hex, as /zookeeper/config has it. If it is another, nothing is changed.
    #[arg(long, value_name = "HEX", value_parser = |text: &str| u64::from_str_radix(text, 16))]
    if_version: Option<u64>,
    /// Changes nothing, and says what would happen.
    #[arg(long)]
    dry_run: bool,
}

/// Exits with 0 when the members are changed, or would be as far as can be told; with 1 when that is refused, or would be;
/// with 2 when the arguments make no change.
pub fn run(arguments: &Arguments) -> ExitCode {
    let listed = match arguments.members.as_ref().map(fs::read_to_string).transpose() {
        Ok(listed) => listed,
        Err(error) => {
            errln!("error: --members: {error}");
            return Exit::Configuration.into();
        }
    };
    if listed.is_none() && arguments.add.is_empty() && arguments.remove.is_empty() {
        errln!("error: nothing to change; say --add, --remove or --members");
        return Exit::Configuration.into();
    }
    let (add, remove) = (arguments.add.join(","), arguments.remove.join(","));
    let given = |text: &'_ str| !text.is_empty();
    let change = Change {
        joining: Some(&*add).filter(|text| given(text)),
        leaving: Some(&*remove).filter(|text| given(text)),
        members: listed.as_deref(),
    };
    arguments.client.run(async |client| carry_out(arguments, client, &change).await)
}

async fn carry_out(arguments: &Arguments, client: &Client, change: &Change<'_>) -> Result<ExitCode, Problem> {
    if arguments.dry_run {
        let now = members::current(client).await?;
        let objections = members::objections(client, change, &now, arguments.if_version).await?;
        let survey = members::survey(&arguments.client.server.servers, &now);
        let outlook = Outlook::new(now, change, VOTERS_MIN, survey, objections);
        outln!("{outlook}");
        let is_refused = matches!(outlook.verdict(), Verdict::Refused(_));
        return Ok(if is_refused { Exit::Unexpected } else { Exit::Success }.into());
    }
    let changed = members::change(client, change, arguments.if_version).await.map_err(explain)?;
    outln!("{}", changed.to_text());
    Ok(Exit::Success.into())
}

fn explain(error: ClientError) -> Problem {
    match error {
        ClientError::Refused { code, .. } => Problem::from(format!("refused: {}", members::explain(code))),
        error => error.into(),
    }
}
