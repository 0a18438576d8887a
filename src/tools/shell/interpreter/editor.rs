//! The interactive line editor, with history and completion. It runs on its own thread.
//!
//! The shell calls `prompt`, and receives the user's input as an [`EditorEvent`]. To complete a path, the editor
//! requests the children of a znode from the shell, which owns the session.
//!
//! Invariant: `addauth` lines contain passwords, and are never added to the editor's history.

use std::borrow::Cow;
use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::mpsc as blocking;
use std::time::{Duration, Instant};
use std::{env, fs, io, thread};

use anstream::AutoStream;
use futures_channel::{mpsc, oneshot};
use futures_lite::StreamExt;
use output::terminal::escape;
use output::{errln, outln};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustyline::completion::{Completer, Pair};
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::DefaultHistory;
use rustyline::validate::Validator;
use rustyline::{Context, ExternalPrinter, Helper};

use crate::operations::COMMANDS;
use crate::words::{is_blank, quoted};

/// How long a completion waits for its names even if the user has typed ahead.
const COMPLETION_WAIT_MIN: Duration = Duration::from_millis(250);
/// The interval at which a completion checks for its names.
const COMPLETION_POLL: Duration = Duration::from_millis(2);
/// Maximum number of completions offered.
const COMPLETIONS_MAX: usize = 1_000;
/// Maximum number of lines in the history file.
const HISTORY_MAX: usize = 1_000;

/// A message from the editor thread to the shell.
pub(crate) enum EditorEvent {
    /// The user entered these lines. A terminal that marks a paste delivers all of its lines at once.
    Lines(Vec<String>),
    /// The user discarded the line with Ctrl-C.
    Interrupted,
    /// The input has ended.
    End,
    /// The editor needs the children of a znode to complete a path.
    ListChildren {
        /// The znode's path.
        parent: String,
        /// The channel for the children's names. It is cancelled if the editor stops waiting.
        answer: oneshot::Sender<Vec<String>>,
    },
}

/// The shell's handle to the editor thread.
pub(crate) struct Editor {
    prompts: blocking::Sender<String>,
    events: RefCell<mpsc::UnboundedReceiver<EditorEvent>>,
    /// Prints above the line being edited. `None` if the terminal does not support that.
    printer: RefCell<Option<Box<dyn ExternalPrinter + Send>>>,
}

impl Editor {
    /// Starts the editor thread.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub(crate) fn start() -> io::Result<Editor> {
        let (prompts, prompt_receiver) = blocking::channel();
        let (printer_sender, printer) = blocking::channel();
        let (sender, events) = mpsc::unbounded();
        thread::Builder::new().name("editor".to_owned()).spawn(move || {
            let end = sender.clone();
            if let Err(error) = edit(&prompt_receiver, sender, printer_sender) {
                errln!("error: the terminal cannot be used: {error}");
            }
            // If the send fails, the shell has already exited.
            let _ = end.unbounded_send(EditorEvent::End);
        })?;
        Ok(Editor {
            prompts,
            events: RefCell::new(events),
            printer: RefCell::new(printer.recv().ok()),
        })
    }

    /// Shows `prompt` and starts reading a line.
    pub(crate) fn prompt(&self, prompt: String) {
        // If the thread has exited, it has already sent `End`.
        let _ = self.prompts.send(prompt);
    }

    /// Waits for the next event from the editor.
    #[expect(clippy::await_holding_refcell_ref, reason = "only one task waits for events")]
    pub(crate) async fn next_event(&self) -> EditorEvent {
        self.events.borrow_mut().next().await.unwrap_or(EditorEvent::End)
    }

    /// Prints `text` above the line being edited.
    pub(crate) fn show_above(&self, text: String) {
        match &mut *self.printer.borrow_mut() {
            // A failure to print cannot be reported anywhere.
            Some(printer) => drop(printer.print(escape(text.as_bytes()) + "\n")),
            None => outln!("{text}"),
        }
    }
}

/// Reads one line for each prompt, until the input ends or the shell exits.
fn edit(
    prompts: &blocking::Receiver<String>,
    events: mpsc::UnboundedSender<EditorEvent>,
    printer_sender: blocking::Sender<Box<dyn ExternalPrinter + Send>>,
) -> Result<(), ReadlineError> {
    let mut editor = create_editor(events.clone(), printer_sender)?;
    let history_path = prepare_history_file();
    if let Some(history_path) = &history_path {
        // The file does not exist on first use.
        let _ = editor.load_history(history_path);
    }

    while let Ok(prompt) = prompts.recv() {
        let text = match editor.readline(&prompt) {
            Ok(text) => text,
            Err(ReadlineError::Interrupted) => {
                // If the shell has exited, no further prompt arrives, and the loop ends.
                let _ = events.unbounded_send(EditorEvent::Interrupted);
                continue;
            }
            Err(ReadlineError::Eof) => break,
            Err(error) => return Err(error),
        };
        let lines: Vec<String> = text.split(['\r', '\n']).map(str::to_owned).collect();
        for line in lines.iter().filter(|line| belongs_in_history(line)) {
            editor.add_history_entry(line)?;
            if let Some(history_path) = &history_path {
                // Ignore errors, such as a read-only home directory.
                let _ = editor.append_history(history_path);
            }
        }
        if events.unbounded_send(EditorEvent::Lines(lines)).is_err() {
            break;
        }
    }
    Ok(())
}

