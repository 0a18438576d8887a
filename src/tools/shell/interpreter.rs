//! Runs `cli` commands interactively, from a script, or singly from the command line.
//!
//! Each line is split into words and executed. Then any error is printed, followed by the watch events that arrived in
//! the meantime.
//!
//! Interactive input is read on a separate thread (`editor`), so that the session stays alive while the shell waits
//! for the user. So is a script (`script`), whose simple lines overlap (`script_run`).
//!
//! Invariant: after a signal, a script starts no further line.

mod editor;
mod history;
mod interrupt;
mod script;
mod script_run;
mod window;

use std::io::{self, IsTerminal};

use client::{ClientError, Events, State};
use futures_channel::{mpsc, oneshot};
use futures_lite::{StreamExt, future};
use output::errln;
use proto::record::NO_WATCH;
use serde_json::json;
use signal_hook::consts::SIGINT;

use crate::failure::CliError;
use crate::operations::dispatch;
use crate::operations::watches::{event_json, event_text};
use crate::session::{Cli, RESPONSE_TIMEOUT_MS};
use crate::staged_acl::StagedAcls;
use crate::words::{TooManyWords, words};
use editor::{Editor, EditorEvent};
use history::History;
pub use interrupt::final_signal;
pub use script::fuzz_script;
use script_run::ScriptRun;

/// How long the first prompt waits for the connection, so that it can show CONNECTED.
const FIRST_PROMPT_WAIT_MS: i64 = 20;
/// Commands that keep running while no server responds.
const COMMANDS_WITHOUT_TIMEOUT: [&str; 2] = ["watch", "top"];

/// Executes commands on a session, and keeps their history.
pub struct Shell {
    cli: Cli,
    events: Events,
    history: History,
    /// The exit code of the last command.
    exit_code: u8,
    /// How many commands have failed.
    failures: u64,
    on_failure: OnFailure,
    /// Signals that interrupt the running command.
    signals: mpsc::UnboundedReceiver<i32>,
}

/// What a script does after a command has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnFailure {
    /// It continues, and finally exits with 1.
    Continue,
    /// It ends with that command's exit code.
    Stop,
    /// As in zkCli, it continues, and exits with the code of its last command.
    Forget,
}

/// Whether the shell reads another line or exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Line,
    End,
    /// This signal interrupted the command.
    Signal(i32),
}

impl Shell {
    /// Creates a shell for a session.
    pub fn new(cli: Cli, on_failure: OnFailure, signals: mpsc::UnboundedReceiver<i32>) -> Shell {
        let events = cli.client.events();
        Shell {
            cli,
            events,
            history: History::default(),
            exit_code: 0,
            failures: 0,
            on_failure,
            signals,
        }
    }

    /// Runs a single command, closes the session, and returns the exit code.
    pub async fn one(&mut self, words: &[String]) -> u8 {
        self.run(words).await;
        self.cli.client.close().await;
        self.exit_code
    }

    /// Runs one command for each line of standard input, and returns the exit code. A line that cannot be read ends the
    /// script with code 1.
    ///
    /// # Errors
    /// The thread that reads the input cannot be started.
    pub async fn script_from_stdin(&mut self) -> io::Result<u8> {
        let lines = script::stdin_lines()?;
        Ok(ScriptRun::new(self).run(lines).await)
    }

    /// Runs an interactive shell on the terminal, and returns the exit code of the last command.
    ///
    /// # Errors
    /// The terminal cannot be used.
    pub async fn interactive(&mut self) -> io::Result<u8> {
        let editor = Editor::start()?;
        self.cli.shortens_output = self.cli.is_terminal;
        let first_prompt_at = self.cli.client.now().plus(FIRST_PROMPT_WAIT_MS);
        let connected = async { drop(self.cli.client.connected().await) };
        future::or(connected, self.cli.client.sleep_until(first_prompt_at)).await;

        loop {
            editor.prompt(self.prompt());
            let lines = match self.next_input(&editor).await {
                EditorEvent::Lines(lines) => lines,
                EditorEvent::Interrupted => continue,
                EditorEvent::End | EditorEvent::ListChildren { .. } => break,
            };
            // Like other interactive shells, ignore signals that arrived at the prompt.
            self.discard_signals().await;
            let next = self.run_entered(&lines).await;
            if !matches!(next, Next::Line | Next::Signal(SIGINT)) {
                break;
            }
        }
        self.cli.client.close().await;
        Ok(self.exit_code)
    }

    /// Runs the lines that were entered together. `quit` or a signal discards the remaining ones.
    async fn run_entered(&mut self, lines: &[String]) -> Next {
        for line in lines {
            let next = self.run_line(line).await;
            if next != Next::Line {
                return next;
            }
        }
        Next::Line
    }

    /// Discards the signals that have already arrived.
    async fn discard_signals(&mut self) {
        while let Some(Some(_signal)) = future::poll_once(self.signals.next()).await {}
    }

    fn prompt(&self) -> String {
        let host = self.cli.target.to_string();
        format!("[zk: {host}({}) {}] ", self.cli.state(), self.history.next_number())
    }

