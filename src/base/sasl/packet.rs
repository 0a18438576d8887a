//! The packet format for SASL between members: `magic i64, status i32, length i32 (-1 for null), token`.

/// The first bytes of a SASL packet. No other packet between members starts with them.
pub const MAGIC: [u8; 8] = 0x5f24_3501_3501_edcc_u64.to_be_bytes();
const STATUS_OFFSET: usize = 8;
const LENGTH_OFFSET: usize = 12;
/// The length of the header before the token.
const HEADER_LEN: usize = 16;
/// The maximum token length. Active Directory tickets list the user's groups, and Windows accepts none longer than
/// this.
const TOKEN_LEN_MAX: usize = 64 << 10;

/// The state of an exchange.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    /// Another token is expected.
    InProgress = 0,
    /// Authentication succeeded.
    Done = 1,
    /// Authentication failed.
    Failed = -1,
}

/// The result of parsing the start of a buffer.
#[derive(PartialEq, Eq, Debug)]
pub enum Split<'r> {
    /// A complete packet.
    Whole {
        /// The state of the exchange.
        status: Status,
        /// The peer's token. A null token is returned as empty.
        token: &'r [u8],
        /// The total length of the packet.
        len: usize,
    },
    /// An incomplete packet.
    Partial,
    /// Not a valid SASL packet.
    Invalid,
}

/// Parses a packet at the start of `received`.
pub fn split(received: &[u8]) -> Split<'_> {
    let magic_len = received.len().min(MAGIC.len());
    if received[..magic_len] != MAGIC[..magic_len] {
        return Split::Invalid;
    }

    let int_at = |offset: usize| {
        let bytes = received.get(offset..)?.first_chunk()?;
        Some(i32::from_be_bytes(*bytes))
    };
    let (Some(status), Some(token_len)) = (int_at(STATUS_OFFSET), int_at(LENGTH_OFFSET)) else {
        return Split::Partial;
    };
    let status = match status {
        0 => Status::InProgress,
        1 => Status::Done,
        _ => Status::Failed,
    };
    let token_len = usize::try_from(token_len).unwrap_or(0);
    if token_len > TOKEN_LEN_MAX {
        return Split::Invalid;
    }

    let len = HEADER_LEN + token_len;
    match received.get(HEADER_LEN..len) {
        Some(token) => Split::Whole { status, token, len },
        None => Split::Partial,
    }
}

/// Encodes a packet.
pub fn encode(status: Status, token: &[u8]) -> Vec<u8> {
    let len = i32::try_from(token.len()).expect("a token is short");
    [&MAGIC, &(status as i32).to_be_bytes()[..], &len.to_be_bytes(), token].concat()
}

/// Fuzz target: parses arbitrary bytes, and checks that a packet survives encoding and parsing again.
pub fn fuzz_sasl_packet(bytes: &[u8]) {
    if let Split::Whole { status, token, len } = split(bytes) {
        assert!(len <= bytes.len());
        let len = HEADER_LEN + token.len();
        assert_eq!(split(&encode(status, token)), Split::Whole { status, token, len });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_are_those_of_java() {
        let refusal = [&MAGIC[..], &[255, 255, 255, 255, 0, 0, 0, 0]].concat();
        assert_eq!(encode(Status::Failed, b""), refusal);

        let packet = encode(Status::InProgress, b"abc");
        for len in 0..packet.len() {
            assert_eq!(split(&packet[..len]), Split::Partial, "{len}");
        }

        let with_more = [&packet[..], b"more"].concat();
        let expected = Split::Whole {
            status: Status::InProgress,
            token: b"abc",
            len: HEADER_LEN + 3,
        };
        assert_eq!(split(&with_more), expected);

        let with_null_token = [&packet[..12], &[255; 4]].concat();
        let expected = Split::Whole {
            status: Status::InProgress,
            token: b"",
            len: 16,
        };
        assert_eq!(split(&with_null_token), expected);

        let election_notification = [0, 0, 0, 72];
        assert_eq!(split(&election_notification), Split::Invalid);
    }
}
