//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use client::error::ClientError;

use crate::failure::CliError;
use crate::options::{OptionSpec, ParsedArgs};
use crate::records::ZnodeRecord;
use crate::session::{Cli, ZnodeLocation};
use crate::walk::Visit;

#[doc(hidden)]
impl ParsedArgs {
    /// The old name of [`ParsedArgs::parse`], with its error as text.
    pub fn read(words: &[String], known: &[OptionSpec]) -> Result<ParsedArgs, String> {
        Self::parse(words, known).map_err(|error| error.to_string())
    }
}

#[doc(hidden)]
impl ZnodeRecord {
    /// The old name of [`ZnodeRecord::from_visit`].
    pub fn of(visit: Visit) -> Result<Option<ZnodeRecord>, CliError> {
        Self::from_visit(visit)
    }
}

#[doc(hidden)]
impl ZnodeLocation {
    /// The old name of [`ZnodeLocation::map_error`].
    pub fn problem(&self, error: ClientError) -> CliError {
        self.map_error(error)
    }
}

#[doc(hidden)]
impl Cli {
    /// The old name of [`Cli::map_error`].
    pub fn problem(&self, error: ClientError) -> CliError {
        self.map_error(error)
    }

    /// The old name of [`Cli::locate`].
    pub async fn place(&self, text: &str) -> Result<ZnodeLocation, CliError> {
        self.locate(text).await
    }

    /// The old name of [`Cli::local_location`].
    pub fn own(&self, path: &str, text: &str) -> ZnodeLocation {
        self.local_location(path, text)
    }

    /// The old name of [`Cli::strip_chroot`].
    pub fn shown<'p>(&self, path: &'p str) -> &'p str {
        self.strip_chroot(path)
    }
}
