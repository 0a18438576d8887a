//! `status`: whether an ensemble serves, and who leads.

use std::process::ExitCode;

use clap::Args;
use client::connect_string::Address;
use client::survey::{ServerFacts, facts, survey};
use client::{members, secure};
use futures_lite::future;
use output::{errln, outln};
use serde_json::json;

use super::client_arguments::ClientArguments;
use super::exit::Exit;
use crate::top::table;

/// Says of each server whether it serves, who leads, and how far the others are behind.
///
/// Sessions and bytes on disk are told only by servers whose 4lw.commands.whitelist has mntr and dirs.
#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 0 when all servers that were asked serve, and with 1 otherwise, so that a probe can ask one.

Examples:
  ringkeeper status
  ringkeeper status --server one.example:2181 --all
      asks all members, whom the first one knows"
)]
pub struct Arguments {
    #[command(flatten)]
    client: ClientArguments,
    /// Asks all members of the ensemble.
    #[arg(long)]
    all: bool,
    /// As JSON, one server a line.
    #[arg(long)]
    json: bool,
}

pub fn run(arguments: &Arguments) -> ExitCode {
    let named = &arguments.client.server.servers;
    if !arguments.all {
        return future::block_on(ask(arguments, named));
    }
    if secure::settings().is_some() {
        errln!("error: the member list has the ports without TLS alone; name all members with --server");
        return Exit::Configuration.into();
    }
    arguments.client.run(async |client| {
        let config = members::current(client).await?;
        let mut members: Vec<Address> =
            config.members().values().map(|spec| members::client_address(spec, &named[0])).collect();
        members.sort();
        members.dedup();
        if members.len() < config.members().len() {
            errln!("warning: the list of members does not say where all serve clients; name them with --server");
        }
        // A server alone has no members.
        Ok(ask(arguments, if members.is_empty() { named } else { &members }).await)
    })
}

async fn ask(arguments: &Arguments, servers: &[Address]) -> ExitCode {
    let answers = survey(servers, facts).await;
    let last = answers.iter().flatten().map(|server| server.zxid).max().unwrap_or_default();
    let does_serve = answers.iter().all(|answer| answer.as_ref().is_ok_and(|server| !server.mode.is_empty()));
    let mut rows = Vec::new();
    for (server, answer) in servers.iter().zip(&answers) {
        match answer {
            Ok(told) if arguments.json => outln!("{}", as_json(server, told, last)),
            Ok(told) => rows.push(row(server, told, last)),
            Err(error) if arguments.json => {
                outln!("{}", json!({ "server": server.to_string(), "mode": null, "problem": error.to_string() }));
            }
            Err(error) => rows.push(vec![server.to_string(), format!("does not answer: {error}")]),
        }
    }
    if !arguments.json {
        outln!(
            "{}",
            table(&["server", "mode", "behind", "connections", "sessions", "nodes", "on disk", "version"], rows)
        );
    }
    if does_serve { Exit::Success } else { Exit::Unexpected }.into()
}

fn mode(server: &ServerFacts) -> &str {
    if server.mode.is_empty() { "does not serve" } else { &server.mode }
}

/// Transactions behind the one that knows most; from another epoch it cannot be told.
fn behind(server: &ServerFacts, last: u64) -> Option<u64> {
    (server.zxid >> 32 == last >> 32).then_some(last - server.zxid)
}

fn row(address: &Address, server: &ServerFacts, last: u64) -> Vec<String> {
    let sessions = server.monitored.get("global_sessions").cloned().unwrap_or_else(|| "-".to_owned());
    let disk = server.disk_bytes.map_or_else(|| "-".to_owned(), |bytes| format!("{} MiB", bytes >> 20));
    vec![
        address.to_string(),
        mode(server).to_owned(),
        behind(server, last).map_or_else(|| "an epoch".to_owned(), |count| count.to_string()),
        server.connections.to_string(),
        sessions,
        server.nodes.to_string(),
        disk,
        server.version.clone(),
    ]
}

fn as_json(address: &Address, server: &ServerFacts, last: u64) -> serde_json::Value {
    json!({
        "server": address.to_string(),
        "mode": Some(&server.mode).filter(|mode| !mode.is_empty()),
        "zxid": format!("{:#x}", server.zxid),
        "behind": behind(server, last),
        "connections": server.connections,
        "sessions": server.monitored.get("global_sessions").and_then(|count| count.parse::<u64>().ok()),
        "nodes": server.nodes,
        "disk_bytes": server.disk_bytes,
        "latency_avg_ms": server.latency_ms.0,
        "latency_max_ms": server.latency_ms.1,
        "version": server.version,
    })
}
