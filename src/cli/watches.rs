//! zkCli's `addWatch` and `removewatches` commands, and `watch`, which streams the changes in a subtree.

use client::core::{Event, State};
use client::watches::Change;
use output::dates::java_date;
use output::stdout::is_pipe_closed;
use output::{errln, outln};
use proto::record::{AddWatchRequest, RemoveWatchesRequest, Request};
use serde_json::json;

use crate::failure::CliError;
use crate::options::ParsedArgs;
use crate::session::Cli;

/// The modes of `addWatch`, with their protocol values.
const MODES: [(&str, i32); 2] = [("PERSISTENT", 0), ("PERSISTENT_RECURSIVE", 1)];
/// The options of `removewatches`, with the protocol values of their watcher types.
const KINDS: [(&str, i32); 5] = [("c", 1), ("d", 2), ("a", 3), ("p", 4), ("r", 5)];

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
pub(super) fn event_text(cli: &Cli, event: &Event) -> String {
    let (kind, path) = (name(event.change), cli.strip_chroot(&event.path));
    format!("\nWATCHER::\n\nWatchedEvent state:SyncConnected type:{kind} path:{path} zxid: {}", event.zxid)
}

pub(super) async fn add(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let mode = given.value("m").unwrap_or(MODES[1].0);
    let known = MODES.iter().find(|(name, _)| name.eq_ignore_ascii_case(mode)).map(|(_, number)| *number);
    let mode = known.ok_or_else(|| format!("unknown mode {mode}: expected {} or {}", MODES[0].0, MODES[1].0))?;
    let shown = &given.words[0];
    let request = AddWatchRequest { path: Some(cli.path(shown)?.into()), mode };
    cli.request(&Request::AddWatch(request), shown).await.map(drop)
}

pub(super) async fn remove(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    let kind = KINDS.iter().find(|(name, _)| given.has(name)).map_or(3, |(_, number)| *number);
    let request = RemoveWatchesRequest { path: Some(cli.path(shown)?.into()), watcher_type: kind };
    cli.request(&Request::RemoveWatches(request), shown).await.map(drop)
}

/// Prints a line for every change in a subtree, until the command is interrupted or stdout is closed.
pub(super) async fn follow(cli: &Cli, given: &ParsedArgs) -> Result<(), CliError> {
    let shown = &given.words[0];
    let root = cli.path(shown)?;
    let events = cli.client.events();
    let mut session = None;
    let base = root.trim_end_matches('/');
    while !is_pipe_closed() {
        if !matches!(cli.client.state(), State::Connected { .. }) {
            errln!("connection lost: changes made before it is restored may not be shown");
        }
        let connected = cli.client.connected().await.map_err(|error| cli.map_error(error))?;
        // Watches end with their session, so a new session needs a new watch.
        if session.replace(connected) != Some(connected) {
            let request = AddWatchRequest { path: Some(root.clone().into()), mode: MODES[1].1 };
            cli.request(&Request::AddWatch(request), shown).await?;
        }
        let happened = cli.client.change_count();
        while let Some(event) = events.take() {
            // The session may also have watches on other paths.
            if event.path.strip_prefix(base).is_some_and(|below| below.is_empty() || below.starts_with('/')) {
                show_change(cli, &event);
            }
        }
        cli.client.wait_for_change(happened).await;
    }
    Ok(())
}

fn show_change(cli: &Cli, event: &Event) {
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    let (now_ms, path) = (i64::try_from(now.as_millis()).unwrap_or_default(), cli.strip_chroot(&event.path));
    if cli.as_json {
        outln!("{}", json!({ "time_ms": now_ms, "event": name(event.change), "path": path, "zxid": event.zxid }));
    } else {
        let what = match event.change {
            Change::Created => "created",
            Change::Deleted => "deleted",
            Change::Data => "set    ",
            Change::Children => "children",
        };
        outln!("{}  {what}  {path}", java_date(now_ms));
    }
}
