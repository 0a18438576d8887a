//! Reads the items that a command sends, from its arguments or from stdin.

use std::future::poll_fn;
use std::io::{self, Read};
use std::thread;

use clap::Args;
use futures_channel::mpsc;
use futures_lite::future;

use super::client_arguments::CommandError;

/// Maximum number of lines that are read ahead of the consumer.
const LINES_MAX: usize = 100;

#[derive(Debug, Args)]
#[expect(missing_docs, reason = "clap would show a doc comment as help text")]
pub struct Input {
    /// Data to send, one item per argument. By default, all of standard input is sent as one item.
    #[arg(value_name = "TEXT", conflicts_with = "lines")]
    text: Vec<String>,
    /// Send each line of standard input as a separate item.
    #[arg(long)]
    lines: bool,
}

/// Reads all items.
pub fn read_input(input: &Input) -> Result<Vec<Vec<u8>>, CommandError> {
    if !input.text.is_empty() {
        return Ok(input.text.iter().map(|text| text.clone().into_bytes()).collect());
    }
    let mut read = Vec::new();
    io::stdin().read_to_end(&mut read).map_err(|error| CommandError::from(format!("standard input: {error}")))?;
    if !input.lines {
        return Ok(vec![read]);
    }
    let lines = read.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line).to_vec());
    let mut lines: Vec<Vec<u8>> = lines.collect();
    // A trailing newline does not start another line.
    lines.pop_if(|last| last.is_empty());
    Ok(lines)
}

/// Returns the lines of stdin as an async stream. They are read on a separate thread.
pub fn lines() -> io::Result<mpsc::Receiver<String>> {
    let (mut sender, receiver) = mpsc::channel(LINES_MAX);
    let read = move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            let has_room = future::block_on(poll_fn(|context| sender.poll_ready(context))).is_ok();
            if !has_room || sender.start_send(line).is_err() {
                return;
            }
        }
    };
    thread::Builder::new().name("lines".to_owned()).spawn(read).map(|_| receiver)
}
