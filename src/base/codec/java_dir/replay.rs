//! Applies ZooKeeper's log files to the tree of one of its snapshots, and notes evidence of missing transactions.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use ids::Zxid;
use tree::effects::Effects;
use tree::tree::Tree;
use tree::txn::{Txn, TxnOp};

use super::{BUFFER_BYTES, ImportedState, MemberEpochs, UnreadableData, unreadable};
use crate::java_file::{ENTRY_END, ENTRY_HEAD_LEN, FileError, LogFile, RecordedDigest, log_header};
use crate::progress::ProgressReader;
use crate::txn;

/// A tree to which logs are being applied.
pub(super) struct Replay {
    pub tree: Tree,
    /// The latest digest that ZooKeeper has recorded, in the snapshot or in a transaction. `None` if there is none, or
    /// if a later transaction has changed the tree without recording a digest.
    pub recorded: Option<RecordedDigest>,
    /// The highest zxid that was read from the logs, including transactions that the snapshot already had.
    pub last_logged: Zxid,
    /// Evidence that acknowledged transactions are missing.
    pub evidence: Vec<String>,
    /// The last transaction to apply.
    upto: Zxid,
    txn_count: u64,
    warnings: Vec<String>,
}

/// Opens a log file for buffered reading, and logs the progress if that takes long.
pub(super) fn open_log(path: &Path) -> io::Result<impl Read> {
    Ok(BufReader::with_capacity(BUFFER_BYTES, ProgressReader::open(path)?))
}

impl Replay {
    /// Starts from a snapshot's `tree` and `recorded` digest, with the `warnings` from choosing that snapshot.
    pub(crate) fn new(tree: Tree, recorded: Option<RecordedDigest>, upto: Zxid, warnings: Vec<String>) -> Replay {
        Replay {
            tree,
            recorded,
            last_logged: Zxid::ZERO,
            evidence: Vec::new(),
            upto,
            txn_count: 0,
            warnings,
        }
    }

    /// Applies the transactions after the snapshot. `files` are sorted by their first zxid.
    pub(crate) fn apply_logs(&mut self, files: &[(u64, PathBuf)]) -> Result<(), UnreadableData> {
        let snapshot_zxid = self.tree.last_zxid();
        // Start with the last file that begins no later than the first transaction after the snapshot. That file may
        // contain the transaction even if it begins before the snapshot.
        let first = files
            .iter()
            .rposition(|(zxid, _)| *zxid <= snapshot_zxid.to_u64().saturating_add(1))
            .unwrap_or(0);

        for (number, (_, path)) in files.iter().enumerate().skip(first) {
            let is_last = number + 1 == files.len();
            self.apply_log(path, snapshot_zxid, is_last)
                .map_err(|problem| unreadable(path, problem))?;
        }
        Ok(())
    }

    /// Applies the transactions of one file that come after `snapshot_zxid`.
    fn apply_log(&mut self, path: &Path, snapshot_zxid: Zxid, is_last: bool) -> Result<(), FileError> {
        let mut log = match LogFile::open(open_log(path)?) {
            // The server was killed before it had written the header.
            Err(FileError::Truncated) if is_last => return Ok(()),
            log => log?,
        };

        let name = path.display();
        while let Some(entry) = log.next_entry()? {
            let txn = txn::decode(entry, None)?;
            if txn.zxid > self.upto {
                return Ok(());
            }

            self.last_logged = self.last_logged.max(txn.zxid);
            if txn.zxid <= snapshot_zxid {
                continue;
            }

            let last = self.tree.last_zxid();
            if skips_txns(last, txn.zxid) {
                let next = txn.zxid;
                self.evidence.push(format!(
                    "transactions between {last} and {next} are missing before {name}"
                ));
            }
            self.apply(&txn);
        }

        self.check_end(path, &log)
    }

    /// Records whether a file that was read completely ends with damage, or with a partly written transaction.
    fn check_end(&mut self, path: &Path, log: &LogFile<impl Read>) -> Result<(), FileError> {
        let name = path.display();
        let end = log.end();
        if is_damaged_at(path, end)? {
            self.evidence
                .push(format!("{name} is damaged at byte {end}, before its end"));
        } else if log.is_torn {
            let warning = format!("{name} ends with a partly written transaction, which is left out");
            self.warnings.push(warning);
        }
        Ok(())
    }

    fn apply(&mut self, txn: &Txn) {
        self.tree.apply(txn, &mut Effects::without_changes());
        self.txn_count += 1;

        // A snapshot may hold parts of later transactions, up to the zxid of its digest. Before the replay reaches that
        // zxid, the tree does not match the digests of the replayed transactions, so keep the snapshot's digest.
        if self.recorded.is_some_and(|recorded| txn.zxid < recorded.zxid) {
            return;
        }

        // A failed write has no digest, but changes nothing, so the previous digest stays valid.
        let is_error = matches!(txn.op, TxnOp::Error(_));
        match txn.digest {
            Some(digest) => self.recorded = Some(RecordedDigest { zxid: txn.zxid, digest }),
            None if is_error => {}
            None => self.recorded = None,
        }
    }

