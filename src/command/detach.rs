//! `detach`: makes a file copy of a server's directories independent of its original.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use output::outln;
use server::log::recovery::detach::{Detached, detach};

use super::defines::Defines;
use super::offline;

/// Makes a file copy of a server's directories independent of its original.
///
/// The copy gets a new ensemble identity and takes its members from its own configuration. The original may keep running. For a
/// new ensemble, give every member the same copy and detach each.
#[derive(Debug, Args)]
#[command(after_help = "Example:
  ringkeeper detach /etc/ringkeeper/copy.cfg
      after the original's directories were copied to the dataDir and dataLogDir of copy.cfg")]
pub(super) struct Arguments {
    /// The configuration of the server that will use the copy.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
    #[command(flatten)]
    defines: Defines,
}

pub(super) fn run(arguments: &Arguments) -> ExitCode {
    offline::run(&arguments.defines, arguments.path.as_deref(), detach, |Detached { last, nodes, replaced }| {
        outln!("nodes      {nodes}");
        outln!("reached    zxid {last}");
        outln!("old files  {}", replaced.display());
    })
}