/// Returns whether a line is worth keeping, and has no password. That of an `addauth` is just as secret if the command
/// is quoted, commented out, or pasted after other text.
fn belongs_in_history(line: &str) -> bool {
    !line.trim().is_empty() && !line.to_ascii_lowercase().contains("addauth")
}

/// Creates the line editor, and sends its printer if the terminal supports one.
fn create_editor(
    events: mpsc::UnboundedSender<EditorEvent>,
    printer_sender: blocking::Sender<Box<dyn ExternalPrinter + Send>>,
) -> Result<rustyline::Editor<ShellHelper, DefaultHistory>, ReadlineError> {
    let settings = rustyline::Config::builder()
        .max_history_size(HISTORY_MAX)?
        .auto_add_history(false)
        .build();
    let mut editor = rustyline::Editor::with_config(settings)?;
    if let Ok(printer) = editor.create_external_printer() {
        // `Editor::start` is waiting for the printer, so the send cannot fail.
        let _ = printer_sender.send(Box::new(printer));
    }
    // Unblock `Editor::start` if there is no printer.
    drop(printer_sender);

    let has_colours = AutoStream::choice(&io::stdout()) != anstream::ColorChoice::Never;
    editor.set_helper(Some(ShellHelper { events, has_colours }));
    Ok(editor)
}

/// Returns the path of the history file in the XDG state directory, and creates its parent.
fn prepare_history_file() -> Option<PathBuf> {
    let state = match env::var_os("XDG_STATE_HOME").map(PathBuf::from) {
        Some(path) if path.is_absolute() => path,
        _ => PathBuf::from(env::var_os("HOME")?).join(".local/state"),
    };
    let folder = state.join("ringkeeper");
    fs::create_dir_all(&folder).ok()?;
    Some(folder.join("history"))
}

/// Completes commands, and paths from the live tree.
struct ShellHelper {
    events: mpsc::UnboundedSender<EditorEvent>,
    has_colours: bool,
}

impl ShellHelper {
    /// Returns the paths that start with `word`, or none if it is not an absolute path.
    fn complete_path(&self, word: &str) -> Vec<Pair> {
        if !word.starts_with('/') {
            return Vec::new();
        }
        let (parent, prefix) = word.rsplit_once('/').expect("the word starts with a slash");

        let mut names = self.children(if parent.is_empty() { "/" } else { parent });
        // No valid name has a control character, and the editor would print it unescaped.
        names.retain(|name| name.starts_with(prefix) && !name.contains(char::is_control));
        names.sort_unstable();
        names.truncate(COMPLETIONS_MAX);

        let base = parent.trim_end_matches('/');
        let candidate = |name: String| Pair {
            replacement: quoted(&format!("{base}/{name}")),
            display: name,
        };
        names.into_iter().map(candidate).collect()
    }

    /// Asks the shell for the children of a znode. Returns none if the user stops waiting, and presses another key.
    fn children(&self, parent: &str) -> Vec<String> {
        let (answer, mut names) = oneshot::channel();
        let request = EditorEvent::ListChildren {
            parent: parent.to_owned(),
            answer,
        };
        if self.events.unbounded_send(request).is_err() {
            return Vec::new();
        }

        let began = Instant::now();
        loop {
            match names.try_recv() {
                Ok(Some(names)) => return names,
                Ok(None) if began.elapsed() < COMPLETION_WAIT_MIN || !has_input() => thread::sleep(COMPLETION_POLL),
                Ok(None) | Err(oneshot::Canceled) => return Vec::new(),
            }
        }
    }
}

/// Returns whether the terminal has unread keys, or has been closed.
fn has_input() -> bool {
    let stdin = io::stdin();
    let mut terminal = [PollFd::new(&stdin, PollFlags::IN)];
    poll(&mut terminal, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
}

/// Returns the commands whose names start with `prefix`.
fn complete_command(prefix: &str) -> Vec<Pair> {
    COMMANDS
        .iter()
        .filter(|command| command.name.starts_with(prefix))
        .map(|command| Pair {
            display: command.name.to_owned(),
            replacement: format!("{} ", command.name),
        })
        .collect()
}

impl Completer for ShellHelper {
    type Candidate = Pair;

    fn complete(&self, line: &str, cursor: usize, _: &Context<'_>) -> rustyline::Result<(usize, Vec<Pair>)> {
        let start = line[..cursor].rfind(is_blank).map_or(0, |blank| blank + 1);
        let word = &line[start..cursor];
        let is_first_word = line[..start].trim().is_empty();
        let candidates = if is_first_word {
            complete_command(word)
        } else {
            self.complete_path(word)
        };
        Ok((start, candidates))
    }
}

impl Highlighter for ShellHelper {
    fn highlight_prompt<'b, 's: 'b, 'p: 'b>(&'s self, prompt: &'p str, _: bool) -> Cow<'b, str> {
        if self.has_colours {
            Cow::Owned(format!("\x1b[2m{prompt}\x1b[0m"))
        } else {
            Cow::Borrowed(prompt)
        }
    }
}

impl Hinter for ShellHelper {
    type Hint = String;
}

impl Validator for ShellHelper {}

impl Helper for ShellHelper {}
