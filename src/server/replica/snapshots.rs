//! Snapshots while serving: the tree at one zxid, encoded slice by slice between requests, and what is kept of the past.
//!
//! Flow       enough transactions and log -> `write` (begin, slices, finish) -> purge -> wait.
//! Invariant  a snapshot that fails costs nothing but itself: the log keeps what it would have covered, and the next
//!            one is tried when there is reason to think it will work.
//! Absent     the walk and its copy-on-write (`tree::snapshot`), the file (`storage::snapshot`).

use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use codec::snapshot::Encoder;
use ids::Zxid;
use output::cause::with_cause;
use storage::{Disk, SnapshotError, SnapshotWriter, Snapshots};
use tree::snapshot::{SnapshotHead, SnapshotItem};
use tree::tree::Tree;

use super::log_port::LogPort;
use crate::mailbox::messages::ToLog;
use crate::task::notify::Notify;

/// Nodes encoded before other tasks get their turn: some 50 us.
const SLICE_NODES: usize = 128;

/// A snapshot goes past the page cache, and every sync of the log waits for what is in the disk's own cache: so it is
/// written at 25 MB/s at most, however fast the disk is. A larger value gets one rest: 100 MB/s for values of a megabyte.
const REST_BYTES: usize = 256 * 1024;
const REST: Duration = Duration::from_millis(10);

/// Between two slices: every other task and the ring have their turn.
const BREATH: Duration = Duration::from_micros(1);

/// Bytes of the metadata behind the body: zxid, digest, number of nodes.
pub const METADATA_LEN: usize = 24;

/// Bytes of a node in a snapshot beside its path and data: their lengths, the ACL's key, the stat.
const NODE_LEN: u64 = 4 + 4 + 8 + 60;

/// About how long a snapshot of the tree would be.
pub fn len_estimate(tree: &Tree) -> u64 {
    tree.approximate_data_size() + tree.node_count() as u64 * NODE_LEN
}

/// Whether snapshots may be written and purged, and whether that is happening. Whoever is about to replace the tree, or what
/// is on disk below it, forbids it and waits until nobody is at work.
#[derive(Default)]
pub struct SnapshotControl {
    is_closed: Cell<bool>,
    /// The tree is walked for somebody else.
    is_lent: Cell<bool>,
    is_busy: Cell<bool>,
    /// How far the log on disk goes, at a member: it applies what a quorum has, which its own log may not have yet.
    durable: Cell<Option<Zxid>>,
    rose: Notify,
    opened: Notify,
    /// Rung when nobody is at work any more.
    pub ended: Notify,
}

/// Being at work on snapshots.
pub struct AtWork<'c>(&'c SnapshotControl);

impl SnapshotControl {
    /// Whether a snapshot is being written, or old ones are purged.
    pub fn is_writing(&self) -> bool {
        self.is_busy.get()
    }

    /// A snapshot that is being written is dropped, soon, and none is begun or purged before [`allow`](SnapshotControl::allow).
    pub fn abandon(&self) {
        self.is_closed.set(true);
        self.rose.ring();
    }

    /// The own log on disk goes so far.
    pub fn set_durable(&self, upto: Zxid) {
        self.durable.set(Some(upto));
        self.rose.ring();
    }

    /// The end of [`abandon`](SnapshotControl::abandon).
    pub fn allow(&self) {
        self.is_closed.set(false);
        self.opened.ring();
    }

    /// Asks for the tree, to walk it for a learner: a tree is walked once at a time, and whoever waits for it goes before the
    /// disk. A snapshot that is being written is dropped, soon, and none is begun before [`give_back`](SnapshotControl::give_back).
    /// False as long as somebody is still at work.
    pub fn lend(&self) -> bool {
        self.is_lent.set(true);
        self.rose.ring();
        !self.is_busy.get()
    }

    /// The end of [`lend`](SnapshotControl::lend); nothing happens without one.
    pub fn give_back(&self) {
        if self.is_lent.replace(false) {
            self.opened.ring();
        }
    }

    /// Whether the tree is walked, or about to be, for a learner.
    pub fn is_lent(&self) -> bool {
        self.is_lent.get()
    }

    /// Waits until it is allowed, and is at work until what is returned is dropped. For one task.
    pub async fn begin(&self) -> AtWork<'_> {
        while self.is_closed.get() || self.is_lent.get() {
            self.opened.wait().await;
        }
        assert!(!self.is_busy.replace(true), "one task works on snapshots");
        AtWork(self)
    }
}

impl AtWork<'_> {
    /// Waits until the log on disk has everything up to `zxid`: a snapshot that went further would look, after a crash,
    /// as if the log had lost its end. False when it was abandoned meanwhile.
    async fn wait_for_log(&self, zxid: Zxid) -> bool {
        while self.0.durable.get().is_some_and(|durable| durable < zxid) && !self.is_abandoned() {
            self.0.rose.wait().await;
        }
        !self.is_abandoned()
    }

    /// Whether to stop.
    pub fn is_abandoned(&self) -> bool {
        self.0.is_closed.get() || self.0.is_lent.get()
    }
}

impl Drop for AtWork<'_> {
    fn drop(&mut self) {
        self.0.is_busy.set(false);
        self.0.ended.ring();
    }
}

