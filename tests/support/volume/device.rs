//! The contents of a volume, and its writes in flight.
//!
//! Invariant: the contents change only when a write completes, or at the moment of a power cut.

use std::fs::File;
use std::num::NonZeroU64;
use std::ops::AddAssign;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use memchr::memmem;
use rustix::fs::{MemfdFlags, memfd_create};
use rustix::thread::set_current_timer_slack;

use super::fuse::{Connection, REQUEST_LEN_MAX, Request, RequestId};
use super::timing::Schedule;
use crate::random::Random;

/// A power cut stores each sector whole or not at all.
const SECTOR_LEN: usize = 512;

/// The totals of completed writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// The number of writes.
    pub writes: u64,
    /// Their length.
    pub bytes: u64,
}

/// What a power cut did to the writes in flight.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cut {
    /// The number of writes that were stored.
    pub whole: usize,
    /// The number of writes of which only some sectors were stored.
    pub torn: usize,
    /// The number of writes that were lost.
    pub missing: usize,
}

impl AddAssign for Cut {
    fn add_assign(&mut self, other: Self) {
        self.whole += other.whole;
        self.torn += other.torn;
        self.missing += other.missing;
    }
}

/// The state of a volume, which its thread shares with its owner.
#[derive(Debug)]
pub(super) struct Device {
    connection: Arc<Connection>,
    /// A sparse file in memory.
    contents: File,
    /// Without one, writes complete at once.
    schedule: Option<Schedule>,
    in_flight: Vec<Write>,
    /// The next write that contains this text is held back.
    text_to_hold: Option<Vec<u8>>,
    has_power: bool,
    written: Written,
}

#[derive(Debug)]
struct Write {
    id: RequestId,
    offset: u64,
    bytes: Vec<u8>,
    /// When it completes, or `None` if it is held back.
    due: Option<Instant>,
}

/// Answers the kernel's requests, until the backing file is unmounted.
pub(super) fn serve(device: &Mutex<Device>, connection: &Connection) {
    // By default, the kernel may end every wait 50 µs late.
    set_current_timer_slack(Some(NonZeroU64::MIN)).expect("a thread may set its timer slack");
    let mut buffer = vec![0; REQUEST_LEN_MAX];
    loop {
        let next_due = lock(device).complete_due_writes();
        let limit = next_due.map(|due| due.saturating_duration_since(Instant::now()));
        let Ok(request) = connection.receive(&mut buffer, limit) else {
            return;
        };
        if let Some(request) = request {
            lock(device).on_request(request);
        }
    }
}

