//! Frames: a 4-byte length followed by that many bytes.
//!
//! Before the handshake, the first 4 bytes may instead be a four-letter command such as `ruok`. Read as a length, every
//! command is far above any limit, so there is no ambiguity. After the handshake the 4 bytes are always a length.

/// Size of the length prefix in bytes.
pub const HEADER_LEN: usize = 4;

/// The largest frame length (inclusive) that ZooKeeper accepts, unless `jute.maxbuffer` overrides it.
pub const LEN_MAX_DEFAULT: usize = 0xf_ffff;

/// The error code with which Ringkeeper's client fails a request whose reply exceeds its limit. No server sends it.
pub const REPLY_TOO_LARGE: i32 = -1001;

/// An invalid frame length. The connection has lost its framing and is closed without a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("frame length {raw} is not within 0..={len_max_bytes}")]
pub struct FrameError {
    /// The length that was received.
    pub raw: i32,
    /// The maximum allowed length.
    pub len_max_bytes: usize,
}

/// The result of looking for a frame at the start of the received bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Split {
    /// A complete frame. Its body is `received[HEADER_LEN..HEADER_LEN + body_len]`.
    Frame {
        /// Length of the body in bytes.
        body_len: usize,
    },
    /// An incomplete frame that needs `total_len` bytes. This is `HEADER_LEN` while the length prefix itself is
    /// incomplete.
    Partial {
        /// Bytes needed, header included.
        total_len: usize,
    },
}

/// Looks for a frame at the start of `received`.
///
/// # Errors
/// When the length is negative or above `len_max_bytes`.
pub fn split(received: &[u8], len_max_bytes: usize) -> Result<Split, FrameError> {
    let Some((header, rest)) = received.split_first_chunk::<HEADER_LEN>() else {
        return Ok(Split::Partial { total_len: HEADER_LEN });
    };
    let raw = i32::from_be_bytes(*header);
    let body_len = match usize::try_from(raw) {
        Ok(len) if len <= len_max_bytes => len,
        _ => return Err(FrameError { raw, len_max_bytes }),
    };

    if rest.len() < body_len {
        return Ok(Split::Partial {
            total_len: HEADER_LEN + body_len,
        });
    }
    Ok(Split::Frame { body_len })
}

/// Returns the first four bytes if they could be a four-letter command, that is, if they are all lower-case ASCII
/// letters or digits. The server decides which commands exist.
pub fn command_word(received: &[u8]) -> Option<[u8; 4]> {
    let word = *received.first_chunk::<4>()?;
    let is_word = word
        .iter()
        .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit());
    is_word.then_some(word)
}

/// Fuzz target: splits `bytes` into frames, as a connection would.
///
/// # Panics
/// If a frame extends beyond the input, which is a bug.
pub fn fuzz_frame(bytes: &[u8]) {
    let _ = command_word(bytes);
    let mut rest = bytes;
    while let Ok(Split::Frame { body_len }) = split(rest, LEN_MAX_DEFAULT) {
        assert!(body_len <= LEN_MAX_DEFAULT);
        rest = &rest[HEADER_LEN + body_len..];
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_itself_is_allowed() {
        let split_len = |len: i32| split(&len.to_be_bytes(), LEN_MAX_DEFAULT);
        assert_eq!(split_len(1_048_575), Ok(Split::Partial { total_len: 1_048_579 }));
        let expected = FrameError {
            raw: 1_048_576,
            len_max_bytes: LEN_MAX_DEFAULT,
        };
        assert_eq!(split_len(1_048_576), Err(expected));
        assert!(split_len(-1).is_err());
    }

    #[test]
    fn a_frame_is_whole_or_partial() {
        assert_eq!(split(&[], 9), Ok(Split::Partial { total_len: 4 }));
        assert_eq!(split(&[0, 0, 0], 9), Ok(Split::Partial { total_len: 4 }));
        assert_eq!(split(&[0, 0, 0, 2, 1], 9), Ok(Split::Partial { total_len: 6 }));
        assert_eq!(split(&[0, 0, 0, 2, 1, 2], 9), Ok(Split::Frame { body_len: 2 }));
        assert_eq!(split(&[0, 0, 0, 0], 9), Ok(Split::Frame { body_len: 0 }));
    }

    #[test]
    fn four_letter_commands_are_distinct_from_lengths() {
        assert_eq!(command_word(b"ruok"), Some(*b"ruok"));
        assert_eq!(command_word(b"ruok\n"), Some(*b"ruok"));
        assert_eq!(command_word(b"ruo"), None);
        assert_eq!(command_word(&45i32.to_be_bytes()), None);
        assert!(i32::from_be_bytes(*b"0000") as usize > LEN_MAX_DEFAULT);
    }
}
