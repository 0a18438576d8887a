//! `cli`: reads and changes znodes, like zkCli.

mod backup_states;
mod deletions;
mod java_settings;
pub(crate) mod late_options;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;

use backup::browse::{BackupBrowser, SCHEME};
use clap::Args;
use client::internal::SessionConfig;
use runtime::task_limit::{explain_limit, explain_thread};
use shell::interpreter::{OnFailure, Shell, final_signal};
use shell::session::Cli;
use time_format::duration::{millis, to_millis};

use crate::error::{CommandError, fail, report_exit};
use crate::exit::Exit;
use crate::options::client::ClientArguments;
use crate::options::credentials::Auth;
use crate::signals::signals;
use java_settings::JavaSettings;

/// Read and change znodes, with the commands of ZooKeeper's zkCli and more.
///
/// Without a command, starts an interactive shell. If standard input is not a terminal, runs one command per line. Run
/// `ringkeeper cli help` to list the commands.
#[derive(Debug, Args)]
#[command(
    after_help = "As with zkCli, the exit code is 1 if the command fails, and 127 if the command is unknown. A \
script exits with 1 if any of its commands fails.

Examples:
  ringkeeper cli --server one.example:2181
      Start an interactive shell
  ringkeeper cli get -s /config/shop
      Print a znode's data and stat
  ringkeeper cli set /config/shop -f shop.json
      Store a file's contents; with -f -, store standard input
  ringkeeper cli ls /services --json
      List a znode's children as JSON
  ringkeeper cli cp -r /config/shop two.example:2181/config/shop
      Copy a subtree to another ensemble
  ringkeeper cli --backup /backup/zookeeper get /config/shop @2026-12-21T14:00
      Print a znode as it was at that time; a zxid or an age such as @90m also works
  ringkeeper cli --backup /backup/zookeeper diff /config @2h @newest
      Show what has changed in the last two hours
  ringkeeper cli --backup /backup/zookeeper deletions /config
      List when /config or its descendants were deleted, and by which session"
)]
pub(crate) struct Arguments {
    #[command(flatten)]
    client: ClientArguments,
    /// Print the command's output as JSON.
    #[arg(long)]
    json: bool,
    /// End a script at the first command that fails, with its exit code and its line number.
    #[arg(long)]
    stop_on_error: bool,
    /// Behave like zkCli.sh: a script exits with the code of its last command, and the settings for SASL and TLS in
    /// CLIENT_JVMFLAGS and JVMFLAGS apply.
    #[arg(long)]
    zkcli: bool,
    /// Allow connecting to a read-only server that has lost its quorum.
    #[arg(long, short = 'r')]
    read_only: bool,
    /// Read from a backup instead of a server. Uses the newest state, unless the command ends with @ZXID, @TIME or
    /// @AGE.
    #[arg(long, value_name = "DIR")]
    backup: Option<PathBuf>,
    /// Command to run, with its arguments. Options such as --server may come before or after it. Put -- before a
    /// value that starts with a dash.
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    words: Vec<String>,
}

/// The options and the command, after zkCli's own options have been applied.
struct Invocation {
    client: ClientArguments,
    read_only: bool,
    /// The file of `-client-configuration`.
    client_configuration: Option<PathBuf>,
    words: Vec<String>,
}

impl Arguments {
    fn on_failure(&self) -> OnFailure {
        if self.stop_on_error {
            OnFailure::Stop
        } else if self.zkcli {
            OnFailure::Forget
        } else {
            OnFailure::Continue
        }
    }
}

/// Parses zkCli's own options, such as `-server`, which existing scripts put before the command.
fn parse_zkcli_options(arguments: &Arguments) -> Result<Invocation, CommandError> {
    let mut client = arguments.client.clone();
    let mut read_only = arguments.read_only;
    let mut client_configuration = None;
    let mut words = arguments.words.iter().peekable();
    while let Some(option) = words.next_if(|word| word.starts_with('-')) {
        let mut value = || words.next().ok_or_else(|| format!("{option} needs a value"));
        match option.as_str() {
            "-server" => client.server = value()?.parse().map_err(|error| format!("-server: {error}"))?,
            "-timeout" => {
                let timeout = millis(value()?).map_err(|error| format!("-timeout: {error}"))?;
                client.session_timeout = u32::try_from(to_millis(timeout)).unwrap_or(u32::MAX);
            }
            "-client-configuration" => client_configuration = Some(PathBuf::from(value()?)),
            "-r" => read_only = true,
            // Accept and ignore this option, because commands always wait for the connection.
            "-waitforconnection" => {}
            other => return Err(format!("unknown option: {other}").into()),
        }
    }

    Ok(Invocation {
        client,
        read_only,
        client_configuration,
        words: words.cloned().collect(),
    })
}

/// Runs `ringkeeper cli`, and returns its exit code.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    report_exit(start(arguments))
}

fn start(arguments: &Arguments) -> Result<ExitCode, CommandError> {
    let Invocation {
        mut client,
        read_only,
        client_configuration,
        mut words,
    } = parse_zkcli_options(arguments)?;
    if let Some(backups) = &arguments.backup {
        if let Some(path) = deletions::parse(&words) {
            return deletions::run(backups, path, arguments.json);
        }
        let browser = BackupBrowser::new().map_err(CommandError::other)?;
        client.auth = Some(Auth {
            scheme: SCHEME.to_owned(),
            secret: browser.secret().to_owned(),
        });
        let open = |moment| browser.open(backups, moment).map_err(CommandError::other);
        (client.server, words) = backup_states::resolve(&words, open)?;
    } else {
        let flags = if arguments.zkcli {
            java_settings::jvm_flags()
        } else {
            String::new()
        };
        let settings = JavaSettings::read(&flags, client_configuration.as_deref());
        if let Err(error) = settings.and_then(|settings| settings.apply(&mut client)) {
            return Ok(fail(Exit::Configuration, error));
        }
    }

    let session_config = SessionConfig {
        // This allows a session with a read-only server.
        is_read_enough: read_only,
        ..client.session_config()
    };
    let cli = Cli::new(client.server.clone(), session_config, arguments.json);
    run_shell(cli, &words, arguments.on_failure())
}

/// Runs the command `words`. If there is none, reads commands from the terminal or from a script on stdin.
fn run_shell(cli: Cli, words: &[String], on_failure: OnFailure) -> Result<ExitCode, CommandError> {
    let sessions = cli.sessions.clone();
    let is_interactive = words.is_empty() && io::stdin().is_terminal();
    let signals = if is_interactive {
        signals()
    } else {
        final_signal().map_err(explain_thread)
    };
    let signals = signals.map_err(|error| format!("cannot set up signal handling: {error}"))?;
    let mut shell = Shell::new(cli, on_failure, signals);

    let outcome = sessions.run(async {
        if !words.is_empty() {
            return Ok(shell.one(words).await);
        }
        if is_interactive {
            return shell.interactive().await;
        }
        shell.script_from_stdin().await
    });
    match outcome {
        Ok(Ok(code)) => Ok(code.into()),
        // The shell reads its input on a thread.
        Ok(Err(error)) => Err(CommandError::other(explain_limit(error))),
        Err(error) => Err(CommandError::other(error)),
    }
}