/// Locks a device, even after a test has panicked during a pause. The file system still has to be unmounted then.
pub(super) fn lock(device: &Mutex<Device>) -> MutexGuard<'_, Device> {
    device.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Device {
    /// Returns a device with `len` zeros, whose writes complete at once.
    pub(super) fn new(connection: Arc<Connection>, len: u64) -> Self {
        let contents = File::from(memfd_create("volume", MemfdFlags::CLOEXEC).expect("a descriptor is free"));
        contents.set_len(len).expect("a sparse file needs no memory");
        Self {
            connection,
            contents,
            schedule: None,
            in_flight: Vec::new(),
            text_to_hold: None,
            has_power: true,
            written: Written::default(),
        }
    }

    /// Sets the speed of the writes that arrive from now on.
    pub(super) fn set_schedule(&mut self, schedule: Option<Schedule>) {
        self.schedule = schedule;
    }

    /// Returns the totals of the writes that have completed.
    pub(super) fn written(&self) -> Written {
        self.written
    }

    /// Returns the number of writes in flight that contain `text`.
    pub(super) fn writes_with(&self, text: &[u8]) -> usize {
        let has_text = |write: &&Write| memmem::find(&write.bytes, text).is_some();
        self.in_flight.iter().filter(has_text).count()
    }

    /// Returns whether a write in flight contains `text`, and would only repeat what is stored.
    pub(super) fn has_repeated_write(&self, text: &[u8]) -> bool {
        self.in_flight.iter().any(|write| {
            let mut stored = vec![0; write.bytes.len()];
            self.contents
                .read_at(&mut stored, write.offset)
                .expect("memory can be read");
            stored == write.bytes && memmem::find(&stored, text).is_some()
        })
    }

    /// Holds back the next write that contains `text`.
    pub(super) fn hold(&mut self, text: &[u8]) {
        self.text_to_hold = Some(text.to_owned());
    }

    /// Returns whether a write is being held back.
    pub(super) fn is_holding(&self) -> bool {
        self.in_flight.iter().any(|write| write.due.is_none())
    }

    /// Completes the write that is being held back, and holds no other.
    pub(super) fn release(&mut self) {
        self.text_to_hold = None;
        self.complete_if(|write| write.due.is_none());
    }

    /// Stores random sectors of the writes in flight, and fails these and all later requests.
    pub(super) fn cut_power(&mut self, random: &mut Random) -> Cut {
        self.has_power = false;
        let mut cut = Cut::default();
        for write in std::mem::take(&mut self.in_flight) {
            let sectors = write.bytes.len() / SECTOR_LEN;
            let stored = surviving_sectors(sectors, random);
            for sector in &stored {
                let start = sector * SECTOR_LEN;
                self.store(write.offset + start as u64, &write.bytes[start..][..SECTOR_LEN]);
            }
            match stored.len() {
                0 => cut.missing += 1,
                count if count == sectors => cut.whole += 1,
                _ => cut.torn += 1,
            }
            self.connection.fail(write.id);
        }
        cut
    }

    /// Makes requests succeed again.
    pub(super) fn restore_power(&mut self) {
        self.has_power = true;
    }

    fn on_request(&mut self, request: Request<'_>) {
        match request {
            Request::Read { id, .. } | Request::Write { id, .. } if !self.has_power => self.connection.fail(id),
            Request::Read { id, offset, len } => {
                let mut bytes = vec![0; len];
                let read_len = self.contents.read_at(&mut bytes, offset).expect("memory can be read");
                self.connection.complete_read(id, &bytes[..read_len]);
            }
            Request::Write { id, offset, bytes } => {
                let due = self.due_time(offset, bytes);
                let bytes = bytes.to_owned();
                self.in_flight.push(Write { id, offset, bytes, due });
            }
        }
    }

    /// Returns when a new write completes, or `None` if it is to be held back.
    fn due_time(&mut self, offset: u64, bytes: &[u8]) -> Option<Instant> {
        let matched = self.text_to_hold.take_if(|text| memmem::find(bytes, text).is_some());
        if matched.is_some() {
            return None;
        }
        let now = Instant::now();
        let schedule = self.schedule.as_mut();
        Some(schedule.map_or(now, |schedule| schedule.add(offset, bytes.len(), now)))
    }

    /// Completes the writes that are due, and returns when the next one is.
    fn complete_due_writes(&mut self) -> Option<Instant> {
        let now = Instant::now();
        self.complete_if(|write| write.due.is_some_and(|due| due <= now));
        self.in_flight.iter().filter_map(|write| write.due).min()
    }

    fn complete_if(&mut self, is_complete: impl Fn(&Write) -> bool) {
        while let Some(index) = self.in_flight.iter().position(&is_complete) {
            let write = self.in_flight.remove(index);
            self.store(write.offset, &write.bytes);
            self.written.writes += 1;
            self.written.bytes += write.bytes.len() as u64;
            self.connection.complete_write(write.id, write.bytes.len());
        }
    }

    fn store(&self, offset: u64, bytes: &[u8]) {
        self.contents
            .write_all_at(bytes, offset)
            .expect("there is enough memory");
    }
}

/// Returns which of a write's `count` sectors survive a power cut: all, none, the first few, or any.
fn surviving_sectors(count: usize, random: &mut Random) -> Vec<usize> {
    match random.below(6) {
        0 | 1 => (0..count).collect(),
        2 | 3 => Vec::new(),
        4 => (0..random.below(count + 1)).collect(),
        _ => (0..count).filter(|_| random.chance(50)).collect(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_subset_of_sectors_can_survive() {
        let mut random = Random::new(1);
        let subsets: BTreeSet<_> = (0..1_000).map(|_| surviving_sectors(3, &mut random)).collect();
        assert_eq!(subsets.len(), 8);
    }
}
