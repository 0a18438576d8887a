//! Old names of renamed methods and variants, which must keep compiling. New code uses the current names.

use std::process::ExitCode;
use std::time::Duration;

use client::error::ClientError;

use crate::command::client_arguments::{ClientArguments, CommandError};
use crate::command::job::Job;
use crate::failure::CliError;
use crate::options::{OptionSpec, ParsedArgs};
use crate::records::ZnodeRecord;
use crate::session::{Cli, ZnodeLocation};
use crate::walk::Visit;

#[doc(hidden)]
impl ClientArguments {
    /// The client applies the chroot, so this returns `path` unchanged.
    pub fn path(&self, path: &str) -> String {
        path.to_owned()
    }
}

#[doc(hidden)]
impl Job<'_> {
    pub fn run(
        arguments: &ClientArguments,
        timeout_s: Option<u32>,
        work: impl AsyncFnOnce(&mut Job<'_>) -> Result<u8, CommandError>,
    ) -> ExitCode {
        Self::execute(
            arguments,
            timeout_s.map(|seconds| Duration::from_secs(seconds.into())),
            work,
        )
    }
}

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
