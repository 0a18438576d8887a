//! Lines, one after the other: from a person, from a script, or one from the command line.
//!
//! Flow       a line -> words -> `commands` -> what was wrong, and events that came meanwhile -> the next line.
//! Threads    a person types on one of his own ([`editor`]), so that the session goes on living while he thinks.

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
use editor::{Editor, Typed};

/// How long a command waits for a server.
const ANSWER_MS: i64 = 5_000;
/// How long the first prompt waits for one, so that it can say that we are connected.
const FIRST_MS: i64 = 20;
/// Commands that go on when nobody answers.
const PATIENT: [&str; 2] = ["watch", "top"];
/// Lines that `history` shows.
const HISTORY: usize = 10;
/// The exit code of what was interrupted.
const INTERRUPTED: u8 = 130;

/// See the head of the file.
pub struct Shell {
    cli: Cli,
    events: Events,
    history: Vec<String>,
    /// Of the last command.
    code: u8,
    /// Signals that end a command.
    signals: mpsc::UnboundedReceiver<i32>,
}

/// Whether there is more to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Next {
    Line,
    End,
}

impl Shell {
    /// A shell on a session.
    pub fn new(cli: Cli, signals: mpsc::UnboundedReceiver<i32>) -> Shell {
        let events = cli.client.events();
        Shell { cli, events, history: Vec::new(), code: 0, signals }
    }

    /// Does what one command says, and gives the exit code.
    pub async fn one(&mut self, words: &[String]) -> u8 {
        self.run(words).await;
        self.cli.client.close().await;
        self.code
    }

    /// Does what lines say, and gives the exit code of the last command.
    pub async fn script(&mut self, mut lines: mpsc::Receiver<String>) -> u8 {
        while let Some(line) = lines.next().await {
            if self.line(&line).await == Next::End {
                break;
            }
        }
        self.cli.client.close().await;
        self.code
    }

    /// Does what a person types.
    ///
    /// # Errors
    /// When the terminal cannot be used.
    pub async fn interactive(&mut self) -> io::Result<u8> {
        let editor = Editor::start()?;
        let first = self.cli.client.now().plus(FIRST_MS);
        let connected = async { drop(self.cli.client.connected().await) };
        future::or(connected, self.cli.client.sleep_until(first)).await;
        loop {
            editor.prompt(self.prompt());
            let line = match self.typed(&editor).await {
                Typed::Line(line) => line,
                Typed::Interrupted => continue,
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

    /// What comes next from the person; completes paths and shows events meanwhile.
    async fn typed(&self, editor: &Editor) -> Typed {
        loop {
            let event = async {
                let event = self.events.next().await;
                if self.cli.prints_watches {
                    editor.show_above(event_text(&self.cli, &event));
                }
                None
            };
            match future::or(async { Some(editor.typed().await) }, event).await {
                Some(Typed::Asks { parent, answer }) => {
                    let path = self.cli.path(&parent).unwrap_or_default();
                    let names = async { self.cli.client.children(&path, false).await.ok().flatten() };
                    let late = async {
                        self.cli.client.sleep_until(self.cli.client.now().plus(editor::COMPLETION_MS)).await;
                        None
                    };
                    // Whoever does not wait any longer has dropped the other end.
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
                self.fail(&"redo: history shows the numbers that there are".into());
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
        let is_patient = PATIENT.contains(&words[0].as_str());
        let (client, target) = (self.cli.client.clone(), self.cli.target.to_string());
        let done = execute(&mut self.cli, words);
        let silence = async {
            if is_patient {
                return future::pending().await;
            }
            client.unserved_for(ANSWER_MS).await;
            let why = client.complaint().map_or_else(String::new, |why| format!(" ({why})"));
            Err(format!("no member answers at {target}{why}").into())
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
        // The next prompt comes behind what was said.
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
