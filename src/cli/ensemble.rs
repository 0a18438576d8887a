//! The `config`, `reconfig` and `version` commands.

use std::fs;

use client::znodes::decoded;
use output::outln;
use proto::VERSION_TEXT;
use proto::record::{GetDataRequest, GetDataResponse, ReconfigRequest, Request};
use tree::tree::CONFIG;
use zab::config::EnsembleConfig;

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::show::stat_text;

pub(super) async fn config(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let request = Request::GetData(GetDataRequest { path: CONFIG.into(), watch: given.has("w") });
    let reply = cli.read(&request, CONFIG).await?;
    let response: GetDataResponse<'_> = decoded(&reply.record, CONFIG).map_err(|error| cli.map_error(error))?;
    let text = String::from_utf8_lossy(response.data.unwrap_or_default());
    outln!("{}", if given.has("c") { connect_string(&text) } else { text.into_owned() });
    if given.has("s") {
        outln!("{}", stat_text(&response.stat));
    }
    Ok(())
}

/// Returns the configuration's version, followed by the client addresses of its members.
fn connect_string(text: &str) -> String {
    // A standalone server has neither a version nor members.
    let Some(config) = EnsembleConfig::parse(text).ok().filter(|_| !text.is_empty()) else { return " ".to_owned() };
    let addresses = config.members().values().filter_map(|spec| spec.client.as_ref());
    let addresses: Vec<String> = addresses.map(|(host, port)| format!("{host}:{port}")).collect();
    format!("{:x} {}", config.version(), addresses.join(","))
}

pub(super) async fn reconfig(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let file = given.value("file").map(fs::read_to_string).transpose();
    let file = file.map_err(|error| format!("{}: {error}", given.value("file").unwrap_or_default()))?;
    // Members are separated by newlines in a file and by commas otherwise. Servers accept both.
    let members = file.as_deref().or(given.value("members"));
    let (joining, leaving) = (given.value("add"), given.value("remove"));
    if members.is_some() == (joining.is_some() || leaving.is_some()) {
        return Err(
            "use either -file or -members with the full member list, or -add and -remove with the changes".into()
        );
    }
    let version = given.value("v").map(|text| i64::from_str_radix(text, 16)).transpose();
    let request = ReconfigRequest {
        joining_servers: joining.map(Into::into),
        leaving_servers: leaving.map(Into::into),
        new_members: members.map(Into::into),
        cur_config_id: version.map_err(|_| "-v: expected a version in hex, as printed by config")?.unwrap_or(-1),
    };
    let reply = cli.request(&Request::Reconfig(request), "").await?;
    let response: GetDataResponse<'_> = decoded(&reply.record, "").map_err(|error| cli.map_error(error))?;
    outln!("Committed new configuration:\n{}", String::from_utf8_lossy(response.data.unwrap_or_default()));
    if given.has("s") {
        outln!("{}", stat_text(&response.stat));
    }
    Ok(())
}

pub(super) fn version() {
    outln!("ZooKeeper CLI version: {VERSION_TEXT}");
}
