//! Reads and writes ZooKeeper's snapshot and transaction log files.
//!
//! ```text
//! snapshot   "ZKSN", version i32 = 2, dbid i64 = -1;  the body, as in `snapshot`;  seal
//!            zxid i64, digest version i32 = 2, digest i64, seal      since 3.6: the tree's digest at that zxid
//!            zxid i64, seal                                          since 3.9
//! seal       Adler-32 of all preceding bytes i64, path "/"
//! log        "ZKLG", version i32 = 2, dbid i64;  any number of entries, as in `txn`;  zeros
//! entry      Adler-32 of its bytes i64, length i32, its bytes, "B"
//! ```
//!
//! Invariant: memory use is bounded by the file's actual size, whatever its length fields claim.
//!
//! File names, directories and the choice of files are handled by `java_dir`.

use std::io::{self, Read, Write};

use ids::Zxid;
use proto::error::DecodeError;
use proto::jute::{Reader, Writer};
use simd_adler32::Adler32;

use crate::snapshot::{Decoder, Item, SnapshotError};

const SNAPSHOT_MAGIC: &[u8; 4] = b"ZKSN";
const LOG_MAGIC: &[u8; 4] = b"ZKLG";
const VERSION: i32 = 2;
const SNAPSHOT_DBID: i64 = -1;
const LOG_DBID: i64 = 0;
/// Length of a file header: magic, version and database id.
pub const HEADER_LEN: usize = 16;
const SEAL_LEN: usize = 13;
const SEAL_PATH: &str = "/";
/// Lengths of the digest section and of the last-zxid section, each without its seal.
const DIGEST_LEN: usize = 20;
const LAST_ZXID_LEN: usize = 8;
/// Length of the section with the last zxid, including its seal.
pub const LAST_ZXID_SECTION_LEN: usize = LAST_ZXID_LEN + SEAL_LEN;
const DIGEST_VERSION: i32 = 2;
/// Length of an entry's checksum and length.
pub(crate) const ENTRY_HEAD_LEN: usize = 12;
/// The last byte of every entry.
pub(crate) const ENTRY_END: u8 = b'B';
/// A longer entry indicates corruption, because ZooKeeper accepts none this long.
const ENTRY_LEN_MAX: usize = 128 << 20;
const CHUNK_LEN: usize = 64 << 10;

/// Why a ZooKeeper file could not be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FileError {
    /// An I/O error.
    #[error("{0}")]
    Io(io::Error),
    /// The file does not start with the expected magic number.
    #[error("the file does not start with a ZooKeeper file header")]
    BadMagic,
    /// The file is truncated.
    #[error("the file is truncated")]
    Truncated,
    /// A checksum does not match.
    #[error("checksum mismatch at byte {offset_bytes}")]
    Checksum {
        /// Where the affected part starts.
        offset_bytes: u64,
    },
    /// The snapshot body cannot be decoded.
    #[error("{0}")]
    Body(SnapshotError),
    /// The data after the snapshot body, or a log entry, cannot be decoded.
    #[error("{0}")]
    Damaged(DecodeError),
    /// The snapshot's items do not form a valid tree.
    #[error("{0}")]
    Tree(tree::loader::LoadError),
}

impl From<io::Error> for FileError {
    fn from(error: io::Error) -> FileError {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            FileError::Truncated
        } else {
            FileError::Io(error)
        }
    }
}

impl From<DecodeError> for FileError {
    fn from(error: DecodeError) -> FileError {
        FileError::Damaged(error)
    }
}

/// A tree's digest at a given zxid, as recorded in a snapshot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordedDigest {
    /// The last transaction that the digest includes.
    pub zxid: Zxid,
    /// The digest.
    pub digest: u64,
}

impl RecordedDigest {
    /// Returns `None` if `digest` is 0, which means that digests are disabled.
    pub fn of(zxid: Zxid, digest: u64) -> Option<RecordedDigest> {
        (digest != 0).then_some(RecordedDigest { zxid, digest })
    }
}

fn header(magic: &[u8; 4], dbid: i64) -> [u8; HEADER_LEN] {
    let mut header = [0; HEADER_LEN];
    header[..4].copy_from_slice(magic);
    header[4..8].copy_from_slice(&VERSION.to_be_bytes());
    header[8..].copy_from_slice(&dbid.to_be_bytes());
    header
}

