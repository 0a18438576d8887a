//! The `config`, `reconfig` and `version` commands.

use client::internal::decoded;
use output::errln;
use proto::VERSION_TEXT;
use proto::record::{ANY_VERSION, GetDataRequest, GetDataResponse, ReconfigRequest, Request};
use serde_json::json;
use tree::tree::CONFIG;
use zab::change::MembershipChange;
use zab::config::EnsembleConfig;

use super::nodes::show_stat;
use crate::failure::CliError;
use crate::member_list;
use crate::options::ParsedArgs;
use crate::reading::read_file;
use crate::session::Cli;

/// Runs `config`, which prints the member list, or with `-c` its connect string.
pub(super) async fn config(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let request = Request::GetData(GetDataRequest {
        path: CONFIG.into(),
        watch: args.has("w"),
    });
    let reply = cli.read(&request, CONFIG).await?;
    let response: GetDataResponse<'_> = decoded(&reply.record, CONFIG).map_err(|error| cli.map_error(error))?;
    let text = String::from_utf8_lossy(response.data.unwrap_or_default());
    let text = if args.has("c") {
        connect_string(&text)
    } else {
        text.into_owned()
    };
    cli.print_text(&text, || json!({ "config": text }));
    if args.has("s") {
        show_stat(cli, &response.stat);
    }
    Ok(())
}

/// Returns the configuration's version, followed by the client addresses of its members.
fn connect_string(text: &str) -> String {
    // A standalone server has neither a version nor members, so the output is only the space that separates the two.
    let config = match EnsembleConfig::parse(text) {
        Ok(config) if !text.is_empty() => config,
        _ => return " ".to_owned(),
    };
    let addresses = config.members().values().filter_map(|spec| spec.client.as_ref());
    let addresses: Vec<String> = addresses.map(|(host, port)| format!("{host}:{port}")).collect();
    format!("{:x} {}", config.version(), addresses.join(","))
}

/// Runs `reconfig`, which replaces or changes the member list, and prints the new one.
pub(super) async fn reconfig(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let members = full_member_list(args).await?;
    let joining = args.joined("add");
    let leaving = args.joined("remove");
    let is_incremental = joining.is_some() || leaving.is_some();
    let has_exactly_one_form = members.is_some() != is_incremental;
    if !has_exactly_one_form {
        return Err(
            "use either -file or -members with the full member list, or -add and -remove with the changes".into(),
        );
    }

    let change = MembershipChange {
        joining: joining.as_deref(),
        leaving: leaving.as_deref(),
        members: None,
    };

    // Removing an unknown member causes only a warning, because that succeeds in zkCli, and scripts may rely on it.
    if let Err(problem) = member_list::check_removals(&cli.client, &change).await {
        errln!("warning: {problem}");
    }

    let request = ReconfigRequest {
        joining_servers: joining.map(Into::into),
        leaving_servers: leaving.map(Into::into),
        new_members: members.map(Into::into),
        cur_config_id: config_version(args)?,
    };
    let reply = cli.request(&Request::Reconfig(request), "").await?;
    let response: GetDataResponse<'_> = decoded(&reply.record, "").map_err(|error| cli.map_error(error))?;
    let text = String::from_utf8_lossy(response.data.unwrap_or_default());
    cli.print_text(
        format_args!("Committed new configuration:\n{text}"),
        || json!({ "config": text }),
    );
    if args.has("s") {
        show_stat(cli, &response.stat);
    }
    Ok(())
}

/// Returns the member list of `-file` or `-members`. Its members are separated by newlines in a file and by commas
/// otherwise. Servers accept both.
async fn full_member_list(args: &ParsedArgs) -> Result<Option<String>, CliError> {
    match (args.value("file"), args.joined("members")) {
        (Some(_), Some(_)) => Err("-file and -members cannot be combined".into()),
        (Some(name), None) => {
            let bytes = read_file(name).await?;
            let members = member_list::from_file(&bytes).map_err(|error| format!("{name}, {error}"))?;
            Ok(Some(members))
        }
        (None, members) => Ok(members),
    }
}

/// Returns the version of the configuration that `-v` requires, or [`ANY_VERSION`] without that option.
fn config_version(args: &ParsedArgs) -> Result<i64, CliError> {
    let Some(text) = args.value("v") else {
        return Ok(ANY_VERSION.into());
    };
    i64::from_str_radix(text, 16).map_err(|_| "-v: expected a version in hex, as printed by config".into())
}

/// Runs `version`, which prints the version of this program in zkCli's format.
pub(super) fn version(cli: &Cli) {
    cli.print(
        format_args!("ZooKeeper CLI version: {VERSION_TEXT}"),
        || json!({ "version": VERSION_TEXT }),
    );
}
