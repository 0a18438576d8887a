//! Reads a snapshot. The header, trailer and footer are verified on opening, and each chunk before it is returned.
//! After each step the map is checked for unreadable pages (see `DiskMap`).

use std::ops::Range;
use std::path::{Path, PathBuf};

use super::{
    CHUNK_HEADER_LEN, CHUNK_LAST, CHUNK_LEN, FOOTER_LEN, FOOTER_MAGIC, MAGIC, METADATA_LEN_MAX, TRAILER_HEADER_LEN,
    TRAILER_MAGIC, VERSION, chunk_crc, trailer_blocks,
};
use crate::disk::{BLOCK, Disk, DiskMap, HeldFile, UNREADABLE, block_up};
use crate::error::SnapshotError;
use crate::held::Sample;
use crate::record::{u32_at, u64_at};

/// The most bytes that the trailer and the footer take.
pub(crate) const TAIL_LEN_MAX: usize = trailer_blocks(METADATA_LEN_MAX) * BLOCK;

/// The damage that is reported if the seq in a snapshot's header differs from the one in its file name. The seq is at
/// offset 16.
pub(crate) const OTHER_SEQ: DamageAt = damage_at(
    16,
    "the seq in its header differs from its name: files were swapped or renamed",
);

/// Reads a snapshot from the bytes of its file.
#[derive(Debug)]
pub struct SnapshotReader<M> {
    path: PathBuf,
    bytes: M,
    scan: ChunkScan,
}

/// What the first and the last block of a snapshot say about it.
#[derive(Debug)]
pub struct Trailer {
    /// The seq of the stored state.
    pub seq: u64,
    /// The metadata that the writer attached.
    pub metadata: Vec<u8>,
    /// The start of the trailer, whose checksum covers the whole snapshot.
    pub sample: Sample,
}

impl Trailer {
    /// Reads those two blocks. Unlike a map, this brings no other page into the page cache.
    ///
    /// Returns `None` if they are damaged or cannot be read, or if the trailer is longer than a block.
    pub async fn read(disk: &impl Disk, file: &HeldFile) -> Option<Trailer> {
        let len = usize::try_from(file.len).ok()?;
        let tail_at = len.checked_sub(BLOCK)? as u64;
        let parts = vec![(file, 0..BLOCK as u64), (file, tail_at..file.len)];
        let mut blocks = disk.read_held_parts(parts).await.ok()?.into_iter();
        let head = blocks.next()?.ok()?;
        let tail = blocks.next()?.ok()?;

        let blocks = read_footer(&tail[BLOCK - FOOTER_LEN..], len).ok()?;
        if blocks > 1 {
            return None;
        }
        let layout = read_layout(&head, &tail, len).ok()?;
        let (fields, rest) = tail.split_at(TRAILER_HEADER_LEN);
        Some(Trailer {
            seq: layout.seq,
            metadata: rest[..layout.metadata_len].to_vec(),
            sample: Sample::new(tail_at, fields),
        })
    }
}

/// Verifies the chunks of a snapshot in order. The caller provides their bytes, so it need not have the whole file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChunkScan {
    layout: Layout,
    /// The number of the next chunk.
    chunk: u32,
    /// The CRC of the previous chunk, or of the header.
    chain: u32,
    payload_read: u64,
    finished: bool,
}

/// The fields of the header, trailer and footer, verified against their CRCs and against each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Layout {
    seq: u64,
    header_crc: u32,
    chain: u32,
    payload_len: u64,
    chunks: u64,
    trailer_at: usize,
    metadata_len: usize,
}

/// The offset and description of some damage.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DamageAt {
    pub offset: usize,
    pub reason: &'static str,
}

const fn damage_at(offset: usize, reason: &'static str) -> DamageAt {
    DamageAt { offset, reason }
}

impl DamageAt {
    /// Returns the error for this damage in the file at `path`.
    pub(crate) fn in_file(self, path: &Path) -> SnapshotError {
        SnapshotError::Damaged {
            path: path.to_owned(),
            offset: self.offset as u64,
            reason: self.reason,
        }
    }
}

