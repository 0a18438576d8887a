//! Reads the stream format of Java's `SnappyOutputStream`, which wraps raw Snappy blocks in its own framing.
//!
//! ```text
//! 0x82 "SNAPPY" 0, version i32, oldest compatible version i32;  any number of (length i32, a raw block)
//! ```

use std::io::{self, Read};

const MAGIC: &[u8; 8] = b"\x82SNAPPY\0";
const HEADER_LEN: usize = 16;
/// Maximum length of a block, compressed or not. Java's default block size is 32 KiB.
const BLOCK_LEN_MAX: usize = 64 << 20;

/// A reader that decompresses the data of another reader.
pub struct Snappy<R> {
    source: R,
    decoder: snap::raw::Decoder,
    block: Vec<u8>,
    /// Bytes of the current block that have already been returned.
    consumed: usize,
}

impl<R: Read> Snappy<R> {
    /// Reads the stream header.
    ///
    /// # Errors
    /// The header cannot be read, or is not that of Java's Snappy format.
    pub fn new(mut source: R) -> io::Result<Snappy<R>> {
        let mut header = [0; HEADER_LEN];
        source.read_exact(&mut header)?;
        if !header.starts_with(MAGIC) {
            return Err(damaged("the file is not in Java's Snappy format"));
        }
        Ok(Snappy {
            source,
            decoder: snap::raw::Decoder::new(),
            block: Vec::new(),
            consumed: 0,
        })
    }

    /// Decompresses the next block. Returns `false` at the end of the stream.
    fn next_block(&mut self) -> io::Result<bool> {
        let mut head = Vec::with_capacity(4);
        self.source.by_ref().take(4).read_to_end(&mut head)?;
        if head.is_empty() {
            return Ok(false);
        }

        let head: [u8; 4] = head.try_into().map_err(|_| io::ErrorKind::UnexpectedEof)?;
        let len = u32::from_be_bytes(head) as usize;
        if len > BLOCK_LEN_MAX {
            return Err(damaged("a compressed block is too long"));
        }

        let mut compressed = Vec::new();
        self.source.by_ref().take(len as u64).read_to_end(&mut compressed)?;
        if compressed.len() < len {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        let decompressed_len = snap::raw::decompress_len(&compressed).map_err(io::Error::other)?;
        if decompressed_len > BLOCK_LEN_MAX {
            return Err(damaged("a decompressed block is too long"));
        }
        self.block = self.decoder.decompress_vec(&compressed).map_err(io::Error::other)?;
        self.consumed = 0;
        Ok(true)
    }
}

fn damaged(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

impl<R: Read> Read for Snappy<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        while self.consumed == self.block.len() {
            if !self.next_block()? {
                return Ok(0);
            }
        }
        let len = (&self.block[self.consumed..]).read(into)?;
        self.consumed += len;
        Ok(len)
    }
}

/// Fuzz target: decompresses `bytes`.
///
/// # Panics
/// If the output exceeds Snappy's maximum expansion, which is a bug.
pub fn fuzz_snappy(bytes: &[u8]) {
    let Ok(source) = Snappy::new(bytes) else { return };
    let mut out = Vec::new();
    let output_len_max = 16 << 20;
    // Invalid input is expected. The bound below also applies to the output before an error.
    let _ = source.take(output_len_max).read_to_end(&mut out);
    // No Snappy operation yields more than 64 bytes, and each takes at least one byte of input.
    assert!(out.len() <= bytes.len() * 64);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compressed(blocks: &[&[u8]]) -> Vec<u8> {
        let version = 1i32.to_be_bytes();
        let mut file = [&MAGIC[..], &version, &version].concat();
        for block in blocks {
            let raw = snap::raw::Encoder::new().compress_vec(block).unwrap();
            file.extend_from_slice(&u32::try_from(raw.len()).unwrap().to_be_bytes());
            file.extend_from_slice(&raw);
        }
        file
    }

    fn read(file: &[u8]) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        Snappy::new(file)?.read_to_end(&mut text)?;
        Ok(text)
    }

    #[test]
    fn blocks_are_concatenated_and_truncation_is_detected() {
        let file = compressed(&[b"one ", b"", &[b'x'; 100_000]]);

        assert_eq!(read(&file).unwrap(), [&b"one "[..], &[b'x'; 100_000]].concat());
        assert_eq!(
            read(&file[..file.len() - 1]).unwrap_err().kind(),
            io::ErrorKind::UnexpectedEof
        );
    }

    #[test]
    fn another_format_and_an_oversized_block_are_rejected() {
        assert_eq!(
            read(b"ZKSN and some more bytes").unwrap_err().kind(),
            io::ErrorKind::InvalidData
        );

        let mut long = compressed(&[]);
        long.extend_from_slice(&u32::MAX.to_be_bytes());
        assert_eq!(read(&long).unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
