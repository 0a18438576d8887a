//! The trace of a run: one readable line per significant event, and a fingerprint of all events.
//!
//! The world hashes every event into the fingerprint (`mark`). Lines (`note`) are formatted only if the requested
//! detail includes them.
//!
//! Invariant: two runs with the same fingerprint had the same events at the same times. Recording a trace never affects
//! the run.

use std::cell::Cell;
use std::collections::VecDeque;
use std::fmt;
use std::hash::{Hash, Hasher};

use crate::schedule::{MILLI, Micros};

/// How much of a trace is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    /// Only the fingerprint. This is the fastest, for running thousands of seeds.
    Nothing,
    /// Faults, and the nodes' reports and notes.
    Notes,
    /// Every message as well.
    Messages,
}

/// The maximum number of lines in a trace. The oldest lines are dropped.
const LINES_MAX: usize = 100_000;

/// The number of lines that are printed for a failing seed. The failure is at the end of the trace.
pub const TAIL_LINES: usize = 120;

/// The trace of one run.
#[derive(Debug)]
pub struct Trace {
    detail: Detail,
    lines: VecDeque<String>,
    fingerprint: Fingerprint,
    events: u64,
}

impl Trace {
    /// Creates an empty trace.
    pub fn new(detail: Detail) -> Self {
        Self {
            detail,
            lines: VecDeque::new(),
            fingerprint: Fingerprint::default(),
            events: 0,
        }
    }

    /// Takes the trace of the run whose panic this thread has just caught. It is empty if the run had not begun.
    pub fn of_panicked_run() -> Self {
        UNWOUND.take().unwrap_or_else(|| Self::new(Detail::Nothing))
    }

    /// Hashes an event into the fingerprint.
    pub fn mark(&mut self, at: Micros, event: &impl Hash) {
        self.events += 1;
        at.hash(&mut self.fingerprint);
        event.hash(&mut self.fingerprint);
    }

    /// Adds a line if the trace records this level of detail. `node` is `None` for events of the world itself.
    pub fn note(&mut self, detail: Detail, at: Micros, node: Option<usize>, line: impl FnOnce() -> String) {
        if self.detail < detail {
            return;
        }
        if self.lines.len() == LINES_MAX {
            self.lines.pop_front();
        }

        let source = match node {
            Some(node) => format!("n{node}"),
            None => "*".to_owned(),
        };
        let line = format!("{:>7}.{:03} {source:>3}  {}", at / MILLI, at % MILLI, line());
        self.lines.push_back(line);
    }

    /// Returns whether lines of this level of detail are recorded.
    pub fn wants(&self, detail: Detail) -> bool {
        self.detail >= detail
    }

    /// Returns the hash of all marked events.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint.finish()
    }

    /// Returns the number of marked events.
    pub fn events(&self) -> u64 {
        self.events
    }

    /// Returns the last `count` lines.
    pub fn tail(&self, count: usize) -> impl Iterator<Item = &str> {
        self.lines
            .iter()
            .skip(self.lines.len().saturating_sub(count))
            .map(String::as_str)
    }
}

thread_local! {
    /// The trace of the last run that panicked on this thread.
    static UNWOUND: Cell<Option<Trace>> = const { Cell::new(None) };
}

/// A run that panics cannot return its trace, so it is kept for [`Trace::of_panicked_run`].
impl Drop for Trace {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let kept = Trace {
                lines: std::mem::take(&mut self.lines),
                ..*self
            };
            // Dropping the earlier trace during this panic would run this method again, so that trace is leaked
            // instead.
            std::mem::forget(UNWOUND.replace(Some(kept)));
        }
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for line in &self.lines {
            writeln!(f, "{line}")?;
        }
        Ok(())
    }
}

/// A fast hasher whose output is the same on every platform: a rotate and a multiply per word, with a final mixing
/// step.
#[derive(Clone, Copy, Debug, Default)]
pub struct Fingerprint {
    state: u64,
}

impl Hasher for Fingerprint {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }

        // The leading 1 distinguishes remainders that differ only in their length.
        let last_word = rest.iter().fold(1, |word, byte| word << 8 | u64::from(*byte));
        self.write_u64(last_word);
    }

    fn write_u8(&mut self, value: u8) {
        self.write_u64(value.into());
    }

    fn write_u32(&mut self, value: u32) {
        self.write_u64(value.into());
    }

    fn write_usize(&mut self, value: usize) {
        self.write_u64(value as u64);
    }

    fn write_u64(&mut self, value: u64) {
        // An odd constant with well-distributed bits: 2^64 divided by the golden ratio.
        self.state = (self.state.rotate_left(23) ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }

    fn finish(&self) -> u64 {
        let mixed = (self.state ^ (self.state >> 32)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed ^ (mixed >> 29)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fingerprint_depends_on_event_order() {
        let fingerprint = |events: [u64; 2]| {
            let mut trace = Trace::new(Detail::Nothing);
            for event in events.iter() {
                trace.mark(1, event);
            }
            trace.fingerprint()
        };

        assert_eq!(fingerprint([1, 2]), fingerprint([1, 2]));
        assert_ne!(fingerprint([1, 2]), fingerprint([2, 1]));
    }

    #[test]
    fn lines_are_formatted_only_when_recorded() {
        let mut trace = Trace::new(Detail::Notes);
        trace.note(Detail::Messages, 1, None, || {
            unreachable!("this level of detail is not recorded")
        });
        trace.note(Detail::Notes, 12_345, Some(3), || "votes".to_owned());
        assert_eq!(trace.to_string(), "     12.345  n3  votes\n");
    }
}
