//! `restore`: restores a server's data from a backup.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use backup::point_in_time::{FindError, ParsePointError, PointInTime, StateLocation, find};
use backup::state;
use clap::Args;
use codec::java_dir::{ImportedState, UnreadableData};
use config::Config;
use data_dir::offline::import::import;
use data_dir::offline::owner::as_caller;
use jiff::Span;
use output::outln;
use process::error::RunError;
use tuning::shell::quoted;

use super::offline;
use crate::options::defines::Defines;

/// Restore a server's data from a backup.
///
/// The server must be stopped and have no data. In an ensemble, restore every member to the same state.
#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 1, and restores nothing, if the backup does not cover the requested state or a required file is damaged.

Examples:
  ringkeeper restore /backup/zookeeper /etc/ringkeeper/zoo.cfg
      Restore the newest state
  ringkeeper restore --at 0x50000001a /backup/zookeeper /etc/ringkeeper/zoo.cfg
      Restore up to and including a transaction
  ringkeeper restore --at 2026-12-21T14:00Z /backup/zookeeper /etc/ringkeeper/zoo.cfg
      Restore the state at a point in time"
)]
pub(crate) struct Arguments {
    /// State to restore: the zxid of the last transaction to include, or a time. For a standalone server, an age such
    /// as 90m also works.
    #[arg(long, value_name = "ZXID|TIME", default_value = "newest", value_parser = parse_target)]
    at: RecoveryTarget,
    /// Backup directory, or one of its timelines.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// Configuration file of the server to restore.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
    #[command(flatten)]
    defines: Defines,
}

#[derive(Clone, Copy, Debug)]
struct RecoveryTarget {
    moment: PointInTime,
    /// Whether the target was given as an age, which depends on when the command runs.
    is_age: bool,
}

fn parse_target(text: &str) -> Result<RecoveryTarget, ParsePointError> {
    Ok(RecoveryTarget {
        moment: text.parse()?,
        is_age: text.trim().parse::<Span>().is_ok(),
    })
}

/// Runs `ringkeeper restore`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let restore = async |config: &Config| restore(&arguments.dir, arguments.at, config).await;
    offline::run(&arguments.defines, arguments.path.as_deref(), restore, print_summary)
}

/// Imports the state `at` of the backup into the server's empty data directories.
async fn restore(backups: &Path, at: RecoveryTarget, config: &Config) -> Result<ImportedState, RunError> {
    let failed = |error: FindError| RunError::Recovery(error.into());
    if at.is_age && config.membership.is_some() {
        let StateLocation { dir, upto, .. } = as_caller(|| find(backups, at.moment)).map_err(failed)?;
        let text = format!(
            "an age would give each member a different state, so nothing was restored. It means {upto} now: restore every member \
             with --at {upto} {}",
            quoted(&dir)
        );
        return Err(RunError::Recovery(text.into()));
    }

    // The errors of `import` describe ZooKeeper's directories. If the backup cannot be loaded, `import` therefore gets
    // only a placeholder, and the real error is kept here.
    let mut backup_error = None;
    let imported = import(config, |options| {
        as_caller(|| state::load(backups, at.moment, options)).map_err(|error| {
            backup_error = Some(error);
            UnreadableData {
                path: backups.to_owned(),
                problem: io::Error::from(io::ErrorKind::InvalidData).into(),
            }
        })
    })
    .await;
    match backup_error {
        Some(error) => Err(failed(error)),
        None => imported,
    }
}

fn print_summary(state: ImportedState) {
    for warning in &state.warnings {
        tracing::warn!("{warning}");
    }

    let digest = if state.digest_matches.is_some() {
        "matches the server's"
    } else {
        "not compared"
    };
    outln!("snapshot   {}", state.snapshot.display());
    outln!("log        {} transactions", state.txns);
    outln!("nodes      {}", state.tree.node_count());
    outln!("sessions   {}", state.tree.sessions().len());
    outln!("reached    zxid {}", state.tree.last_zxid());
    outln!("digest     {digest}");
}
