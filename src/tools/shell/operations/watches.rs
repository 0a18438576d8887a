//! zkCli's `addWatch` and `removewatches` commands, and `watch`, which streams the changes in a subtree.

use std::time::{SystemTime, UNIX_EPOCH};

use client::{Change, Event, State};
use futures_lite::future;
use output::errln;
use output::stdout::is_pipe_closed;
use proto::record::{AddWatchRequest, NO_WATCH, RemoveWatchesRequest, Request};
use serde_json::{Value, json};
use time_format::dates::java_date;

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::overlap::relative;
use crate::session::{Cli, RESPONSE_TIMEOUT_MS};
use crate::show::one_line;

/// The protocol values of the modes of `addWatch`.
const PERSISTENT: i32 = 0;
pub(super) const PERSISTENT_RECURSIVE: i32 = 1;
/// The options of `removewatches`, with the protocol values of their watcher types.
const WATCHER_TYPES: [(&str, i32); 5] = [("c", 1), ("d", 2), ("p", 4), ("r", 5), ("a", 3)];

/// Returns ZooKeeper's name for an event type.
fn name(change: Change) -> &'static str {
    match change {
        Change::Created => "NodeCreated",
        Change::Deleted => "NodeDeleted",
        Change::Data => "NodeDataChanged",
        Change::Children => "NodeChildrenChanged",
    }
}

/// Formats a watch event as zkCli prints it between commands.
pub(crate) fn event_text(cli: &Cli, event: &Event) -> String {
    let kind = name(event.change);
    let path = one_line(cli.strip_chroot(&event.path));
    format!(
        "\nWATCHER::\n\nWatchedEvent state:SyncConnected type:{kind} path:{path} zxid: {}",
        event.zxid
    )
}

/// Formats a watch event for `--json`.
pub(crate) fn event_json(cli: &Cli, event: &Event) -> Value {
    let path = cli.strip_chroot(&event.path);
    json!({
        "time_ms": now_ms(), "event": name(event.change), "path": path, "zxid": event.zxid,
        "zxid_str": event.zxid.to_string(),
    })
}

/// Runs `addWatch`, which sets a persistent watch. It is recursive unless `-m` selects the other mode.
pub(super) async fn add(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let mode = match args.value("m") {
        None => PERSISTENT_RECURSIVE,
        Some(name) if name.eq_ignore_ascii_case("PERSISTENT") => PERSISTENT,
        Some(name) if name.eq_ignore_ascii_case("PERSISTENT_RECURSIVE") => PERSISTENT_RECURSIVE,
        Some(name) => return Err(format!("unknown mode {name}: expected PERSISTENT or PERSISTENT_RECURSIVE").into()),
    };

    let typed_path = &args.words[0];
    let path = Some(cli.path(typed_path)?.into());
    let request = Request::AddWatch(AddWatchRequest { path, mode });
    cli.request(&request, typed_path).await?;
    Ok(())
}

/// Runs `removewatches`, with one request for each selected type of watch. By default, all types are removed.
pub(super) async fn remove(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = &args.words[0];
    let has_selection = WATCHER_TYPES.iter().any(|(option, _)| args.has(option));
    for (option, watcher_type) in WATCHER_TYPES {
        let is_selected = if has_selection { args.has(option) } else { option == "a" };
        if !is_selected {
            continue;
        }
        let request = RemoveWatchesRequest {
            path: Some(cli.path(typed_path)?.into()),
            watcher_type,
        };
        cli.request(&Request::RemoveWatches(request), typed_path).await?;
    }
    Ok(())
}

/// Prints a line for every change in a subtree, until the command is interrupted or stdout is closed.
pub(super) async fn follow(cli: &Cli, args: &ParsedArgs) -> Result<(), CliError> {
    let typed_path = args.path_or_root(0);
    let root = cli.path(typed_path)?;
    let events = cli.client.events();
    let mut watching_session = None;
    let base = root.trim_end_matches('/');
    warn_if_missing(cli, &root, typed_path).await;

    while !is_pipe_closed() {
        if watching_session.is_some() && !matches!(cli.client.state(), State::Connected { .. }) {
            errln!("connection lost: changes made before it is restored may not be shown");
        }
        let session = cli.client.connected().await.map_err(|error| cli.map_error(error))?;
        // Watches end with their session, so a new session needs a new watch.
        if watching_session != Some(session) {
            watching_session = Some(session);
            let request = AddWatchRequest {
                path: Some(root.clone().into()),
                mode: PERSISTENT_RECURSIVE,
            };
            cli.request(&Request::AddWatch(request), typed_path).await?;
        }

        let change_count = cli.client.change_count();
        while let Some(event) = events.take() {
            // The session may also have watches on other paths.
            if relative(&event.path, base).is_some() {
                show_change(cli, &event);
            }
        }
        cli.client.wait_for_change(change_count).await;
    }
    Ok(())
}

/// Prints a notice if the znode at `path` does not exist, and another if no server responds in time.
async fn warn_if_missing(cli: &Cli, path: &str, typed_path: &str) {
    let warn_of_outage = async {
        cli.client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
        errln!("{}; still trying", cli.client.describe_outage(&cli.target));
        future::pending().await
    };

    // An ACL can forbid this read and still allow events from the descendants, so its errors are ignored.
    if let Ok(None) = future::or(cli.client.exists(path, NO_WATCH), warn_of_outage).await {
        errln!("{typed_path} does not exist yet; waiting for it to be created");
    }
}

fn show_change(cli: &Cli, event: &Event) {
    let change = match event.change {
        Change::Created => "created",
        Change::Deleted => "deleted",
        Change::Data => "set    ",
        Change::Children => "children",
    };
    let date = java_date(now_ms());
    let path = cli.strip_chroot(&event.path);
    cli.print(format_args!("{date}  {change}  {path}"), || event_json(cli, event));
}

fn now_ms() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_millis()).unwrap_or_default()
}
