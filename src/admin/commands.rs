//! The commands of ZooKeeper's AdminServer: their names, access levels and JSON responses.
//!
//! `snapshot`, `restore` and the commands in `balance` have handlers of their own.

use std::fmt::Write as _;

use Handler::{Here, Query, QueryAlways};
use hyper::StatusCode;
use serde_json::{Value, json};
use status::command::FourLetterCommand;
use status::roles::Mode;
use status::status_report::StatusReport;

use crate::access::Access::{self, Change, Data, Status};
use crate::responses::Fields;
use crate::{AdminResponse, AdminState, JSON, query_status, responses as answer};
/// One command.
pub(super) struct Command {
    /// Responses carry the first name.
    pub names: &'static [&'static str],
    pub access: Access,
    handler: Handler,
}

const fn command(names: &'static [&'static str], access: Access, make: Handler) -> Command {
    Command {
        names,
        access,
        handler: make,
    }
}

enum Handler {
    /// Built from the admin thread's own state. The string is the URL query.
    Here(fn(&AdminState, &str) -> Fields),
    /// Built from a status query. Fails if the server is not serving.
    Query(FourLetterCommand, fn(&AdminState, &StatusReport) -> Fields),
    /// Built from a status query, even if the member has no leader.
    QueryAlways(FourLetterCommand, fn(&AdminState, &StatusReport) -> Fields),
}

const NO_FIELDS: fn(&AdminState, &StatusReport) -> Fields = |_, _| Ok(json!({}));

pub(super) static ALL: &[Command] = &[
    command(
        &["configuration", "conf", "config"],
        Status,
        Query(FourLetterCommand::Ruok, answer::configuration),
    ),
    command(
        &["connection_stat_reset", "crst"],
        Change,
        Query(FourLetterCommand::Crst, NO_FIELDS),
    ),
    command(
        &["connections", "cons"],
        Data,
        Query(FourLetterCommand::Cons, answer::connections),
    ),
    command(&["dirs"], Status, Query(FourLetterCommand::Ruok, answer::dirs)),
    command(&["dump"], Data, Query(FourLetterCommand::Dump, answer::dump)),
    command(&["environment", "env", "envi"], Data, Here(answer::environment)),
    command(&["get_trace_mask", "gtmk"], Status, Here(answer::trace_mask)),
    command(&["hash"], Status, Query(FourLetterCommand::Hash, answer::hash)),
    command(
        &["initial_configuration", "icfg"],
        Data,
        Query(FourLetterCommand::Ruok, answer::initial_configuration),
    ),
    command(
        &["is_read_only", "isro"],
        Status,
        Query(FourLetterCommand::Ruok, answer::is_read_only),
    ),
    command(
        &["last_snapshot", "lsnp"],
        Status,
        Query(FourLetterCommand::Ruok, answer::last_snapshot),
    ),
    command(
        &["leader", "lead"],
        Status,
        Query(FourLetterCommand::Mntr, answer::leader),
    ),
    command(
        &["monitor", "mntr"],
        Status,
        Query(FourLetterCommand::Mntr, answer::monitor),
    ),
    command(
        &["observer_connection_stat_reset", "orst"],
        Change,
        Query(FourLetterCommand::Ruok, NO_FIELDS),
    ),
    command(
        &["observers", "obsr"],
        Status,
        Query(FourLetterCommand::Mntr, answer::observers),
    ),
    command(&["ruok"], Status, Query(FourLetterCommand::Ruok, NO_FIELDS)),
    command(
        &["server_stats", "srvr"],
        Status,
        Query(FourLetterCommand::Srvr, answer::server_stats),
    ),
    command(&["set_trace_mask", "stmk"], Change, Here(answer::set_trace_mask)),
    command(
        &["stat_reset", "srst"],
        Change,
        Query(FourLetterCommand::Srst, NO_FIELDS),
    ),
    command(&["stats", "stat"], Data, Query(FourLetterCommand::Stat, answer::stats)),
    command(&["system_properties", "sysp"], Data, Here(answer::system_properties)),
    command(
        &["voting_view"],
        Status,
        Query(FourLetterCommand::Ruok, answer::voting_view),
    ),
    command(
        &["watch_summary", "wchs"],
        Status,
        Query(FourLetterCommand::Wchs, answer::watch_summary),
    ),
    command(
        &["watches", "wchc"],
        Data,
        Query(FourLetterCommand::Wchc, answer::watches),
    ),
    command(
        &["watches_by_path", "wchp"],
        Data,
        Query(FourLetterCommand::Wchp, answer::watches_by_path),
    ),
    command(
        &["zabstate"],
        Status,
        QueryAlways(FourLetterCommand::Mntr, answer::zab_state),
    ),
];

pub(super) const NOT_SERVING: &str = "This ZooKeeper instance is not currently serving requests";

/// Returns the HTML page that lists all commands.
pub(super) fn list(url: &str) -> String {
    let mut names: Vec<&str> = ALL
        .iter()
        .map(|command| command.names[0])
        .chain(["restore", "snapshot"])
        .collect();
    names.sort_unstable();
    names.into_iter().fold(String::new(), |mut page, name| {
        // Writing into a String cannot fail.
        let _ = writeln!(page, "<a href=\"{url}/{name}\">{name}</a>\n<br/>");
        page
    })
}

/// Runs a command. As in ZooKeeper, most failures have status 200 and an `error` field.
pub(super) async fn run(admin: &AdminState, command: &Command, query: &str) -> AdminResponse {
    let name = command.names[0];
    let fields = match &command.handler {
        Here(make) => make(admin, query),
        Query(word, make) | QueryAlways(word, make) => match query_status(admin, *word).await {
            Some(report) if matches!(command.handler, QueryAlways(..)) || report.mode != Mode::Idle => {
                make(admin, &report)
            }
            _ => Err(NOT_SERVING.to_owned()),
        },
    };
    match fields {
        Ok(fields) => success(name, fields),
        Err(error) => failure(name, StatusCode::OK, &error),
    }
}

pub(super) fn unknown(name: &str) -> AdminResponse {
    failure(name, StatusCode::OK, &format!("Unknown command: {name}"))
}

/// The response of a command that succeeded. `fields` is an object.
pub(super) fn success(name: &str, mut fields: Value) -> AdminResponse {
    fields["command"] = name.into();
    fields["error"] = Value::Null;
    AdminResponse::new(StatusCode::OK, JSON, format!("{fields:#}\n"))
}

/// The response of a command that failed.
pub(super) fn failure(name: &str, status: StatusCode, error: &str) -> AdminResponse {
    AdminResponse::new(
        status,
        JSON,
        format!("{:#}\n", json!({ "command": name, "error": error })),
    )
}
