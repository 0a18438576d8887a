//! The commands of ZooKeeper's AdminServer: their names, access levels and JSON responses.
//!
//! `snapshot`, `restore` and the commands in `balance` have handlers of their own.

use std::fmt::Write as _;

use Handler::{Local, Query, QueryAlways};
use hyper::StatusCode;
use serde_json::{Value, json};
use status::command::FourLetterCommand::{
    self, Cons, Crst, Dump, Hash, Mntr, Ruok, Srst, Srvr, Stat, Wchc, Wchp, Wchs,
};
use status::roles::Mode;
use status::status_report::StatusReport;

use crate::access::Access::{self, Change, Data, Status};
use crate::caller::Caller;
use crate::responses::{self, CommandError, Fields};
use crate::viewer::Viewer;
use crate::{AdminResponse, AdminState, JSON};

/// A command of the AdminServer.
pub(super) struct Command {
    /// The command's name and its abbreviations. Responses carry the first name. The last one is the four-letter
    /// command, if there is one.
    pub names: &'static [&'static str],
    pub access: Access,
    handler: Handler,
}

const fn command(names: &'static [&'static str], access: Access, handler: Handler) -> Command {
    Command { names, access, handler }
}

/// How a command's response is built.
enum Handler {
    /// Built from the admin thread's own state. The string is the URL query.
    Local(fn(&AdminState, &str) -> Fields),
    /// Built from a status query. Fails if the server is not serving.
    Query(FourLetterCommand, fn(&AdminState, &StatusReport) -> Fields),
    /// Built from a status query, even if the member has no leader.
    QueryAlways(FourLetterCommand, fn(&AdminState, &StatusReport) -> Fields),
}

const NO_FIELDS: fn(&AdminState, &StatusReport) -> Fields = |_, _| Ok(json!({}));

/// The commands, in alphabetical order.
pub(super) static ALL: &[Command] = &[
    command(
        &["configuration", "conf", "config"],
        Status,
        Query(Ruok, responses::configuration),
    ),
    command(&["connection_stat_reset", "crst"], Change, Query(Crst, NO_FIELDS)),
    command(&["connections", "cons"], Data, Query(Cons, responses::connections)),
    command(&["dirs"], Status, Query(Ruok, responses::dirs)),
    command(&["dump"], Data, Query(Dump, responses::dump)),
    command(&["environment", "env", "envi"], Data, Local(responses::environment)),
    command(&["get_trace_mask", "gtmk"], Status, Local(responses::trace_mask)),
    command(&["hash"], Status, Query(Hash, responses::hash)),
    command(
        &["initial_configuration", "icfg"],
        Data,
        Query(Ruok, responses::initial_configuration),
    ),
    command(&["is_read_only", "isro"], Status, Query(Ruok, responses::is_read_only)),
    command(
        &["last_snapshot", "lsnp"],
        Status,
        Query(Ruok, responses::last_snapshot),
    ),
    command(&["leader", "lead"], Status, Query(Mntr, responses::leader)),
    command(&["monitor", "mntr"], Status, Query(Mntr, responses::monitor)),
    command(
        &["observer_connection_stat_reset", "orst"],
        Change,
        Query(Ruok, NO_FIELDS),
    ),
    command(&["observers", "obsr"], Status, Query(Mntr, responses::observers)),
    command(&["ruok"], Status, Query(Ruok, NO_FIELDS)),
    command(&["server_stats", "srvr"], Status, Query(Srvr, responses::server_stats)),
    command(&["set_trace_mask", "stmk"], Change, Local(responses::set_trace_mask)),
    command(&["stat_reset", "srst"], Change, Query(Srst, NO_FIELDS)),
    command(&["stats", "stat"], Data, Query(Stat, responses::stats)),
    command(
        &["system_properties", "sysp"],
        Data,
        Local(responses::system_properties),
    ),
    command(&["voting_view"], Data, Query(Ruok, responses::voting_view)),
    command(
        &["watch_summary", "wchs"],
        Status,
        Query(Wchs, responses::watch_summary),
    ),
    command(&["watches", "wchc"], Data, Query(Wchc, responses::watches)),
    command(
        &["watches_by_path", "wchp"],
        Data,
        Query(Wchp, responses::watches_by_path),
    ),
    command(&["zabstate"], Status, QueryAlways(Mntr, responses::zab_state)),
];

/// Returns the HTML page that lists all commands.
pub(super) fn list(url: &str) -> String {
    let mut names: Vec<&str> = ALL.iter().map(|command| command.names[0]).collect();
    names.extend(["restore", "snapshot"]);
    names.sort_unstable();

    let mut page = String::new();
    for name in names {
        // Writing into a String cannot fail.
        let _ = writeln!(page, "<a href=\"{url}/{name}\">{name}</a>\n<br/>");
    }
    page
}

/// Runs a command. As in ZooKeeper, most failures have status 200 and an `error` field.
pub(super) async fn run(admin: &AdminState, caller: &Caller, command: &Command, query: &str) -> AdminResponse {
    let name = command.names[0];
    let viewer = Viewer::new(admin, caller);
    let fields = match command.handler {
        Local(respond) => respond(admin, query),
        Query(status_query, respond) => match viewer.report(status_query).await {
            Some(report) if report.mode != Mode::Idle => respond(admin, &report),
            _ => Err(CommandError::NotServing),
        },
        QueryAlways(status_query, respond) => match viewer.report(status_query).await {
            Some(report) => respond(admin, &report),
            None => Err(CommandError::NotServing),
        },
    };
    match fields {
        Ok(fields) => success(name, fields),
        Err(error) => failure(name, StatusCode::OK, &error.to_string()),
    }
}

/// Returns ZooKeeper's response to a command that does not exist.
pub(super) fn unknown(name: &str) -> AdminResponse {
    failure(name, StatusCode::OK, &format!("Unknown command: {name}"))
}

/// Returns the response of a command that succeeded. `fields` is an object.
pub(super) fn success(name: &str, mut fields: Value) -> AdminResponse {
    fields["command"] = name.into();
    fields["error"] = Value::Null;
    AdminResponse::new(StatusCode::OK, JSON, format!("{fields:#}\n"))
}

/// Returns the response of a command that failed.
pub(super) fn failure(name: &str, status: StatusCode, error: &str) -> AdminResponse {
    let fields = json!({ "command": name, "error": error });
    AdminResponse::new(status, JSON, format!("{fields:#}\n"))
}
