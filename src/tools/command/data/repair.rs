//! `repair`: truncates a damaged log at the start of the damage, or lets a server start although its log is lost.
//!
//! The server never does this automatically, because the discarded transactions may have been acknowledged.

use std::io::{self, BufRead, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use config::Config;
use data_dir::host::OsHost;
use data_dir::recovery::repair::{self, DataLoss, Repair, RepairOutcome};
use output::outln;

use super::offline;
use crate::options::defines::Defines;

/// Truncate a damaged transaction log, so that the server can start again.
///
/// The log is truncated where the damage begins, and the removed part is saved next to it. All later transactions are
/// lost, including acknowledged ones, so restore from another copy if you have one.
///
/// If the log is missing entirely, the command reports what is missing. After you confirm, the server can start from
/// its newest snapshot. The server must be stopped.
///
/// A repaired member of an ensemble does not vote until it has fetched a leader's state, or `recover` has run on it.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper repair /etc/zookeeper/zoo.cfg
      Truncate the log, and report the damage, the new end and the saved files
  ringkeeper repair --accept-loss /etc/zookeeper/zoo.cfg
      Let a server whose log is missing start from its newest snapshot")]
pub(crate) struct Arguments {
    #[command(flatten)]
    defines: Defines,
    /// Accept the loss of missing data without a prompt. Without this option, the command asks for confirmation on a
    /// terminal, and otherwise changes nothing.
    #[arg(long)]
    accept_loss: bool,
    /// Configuration file of the server whose log is damaged.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
}

/// Runs the repair. Exits with 0 if the data can be used afterwards, and with 1 if it cannot be repaired.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    let repair = async |config: &Config| repair::repair::<OsHost>(config, |loss| confirm_loss(arguments, loss)).await;
    offline::run(&arguments.defines, arguments.path.as_deref(), repair, print_outcome)
}

fn print_outcome(Repair { outcome, abstains }: Repair) {
    match outcome {
        RepairOutcome::Cut { repaired, next } => {
            outln!("damage     {}", repaired.damage);
            outln!("log ends   at zxid 0x{:x} now", repaired.last_seq);
            if let Some(next) = next {
                outln!("resumes    at zxid {next}, so that the zxids of removed transactions are not reused");
            }
            for path in &repaired.saved {
                outln!("saved      {}", path.display());
            }
        }
        RepairOutcome::Sound => outln!("intact     the log is not damaged, so nothing was changed"),
        RepairOutcome::Accepted if abstains => outln!("accepted   the remaining data can be used"),
        RepairOutcome::Accepted => outln!("accepted   the server will start with the remaining data"),
    }
    if abstains {
        outln!(
            "next       if the other voters are a quorum with intact data, start this member, which fetches their state. \
             Otherwise run `ringkeeper recover` on the member that is furthest ahead"
        );
    }
}

/// Reports the loss, and returns whether the operator accepts it.
fn confirm_loss(arguments: &Arguments, loss: &DataLoss) -> bool {
    outln!("{loss}");
    if arguments.accept_loss {
        return true;
    }
    let stdin = io::stdin();
    if stdin.is_terminal() {
        outln!("To continue without the missing data, type yes:");
        return is_yes(&mut stdin.lock());
    }
    tracing::error!("nothing was changed; to continue without the missing data, pass --accept-loss");
    false
}

/// Reads one line, and returns whether it is the word `yes`.
pub(crate) fn is_yes(input: &mut impl BufRead) -> bool {
    let mut answer = String::new();
    input.read_line(&mut answer).is_ok() && answer.trim() == "yes"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_full_word_yes_confirms() {
        for answer in ["yes\n", " yes \n"] {
            assert!(is_yes(&mut answer.as_bytes()), "{answer:?}");
        }
        for answer in ["y\n", "\n", "", "no"] {
            assert!(!is_yes(&mut answer.as_bytes()), "{answer:?}");
        }
    }
}
