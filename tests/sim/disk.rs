//! The simulated disk: the in-memory disk of `storage`, on which every operation takes time and can be interrupted by a
//! crash.
//!
//! Any number of operations are in flight, and each has its own latency, so they complete out of order. A change takes
//! effect at the start or at the end of its operation. A sync takes effect only at its end.
//!
//! Invariant: an operation completes even if its future is dropped. A write to a log segment can also take effect after
//! its process has died, as a write through io_uring can. Such a write is an *orphan*, and only a power failure cancels
//! it.

mod calls;
mod copy;
mod file;
mod log_writes;
mod sync_order;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use storage::MemDisk;
use storage::disk::{Disk, Entry, FreeSpace, HeldFile, Metadata, OpenMode, Strategy};
use storage::mem::{Call, block_on};
use storage::scrub::ScrubTarget;
use support::random::Random;

use crate::choice::RandomDuration;
use crate::schedule::{Micros, SECOND};
pub use calls::{Calls, FileChange, FileKind};
pub use copy::file_copy;
pub use file::SimFile;
use log_writes::LogWrites;
use sync_order::SyncOrder;

/// The normal latency of an operation that makes data durable.
const SYNC_LATENCY: RandomDuration = RandomDuration { min: 60, spread: 240 };
/// The normal latency of any other operation.
const OTHER_LATENCY: RandomDuration = RandomDuration { min: 4, spread: 16 };
/// The percentage of operations that hit a latency spike, as during a disk's internal maintenance.
const SPIKE_PERCENT: usize = 1;
/// The factor by which a spike multiplies the latency.
const SPIKE_FACTOR: u64 = 50;

/// The maximum latency of any operation. A kernel gives up on a disk that hangs for longer.
pub const LATENCY_MAX: Micros = 3 * SECOND;
/// The longest time for which a write outlives its process. It is longer than a restart, so the next process can start
/// while the write is still in flight.
const ORPHAN_MAX: Micros = SECOND;

/// A node's disk. Clones refer to the same disk.
#[derive(Clone)]
pub struct SimDisk {
    mem: MemDisk,
    queue: Rc<RefCell<Queue>>,
    /// The kind of call that an injected fault targets, or `None` without such a fault. The next call of this kind
    /// fails.
    failing: Rc<Cell<Option<Calls>>>,
    /// Whether the targeted call has failed since the last [`SimDisk::take_has_failed`].
    has_failed: Rc<Cell<bool>>,
    order: Rc<RefCell<SyncOrder>>,
    log_writes: Rc<RefCell<LogWrites>>,
}

/// The operations in flight on a disk, and the source of their latencies.
struct Queue {
    random: Random,
    /// The factor by which the normal latency is multiplied.
    slowness: u64,
    /// The factor that applies without a fault.
    base_slowness: u64,
    /// The number of operations that have started, which is also the id of the last one.
    started: u64,
    /// How often an operation has started or completed.
    steps: u64,
    in_flight: BTreeMap<u64, Operation>,
    /// The ids and latencies of the operations that have just started, until the world collects them.
    unscheduled: Vec<(u64, Micros)>,
    /// The changes that have just started, until the world collects them.
    changes: Vec<FileChange>,
    /// The task that waits for the writes of a dead process.
    waiter: Option<Waker>,
}

/// An operation in flight.
struct Operation {
    /// Applies its final effect, and passes the result to the task that waits for it.
    complete: Box<dyn FnOnce()>,
    /// The write to a log segment that is applied when the operation completes. It is `None` if the operation is no
    /// such write, or if the write took effect at the start.
    segment_write: Option<Box<dyn FnOnce()>>,
    /// Whether its process has died.
    is_orphan: bool,
}

/// Where an operation leaves its result.
struct Completion<T> {
    result: Option<T>,
    waker: Option<Waker>,
}

impl SimDisk {
    /// Creates a disk with the files in `mem`.
    pub fn new(mem: MemDisk, random: Random) -> Self {
        let queue = Queue {
            random,
            slowness: 1,
            base_slowness: 1,
            started: 0,
            steps: 0,
            in_flight: BTreeMap::new(),
            unscheduled: Vec::new(),
            changes: Vec::new(),
            waiter: None,
        };

        Self {
            mem,
            queue: Rc::new(RefCell::new(queue)),
            failing: Rc::default(),
            has_failed: Rc::default(),
            order: Rc::default(),
            log_writes: Rc::default(),
        }
    }

