//! Applies ZooKeeper's log files to the tree of one of its snapshots, and notes evidence of missing transactions.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use ids::{Epoch, Zxid};
use tree::effects::Effects;
use tree::tree::Tree;
use tree::txn::{Txn, TxnOp};

use super::{BUFFER_BYTES, ImportedState, UnreadableData, unreadable};
use crate::java_file::{FileError, LogFile, RecordedDigest, log_header};
use crate::progress::ProgressReader;
use crate::txn;

/// An entry begins with a checksum of 8 bytes and a length of 4, and ends with this byte.
const ENTRY_HEAD_LEN: usize = 12;
const ENTRY_END: u8 = b'B';

/// A tree to which logs are being applied.
pub(super) struct Replay {
    pub tree: Tree,
    /// The last digest that ZooKeeper has recorded, as long as nothing has changed since.
    pub noted: Option<RecordedDigest>,
    /// The highest zxid that was read, also if the snapshot already had it.
    pub last_logged: Zxid,
    /// Evidence that acknowledged transactions are missing.
    pub doubts: Vec<String>,
    /// The last transaction to apply.
    upto: Zxid,
    txns: u64,
    warnings: Vec<String>,
}

pub(super) fn open_log(path: &Path) -> io::Result<impl Read> {
    Ok(BufReader::with_capacity(BUFFER_BYTES, ProgressReader::open(path)?))
}

impl Replay {
    pub fn new(tree: Tree, noted: Option<RecordedDigest>, upto: Zxid, warnings: Vec<String>) -> Replay {
        Replay {
            tree,
            noted,
            last_logged: Zxid::ZERO,
            doubts: Vec::new(),
            upto,
            txns: 0,
            warnings,
        }
    }

    /// Applies the transactions after the snapshot. `files` are sorted by their first zxid.
    pub fn logs(&mut self, files: &[(u64, PathBuf)]) -> Result<(), UnreadableData> {
        let base = self.tree.last_zxid();
        // The file that begins before the snapshot may reach beyond it.
        let first = files
            .iter()
            .rposition(|(zxid, _)| *zxid <= base.to_u64().saturating_add(1))
            .unwrap_or(0);
        for (number, (_, path)) in files.iter().enumerate().skip(first) {
            let is_last = number + 1 == files.len();
            self.log(path, base, is_last)
                .map_err(|problem| unreadable(path, problem))?;
        }
        Ok(())
    }

    fn log(&mut self, path: &Path, base: Zxid, is_last: bool) -> Result<(), FileError> {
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
            if txn.zxid <= base {
                continue;
            }
            let last = self.tree.last_zxid();
            let expected = if txn.zxid.epoch() == last.epoch() {
                u64::from(last.counter()) + 1
            } else {
                1
            };
            if txn.zxid > last && u64::from(txn.zxid.counter()) > expected {
                self.doubts.push(format!(
                    "transactions between {last} and {} are missing before {name}",
                    txn.zxid
                ));
            }
            self.apply(&txn);
        }
        if is_damaged_at(path, log.end())? {
            self.doubts
                .push(format!("{name} is damaged at byte {}, before its end", log.end()));
        } else if log.is_torn {
            self.warnings.push(format!(
                "{name} ends with a partly written transaction, which is left out"
            ));
        }
        Ok(())
    }

    fn apply(&mut self, txn: &Txn) {
        self.tree.apply(txn, &mut Effects::without_changes());
        self.txns += 1;
        match (txn.digest, &txn.op, self.noted) {
            // A snapshot may hold parts of what comes later: until then only its own digest counts.
            (_, _, Some(noted)) if txn.zxid < noted.zxid => {}
            (Some(digest), ..) => self.noted = Some(RecordedDigest { zxid: txn.zxid, digest }),
            (None, TxnOp::Error(_), _) => {}
            (None, ..) => self.noted = None,
        }
    }

    /// Returns the result, with all remaining doubts as warnings.
    pub fn finish(self, snapshot: &Path, epochs: [Epoch; 2]) -> ImportedState {
        let Replay {
            tree,
            noted,
            txns,
            mut warnings,
            doubts,
            ..
        } = self;
        warnings.extend(doubts);
        if tree.lacks_acls() {
            let text = "the ACL of some nodes is in a missing transaction: only a super user can access them, and must set a new ACL";
            warnings.push(text.to_owned());
        }
        let reached = tree.last_zxid();
        let is_digest_right = noted
            .filter(|noted| noted.zxid <= reached)
            .map(|noted| noted.digest == tree.digest());
        // A member that was killed may not have saved its epochs.
        let epochs = epochs.map(|epoch| epoch.max(reached.epoch()));
        let epochs = [epochs[0].max(epochs[1]), epochs[1]];
        ImportedState {
            tree,
            snapshot: snapshot.to_owned(),
            txns,
            is_digest_right,
            warnings,
            epochs,
            went_on: None,
            went_on_at_ms: None,
        }
    }
}

/// Distinguishes damage from the normal end of a log, which is at most one partly written entry followed by zeros.
fn is_damaged_at(path: &Path, end: u64) -> io::Result<bool> {
    let mut file = BufReader::with_capacity(BUFFER_BYTES, File::open(path)?);
    file.seek(SeekFrom::Start(end))?;
    let mut head = Vec::new();
    file.by_ref().take(ENTRY_HEAD_LEN as u64).read_to_end(&mut head)?;
    let Ok([.., a, b, c, d]) = <[u8; ENTRY_HEAD_LEN]>::try_from(head) else {
        return Ok(false);
    };
    let claimed = u64::from(u32::from_be_bytes([a, b, c, d]));
    let zeros = vec![0; BUFFER_BYTES];
    let mut offset = 0;
    let mut last = None;
    loop {
        let chunk = file.fill_buf()?;
        let len = chunk.len();
        if len == 0 {
            break;
        }
        if chunk != &zeros[..len] {
            last = chunk.iter().rposition(|byte| *byte != 0).map(|at| offset + at as u64);
        }
        offset += len as u64;
        file.consume(len);
    }
    let Some(last) = last.filter(|last| *last < claimed) else {
        return Ok(last.is_some());
    };
    // A damaged length can cover the entries that follow. `LogFile` has bounded it.
    let mut covered = Vec::new();
    file.seek(SeekFrom::Start(end + ENTRY_HEAD_LEN as u64))?;
    file.take(last + 1).read_to_end(&mut covered)?;
    Ok((0..covered.len()).any(|at| starts_with_entry(&covered[at..])))
}

/// Whether `bytes` begin with a complete entry that has a valid checksum.
fn starts_with_entry(bytes: &[u8]) -> bool {
    let [0, 0, 0, 0, _, _, _, _, a, b, c, d, rest @ ..] = bytes else {
        return false;
    };
    rest.get(u32::from_be_bytes([*a, *b, *c, *d]) as usize) == Some(&ENTRY_END)
        && LogFile::open(log_header().as_slice().chain(bytes))
            .is_ok_and(|mut log| matches!(log.next_entry(), Ok(Some(_))))
}
