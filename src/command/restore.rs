//! `restore`: a server's data from a backup.

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use backup::moment::{FindError, Moment, Place, find};
use backup::state;
use clap::Args;
use codec::java_dir::{Found, Unreadable};
use config::Config;
use jiff::Span;
use output::outln;
use server::error::RunError;
use server::log::recovery::import::import;
use tuning::shell::quoted;

use super::defines::Defines;
use super::offline;

/// Restores a state of a backup as the data of a server.
///
/// The server must be stopped and have no data. Restore every member of an ensemble to the same state.
#[derive(Debug, Args)]
#[command(
    after_help = "Exits with 1, and restores nothing, if the backup does not cover the state or a file that it needs is damaged.

Examples:
  ringkeeper restore /backup/zookeeper /etc/ringkeeper/zoo.cfg
  ringkeeper restore --at 0x50000001a /backup/zookeeper /etc/ringkeeper/zoo.cfg
  ringkeeper restore --at 2026-12-21T14:00Z /backup/zookeeper /etc/ringkeeper/zoo.cfg"
)]
pub(super) struct Arguments {
    /// The last transaction to restore, or a time. A standalone server also accepts an age, as in 90m.
    #[arg(long, value_name = "ZXID|TIME", default_value = "newest", value_parser = at)]
    at: At,
    /// The backup directory, or one of its timelines.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    /// The configuration of the server that gets the data.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
    #[command(flatten)]
    defines: Defines,
}

#[derive(Clone, Copy, Debug)]
struct At {
    moment: Moment,
    /// Whether it depends on when the command runs.
    is_age: bool,
}

fn at(text: &str) -> Result<At, String> {
    Ok(At { moment: text.parse()?, is_age: text.trim().parse::<Span>().is_ok() })
}

pub(super) fn run(arguments: &Arguments) -> ExitCode {
    let restore = async |config: &Config| restore(&arguments.dir, arguments.at, config).await;
    offline::run(&arguments.defines, arguments.path.as_deref(), restore, |found| tell(&found))
}

async fn restore(backups: &Path, at: At, config: &Config) -> Result<Found, RunError> {
    let failed = |error: FindError| RunError::Recovery(error.into());
    if at.is_age && config.membership.is_some() {
        let Place { dir, upto, .. } = find(backups, at.moment).map_err(failed)?;
        let text = format!(
            "an age would give each member a different state, so nothing was restored. It means {upto} now: restore every member \
             with --at {upto} {}",
            quoted(&dir)
        );
        return Err(RunError::Recovery(text.into()));
    }
    // `import` words its errors for ZooKeeper's directories, so ours is passed around it.
    let mut failure = None;
    let imported = import(config, |options| {
        state::load(backups, at.moment, options).map_err(|error| {
            failure = Some(error);
            Unreadable { path: backups.to_owned(), problem: io::Error::from(io::ErrorKind::InvalidData).into() }
        })
    })
    .await;
    failure.map_or(imported, |error| Err(failed(error)))
}

fn tell(Found { tree, snapshot, txns, is_digest_right, warnings, .. }: &Found) {
    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    let (nodes, sessions) = (tree.node_count(), tree.sessions().len());
    outln!("snapshot   {}\nlog        {txns} transactions", snapshot.display());
    outln!("nodes      {nodes}\nsessions   {sessions}\nreached    zxid {}", tree.last_zxid());
    outln!("digest     {}", if is_digest_right.is_some() { "the same as the server's" } else { "not compared" });
}
