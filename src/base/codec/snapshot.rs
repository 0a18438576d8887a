//! Encodes and decodes a snapshot body. The format is the same in a file and in a stream to another server.
//!
//! ```text
//! count i32, count x (session i64, timeout i32 ms)
//! count i32, count x (key i64, vector of ACL entries)
//! any number of (path ustring, data buffer, ACL key i64, StatPersisted 60 bytes), parents before their children
//! path "/"        end marker; the root's own path is ""
//! ```
//!
//! [`Encoder`] takes the items in this order. To decode, pass chunks of any size to [`Decoder::push`] and call
//! [`Decoder::next_item`] until it returns `End`.
//!
//! Invariant: the decoder buffers only bytes that were pushed and not yet decoded. Its output does not depend on how
//! the input was split.
//!
//! A file's magic, checksums and digest, and the signature that follows the body in a stream, are not part of the body.
//! The tree loader checks whether the items form a valid tree.

use std::borrow::Cow;

use ids::SessionId;
use proto::error::DecodeError;
use proto::jute::{Reader, Writer};
use tree::acl::AclList;
use tree::stat::StatPersisted;

use crate::reply::encode_acl;
use crate::txn::decode_acl;

/// The key of [`AclList::open`], which needs no table entry. Used for the built-in nodes and for ZooKeeper's null list.
#[cfg(test)]
pub(crate) const ACL_KEY_OPEN: i64 = -1;

/// The signature that follows the body in a stream, encoded as a ustring.
const SIGNATURE: &[u8] = b"\0\0\0\x0aBenWasHere";

/// Path of the item that ends the body.
const END_PATH: &str = "/";

/// A longer item is treated as corruption. ZooKeeper's readers stop at twice jute.maxbuffer, which is 2 MiB by default.
const ITEM_LEN_MAX: usize = 128 << 20;

/// Encodes a body: sessions, then ACL lists, then nodes, then the end marker. The output may be drained at any time.
#[derive(Debug)]
pub struct Encoder {
    out: Vec<u8>,
    /// The ACL table, until the first node ends it.
    acl_table: Option<BufferedAclTable>,
}

/// The encoded entries of the ACL table. They are buffered, because their count must be written first.
#[derive(Debug, Default)]
struct BufferedAclTable {
    count: i32,
    entries: Vec<u8>,
}

impl Encoder {
    /// Creates an encoder for a body with the given number of sessions.
    pub fn new(sessions: usize) -> Encoder {
        let mut out = Vec::new();
        Writer::new(&mut out).count(Some(sessions));
        Encoder {
            out,
            acl_table: Some(BufferedAclTable::default()),
        }
    }

    /// Appends a session.
    pub fn session(&mut self, id: SessionId, timeout_ms: i32) {
        let mut writer = Writer::new(&mut self.out);
        writer.i64(id.to_i64());
        writer.i32(timeout_ms);
    }

    /// Appends an entry of the ACL table.
    ///
    /// # Panics
    /// If a node has already been appended.
    pub fn acl(&mut self, key: i64, list: &AclList) {
        let table = self.acl_table.as_mut().expect("ACL lists come before the first node");
        table.count += 1;
        let mut writer = Writer::new(&mut table.entries);
        writer.i64(key);
        encode_acl(list, &mut writer);
    }

    /// Appends a node. The root's path is "".
    ///
    /// # Panics
    /// When the path is "/", which marks the end.
    pub fn node(&mut self, path: &str, data: Option<&[u8]>, acl_key: i64, stat: &StatPersisted) {
        assert_ne!(path, END_PATH, "the root is encoded with the empty path");
        self.end_acl_table();
        let mut writer = Writer::new(&mut self.out);
        writer.string(Some(path));
        writer.buffer(data);
        writer.i64(acl_key);
        encode_stat(stat, &mut writer);
    }

    /// Appends the end marker.
    pub fn end(&mut self) {
        self.end_acl_table();
        Writer::new(&mut self.out).string(Some(END_PATH));
    }

    /// Appends the signature that follows the body in a stream.
    pub fn sign(&mut self) {
        self.out.extend_from_slice(SIGNATURE);
    }

    /// Returns the bytes encoded since the last [`clear`](Encoder::clear).
    pub fn bytes(&self) -> &[u8] {
        &self.out
    }

    /// Discards the encoded bytes.
    pub fn clear(&mut self) {
        self.out.clear();
    }

    fn end_acl_table(&mut self) {
        if let Some(BufferedAclTable { count, entries }) = self.acl_table.take() {
            let mut writer = Writer::new(&mut self.out);
            writer.i32(count);
            writer.raw(&entries);
        }
    }
}

fn encode_stat(stat: &StatPersisted, writer: &mut Writer<'_>) {
    writer.i64(stat.czxid);
    writer.i64(stat.mzxid);
    writer.i64(stat.ctime);
    writer.i64(stat.mtime);
    writer.i32(stat.version);
    writer.i32(stat.cversion);
    writer.i32(stat.aversion);
    writer.i64(stat.ephemeral_owner);
    writer.i64(stat.pzxid);
}

