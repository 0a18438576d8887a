//! The `close-session` command, which ends another client's session as if it had expired.

use client::handle::Client;
use output::errln;
use proto::record::{ControlReply, ControlRequest};
use serde_json::json;

use crate::control::{self, ControlError, EFFECT_TIMEOUT_MS};
use crate::failure::CliError;
use crate::member_survey::{MemberReport, MemberSurvey};
use crate::options::ParsedArgs;
use crate::session::Cli;

pub(super) async fn close_session(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let session = session_id(&args.words[0])?;
    let is_dry_run = args.has("dry-run");
    let name = format!("{session:#x}");
    let failed = |error: ControlError| format!("cannot close session {name}: {error}");
    let (count, mut paths) = request(&cli.client, session, is_dry_run).await.map_err(failed)?;
    paths.sort_unstable();
    let mut result =
        json!({ "session": name, "closed": !is_dry_run, "ephemeral_count": count, "ephemerals": paths.clone() });
    let mut lines = Vec::new();
    if is_dry_run {
        let connection = find_connection(cli, session).await;
        lines.push(format!("Would close session {name}"));
        lines.push(match &connection {
            Some((address, Some(member))) => format!("Client: {address}, connected to member {member}"),
            Some((address, None)) => format!("Client: {address}"),
            None => "Client: no connection found".to_owned(),
        });
        let (address, member) = connection.unzip();
        result["address"] = json!(address);
        result["member"] = json!(member.flatten());
    } else {
        let is_closed = control::wait_for_status(&cli.client, session, |status| !status.has_session)
            .await
            .is_some();
        if !is_closed {
            let limit_s = EFFECT_TIMEOUT_MS / 1000;
            return Err(
                format!("session {name} was not seen to close within {limit_s} s; run the command again").into(),
            );
        }
        lines.push(format!("Closed session {name}"));
    }
    lines.push(format!(
        "Ephemeral znodes {}: {count}",
        if is_dry_run { "to delete" } else { "deleted" }
    ));
    lines.extend(paths.iter().map(|path| format!("  {path}")));
    let unlisted = count.saturating_sub(paths.len() as i64);
    if unlisted > 0 {
        lines.push(format!("  and {unlisted} more"));
    }
    cli.print(lines.join("\n"), || result);
    Ok(())
}

/// Parses a session id as `top`, `stat` and the logs print it.
fn session_id(text: &str) -> Result<i64, String> {
    let id = text
        .strip_prefix("0x")
        .and_then(|digits| u64::from_str_radix(digits, 16).ok())
        .filter(|id| *id != 0);
    id.map(u64::cast_signed)
        .ok_or_else(|| format!("expected a session id as top prints it, such as 0x1000038a5f40000; found {text:?}"))
}

/// Sends the request, and returns the number and the paths of the session's ephemeral znodes.
async fn request(client: &Client, session: i64, is_dry_run: bool) -> Result<(i64, Vec<String>), ControlError> {
    // The member must know every session that was created before this command.
    client.sync("/").await?;
    match control::send(client, &ControlRequest::CloseSession { session, is_dry_run }).await? {
        ControlReply::CloseSession {
            ephemeral_count,
            ephemerals,
        } => Ok((ephemeral_count, ephemerals)),
        _ => Err(ControlError::WrongReply),
    }
}

/// Returns the address and the member of a session's client. Warns about the members that might have it otherwise.
async fn find_connection(cli: &Cli, session: i64) -> Option<(String, Option<i64>)> {
    let mut query = MemberSurvey::new(cli);
    let reports = query.ask(session).await;
    query.close().await;
    let found = reports.iter().find_map(|report| {
        let client = report
            .clients
            .iter()
            .find(|client| client.session == session.cast_unsigned())?;
        Some((client.address.clone(), report.id))
    });
    if found.is_none() {
        for warning in reports.iter().filter_map(MemberReport::warning) {
            errln!("warning: {warning}");
        }
    }
    found
}