impl<M: DiskMap> SnapshotReader<M> {
    /// Opens the snapshot at `path`, and verifies its header, trailer and footer.
    ///
    /// # Errors
    /// If the file cannot be mapped, or is damaged.
    pub fn open<D: Disk<Map = M>>(disk: &D, path: &Path) -> Result<SnapshotReader<M>, SnapshotError> {
        let map = disk.map(path).map_err(SnapshotError::io("map", path))?;
        SnapshotReader::new(map, path)
    }

    /// Creates a reader over the bytes of a snapshot file. `path` is only used in error messages.
    ///
    /// # Errors
    /// If the header, trailer or footer is damaged.
    pub fn new(bytes: M, path: &Path) -> Result<SnapshotReader<M>, SnapshotError> {
        // Pass the whole file as both head and tail. Check for unreadable pages before using the result: such a page
        // also fails a checksum, but the disk error is the more precise cause.
        let scan = ChunkScan::new(&bytes, &bytes, bytes.len());
        check_readable(&bytes, path)?;
        let scan = scan.map_err(|damage| damage.in_file(path))?;
        Ok(SnapshotReader {
            path: path.to_owned(),
            bytes,
            scan,
        })
    }

    /// Returns the seq of the stored state.
    pub fn seq(&self) -> u64 {
        self.scan.seq()
    }

    /// Returns the metadata that the writer attached.
    pub fn metadata(&self) -> &[u8] {
        let at = self.scan.layout.trailer_at + TRAILER_HEADER_LEN;
        &self.bytes[at..at + self.scan.layout.metadata_len]
    }

    /// Returns the total number of bytes that [`next_chunk`](SnapshotReader::next_chunk) yields.
    pub fn payload_len(&self) -> u64 {
        self.scan.layout.payload_len
    }

    /// Returns the number of payload bytes read so far.
    pub fn payload_read(&self) -> u64 {
        self.scan.payload_read
    }

    /// Returns the next piece of the payload, or `None` after the last. Pieces may end at any byte.
    ///
    /// A piece is valid only if [`confirm`](SnapshotReader::confirm) succeeds after it has been used.
    ///
    /// # Errors
    /// The chunk is damaged. Anything derived from earlier pieces must be discarded.
    pub fn next_chunk(&mut self) -> Result<Option<&[u8]>, SnapshotError> {
        let Some(range) = self.scan.next_range() else {
            return Ok(None);
        };
        // Advance a copy, so that the reader stays at this chunk if a page was lost during the check.
        let mut scan = self.scan;
        let payload = scan.check(&self.bytes[range]);
        self.confirm()?;
        let payload = payload.map_err(|damage| damage.in_file(&self.path))?;
        self.scan = scan;
        Ok(Some(payload))
    }

    /// Checks that the last piece stayed readable while it was used. The disk may lose a page at any time.
    ///
    /// # Errors
    /// A page was lost. Anything derived from this and earlier pieces must be discarded.
    pub fn confirm(&self) -> Result<(), SnapshotError> {
        check_readable(&self.bytes, &self.path)
    }
}

impl ChunkScan {
    /// Verifies the header, trailer and footer of a file of `len` bytes. `head` holds at least its first block and
    /// `tail` at least its last [`TAIL_LEN_MAX`] bytes, or all of a shorter file.
    pub(crate) fn new(head: &[u8], tail: &[u8], len: usize) -> Result<ChunkScan, DamageAt> {
        let layout = read_layout(head, tail, len)?;
        Ok(ChunkScan {
            layout,
            chunk: 0,
            chain: layout.header_crc,
            payload_read: 0,
            finished: false,
        })
    }

    /// Returns the seq in the header.
    pub(crate) fn seq(&self) -> u64 {
        self.layout.seq
    }

    /// Returns where the next chunk is stored in the file, or `None` after the last.
    pub(crate) fn next_range(&self) -> Option<Range<usize>> {
        if self.finished {
            return None;
        }
        // The trailer cuts the last chunk short. If that chunk is missing, the range is empty.
        let full_chunk_end = self.next_at().saturating_add(CHUNK_LEN);
        let end = full_chunk_end.min(self.layout.trailer_at);
        let start = self.next_at().min(end);
        Some(start..end)
    }

