//! The numbered commands that `history` lists and `redo` repeats.

use std::collections::VecDeque;

/// The maximum memory for stored commands. The oldest are dropped, so that an endless script does not exhaust memory.
const BYTES_MAX: usize = 16 << 20;
/// Number of commands that `history` lists, including itself.
const LISTED: usize = 11;

/// The most recent commands. The first one of a session has the number 0.
#[derive(Default)]
pub(super) struct History {
    lines: VecDeque<String>,
    /// How many commands were dropped, which is also the number of the first one in `lines`.
    dropped: usize,
    /// The memory that `lines` use.
    bytes: usize,
}

impl History {
    /// Returns the number that the next command gets.
    pub(crate) fn next_number(&self) -> usize {
        self.dropped + self.lines.len()
    }

    /// Adds a command, and drops the oldest ones that exceed [`BYTES_MAX`].
    pub(crate) fn push(&mut self, line: String) {
        let size = |line: &String| size_of::<String>() + line.len();
        self.bytes += size(&line);
        self.lines.push_back(line);
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= size(&oldest);
            self.dropped += 1;
        }
    }

    /// Returns the command with this number, unless it has been dropped.
    pub(crate) fn get(&self, number: usize) -> Option<&String> {
        self.lines.get(number.checked_sub(self.dropped)?)
    }

    /// Returns the last commands with their numbers.
    pub(crate) fn recent(&self) -> impl Iterator<Item = (usize, &String)> {
        (self.dropped..)
            .zip(&self.lines)
            .skip(self.lines.len().saturating_sub(LISTED))
    }
}
