//! `verify`: checks that a backup can be restored.

use std::path::PathBuf;
use std::process::ExitCode;

use backup::point_in_time::format_time;
use backup::verify::{VerifiedRange, verify};
use clap::Args;
use output::outln;
use output::stdout::print_json;
use serde_json::json;
use tree::owner::OwnerRules;
use tree::tree::TreeOptions;

use crate::error::exit_code;

/// Check that every state of a backup can be restored.
///
/// Compares the files with the manifest, replays every transaction as a restore would, and compares the tree with the
/// digests that the server recorded. Nothing is changed.
#[derive(Debug, Args)]
#[command(after_help = "Exits with 1 if a file is missing or damaged.

Example:
  ringkeeper verify /backup/zookeeper")]
pub(crate) struct Arguments {
    /// Backup directory, or one of its timelines.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Print one line of JSON per range of states.
    #[arg(long)]
    json: bool,
}

/// Runs `ringkeeper verify`, and prints each range of states as soon as it is verified.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    // `extended_types` allows TTL znodes, and has no effect if the backup contains none.
    let options = TreeOptions {
        owners: OwnerRules {
            extended_types: true,
            ..OwnerRules::default()
        },
        digest: true,
    };
    let print = if arguments.json {
        print_range_as_json
    } else {
        print_range
    };
    exit_code(verify(&arguments.dir, options, |range| print(&range)))
}

fn print_range_as_json(range: &VerifiedRange) {
    let VerifiedRange {
        dir,
        first,
        last,
        last_time,
        snapshots,
        txns,
        nodes,
        compared,
    } = range;
    let line = json!({
        "timeline": dir.to_string_lossy(), "first_zxid": first.to_string(), "last_zxid": last.to_string(),
        "until_ms": last_time, "snapshots": snapshots, "transactions": txns, "nodes": nodes, "digests": compared,
    });
    print_json(&line);
}

fn print_range(range: &VerifiedRange) {
    outln!("timeline   {}", range.dir.display());
    outln!("states     zxid {} to {}", range.first, range.last);
    if let Some(time) = range.last_time {
        outln!("until      {}", format_time(time));
    }
    outln!("snapshots  {}", range.snapshots);
    outln!("log        {} transactions", range.txns);
    outln!("nodes      {}", range.nodes);
    let verdict = if range.compared > 0 { ", all match" } else { "" };
    outln!("compared   {} digests{verdict}", range.compared);
}
