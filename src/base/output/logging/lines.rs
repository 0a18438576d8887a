//! A queue of lines for standard error, written by a dedicated thread.
//!
//! Invariant: `push` never waits for the reader and never fails. A line that does not fit in the queue or cannot be
//! written is dropped and counted. When writing works again, the count is logged.
//!
//! While the thread cannot be started, `push` writes what the reader can take at once. The line that explains such a
//! failed start would otherwise be lost.
//!
//! At most `WAITING_BYTES_MAX` bytes are queued, and as many again are being written. The standard library's lock on
//! standard error is not taken, so other writers are not blocked.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use std::{io, iter, thread};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

/// The maximum size of the queued lines in bytes: about 30,000 lines. That is enough for a burst at level `trace` while
/// the disk or the reader stalls briefly.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// How long an exiting process waits for a stalled reader.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// How many bytes a pipe takes in one piece, and without blocking if it is ready for writing.
const PIPE_BUF: usize = 4096;

/// The queue of lines to be written.
pub(crate) struct LineQueue {
    state: Mutex<State>,
    /// Signalled when there are lines to write.
    filled: Condvar,
    /// Signalled when all lines have been written.
    emptied: Condvar,
    dropped: AtomicU64,
}

struct State {
    waiting: VecDeque<Box<[u8]>>,
    waiting_bytes: usize,
    is_writing: bool,
    has_writer: bool,
    /// Whether the last line that was written without the thread is incomplete.
    is_torn: bool,
}

impl LineQueue {
    /// Creates an empty queue. The writer thread starts with the first line.
    pub(crate) const fn new() -> LineQueue {
        let state = State {
            waiting: VecDeque::new(),
            waiting_bytes: 0,
            is_writing: false,
            has_writer: false,
            is_torn: false,
        };
        LineQueue {
            state: Mutex::new(state),
            filled: Condvar::new(),
            emptied: Condvar::new(),
            dropped: AtomicU64::new(0),
        }
    }

    /// Returns the number of dropped lines.
    pub(crate) fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues one or more lines, which must end with a newline.
    pub(crate) fn push(&'static self, lines: &[u8]) {
        let mut state = self.state();
        if !state.has_writer {
            // If the thread cannot start, the next line tries again.
            let is_torn = state.is_torn;
            let writer = thread::Builder::new().name("log-lines".to_owned());
            state.has_writer = writer.spawn(move || self.run_writer(is_torn)).is_ok();
        }
        if !state.has_writer {
            let lost = write_lines(lines, &mut state.is_torn, write_if_ready);
            self.dropped.fetch_add(lost, Ordering::Relaxed);
            return;
        }
        if state.waiting_bytes + lines.len() > WAITING_BYTES_MAX {
            self.dropped.fetch_add(count_lines(lines), Ordering::Relaxed);
            return;
        }

        // A notification is a system call, and only a writer that has run out of lines needs one.
        let is_writer_asleep = !state.is_writing && state.waiting.is_empty();
        state.waiting_bytes += lines.len();
        state.waiting.push_back(lines.into());
        drop(state);
        if is_writer_asleep {
            self.filled.notify_one();
        }
    }

    /// Waits until all lines are written, for at most [`FLUSH_TIMEOUT`].
    pub(crate) fn flush(&self) {
        let is_busy = |state: &mut State| state.is_writing || !state.waiting.is_empty();
        // The process exits whether or not this times out.
        drop(self.emptied.wait_timeout_while(self.state(), FLUSH_TIMEOUT, is_busy));
    }

    /// The main loop of the writer thread.
    fn run_writer(&self, mut is_torn: bool) {
        let mut reported = 0;
        loop {
            let mut lost = 0;
            for lines in self.take() {
                lost += write_lines(&lines, &mut is_torn, write);
            }

            let dropped = self.dropped.fetch_add(lost, Ordering::Relaxed) + lost;
            // The report is queued after the lines now waiting, which is where the dropped lines would have been.
            if lost == 0 && dropped > reported {
                reported = dropped;
                report_lost(dropped);
            }
        }
    }