fn decode_stat(reader: &mut Reader<'_>) -> Result<StatPersisted, DecodeError> {
    Ok(StatPersisted {
        czxid: reader.i64()?,
        mzxid: reader.i64()?,
        ctime: reader.i64()?,
        mtime: reader.i64()?,
        version: reader.i32()?,
        cversion: reader.i32()?,
        aversion: reader.i32()?,
        ephemeral_owner: reader.i64()?,
        pzxid: reader.i64()?,
    })
}

/// One item of a snapshot body.
#[derive(Clone, Debug, PartialEq)]
pub enum Item<'a> {
    /// An open session.
    Session {
        /// Its id.
        id: SessionId,
        /// Its negotiated timeout.
        timeout_ms: i32,
    },
    /// An entry of the ACL table.
    Acl {
        /// The number that nodes refer to.
        key: i64,
        /// The ACL entries that the key stands for.
        list: AclList,
    },
    /// A znode.
    Node {
        /// Its path, "" for the root.
        path: Cow<'a, str>,
        /// Its data. `None` is null, which differs from empty.
        data: Option<&'a [u8]>,
        /// A key of the table, or -1 for the open ACL.
        acl_key: i64,
        /// The stat as stored in the tree.
        stat: StatPersisted,
    },
    /// The body is complete.
    End,
}

/// Why a body cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// An item is malformed.
    #[error("malformed snapshot item at byte {offset_bytes}")]
    Damaged {
        /// Where the item starts, counted from the start of the body.
        offset_bytes: u64,
        /// The decoding error.
        source: DecodeError,
    },
    /// An item's length exceeds the limit.
    #[error("the snapshot item at byte {offset_bytes} claims more than {ITEM_LEN_MAX} bytes")]
    TooLarge {
        /// Where it starts.
        offset_bytes: u64,
    },
    /// In a stream, the body is not followed by the signature.
    #[error("the snapshot stream does not end with the signature BenWasHere")]
    Unsigned,
}

/// Checks that `bytes`, which follow the body in a stream, start with the signature. Returns its length, or `None` if
/// more bytes are needed. Ordinary packets resume after it.
///
/// # Errors
/// `Unsigned`, as soon as a byte differs.
pub fn check_signature(bytes: &[u8]) -> Result<Option<usize>, SnapshotError> {
    let seen = &bytes[..bytes.len().min(SIGNATURE.len())];
    if !SIGNATURE.starts_with(seen) {
        return Err(SnapshotError::Unsigned);
    }
    let is_complete = seen.len() == SIGNATURE.len();
    Ok(is_complete.then_some(SIGNATURE.len()))
}

/// The part of the body that the decoder expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Section {
    SessionCount,
    Sessions { left: usize },
    AclCount,
    Acls { left: usize },
    Nodes,
    Done,
}

/// Decodes a body from chunks.
#[derive(Debug)]
pub struct Decoder {
    section: Section,
    /// Pushed bytes. The first `decoded_len` of them have been decoded.
    buffer: Vec<u8>,
    decoded_len: usize,
    /// The next item cannot be complete before the buffer is this long.
    needed_len: usize,
    /// Offset of the buffer's first byte within the body.
    offset_bytes: u64,
}

impl Default for Decoder {
    fn default() -> Decoder {
        Decoder::new()
    }
}

impl Decoder {
    /// Creates a decoder at the start of a body.
    pub fn new() -> Decoder {
        Decoder {
            section: Section::SessionCount,
            buffer: Vec::new(),
            decoded_len: 0,
            needed_len: 0,
            offset_bytes: 0,
        }
    }

    /// Adds the next chunk. Decode all complete items before pushing again, or the buffer keeps growing.
    pub fn push(&mut self, chunk: &[u8]) {
        self.buffer.drain(..self.decoded_len);
        self.offset_bytes += self.decoded_len as u64;
        self.needed_len = self.needed_len.saturating_sub(self.decoded_len);
        self.decoded_len = 0;
        self.buffer.extend_from_slice(chunk);
    }

    /// Returns the next item, or `None` if more bytes are needed. After `End` it always returns `None`.
    ///
    /// # Errors
    /// The input is not a valid body. Later calls return the same error.
    pub fn next_item(&mut self) -> Result<Option<Item<'_>>, SnapshotError> {
        if self.buffer.len() < self.needed_len {
            return Ok(None);
        }