    /// Returns the underlying in-memory disk, for inspecting files and injecting faults.
    pub fn mem(&self) -> &MemDisk {
        &self.mem
    }

    /// Multiplies the latency of future operations by `times`.
    pub fn set_slowness(&self, times: u64) {
        self.queue.borrow_mut().slowness = times;
    }

    /// Makes this a disk whose operations always take at least `times` as long, as on a network.
    pub fn set_base_slowness(&self, times: u64) {
        self.queue.borrow_mut().base_slowness = times;
    }

    /// Makes the next call of this kind fail. `None` cancels such a fault.
    pub fn set_failing(&self, calls: Option<Calls>) {
        self.failing.set(calls);
    }

    /// Returns whether the call that [`SimDisk::set_failing`] selected has failed, and clears that flag.
    pub fn take_has_failed(&self) -> bool {
        self.has_failed.take()
    }

    /// Checks that the process is syncing the name of each snapshot and segment that it has just published.
    ///
    /// # Panics
    /// If it is not.
    pub fn check_published(&self) {
        self.order.borrow().check_published();
    }

    /// Returns the number of operations that have started.
    pub fn operations(&self) -> u64 {
        self.queue.borrow().started
    }

    /// Returns a number that changes whenever an operation may have changed the files.
    pub fn steps(&self) -> u64 {
        self.queue.borrow().steps
    }

    /// Waits until no write of a dead process is in flight, as a server does when it locks its directory.
    pub async fn wait_for_orphans(&self) {
        poll_fn(|context| {
            let queue = &mut *self.queue.borrow_mut();
            let has_orphans = queue.in_flight.values().any(|operation| operation.is_orphan);
            queue.waiter = has_orphans.then(|| context.waker().clone());
            if has_orphans { Poll::Pending } else { Poll::Ready(()) }
        })
        .await;
    }

    /// Gives the disk other contents, and cancels all operations. The injected faults stay active.
    pub(crate) fn replace(&mut self, mem: MemDisk) {
        mem.set_capacity(self.mem.capacity());
        mem.set_quota(self.mem.quota());
        self.mem = mem;
        self.order.take();
        self.log_writes.take();
        let queue = &mut *self.queue.borrow_mut();
        queue.in_flight.clear();
        queue.waiter = None;
    }

    /// Cancels the operations of a process that has died, except for its writes to segments.
    pub(crate) fn on_process_death(&self) {
        self.order.borrow_mut().on_process_death();
        self.log_writes.take();
        let queue = &mut *self.queue.borrow_mut();
        queue.waiter = None;
        for (id, operation) in std::mem::take(&mut queue.in_flight) {
            if operation.is_orphan {
                queue.in_flight.insert(id, operation);
            } else if operation.segment_write.is_some() {
                let latency = queue.random.bits() % ORPHAN_MAX;
                let orphan = Operation {
                    complete: Box::new(|| ()),
                    is_orphan: true,
                    ..operation
                };
                queue.start(orphan, latency);
            }
        }
    }

    /// Returns the ids and latencies of the operations that have started since the last call.
    pub(crate) fn take_unscheduled(&self) -> Vec<(u64, Micros)> {
        std::mem::take(&mut self.queue.borrow_mut().unscheduled)
    }

    /// Returns the changes that have started since the last call.
    pub(crate) fn take_changes(&self) -> Vec<FileChange> {
        std::mem::take(&mut self.queue.borrow_mut().changes)
    }

    fn note_change(&self, change: FileChange) {
        self.queue.borrow_mut().changes.push(change);
    }

    /// Completes the operation with this id, whose latency has elapsed. Returns whether the operation was still in
    /// flight, which is not so after a crash has cancelled it.
    pub(crate) fn finish(&self, id: u64) -> bool {
        let queue = &mut *self.queue.borrow_mut();
        let Some(operation) = queue.in_flight.remove(&id) else {
            return false;
        };
        queue.steps += 1;
        if let Some(write) = operation.segment_write {
            write();
        }

        (operation.complete)();
        if let Some(waiter) = queue.waiter.take() {
            waiter.wake();
        }
        true
    }

