//! `export`: ZooKeeper's files from a server's data.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use config::Config;
use output::outln;
use server::log::recovery::export::{Exported, export};

use super::defines::Defines;
use super::offline;

/// Writes a server's data as ZooKeeper's files, with which ZooKeeper 3.5 to 3.9 can start.
///
/// The server must not run. Of an ensemble each member writes its own.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ringkeeper export /etc/zookeeper/zoo.cfg /var/lib/zookeeper-new
      then ZooKeeper starts with dataDir=/var/lib/zookeeper-new")]
pub(super) struct Arguments {
    /// The server's configuration.
    #[arg(value_name = "zoo.cfg")]
    path: PathBuf,
    /// An empty directory, to be ZooKeeper's dataDir. It is made when it is missing.
    #[arg(value_name = "DIR")]
    dir: PathBuf,
    #[command(flatten)]
    defines: Defines,
}

pub(super) fn run(arguments: &Arguments) -> ExitCode {
    let tell = |Exported { snapshot, last, nodes }| {
        outln!("snapshot   {}", snapshot.display());
        outln!("nodes      {nodes}");
        outln!("reached    zxid {last}");
    };
    let export = async |config: &Config| export(config, &arguments.dir).await;
    offline::run(&arguments.defines, Some(&arguments.path), export, tell)
}