    /// Waits for the user's next input. Meanwhile, it serves path completion and prints watch events.
    async fn next_input(&self, editor: &Editor) -> EditorEvent {
        loop {
            let input = async { Some(editor.next_event().await) };
            let watched = async {
                let event = self.events.next().await;
                if self.cli.prints_watches {
                    editor.show_above(event_text(&self.cli, &event));
                }
                None
            };
            match future::or(input, watched).await {
                Some(EditorEvent::ListChildren { parent, answer }) => self.list_for_completion(&parent, answer).await,
                Some(event) => return event,
                None => {}
            }
        }
    }

    /// Sends the children of a znode to the editor, unless it stops waiting first. Sends none if they cannot be read.
    async fn list_for_completion(&self, parent: &str, mut answer: oneshot::Sender<Vec<String>>) {
        let path = self.cli.path(parent).unwrap_or_default();
        let listed = async { self.cli.client.children(&path, NO_WATCH).await.ok().flatten() };
        let cancelled = async {
            answer.cancellation().await;
            None
        };
        let names = future::or(listed, cancelled).await;
        // The send fails if the editor has stopped waiting.
        let _ = answer.send(names.unwrap_or_default());
    }

    /// Runs one line, adds it to the history, and prints the watch events that have arrived.
    async fn run_line(&mut self, line: &str) -> Next {
        self.split_and_run(line).await.unwrap_or_else(|error| {
            self.fail(&CliError::new(error));
            Next::Line
        })
    }

    async fn split_and_run(&mut self, line: &str) -> Result<Next, TooManyWords> {
        let mut command = words(line)?;
        if command.is_empty() {
            return Ok(Next::Line);
        }

        let mut line = line.to_owned();
        if command[0] == "redo" {
            let Some(earlier) = self.line_to_redo(&command) else {
                self.fail(&"redo: expected a command number from history".into());
                return Ok(Next::Line);
            };
            line = earlier;
            command = words(&line)?;
        }
        self.history.push(line);

        let next = match command[0].as_str() {
            "quit" | "exit" => return Ok(Next::End),
            "history" => {
                self.print_history();
                Next::Line
            }
            _ => self.run(&command).await,
        };
        self.print_events();
        Ok(next)
    }

    /// Returns the line that a `redo` command names, unless that is another `redo`.
    fn line_to_redo(&self, command: &[String]) -> Option<String> {
        let number = command.get(1)?.parse().ok()?;
        let line = self.history.get(number)?;
        if line.starts_with("redo") {
            None
        } else {
            Some(line.clone())
        }
    }

    fn print_history(&self) {
        for (number, line) in self.history.recent() {
            let json = || json!({ "number": number, "command": line });
            self.cli.print_text(format_args!("{number} - {line}"), json);
        }
    }

    fn print_events(&self) {
        let cli = &self.cli;
        while let Some(event) = self.events.take() {
            if cli.prints_watches {
                cli.print_text(event_text(cli, &event), || event_json(cli, &event));
            }
        }
    }

    /// Runs a command until it ends, a signal arrives or the ensemble stops responding, and records its exit code.
    async fn run(&mut self, words: &[String]) -> Next {
        let has_no_timeout = COMMANDS_WITHOUT_TIMEOUT.contains(&words[0].as_str());
        let client = self.cli.client.clone();
        let target = self.cli.target.to_string();
        let mut acls = StagedAcls::default();
        let executed = dispatch(&mut self.cli, words, &mut acls);
        let outage = async {
            if has_no_timeout {
                return future::pending().await;
            }
            client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
            Err(client.describe_outage(&target).into())
        };

        let mut next = Next::Line;
        let signalled = async {
            next = Next::Signal(next_signal(&mut self.signals).await);
            Err(CliError::interrupted())
        };
        match future::or(signalled, future::or(executed, outage)).await {
            Ok(()) => self.exit_code = 0,
            Err(mut error) => {
                // A request reports only that its session has ended, so name the cause if it is known.
                match client.state() {
                    State::AuthFailed if error.is_session_loss => error.text = ClientError::AuthFailed.to_string(),
                    State::Closed if error.is_session_loss => error.text = ClientError::closed().to_string(),
                    _ => {}
                }
                let error = acls.abandon(error).await;
                self.fail(&error);
            }
        }

        // `connect` replaces the session, and with it the source of events.
        if !self.cli.client.is_same(&client) {
            self.events = self.cli.client.events();
        }
        // Flush error messages, so that they appear before the next prompt.
        output::logging::flush();
        next
    }

    /// Prints an error, and records its exit code.
    fn fail(&mut self, error: &CliError) {
        self.exit_code = error.code;
        self.failures += 1;
        if !error.text.is_empty() {
            errln!("{}", error.text);
        }
        if let Some(hint) = error.hint
            && io::stderr().is_terminal()
        {
            errln!("  {hint}");
        }
    }
}

/// Waits for a signal. If the stream has ended, none will come.
async fn next_signal(signals: &mut mpsc::UnboundedReceiver<i32>) -> i32 {
    match signals.next().await {
        Some(signal) => signal,
        None => future::pending().await,
    }
}
