//! How a subcommand reports its failure: a message on stderr, and an exit code.

use std::fmt::Display;
use std::process::ExitCode;

use client::{ClientError, Code};
use output::errln;

use super::exit::Exit;

/// What a user of the command line can do about an error. The library's messages name no options.
const HINTS: [(Code, &str); 5] = [
    (Code::NoAuth, ", which --auth or --auth-file provide"),
    (Code::InvalidAcl, "; give them with --auth"),
    (
        Code::SessionClosedRequireSaslAuth,
        "; the credentials are missing or of another scheme; check --auth",
    ),
    (Code::AuthFailed, "; check --auth"),
    (Code::QuotaExceeded, "; `ringkeeper cli listquota` shows the limits"),
];

/// Logs why a server or a proxy exits. If the log level hides that line, prints it as other commands print an error.
macro_rules! log_failure {
    ($($part:tt)*) => {
        if tracing::enabled!(tracing::Level::ERROR) {
            tracing::error!($($part)*);
        } else {
            output::errln!("error: {}", format_args!($($part)*));
        }
    };
}
pub(super) use log_failure;

/// Why a command failed, and its exit code if that differs from the default.
#[derive(Debug)]
pub(crate) struct CommandError {
    /// The exit code, if it is not the general one for a failure.
    pub code: Option<u8>,
    /// The message for the user.
    pub text: String,
}

impl CommandError {
    /// Creates an error with a specific exit code.
    pub(crate) fn new(code: u8, text: impl Into<String>) -> CommandError {
        CommandError {
            code: Some(code),
            text: text.into(),
        }
    }

    /// Creates an error with the general exit code for a failure.
    pub(crate) fn other(message: impl Display) -> CommandError {
        CommandError::from(message.to_string())
    }

    /// Appends `suffix` to the message, and keeps the exit code.
    pub(super) fn followed_by(mut self, suffix: &str) -> CommandError {
        self.text.push_str(suffix);
        self
    }
}

impl From<ClientError> for CommandError {
    fn from(error: ClientError) -> CommandError {
        match HINTS.iter().find(|(code, _)| error.is(*code)) {
            Some((_, hint)) => CommandError::other(error).followed_by(hint),
            None => CommandError::other(error),
        }
    }
}

impl From<String> for CommandError {
    fn from(text: String) -> CommandError {
        CommandError { code: None, text }
    }
}

impl From<&str> for CommandError {
    fn from(text: &str) -> CommandError {
        CommandError::other(text)
    }
}

/// Prints the error, if there is one, and returns the exit code.
pub(crate) fn report_exit(outcome: Result<ExitCode, CommandError>) -> ExitCode {
    match outcome {
        Ok(exit) => exit,
        Err(CommandError { code: Some(code), text }) => fail(code, text),
        Err(CommandError { code: None, text }) => fail(Exit::Unexpected, text),
    }
}

/// Prints an error, and returns `exit` as the exit code.
pub(super) fn fail(exit: impl Into<ExitCode>, error: impl Display) -> ExitCode {
    errln!("error: {error}");
    exit.into()
}

/// Returns the exit code of a subcommand that either succeeds, or prints an error and exits with 1.
pub(super) fn exit_code(outcome: Result<(), impl Display>) -> ExitCode {
    match outcome {
        Ok(()) => Exit::Success.into(),
        Err(error) => fail(Exit::Unexpected, error),
    }
}
