//! Frames, jute and connections: converts between socket bytes and ZooKeeper's records. Sessions and znodes are out of
//! scope.
//!
//! Incoming bytes are read into a `buffer::ReceiveBuffer`, split by `proto::frame` and decoded by `proto::record`, which
//! borrows from the frame. Replies are encoded into a `buffer::ReplyBuffer` and sent by `conn::Connection`. Between
//! members, `proto::quorum::Decoder` turns received bytes into `RawPacket`s, whose `encode` does the reverse.
//!
//! Invariant: for any input, decoding returns a record or a `DecodeError`. It never panics, and its allocations are
//! proportional to the bytes actually received.

pub mod buffer;
pub mod conn;
pub mod dns;
pub mod listener;
pub mod tls;

#[cfg(test)]
support::prepare_before_tests!();
