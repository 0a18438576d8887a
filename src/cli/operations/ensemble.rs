//! The `config`, `reconfig` and `version` commands.

use client::znodes::decoded;
use output::errln;
use proto::VERSION_TEXT;
use proto::record::{GetDataRequest, GetDataResponse, ReconfigRequest, Request};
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
    cli.print(&text, || json!({ "config": text }));
    if args.has("s") {
        show_stat(cli, &response.stat);
    }
    Ok(())
}

/// Returns the configuration's version, followed by the client addresses of its members.
fn connect_string(text: &str) -> String {
    // A standalone server has neither a version nor members.
    let Some(config) = EnsembleConfig::parse(text).ok().filter(|_| !text.is_empty()) else {
        return " ".to_owned();
    };
    let addresses = config.members().values().filter_map(|spec| spec.client.as_ref());
    let addresses: Vec<String> = addresses.map(|(host, port)| format!("{host}:{port}")).collect();
    format!("{:x} {}", config.version(), addresses.join(","))
}

pub(super) async fn reconfig(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    // Members are separated by newlines in a file and by commas otherwise. Servers accept both.
    let members = match (args.value("file"), args.joined("members")) {
        (Some(_), Some(_)) => return Err("-file and -members cannot be combined".into()),
        (Some(name), None) => {
            Some(member_list::from_file(&read_file(name).await?).map_err(|problem| format!("{name}, {problem}"))?)
        }
        (None, members) => members,
    };
    let joining = args.joined("add");
    let leaving = args.joined("remove");
    if members.is_some() == (joining.is_some() || leaving.is_some()) {
        return Err(
            "use either -file or -members with the full member list, or -add and -remove with the changes".into(),
        );
    }
    let change = MembershipChange {
        joining: joining.as_deref(),
        leaving: leaving.as_deref(),
        members: None,
    };
    // Scripts for zkCli may rely on its success.
    if let Err(problem) = member_list::check_removals(&cli.client, &change).await {
        errln!("warning: {problem}");
    }
    let version = args.value("v").map(|text| i64::from_str_radix(text, 16)).transpose();
    let request = ReconfigRequest {
        joining_servers: joining.map(Into::into),
        leaving_servers: leaving.map(Into::into),
        new_members: members.map(Into::into),
        cur_config_id: version
            .map_err(|_| "-v: expected a version in hex, as printed by config")?
            .unwrap_or(-1),
    };
    let reply = cli.request(&Request::Reconfig(request), "").await?;
    let response: GetDataResponse<'_> = decoded(&reply.record, "").map_err(|error| cli.map_error(error))?;
    let text = String::from_utf8_lossy(response.data.unwrap_or_default());
    cli.print(
        format_args!("Committed new configuration:\n{text}"),
        || json!({ "config": text }),
    );
    if args.has("s") {
        show_stat(cli, &response.stat);
    }
    Ok(())
}

pub(super) fn version(cli: &Cli) {
    cli.print(
        format_args!("ZooKeeper CLI version: {VERSION_TEXT}"),
        || json!({ "version": VERSION_TEXT }),
    );
}
