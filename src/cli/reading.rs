//! Reads the files that `cli` commands name: scripts, exported files and values. `-` names standard input.
//!
//! Invariant: no line or value longer than [`INPUT_LEN_MAX`] is held in memory.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use futures_channel::oneshot;

/// The longest line or value: enough for a base64 value at the largest `jute.maxbuffer` in practical use.
const INPUT_LEN_MAX: u64 = 96 << 20;

/// Set while a script is read from standard input. Commands cannot read it too.
static IS_STDIN_SCRIPT: AtomicBool = AtomicBool::new(false);

/// Reads UTF-8 text line by line, and skips byte order marks.
pub(super) struct TextLines<R> {
    reader: BufReader<R>,
    /// The number of the line that was read last, from 1.
    pub number: u64,
}

impl<R: Read> TextLines<R> {
    pub fn new(from: R) -> TextLines<R> {
        TextLines {
            reader: BufReader::new(from),
            number: 0,
        }
    }

    /// Returns the next line with its line ending. An error starts with the line's number.
    pub fn next(&mut self) -> Result<Option<String>, String> {
        self.number += 1;
        self.read()
            .map_err(|problem| format!("line {}: {problem}", self.number))
    }

    fn read(&mut self) -> Result<Option<String>, String> {
        let mut line = Vec::new();
        let read = self
            .reader
            .by_ref()
            .take(INPUT_LEN_MAX + 1)
            .read_until(b'\n', &mut line);
        read.map_err(|error| error.to_string())?;
        check_len(&line)?;
        if self.number == 1 && user_file::utf16_unit(&line).is_some() {
            return Err("the text is UTF-16; save the file as UTF-8".to_owned());
        }
        // A comment may have any encoding. In a script, a carriage return ends it.
        let start = if line.starts_with("\u{feff}".as_bytes()) { 3 } else { 0 };
        for part in line[start..]
            .split_mut(|byte| *byte == b'\r')
            .filter(|part| part.trim_ascii().starts_with(b"#"))
        {
            for byte in part.iter_mut().filter(|byte| !byte.is_ascii()) {
                *byte = b'?';
            }
        }
        let line = String::from_utf8(line).map_err(|error| {
            let at = error.utf8_error().valid_up_to();
            format!(
                "byte {} ({:#04x}) is not valid UTF-8; save the file as UTF-8",
                at + 1,
                error.as_bytes()[at]
            )
        })?;
        Ok((!line.is_empty()).then(|| line.trim_start_matches('\u{feff}').to_owned()))
    }
}

/// Returns standard input for reading a script, and reserves it.
pub(super) fn script_stdin() -> io::Stdin {
    IS_STDIN_SCRIPT.store(true, Ordering::Relaxed);
    io::stdin()
}

/// Returns standard input for a command to read.
pub(super) fn command_stdin() -> Result<io::Stdin, String> {
    if IS_STDIN_SCRIPT.load(Ordering::Relaxed) {
        return Err("standard input is the script itself: name a file instead of -".to_owned());
    }
    Ok(io::stdin())
}

/// Reads all bytes of a file.
pub(super) async fn read_file(name: &str) -> Result<Vec<u8>, String> {
    let name = name.to_owned();
    in_background(move || {
        let bytes = match name.as_str() {
            "-" => read_all(command_stdin()?),
            _ => File::open(&name).map_err(|error| error.to_string()).and_then(read_all),
        };
        bytes.map_err(|problem| format!("{name}: {problem}"))
    })
    .await
}

/// Runs `work` on another thread. A pipe can be slow, and meanwhile the session must stay alive and a signal must be
/// able to interrupt the command.
pub(super) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let (sender, result) = oneshot::channel();
    // The receiver is gone if the command was interrupted.
    let started = thread::Builder::new()
        .name("input".to_owned())
        .spawn(move || drop(sender.send(work())));
    started.map_err(|error| format!("cannot start a thread: {error}"))?;
    result.await.expect("the thread sends its result")
}

fn read_all(from: impl Read) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    from.take(INPUT_LEN_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| error.to_string())?;
    check_len(&bytes).map(|()| bytes)
}

fn check_len(bytes: &[u8]) -> Result<(), String> {
    if bytes.len() as u64 > INPUT_LEN_MAX {
        return Err(format!("longer than the limit of {} MiB", INPUT_LEN_MAX >> 20));
    }
    Ok(())
}