    /// Returns the result, with all remaining evidence as warnings. `saved` are the epochs in the member's files.
    pub(crate) fn finish(self, snapshot: &Path, saved: MemberEpochs) -> ImportedState {
        let tree = self.tree;
        let mut warnings = self.warnings;
        warnings.extend(self.evidence);
        if tree.lacks_acls() {
            let text = "the ACL of some nodes is in a missing transaction: only a super user can access them, and must \
                        set a new ACL";
            warnings.push(text.to_owned());
        }

        let reached = tree.last_zxid();
        let digest_matches = match self.recorded {
            Some(recorded) if recorded.zxid <= reached => Some(recorded.digest == tree.digest()),
            _ => None,
        };

        // A member that was killed may not have saved its epochs, so raise them to the epoch of its last transaction.
        let current = saved.current.max(reached.epoch());
        let accepted = saved.accepted.max(current);
        ImportedState {
            tree,
            snapshot: snapshot.to_owned(),
            txns: self.txn_count,
            digest_matches,
            warnings,
            epochs: MemberEpochs { accepted, current },
            continued_to: None,
            continued_at_ms: None,
        }
    }
}

/// Returns whether there must be transactions between `last` and `next`. The first of an epoch has counter 1.
fn skips_txns(last: Zxid, next: Zxid) -> bool {
    let expected_counter = if next.epoch() == last.epoch() {
        u64::from(last.counter()) + 1
    } else {
        1
    };
    next > last && u64::from(next.counter()) > expected_counter
}

/// Returns whether the file is damaged after its last valid entry, which ends at `end`. A log normally ends with at
/// most one partly written entry, followed by zeros.
fn is_damaged_at(path: &Path, end: u64) -> io::Result<bool> {
    let mut file = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
    file.seek(SeekFrom::Start(end))?;

    let mut head = Vec::new();
    file.by_ref().take(ENTRY_HEAD_LEN as u64).read_to_end(&mut head)?;
    let Some(claimed_len) = entry_len(&head) else {
        return Ok(false);
    };

    // An interrupted write leaves data only within the length that its entry claims. If only zeros follow the head, the
    // file is intact. Data beyond the claimed length means damage.
    let Some(last_nonzero) = last_nonzero_offset(&mut file)? else {
        return Ok(false);
    };
    if last_nonzero >= u64::from(claimed_len) {
        return Ok(true);
    }

    // The data lies within the claimed length, but a damaged length field can cover intact entries that follow. A valid
    // entry within the claimed bytes therefore means damage. Those bytes fit into memory, because `LogFile` rejects an
    // excessive length.
    let mut covered = Vec::new();
    file.seek(SeekFrom::Start(end + ENTRY_HEAD_LEN as u64))?;
    file.take(last_nonzero + 1).read_to_end(&mut covered)?;
    Ok((0..covered.len()).any(|start| starts_with_entry(&covered[start..])))
}

/// Reads `file` to its end. Returns how far the last byte other than zero is from the initial position.
fn last_nonzero_offset(file: &mut impl BufRead) -> io::Result<Option<u64>> {
    let zeros = vec![0; BUFFER_BYTES];
    let mut offset = 0;
    let mut last = None;
    loop {
        let chunk = file.fill_buf()?;
        let len = chunk.len();
        if len == 0 {
            return Ok(last);
        }

        // Most of a preallocated file is zeros, and comparing slices is faster than searching.
        if chunk != &zeros[..len]
            && let Some(position) = chunk.iter().rposition(|byte| *byte != 0)
        {
            last = Some(offset + position as u64);
        }
        offset += len as u64;
        file.consume(len);
    }
}

/// Returns the length field of the entry at the start of `bytes`, or `None` if its head is incomplete.
fn entry_len(bytes: &[u8]) -> Option<u32> {
    let head = bytes.first_chunk::<ENTRY_HEAD_LEN>()?;
    head.last_chunk().copied().map(u32::from_be_bytes)
}

/// Returns whether `bytes` begin with a complete entry that has a valid checksum.
fn starts_with_entry(bytes: &[u8]) -> bool {
    let Some(len) = entry_len(bytes) else {
        return false;
    };

    // The checksum has 32 bits but is stored in 64, so an entry starts with four zero bytes.
    let may_have_checksum = bytes.starts_with(&[0; 4]);
    let has_end_marker = bytes[ENTRY_HEAD_LEN..].get(len as usize) == Some(&ENTRY_END);
    if !may_have_checksum || !has_end_marker {
        return false;
    }

    let header = log_header();
    let Ok(mut log) = LogFile::open(header.as_slice().chain(bytes)) else {
        return false;
    };
    matches!(log.next_entry(), Ok(Some(_)))
}
