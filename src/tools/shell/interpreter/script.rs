//! Reads the lines of a script from standard input, on a thread of its own.

use std::future::poll_fn;
use std::io::{self, Read};
use std::{iter, thread};

use futures_channel::mpsc;
use futures_lite::future;

use crate::failure::CliError;
use crate::operations::expects_value;
use crate::reading::{TextLines, script_stdin};
use crate::words::words;

/// A line of a script.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ScriptLine {
    /// The line's number, from 1.
    pub number: u64,
    pub text: String,
}

/// Returns the lines of standard input. The stream ends after an error.
pub(super) fn stdin_lines() -> io::Result<mpsc::Receiver<Result<ScriptLine, CliError>>> {
    // Lines can be large, so only one is buffered.
    let (mut sender, receiver) = mpsc::channel(0);
    let input = script_stdin();
    let read = move || {
        for line in lines(input) {
            let is_error = line.is_err();
            let has_room = future::block_on(poll_fn(|context| sender.poll_ready(context))).is_ok();
            let is_sent = has_room && sender.start_send(line).is_ok();
            if !is_sent || is_error {
                return;
            }
        }
    };

    thread::Builder::new()
        .name("script".to_owned())
        .spawn(read)
        .map(|_| receiver)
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
