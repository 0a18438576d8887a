//! What the program answers, on standard output. Standard error has the log and complaints.

use std::fmt;
use std::io::{self, ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::errln;

/// Whether an answer could not be written.
static IS_ANSWER_LOST: AtomicBool = AtomicBool::new(false);
/// Whether whoever read it has seen enough, as `head` does.
static IS_READER_GONE: AtomicBool = AtomicBool::new(false);

/// What `println!` does: a line of an answer. One that cannot be written is complained of, and counts in the exit code.
pub fn answer(line: fmt::Arguments<'_>) {
    note(print(format!("{line}\n")));
}

fn note(printed: Result<(), String>) {
    if let Err(complaint) = printed {
        // The rest of the answer has the same fate.
        if !IS_ANSWER_LOST.swap(true, Ordering::Relaxed) {
            errln!("error: {complaint}");
        }
    }
}

/// Whether some of the answer is lost.
pub fn is_answer_lost() -> bool {
    IS_ANSWER_LOST.load(Ordering::Relaxed)
}

/// Whether nobody reads any more: what answers without an end is to end then.
pub fn is_reader_gone() -> bool {
    IS_READER_GONE.load(Ordering::Relaxed)
}

/// Prints what somebody has stored, as it is, and a newline behind it where it has none.
pub fn print_item(item: &[u8]) {
    let end: &[u8] = if item.ends_with(b"\n") { b"" } else { b"\n" };
    note(print([item, end].concat()));
}

/// Writes an answer to standard output.
pub fn print(text: impl AsRef<[u8]>) -> Result<(), String> {
    let mut out = io::stdout().lock();
    // Without the flush a last line that has no newline would be lost in silence.
    match out.write_all(text.as_ref()).and_then(|()| out.flush()) {
        Ok(()) => Ok(()),
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            IS_READER_GONE.store(true, Ordering::Relaxed);
            Ok(())
        }
        Err(error) => Err(format!("cannot write the answer: {error}")),
    }
}
