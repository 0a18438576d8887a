//! The command line: what may be written, and which neighbour does it.
//!
//! - `server` runs a server; `check_config` says what a server would run with; `repair` cuts a damaged log; `import` and `export`
//!   exchange data with ZooKeeper; `backup`, `verify` and `restore` keep copies; `detach` makes a file copy independent;
//!   `reconfig` changes an ensemble's members; `bench` loads servers; `tune` checks the host; `doctor` writes a diagnostic report.
//! - `completions` and `package_files` tell shells, man and packages about all this.
//! - `status` and `cli` look at an ensemble, and everything else is what people build on znodes. These take `client_arguments`, and
//!   those that run another command do it as a `job`.
//!
//! Standard output carries answers, standard error the log and complaints.

mod backup;
mod bench;
mod check_config;
mod cli;
mod completions;
mod defines;
mod detach;
mod doctor;
mod export;
mod import;
mod manual;
mod offline;
mod package_files;
mod refusal;
mod repair;
mod restore;
mod server;
mod tune;
mod verify;

use std::process::ExitCode;

use ::cli::command::tls_arguments::TlsArguments;
use ::cli::command::{
    barrier, config, counter, discover, elect, exit, group, job, lock, queue, reconfig, semaphore, status, topic,
};
use clap::{Args, CommandFactory, Parser, Subcommand, ValueEnum};
use output::answer::is_answer_lost;
use output::logging::{self, Format};
use output::{errln, outln};

/// What the environment may say about the log, where no option does.
const LEVEL_VARIABLE: &str = "RINGKEEPER_LOG";
const FORMAT_VARIABLE: &str = "RINGKEEPER_LOG_FORMAT";
const LEVEL_DEFAULT: &str = "info";

const EXAMPLES: &str = "\
Examples:
  ringkeeper server
      serves on port 2181, with its data in ./ringkeeper-data
  ringkeeper server -Dzookeeper.snapCount=50000 /etc/zookeeper/zoo.cfg
      serves as an existing ZooKeeper configuration says
  ringkeeper check-config /etc/zookeeper/zoo.cfg
      shows every setting with its origin; exits 2 if one is wrong
  ringkeeper repair /etc/zookeeper/zoo.cfg
      cuts a damaged log where the damage begins, and keeps what it cuts
  ringkeeper import /var/lib/zookeeper /etc/zookeeper/zoo.cfg
      takes over what ZooKeeper has kept
  ringkeeper backup --follow --keep 30d /backup/zookeeper
      copies a running server's data, and every change from then on
  ringkeeper reconfig --server one.example:2181 --remove 3 --dry-run
      says what a change of members would do
  ringkeeper status --all
      says who leads, and how far the others are behind
  ringkeeper cli ls /
      looks at the tree; without a command it is interactive
  ringkeeper lock /jobs/nightly -- ./nightly.sh
      runs a command when nobody else does
  ringkeeper bench --rate 4000 --mix set
      says how long 4,000 sets a second take
  ringkeeper tune /etc/zookeeper/zoo.cfg
      says what makes commits slow or unsafe on this host, and what mends it";

/// A coordination server that ZooKeeper's clients cannot tell from ZooKeeper.
#[derive(Debug, Parser)]
#[command(name = "ringkeeper", version, after_help = EXAMPLES)]
struct Line {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    log: LogArguments,
    #[command(flatten)]
    tls: TlsArguments,
}

#[derive(Debug, Subcommand)]
enum Command {
    Server(server::Arguments),
    CheckConfig(check_config::Arguments),
    Repair(repair::Arguments),
    Import(import::Arguments),
    Export(export::Arguments),
    Backup(backup::Arguments),
    Verify(verify::Arguments),
    Restore(restore::Arguments),
    Detach(detach::Arguments),
    Reconfig(reconfig::Arguments),
    Status(status::Arguments),
    Cli(cli::Arguments),
    Lock(lock::Arguments),
    Elect(elect::Arguments),
    Semaphore(semaphore::Arguments),
    Barrier(barrier::Arguments),
    Counter(counter::Arguments),
    Queue(queue::Arguments),
    Topic(topic::Arguments),
    Discover(discover::Arguments),
    Group(group::Arguments),
    Config(config::Arguments),
    Bench(bench::Arguments),
    Tune(tune::Arguments),
    Doctor(doctor::Arguments),
    Completions(completions::Arguments),
    #[command(hide = true)]
    PackageFiles(package_files::Arguments),
    /// Shows the version.
    #[command(after_help = "Example:\n  ringkeeper version")]
    Version,
}