    /// Verifies the bytes in [`next_range`](ChunkScan::next_range), moves past them, and returns their payload.
    pub(crate) fn check<'a>(&mut self, chunk: &'a [u8]) -> Result<&'a [u8], DamageAt> {
        let at = self.next_at();
        let (header, body) = chunk
            .split_at_checked(CHUNK_HEADER_LEN)
            .ok_or(damage_at(at, "a chunk is missing"))?;
        let len = u32_at(header, 4) as usize;
        let number = u32_at(header, 8);
        let flags = u32_at(header, 12);
        let (payload, padding) = body
            .split_at_checked(len)
            .ok_or(damage_at(at, "a chunk's length is wrong"))?;

        let crc = chunk_crc(self.chain, &header[4..], payload);
        if crc != u32_at(header, 0) || number != self.chunk {
            return Err(damage_at(at, "a chunk's checksum is wrong"));
        }

        let finished = flags & CHUNK_LAST != 0;
        let payload_read = self.payload_read + len as u64;
        if finished {
            let end = block_up((at + CHUNK_HEADER_LEN + len) as u64) as usize;
            let matches_trailer = end == self.layout.trailer_at
                && u64::from(number) + 1 == self.layout.chunks
                && payload_read == self.layout.payload_len
                && crc == self.layout.chain
                && padding.iter().all(|&byte| byte == 0);
            if !matches_trailer {
                return Err(damage_at(at, "the chunks do not match the trailer"));
            }
        } else if CHUNK_HEADER_LEN + len != CHUNK_LEN {
            return Err(damage_at(at, "a chunk is too short"));
        }

        *self = ChunkScan {
            layout: self.layout,
            chunk: self.chunk + 1,
            chain: crc,
            payload_read,
            finished,
        };
        Ok(payload)
    }

    fn next_at(&self) -> usize {
        BLOCK + self.chunk as usize * CHUNK_LEN
    }
}

fn check_readable(map: &impl DiskMap, path: &Path) -> Result<(), SnapshotError> {
    match map.lost() {
        None => Ok(()),
        Some(offset) => Err(SnapshotError::Damaged {
            path: path.to_owned(),
            offset,
            reason: UNREADABLE,
        }),
    }
}

/// Reads header, footer and trailer. No length is used before it is checked against the file's.
fn read_layout(head: &[u8], tail: &[u8], len: usize) -> Result<Layout, DamageAt> {
    let (seq, header_crc) = read_header(head)?;
    if len < 2 * BLOCK {
        return Err(damage_at(len, "the file is too short"));
    }
    let tail_at = len - tail.len();

    let footer_at = len - FOOTER_LEN;
    let blocks = read_footer(&tail[footer_at - tail_at..], len)?;

    let trailer_at = len - blocks * BLOCK;
    let trailer = &tail[trailer_at - tail_at..footer_at - tail_at];
    let metadata_len = u32_at(trailer, 32) as usize;
    if &trailer[0..8] != TRAILER_MAGIC || metadata_len > METADATA_LEN_MAX || trailer_blocks(metadata_len) != blocks {
        return Err(damage_at(trailer_at, "the trailer is damaged"));
    }
    let (fields, padding) = trailer.split_at(TRAILER_HEADER_LEN + metadata_len);
    if u32_at(fields, 8) != crc32fast::hash(&fields[12..]) || padding.iter().any(|&byte| byte != 0) {
        return Err(damage_at(trailer_at, "the trailer's checksum is wrong"));
    }

    Ok(Layout {
        seq,
        header_crc,
        chain: u32_at(fields, 12),
        payload_len: u64_at(fields, 16),
        chunks: u64_at(fields, 24),
        trailer_at,
        metadata_len,
    })
}

