//! Moves the rest of a snapshot to disk when its learner is too slow.
//!
//! The tree keeps the earlier state of each znode that changes before the snapshot has reached it. If the learner set
//! the pace, that could double the tree's memory. Above a bound, the sender therefore lends its [`Traversal`] to a
//! task, which writes the pieces to temporary files at the disk's speed, and reads them back at the learner's.
//!
//! Invariant: the sender gets every piece once and in order: first those in files, and then the traversal with the
//! rest. That rest is the last piece, or more if the disk has no room. A full disk therefore fails no transfer.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::rc::Rc;

use bytes::Bytes;
use runtime::notify::Notify;
use runtime::work;
use storage::Disk;
use storage::snapshot::SpoolFile;
use tree::tree::Tree;

use super::traversal::{Piece, Traversal};
use super::{SnapshotControl, len_estimate};

/// A snapshot is spooled once the earlier states of changed znodes take more than this.
const BACKLOG_MAX_BYTES: usize = 16 << 20;

/// Spooling needs free space for this many snapshots, so that it leaves room for the log and for the next snapshot.
const FREE_SNAPSHOTS_MIN: u64 = 2;

/// Returns whether the tree's running snapshot should be spooled.
pub(crate) fn is_needed(tree: &Tree) -> bool {
    tree.snapshot_backlog_bytes() > work::slice_len(BACKLOG_MAX_BYTES)
}

/// Passes traversals to the task that runs [`run`].
#[derive(Default)]
pub(crate) struct Spooler {
    /// The next traversal to spool. A later one replaces it, because only one snapshot is sent at a time.
    waiting: RefCell<Option<(Traversal, Rc<Channel>)>>,
    added: Notify,
    is_busy: Cell<bool>,
}

/// The sender's end of a snapshot that is being spooled. After it is dropped, the task no longer touches the tree, and
/// removes its files.
pub(crate) struct Spool {
    channel: Rc<Channel>,
}

/// What the sender gets from a [`Spool`].
pub(crate) enum Spooled {
    /// The next piece, which is never the last.
    Piece(Bytes),
    /// No file is left, and the sender continues with this traversal.
    Rest(Traversal),
    /// The znodes do not have the tree's digest.
    CorruptTree,
    /// A file cannot be read back.
    Unreadable(io::Error),
}

/// The state that a [`Spool`] shares with the task.
#[derive(Default)]
struct Channel {
    next: RefCell<Option<Spooled>>,
    is_closed: Cell<bool>,
    /// Notified when the sender has taken `next`, or is gone.
    changed: Notify,
}

impl Spooler {
    /// Begins to spool the rest of `traversal`.
    pub(crate) fn begin(&self, traversal: Traversal) -> Spool {
        let channel = Rc::new(Channel::default());
        self.waiting.replace(Some((traversal, Rc::clone(&channel))));
        self.added.notify();
        Spool { channel }
    }

    /// Whether the task may have files in the snapshot directory.
    pub(super) fn is_busy(&self) -> bool {
        self.is_busy.get()
    }
}

impl Spool {
    /// Takes what the task has prepared, or returns `None` if the task still waits for the disk.
    pub(crate) fn take(&self) -> Option<Spooled> {
        self.channel.changed.notify();
        self.channel.next.take()
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        self.channel.is_closed.set(true);
        self.channel.changed.notify();
    }
}

/// Spools one snapshot after another, for as long as the executor runs.
pub(crate) async fn run<D: Disk>(disk: D, tree: &RefCell<Tree>, control: &SnapshotControl) {
    let spooler = &control.spooler;
    loop {
        spooler.added.wait().await;
        let Some((traversal, channel)) = spooler.waiting.take() else {
            continue;
        };
        let mut job = Job {
            disk: &disk,
            dir: control.dir(),
            tree,
            control,
            channel: &channel,
            files: VecDeque::new(),
            written: 0,
        };
        spooler.is_busy.set(true);
        job.run(traversal).await;
        for file in job.files {
            file.remove(&disk).await;
        }
        spooler.is_busy.set(false);
    }
}

/// The spooling of one snapshot.
struct Job<'a, D> {
    disk: &'a D,
    dir: PathBuf,
    tree: &'a RefCell<Tree>,
    control: &'a SnapshotControl,
    channel: &'a Channel,
    /// The pieces on disk, oldest first.
    files: VecDeque<SpoolFile>,
    /// The number of files so far.
    written: u64,
}

/// The result of an attempt to spool a piece.
#[derive(PartialEq, Eq)]
enum Writing {
    Continues,
    /// Only the last piece is left, or the disk takes no more.
    Ended,
    CorruptTree,
}

impl<D: Disk> Job<'_, D> {
    /// Writes and reads pieces until the sender has everything, or is gone. Reading goes first, so that the learner
    /// keeps receiving.
    async fn run(&mut self, mut traversal: Traversal) {
        let mut writing = Writing::Continues;
        while !self.channel.is_closed.get() {
            let sender_needs_more = self.channel.next.borrow().is_none();
            if writing == Writing::CorruptTree {
                return self.pass(Spooled::CorruptTree);
            } else if sender_needs_more && let Some(file) = self.files.pop_front() {
                match file.take(self.disk).await {
                    Ok(piece) => self.pass(Spooled::Piece(piece.into())),
                    Err(error) => return self.pass(Spooled::Unreadable(error)),
                }
            } else if writing == Writing::Continues {
                writing = self.write_piece(&mut traversal).await;
            } else if sender_needs_more {
                return self.pass(Spooled::Rest(traversal));
            } else {
                self.channel.changed.wait().await;
            }
        }
    }

    fn pass(&self, spooled: Spooled) {
        self.channel.next.replace(Some(spooled));
    }

    /// Encodes the next piece, and moves it to a file.
    async fn write_piece(&mut self, traversal: &mut Traversal) -> Writing {
        let piece = traversal.piece(&mut self.tree.borrow_mut());
        let bytes = match piece {
            Piece::Inner(bytes) => bytes,
            Piece::Last(_) => return Writing::Ended,
            Piece::CorruptTree => return Writing::CorruptTree,
        };
        match self.write_file(bytes).await {
            Ok(file) => {
                self.files.push_back(file);
                self.written += 1;
                traversal.discard_piece();
                Writing::Continues
            }
            Err(error) => {
                tracing::warn!(
                    dir = %self.dir.display(),
                    "cannot move the snapshot for a slow member to disk: {error}; znodes that change before they are \
                     sent take their memory twice, so free disk space or watch this server's memory"
                );
                Writing::Ended
            }
        }
    }

    async fn write_file(&self, bytes: &[u8]) -> io::Result<SpoolFile> {
        let free = self.disk.free_async(&self.dir).await;
        let needed_bytes = FREE_SNAPSHOTS_MIN * len_estimate(&self.tree.borrow());
        let is_short = self.control.space.is_short.get() || free.is_some_and(|free| free.bytes < needed_bytes);
        if is_short {
            return Err(io::Error::other("free space is short"));
        }
        SpoolFile::write(self.disk, &self.dir, self.written, bytes).await
    }
}