fn read_header(source: &mut impl Read, magic: &[u8; 4]) -> Result<[u8; HEADER_LEN], FileError> {
    let mut header = [0; HEADER_LEN];
    source.read_exact(&mut header)?;
    if header.starts_with(magic) {
        Ok(header)
    } else {
        Err(FileError::BadMagic)
    }
}

/// Reads an uncompressed snapshot and passes each item to `on_item`. Returns the recorded digest, if there is one.
///
/// # Errors
/// The snapshot is corrupt, or `on_item` returns an error.
pub fn read_snapshot(
    mut source: impl Read,
    mut on_item: impl FnMut(Item<'_>) -> Result<(), FileError>,
) -> Result<Option<RecordedDigest>, FileError> {
    let mut sum = Adler32::new();
    let mut decoder = Decoder::new();
    let mut chunk = vec![0; CHUNK_LEN];
    sum.write(&read_header(&mut source, SNAPSHOT_MAGIC)?);

    let mut tail = loop {
        let len = source.read(&mut chunk)?;
        if len == 0 {
            return Err(FileError::Truncated);
        }
        decoder.push(&chunk[..len]);
        while let Some(item) = decoder.next_item().map_err(FileError::Body)? {
            on_item(item)?;
        }

        // The last chunk also contains the first bytes after the body.
        let rest = if decoder.is_done() { decoder.rest() } else { &[] };
        sum.write(&chunk[..len - rest.len()]);
        if decoder.is_done() {
            break rest.to_vec();
        }
    };

    source.take(CHUNK_LEN as u64).read_to_end(&mut tail)?;
    let body_end = HEADER_LEN as u64 + decoder.decoded_bytes();
    read_trailer(&tail, sum, body_end)
}

/// Checks the seals after a snapshot's body, which ends at the offset `body_end`. Returns the digest between them.
fn read_trailer(tail: &[u8], mut sum: Adler32, body_end: u64) -> Result<Option<RecordedDigest>, FileError> {
    let mut reader = Reader::new(tail);
    check_seal(&mut reader, &mut sum, body_end)?;

    // ZooKeeper 3.9 may omit the digest section and still write the last-zxid section.
    let rest = reader.rest();
    if rest.len() < DIGEST_LEN + SEAL_LEN || rest.len() == LAST_ZXID_SECTION_LEN {
        return Ok(None);
    }

    sum.write(&rest[..DIGEST_LEN]);
    let zxid = reader.i64()?;
    let version = reader.i32()?;
    let digest = reader.i64()?;
    let digest_end = body_end + (SEAL_LEN + DIGEST_LEN) as u64;
    check_seal(&mut reader, &mut sum, digest_end)?;

    if version != DIGEST_VERSION || zxid == 0 {
        return Ok(None);
    }
    Ok(Some(RecordedDigest {
        zxid: Zxid::from_wire(zxid),
        digest: digest.cast_unsigned(),
    }))
}

/// Reads a seal, and checks that it holds the checksum of everything before it.
fn check_seal(reader: &mut Reader<'_>, sum: &mut Adler32, offset_bytes: u64) -> Result<(), FileError> {
    let seal = reader.rest().get(..SEAL_LEN).ok_or(FileError::Truncated)?;
    let expected = i64::from(sum.finish());
    sum.write(seal);
    if reader.i64()? != expected || reader.string()?.as_deref() != Some(SEAL_PATH) {
        return Err(FileError::Checksum { offset_bytes });
    }
    Ok(())
}

/// A snapshot file being written. Write the body, then call [`finish`](SnapshotFile::finish).
pub struct SnapshotFile<W> {
    target: W,
    sum: Adler32,
}

impl<W: Write> SnapshotFile<W> {
    /// Writes the file header.
    ///
    /// # Errors
    /// The write fails.
    pub fn begin(target: W) -> io::Result<SnapshotFile<W>> {
        let mut file = SnapshotFile {
            target,
            sum: Adler32::new(),
        };
        file.write(&header(SNAPSHOT_MAGIC, SNAPSHOT_DBID))?;
        Ok(file)
    }

    /// Appends part of the body.
    ///
    /// # Errors
    /// The write fails.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sum.write(bytes);
        self.target.write_all(bytes)
    }

    /// Writes the checksum, and the tree's digest if there is one.
    ///
    /// # Errors
    /// The write fails.
    pub fn finish(mut self, recorded: Option<RecordedDigest>) -> io::Result<W> {
        self.end_body(recorded)?;
        Ok(self.target)
    }

    /// Like [`finish`](SnapshotFile::finish), and appends the last zxid as ZooKeeper 3.9 does. ZooKeeper's `restore`
    /// command needs that section, because it receives the snapshot without a file name from which to take the zxid.
    ///
    /// # Errors
    /// The write fails.
    pub fn finish_with_zxid(mut self, recorded: Option<RecordedDigest>, last: Zxid) -> io::Result<W> {
        self.end_body(recorded)?;
        self.write(&last.to_wire().to_be_bytes())?;
        self.seal()?;
        Ok(self.target)
    }

    fn end_body(&mut self, recorded: Option<RecordedDigest>) -> io::Result<()> {
        self.seal()?;
        let Some(recorded) = recorded else { return Ok(()) };

        let mut section = Vec::new();
        let mut writer = Writer::new(&mut section);
        writer.i64(recorded.zxid.to_wire());
        writer.i32(DIGEST_VERSION);
        writer.i64(recorded.digest.cast_signed());
        self.write(&section)?;
        self.seal()
    }

    /// Returns the underlying writer.
    pub fn target(&mut self) -> &mut W {
        &mut self.target
    }

    fn seal(&mut self) -> io::Result<()> {
        let mut seal = Vec::new();
        let mut writer = Writer::new(&mut seal);
        writer.i64(i64::from(self.sum.finish()));
        writer.string(Some(SEAL_PATH));
        self.write(&seal)
    }
}

