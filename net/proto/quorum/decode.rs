//! Incremental decoder for quorum packets, which have no length prefix.
//!
//! `decode` examines only the bytes that arrived since its last call. It either returns a packet or updates
//! `needed_len`. The decoder has no buffer: the caller keeps the received bytes, from the start of the current packet.
//!
//! Invariant: lengths are untrusted. Each is checked against its limit immediately, and no memory is reserved for it.
//! The result does not depend on how the input is split.

use std::ops::Range;

use bytes::Bytes;

use super::packet::{RawPacket, encode};
use crate::jute::Reader;

/// Length of the header: type, zxid and data length.
const HEAD_LEN: usize = 16;

/// Length of a type, a length or a count.
const INT_LEN: usize = 4;

/// Maximum number of identities per request. A client gains one per `auth` packet.
const IDENTITIES_MAX: usize = 16 * 1024;

/// ZooKeeper's minimum for `jute.maxbuffer.extrasize`.
const EXTRA_MIN: usize = 1024;

/// The name of a packet's data in errors.
const DATA: &str = "data";

/// Size limits for the parts of a packet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Limits {
    /// Maximum length of the data in bytes. The same limit applies separately to all identities together.
    pub data_len_max: usize,
}

impl Limits {
    /// Returns ZooKeeper's limit between members: `jute.maxbuffer` plus `zookeeper.jute.maxbuffer.extrasize`, which
    /// defaults to `jute.maxbuffer`.
    pub fn from_settings(jute_max_buffer: usize, extra_size: Option<usize>) -> Limits {
        let extra = extra_size.unwrap_or(jute_max_buffer).max(EXTRA_MIN);
        Limits {
            data_len_max: jute_max_buffer.saturating_add(extra),
        }
    }
}

/// The bytes are not a valid packet. The rest of the stream cannot be parsed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FramingError {
    /// A length or count is out of range.
    #[error("invalid {of} length {raw} in a packet of type {kind}: the maximum is {max}")]
    Length {
        /// The part of the packet that the length belongs to.
        of: &'static str,
        /// The packet's type field.
        kind: i32,
        /// The value that was received.
        raw: i32,
        /// The maximum allowed value.
        max: usize,
    },
    /// An identity without a scheme or without an id.
    #[error("a packet of type {kind} has a null identity")]
    NullIdentity {
        /// The packet's type field.
        kind: i32,
    },
}

impl FramingError {
    /// Returns the length of a packet's data, if the only fault is that it exceeds the limit.
    pub fn excessive_data_len(&self) -> Option<usize> {
        match *self {
            FramingError::Length { of: DATA, raw, .. } => usize::try_from(raw).ok(),
            FramingError::Length { .. } | FramingError::NullIdentity { .. } => None,
        }
    }
}

/// The part of the packet to parse next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    Head,
    IdentityCount,
    /// The strings of the identities, two per identity.
    Strings {
        left: usize,
    },
}

/// Decodes the consecutive packets of one direction of a connection.
#[derive(Debug)]
pub struct Decoder {
    limits: Limits,
    stage: Stage,
    /// Offset of the current stage from the start of the packet.
    at: usize,
    /// A lower bound for the packet's length. Parsing resumes when this many bytes are available.
    needed_len: usize,
    kind: i32,
    /// The range of the data, or `None` if it is null.
    data: Option<Range<usize>>,
    /// Where the identities are, or `None` if they are null.
    identities: Option<IdentityList>,
}

/// The position of a packet's identities.
#[derive(Clone, Copy, Debug)]
struct IdentityList {
    /// The offset of the first identity from the start of the packet.
    first_at: usize,
    count: usize,
}

impl Decoder {
    /// Creates a decoder positioned at the start of a packet.
    pub fn new(limits: Limits) -> Decoder {
        Decoder {
            limits,
            stage: Stage::Head,
            at: 0,
            needed_len: HEAD_LEN,
            kind: 0,
            data: None,
            identities: None,
        }
    }

    /// Returns how many bytes of the current packet must be available before `decode` can make progress. This is a
    /// lower bound for the packet's length and never exceeds what the limits allow.
    pub fn needed_len(&self) -> usize {
        self.needed_len
    }

    /// Replaces the limits. After an [excessive data length](FramingError::excessive_data_len), decoding then continues
    /// with the same packet.
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Returns the packet at the start of `received`, with a copy of its data, and its length. Returns `None` while the
    /// packet is incomplete. Until a packet is returned, `received` must start with the same bytes on every call.
    ///
    /// # Errors
    /// If the bytes are not a valid packet. The decoder cannot be used after that, except with
    /// [higher limits](Decoder::set_limits).
    pub fn decode(&mut self, received: &[u8]) -> Result<Option<(RawPacket, usize)>, FramingError> {
        let Some(packet_len) = self.scan(received)? else {
            return Ok(None);
        };
        let data = self.data.clone().map(|range| Bytes::copy_from_slice(&received[range]));
        let packet = self.finish(received, data);
        Ok(Some((packet, packet_len)))
    }

    /// Like [`Decoder::decode`], but the data points into `received` and keeps all of it in memory.
    ///
    /// # Errors
    /// Same as [`Decoder::decode`].
    pub fn decode_shared(&mut self, received: &Bytes) -> Result<Option<(RawPacket, usize)>, FramingError> {
        let Some(packet_len) = self.scan(received)? else {
            return Ok(None);
        };
        let data = self.data.clone().map(|range| received.slice(range));
        let packet = self.finish(received, data);
        Ok(Some((packet, packet_len)))
    }

