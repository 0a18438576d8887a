//! Runs the `console` blocks of a documentation page, and compares the output with the page.
//!
//! A command follows `$ `. Its output is on the lines below, with stdout and stderr combined as in a terminal.
//!
//! A page names hosts and files that a test does not have. An *alias* replaces such a text in each command, and
//! restores it in the output. Values that differ between runs are declared with [`Transcript::varying`]. Both change
//! the widths of columns, so the amount of white space is then not compared. A test can act between two commands:
//!
//! ```text
//! let mut ensemble = Ensemble::start(..);
//! let mut transcript = Transcript::section(binary, "operating/ensembles.md", "Moving leadership").on(&ensemble);
//! transcript.run_next();
//! ensemble.kill(0);
//! transcript.repeat_next();
//! transcript.finish();
//! ```

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use regex::Regex;
use tempfile::TempDir;

use crate::checkout;
use crate::command::run;
use crate::ensemble::Ensemble;

/// How long a command may take, or be repeated. Only a hang comes close to it.
const LIMIT: Duration = Duration::from_secs(120);
/// The pause before a command is repeated.
const POLL: Duration = Duration::from_millis(50);
/// The host names of members in the docs, in the order of their server ids.
const HOSTS: [&str; 5] = [
    "one.example",
    "two.example",
    "three.example",
    "four.example",
    "five.example",
];
/// The default server of a command, unless the test sets one. The name never resolves.
const NO_SERVER: &str = "unset.invalid:2181";

/// The commands of a page that have not run yet.
#[derive(Debug)]
pub struct Transcript {
    examples: VecDeque<Example>,
    binary: PathBuf,
    directory: TempDir,
    server: String,
    aliases: Vec<Alias>,
    varying: Vec<Regex>,
}

/// A command of the page with its documented output.
#[derive(Clone, Debug)]
struct Example {
    command: String,
    output: String,
}

/// A text in the page, and the text that it stands for in this test.
#[derive(Debug)]
struct Alias {
    documented: String,
    real: String,
}

impl Transcript {
    /// Reads all commands of `page` in docs/. They run `binary` as `ringkeeper`, in an empty directory.
    ///
    /// # Panics
    /// If the page has no command.
    pub fn page(binary: impl Into<PathBuf>, page: &str) -> Transcript {
        Transcript::parse(binary.into(), &read(page))
    }

    /// Like [`page`](Transcript::page), for the section `## heading`.
    ///
    /// # Panics
    /// If the section is missing or has no command.
    pub fn section(binary: impl Into<PathBuf>, page: &str, heading: &str) -> Transcript {
        let text = read(page);
        let section = text
            .split("\n## ")
            .find(|section| section.lines().next() == Some(heading))
            .unwrap_or_else(|| panic!("{page} has no section {heading:?}"));
        Transcript::parse(binary.into(), section)
    }

    fn parse(binary: PathBuf, text: &str) -> Transcript {
        let examples = parse_examples(text);
        assert!(!examples.is_empty(), "there is no command to run in\n{text}");
        let directory = TempDir::with_prefix("ringkeeper-test-").expect("a temporary directory can be made");
        Transcript {
            examples,
            binary,
            directory,
            server: NO_SERVER.into(),
            aliases: Vec::new(),
            varying: Vec::new(),
        }
    }

    /// Sets `RINGKEEPER_CONNECT`, for commands without `--server`.
    #[must_use]
    pub fn server(self, connect_string: impl ToString) -> Transcript {
        Transcript {
            server: connect_string.to_string(),
            ..self
        }
    }

    /// Runs the commands against `ensemble`. Member 1 is `one.example`, with ZooKeeper's usual ports 2181, 2888:3888
    /// and 8080, and so on. It is also the default server.
    #[must_use]
    pub fn on(mut self, ensemble: &Ensemble) -> Transcript {
        for (index, host) in HOSTS.iter().enumerate().take(ensemble.size()) {
            let election_port = ensemble.election_address(index).port();
            let peer = format!("{}:{election_port}", ensemble.quorum_address(index));
            self = self.alias(&format!("{host}:2181"), ensemble.address(index));
            self = self.alias(&format!("{host}:2888:3888"), peer);
            if ensemble.has_admin_port() {
                self = self.alias(&format!("{host}:8080"), ensemble.admin_address(index));
            }
        }
        self.server(ensemble.address(0))
    }

    /// Makes the text `documented` stand for `real`. Aliases are applied in the order of their definition.
    #[must_use]
    pub fn alias(mut self, documented: &str, real: impl ToString) -> Transcript {
        self.aliases.push(Alias {
            documented: documented.to_owned(),
            real: real.to_string(),
        });
        self
    }