/// Encodes an item of a snapshot.
pub fn encode(item: SnapshotItem<'_>, encoder: &mut Encoder) {
    match item {
        SnapshotItem::Session { id, timeout_ms } => encoder.session(id, timeout_ms),
        SnapshotItem::Acl { key, list } => encoder.acl(key, list),
        SnapshotItem::Node { path, data, acl_key, stat } => {
            let path = if path == tree::path::ROOT { "" } else { path };
            encoder.node(path, data.as_ref().map(|data| data.as_slice()), acl_key, &stat);
        }
    }
}

/// A tree as a snapshot's body, for whoever has nothing else to do.
pub struct Body<'t> {
    tree: &'t mut Tree,
    encoder: Encoder,
    /// What is encoded was given away.
    is_given: bool,
    is_done: bool,
}

impl Body<'_> {
    /// Begins.
    ///
    /// # Panics
    /// If somebody else takes a snapshot of the tree.
    pub fn begin(tree: &mut Tree) -> (SnapshotHead, Body<'_>) {
        let head = tree.begin_snapshot();
        (head, Body { tree, encoder: Encoder::new(head.sessions), is_given: false, is_done: false })
    }

    /// The next bytes; `None` at the end.
    pub fn next_slice(&mut self) -> Option<&[u8]> {
        if self.is_done {
            return None;
        }
        if self.is_given {
            self.encoder.clear();
        }
        let encoder = &mut self.encoder;
        self.is_done = self.tree.snapshot_step(SLICE_NODES, |item| encode(item, encoder)).done;
        if self.is_done {
            self.encoder.end();
        }
        self.is_given = true;
        Some(self.encoder.bytes())
    }
}

/// Writes a snapshot of what `tree` holds now. Others are served meanwhile. Returns its head, or `None` if it was abandoned.
///
/// # Errors
/// There is no snapshot. The tree is as if none had been begun.
pub async fn write<D: Disk>(
    disk: D,
    tree: &Rc<RefCell<Tree>>,
    dir: &Path,
    work: &AtWork<'_>,
) -> Result<Option<SnapshotHead>, SnapshotError> {
    let head = tree.borrow_mut().begin_snapshot();
    let written = write_body(disk, tree, dir, &head, work).await;
    if !matches!(written, Ok(true)) {
        tree.borrow_mut().cancel_snapshot();
    }
    written.map(|is_written| is_written.then_some(head))
}

async fn write_body<D: Disk>(
    disk: D,
    tree: &Rc<RefCell<Tree>>,
    dir: &Path,
    head: &SnapshotHead,
    work: &AtWork<'_>,
) -> Result<bool, SnapshotError> {
    let mut writer = SnapshotWriter::create(disk.clone(), dir, head.zxid.to_u64()).await?;
    let mut encoder = Encoder::new(head.sessions);
    let mut unrested = 0;
    loop {
        if work.is_abandoned() {
            writer.abandon().await;
            return Ok(false);
        }
        let progress = tree.borrow_mut().snapshot_step(SLICE_NODES, |item| encode(item, &mut encoder));
        if progress.done {
            break;
        }
        writer.write(encoder.bytes()).await?;
        unrested += encoder.bytes().len();
        encoder.clear();
        if unrested >= REST_BYTES {
            unrested = 0;
            disk.rest(REST).await;
        } else {
            disk.rest(BREATH).await;
        }
    }
    encoder.end();
    writer.write(encoder.bytes()).await?;
    if !work.wait_for_log(head.zxid).await {
        writer.abandon().await;
        return Ok(false);
    }
    writer.finish(&metadata(head)).await?;
    Ok(true)
}

/// Removes all snapshots in `dir` but the newest `kept`, and has the log do so with what only they needed. Nobody may write one
/// meanwhile.
pub async fn purge<D: Disk>(disk: D, dir: &Path, kept: usize, log: &LogPort) {
    // What is there is looked up each time: the log role may have removed some, or begun another directory.
    let purged = match Snapshots::open(disk, dir).await {
        Ok(mut snapshots) => snapshots.purge(kept).await.map_err(|error| with_cause(&error)),
        Err(error) => Err(with_cause(&error)),
    };
    match purged {
        Ok(Some(oldest)) => {
            log.post(ToLog::PurgeBefore(oldest));
            log.dispatch();
        }
        Ok(None) => {}
        Err(error) => tracing::warn!("purging snapshots: {error}"),
    }
}

/// What stands behind the body.
pub fn metadata(head: &SnapshotHead) -> [u8; METADATA_LEN] {
    let mut metadata = [0; METADATA_LEN];
    metadata[..8].copy_from_slice(&head.zxid.to_u64().to_be_bytes());
    metadata[8..16].copy_from_slice(&head.digest.to_be_bytes());
    metadata[16..].copy_from_slice(&(head.nodes as u64).to_be_bytes());
    metadata
}

/// Digest and number of nodes, as the metadata has them.
pub fn parse_metadata(metadata: &[u8]) -> Option<(u64, usize)> {
    let digest = u64::from_be_bytes(metadata.get(8..16)?.try_into().ok()?);
    let nodes = u64::from_be_bytes(metadata.get(16..24)?.try_into().ok()?);
    Some((digest, usize::try_from(nodes).unwrap_or(0)))
}
