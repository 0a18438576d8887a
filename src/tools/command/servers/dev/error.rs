//! Why a `dev` ensemble cannot be started or removed.

use std::io;
use std::path::PathBuf;
use std::process::{ExitCode, ExitStatus};

use client::ClientError;
use tree::tree::CONFIG;

use super::START_TIMEOUT;
use crate::exit::Exit;

/// A failure of `ringkeeper dev`.
#[derive(Debug, thiserror::Error)]
pub(super) enum DevError {
    #[error("cannot handle signals: {0}")]
    Signals(io::Error),
    #[error("cannot find free ports: {0}")]
    Ports(io::Error),
    #[error(transparent)]
    Password(io::Error),
    #[error("cannot create the files in {}: {source}; set TMPDIR to another directory", .parent.display())]
    Files { parent: PathBuf, source: io::Error },
    #[error("cannot start member {id}: {source}")]
    Spawn { id: u8, source: io::Error },
    #[error("member {id} did not start ({status}). The end of its log:\n{log}")]
    Exited { id: u8, status: ExitStatus, log: String },
    #[error("member {id} does not serve after {} s. The end of its log:\n{log}", START_TIMEOUT.as_secs())]
    NotServing { id: u8, log: String },
    #[error("cannot allow changes of {CONFIG}: {0}")]
    AllowChanges(ClientError),
    #[error("cannot remove the temporary directory: {0}")]
    Remove(io::Error),
}

impl DevError {
    /// Returns whether a start on other ports may succeed. A server whose port is taken exits with
    /// [`Exit::Unexpected`], whereas an invalid setting and an unusable directory have their own exit codes.
    pub(crate) fn may_be_port_conflict(&self) -> bool {
        let DevError::Exited { status, .. } = self else {
            return false;
        };
        let code = status.code().and_then(|code| u8::try_from(code).ok());
        code.map(ExitCode::from) == Some(Exit::Unexpected.into())
    }
}