/// Returns the length of a snapshot file whose body has `body_len` bytes.
pub fn snapshot_file_len(body_len: u64, has_digest: bool) -> u64 {
    let digest_len = if has_digest { DIGEST_LEN + SEAL_LEN } else { 0 };
    (HEADER_LEN + SEAL_LEN + digest_len) as u64 + body_len
}

/// Returns the header of a log file.
pub fn log_header() -> [u8; HEADER_LEN] {
    header(LOG_MAGIC, LOG_DBID)
}

/// Appends a log entry with its checksum, length and end marker.
pub fn push_log_entry(entry: &[u8], out: &mut Vec<u8>) {
    let mut writer = Writer::new(out);
    writer.i64(entry_checksum(entry));
    writer.buffer(Some(entry));
    writer.u8(ENTRY_END);
}

fn entry_checksum(entry: &[u8]) -> i64 {
    let mut sum = Adler32::new();
    sum.write(entry);
    i64::from(sum.finish())
}

/// Reads a ZooKeeper log file entry by entry.
pub struct LogFile<R> {
    source: R,
    entry: Vec<u8>,
    offset_bytes: u64,
    /// Whether the last entry was only partly written.
    pub is_torn: bool,
}

impl<R: Read> LogFile<R> {
    /// Reads the file header. `source` should be buffered.
    ///
    /// # Errors
    /// The file is not a ZooKeeper log.
    pub fn open(mut source: R) -> Result<LogFile<R>, FileError> {
        read_header(&mut source, LOG_MAGIC)?;
        Ok(LogFile {
            source,
            entry: Vec::new(),
            offset_bytes: HEADER_LEN as u64,
            is_torn: false,
        })
    }

    /// Returns the offset at which the last entry read ends.
    pub fn end(&self) -> u64 {
        self.offset_bytes
    }

    /// Returns the next entry, or `None` at the end of the log. As in ZooKeeper, zeros or a partly written entry also
    /// end the log.
    ///
    /// # Errors
    /// A completely written entry is corrupt.
    pub fn next_entry(&mut self) -> Result<Option<&[u8]>, FileError> {
        let mut head = Vec::with_capacity(ENTRY_HEAD_LEN);
        self.source
            .by_ref()
            .take(ENTRY_HEAD_LEN as u64)
            .read_to_end(&mut head)?;
        let mut reader = Reader::new(&head);
        let (Ok(checksum), Ok(len)) = (reader.i64(), reader.i32()) else {
            self.is_torn = head.iter().any(|&byte| byte != 0);
            return Ok(None);
        };
        if len == 0 {
            return Ok(None);
        }

        let offset_bytes = self.offset_bytes;
        let len = match usize::try_from(len) {
            Ok(len) if len <= ENTRY_LEN_MAX => len,
            _ => return Err(FileError::Checksum { offset_bytes }),
        };

        self.entry.clear();
        let len_with_end_marker = len as u64 + 1;
        self.source
            .by_ref()
            .take(len_with_end_marker)
            .read_to_end(&mut self.entry)?;
        let is_complete = self.entry.get(len) == Some(&ENTRY_END);
        if !is_complete {
            self.is_torn = true;
            return Ok(None);
        }
        self.entry.truncate(len);

        if entry_checksum(&self.entry) != checksum {
            return Err(FileError::Checksum { offset_bytes });
        }
        self.offset_bytes += (head.len() + len + 1) as u64;
        Ok(Some(&self.entry))
    }
}

