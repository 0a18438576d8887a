//! What a command is to hand on: from its arguments, or from its standard input.

use std::future::poll_fn;
use std::io::{self, Read};
use std::thread;

use clap::Args;
use futures_channel::mpsc;
use futures_lite::future;

use super::client_arguments::Problem;

/// Lines that are read ahead of whoever wants them.
const LINES_MAX: usize = 100;

#[derive(Debug, Args)]
pub struct Input {
    /// What it is, one or more. Standard input, if it is left out.
    #[arg(value_name = "TEXT", conflicts_with = "lines")]
    text: Vec<String>,
    /// Each line of standard input is one.
    #[arg(long)]
    lines: bool,
}

/// All of it.
pub fn read_input(input: &Input) -> Result<Vec<Vec<u8>>, Problem> {
    if !input.text.is_empty() {
        return Ok(input.text.iter().map(|text| text.clone().into_bytes()).collect());
    }
    let mut read = Vec::new();
    io::stdin().read_to_end(&mut read).map_err(|error| Problem::from(format!("standard input: {error}")))?;
    if !input.lines {
        return Ok(vec![read]);
    }
    let lines = read.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line).to_vec());
    let mut lines: Vec<Vec<u8>> = lines.collect();
    // Behind the last newline is no line.
    lines.pop_if(|last| last.is_empty());
    Ok(lines)
}

/// The lines of standard input, as something to wait for.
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