    /// Runs an operation whose `effect` comes at its end.
    async fn at_end<T: 'static>(&self, latency: RandomDuration, effect: impl FnOnce(&MemDisk) -> T + 'static) -> T {
        self.submit(latency, None, effect).await
    }

    /// Runs a short operation whose `effect` comes at its start or at its end.
    async fn at_any_time<T: 'static>(&self, effect: impl FnOnce(&MemDisk) -> T + 'static) -> T {
        if self.draw_takes_effect_early() {
            let result = effect(&self.mem);
            self.at_end(OTHER_LATENCY, |_| result).await
        } else {
            self.at_end(OTHER_LATENCY, effect).await
        }
    }

    /// Wraps the `effect` of a call, so that it fails if a fault is aimed at it.
    fn with_injected_failure<T, F: FnOnce(&MemDisk) -> T>(
        &self,
        call: Call,
        file: FileKind,
        effect: F,
    ) -> impl FnOnce(&MemDisk) -> T + use<T, F> {
        let failing = Rc::clone(&self.failing);
        let has_failed = Rc::clone(&self.has_failed);
        move |mem| {
            if let Some(calls) = failing.get() {
                failing.set(calls.on_call(call, file, mem));
                has_failed.set(failing.get().is_none());
            }
            effect(mem)
        }
    }

    /// Draws whether an operation takes effect at its start.
    fn draw_takes_effect_early(&self) -> bool {
        self.queue.borrow_mut().random.chance(50)
    }

    /// Starts an operation, and waits for it. When it completes, `segment_write` runs first and `effect` second.
    async fn submit<T: 'static>(
        &self,
        latency: RandomDuration,
        segment_write: Option<Box<dyn FnOnce()>>,
        effect: impl FnOnce(&MemDisk) -> T + 'static,
    ) -> T {
        let completion = Rc::new(RefCell::new(Completion {
            result: None,
            waker: None,
        }));
        let receiver = Rc::downgrade(&completion);
        let mem = self.mem.clone();
        let complete = move || {
            let result = effect(&mem);
            if let Some(completion) = receiver.upgrade() {
                completion.borrow_mut().set(result);
            }
        };

        let operation = Operation {
            complete: Box::new(complete),
            segment_write,
            is_orphan: false,
        };
        let latency = self.queue.borrow_mut().draw_latency(latency);
        self.queue.borrow_mut().start(operation, latency);

        poll_fn(|context| {
            let completion = &mut *completion.borrow_mut();
            completion.waker = Some(context.waker().clone());
            completion.result.take().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl Queue {
    fn draw_latency(&mut self, normal: RandomDuration) -> Micros {
        let latency = normal.draw(&mut self.random);
        let spike = if self.random.chance(SPIKE_PERCENT) {
            SPIKE_FACTOR
        } else {
            1
        };
        // The factors are not multiplied: a fault or a spike has no effect unless it exceeds the disk's base slowness.
        let slowness = self.base_slowness.max(self.slowness * spike);
        (latency * slowness).min(LATENCY_MAX)
    }

    fn start(&mut self, operation: Operation, latency: Micros) {
        self.started += 1;
        self.steps += 1;
        self.in_flight.insert(self.started, operation);
        self.unscheduled.push((self.started, latency));
    }
}

impl<T> Completion<T> {
    fn set(&mut self, result: T) {
        self.result = Some(result);
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

impl Disk for SimDisk {
    type File = SimFile;
    type Map = <MemDisk as Disk>::Map;

    async fn create_dir(&self, dir: &Path) -> io::Result<()> {
        let dir = dir.to_owned();
        self.at_any_time(move |mem| block_on(mem.create_dir(&dir))).await
    }

    async fn list(&self, dir: &Path) -> io::Result<Vec<Entry>> {
        let dir = dir.to_owned();
        self.at_any_time(move |mem| block_on(mem.list(&dir))).await
    }

    async fn open(&self, path: &Path, open: OpenMode, strategy: Strategy) -> io::Result<SimFile> {
        let kind = FileKind::of(path);
        let target = path.to_owned();
        let effect =
            self.with_injected_failure(Call::Open, kind, move |mem| block_on(mem.open(&target, open, strategy)));
        let file = self.at_any_time(effect).await?;
        Ok(SimFile::new(self.clone(), file, path))
    }

    async fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.note_change(FileChange::Rename);
        let source = from.to_owned();
        let target = to.to_owned();
        let effect = self.with_injected_failure(Call::Rename, FileKind::Other, move |mem| {
            block_on(mem.rename(&source, &target))
        });
        self.at_any_time(effect).await?;
        self.order.borrow_mut().on_renamed(from, to);
        Ok(())
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.note_change(FileChange::Removal);
        let path = path.to_owned();
        let effect = self.with_injected_failure(Call::Remove, FileKind::Other, move |mem| block_on(mem.remove(&path)));
        self.at_any_time(effect).await
    }

    async fn remove_dir(&self, dir: &Path) -> io::Result<()> {
        let dir = dir.to_owned();
        self.at_any_time(move |mem| block_on(mem.remove_dir(&dir))).await
    }

    async fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.order.borrow_mut().on_dir_sync_started(dir);
        let target = dir.to_owned();
        let effect = self.with_injected_failure(Call::SyncDir, FileKind::Other, move |mem| {
            block_on(mem.sync_dir(&target))
        });
        self.at_end(SYNC_LATENCY, effect).await?;
        self.order.borrow_mut().on_dir_synced(dir);
        Ok(())
    }

    fn free(&self, dir: &Path) -> Option<FreeSpace> {
        self.mem.free(dir)
    }

    async fn may_have_quota(&self, dir: &Path) -> bool {
        self.mem.may_have_quota(dir).await
    }

    async fn allocatable(&self, dir: &Path, wanted_bytes: u64) -> Option<u64> {
        self.mem.allocatable(dir, wanted_bytes).await
    }

    fn supports_overlap(&self, dir: &Path) -> bool {
        self.mem.supports_overlap(dir)
    }

    async fn rest(&self, time: Duration) {
        runtime::sleep(time).await;
    }

    fn map(&self, path: &Path) -> io::Result<Self::Map> {
        self.mem.map(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.mem.metadata(path)
    }

    async fn touch(&self, path: &Path) -> io::Result<()> {
        self.mem.touch(path).await
    }

    async fn hold(&self, path: &Path) -> io::Result<HeldFile> {
        self.mem.hold(path).await
    }

    async fn read_held(&self, held: &HeldFile, range: Range<u64>) -> io::Result<Vec<u8>> {
        self.mem.read_held(held, range).await
    }

    fn names(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.mem.names(dir)
    }

    fn read_text(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.mem.read_text(path)
    }

    async fn write_text(&self, path: &Path, text: &str) -> io::Result<()> {
        let path = path.to_owned();
        let text = text.to_owned();
        self.at_end(SYNC_LATENCY, move |mem| block_on(mem.write_text(&path, &text)))
            .await
    }

    fn scrub_target(&self, path: &Path) -> ScrubTarget {
        self.mem.scrub_target(path)
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::poll_once;

    use storage::disk::{BLOCK, DiskFile as _};

    use super::*;

    /// Returns a disk, and a file on it that has one block of zeros.
    fn with_file(name: &str, seed: u64) -> (SimDisk, SimFile) {
        let disk = SimDisk::new(MemDisk::without_history(), Random::new(seed));
        block_on(disk.mem.create_dir("/log".as_ref())).unwrap();
        let path = Path::new("/log").join(name);
        let file = block_on(disk.mem.open(&path, OpenMode::Fresh, Strategy::default())).unwrap();
        block_on(file.allocate(BLOCK as u64)).unwrap();

        let file = SimFile::new(disk.clone(), file, &path);
        (disk, file)
    }

    #[test]
    fn a_later_operation_may_complete_first() {
        let (disk, file) = with_file("epochs", 1);
        let mut first = Box::pin(file.sync());
        let mut second = Box::pin(file.sync());
        assert!(block_on(poll_once(&mut first)).is_none());
        assert!(block_on(poll_once(&mut second)).is_none());

        let (second_id, _) = disk.take_unscheduled()[1];
        disk.finish(second_id);

        assert!(block_on(poll_once(&mut first)).is_none());
        assert!(block_on(poll_once(&mut second)).is_some());
    }

    #[test]
    fn a_write_to_a_segment_may_land_after_its_process_has_died() {
        let lands_late = |seed| {
            let (disk, file) = with_file("segment.1", seed);
            let is_written = || disk.mem.bytes("/log/segment.1".as_ref()).unwrap()[0] == 1;
            block_on(poll_once(file.write(vec![1; BLOCK], BLOCK, 0)));

            disk.on_process_death();
            let is_pending = !is_written();
            assert_eq!(block_on(poll_once(disk.wait_for_orphans())).is_none(), is_pending);
            for (id, _) in disk.take_unscheduled() {
                disk.finish(id);
            }
            assert!(is_written());
            is_pending
        };
        assert!((0..10).any(lands_late));
    }
}
