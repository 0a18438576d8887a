//! Encodes fields whose total length is a constant.
//!
//! A `Writer` checks its vector's capacity and updates its length for each field. Here the compiler knows every offset,
//! so a field takes one store, and the vector grows once for all of them.

use super::Writer;

impl Writer<'_> {
    /// Appends the `LEN` bytes that `fill` writes.
    ///
    /// # Panics
    /// If `fill` writes more or fewer.
    #[inline]
    pub fn fixed<const LEN: usize>(&mut self, fill: impl FnOnce(&mut FixedWriter<LEN>)) {
        let mut fields = FixedWriter {
            bytes: [0; LEN],
            len: 0,
        };
        fill(&mut fields);
        assert!(fields.len == LEN, "the fields have the stated length");
        self.raw(&fields.bytes);
    }
}

/// Writes fields into `LEN` bytes. See [`Writer::fixed`].
#[derive(Debug)]
pub struct FixedWriter<const LEN: usize> {
    bytes: [u8; LEN],
    len: usize,
}

impl<const LEN: usize> FixedWriter<LEN> {
    /// Writes an `int`.
    #[inline]
    pub fn i32(&mut self, value: i32) {
        self.array(value.to_be_bytes());
    }

    /// Writes a `long`.
    #[inline]
    pub fn i64(&mut self, value: i64) {
        self.array(value.to_be_bytes());
    }

    #[inline]
    fn array<const N: usize>(&mut self, bytes: [u8; N]) {
        self.bytes[self.len..][..N].copy_from_slice(&bytes);
        self.len += N;
    }
}

/// A type whose encoding always has its `Record::LEN_MIN` bytes.
pub(crate) trait Fixed {
    /// Writes the value.
    fn encode_fixed<const LEN: usize>(&self, writer: &mut FixedWriter<LEN>);
}

impl Fixed for i32 {
    #[inline]
    fn encode_fixed<const LEN: usize>(&self, writer: &mut FixedWriter<LEN>) {
        writer.i32(*self);
    }
}

impl Fixed for i64 {
    #[inline]
    fn encode_fixed<const LEN: usize>(&self, writer: &mut FixedWriter<LEN>) {
        writer.i64(*self);
    }
}

impl Fixed for bool {
    #[inline]
    fn encode_fixed<const LEN: usize>(&self, writer: &mut FixedWriter<LEN>) {
        writer.array([u8::from(*self)]);
    }
}

#[cfg(test)]
mod tests {
    use crate::jute::{Writer, encode};
    use crate::record::{MultiHeader, ReplyHeader};

    #[test]
    fn fixed_records_encode_like_their_fields_one_by_one() {
        let mut expected = Vec::new();
        let mut writer = Writer::new(&mut expected);
        writer.i32(1);
        writer.i64(-2);
        writer.i32(3);
        writer.i32(-1);
        writer.bool(true);
        writer.i32(-1);

        let header = ReplyHeader {
            xid: 1,
            zxid: -2,
            err: 3,
        };
        assert_eq!([encode(&header), encode(&MultiHeader::END)].concat(), expected);
    }
}
