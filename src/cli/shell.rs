//! Runs `cli` commands interactively, from a script, or singly from the command line.
//!
//! Each line is split into words and executed. Then any error is printed, followed by the watch events that arrived in
//! the meantime.
//!
//! Interactive input is read on a separate thread ([`editor`]), so that the session stays alive while the shell waits
//! for the user. So is a script ([`script`]).
//!
//! Invariant: after a signal, a script runs no further line.

mod editor;
mod history;
mod interrupt;
mod script;

use std::io::{self, IsTerminal};

use client::handle::Events;
use client::{ClientError, State};
use futures_channel::mpsc;
use futures_lite::{Stream, StreamExt, future, stream};
use output::errln;
use serde_json::json;
use signal_hook::consts::SIGINT;

use crate::failure::{CliError, INTERRUPTED};
use crate::operations::dispatch;
use crate::operations::watches::{event_json, event_text};
use crate::session::{Cli, RESPONSE_TIMEOUT_MS};
use crate::staged_acl::StagedAcls;
use crate::words::words;
use editor::{Editor, EditorEvent};
use history::History;
pub use interrupt::final_signal;
use script::ScriptLine;
pub use script::fuzz_script;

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
    code: u8,
    /// Whether a script ends at its first failure.
    stops_on_error: bool,
    /// Signals that interrupt the running command.
    signals: mpsc::UnboundedReceiver<i32>,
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
    pub fn new(cli: Cli, signals: mpsc::UnboundedReceiver<i32>) -> Shell {
        let events = cli.client.events();
        Shell {
            cli,
            events,
            history: History::default(),
            code: 0,
            stops_on_error: false,
            signals,
        }
    }

    /// Sets whether a script ends at the first command that fails, with that command's exit code.
    #[must_use]
    pub fn stop_on_error(self, stops_on_error: bool) -> Shell {
        Shell { stops_on_error, ..self }
    }

    /// Runs a single command, closes the session, and returns the exit code.
    pub async fn one(&mut self, words: &[String]) -> u8 {
        self.run(words).await;
        self.cli.client.close().await;
        self.code
    }

    /// Runs one command per line, and returns the exit code of the last one.
    pub async fn script(&mut self, lines: mpsc::Receiver<String>) -> u8 {
        self.run_lines(stream::iter(1..).zip(lines).map(Ok)).await
    }

    /// Like [`script`](Shell::script), for standard input. A line that cannot be read ends the script with code 1.
    ///
    /// # Errors
    /// The thread that reads the input cannot be started.
    pub async fn script_from_stdin(&mut self) -> io::Result<u8> {
        Ok(self.run_lines(script::stdin_lines()?).await)
    }

    async fn run_lines(&mut self, mut lines: impl Stream<Item = ScriptLine> + Unpin) -> u8 {
        loop {
            let signalled = async {
                next_signal(&mut self.signals).await;
                Err(interrupted())
            };
            let read = async { lines.next().await.transpose().map_err(CliError::from) };
            match future::or(signalled, read).await {
                Ok(Some((number, line))) if self.line(&line).await == Next::Line => {
                    if self.code == 0 || !self.stops_on_error {
                        continue;
                    }
                    errln!("The script stopped at line {number}");
                }
                Ok(_) => {}
                Err(problem) => self.fail(&problem),
            }
            self.cli.client.close().await;
            return self.code;
        }
    }

    /// Runs an interactive shell on the terminal, and returns the exit code of the last command.
    ///
    /// # Errors
    /// The terminal cannot be used.
    pub async fn interactive(&mut self) -> io::Result<u8> {
        let editor = Editor::start()?;
        let first = self.cli.client.now().plus(FIRST_PROMPT_WAIT_MS);
        let connected = async { drop(self.cli.client.connected().await) };
        future::or(connected, self.cli.client.sleep_until(first)).await;
        loop {
            editor.prompt(self.prompt());
            let line = match self.next_input(&editor).await {
                EditorEvent::Line(line) => line,
                EditorEvent::Interrupted => continue,
                _ => break,
            };
            // Like other interactive shells, ignore signals that arrived at the prompt.
            while future::poll_once(self.signals.next()).await.flatten().is_some() {}
            if !matches!(self.line(&line).await, Next::Line | Next::Signal(SIGINT)) {
                break;
            }
        }
        self.cli.client.close().await;
        Ok(self.code)
    }

    fn prompt(&self) -> String {
        let host = self.cli.target.to_string();
        format!("[zk: {host}({}) {}] ", self.cli.state(), self.history.next_number())
    }

    /// Waits for the user's next input. Meanwhile, it serves path completion and prints watch events.
    async fn next_input(&self, editor: &Editor) -> EditorEvent {
        loop {
            let event = async {
                let event = self.events.next().await;
                if self.cli.prints_watches {
                    editor.show_above(event_text(&self.cli, &event));
                }
                None
            };
            match future::or(async { Some(editor.next_event().await) }, event).await {
                Some(EditorEvent::ListChildren { parent, answer }) => {
                    let path = self.cli.path(&parent).unwrap_or_default();
                    let names = async { self.cli.client.children(&path, false).await.ok().flatten() };
                    let late = async {
                        self.cli
                            .client
                            .sleep_until(self.cli.client.now().plus(editor::COMPLETION_MS))
                            .await;
                        None
                    };
                    // The editor may have timed out and dropped the receiver.
                    let _ = answer.send(future::or(names, late).await.unwrap_or_default());
                }
                Some(event) => return event,
                None => {}
            }
        }
    }

    async fn line(&mut self, line: &str) -> Next {
        let mut words = words(line);
        if words.is_empty() {
            return Next::Line;
        }
        let mut line = line.to_owned();
        if words[0] == "redo" {
            let number = words.get(1).and_then(|number| number.parse::<usize>().ok());
            let Some(before) = number
                .and_then(|number| self.history.get(number))
                .filter(|line| !line.starts_with("redo"))
            else {
                self.fail(&"redo: expected a command number from history".into());
                return Next::Line;
            };
            line = before.clone();
            words = crate::words::words(&line);
        }
        self.history.push(line);
        let next = match words[0].as_str() {
            "quit" | "exit" => return Next::End,
            "history" => {
                for (at, line) in self.history.recent() {
                    self.cli.print(
                        format_args!("{at} - {line}"),
                        || json!({ "number": at, "command": line }),
                    );
                }
                Next::Line
            }
            _ => self.run(&words).await,
        };
        while let Some(event) = self.events.take() {
            if self.cli.prints_watches {
                self.cli
                    .print(event_text(&self.cli, &event), || event_json(&self.cli, &event));
            }
        }
        next
    }

    async fn run(&mut self, words: &[String]) -> Next {
        let is_patient = COMMANDS_WITHOUT_TIMEOUT.contains(&words[0].as_str());
        let client = self.cli.client.clone();
        let target = self.cli.target.to_string();
        let mut acls = StagedAcls::default();
        let done = dispatch(&mut self.cli, words, &mut acls);
        let silence = async {
            if is_patient {
                return future::pending().await;
            }
            client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
            Err(client.describe_outage(&target).into())
        };
        let mut next = Next::Line;
        let signalled = async {
            next = Next::Signal(next_signal(&mut self.signals).await);
            Err(interrupted())
        };
        match future::or(signalled, future::or(done, silence)).await {
            Ok(()) => self.code = 0,
            Err(mut problem) => {
                // A raw request reports only that its session has ended.
                if client.state() == State::AuthFailed && problem.text == ClientError::SessionExpired.to_string() {
                    problem.text = ClientError::AuthFailed.to_string();
                }
                self.fail(&acls.abandon(problem).await);
            }
        }
        if !self.cli.client.is_same(&client) {
            self.events = self.cli.client.events();
        }
        // Flush error messages, so that they appear before the next prompt.
        output::logging::flush();
        next
    }

    fn fail(&mut self, problem: &CliError) {
        self.code = problem.code;
        if !problem.text.is_empty() {
            errln!("{}", problem.text);
        }
        if let Some(hint) = problem.hint.filter(|_| io::stderr().is_terminal()) {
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

fn interrupted() -> CliError {
    CliError {
        code: INTERRUPTED,
        text: "interrupted".to_owned(),
        hint: None,
    }
}
