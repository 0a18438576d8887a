//! `detach`: makes a file copy of a server's data directories independent of the original.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use data_dir::offline::detach::{Detached, detach};
use output::outln;

use super::offline;
use crate::options::defines::Defines;

/// Make a copy of a server's data directories independent of the original ensemble.
///
/// The copy gets a new ensemble id and takes its member list from its own configuration, so the original can keep
/// running. To clone a whole ensemble, give every new member the same copy and run detach on each.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ringkeeper detach /etc/ringkeeper/copy.cfg
      Run this after copying the original's directories to the dataDir and dataLogDir of copy.cfg")]
pub(crate) struct Arguments {
    /// Configuration file of the server that will use the copy.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
    #[command(flatten)]
    defines: Defines,
}

/// Runs `ringkeeper detach`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    offline::run(&arguments.defines, arguments.path.as_deref(), detach, print_summary)
}

fn print_summary(detached: Detached) {
    outln!("nodes      {}", detached.nodes);
    outln!("reached    zxid {}", detached.last);
    outln!("old files  {}", detached.replaced.display());
}