/// Verifies the footer of a file of `len` bytes, and returns the number of blocks of the trailer.
fn read_footer(footer: &[u8], len: usize) -> Result<usize, DamageAt> {
    let footer_at = len - FOOTER_LEN;
    if &footer[0..8] != FOOTER_MAGIC || u32_at(footer, 12) != crc32fast::hash(&footer[..12]) {
        return Err(damage_at(footer_at, "the footer is damaged, or the file was truncated"));
    }

    let blocks = u32_at(footer, 8) as usize;
    if blocks == 0 || blocks > trailer_blocks(METADATA_LEN_MAX) || !len.is_multiple_of(BLOCK) {
        return Err(damage_at(footer_at, "the footer has an invalid length"));
    }
    // The first block belongs to the header.
    if blocks * BLOCK > len - BLOCK {
        return Err(damage_at(footer_at, "the trailer is longer than the file"));
    }
    Ok(blocks)
}

/// Verifies the header in the first block, and returns its seq and its CRC.
fn read_header(bytes: &[u8]) -> Result<(u64, u32), DamageAt> {
    let header = bytes
        .get(..BLOCK)
        .ok_or(damage_at(bytes.len(), "the file is too short"))?;
    let crc = u32_at(header, 12);
    if &header[0..8] != MAGIC || crc != crc32fast::hash(&header[16..32]) {
        return Err(damage_at(0, "the header is damaged"));
    }
    if header[32..].iter().any(|&byte| byte != 0) {
        return Err(damage_at(32, "the header is damaged"));
    }
    if u32_at(header, 8) != VERSION || u32_at(header, 24) as usize != CHUNK_LEN {
        return Err(damage_at(8, "this program does not support its format version"));
    }
    Ok((u64_at(header, 16), crc))
}

/// Fuzz entry point: parses arbitrary bytes as a snapshot, both unchanged and with a corrected header, trailer and
/// footer. The reader must terminate without panicking or allocating.
pub fn fuzz_snapshot(bytes: &[u8]) {
    fuzz_walk(bytes);

    let mut image = bytes.to_vec();
    image.resize(bytes.len().next_multiple_of(BLOCK).max(2 * BLOCK), 0);
    correct_header(&mut image);
    correct_footer_and_trailer(&mut image);
    fuzz_walk(&image);
}

/// Makes the header of a fuzzed file valid, whatever its seq.
fn correct_header(image: &mut [u8]) {
    image[0..8].copy_from_slice(MAGIC);
    image[8..12].copy_from_slice(&VERSION.to_le_bytes());
    image[24..28].copy_from_slice(&(CHUNK_LEN as u32).to_le_bytes());
    let crc = crc32fast::hash(&image[16..32]);
    image[12..16].copy_from_slice(&crc.to_le_bytes());
    image[32..BLOCK].fill(0);
}

/// Gives the footer and the trailer of a fuzzed file valid magics and CRCs, whatever lengths they claim.
fn correct_footer_and_trailer(image: &mut [u8]) {
    let footer_at = image.len() - FOOTER_LEN;
    let footer = &mut image[footer_at..];
    footer[0..8].copy_from_slice(FOOTER_MAGIC);
    let crc = crc32fast::hash(&footer[..12]);
    footer[12..16].copy_from_slice(&crc.to_le_bytes());

    let trailer_len = (u32_at(footer, 8) as usize).saturating_mul(BLOCK);
    if trailer_len == 0 || trailer_len > image.len() {
        return;
    }
    let trailer_at = image.len() - trailer_len;
    let trailer = &mut image[trailer_at..footer_at];
    trailer[0..8].copy_from_slice(TRAILER_MAGIC);
    let metadata_len = u32_at(trailer, 32) as usize;
    let end = TRAILER_HEADER_LEN.saturating_add(metadata_len).min(trailer.len());
    trailer[end..].fill(0);
    let crc = crc32fast::hash(&trailer[12..end]);
    trailer[8..12].copy_from_slice(&crc.to_le_bytes());
}

fn fuzz_walk(bytes: &[u8]) {
    let Ok(mut reader) = SnapshotReader::new(bytes, Path::new("fuzz")) else {
        return;
    };
    let mut len = 0;
    while let Ok(Some(chunk)) = reader.next_chunk() {
        len += chunk.len() as u64;
    }
    assert!(len <= bytes.len() as u64, "the payload is no longer than the file");
    assert!(reader.metadata().len() <= METADATA_LEN_MAX, "metadata is bounded");
}
