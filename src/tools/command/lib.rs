//! The `ringkeeper` command line: parses it, and runs the subcommand.
//!
//! Each subcommand is a module of the same name, with its `Arguments` and a `run` function. The modules are grouped by
//! subject, as in `ringkeeper --help`:
//!
//! - `servers`: `server`, `dev`, `proxy` and `check-config`.
//! - `ensemble`: `status`, `reconfig`, `transfer-leader`, `drain` and `rebalance`.
//! - `data`: `backup`, `verify`, `restore`, `repair`, `recover`, `detach`, `import` and `export`.
//! - `znodes`: `cli`, and the recipes, such as `lock` and `queue`.
//! - `diagnostics`: `bench`, `tune` and `doctor`.
//! - `packaging`: `completions` and `package-files`.
//! - `chart`: the steps of the Helm chart.
//!
//! What can be typed in `ringkeeper cli`, such as `ls` or `cp`, is not a subcommand, but an operation of the `cli`
//! crate.
//!
//! The other modules are shared. `options` has the common options, `job` runs another program, and `preflight` checks
//! whether a server could start.
//!
//! Results go to stdout. Logs and error messages go to stderr.

mod chart;
mod data;
mod diagnostics;
mod ensemble;
mod error;
mod exit;
mod help;
mod huge_pages;
mod job;
mod options;
mod packaging;
mod preflight;
mod refused_thread;
mod servers;
mod signals;
mod znodes;

use std::process::ExitCode;

