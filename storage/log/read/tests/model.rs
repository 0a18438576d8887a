//! Compares cursors with a model of the log, under random appends, purges, truncations and restarts.

use proptest::prelude::*;

use crate::error::ReadError;
use crate::log::tests::{open, open_from, payload};
use crate::log::{Log, LogCursor};
use crate::mem::{MemDisk, block_on};

/// Beyond this many cursors, the oldest is dropped.
const CURSORS_MAX: usize = 4;

/// One step of a random run. A `u8` that selects a seq is a fraction of the log, in 255ths.
#[derive(Clone, Debug)]
enum Step {
    /// Appends this many records.
    Append(u8),
    Sync,
    Mark,
    Prepare,
    /// Purges below this fraction of the durable records.
    Purge(u8),
    /// Truncates after this fraction of the log.
    Truncate(u8),
    Restart,
    /// Creates a cursor at this fraction of the log.
    OpenCursor(u8),
    /// Reads this many records with each cursor.
    Read(u8),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (1u8..30).prop_map(Step::Append),
        5 => Just(Step::Sync),
        1 => Just(Step::Mark),
        4 => Just(Step::Prepare),
        1 => any::<u8>().prop_map(Step::Purge),
        1 => any::<u8>().prop_map(Step::Truncate),
        1 => Just(Step::Restart),
        3 => any::<u8>().prop_map(Step::OpenCursor),
        5 => (1u8..60).prop_map(Step::Read),
    ]
}

/// A log, a model of its expected contents, and the open cursors.
struct Harness {
    disk: MemDisk,
    log: Log<MemDisk>,
    /// The payloads from seq 1 on.
    model: Vec<Vec<u8>>,
    /// The highest durable seq.
    durable: usize,
    /// The highest seq that has been purged.
    purged: usize,
    truncations: u32,
    cursors: Vec<OpenCursor>,
}

struct OpenCursor {
    cursor: LogCursor<MemDisk>,
    /// The number of truncations before the cursor was created.
    truncations_before: u32,
}

/// Returns the number that lies `fraction` 255ths of the way from `from` to `to`.
fn between(fraction: u8, from: usize, to: usize) -> usize {
    from + (to - from) * usize::from(fraction) / 255
}

impl Harness {
    fn new() -> Harness {
        let disk = MemDisk::new();
        let (log, ..) = open(&disk);
        Harness {
            disk,
            log,
            model: Vec::new(),
            durable: 0,
            purged: 0,
            truncations: 0,
            cursors: Vec::new(),
        }
    }

    fn apply(&mut self, step: &Step) {
        match *step {
            Step::Append(count) => self.append(count),
            Step::Sync => self.durable = block_on(self.log.sync()).unwrap() as usize,
            Step::Mark => {
                block_on(self.log.mark()).unwrap();
                self.durable = self.model.len();
            }
            Step::Prepare => block_on(self.log.prepare_next()).unwrap(),
            Step::Purge(fraction) => {
                let seq = between(fraction, self.purged, self.durable) as u64;
                block_on(self.log.purge_before(seq)).unwrap();
                self.purged = self.log.oldest() as usize;
            }
            Step::Truncate(fraction) => self.truncate(fraction),
            Step::Restart => self.restart(),
            Step::OpenCursor(fraction) => self.open_cursor(fraction),
            Step::Read(count) => self.read(count),
        }
    }

    fn truncate(&mut self, fraction: u8) {
        let target = between(fraction, self.purged, self.model.len());
        let truncated = block_on(self.log.truncate_after(target as u64)).unwrap();
        assert_eq!(truncated.last_seq as usize, target);

        if truncated.removed {
            self.truncations += 1;
        }
        self.model.truncate(target);
        self.durable = target;
    }

    /// Crashes and reopens the log, which loses the cursors and the pending records.
    fn restart(&mut self) {
        self.cursors.clear();
        let (log, recovered, _) = open_from(&self.disk.crash(), self.purged as u64).unwrap();
        assert_eq!(recovered.last_seq as usize, self.durable);

        self.model.truncate(self.durable);
        self.disk = log.disk.clone();
        self.log = log;
    }

    fn open_cursor(&mut self, fraction: u8) {
        let from = between(fraction, self.purged, self.model.len()) as u64;
        let cursor = self.log.read_after(from).unwrap();
        self.cursors.push(OpenCursor {
            cursor,
            truncations_before: self.truncations,
        });
        if self.cursors.len() > CURSORS_MAX {
            self.cursors.remove(0);
        }
    }

    fn append(&mut self, count: u8) {
        for _ in 0..count {
            let seq = self.model.len() as u64 + 1;
            let bytes = [payload(seq).as_slice(), &self.truncations.to_le_bytes()].concat();
            match self.log.append(seq, &bytes) {
                Ok(()) => self.model.push(bytes),
                Err(_) => return, // No space, or too much is pending. A later step resolves both.
            }
        }
    }

    /// Reads up to `count` records with each cursor, and drops the cursors that fail.
    fn read(&mut self, count: u8) {
        let mut cursors = std::mem::take(&mut self.cursors);
        cursors.retain_mut(|open| self.read_with(open, count).is_ok());
        self.cursors = cursors;
    }

    /// Reads up to `count` records with one cursor. Checks each record, and any error, against the model.
    fn read_with(&self, open: &mut OpenCursor, count: u8) -> Result<(), ReadError> {
        for _ in 0..count {
            let after = open.cursor.after() as usize;
            match open.cursor.next() {
                Ok(Some((seq, payload))) => {
                    assert_eq!(open.truncations_before, self.truncations);
                    assert_eq!(seq as usize, after + 1);
                    assert_eq!(payload, self.model[after].as_slice());
                }
                Ok(None) => {
                    assert!(after >= self.durable, "{after} of {}", self.durable);
                    break;
                }
                Err(error @ ReadError::Truncated) => {
                    assert!(open.truncations_before < self.truncations);
                    return Err(error);
                }
                Err(error @ ReadError::Purged { .. }) => {
                    assert!(after < self.purged);
                    return Err(error);
                }
                Err(error) => panic!("{error}"),
            }
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn cursors_match_the_model_under_random_operations(steps in proptest::collection::vec(step(), 1..150)) {
        let mut harness = Harness::new();
        for step in &steps {
            harness.apply(step);
        }
        harness.apply(&Step::Read(255));
    }
}
