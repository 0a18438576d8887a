//! Writes an interval log for HdrHistogram's tools, with one line per operation and second.
//!
//! A separate thread compresses and writes the histograms, so that the load's executor is not delayed.

use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime};

use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use hdrhistogram::serialization::interval_log::{IntervalLogWriterBuilder, Tag};
use runtime::task_limit::explain_thread;

use crate::output_file::OutputFile;

/// The log's maximum-value column is in ms, as in other HdrHistogram writers.
const NS_PER_MS: f64 = 1e6;

/// The maximum number of entries queued for the writer, at about 180 KB each. If one is dropped, `finish` returns an
/// error.
const QUEUE_LEN_MAX: usize = 512;

/// An entry to write to the log.
enum Entry {
    Comment(String),
    Interval {
        tag: &'static str,
        begin: Instant,
        len: Duration,
        latencies: Histogram<u64>,
    },
}

/// An HdrHistogram interval log that is being written.
#[derive(Debug)]
pub struct HdrLog {
    sender: SyncSender<Entry>,
    has_dropped_entries: AtomicBool,
    thread: JoinHandle<io::Result<()>>,
}

impl HdrLog {
    /// Starts a log. The first interval creates its file, or replaces an existing one.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn create(path: &Path) -> io::Result<HdrLog> {
        let file = OutputFile::check(path)?;
        HdrLog::start(move || file.open())
    }

    /// Starts a log that goes to standard output.
    ///
    /// # Errors
    /// If its thread cannot be started.
    pub fn on_stdout() -> io::Result<HdrLog> {
        HdrLog::start(|| Ok(io::stdout()))
    }

    /// Starts the thread, which calls `open` at the first interval.
    fn start<W: Write>(open: impl FnOnce() -> io::Result<W> + Send + 'static) -> io::Result<HdrLog> {
        let (sender, receiver) = sync_channel(QUEUE_LEN_MAX);
        let thread = thread::Builder::new()
            .name("hdr log".to_owned())
            .spawn(move || write(open, &receiver))
            .map_err(explain_thread)?;
        Ok(HdrLog {
            sender,
            has_dropped_entries: AtomicBool::new(false),
            thread,
        })
    }

    /// Adds a comment that describes the following intervals.
    pub fn comment(&self, text: String) {
        self.enqueue(Entry::Comment(text));
    }

    /// Adds an operation's latencies, in ns, for the interval that starts at `begin`.
    pub fn add(&self, tag: &'static str, begin: Instant, len: Duration, latencies: &Histogram<u64>) {
        self.enqueue(Entry::Interval {
            tag,
            begin,
            len,
            latencies: latencies.clone(),
        });
    }

    fn enqueue(&self, entry: Entry) {
        // If the writer has failed, `finish` reports its error.
        if let Err(TrySendError::Full(_)) = self.sender.try_send(entry) {
            self.has_dropped_entries.store(true, Ordering::Relaxed);
        }
    }

    /// Flushes and closes the log.
    ///
    /// # Errors
    /// If writing failed, or entries were dropped because the disk was too slow.
    pub fn finish(self) -> io::Result<()> {
        drop(self.sender);
        self.thread.join().expect("the writer thread does not panic")?;
        if self.has_dropped_entries.into_inner() {
            Err(io::Error::other(
                "the disk was too slow, so some intervals are missing from the log",
            ))
        } else {
            Ok(())
        }
    }
}

/// Writes the entries to the result of `open` until their sender is dropped.
fn write<W: Write>(open: impl FnOnce() -> io::Result<W>, entries: &Receiver<Entry>) -> io::Result<()> {
    let begin = Instant::now();
    let start_time = SystemTime::now();
    let Some(first_entries) = until_first_interval(entries) else {
        return Ok(());
    };
    let mut file = BufWriter::new(open()?);
    let mut serializer = V2DeflateSerializer::new();
    let mut log = IntervalLogWriterBuilder::new()
        .add_comment("[Histogram log format version 1.3]")
        .add_comment("Logged by ringkeeper bench; latencies in ns")
        .with_start_time(start_time)
        .with_max_value_divisor(NS_PER_MS)
        .begin_log_with(&mut file, &mut serializer)?;
    for entry in first_entries.into_iter().chain(entries) {
        match entry {
            Entry::Comment(text) => log.write_comment(&text)?,
            Entry::Interval {
                tag,
                begin: from,
                len,
                latencies,
            } => {
                let since = from.saturating_duration_since(begin);
                log.write_histogram(&latencies, since, len, Tag::new(tag))
                    .map_err(|error| io::Error::other(error.to_string()))?;
            }
        }
    }
    file.flush()
}

/// Receives the entries up to the first interval. Returns `None` if the log ends without one.
fn until_first_interval(entries: &Receiver<Entry>) -> Option<Vec<Entry>> {
    let mut received = Vec::new();
    while !matches!(received.last(), Some(Entry::Interval { .. })) {
        received.push(entries.recv().ok()?);
    }
    Some(received)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use hdrhistogram::serialization::Deserializer;
    use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};

    use super::*;
    use crate::count::{histogram, record};

    #[test]
    fn recorded_latencies_can_be_read_back() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = HdrLog::create(file.path()).unwrap();
        let mut latencies = histogram();
        for ms in [1, 2, 3] {
            record(&mut latencies, Duration::from_millis(ms));
        }
        log.comment("a comment".to_owned());
        log.add("get", Instant::now(), Duration::from_secs(1), &latencies);
        log.finish().unwrap();

        let text = fs::read(file.path()).unwrap();
        let entries = IntervalLogIterator::new(&text).map(Result::unwrap);
        let mut intervals = Vec::new();
        for entry in entries {
            if let LogEntry::Interval(interval) = entry {
                intervals.push(interval);
            }
        }
        assert_eq!(intervals.len(), 1);
        assert_eq!(intervals[0].tag().unwrap().as_str(), "get");
        let packed = BASE64_STANDARD.decode(intervals[0].encoded_histogram()).unwrap();
        let read: Histogram<u64> = Deserializer::new().deserialize(&mut packed.as_slice()).unwrap();
        assert_eq!(read, latencies);
    }
}