        let pending = &self.buffer[self.decoded_len..];
        let mut reader = Reader::new(pending);
        let offset_bytes = self.decoded_bytes();
        match decode_item(self.section, &mut reader) {
            Ok((item, section)) => {
                self.decoded_len = self.buffer.len() - reader.rest().len();
                self.section = section;
                Ok(item)
            }
            Err(DecodeError::Short {
                needed_bytes,
                left_bytes,
            }) => {
                // The item's full length is not known yet. At least this many bytes are missing.
                let missing = needed_bytes - left_bytes;
                if pending.len().saturating_add(missing) > ITEM_LEN_MAX {
                    return Err(SnapshotError::TooLarge { offset_bytes });
                }
                self.needed_len = self.buffer.len() + missing;
                Ok(None)
            }
            Err(source) => Err(SnapshotError::Damaged { offset_bytes, source }),
        }
    }

    /// Returns whether `End` has been reached.
    pub fn is_done(&self) -> bool {
        self.section == Section::Done
    }

    /// Returns the number of bytes decoded so far. After `End`, this is the length of the body.
    pub fn decoded_bytes(&self) -> u64 {
        self.offset_bytes + self.decoded_len as u64
    }

    /// Returns the bytes that were pushed but not decoded. After `End`, these are the bytes that follow the body.
    pub fn rest(&self) -> &[u8] {
        &self.buffer[self.decoded_len..]
    }
}

/// Decodes one item. Also returns the section that comes next.
fn decode_item<'a>(section: Section, reader: &mut Reader<'a>) -> Result<(Option<Item<'a>>, Section), DecodeError> {
    // A count is not an item, so continue with the first item. If the count is zero, continue with the next section.
    match section {
        Section::SessionCount => {
            let left = reader.count()?.unwrap_or(0);
            decode_item(Section::Sessions { left }, reader)
        }
        Section::AclCount => {
            let left = reader.count()?.unwrap_or(0);
            decode_item(Section::Acls { left }, reader)
        }
        Section::Sessions { left: 0 } => decode_item(Section::AclCount, reader),
        Section::Acls { left: 0 } => decode_item(Section::Nodes, reader),
        Section::Sessions { left } => {
            let item = Item::Session {
                id: SessionId::new(reader.i64()?),
                timeout_ms: reader.i32()?,
            };
            Ok((Some(item), Section::Sessions { left: left - 1 }))
        }
        Section::Acls { left } => {
            let item = Item::Acl {
                key: reader.i64()?,
                list: decode_acl(reader)?,
            };
            Ok((Some(item), Section::Acls { left: left - 1 }))
        }
        Section::Nodes => {
            let path = reader.string()?.ok_or(DecodeError::Null)?;
            if path == END_PATH {
                return Ok((Some(Item::End), Section::Done));
            }

            let item = Item::Node {
                path,
                data: reader.buffer()?,
                acl_key: reader.i64()?,
                stat: decode_stat(reader)?,
            };
            Ok((Some(item), Section::Nodes))
        }
        Section::Done => Ok((None, Section::Done)),
    }
}

/// Fuzz target: decodes `bytes` in one piece and in small pieces. Both must give the same items.
///
/// # Panics
/// If they do not, which is a bug.
pub fn fuzz_snapshot(bytes: &[u8]) {
    let whole_len = bytes.len().max(1); // `chunks` does not accept 0.
    let small_piece_len = 7;
    let at_once = reencode(bytes, whole_len);
    let in_pieces = reencode(bytes, small_piece_len);
    assert_eq!(at_once, in_pieces);

    // The ACL lists under these keys store gaps and passwords. The loader parses them, so fuzz those parsers too.
    let gaps_key = i64::MIN;
    let password_key = i64::MIN + 1;
    let hash_seed = 0;
    let expected_nodes = 0;
    let mut decoder = Decoder::new();
    let mut loader = tree::loader::TreeLoader::new(hash_seed, Default::default(), expected_nodes);
    decoder.push(bytes);
    while let Ok(Some(item)) = decoder.next_item() {
        if let Item::Acl { list, .. } = item {
            loader.acl(gaps_key, &list);
            loader.acl(password_key, &list);
        }
    }

    if let Ok(Some(len)) = check_signature(bytes) {
        assert!(bytes.starts_with(SIGNATURE) && len == SIGNATURE.len());
    }
}

/// Decodes `bytes` in pieces, up to the first error. Returns the items encoded again, because they borrow from the
/// decoder and cannot be collected.
fn reencode(bytes: &[u8], piece_len: usize) -> (Vec<u8>, Result<(), SnapshotError>) {
    let mut decoder = Decoder::new();
    let mut encoder = Encoder::new(0);
    let mut result = Ok(());
    for piece in bytes.chunks(piece_len) {
        decoder.push(piece);
        result = copy_items(&mut decoder, &mut encoder);
        if result.is_err() {
            break;
        }
    }

    encoder.end_acl_table();
    (encoder.out, result)
}

/// Passes all items that are complete from `decoder` to `encoder`.
fn copy_items(decoder: &mut Decoder, encoder: &mut Encoder) -> Result<(), SnapshotError> {
    while let Some(item) = decoder.next_item()? {
        match item {
            Item::Session { id, timeout_ms } => encoder.session(id, timeout_ms),
            Item::Acl { key, list } => encoder.acl(key, &list),
            Item::Node {
                path,
                data,
                acl_key,
                stat,
            } => encoder.node(&path, data, acl_key, &stat),
            Item::End => encoder.end(),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
