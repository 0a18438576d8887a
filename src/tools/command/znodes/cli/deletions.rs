//! `cli --backup DIR deletions PATH`: lists when a znode or its descendants were deleted.
//!
//! The other commands read one state through a session. This one reads the backup's log, so the shell does not run it.

use std::path::Path;
use std::process::ExitCode;

use backup::deletions::{Cause, Deletion, SearchedTimeline, search};
use backup::point_in_time::format_time_exact;
use output::stdout::print_json;
use output::{errln, outln};
use serde_json::json;
use shell::show::one_line;

use crate::error::CommandError;
use crate::exit::Exit;

/// Returns the path if `words` is this command. For any other use of its name, the shell prints the help or an error.
pub(super) fn parse(words: &[String]) -> Option<&str> {
    match words {
        [name, path] if name == "deletions" && !path.starts_with('-') => Some(path),
        _ => None,
    }
}

/// Prints the deletions at or below `path`, oldest first.
///
/// # Errors
/// There is none, or a part of the backup cannot be read.
pub(super) fn run(backups: &Path, path: &str, as_json: bool) -> Result<ExitCode, CommandError> {
    if let Some(rule) = tree::path::broken_rule(path) {
        return Err(format!("{path:?} is not a valid path: {rule}").into());
    }

    let mut has_found = false;
    let print = |timeline: &Path, deletion: Deletion| {
        if as_json {
            print_as_json(timeline, &deletion);
        } else {
            if !has_found {
                print_row(["time", "session", "cause", "nodes", "before", "path"]);
            }
            print_text(&deletion);
        }
        if deletion.may_be_partial {
            errln!(
                "warning: the deletion of {} may have begun before the timeline {} starts, so @{} may lack some of its \
                 znodes. Run `ringkeeper backup` with an earlier --since",
                deletion.path,
                timeline.display(),
                deletion.before
            );
        }
        has_found = true;
    };
    let outcomes = search(backups, path, print).map_err(CommandError::other)?;

    let mut searched = Vec::new();
    let mut is_damaged = false;
    for outcome in outcomes {
        match outcome {
            Ok(timeline) => searched.push(timeline),
            Err(damage) => {
                errln!("error: {damage}");
                is_damaged = true;
            }
        }
    }
    for (earlier, later) in searched.iter().zip(searched.iter().skip(1)) {
        errln!(
            "warning: deletions in the gap between {} and the timeline {} are unknown",
            earlier.last,
            later.dir.display()
        );
    }

    if is_damaged {
        return Err("the list may be incomplete, because the backup is damaged: run `ringkeeper verify`".into());
    }
    match searched.first() {
        Some(first) if !has_found => Err(explain_absence(path, first, &searched).into()),
        _ => Ok(Exit::Success.into()),
    }
}

/// Returns the error for a backup without a deletion of `path`. `first` is the first of `searched`.
fn explain_absence(path: &str, first: &SearchedTimeline, searched: &[SearchedTimeline]) -> String {
    let start = format_time_exact(first.start.time_ms);
    let advice = if searched.last().is_some_and(|last| last.has_path_at_end) {
        "The znode exists in the newest state. If it was deleted since, run `ringkeeper backup` again. If it was deleted \
         and recreated before the start, add an earlier --since"
    } else if searched
        .iter()
        .any(|timeline| timeline.has_path_at_start || timeline.has_path_at_end)
    {
        "It was deleted in a gap of the backup"
    } else {
        "The znode is in none of its states. Check the path, or run `ringkeeper backup` with an earlier --since"
    };
    format!("the backup, which starts at {start}, has no deletion at or below {path}. {advice}")
}

fn cause_name(cause: Cause) -> &'static str {
    match cause {
        Cause::Delete => "delete",
        Cause::SessionEnd => "session-end",
        Cause::Ttl => "ttl",
        Cause::Container => "container",
    }
}

fn print_as_json(timeline: &Path, deletion: &Deletion) {
    let line = json!({
        "path": deletion.path, "nodes": deletion.nodes, "cause": cause_name(deletion.cause),
        "session": deletion.session.map(|session| session.to_string()), "time_ms": deletion.time_ms,
        "before_zxid": deletion.before.to_string(), "last_zxid": deletion.last.to_string(),
        "timeline": timeline.to_string_lossy(), "may_be_partial": deletion.may_be_partial,
    });
    print_json(&line);
}

fn print_text(deletion: &Deletion) {
    let session = deletion.session.map_or("-".to_owned(), |session| session.to_string());
    print_row([
        &format_time_exact(deletion.time_ms),
        &session,
        cause_name(deletion.cause),
        &deletion.nodes.to_string(),
        &format!("@{}", deletion.before),
        &one_line(&deletion.path),
    ]);
}

/// Prints one line. The widths are fixed, because each line is printed as soon as it is found.
fn print_row([time, session, cause, nodes, before, path]: [&str; 6]) {
    outln!("{time:29}  {session:18}  {cause:11}  {nodes:>6}  {before:14}  {path}");
}
