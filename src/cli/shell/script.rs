//! Reads the lines of a script from standard input, on a thread of its own.

use std::future::poll_fn;
use std::io::{self, Read};
use std::{iter, thread};

use futures_channel::mpsc;
use futures_lite::future;

use crate::operations::expects_value;
use crate::reading::{TextLines, script_stdin};
use crate::words::words;

/// A line and its number, or why it cannot be read.
pub(super) type ScriptLine = Result<(u64, String), String>;

/// Returns the lines of standard input. The stream ends after an error.
pub(super) fn stdin_lines() -> io::Result<mpsc::Receiver<ScriptLine>> {
    // Lines can be large, so only one is buffered.
    let (mut sender, receiver) = mpsc::channel(0);
    let input = script_stdin();
    let read = move || {
        for line in lines(input) {
            let is_last = line.is_err();
            let has_room = future::block_on(poll_fn(|context| sender.poll_ready(context))).is_ok();
            if !has_room || sender.start_send(line).is_err() || is_last {
                return;
            }
        }
    };
    thread::Builder::new()
        .name("script".to_owned())
        .spawn(read)
        .map(|_| receiver)
}

/// Splits a script into lines. As in zkCli, a carriage return also ends a line.
fn lines(input: impl Read) -> impl Iterator<Item = ScriptLine> {
    let mut lines = TextLines::new(input);
    iter::from_fn(move || Some((lines.next().transpose()?, lines.number))).flat_map(|(line, number)| match line {
        Ok(line) => line
            .split(['\r', '\n'])
            .filter(|part| !part.is_empty())
            .map(|part| Ok((number, part.to_owned())))
            .collect(),
        Err(problem) => vec![Err(format!(
            "standard input, {problem}\nThis line and the following ones were not run"
        ))],
    })
}

/// Fuzzing entry point: splits `bytes` into lines and words, and parses the options of each command.
pub fn fuzz_script(bytes: &[u8]) {
    for (_, line) in lines(bytes).map_while(Result::ok) {
        expects_value(&words(&line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_comment_may_have_another_encoding() {
        assert_eq!(
            lines(&b" # caf\xe9\rls /\xc3\xa9\n"[..]).last(),
            Some(Ok((1, "ls /é".to_owned())))
        );
        assert!(lines(&b"# a\rls /\xe9\n"[..]).any(|line| line.is_err()));
    }
}
