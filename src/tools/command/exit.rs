//! Exit codes. They match ZooKeeper's, so that existing service managers and scripts interpret them correctly.

use std::process::ExitCode;

/// Why the process exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded, or the server was asked to stop.
    Success,
    /// An unexpected error occurred, or the host does not meet a requirement.
    Unexpected,
    /// An argument or a setting is invalid.
    Configuration,
    /// A data directory cannot be used.
    DataDirectory,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(match exit {
            Exit::Success => 0,
            Exit::Unexpected => 1,
            Exit::Configuration => 2,
            Exit::DataDirectory => 3,
        })
    }
}
