//! Wire format of the packets that members exchange on the quorum port. Packets follow each other directly:
//!
//! ```text
//! type i32, zxid i64, data buffer, authinfo vector of (scheme ustring, id ustring)
//! ```
//!
//! `decode::Decoder` turns received bytes into [`RawPacket`]s, and `payload` decodes and encodes their data. To send a
//! packet, use [`encode`], or put [`encode_head`] and [`encode_tail`] around the data to avoid copying it.
//!
//! Invariant: a packet has no length prefix, so its end is found while parsing. Each length field is checked against
//! its limit before the decoder waits for that many bytes.
//!
//! The meaning and order of packets are handled elsewhere, as is the stream after SNAP, which is not a packet.

pub(crate) mod decode;
pub(crate) mod packet;
pub mod payload;

pub use decode::{Decoder, FramingError, Limits, fuzz_quorum};
pub use packet::{RawPacket, encode, encode_head, encode_tail, kind};

#[cfg(test)]
mod testdata;
#[cfg(test)]
mod tests;
