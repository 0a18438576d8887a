//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use client::error::ClientError;

use crate::failure::CliError;
use crate::options::{OptionSpec, ParsedArgs};
use crate::records::ZnodeRecord;
use crate::session::{Cli, ZnodeLocation};
use crate::walk::Visit;

#[doc(hidden)]
impl ParsedArgs {
    pub fn read(words: &[String], known: &[OptionSpec]) -> Result<ParsedArgs, String> {
        Self::parse(words, known)
    }
}

#[doc(hidden)]
impl ZnodeRecord {
    pub fn of(visit: Visit) -> Result<Option<ZnodeRecord>, CliError> {
        Self::from_visit(visit)
    }
}

#[doc(hidden)]
impl ZnodeLocation {
    pub fn problem(&self, error: ClientError) -> CliError {
        self.map_error(error)
    }
}

#[doc(hidden)]
impl Cli {
    pub fn problem(&self, error: ClientError) -> CliError {
        self.map_error(error)
    }

    pub async fn place(&self, text: &str) -> Result<ZnodeLocation, CliError> {
        self.locate(text).await
    }

    pub fn own(&self, path: &str, text: &str) -> ZnodeLocation {
        self.local_location(path, text)
    }

    pub fn shown<'p>(&self, path: &'p str) -> &'p str {
        self.strip_chroot(path)
    }
}