use clap::{ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use output::logging::{self, Format};
use output::outln;
use output::stdout::is_output_lost;

use data::{backup, detach, export, import, recover, repair, restore, verify};
use diagnostics::{bench, doctor, tune};
use ensemble::{drain, rebalance, reconfig, status, transfer_leader};
use exit::Exit;
use options::files::apply_dash_rule;
use options::tls::{TlsArguments, TlsError};
use options::tls_scope;
use packaging::{completions, package_files};
use servers::{check_config, dev, proxy, server};
pub use znodes::config::fuzz_template;
use znodes::{barrier, cli, config, counter, discover, elect, group, lock, queue, semaphore, topic};

/// Makes [`ValueEnum::from_str`] accept a value in any case.
const IGNORE_CASE: bool = true;
/// Environment variables that configure logging if the corresponding option is not given.
const LEVEL_VARIABLE: &str = "RINGKEEPER_LOG";
const FORMAT_VARIABLE: &str = "RINGKEEPER_LOG_FORMAT";
const LEVEL_DEFAULT: &str = "info";

const EXAMPLES: &str = "\
Examples:
  ringkeeper server
      Start a standalone server on port 2181, with its data in ./ringkeeper-data
  ringkeeper server -Dzookeeper.snapCount=50000 /etc/zookeeper/zoo.cfg
      Start a server with an existing ZooKeeper configuration
  ringkeeper dev
      Try a temporary ensemble of three members on this host
  ringkeeper check-config /etc/zookeeper/zoo.cfg
      Show every setting and its origin; exit with 2 if one is invalid
  ringkeeper repair /etc/zookeeper/zoo.cfg
      Truncate a damaged transaction log, and keep a copy of the removed part
  ringkeeper import /var/lib/zookeeper /etc/zookeeper/zoo.cfg
      Import the data of a stopped ZooKeeper server
  ringkeeper backup --follow --keep 30d /backup/zookeeper
      Back up a running server continuously, and keep 30 days of history
  ringkeeper reconfig --server one.example:2181 --remove 3 --dry-run
      Preview the removal of member 3
  ringkeeper proxy --listen 0.0.0.0:2181 --server one.example:2181,two.example:2181
      Spread clients over the members, and keep them connected when one fails
  ringkeeper status --all
      Show each member's role and how far it lags behind
  ringkeeper cli ls /
      List the top-level znodes; without a command, cli starts an interactive shell
  ringkeeper lock /jobs/nightly -- ./nightly.sh
      Run a script while holding a distributed lock
  ringkeeper bench --rate 4000 --mix set
      Measure latency at 4,000 writes per second
  ringkeeper tune /etc/zookeeper/zoo.cfg
      Find host settings that make commits slow or unsafe, and show how to fix them";

/// A ZooKeeper-compatible coordination server, with tools to operate and use it.
#[derive(Debug, Parser)]
#[command(name = "ringkeeper", version, after_help = EXAMPLES)]
struct CommandLine {
    #[command(subcommand)]
    command: Command,
    #[command(flatten)]
    log: LogArguments,
}

#[derive(Debug, Subcommand)]
enum Command {
    Server(server::Arguments),
    Dev(dev::Arguments),
    Proxy(proxy::Arguments),
    CheckConfig(check_config::Arguments),
    Repair(repair::Arguments),
    Import(import::Arguments),
    Export(export::Arguments),
    Backup(backup::Arguments),
    Verify(verify::Arguments),
    Restore(restore::Arguments),
    Detach(detach::Arguments),
    Recover(recover::Arguments),
    Reconfig(reconfig::Arguments),
    TransferLeader(transfer_leader::Arguments),
    Drain(drain::Arguments),
    Rebalance(rebalance::Arguments),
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
    #[command(hide = true)]
    Chart(chart::Arguments),
    /// Print the version, and the commit if the build knows it.
    #[command(after_help = "Example:\n  ringkeeper version")]
    Version,
}

#[derive(Debug, Args)]
struct LogArguments {
    /// Minimum level to log: error, warn, info, debug, trace or off. Levels can be set per module, as in
    /// info,ringkeeper::server=debug. [environment: RINGKEEPER_LOG] [default: info]
    #[arg(long, global = true, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Format of log lines. [environment: RINGKEEPER_LOG_FORMAT] [default: text]
    #[arg(long, global = true, value_name = "FORMAT")]
    log_format: Option<LogFormat>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

/// Why the logging or TLS options cannot be applied.
#[derive(Debug, thiserror::Error)]
enum SetupError {
    #[error("{FORMAT_VARIABLE}: found {0:?}; allowed: text, json")]
    LogFormat(String),
    #[error(transparent)]
    Logging(#[from] logging::InitError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error("--tls only applies to client commands; to serve TLS, set secureClientPort in the configuration")]
    TlsForServer,
    #[error(transparent)]
    Random(std::io::Error),
}

impl LogArguments {
    /// Initializes logging. Options take precedence over the environment, and an empty variable is treated as unset.
    fn init(&self) -> Result<(), SetupError> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let level = self.log_level.clone().or_else(|| variable(LEVEL_VARIABLE));
        let format = match (self.log_format, variable(FORMAT_VARIABLE)) {
            (Some(format), _) => format,
            (None, Some(text)) => LogFormat::from_str(&text, IGNORE_CASE).map_err(|_| SetupError::LogFormat(text))?,
            (None, None) => LogFormat::Text,
        };

        let format = match format {
            LogFormat::Text => Format::Text,
            LogFormat::Json => Format::Json,
        };
        logging::init(level.as_deref().unwrap_or(LEVEL_DEFAULT), format)?;
        Ok(())
    }
}

/// Returns the definition of the command line, from which the command reference is generated.
pub fn definition() -> clap::Command {
    help::group_commands(tls_scope::accept_everywhere(documented()))
}

/// Returns the definition without the hidden TLS options, which completion scripts would offer.
fn documented() -> clap::Command {
    apply_dash_rule(tls_scope::add_to_clients(CommandLine::command()))
}

/// Parses the command line, and sets up logging and TLS. On a usage error, this exits with 2, as ZooKeeper does. For
/// `--help` and `--version` it exits with 0.
fn prepare() -> Result<Command, SetupError> {
    let mut definition = definition();
    let words = cli::late_options::move_forward(&definition, std::env::args_os().collect());
    let matches = definition
        .try_get_matches_from_mut(words)
        .unwrap_or_else(|error| error.exit());
    let line: CommandLine = parse_or_exit(&matches, &mut definition);
    // The proxy has options of the same names, but of another type.
    let mut tls = || parse_or_exit::<TlsArguments>(&matches, &mut definition);

    line.log.init()?;
    random::check().map_err(SetupError::Random)?;
    if tls_scope::is_client(&matches) {
        tls().apply()?;
    } else if matches!(line.command, Command::Server(_)) && tls().is_on_command_line() {
        return Err(SetupError::TlsForServer);
    }
    Ok(line.command)
}

fn parse_or_exit<T: FromArgMatches>(matches: &ArgMatches, definition: &mut clap::Command) -> T {
    T::from_arg_matches(matches).unwrap_or_else(|error| error.format(definition).exit())
}

/// Parses the command line, runs the subcommand, and returns the exit code. `commit` is the one that the binary was
/// built from, if that is known.
pub fn run(commit: Option<&str>) -> ExitCode {
    if let Some(exit) = job::supervise_if_asked() {
        return exit;
    }
    let exit = match prepare() {
        Ok(command) => refused_thread::report_as_error(|| dispatch(command, commit)),
        Err(error) => error::fail(Exit::Configuration, error),
    };
    logging::flush();
    exit
}

/// Runs a subcommand, and returns its exit code.
fn dispatch(command: Command, commit: Option<&str>) -> ExitCode {
    match command {
        // A failure to print the startup banner does not affect the server's exit code.
        Command::Server(arguments) => server::run(&arguments),
        Command::Dev(arguments) => dev::run(&arguments),
        Command::Proxy(arguments) => proxy::run(arguments),
        Command::CheckConfig(arguments) => fail_if_output_lost(check_config::run(&arguments)),
        Command::Repair(arguments) => fail_if_output_lost(repair::run(&arguments)),
        Command::Import(arguments) => fail_if_output_lost(import::run(&arguments)),
        Command::Export(arguments) => fail_if_output_lost(export::run(&arguments)),
        Command::Backup(arguments) => backup::run(&arguments),
        Command::Verify(arguments) => fail_if_output_lost(verify::run(&arguments)),
        Command::Restore(arguments) => fail_if_output_lost(restore::run(&arguments)),
        Command::Detach(arguments) => fail_if_output_lost(detach::run(&arguments)),
        Command::Recover(arguments) => fail_if_output_lost(recover::run(&arguments)),
        Command::Reconfig(arguments) => fail_if_output_lost(reconfig::run(&arguments)),
        Command::TransferLeader(arguments) => fail_if_output_lost(transfer_leader::run(&arguments)),
        Command::Drain(arguments) => fail_if_output_lost(drain::run(&arguments)),
        Command::Rebalance(arguments) => fail_if_output_lost(rebalance::run(&arguments)),
        Command::Status(arguments) => fail_if_output_lost(status::run(&arguments)),
        Command::Cli(arguments) => fail_if_output_lost(cli::run(&arguments)),
        Command::Lock(arguments) => fail_if_output_lost(lock::run(&arguments)),
        Command::Elect(arguments) => fail_if_output_lost(elect::run(&arguments)),
        Command::Semaphore(arguments) => semaphore::run(&arguments),
        Command::Barrier(arguments) => barrier::run(&arguments),
        Command::Counter(arguments) => fail_if_output_lost(counter::run(&arguments)),
        Command::Queue(arguments) => fail_if_output_lost(queue::run(&arguments)),
        Command::Topic(arguments) => fail_if_output_lost(topic::run(&arguments)),
        Command::Discover(arguments) => fail_if_output_lost(discover::run(&arguments)),
        Command::Group(arguments) => fail_if_output_lost(group::run(&arguments)),
        Command::Config(arguments) => fail_if_output_lost(config::run(&arguments)),
        Command::Bench(arguments) => fail_if_output_lost(bench::run(arguments)),
        Command::Tune(arguments) => fail_if_output_lost(tune::run(&arguments)),
        Command::Doctor(arguments) => fail_if_output_lost(doctor::run(&arguments, &version(commit))),
        Command::Completions(arguments) => fail_if_output_lost(completions::run(&arguments, documented())),
        Command::PackageFiles(arguments) => fail_if_output_lost(package_files::run(&arguments, documented())),
        Command::Chart(arguments) => chart::run(&arguments),
        Command::Version => {
            outln!("ringkeeper {}", version(commit));
            fail_if_output_lost(ExitCode::SUCCESS)
        }
    }
}

/// Returns the version, followed by the commit if the binary was built from a git checkout.
fn version(commit: Option<&str>) -> String {
    match commit {
        None => env!("CARGO_PKG_VERSION").to_owned(),
        Some(commit) => format!("{} (commit {commit})", env!("CARGO_PKG_VERSION")),
    }
}

/// Returns `exit`, or a failure code if the command's output could not be written.
fn fail_if_output_lost(exit: ExitCode) -> ExitCode {
    if is_output_lost() {
        Exit::Unexpected.into()
    } else {
        exit
    }
}

#[cfg(test)]
support::prepare_before_tests!();

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        definition().debug_assert();
    }

    #[test]
    fn the_help_of_every_command_has_an_example() {
        // Without this, the help would be wrapped to the width of the tester's terminal.
        let mut line = CommandLine::command().term_width(0);
        let names: Vec<String> = line
            .get_subcommands()
            .map(|command| command.get_name().to_owned())
            .collect();
        for name in names {
            let command = line.find_subcommand(&name).unwrap().clone();
            let help = command.term_width(0).render_long_help().to_string();
            assert!(help.contains(&format!("\n  ringkeeper {name}")), "{help}");
        }
        assert!(line.render_help().to_string().contains(EXAMPLES));
    }

    #[test]
    fn log_options_are_accepted_before_or_after_the_command() {
        for words in [["--log-level=debug", "server"], ["server", "--log-level=debug"]] {
            let line = CommandLine::try_parse_from(["ringkeeper"].into_iter().chain(words)).unwrap();
            assert_eq!(line.log.log_level.as_deref(), Some("debug"));
        }
    }

    #[test]
    fn only_known_log_formats_are_accepted() {
        assert!(CommandLine::try_parse_from(["ringkeeper", "server", "--log-format=xml"]).is_err());
        let json = CommandLine::try_parse_from(["ringkeeper", "server", "--log-format=json"]).unwrap();
        assert_eq!(json.log.log_format, Some(LogFormat::Json));
    }
}
