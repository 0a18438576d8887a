//! Decides whether a log continues the snapshot that recovery has loaded. Both can be intact and still come from
//! different servers, if one data directory was copied over another.
//!
//! The first row that applies decides:
//!
//! ```text
//! evidence                                                           the log continues the snapshot if
//! the snapshot has a fingerprint, and the log begins before it       it has that transaction
//! the snapshot names this log, and a segment begins exactly there    always
//! a transaction at or after the snapshot has a digest                the first such digest matches
//! the snapshot names a log                                           it is this one, or this one was created there
//! none                                                               always
//! ```
//!
//! The digests come third because they can differ within one history, as under a ZooKeeper leader. Only they apply to
//! the snapshots of version 0.4.0 and earlier.

use std::path::PathBuf;

use storage::segment::Header;
use tuning::shell::quoted;

use crate::snapshot::Lineage;

/// What the log shows about the snapshot that it was replayed onto.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Junction {
    /// The fingerprint of the logged transaction with the snapshot's zxid, if recovery has read one.
    pub fingerprint: Option<u64>,
    /// Whether the first digest at or after the snapshot matches the tree. `None` if no digest was compared.
    pub has_same_digest: Option<bool>,
}

/// A snapshot and a log that belong to different histories.
#[derive(Debug, thiserror::Error)]
#[error(
    "{}: the files of two servers are mixed, as after one data directory was copied over another. Restore both \
     directories from one backup. Or, if the log is the one to keep, set the snapshot aside: mv {} {}",
    self.summary(),
    quoted(.snapshot),
    quoted(storage::held::aside_path(.snapshot))
)]
pub struct MixedFiles {
    /// The snapshot's file.
    pub(crate) snapshot: PathBuf,
    /// The log's directory.
    pub(crate) log_dir: PathBuf,
}

impl MixedFiles {
    /// Describes the problem without advice.
    pub(crate) fn summary(&self) -> String {
        format!(
            "the log in {} does not continue the snapshot {}",
            self.log_dir.display(),
            self.snapshot.display()
        )
    }
}

/// Returns whether the log continues the snapshot at `seq`. `first` is the header of the first segment that was read.
pub(crate) fn continues(seq: u64, snapshot: Lineage, first: &Header, junction: Junction) -> bool {
    let begins_at_snapshot = first.prev_seq == seq;
    if snapshot.fingerprint.is_some() && !begins_at_snapshot {
        return junction.fingerprint == snapshot.fingerprint;
    }
    if begins_at_snapshot && snapshot.log_salt == Some(first.segment_id.salt) {
        return true;
    }
    if let Some(has_same_digest) = junction.has_same_digest {
        return has_same_digest;
    }
    may_continue(seq, snapshot, first)
}

/// Like [`continues`], but applies only the last two rows, which need no transaction. This decides for a damaged log.
pub(crate) fn may_continue(seq: u64, snapshot: Lineage, first: &Header) -> bool {
    // A repair replaces a lost log with a new one, whose first segment has no predecessor.
    let was_created_at_snapshot = first.prev_seq == seq && first.prev_end == 0;
    let names_other_log = snapshot.log_salt.is_some_and(|salt| salt != first.segment_id.salt);
    was_created_at_snapshot || !names_other_log
}

#[cfg(test)]
mod tests {
    use storage::record::SegmentId;
    use storage::segment::Format;

    use super::*;

    const SEQ: u64 = 10;
    const SALT: u64 = 7;

    fn header(prev_seq: u64, prev_end: u64) -> Header {
        Header {
            format: Format::Dense,
            segment_id: SegmentId { salt: SALT, index: 1 },
            segment_len: 1 << 20,
            prev_seq,
            prev_end,
            link: 0,
            cut: 0,
        }
    }

    fn with_digest(has_same_digest: Option<bool>) -> Junction {
        Junction {
            fingerprint: Some(1),
            has_same_digest,
        }
    }

    #[test]
    fn only_a_different_digest_refuses_a_snapshot_of_an_earlier_version() {
        for digest in [None, Some(true), Some(false)] {
            let result = continues(SEQ, Lineage::default(), &header(0, 0), with_digest(digest));
            assert_eq!(result, digest != Some(false));
        }
    }

    #[test]
    fn digests_that_differ_within_one_history_are_accepted() {
        let own = Lineage {
            fingerprint: Some(1),
            log_salt: Some(SALT),
        };
        for prev_seq in [0, SEQ] {
            assert!(continues(SEQ, own, &header(prev_seq, 0), with_digest(Some(false))));
        }
    }

    #[test]
    fn another_log_is_accepted_without_digests_only_if_it_was_created_at_the_snapshot() {
        let other = Lineage {
            fingerprint: None,
            log_salt: Some(SALT + 1),
        };
        assert!(continues(SEQ, other, &header(SEQ, 0), Junction::default()));
        assert!(!continues(SEQ, other, &header(SEQ, 4096), Junction::default()));
        assert!(!continues(SEQ, other, &header(0, 0), Junction::default()));
    }
}
