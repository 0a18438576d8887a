//! The way of lines to standard error: whoever has one leaves it here, and a thread of its own writes it.
//!
//! Flow       `push` -> the queue -> the writer's thread -> the descriptor;  `flush` before the process ends.
//! Invariant  `push` never waits for whoever reads, and never fails: a line that finds no room, or cannot be written, is
//!            dropped and counted. When lines get through again, one says how many did not.
//! Bound      `WAITING_BYTES_MAX` wait, and as many again are being written.
//! Absent     a lock of the standard library's: whoever writes to standard error by its own means is not held up.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

/// Some 30,000 lines: a burst at the level `trace` fits, while the disk or the reader has a hiccup.
const WAITING_BYTES_MAX: usize = 4 << 20;

/// How long the end of a process waits for a reader that stands still.
const FLUSH_LIMIT: Duration = Duration::from_secs(1);

/// Lines on their way.
pub struct Lines {
    state: Mutex<State>,
    /// There is something to write.
    filled: Condvar,
    /// There is nothing any more.
    emptied: Condvar,
    dropped: AtomicU64,
}

struct State {
    waiting: VecDeque<Box<[u8]>>,
    waiting_bytes: usize,
    is_writing: bool,
    has_writer: bool,
}

impl Lines {
    /// None yet; the thread starts with the first.
    pub const fn new() -> Lines {
        let state = State { waiting: VecDeque::new(), waiting_bytes: 0, is_writing: false, has_writer: false };
        Lines { state: Mutex::new(state), filled: Condvar::new(), emptied: Condvar::new(), dropped: AtomicU64::new(0) }
    }

    /// Lines that nobody will read.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Ordering::Relaxed)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a line, which ends with its newline.
    pub fn push(&'static self, line: &[u8]) {
        let mut state = self.state();
        if !state.has_writer {
            // Without its thread lines are dropped here, and the next one tries again.
            state.has_writer = thread::Builder::new().name("log-lines".to_owned()).spawn(|| self.write_all()).is_ok();
        }
        if !state.has_writer || state.waiting_bytes + line.len() > WAITING_BYTES_MAX {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            return;
        }
        state.waiting_bytes += line.len();
        state.waiting.push_back(line.into());
        self.filled.notify_one();
    }

    /// Waits until everything is written, but not long for a reader that stands still.
    pub fn flush(&self) {
        let is_busy = |state: &mut State| state.is_writing || !state.waiting.is_empty();
        // Either way the process goes on to its end.
        drop(self.emptied.wait_timeout_while(self.state(), FLUSH_LIMIT, is_busy));
    }

    /// The writer's life.
    fn write_all(&self) {
        let (mut told, mut is_torn) = (0, false);
        loop {
            let lines = self.take();
            let mut lost = 0;
            for line in &lines {
                lost += u64::from(write_line(line, &mut is_torn).is_err());
            }
            let dropped = self.dropped.fetch_add(lost, Ordering::Relaxed) + lost;
            // Behind what waits by now, as what was lost for want of room: this line stands where the others are missing.
            if lost == 0 && dropped > told {
                told = dropped;
                tell_lost(dropped);
            }
        }
    }

    /// Everything that waits, as soon as there is something.
    fn take(&self) -> VecDeque<Box<[u8]>> {
        let mut state = self.state();
        state.is_writing = false;
        if state.waiting.is_empty() {
            self.emptied.notify_all();
        }
        let is_empty = |state: &mut State| state.waiting.is_empty();
        let mut state = self.filled.wait_while(state, is_empty).unwrap_or_else(PoisonError::into_inner);
        state.is_writing = true;
        state.waiting_bytes = 0;
        std::mem::take(&mut state.waiting)
    }
}

/// Through the log itself, so that it looks like every other line. As an error: no level hides it that shows what was lost.
fn tell_lost(lost: u64) {
    tracing::error!(
        lost,
        "messages were lost since the start: standard error is full, closed, or was not read; look at what takes it"
    );
}

/// Writes a whole line. One that was cut off gets its newline before the next, which can be read then.
fn write_line(line: &[u8], is_torn: &mut bool) -> Result<(), Errno> {
    if *is_torn {
        write(b"\n")?;
        *is_torn = false;
    }
    let mut left = line;
    while !left.is_empty() {
        match write(left) {
            Ok(written) => left = &left[written..],
            Err(error) => {
                *is_torn = left.len() < line.len();
                return Err(error);
            }
        }
    }
    Ok(())
}

fn write(bytes: &[u8]) -> Result<usize, Errno> {
    let target = io::stderr();
    loop {
        match rustix::io::write(&target, bytes) {
            Ok(0) => return Err(Errno::IO),
            Err(Errno::INTR) => {}
            // Another process that has the same pipe or terminal has made it so.
            Err(Errno::AGAIN) => _ = poll(&mut [PollFd::new(&target, PollFlags::OUT)], None),
            done => return done,
        }
    }
}
