//! Runs the lines of a script. Simple lines overlap in a [`LineWindow`], and any other line waits for the earlier ones.
//!
//! Invariant: output and errors are printed in the order of the lines.

use std::ops::ControlFlow::{self, Break, Continue};

use futures_lite::{Stream, StreamExt, future, stream};
use output::errln;

use super::script::ScriptLine;
use super::window::{Answer, LineWindow, SimpleLine};
use super::{Next, OnFailure, Shell, next_signal};
use crate::failure::{CliError, FAILED, INTERRUPTED};
use crate::operations::{Shown, overlapping_command};
use crate::words::words;

/// One script in progress. Its methods return [`Break`] if the script must end.
pub(super) struct ScriptRun<'s> {
    shell: &'s mut Shell,
    window: LineWindow,
    first_failed_line: Option<u64>,
}

/// A line of the script, or why it cannot be read.
type LineResult = Result<ScriptLine, CliError>;

/// What a script waits for.
enum Input {
    Signal,
    Answer(Box<Answer>),
    Line(LineResult),
    End,
}

impl<'s> ScriptRun<'s> {
    /// Prepares to run a script in `shell`.
    pub(super) fn new(shell: &'s mut Shell) -> ScriptRun<'s> {
        ScriptRun {
            window: LineWindow::new(&shell.cli.client),
            shell,
            first_failed_line: None,
        }
    }

    /// Runs the lines, closes the session, and returns the exit code.
    pub(super) async fn run(mut self, mut lines: impl Stream<Item = LineResult> + Unpin) -> u8 {
        while self.step(&mut lines).await.is_continue() {}
        self.window.hide_progress();
        self.shell.cli.client.close().await;
        match self.first_failed_line {
            Some(number) if self.shell.exit_code != INTERRUPTED => self.conclude_failure(number),
            _ => self.shell.exit_code,
        }
    }

    async fn step(&mut self, lines: &mut (impl Stream<Item = LineResult> + Unpin)) -> ControlFlow<()> {
        match self.next_input(lines).await {
            Input::Signal => self.interrupt().await,
            Input::Answer(answer) => self.finish_line(&answer).await,
            Input::Line(Ok(line)) => self.start_line(line).await,
            Input::Line(Err(error)) => {
                self.finish_all().await?;
                self.window.hide_progress();
                self.shell.fail(&error);
                Break(())
            }
            Input::End => {
                self.finish_all().await?;
                Break(())
            }
        }
    }

    /// Waits for the next input. Answers come before lines, so no line starts before a connection loss is handled.
    async fn next_input(&mut self, lines: &mut (impl Stream<Item = LineResult> + Unpin)) -> Input {
        let has_room = self.window.has_room();
        let signal = async {
            next_signal(&mut self.shell.signals).await;
            Input::Signal
        };
        let answer = async {
            match self.window.next_answer().await {
                Some(answer) => Input::Answer(Box::new(answer)),
                None => future::pending().await,
            }
        };
        let line = async {
            if !has_room {
                return future::pending().await;
            }
            lines.next().await.map_or(Input::End, Input::Line)
        };
        future::or(signal, future::or(answer, line)).await
    }

    /// Sends a line if it may overlap with others, and otherwise runs it to its end.
    async fn start_line(&mut self, line: ScriptLine) -> ControlFlow<()> {
        let words = match words(&line.text) {
            Ok(words) if words.is_empty() => return Continue(()),
            Ok(words) => words,
            Err(_) => return self.run_alone(&line).await,
        };
        let Some(command) = overlapping_command(&self.shell.cli, &words).await else {
            drop(words);
            return self.run_alone(&line).await;
        };

        let simple = SimpleLine::new(line.number, words, command);
        let may_be_oversized = self.window.may_be_oversized(&simple);
        let holds_back_writes = self.shell.on_failure == OnFailure::Stop || self.window.has_listing();
        if may_be_oversized || (simple.is_write() && holds_back_writes) {
            self.finish_all().await?;
        }
        if !self.window.is_usable() {
            drop(simple);
            return self.run_alone(&line).await;
        }

        self.shell.history.push(line.text);
        if let Err(error) = self.window.send(simple).await {
            self.shell.fail(&error);
            return self.check_failures(line.number);
        }
        if may_be_oversized {
            self.finish_all().await?;
        }
        Continue(())
    }

    async fn run_alone(&mut self, line: &ScriptLine) -> ControlFlow<()> {
        self.finish_all().await?;
        self.window.hide_progress();
        // The messages of earlier lines must appear before this line's output.
        output::logging::flush();
        if self.shell.run_line(&line.text).await != Next::Line {
            return Break(());
        }
        // `connect` replaces the session.
        if !self.window.belongs_to(&self.shell.cli.client) {
            self.window = LineWindow::new(&self.shell.cli.client);
        }
        self.check_failures(line.number)
    }

    /// Finishes all lines in the window.
    async fn finish_all(&mut self) -> ControlFlow<()> {
        while !self.window.is_empty() {
            match self.next_input(&mut stream::pending()).await {
                Input::Answer(answer) => self.finish_line(&answer).await?,
                Input::Signal | Input::Line(_) | Input::End => return self.interrupt().await,
            }
        }
        Continue(())
    }

    /// Prints the result of a line, or runs the line again if its answer is not enough.
    async fn finish_line(&mut self, answer: &Answer) -> ControlFlow<()> {
        let (line, _) = answer;
        if self.show(answer) == Shown::Nothing && self.shell.run(&line.words).await != Next::Line {
            return Break(());
        }
        self.shell.print_events();
        self.check_failures(line.number)
    }

    fn show(&mut self, answer: &Answer) -> Shown {
        let result = self.window.show(&self.shell.cli, answer);
        match &result {
            Ok(_) => self.shell.exit_code = 0,
            Err(error) => self.shell.fail(error),
        }
        result.unwrap_or(Shown::Everything)
    }

    /// Ends the script after a signal. The session is closed first, which answers the lines that were already sent.
    async fn interrupt(&mut self) -> ControlFlow<()> {
        self.shell.cli.client.close().await;
        while let Some(answer) = self.window.next_answer().await {
            self.show(&answer);
        }
        self.window.hide_progress();
        self.shell.fail(&CliError::interrupted());
        Break(())
    }

    /// Called after the line with this number has ended.
    fn check_failures(&mut self, line_number: u64) -> ControlFlow<()> {
        if self.shell.failures == 0 {
            return Continue(());
        }
        self.first_failed_line.get_or_insert(line_number);
        match self.shell.on_failure {
            OnFailure::Stop => Break(()),
            OnFailure::Continue | OnFailure::Forget => Continue(()),
        }
    }

    /// Reports where the script has first failed, and returns its exit code.
    fn conclude_failure(&self, line_number: u64) -> u8 {
        let failures = self.shell.failures;
        match self.shell.on_failure {
            OnFailure::Continue => {
                errln!("{failures} of the script's commands failed, the first at line {line_number}");
                FAILED
            }
            OnFailure::Stop => {
                errln!("The script stopped at line {line_number}");
                self.shell.exit_code
            }
            OnFailure::Forget => self.shell.exit_code,
        }
    }
}