    /// Waits until lines are queued, and takes them all.
    fn take(&self) -> VecDeque<Box<[u8]>> {
        let mut state = self.state();
        state.is_writing = false;
        if state.waiting.is_empty() {
            self.emptied.notify_all();
        }
        let is_empty = |state: &mut State| state.waiting.is_empty();
        let mut state = self
            .filled
            .wait_while(state, is_empty)
            .unwrap_or_else(PoisonError::into_inner);
        state.is_writing = true;
        state.waiting_bytes = 0;
        std::mem::take(&mut state.waiting)
    }
}

/// Reports dropped lines through the log, so that the report has the usual format. It is an error, so that no level
/// except `off` hides it.
fn report_lost(lost: u64) {
    tracing::error!(
        lost,
        "messages were lost since startup: standard error is full, closed or not being read; check the process \
         or file that receives it"
    );
}

/// Writes `lines` with `write`, and returns how many of them were lost.
fn write_lines(lines: &[u8], is_torn: &mut bool, write: fn(&[u8]) -> Result<usize, Errno>) -> u64 {
    let mut lost = 0;
    for piece in pieces(lines) {
        if write_piece(piece, is_torn, write).is_err() {
            lost += count_lines(piece);
        }
    }
    lost
}

/// Divides `lines` into pieces of whole lines. Only a single line can be longer than [`PIPE_BUF`], so another process
/// that shares the pipe cannot write into the middle of a shorter one.
fn pieces(mut lines: &[u8]) -> impl Iterator<Item = &[u8]> {
    iter::from_fn(move || {
        let is_newline = |byte: &u8| *byte == b'\n';
        let fitting = &lines[..lines.len().min(PIPE_BUF)];
        let last = fitting.iter().rposition(is_newline);
        let last = last.or_else(|| lines.iter().position(is_newline));
        let (piece, rest) = lines.split_at(last.map_or(lines.len(), |at| at + 1));
        lines = rest;
        (!piece.is_empty()).then_some(piece)
    })
}

fn count_lines(lines: &[u8]) -> u64 {
    lines.iter().filter(|byte| **byte == b'\n').count() as u64
}

/// Writes a whole piece with `write`. If the previous one was only partly written, a newline is written first.
fn write_piece(piece: &[u8], is_torn: &mut bool, write: fn(&[u8]) -> Result<usize, Errno>) -> Result<(), Errno> {
    if *is_torn {
        write(b"\n")?;
        *is_torn = false;
    }
    let mut remaining = piece;
    while !remaining.is_empty() {
        match write(remaining) {
            Ok(written) => remaining = &remaining[written..],
            Err(error) => {
                *is_torn = remaining.len() < piece.len();
                return Err(error);
            }
        }
    }
    Ok(())
}

/// Writes the start of `bytes`, or fails if that would wait for the reader.
fn write_if_ready(bytes: &[u8]) -> Result<usize, Errno> {
    let target = io::stderr();
    let no_wait = Timespec::default();
    if poll(&mut [PollFd::new(&target, PollFlags::OUT)], Some(&no_wait))? == 0 {
        return Err(Errno::AGAIN);
    }
    write(&bytes[..bytes.len().min(PIPE_BUF)])
}

fn write(bytes: &[u8]) -> Result<usize, Errno> {
    let target = io::stderr();
    loop {
        match rustix::io::write(&target, bytes) {
            Ok(0) => return Err(Errno::IO),
            Err(Errno::INTR) => {}
            // Another process that shares the pipe or terminal has made it non-blocking.
            Err(Errno::AGAIN) => _ = poll(&mut [PollFd::new(&target, PollFlags::OUT)], None),
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_piece_has_whole_lines_and_fits_into_a_pipe_unless_it_is_one_line() {
        let line = |len: usize| "x".repeat(len - 1) + "\n";
        let lines = line(1000).repeat(5) + &line(5000) + &line(10);
        let lens: Vec<usize> = pieces(lines.as_bytes()).map(<[u8]>::len).collect();
        assert_eq!(lens, [4000, 1000, 5000, 10]);
    }
}
