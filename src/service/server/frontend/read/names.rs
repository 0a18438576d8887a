//! The encoded names of a node's children, which any number of replies can send without a copy.

use bytes::Bytes;

use super::chunked_reply::{ChunkedReply, Sink};

/// A complete list of names.
#[derive(Debug)]
pub(crate) struct Names {
    count: usize,
    chunks: Vec<Bytes>,
    encoded_bytes: usize,
}

/// A list of names that is being encoded.
#[derive(Debug, Default)]
pub(crate) struct NamesBuilder {
    count: usize,
    encoded: ChunkedReply,
}

impl Names {
    /// Returns the encoded length without the count, in bytes.
    pub(crate) fn encoded_bytes(&self) -> usize {
        self.encoded_bytes
    }

    /// Writes the list, and returns the sum of the names' lengths.
    pub(crate) fn put(&self, out: &mut impl Sink) -> usize {
        out.writer().count(Some(self.count));
        self.put_without_count(out);
        self.encoded_bytes - self.count * size_of::<i32>()
    }

    /// Writes the names as a part of a longer list.
    pub(crate) fn put_without_count(&self, out: &mut impl Sink) {
        for chunk in &self.chunks {
            out.shared_raw(chunk);
        }
    }
}

impl NamesBuilder {
    /// Returns the encoded length so far, in bytes.
    pub(crate) fn encoded_bytes(&self) -> usize {
        self.encoded.len_bytes()
    }

    /// Appends a name.
    #[inline]
    pub(crate) fn push(&mut self, name: &str) {
        self.encoded.writer().string(Some(name));
        self.encoded.end_slice();
        self.count += 1;
    }

    /// Ends the list.
    pub(crate) fn finish(self) -> Names {
        Names {
            count: self.count,
            encoded_bytes: self.encoded.len_bytes(),
            chunks: self.encoded.into_chunks().collect(),
        }
    }
}
