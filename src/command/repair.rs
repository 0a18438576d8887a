//! `repair`: cuts a damaged log where the damage begins, and lets a server go on without a log that is lost. The server never
//! does this by itself, because what is given up may have been acknowledged.

use std::io::{self, BufRead, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use config::Config;
use output::outln;
use server::log::recovery::repair::{self, Loss, Outcome};

use super::defines::Defines;
use super::offline;

/// Cuts a damaged log where the damage begins, and keeps what it cuts beside the log.
///
/// Transactions behind the damage are lost to the server, acknowledged ones too: restore from another copy if there is one. Where
/// the log is gone, says what is missing, and lets the server start from its newest snapshot when you agree. No server may run.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ringkeeper repair /etc/zookeeper/zoo.cfg
      says what was wrong, where the cut is, and which files hold what was cut
  ringkeeper repair --accept-loss /etc/zookeeper/zoo.cfg
      lets a server whose log is gone go on from its newest snapshot")]
pub(super) struct Arguments {
    #[command(flatten)]
    defines: Defines,
    /// Goes on without what is lost. Without this it is asked for on a terminal, and elsewhere nothing is changed.
    #[arg(long)]
    accept_loss: bool,
    /// The configuration of the server whose log is damaged.
    #[arg(value_name = "zoo.cfg")]
    path: Option<PathBuf>,
}

/// Repairs; exits with 0 when the log is whole, now or as before, and with 1 when nothing would help.
pub(super) fn run(arguments: &Arguments) -> ExitCode {
    let repair = async |config: &Config| repair::repair(config, |loss| agrees(arguments, loss)).await;
    offline::run(&arguments.defines, arguments.path.as_deref(), repair, |outcome| tell(&outcome))
}

fn tell(outcome: &Outcome) {
    match outcome {
        Outcome::Cut { repaired, next } => {
            outln!("damage     {}", repaired.damage);
            outln!("log ends   at zxid 0x{:x} now", repaired.last_seq);
            if let Some(next) = next {
                outln!("goes on    at zxid {next}, so that no new transaction is taken for one that was cut off");
            }
            repaired.saved.iter().for_each(|path| outln!("cut off    {}", path.display()));
        }
        Outcome::Sound => outln!("sound      the log is whole: there is nothing to repair, and nothing was changed"),
        Outcome::Accepted => outln!("accepted   the next start of the server goes on with what is there"),
    }
}

/// Whether the operator gives up what is lost.
fn agrees(arguments: &Arguments, loss: &Loss) -> bool {
    outln!("{loss}");
    if arguments.accept_loss {
        return true;
    }
    let stdin = io::stdin();
    if stdin.is_terminal() {
        outln!("To go on without what is missing, type yes:");
        return is_yes(&mut stdin.lock());
    }
    tracing::error!("what is missing is given up only with --accept-loss");
    false
}

fn is_yes(input: &mut impl BufRead) -> bool {
    let mut answer = String::new();
    input.read_line(&mut answer).is_ok() && answer.trim() == "yes"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_yes_is_one() {
        for (answer, agrees) in
            [("yes\n", true), (" yes \n", true), ("y\n", false), ("\n", false), ("", false), ("no", false)]
        {
            assert_eq!(is_yes(&mut answer.as_bytes()), agrees, "{answer:?}");
        }
    }
}
