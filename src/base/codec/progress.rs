//! Logs the progress of reading a large file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The interval between two log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// A file reader that periodically logs its progress.
pub(crate) struct ProgressReader {
    file: File,
    path: PathBuf,
    len: u64,
    read_bytes: u64,
    last_logged: Instant,
}

impl ProgressReader {
    /// Opens the file. Nothing is logged if it is read quickly.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub(crate) fn open(path: &Path) -> io::Result<ProgressReader> {
        let file = File::open(path)?;
        Ok(ProgressReader {
            len: file.metadata()?.len(),
            file,
            path: path.to_owned(),
            read_bytes: 0,
            last_logged: Instant::now(),
        })
    }
}

impl Read for ProgressReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.file.read(buffer)?;
        self.read_bytes += len as u64;
        if self.last_logged.elapsed() >= LOG_INTERVAL {
            self.last_logged = Instant::now();
            // The file may have been empty when it was opened, or may have grown since.
            let percent = (self.read_bytes * 100).checked_div(self.len).unwrap_or(100).min(100);
            tracing::info!("reading {}: {percent} %", self.path.display());
        }
        Ok(len)
    }
}
