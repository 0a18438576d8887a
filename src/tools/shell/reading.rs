//! Reads the files that `cli` commands name: scripts, exported files and values. `-` names standard input.
//!
//! Invariant: no line or value longer than [`INPUT_LEN_MAX`] is held in memory.

use std::io::{self, BufRead, BufReader, Read};
use std::thread;

use futures_channel::oneshot;
use user_file::{Utf16Error, dash};

use crate::failure::CliError;

/// The longest line or value: enough for a base64 value at the largest `jute.maxbuffer` in practical use.
const INPUT_LEN_MAX: u64 = 96 << 20;

/// The longest command or imported line, apart from a znode's data. By default, servers accept no longer request.
pub(super) const METADATA_LEN_MAX: usize = 1 << 20;

/// Why an input cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum InputError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("longer than the limit of {} MiB", INPUT_LEN_MAX >> 20)]
    TooLong,
    #[error(transparent)]
    Utf16(#[from] Utf16Error),
    #[error("byte {position} ({byte:#04x}) is not valid UTF-8; save the file as UTF-8")]
    NotUtf8 { position: usize, byte: u8 },
}

/// A line that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("line {number}: {source}")]
pub(super) struct LineError {
    number: u64,
    source: InputError,
}

/// Reads UTF-8 text line by line, and skips byte order marks. A comment may have any encoding.
pub(super) struct TextLines<R> {
    reader: BufReader<R>,
    /// The number of the line that was read last, from 1.
    pub number: u64,
}

impl<R: Read> TextLines<R> {
    /// Creates a reader that starts at line 1.
    pub(crate) fn new(from: R) -> TextLines<R> {
        TextLines {
            reader: BufReader::new(from),
            number: 0,
        }
    }

    /// Returns the next line with its line ending, or `None` at the end of the input.
    pub(crate) fn next(&mut self) -> Result<Option<String>, LineError> {
        self.number += 1;
        self.read().map_err(|source| LineError {
            number: self.number,
            source,
        })
    }

    /// Returns whether a line with a word can be read without waiting for the input.
    pub(crate) fn has_buffered_line(&self) -> bool {
        let mut from_word = self
            .reader
            .buffer()
            .iter()
            .skip_while(|byte| !byte.is_ascii_alphanumeric());
        from_word.any(|byte| *byte == b'\n')
    }

    fn read(&mut self) -> Result<Option<String>, InputError> {
        let mut line = Vec::new();
        let mut limited = self.reader.by_ref().take(INPUT_LEN_MAX + 1);
        limited.read_until(b'\n', &mut line)?;
        check_len(&line)?;
        if line.is_empty() {
            return Ok(None);
        }

        // Any line may start with a mark, if files were concatenated.
        let text = user_file::without_mark(&line)?;
        let mut offset = line.len() - text.len();
        // A carriage return also ends a line of a script, and so a comment.
        for part in text.split_inclusive(|byte| *byte == b'\r') {
            let is_comment = part.trim_ascii_start().starts_with(b"#");
            if !is_comment && let Err(error) = str::from_utf8(part) {
                let index = offset + error.valid_up_to();
                return Err(InputError::NotUtf8 {
                    position: index + 1,
                    byte: line[index],
                });
            }
            offset += part.len();
        }
        Ok(Some(String::from_utf8_lossy(text).into_owned()))
    }
}

/// Reads all bytes of a file.
pub(super) async fn read_file(name: &str) -> Result<Vec<u8>, CliError> {
    let name = name.to_owned();
    in_background(move || read_all(&name).map_err(|error| format!("{name}: {error}").into())).await
}

/// Runs `work` on another thread. A pipe can be slow, and meanwhile the session must stay alive and a signal must be
/// able to interrupt the command.
pub(super) async fn in_background<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, CliError> + Send + 'static,
) -> Result<T, CliError> {
    let (sender, result) = oneshot::channel();
    // The receiver is gone if the command was interrupted.
    let started = thread::Builder::new()
        .name("input".to_owned())
        .spawn(move || drop(sender.send(work())));
    started.map_err(|error| format!("cannot start a thread: {error}"))?;
    result.await.expect("the thread sends its result")
}

fn read_all(name: &str) -> Result<Vec<u8>, InputError> {
    let mut bytes = Vec::new();
    dash::open(name)?.take(INPUT_LEN_MAX + 1).read_to_end(&mut bytes)?;
    check_len(&bytes)?;
    Ok(bytes)
}

fn check_len(bytes: &[u8]) -> Result<(), InputError> {
    if bytes.len() as u64 > INPUT_LEN_MAX {
        return Err(InputError::TooLong);
    }
    Ok(())
}
