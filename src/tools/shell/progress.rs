//! Shows on stderr how far a command has come, if that is a terminal.
//!
//! Invariant: the count of znodes that have been read is never on the screen while a result is printed.

use std::cell::RefCell;
use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use rustix::fs::{FileType, fstat};

/// How long a command reads without any output before it shows its count.
const SILENCE: Duration = Duration::from_secs(1);

/// Creates a progress counter, which is visible only on a terminal.
pub(crate) fn progress(label: &'static str) -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    bar.set_style(indicatif::ProgressStyle::with_template("{prefix}{msg} {pos}").expect("the template is valid"));
    bar.set_message(label);
    bar
}

/// Counts the znodes that the current command reads, if that has [started](ReadProgress::start) a count.
#[derive(Default)]
pub(crate) struct ReadProgress {
    count: RefCell<Option<Count>>,
}

/// Ends a count and removes it from the screen when it is dropped.
#[must_use]
pub(crate) struct Counting<'p> {
    progress: &'p ReadProgress,
}

/// The count of one command.
struct Count {
    znode_count: u64,
    /// Whether results may reach the screen, directly or through a pipe.
    shares_screen: bool,
    /// When the count started, or a result last reached the screen.
    silent_since: Instant,
    /// The counter, while it is on the screen.
    bar: Option<ProgressBar>,
}

impl ReadProgress {
    /// Starts a count. There is none if JSON goes to a terminal, which may lead to a program, as under `docker exec -t`.
    pub(crate) fn start(&self, as_json: bool) -> Counting<'_> {
        let is_json_on_terminal = as_json && io::stdout().is_terminal();
        if io::stderr().is_terminal() && !is_json_on_terminal {
            let output_type = fstat(io::stdout()).map(|stat| FileType::from_raw_mode(stat.st_mode));
            self.count.replace(Some(Count {
                znode_count: 0,
                shares_screen: output_type != Ok(FileType::RegularFile),
                silent_since: Instant::now(),
                bar: None,
            }));
        }
        Counting { progress: self }
    }

    /// Counts one znode.
    pub(crate) fn on_znode(&self) {
        let Some(count) = &mut *self.count.borrow_mut() else {
            return;
        };
        count.znode_count += 1;
        if count.silent_since.elapsed() >= SILENCE {
            let bar = count.bar.get_or_insert_with(|| progress("read"));
            bar.set_position(count.znode_count);
        }
    }

    /// Makes room for a result that is about to be printed.
    pub(crate) fn before_output(&self) {
        if let Some(count) = &mut *self.count.borrow_mut()
            && count.shares_screen
        {
            count.hide();
        }
    }
}

impl Count {
    fn hide(&mut self) {
        self.silent_since = Instant::now();
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
    }
}

impl Drop for Counting<'_> {
    fn drop(&mut self) {
        if let Some(mut count) = self.progress.count.take() {
            count.hide();
        }
    }
}