    /// Resumes parsing where the last call stopped. Returns the packet's length once it is complete.
    fn scan(&mut self, received: &[u8]) -> Result<Option<usize>, FramingError> {
        while received.len() >= self.needed_len {
            match self.stage {
                Stage::Head => self.take_head(received)?,
                Stage::IdentityCount => self.take_identity_count(received)?,
                Stage::Strings { left: 0 } => return Ok(Some(self.at)),
                Stage::Strings { left } => self.take_string(received, left)?,
            }
        }
        Ok(None)
    }

    fn take_head(&mut self, received: &[u8]) -> Result<(), FramingError> {
        self.kind = int_at(received, 0);
        let raw_len = int_at(received, HEAD_LEN - INT_LEN);
        let len = self.check_length(DATA, raw_len, self.limits.data_len_max)?;
        self.data = len.map(|len| HEAD_LEN..HEAD_LEN + len);
        self.advance(Stage::IdentityCount, HEAD_LEN + len.unwrap_or(0), INT_LEN);
        Ok(())
    }

    fn take_identity_count(&mut self, received: &[u8]) -> Result<(), FramingError> {
        let count = self.check_length("identities", int_at(received, self.at), IDENTITIES_MAX)?;
        let first_at = self.at + INT_LEN;
        self.identities = count.map(|count| IdentityList { first_at, count });
        self.advance_to_strings(first_at, count.unwrap_or(0) * 2);
        Ok(())
    }

    fn take_string(&mut self, received: &[u8], left: usize) -> Result<(), FramingError> {
        let IdentityList { first_at, .. } = self.identities.expect("strings follow a count");
        let len_left_max = self.limits.data_len_max.saturating_sub(self.at - first_at);
        let len = self.check_length("identities", int_at(received, self.at), len_left_max)?;
        let len = len.ok_or(FramingError::NullIdentity { kind: self.kind })?;
        self.advance_to_strings(self.at + INT_LEN + len, left - 1);
        Ok(())
    }

    fn advance_to_strings(&mut self, at: usize, left: usize) {
        // Every remaining string has at least a length field, so wait for all of those at once.
        self.advance(Stage::Strings { left }, at, INT_LEN * left);
    }

    /// Moves to `stage`, which starts at the offset `at` and needs at least `len` bytes.
    fn advance(&mut self, stage: Stage, at: usize, len: usize) {
        self.stage = stage;
        self.at = at;
        self.needed_len = at + len;
    }

    /// Validates a length. Returns `None` for null.
    fn check_length(&self, of: &'static str, raw: i32, max: usize) -> Result<Option<usize>, FramingError> {
        match usize::try_from(raw) {
            Ok(len) if len <= max => Ok(Some(len)),
            Err(_) if raw == -1 => Ok(None),
            _ => Err(FramingError::Length {
                of,
                kind: self.kind,
                raw,
                max,
            }),
        }
    }

    /// Builds the packet, which is complete in `received`, and resets the decoder for the next one.
    fn finish(&mut self, received: &[u8], data: Option<Bytes>) -> RawPacket {
        let zxid = i64::from_be_bytes(*received[INT_LEN..].first_chunk().expect("the header was parsed"));
        let packet = RawPacket {
            kind: self.kind,
            zxid,
            data,
            identities: self.read_identities(&received[..self.at]),
        };
        *self = Decoder::new(self.limits);
        packet
    }

    /// Copies the scheme and id of each identity out of a complete packet.
    fn read_identities(&self, packet: &[u8]) -> Option<Vec<(Box<str>, Box<str>)>> {
        let IdentityList { first_at, count } = self.identities?;
        let mut reader = Reader::new(&packet[first_at..]);
        let mut string = || -> Box<str> {
            let text = reader
                .string()
                .expect("the lengths were checked and are within the packet");
            text.expect("null was refused").into()
        };
        Some((0..count).map(|_| (string(), string())).collect())
    }
}

fn int_at(bytes: &[u8], at: usize) -> i32 {
    i32::from_be_bytes(*bytes[at..].first_chunk().expect("needed_len bytes are available"))
}

/// Fuzz target: decodes `bytes` as a stream, both at once and in small pieces. The results must be equal, and every
/// packet must survive a round trip.
///
/// # Panics
/// If either check fails, which is a bug.
pub fn fuzz_quorum(bytes: &[u8]) {
    const PIECE_LEN: usize = 3;

    let limits = Limits::from_settings(4096, None);
    let whole = Bytes::copy_from_slice(bytes);
    let mut whole_decoder = Decoder::new(limits);
    let mut piece_decoder = Decoder::new(limits);
    let mut start = 0;
    let mut end = 0;
    loop {
        let packet = whole_decoder.decode_shared(&whole.slice(start..));
        let piecewise = loop {
            let outcome = piece_decoder.decode(&bytes[start..end]);
            if !matches!(outcome, Ok(None)) || end == bytes.len() {
                break outcome;
            }
            assert!(
                start + piece_decoder.needed_len() > end,
                "the decoder waits only for bytes that are missing"
            );
            end = (end + PIECE_LEN).min(bytes.len());
        };
        assert_eq!(packet, piecewise);

        let Ok(Some((packet, packet_len))) = packet else { return };
        super::payload::fuzz_payload(&packet);

        let mut again = Vec::new();
        encode(&packet, &mut again);
        // Invalid UTF-8 grows when it is replaced, possibly beyond the limit.
        if again.len() == packet_len {
            assert_eq!(Decoder::new(limits).decode(&again), Ok(Some((packet, packet_len))));
        }
        start += packet_len;
    }
}
