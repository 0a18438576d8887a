//! Logs the progress of reading a large file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The interval between two log lines.
const PAUSE: Duration = Duration::from_secs(5);

/// A file reader that periodically logs its progress.
pub struct Watched {
    file: File,
    path: PathBuf,
    len: u64,
    read: u64,
    told: Instant,
}

impl Watched {
    /// Opens the file. Nothing is logged if it is read quickly.
    ///
    /// # Errors
    /// If the file cannot be opened.
    pub fn open(path: &Path) -> io::Result<Watched> {
        let file = File::open(path)?;
        Ok(Watched { len: file.metadata()?.len(), file, path: path.to_owned(), read: 0, told: Instant::now() })
    }
}

impl Read for Watched {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.file.read(buffer)?;
        self.read += len as u64;
        if self.told.elapsed() >= PAUSE {
            self.told = Instant::now();
            let percent = (self.read * 100).checked_div(self.len).unwrap_or(100).min(100);
            tracing::info!("reading {}: {percent} %", self.path.display());
        }
        Ok(len)
    }
}
