//! Reads lines as they arrive, on a separate thread, so that the session stays alive while the input is idle.
//!
//! Invariant: a line has at most [`INPUT_LEN_MAX`] bytes, and the thread reads at most two batches ahead of the
//! stream.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, BufRead, BufReader, Read};
use std::thread;

use futures_channel::mpsc;
use futures_lite::{StreamExt, future};
use runtime::task_limit::explain_thread;

/// The maximum length of a line or value, in bytes. The client could not read a longer znode.
pub(crate) const INPUT_LEN_MAX: usize = 64 << 20;
/// The size of the read buffer. A batch of several lines has at most twice as many bytes.
const BUFFER_LEN: usize = 64 << 10;

/// Lines without their line endings.
pub(crate) type Batch = Vec<Vec<u8>>;

/// The lines of an input, in batches.
pub(crate) struct LineStream {
    receiver: mpsc::Receiver<io::Result<Batch>>,
    batch_len_max: usize,
    /// What [`collect_ahead`](LineStream::collect_ahead) has received, and [`next`](LineStream::next) has not returned.
    collected: VecDeque<io::Result<Batch>>,
}

impl LineStream {
    /// Starts reading. A batch holds up to `batch_len_max` lines that arrived together, and never waits for more.
    pub(crate) fn start(input: impl Read + Send + 'static, batch_len_max: usize) -> io::Result<LineStream> {
        let (mut sender, receiver) = mpsc::channel(0);
        let read = move || {
            for batch in Batches::new(input, batch_len_max) {
                let is_error = batch.is_err();
                let has_room = future::block_on(poll_fn(|context| sender.poll_ready(context))).is_ok();
                let is_sent = has_room && sender.start_send(batch).is_ok();
                if !is_sent || is_error {
                    return;
                }
            }
        };

        thread::Builder::new()
            .name("lines".to_owned())
            .spawn(read)
            .map(|_| LineStream {
                receiver,
                batch_len_max,
                collected: VecDeque::new(),
            })
            .map_err(explain_thread)
    }

    /// Waits for the next batch. Returns `None` at the end of the input.
    pub(crate) async fn next(&mut self) -> io::Result<Option<Batch>> {
        // Yield first. With endless input, a batch is always ready, and signals and the session would never be served.
        future::yield_now().await;
        match self.collected.pop_front() {
            Some(batch) => batch.map(Some),
            None => self.receiver.next().await.transpose(),
        }
    }

    /// Joins arriving batches into the next one, until that is full or has at least `bytes_min` bytes. One read of a
    /// pipe returns few lines if they are long.
    ///
    /// # Cancel safety
    /// No line is lost if the future is dropped.
    pub(crate) async fn collect_ahead(&mut self, bytes_min: usize) {
        while self.collected.len() <= 1
            && self.collected_bytes() < bytes_min
            && let Some(batch) = self.receiver.next().await
        {
            match (self.collected.back_mut(), batch) {
                (Some(Ok(joined)), Ok(batch)) if joined.len() + batch.len() <= self.batch_len_max => {
                    joined.extend(batch);
                }
                (_, batch) => self.collected.push_back(batch),
            }
        }
    }

    fn collected_bytes(&self) -> usize {
        let batches = self.collected.iter().flatten();
        batches.flatten().map(Vec::len).sum()
    }
}

/// Splits an input into batches of lines.
pub(crate) struct Batches<R> {
    reader: BufReader<R>,
    len_max: usize,
    is_at_start: bool,
}

impl<R: Read> Batches<R> {
    /// Creates an iterator whose batches have at most `len_max` lines.
    pub(crate) fn new(input: R, len_max: usize) -> Batches<R> {
        Batches {
            reader: BufReader::with_capacity(BUFFER_LEN, input),
            len_max,
            is_at_start: true,
        }
    }

    /// Waits for one line, and adds those that are already buffered. A long line is a batch of its own.
    fn batch(&mut self) -> io::Result<Option<Batch>> {
        let Some(first) = self.line()? else { return Ok(None) };
        let len_max = if first.len() < BUFFER_LEN { self.len_max } else { 1 };
        let mut batch = vec![first];
        while batch.len() < len_max && self.reader.buffer().contains(&b'\n') {
            if let Some(line) = self.line()? {
                batch.push(line);
            }
        }
        Ok(Some(batch))
    }

    fn line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        self.reader
            .by_ref()
            .take(INPUT_LEN_MAX as u64 + 1)
            .read_until(b'\n', &mut line)?;
        if line.len() > INPUT_LEN_MAX {
            return Err(io::Error::other(format!(
                "a line is longer than the limit of {} MiB",
                INPUT_LEN_MAX >> 20
            )));
        }

        if self.is_at_start {
            self.is_at_start = false;
            line = user_file::without_mark(&line).map_err(io::Error::other)?.to_vec();
        }

        if line.is_empty() {
            return Ok(None);
        }
        line.pop_if(|last| *last == b'\n');
        line.pop_if(|last| *last == b'\r');
        Ok(Some(line))
    }
}

impl<R: Read> Iterator for Batches<R> {
    type Item = io::Result<Batch>;

    fn next(&mut self) -> Option<io::Result<Batch>> {
        self.batch().transpose()
    }
}
