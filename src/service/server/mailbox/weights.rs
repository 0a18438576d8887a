//! What each message weighs against the byte limits of its mailbox.

use runtime::work;

use super::messages::{Committed, FromLog, ToFrontend, ToLog, ToReplica};
use super::{BATCH_LEN_MAX, BATCH_MAX_BYTES, Weigh};

impl Weigh for ToReplica {
    fn weight_bytes(&self) -> usize {
        match self {
            ToReplica::Write(write) => write.body.len(),
            _ => 0,
        }
    }
}

impl Weigh for ToFrontend {
    /// Returns a weight that represents the frontend's work instead of memory, so that the mailbox's byte limits bound
    /// that work. The memory needs no limit here: the frontends share the transactions, and the replica bounds them.
    ///
    /// The weight is the larger of two measures. `BATCH_LEN_MAX` transactions fill one mailbox batch, and so does one
    /// slice of work.
    fn weight_bytes(&self) -> usize {
        match self {
            ToFrontend::Committed(batch) => {
                const BYTES_PER_UNIT: u64 = BATCH_MAX_BYTES as u64 / work::SLICE_UNITS;
                const BYTES_PER_TXN: usize = BATCH_MAX_BYTES / BATCH_LEN_MAX;

                let units: u64 = batch.iter().map(Committed::work_units).sum();
                let by_work = units.min(work::SLICE_UNITS) * BYTES_PER_UNIT;
                let by_count = batch.len() * BYTES_PER_TXN;
                by_count.max(by_work as usize)
            }
            _ => 0,
        }
    }
}

impl Weigh for ToLog {
    fn weight_bytes(&self) -> usize {
        match self {
            ToLog::Entry { bytes, .. } | ToLog::State(bytes) => bytes.len(),
            ToLog::Entries(entries) => entries.bytes.len(),
            _ => 0,
        }
    }
}

impl Weigh for FromLog {
    fn weight_bytes(&self) -> usize {
        match self {
            FromLog::Read {
                entries: Some(entries), ..
            } => entries.iter().map(|(_, bytes)| bytes.len()).sum(),
            _ => 0,
        }
    }
}