#[derive(Debug, Args)]
struct LogArguments {
    /// Least level that is logged: error, warn, info, debug, trace or off; parts as in info,ringkeeper::server=debug.
    /// [environment: RINGKEEPER_LOG] [default: info]
    #[arg(long, global = true, value_name = "LEVEL")]
    log_level: Option<String>,
    /// How a log line looks. [environment: RINGKEEPER_LOG_FORMAT] [default: text]
    #[arg(long, global = true, value_name = "FORMAT")]
    log_format: Option<FormatName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum FormatName {
    Text,
    Json,
}

impl LogArguments {
    /// Sets the log up; an option beats the environment, an empty variable is none.
    fn init(&self) -> Result<(), String> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let level = self.log_level.clone().or_else(|| variable(LEVEL_VARIABLE));
        let format = match (self.log_format, variable(FORMAT_VARIABLE)) {
            (Some(format), _) => format,
            (None, Some(text)) => FormatName::from_str(&text, true)
                .map_err(|_| format!("{FORMAT_VARIABLE}: found {text:?}; allowed: text, json"))?,
            (None, None) => FormatName::Text,
        };
        let format = match format {
            FormatName::Text => Format::Text,
            FormatName::Json => Format::Json,
        };
        logging::init(level.as_deref().unwrap_or(LEVEL_DEFAULT), format).map_err(|error| error.to_string())
    }
}

/// Does what the command line says, and returns the process's exit code.
pub fn run() -> ExitCode {
    ::server::process::memory::set_release(crate::sys::release_memory);
    if let Some(exit) = job::supervise_if_asked() {
        return exit;
    }
    // Wrong usage exits here with 2, which is ZooKeeper's code for it too; help and version with 0.
    let line = Line::parse();
    if let Err(complaint) = line.log.init() {
        errln!("error: {complaint}");
        logging::flush();
        return exit::Exit::Configuration.into();
    }
    let tls = match line.command {
        Command::Server(_) if line.tls.is_asked_for() => {
            Err("--tls is for clients; a server has secureClientPort".into())
        }
        Command::Server(_) => Ok(()),
        _ => line.tls.apply(),
    };
    if let Err(complaint) = tls {
        errln!("error: {complaint}");
        logging::flush();
        return exit::Exit::Configuration.into();
    }
    let exit = match line.command {
        // It serves, whoever has read its greeting.
        Command::Server(arguments) => server::run(&arguments),
        Command::CheckConfig(arguments) => answered(check_config::run(&arguments)),
        Command::Repair(arguments) => answered(repair::run(&arguments)),
        Command::Import(arguments) => answered(import::run(&arguments)),
        Command::Export(arguments) => answered(export::run(&arguments)),
        Command::Backup(arguments) => backup::run(&arguments),
        Command::Verify(arguments) => answered(verify::run(&arguments)),
        Command::Restore(arguments) => answered(restore::run(&arguments)),
        Command::Detach(arguments) => answered(detach::run(&arguments)),
        Command::Reconfig(arguments) => answered(reconfig::run(&arguments)),
        Command::Status(arguments) => answered(status::run(&arguments)),
        Command::Cli(arguments) => answered(cli::run(&arguments)),
        Command::Lock(arguments) => lock::run(&arguments),
        Command::Elect(arguments) => answered(elect::run(&arguments)),
        Command::Semaphore(arguments) => semaphore::run(&arguments),
        Command::Barrier(arguments) => barrier::run(&arguments),
        Command::Counter(arguments) => answered(counter::run(&arguments)),
        Command::Queue(arguments) => answered(queue::run(&arguments)),
        Command::Topic(arguments) => answered(topic::run(&arguments)),
        Command::Discover(arguments) => answered(discover::run(&arguments)),
        Command::Group(arguments) => answered(group::run(&arguments)),
        Command::Config(arguments) => answered(config::run(&arguments)),
        Command::Bench(arguments) => answered(bench::run(arguments)),
        Command::Tune(arguments) => answered(tune::run(&arguments)),
        Command::Doctor(arguments) => answered(doctor::run(&arguments)),
        Command::Completions(arguments) => answered(completions::run(&arguments, Line::command())),
        Command::PackageFiles(arguments) => answered(package_files::run(&arguments, Line::command())),
        Command::Version => {
            outln!("ringkeeper {}", env!("CARGO_PKG_VERSION"));
            answered(ExitCode::SUCCESS)
        }
    };
    logging::flush();
    exit
}

/// The exit code of a command that is of no use without its answer.
fn answered(exit: ExitCode) -> ExitCode {
    if is_answer_lost() { exit::Exit::Unexpected.into() } else { exit }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Line::command().debug_assert();
    }

    #[test]
    fn every_command_s_help_has_an_example() {
        let mut line = Line::command();
        let names: Vec<String> = line.get_subcommands().map(|command| command.get_name().to_owned()).collect();
        for name in names {
            let help = line.find_subcommand_mut(&name).unwrap().render_long_help().to_string();
            assert!(help.contains(&format!("\n  ringkeeper {name}")), "{help}");
        }
        assert!(line.render_help().to_string().contains(EXAMPLES));
    }

    #[test]
    fn log_options_stand_before_or_after_the_command() {
        for words in [["--log-level=debug", "server"], ["server", "--log-level=debug"]] {
            let line = Line::try_parse_from(["ringkeeper"].into_iter().chain(words)).unwrap();
            assert_eq!(line.log.log_level.as_deref(), Some("debug"));
        }
        assert!(Line::try_parse_from(["ringkeeper", "server", "--log-format=xml"]).is_err());
        let json = Line::try_parse_from(["ringkeeper", "server", "--log-format=json"]).unwrap();
        assert_eq!(json.log.log_format, Some(FormatName::Json));
    }
}
