//! The `close-session` command, which ends another client's session as if it had expired.

use client::Client;
use output::errln;
use proto::record::{ControlReply, ControlRequest};
use serde_json::json;

use crate::control::{self, ControlError, EFFECT_TIMEOUT_MS};
use crate::failure::CliError;
use crate::member_survey::{MemberReport, MemberSurvey};
use crate::options::ParsedArgs;
use crate::session::Cli;
use crate::show::one_line;

/// The ephemeral znodes of a session.
struct Ephemerals {
    count: i64,
    /// Their paths, as far as they fit into the reply.
    paths: Vec<String>,
}

/// The connection of a session's client.
struct Connection {
    address: String,
    /// `None` for a standalone server, or if the id is unknown.
    member: Option<i64>,
}

/// Runs `close-session`, and waits until the session has ended. With `--dry-run`, it only reports what would be closed.
pub(super) async fn close_session(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let session = session_id(&args.words[0])?;
    let is_dry_run = args.has("dry-run");
    let name = format!("{session:#x}");
    let failed = |error: ControlError| format!("cannot close session {name}: {error}");
    let Ephemerals { count, mut paths } = request(&cli.client, session, is_dry_run).await.map_err(failed)?;
    paths.sort_unstable();

    let mut result =
        json!({ "session": name, "closed": !is_dry_run, "ephemeral_count": count, "ephemerals": paths.clone() });
    let mut lines = Vec::new();
    if is_dry_run {
        let connection = find_connection(cli, session).await;
        let connection = connection.as_ref();
        lines.push(format!("Would close session {name}"));
        lines.push(describe_connection(connection));
        lines.push(format!("Ephemeral znodes to delete: {count}"));
        result["address"] = json!(connection.map(|connection| &connection.address));
        result["member"] = json!(connection.and_then(|connection| connection.member));
    } else {
        wait_until_closed(&cli.client, session).await?;
        lines.push(format!("Closed session {name}"));
        lines.push(format!("Ephemeral znodes deleted: {count}"));
    }

    lines.extend(paths.iter().map(|path| format!("  {}", one_line(path))));
    let unlisted = count.saturating_sub(paths.len() as i64);
    if unlisted > 0 {
        lines.push(format!("  and {unlisted} more"));
    }
    cli.print_text(lines.join("\n"), || result);
    Ok(())
}

async fn wait_until_closed(client: &Client, session: i64) -> Result<(), CliError> {
    let closed = control::wait_for_status(client, session, |status| !status.has_session).await;
    if closed.is_none() {
        let limit_s = EFFECT_TIMEOUT_MS / 1000;
        return Err(
            format!("session {session:#x} was not seen to close within {limit_s} s; run the command again").into(),
        );
    }
    Ok(())
}

fn describe_connection(connection: Option<&Connection>) -> String {
    let Some(Connection { address, member }) = connection else {
        return "Client: no connection found".to_owned();
    };
    match member {
        Some(member) => format!("Client: {address}, connected to member {member}"),
        None => format!("Client: {address}"),
    }
}

/// Parses a session id as `top`, `stat` and the logs print it.
fn session_id(text: &str) -> Result<i64, CliError> {
    if let Some(digits) = text.strip_prefix("0x")
        && let Ok(id @ 1..) = u64::from_str_radix(digits, 16)
    {
        return Ok(id.cast_signed());
    }
    Err(format!("expected a session id as top prints it, such as 0x1000038a5f40000; found {text:?}").into())
}

/// Sends the request, and returns the session's ephemeral znodes.
async fn request(client: &Client, session: i64, is_dry_run: bool) -> Result<Ephemerals, ControlError> {
    // The member must know every session that was created before this command.
    client.sync("/").await?;
    match control::send(client, &ControlRequest::CloseSession { session, is_dry_run }).await? {
        ControlReply::CloseSession {
            ephemeral_count,
            ephemerals,
        } => Ok(Ephemerals {
            count: ephemeral_count,
            paths: ephemerals,
        }),
        _ => Err(ControlError::WrongReply),
    }
}

/// Finds the connection of a session's client. If there is none, warns about the members that could not be asked.
async fn find_connection(cli: &Cli, session: i64) -> Option<Connection> {
    let mut survey = MemberSurvey::new(cli);
    let reports = survey.ask(session).await;
    survey.close().await;
    let found = reports.iter().find_map(|report| {
        let client = report
            .clients
            .iter()
            .find(|client| client.session == session.cast_unsigned())?;
        Some(Connection {
            address: client.address.clone(),
            member: report.id,
        })
    });
    if found.is_none() {
        for warning in reports.iter().filter_map(MemberReport::warning) {
            errln!("warning: {warning}");
        }
    }
    found
}