    /// Ignores every match of the regular expression `pattern`, in the page and in the output.
    ///
    /// # Panics
    /// If the pattern is invalid.
    #[must_use]
    pub fn varying(mut self, pattern: &str) -> Transcript {
        self.varying.push(Regex::new(pattern).expect("the pattern is valid"));
        self
    }

    /// Returns the working directory of the commands.
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Runs the next command once, and returns its real output.
    ///
    /// # Panics
    /// If the output differs from the page.
    pub fn run_next(&mut self) -> String {
        self.run_next_until(Instant::now())
    }

    /// Repeats the next command until it prints the documented output, as after an election. Returns the real output.
    ///
    /// # Panics
    /// On timeout.
    pub fn repeat_next(&mut self) -> String {
        self.run_next_until(Instant::now() + LIMIT)
    }

    /// Checks the next command and its output without running it. The test has run `command` itself, for example in
    /// the background.
    ///
    /// # Panics
    /// If the command or the output differs from the page.
    pub fn check_next(&mut self, command: &str, output: &str) {
        let example = self.examples.pop_front().expect("the page has another command");
        assert_eq!(example.command, command);

        let found = self.comparable(&self.as_documented(output));
        let expected = self.comparable(&example.output);
        assert_eq!(found, expected, "$ {command}\n{output}");
    }

    /// Runs each of the remaining commands once.
    ///
    /// # Panics
    /// If an output differs from the page.
    pub fn finish(&mut self) {
        while !self.examples.is_empty() {
            self.run_next();
        }
    }

    fn run_next_until(&mut self, deadline: Instant) -> String {
        let example = self.examples.front().cloned().expect("the page has another command");
        let expected = self.comparable(&example.output);
        loop {
            let output = self.execute(&example.command);
            let is_expected = self.comparable(&self.as_documented(&output)) == expected;
            if is_expected || Instant::now() >= deadline {
                self.check_next(&example.command, &output);
                return output;
            }
            thread::sleep(POLL);
        }
    }

    /// Runs a documented command in a shell, and returns its real output.
    fn execute(&self, command: &str) -> String {
        let command = self.as_real(command);
        let binary_folder = self.binary.parent().expect("the binary is in a directory").display();
        let search_path = env::var("PATH").expect("PATH is set");

        let mut shell = Command::new("sh");
        shell
            .args(["-c", &format!("exec 2>&1; {command}")])
            .current_dir(self.directory())
            .env("PATH", format!("{binary_folder}:{search_path}"))
            .env("RINGKEEPER_CONNECT", &self.server)
            // Logging is off, because log lines contain timestamps.
            .env("RINGKEEPER_LOG", "off");
        run(&mut shell, LIMIT).stdout
    }

    fn as_real(&self, command: &str) -> String {
        let mut text = command.to_owned();
        for alias in &self.aliases {
            text = text.replace(&alias.documented, &alias.real);
        }
        text
    }

    fn as_documented(&self, output: &str) -> String {
        let mut text = output.to_owned();
        for alias in &self.aliases {
            text = text.replace(&alias.real, &alias.documented);
        }
        text
    }

    /// Masks the varying values. If aliases or such values change the widths of columns, also collapses white space.
    fn comparable(&self, text: &str) -> String {
        if self.aliases.is_empty() && self.varying.is_empty() {
            return text.trim_end().to_owned();
        }

        let mut text = text.to_owned();
        for pattern in &self.varying {
            text = pattern.replace_all(&text, "*").into_owned();
        }
        let lines: Vec<String> = text.trim_end().lines().map(collapse_white_space).collect();
        lines.join("\n")
    }
}

fn read(page: &str) -> String {
    let path = checkout::path("docs").join(page);
    fs::read_to_string(path).expect("the page is in the repository")
}

/// Returns the commands in the `console` blocks of `text`.
fn parse_examples(text: &str) -> VecDeque<Example> {
    let mut examples = VecDeque::new();
    let mut is_console = false;
    for line in text.lines() {
        if line.starts_with("```") {
            is_console = line == "```console";
            continue;
        }
        if !is_console {
            continue;
        }

        if let Some(command) = line.strip_prefix("$ ") {
            examples.push_back(Example {
                command: command.to_owned(),
                output: String::new(),
            });
        } else if let Some(example) = examples.back_mut() {
            example.output.push_str(line);
            example.output.push('\n');
        } else {
            panic!("output without a command: {line}");
        }
    }
    examples
}

fn collapse_white_space(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    words.join(" ")
}
