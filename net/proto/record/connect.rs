//! The handshake: the first frame in each direction, which has no header.
//!
//! Clients up to 3.3 do not know the readOnly byte. They omit it from the request and do not expect it in the response.
//! The field is therefore an `Option`, which is `Some` if the byte is present.

use crate::{
    error::DecodeError,
    jute::{Reader, Record, Writer, decode, encode},
};

/// Length of a session's password.
pub const PASSWORD_LEN: usize = 16;

/// A client's first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectRequest<'a> {
    /// Always 0, and ignored.
    pub protocol_version: i32,
    /// The highest zxid this client has seen in any reply.
    pub last_zxid_seen: i64,
    /// The requested session timeout in milliseconds.
    pub timeout_ms: i32,
    /// 0 for a new session.
    pub session_id: i64,
    /// Normally `PASSWORD_LEN` bytes, but the length is not validated here. May be null for a new session.
    pub password: Option<&'a [u8]>,
    /// Whether the client accepts a read-only server. `None` if the client is too old to send the flag.
    pub read_only: Option<bool>,
}

impl<'a> Record<'a> for ConnectRequest<'a> {
    const LEN_MIN: usize = 28;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(ConnectRequest {
            protocol_version: reader.i32()?,
            last_zxid_seen: reader.i64()?,
            timeout_ms: reader.i32()?,
            session_id: reader.i64()?,
            password: reader.buffer()?,
            read_only: trailing_bool(reader)?,
        })
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.i32(self.protocol_version);
        writer.i64(self.last_zxid_seen);
        writer.i32(self.timeout_ms);
        writer.i64(self.session_id);
        writer.buffer(self.password);
        if let Some(read_only) = self.read_only {
            writer.bool(read_only);
        }
    }
}

/// The server's first frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectResponse<'a> {
    /// Always 0.
    pub protocol_version: i32,
    /// The negotiated session timeout in milliseconds; 0 when the session is refused, which means expired.
    pub timeout_ms: i32,
    /// 0 when refused.
    pub session_id: i64,
    /// `PASSWORD_LEN` bytes, zeros when refused.
    pub password: Option<&'a [u8]>,
    /// Whether this server is read-only. Sent only if the client's request had the flag.
    pub read_only: Option<bool>,
}

impl ConnectResponse<'static> {
    /// Creates the response for an expired session. `read_only` must be `None` exactly if it was `None` in the request.
    pub fn refused(read_only: Option<bool>) -> ConnectResponse<'static> {
        ConnectResponse {
            protocol_version: 0,
            timeout_ms: 0,
            session_id: 0,
            password: Some(&[0; PASSWORD_LEN]),
            read_only,
        }
    }
}

impl<'a> Record<'a> for ConnectResponse<'a> {
    const LEN_MIN: usize = 20;

    fn decode(reader: &mut Reader<'a>) -> Result<Self, DecodeError> {
        Ok(ConnectResponse {
            protocol_version: reader.i32()?,
            timeout_ms: reader.i32()?,
            session_id: reader.i64()?,
            password: reader.buffer()?,
            read_only: trailing_bool(reader)?,
        })
    }

    fn encode(&self, writer: &mut Writer<'_>) {
        writer.i32(self.protocol_version);
        writer.i32(self.timeout_ms);
        writer.i64(self.session_id);
        writer.buffer(self.password);
        if let Some(read_only) = self.read_only {
            writer.bool(read_only);
        }
    }
}

/// Reads an optional last byte, such as readOnly, if the frame has one.
pub(super) fn trailing_bool(reader: &mut Reader<'_>) -> Result<Option<bool>, DecodeError> {
    if reader.rest().is_empty() {
        Ok(None)
    } else {
        reader.bool().map(Some)
    }
}

/// Fuzz target: decodes `bytes` as both handshake messages. Decoded messages must survive a round trip, and `read_only`
/// may be `None` only if the input ends before that byte.
///
/// # Panics
/// If a check fails, which is a bug.
pub fn fuzz_connect(bytes: &[u8]) {
    let check_len = |encoded_len: usize, read_only: Option<bool>| match read_only {
        Some(_) => assert!(encoded_len <= bytes.len()),
        None => assert_eq!(encoded_len, bytes.len()),
    };

    if let Ok(request) = decode::<ConnectRequest<'_>>(bytes) {
        let again = encode(&request);
        assert_eq!(decode(&again), Ok(request));
        check_len(again.len(), request.read_only);
    }
    if let Ok(response) = decode::<ConnectResponse<'_>>(bytes) {
        let again = encode(&response);
        assert_eq!(decode(&again), Ok(response));
        check_len(again.len(), response.read_only);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(read_only: Option<bool>) -> ConnectRequest<'static> {
        ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: 7,
            timeout_ms: 30_000,
            session_id: 0,
            password: Some(&[0; PASSWORD_LEN]),
            read_only,
        }
    }

    #[test]
    fn old_clients_frames_are_a_byte_shorter() {
        let new = encode(&request(Some(false)));
        let old = encode(&request(None));
        assert_eq!(new.len(), 45);
        assert_eq!(old.len(), 44);
        assert_eq!(decode(&new), Ok(request(Some(false))));
        assert_eq!(decode(&old), Ok(request(None)));
    }

    #[test]
    fn a_refusal_is_all_zeros() {
        let bytes = encode(&ConnectResponse::refused(Some(false)));
        // Only the password's length, which ends at offset 19, is not zero.
        let mut expected = [0; 37];
        expected[19] = 16;
        assert_eq!(bytes, expected);
        assert_eq!(encode(&ConnectResponse::refused(None)).len(), 36);
    }

    /// Smoke test of the fuzz target: truncates and extends every kind of handshake and flips each of its bits.
    #[test]
    fn corrupt_handshakes_do_not_panic() {
        let requests = [None, Some(false), Some(true)].map(|read_only| encode(&request(read_only)));
        let responses = [None, Some(true)].map(|read_only| encode(&ConnectResponse::refused(read_only)));
        for whole in requests.into_iter().chain(responses) {
            for len in 0..whole.len() {
                fuzz_connect(&whole[..len]);
            }
            fuzz_connect(&[&whole[..], &[1, 2]].concat());
            for bit in 0..whole.len() * 8 {
                let mut damaged = whole.clone();
                damaged[bit / 8] ^= 1 << (bit % 8);
                fuzz_connect(&damaged);
            }
        }
    }
}
