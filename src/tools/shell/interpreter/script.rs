//! Reads the lines of a script from standard input, on a thread of its own.

use std::future::poll_fn;
use std::io::{self, Read};
use std::{iter, mem, thread};

use futures_channel::mpsc;
use futures_lite::{Stream, StreamExt, future, stream};
use user_file::dash::{StdinUse, take_stdin};

use crate::failure::CliError;
use crate::operations::expects_value;
use crate::reading::TextLines;
use crate::words::words;

/// The most lines that the thread passes on at once.
const CHUNK_LEN_MAX: usize = 200;

/// A line of a script.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ScriptLine {
    /// The line's number, from 1.
    pub number: u64,
    pub text: String,
    /// Whether the next line can be read without waiting for the input.
    is_next_buffered: bool,
}

/// Returns the lines of standard input. The stream ends after an error.
pub(super) fn stdin_lines() -> io::Result<impl Stream<Item = Result<ScriptLine, CliError>> + Unpin> {
    // Lines can be large, so only one chunk is buffered. It ends with the last line that has already been read.
    let (mut sender, receiver) = mpsc::channel::<Vec<Result<ScriptLine, CliError>>>(0);
    let input = take_stdin(StdinUse::Script)?;
    let read = move || {
        let mut chunk = Vec::new();
        for line in lines(input) {
            let is_error = line.is_err();
            let is_next_buffered = line.as_ref().is_ok_and(|line| line.is_next_buffered);
            chunk.push(line);
            if is_next_buffered && chunk.len() < CHUNK_LEN_MAX {
                continue;
            }

            let has_room = future::block_on(poll_fn(|context| sender.poll_ready(context))).is_ok();
            let is_sent = has_room && sender.start_send(mem::take(&mut chunk)).is_ok();
            if !is_sent || is_error {
                return;
            }
        }
    };

    thread::Builder::new()
        .name("script".to_owned())
        .spawn(read)
        .map(|_| receiver.flat_map(stream::iter))
}

/// Splits a script into lines. As in zkCli, a carriage return also ends a line, but only line feeds are counted.
fn lines(input: impl Read) -> impl Iterator<Item = Result<ScriptLine, CliError>> {
    let mut lines = TextLines::new(input);
    // The text up to the next line feed, and how much of it has been returned.
    let mut text = String::new();
    let mut returned_len = 0;
    iter::from_fn(move || {
        loop {
            let rest = text[returned_len..].trim_start_matches('\r');
            if !rest.is_empty() {
                let len = rest.find('\r').unwrap_or(rest.len());
                returned_len = text.len() - rest.len() + len;
                return Some(Ok(ScriptLine {
                    number: lines.number,
                    text: rest[..len].to_owned(),
                    is_next_buffered: lines.has_buffered_line(),
                }));
            }

            text = match lines.next() {
                Ok(line) => line?,
                Err(error) => {
                    let message = format!("standard input, {error}\nThis line and the following ones were not run");
                    return Some(Err(message.into()));
                }
            };
            text.truncate(text.trim_end_matches('\n').len());
            returned_len = 0;
        }
    })
}

/// Fuzzing entry point: splits `bytes` into lines and words, and parses the options of each command.
pub fn fuzz_script(bytes: &[u8]) {
    for line in lines(bytes).map_while(Result::ok) {
        expects_value(&words(&line.text).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_comment_may_have_another_encoding() {
        let after_comment = lines(&b" # caf\xe9\rls /\xc3\xa9\n"[..]).last().unwrap().unwrap();
        assert_eq!(after_comment.number, 1);
        assert_eq!(after_comment.text, "ls /é");

        assert!(lines(&b"# a\rls /\xe9\n"[..]).any(|line| line.is_err()));
    }
}