/// Fuzz target: reads `bytes` as a snapshot and as a log. Changing a byte of a valid snapshot must break its checksum.
///
/// # Panics
/// If a check fails or invalid input causes a panic. Either is a bug.
pub fn fuzz_java_file(bytes: &[u8]) {
    let is_valid = |bytes: &[u8]| read_snapshot(bytes, |_| Ok(())).is_ok();
    if is_valid(bytes) {
        let mut damaged = bytes.to_vec();
        damaged[HEADER_LEN - 1] ^= 1;
        assert!(!is_valid(&damaged));
    }
    if let Ok(mut log) = LogFile::open(bytes) {
        while let Ok(Some(entry)) = log.next_entry() {
            assert!(!entry.is_empty() && entry.len() < bytes.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testdata;
    use super::*;

    /// Reads a snapshot, and returns the number of its nodes and its digest.
    fn read(file: &[u8]) -> Result<(usize, Option<RecordedDigest>), FileError> {
        let mut nodes = 0;
        let recorded = read_snapshot(file, |item| {
            if let Item::Node { .. } = item {
                nodes += 1;
            }
            Ok(())
        })?;
        Ok((nodes, recorded))
    }

    #[test]
    fn captured_snapshots_load_and_corruption_is_detected() {
        for file in testdata::snapshots() {
            let (nodes, recorded) = read(&file).unwrap();
            assert!(nodes > 5, "{recorded:?}");
            assert!(
                recorded.is_some_and(|recorded| recorded.zxid == Zxid::from_wire(0x1_0000_0010)),
                "{recorded:?}"
            );

            // Flip a bit at the start of the body, a little further on, and in the middle of the file.
            for at in [HEADER_LEN + 1, 200, file.len() / 2] {
                let mut damaged = file.clone();
                damaged[at] ^= 1;
                assert!(read(&damaged).is_err(), "byte {at}");
            }
            assert!(matches!(read(&file[..file.len() / 2]), Err(FileError::Truncated)));
        }
    }

    /// ZooKeeper 3.4 and 3.5 write snapshots this way.
    #[test]
    fn a_snapshot_may_end_with_its_first_seal() {
        let digest_section_len = DIGEST_LEN + SEAL_LEN;
        let trailer_lens = [digest_section_len, digest_section_len + LAST_ZXID_SECTION_LEN];
        for (file, trailer_len) in testdata::snapshots().iter().zip(trailer_lens) {
            let (nodes, recorded) = read(&file[..file.len() - trailer_len]).unwrap();
            assert!(nodes > 5);
            assert!(recorded.is_none());
        }
    }

    #[test]
    fn a_captured_log_ends_before_a_torn_entry() {
        let [file] = testdata::log_files();
        let all = testdata::log_entries();
        let (entries, is_torn) = read_log(&file);
        assert_eq!(entries, all);
        assert!(!is_torn);

        let (last, earlier) = all.split_last().unwrap();
        let entries_len: usize = all.iter().map(|entry| ENTRY_HEAD_LEN + entry.len() + 1).sum();
        for missing_len in [1, 5, last.len()] {
            let (entries, is_torn) = read_log(&file[..HEADER_LEN + entries_len - missing_len]);
            assert_eq!(entries, earlier, "{missing_len} bytes are missing");
            assert!(is_torn, "{missing_len} bytes are missing");
        }
    }

    #[test]
    fn a_damaged_log_entry_fails_its_checksum() {
        let [mut damaged] = testdata::log_files();
        let in_first_entry = HEADER_LEN + ENTRY_HEAD_LEN + 12;
        damaged[in_first_entry] ^= 1;
        let mut log = LogFile::open(&damaged[..]).unwrap();
        assert!(matches!(
            log.next_entry(),
            Err(FileError::Checksum { offset_bytes: 16 })
        ));
    }

    /// Returns the entries of a log, and whether it ends with a partly written one.
    fn read_log(file: &[u8]) -> (Vec<Vec<u8>>, bool) {
        let mut log = LogFile::open(file).unwrap();
        let mut entries = Vec::new();
        while let Some(entry) = log.next_entry().unwrap() {
            entries.push(entry.to_vec());
        }
        (entries, log.is_torn)
    }
}
