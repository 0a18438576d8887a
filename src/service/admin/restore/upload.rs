//! Receives the snapshot of a restore, and checks its format while it arrives.
//!
//! Invariant: the upload and the state that is made from it take only disk space that the server does not need, so
//! they never make it remove a snapshot.

use std::fs::{self, File};
use std::io::{self, Read, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use codec::java_dir::version_dir;
use codec::java_file::{FileError, read_snapshot};
use codec::snapshot::Item;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Bytes, Incoming};
use runtime::blocking::ThreadPool;
use tokio::runtime::Handle;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::RestoreError;
use crate::AdminState;

const FILE_NAME: &str = "received";
/// How many times a snapshot's size a restore needs on the disk: for the upload, and for the new state.
const COPIES: u64 = 2;

/// The uploaded file, which is removed however the restore ends.
pub(super) struct Upload {
    path: PathBuf,
    _running: OwnedMutexGuard<()>,
}

impl Upload {
    /// Stores the request's body, and stops at the first bytes that cannot belong to a snapshot. `running` excludes
    /// other restores until the file is removed.
    pub(super) async fn receive(
        admin: &AdminState,
        body: Incoming,
        running: OwnedMutexGuard<()>,
    ) -> Result<Upload, RestoreError> {
        let len_max = admin.shared.disk_space.spare_bytes() / COPIES;
        if body.size_hint().lower() > len_max {
            return Err(RestoreError::TooLarge { len_max });
        }

        let local = &admin.config.local;
        let source = Source {
            body,
            runtime: Handle::current(),
            idle_max: Duration::from_millis(local.admin.idle_timeout_ms.into()),
            len: 0,
            len_max,
        };
        let upload = Upload {
            path: version_dir(&local.data_dir).join(FILE_NAME),
            _running: running,
        };
        let store = move || upload.store(source).map(|()| upload);
        let stored = ThreadPool::serial("restore").run(store).await;
        stored.map_err(RestoreError::Spawn)?
    }

    /// Returns the path of the file.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Copies a snapshot from `source` to the file. This blocks.
    fn store(&self, source: Source) -> Result<(), RestoreError> {
        // A server that was killed during a restore has left its file.
        let _ = fs::remove_file(&self.path);
        let created = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(&self.path);
        let mut copier = Copier {
            source,
            file: created.map_err(|source| cannot_write(&self.path, source))?,
            path: &self.path,
            unread: Bytes::new(),
            failure: None,
        };

        let mut has_root = false;
        let checked = read_snapshot(&mut copier, |item| check_item(&item, &mut has_root));
        match copier.failure {
            Some(failure) => Err(failure),
            None => checked.map(drop).map_err(RestoreError::Invalid),
        }
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        // If this fails, the next upload replaces the file.
        let _ = fs::remove_file(&self.path);
    }
}

/// Rejects items that can be decoded, but that no server writes. After a valid header, random bytes are decoded as
/// sessions and zeros as roots, and the checksum would reveal that only at the end.
fn check_item(item: &Item<'_>, has_root: &mut bool) -> Result<(), FileError> {
    let problem = match item {
        Item::Session { timeout_ms, .. } if *timeout_ms < 0 => "a session has a negative timeout",
        Item::Node { path, .. } if path.is_empty() && *has_root => "the root appears twice",
        Item::Node { path, .. } => {
            *has_root |= path.is_empty();
            return Ok(());
        }
        _ => return Ok(()),
    };
    Err(FileError::Io(io::Error::other(problem)))
}

fn cannot_write(path: &Path, source: io::Error) -> RestoreError {
    RestoreError::Write {
        path: path.to_owned(),
        source,
    }
}

/// A request's body, for a thread that may block.
struct Source {
    body: Incoming,
    /// The runtime of the admin thread, which receives the body.
    runtime: Handle,
    idle_max: Duration,
    /// The number of bytes received.
    len: u64,
    len_max: u64,
}

impl Source {
    /// Waits for the next bytes of the body. They are empty at its end.
    fn next_piece(&mut self) -> Result<Bytes, RestoreError> {
        loop {
            let next = self
                .runtime
                .block_on(async { timeout(self.idle_max, self.body.frame()).await });
            let Some(frame) = next.map_err(|_| RestoreError::Stalled)? else {
                return Ok(Bytes::new());
            };
            // Trailers have no data.
            let piece = frame.map_err(RestoreError::Upload)?.into_data().unwrap_or_default();

            self.len += piece.len() as u64;
            if self.len > self.len_max {
                return Err(RestoreError::TooLarge { len_max: self.len_max });
            }
            if !piece.is_empty() {
                return Ok(piece);
            }
        }
    }
}

/// Reads a [`Source`], and writes to a file whatever its reader has taken.
struct Copier<'p> {
    source: Source,
    file: File,
    path: &'p Path,
    /// The rest of the last piece.
    unread: Bytes,
    /// Why a read has failed.
    failure: Option<RestoreError>,
}

impl Copier<'_> {
    fn copy(&mut self, buffer: &mut [u8]) -> Result<usize, RestoreError> {
        if self.unread.is_empty() {
            self.unread = self.source.next_piece()?;
        }
        let piece = self.unread.split_to(buffer.len().min(self.unread.len()));
        let written = self.file.write_all(&piece);
        written.map_err(|source| cannot_write(self.path, source))?;
        buffer[..piece.len()].copy_from_slice(&piece);
        Ok(piece.len())
    }
}

impl Read for Copier<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.copy(buffer).map_err(|failure| {
            self.failure = Some(failure);
            io::ErrorKind::Other.into()
        })
    }
}
