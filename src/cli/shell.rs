//! Runs `cli` commands interactively, from a script, or singly from the command line.
//!
//! Each line is split into words and executed. Then any error is printed, followed by the watch events that arrived in
//! the meantime.
//!
//! Interactive input is read on a separate thread ([`editor`]), so that the session stays alive while the shell waits
//! for the user.

mod editor;

use std::io::{self, IsTerminal};

use client::handle::Events;
use futures_channel::mpsc;
use futures_lite::{StreamExt, future};
use output::{errln, outln};

use crate::commands::execute;
use crate::failure::CliError;
use crate::session::Cli;
use crate::watches::event_text;
use crate::words::words;
use editor::{Editor, EditorEvent};

/// How long a command waits for a server.
const RESPONSE_TIMEOUT_MS: i64 = 5_000;
/// How long the first prompt waits for the connection, so that it can show CONNECTED.
const FIRST_PROMPT_WAIT_MS: i64 = 20;
/// Commands that keep running while no server responds.
const COMMANDS_WITHOUT_TIMEOUT: [&str; 2] = ["watch", "top"];
/// Number of earlier commands that `history` lists.
const HISTORY: usize = 10;
/// The exit code of a command that a signal interrupted.
const INTERRUPTED: u8 = 130;

/// Executes commands on a session, and keeps their history.
pub struct Shell {
    cli: Cli,
    events: Events,
    history: Vec<String>,
    /// The exit code of the last command.
    code: u8,
    /// Signals that interrupt the running command.
    signals: mpsc::UnboundedReceiver<i32>,
}

/// Whether the shell reads another line or exits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Line,
    End,
}

impl Shell {
    /// Creates a shell for a session.
    pub fn new(cli: Cli, signals: mpsc::UnboundedReceiver<i32>) -> Shell {
        let events = cli.client.events();
        Shell { cli, events, history: Vec::new(), code: 0, signals }
    }

    /// Runs a single command, closes the session, and returns the exit code.
    pub async fn one(&mut self, words: &[String]) -> u8 {
        self.run(words).await;
        self.cli.client.close().await;
        self.code
    }

    /// Runs one command per line, and returns the exit code of the last one.
    pub async fn script(&mut self, mut lines: mpsc::Receiver<String>) -> u8 {
        while let Some(line) = lines.next().await {
            if self.line(&line).await == Next::End {
                break;
            }
        }
        self.cli.client.close().await;
        self.code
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
            if self.line(&line).await == Next::End {
                break;
            }
        }
        self.cli.client.close().await;
        Ok(self.code)
    }

    fn prompt(&self) -> String {
        let host = self.cli.target.to_string();
        format!("[zk: {host}({}) {}] ", self.cli.state(), self.history.len())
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
                Some(EditorEvent::Asks { parent, answer }) => {
                    let path = self.cli.path(&parent).unwrap_or_default();
                    let names = async { self.cli.client.children(&path, false).await.ok().flatten() };
                    let late = async {
                        self.cli.client.sleep_until(self.cli.client.now().plus(editor::COMPLETION_MS)).await;
                        None
                    };
                    // The editor may have timed out and dropped the receiver.
                    let _ = answer.send(future::or(names, late).await.unwrap_or_default());
                }
                Some(typed) => return typed,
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
            let Some(before) =
                number.and_then(|number| self.history.get(number)).filter(|line| !line.starts_with("redo"))
            else {
                self.fail(&"redo: expected a command number from history".into());
                return Next::Line;
            };
            line = before.clone();
            words = crate::words::words(&line);
        }
        self.history.push(line);
        match words[0].as_str() {
            "quit" | "exit" => return Next::End,
            "history" => {
                let first = self.history.len().saturating_sub(HISTORY + 1);
                self.history.iter().enumerate().skip(first).for_each(|(at, line)| outln!("{at} - {line}"));
            }
            _ => self.run(&words).await,
        }
        while let Some(event) = self.events.take() {
            if self.cli.prints_watches {
                outln!("{}", event_text(&self.cli, &event));
            }
        }
        Next::Line
    }

    async fn run(&mut self, words: &[String]) {
        let is_patient = COMMANDS_WITHOUT_TIMEOUT.contains(&words[0].as_str());
        let (client, target) = (self.cli.client.clone(), self.cli.target.to_string());
        let done = execute(&mut self.cli, words);
        let silence = async {
            if is_patient {
                return future::pending().await;
            }
            client.disconnected_for(RESPONSE_TIMEOUT_MS).await;
            let why = client.connect_error().map_or_else(String::new, |why| format!(" ({why})"));
            Err(format!("no server responds at {target}{why}").into())
        };
        let interrupted = async {
            self.signals.next().await;
            Err(CliError { code: INTERRUPTED, text: "interrupted".to_owned(), hint: None })
        };
        match future::or(done, future::or(silence, interrupted)).await {
            Ok(()) => self.code = 0,
            Err(problem) => self.fail(&problem),
        }
        if !self.cli.client.is_same(&client) {
            self.events = self.cli.client.events();
        }
        // Flush error messages, so that they appear before the next prompt.
        output::logging::flush();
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
