//! The lines of a script that were sent, and whose replies are not printed yet.
//!
//! Invariant: each line gets a result that it could also have had without any overlap. So a read is repeated only if no
//! later write was sent, and with `--stop-on-error` a write is sent only after all earlier lines have succeeded.

use std::rc::Rc;

use client::internal::{Failure, Pipeline, WriteFailure, Written, framed};
use client::{Client, ClientError, State};
use indicatif::ProgressBar;

use crate::failure::CliError;
use crate::operations::{Shown, SimpleCommand};
use crate::progress::progress;
use crate::session::Cli;

/// The length of a request, in bytes, that every usable server accepts.
const ACCEPTED_LEN_MIN: usize = 4 << 10;
/// After this many lines without output, a terminal shows the number of the current one.
const SILENT_LINES_MAX: u64 = 200;
/// The most messages that wait for standard error, whose queue drops lines when it is full.
const UNFLUSHED_COUNT_MAX: usize = 32;

/// A line that may overlap with others.
pub(super) struct SimpleLine {
    pub number: u64,
    pub words: Vec<String>,
    /// It is shared, because the request borrows from it while the line moves into the pipeline.
    command: Rc<SimpleCommand>,
    /// The length of its request.
    len: usize,
}

/// A line, and the outcome of its request.
pub(super) type Answer = (SimpleLine, Result<Written, WriteFailure>);

/// A window of lines on one session.
pub(super) struct LineWindow {
    client: Client,
    pipeline: Pipeline<SimpleLine>,
    /// The number of writes in the window.
    write_count: usize,
    /// The number of reads in the window that may need further requests.
    listing_count: usize,
    /// The longest request that the servers are known to accept.
    accepted_len: usize,
    /// The number of lines since the last output.
    silent_count: u64,
    /// The number of lines whose messages may not have reached standard error yet.
    unflushed_count: usize,
    bar: Option<ProgressBar>,
}

impl SimpleLine {
    /// Prepares the line with this number. `words` are those of `command`.
    pub(super) fn new(number: u64, words: Vec<String>, command: SimpleCommand) -> SimpleLine {
        let len = framed(0, &command.request()).len();
        SimpleLine {
            number,
            words,
            command: Rc::new(command),
            len,
        }
    }

    /// Returns whether the line changes a znode.
    pub(super) fn is_write(&self) -> bool {
        self.command.is_write()
    }
}

impl LineWindow {
    /// Creates an empty window.
    pub(super) fn new(client: &Client) -> LineWindow {
        LineWindow {
            client: client.clone(),
            pipeline: Pipeline::new(client),
            write_count: 0,
            listing_count: 0,
            accepted_len: ACCEPTED_LEN_MIN,
            silent_count: 0,
            unflushed_count: 0,
            bar: None,
        }
    }

    /// Returns whether the window sends in the session of `client`.
    pub(super) fn belongs_to(&self, client: &Client) -> bool {
        self.client.is_same(client)
    }

    /// Returns whether lines may overlap at all. Without a connection, a line needs its own timeout. With a watch, each
    /// event must be printed after the line that has caused it.
    pub(super) fn is_usable(&self) -> bool {
        matches!(self.client.state(), State::Connected { .. }) && !self.client.has_watches()
    }

    /// Returns whether another line fits.
    pub(super) fn has_room(&self) -> bool {
        self.pipeline.has_room()
    }

    /// Returns whether every line has been answered.
    pub(super) fn is_empty(&self) -> bool {
        self.pipeline.is_empty()
    }

    /// Returns whether `line` must be alone in the window. A server closes the connection on an oversized request, which
    /// would make the other lines fail too.
    pub(super) fn may_be_oversized(&self, line: &SimpleLine) -> bool {
        line.len > self.accepted_len
    }

    /// Returns whether a write could be applied before an earlier `ls` has read all its pages.
    pub(super) fn has_listing(&self) -> bool {
        self.listing_count > 0
    }

    /// Sends a line. The window must be usable, and have room.
    pub(super) async fn send(&mut self, line: SimpleLine) -> Result<(), CliError> {
        let is_write = line.is_write();
        let is_listing = line.command.may_need_more();
        let command = Rc::clone(&line.command);
        let suffix = command.suffix();
        let sent = self.pipeline.send_with(&command.request(), &suffix, line).await;
        sent.map_err(CliError::client)?;
        self.write_count += usize::from(is_write);
        self.listing_count += usize::from(is_listing);
        Ok(())
    }

    /// Waits for the answer to the oldest line. Returns `None` if the window is empty.
    ///
    /// # Cancel safety
    /// If the future is dropped, no answer is lost.
    pub(super) async fn next_answer(&mut self) -> Option<Answer> {
        let (line, outcome) = self.pipeline.next().await?;
        self.pipeline.resume();
        self.write_count -= usize::from(line.is_write());
        self.listing_count -= usize::from(line.command.may_need_more());
        if outcome.is_ok() {
            self.accepted_len = self.accepted_len.max(line.len);
        }
        Some((line, outcome))
    }

    /// Prints the latest answer, or returns its error.
    pub(super) fn show(&mut self, cli: &Cli, (line, outcome): &Answer) -> Result<Shown, CliError> {
        let command = &line.command;
        if outcome.is_ok() && command.is_silent(cli) {
            self.show_progress(line.number);
        } else {
            self.hide_progress();
        }

        // Messages are written by another thread, and must appear before the output of a later line.
        let is_long = command.typed_path().len() > ACCEPTED_LEN_MIN;
        if command.prints_result(cli) || is_long || self.unflushed_count == UNFLUSHED_COUNT_MAX {
            output::logging::flush();
            self.unflushed_count = 0;
        }
        self.unflushed_count += 1;

        match *outcome {
            Ok(ref written) => command.show(cli, &written.reply),
            Err(WriteFailure::Refused { code, .. }) => Err(CliError::refused(code, command.typed_path())),
            Err(WriteFailure::NotSent) => Ok(Shown::Nothing),
            Err(WriteFailure::Unknown) if !line.is_write() && self.write_count == 0 => Ok(Shown::Nothing),
            Err(WriteFailure::Unknown) if self.client.state() == State::AuthFailed => {
                Err(CliError::client(ClientError::AuthFailed))
            }
            Err(WriteFailure::Unknown) => {
                let error = CliError::failed_write(Failure::ConnectionLoss, command.typed_path(), command.data_len());
                Err(format!("line {}: {}", line.number, error.text).into())
            }
        }
    }

    /// Removes the line number from the terminal, before something else is printed.
    pub(super) fn hide_progress(&mut self) {
        self.silent_count = 0;
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
    }

    fn show_progress(&mut self, line_number: u64) {
        self.silent_count += 1;
        if self.silent_count > SILENT_LINES_MAX {
            let bar = self.bar.get_or_insert_with(|| progress("line"));
            bar.set_position(line_number);
        }
    }
}
