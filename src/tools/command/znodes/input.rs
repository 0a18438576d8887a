//! Reads the items and values that a command sends, from its arguments, a file or stdin.
//!
//! Invariant: a command that sends lines reports how many it has sent if it ends before its input does.

use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::Path;
use std::pin::pin;
use std::process::ExitCode;

use clap::Args;
use client::{Client, ClientError};
use futures_lite::future;
use user_file::dash::{self, DASH, is_dash};

use super::line_stream::{Batches, INPUT_LEN_MAX, LineStream};
use crate::error::{CommandError, report_exit};
use crate::job::Job;
use crate::options::client::ClientArguments;
use crate::options::files::FileOrStream;

/// The exit code if sending fails. `--lines` runs as a [`Job`], but exits with the same code as other input.
const SEND_FAILED: u8 = 1;

/// How `--lines` groups the lines that it sends.
#[derive(Clone, Copy)]
pub(crate) struct Batching {
    /// The most lines in a batch.
    pub len_max: usize,
    /// While one batch is sent, the next grows until it has this many bytes. With 0, it is what one read has returned.
    pub ahead_bytes: usize,
}

#[derive(Debug, Args)]
pub(crate) struct Input {
    /// Data to send, one item per argument. By default, all of standard input is sent as one item.
    #[arg(value_name = "TEXT", conflicts_with_all = ["lines", "file"])]
    text: Vec<String>,
    /// Read this file instead of standard input.
    #[arg(long, value_name = "FILE")]
    file: Option<FileOrStream>,
    /// Send each line of the input as a separate item, as soon as it arrives.
    #[arg(long)]
    lines: bool,
}

impl Input {
    /// Passes the items to `send`, together with the state that `open` creates, and returns the exit code. With
    /// `--lines`, each call gets one batch of `batching`. Otherwise, one call gets all of them. The last argument
    /// of `send` is a counter, to which it must add the number of items that it has stored, even if it fails
    /// afterwards.
    pub(crate) fn send<S>(
        &self,
        arguments: &ClientArguments,
        batching: Batching,
        open: impl FnOnce(&Client) -> S,
        send: impl AsyncFn(&mut S, &[Vec<u8>], &mut usize) -> Result<(), ClientError>,
    ) -> ExitCode {
        if self.lines {
            return self.send_lines(arguments, batching, open, send);
        }

        // The input may be slow, so it is read before the session starts.
        let items = match read_input(self) {
            Ok(items) => items,
            Err(error) => return report_exit(Err(error)),
        };
        arguments.run(async |client| {
            let mut state = open(client);
            let mut sent = 0;
            send(&mut state, &items, &mut sent).await?;
            Ok(ExitCode::SUCCESS)
        })
    }

    /// Implements [`send`](Input::send) for `--lines`. An error reports how many lines were sent before it.
    fn send_lines<S>(
        &self,
        arguments: &ClientArguments,
        batching: Batching,
        open: impl FnOnce(&Client) -> S,
        send: impl AsyncFn(&mut S, &[Vec<u8>], &mut usize) -> Result<(), ClientError>,
    ) -> ExitCode {
        Job::execute(arguments, None, async |job| {
            let client = job.client;
            let mut state = open(job.client);
            let mut sent = 0;
            let mut is_pending = false;
            let outcome = self.each_batch(job, batching, async |batch| {
                let sending = async {
                    client.connected().await?;
                    is_pending = true;
                    let outcome = send(&mut state, batch, &mut sent).await;
                    is_pending = false;
                    Ok(outcome?)
                };
                future::or(sending, arguments.fail_if_unreachable(client)).await
            });
            let Err(error) = outcome.await else {
                return Ok(0);
            };

            let caveat = if is_pending {
                "; the outcome of the last request is unknown"
            } else {
                ""
            };
            let text = format!("{}{caveat}; lines sent before that: {sent}", error.text);
            Err(CommandError::new(error.code.unwrap_or(SEND_FAILED), text))
        })
    }

    /// Calls `send` for each batch of lines. After a signal, a pending call has a few seconds to finish.
    async fn each_batch(
        &self,
        job: &mut Job<'_>,
        batching: Batching,
        mut send: impl AsyncFnMut(&[Vec<u8>]) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        let failed = |error| read_error(self.path(), &error);
        let input = dash::open(self.path()).map_err(failed)?;
        let mut lines = LineStream::start(input, batching.len_max).map_err(failed)?;
        let interrupted = |code| CommandError::new(code, "interrupted by a signal");

        loop {
            let next = job.until_signalled(lines.next()).await.map_err(interrupted)?;
            let Some(batch) = next.map_err(failed)? else {
                return Ok(());
            };

            let mut sending = pin!(send(&batch));
            let collecting = async {
                lines.collect_ahead(batching.ahead_bytes).await;
                future::pending().await
            };
            match job.until_signalled(future::or(&mut sending, collecting)).await {
                Ok(outcome) => outcome?,
                Err(code) => {
                    let mut outcome = Ok(());
                    job.clean_up(async { outcome = sending.await }).await;
                    return match outcome {
                        Ok(()) => Err(interrupted(code)),
                        Err(error) => Err(CommandError::new(code, error.text)),
                    };
                }
            }
        }
    }

    /// Opens the input if `--lines` is given and it is a regular file. For standard input, the result is a duplicate
    /// of its descriptor, so both have the same position.
    pub(crate) fn regular_file_of_lines(&self) -> Option<File> {
        if !self.lines {
            return None;
        }
        let file = match self.path() {
            // Streaming reports the conflict.
            path if is_dash(path) && dash::is_stdin_taken() => return None,
            path if is_dash(path) => File::from(io::stdin().as_fd().try_clone_to_owned().ok()?),
            // Check the type before opening. Opening a named pipe would block until it has a writer, and closing it
            // again would break that writer's pipe.
            path if path.is_file() => File::open(path).ok()?,
            _ => return None,
        };
        file.metadata().ok()?.is_file().then_some(file)
    }

    /// Returns the file to read, which is `-` for standard input.
    pub(crate) fn path(&self) -> &Path {
        self.file.as_deref().unwrap_or(Path::new(DASH))
    }
}

/// Reads all items.
pub(crate) fn read_input(input: &Input) -> Result<Vec<Vec<u8>>, CommandError> {
    if !input.text.is_empty() {
        return Ok(input.text.iter().map(|text| text.clone().into_bytes()).collect());
    }
    let data = read_value(input.path())?;
    if !input.lines {
        return Ok(vec![data]);
    }
    let batches = Batches::new(&data[..], 1).collect::<io::Result<Vec<_>>>();
    Ok(batches.map_err(|error| read_error(input.path(), &error))?.concat())
}

/// Reads a whole file, or stdin if `path` is `-`.
pub(crate) fn read_value(path: &Path) -> Result<Vec<u8>, CommandError> {
    let mut data = Vec::new();
    let failed = |error| read_error(path, &error);
    let input = dash::open(path).map_err(failed)?;
    input
        .take(INPUT_LEN_MAX as u64 + 1)
        .read_to_end(&mut data)
        .map_err(failed)?;
    if data.len() > INPUT_LEN_MAX {
        let problem = format!(
            "it is longer than the limit of {} MiB for one value",
            INPUT_LEN_MAX >> 20
        );
        return Err(read_error(path, &io::Error::other(problem)));
    }
    Ok(data)
}

/// Returns the error for an input that cannot be read.
pub(crate) fn read_error(path: &Path, error: &io::Error) -> CommandError {
    format!("cannot read {}: {error}", dash::input_name(path)).into()
}
