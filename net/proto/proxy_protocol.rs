//! The header of the PROXY protocol, version 2, in which a load balancer passes on its client's address.
//!
//! The header precedes all other bytes of a connection, including TLS. It has a 12-byte signature, a command, an
//! address family, a 16-bit length, both addresses, both ports, and optional fields of type, length and value.
//!
//! The text header of version 1 is not supported. Optional fields other than Ringkeeper's own are skipped.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::jute::Reader;

const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
const COMMAND_LOCAL: u8 = 0x20;
const COMMAND_PROXY: u8 = 0x21;
const FAMILY_UNKNOWN: u8 = 0x00;
const FAMILY_TCP4: u8 = 0x11;
const FAMILY_TCP6: u8 = 0x21;

/// The type of Ringkeeper's field, from the range for private use, and the marker that its value starts with. Cloud
/// load balancers use the same range.
const SUBJECT_TYPE: u8 = 0xe7;
const SUBJECT_MARKER: &[u8] = b"RNGK";

/// The length of a header's fixed part. Its last two bytes are the length of the rest.
pub const FIXED_LEN: usize = 16;

/// The longest certificate subject that a header carries, in bytes.
pub const SUBJECT_LEN_MAX: usize = 8 * 1024;

/// A PROXY protocol header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The client's address, and the address that it connected to. `None` if the sender names no client, as in its own
    /// health checks.
    pub addresses: Option<(SocketAddr, SocketAddr)>,
    /// Ringkeeper's own field: the subject of the client's verified certificate, or an empty string if the client has
    /// no certificate. `None` if the header lacks the field.
    ///
    /// If the field is present, the sender of the header has terminated the client's TLS. A certificate that is
    /// presented after the header is then the sender's own, not the client's.
    pub subject: Option<String>,
}

/// Why bytes are not a PROXY protocol header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// The signature is missing.
    #[error("the connection does not start with a PROXY protocol version 2 header")]
    Signature,
    /// The version, command or address family is not supported. Holds the byte with the version and the command, and
    /// then the byte with the family.
    #[error("the PROXY protocol header has an unsupported command or address family: {0:#04x} {1:#04x}")]
    Unsupported(u8, u8),
    /// An address or field extends beyond the header, or a subject is invalid.
    #[error("the PROXY protocol header is malformed")]
    Malformed,
}

impl Header {
    /// Decodes the header at the start of `received`, and returns it with its length. Returns `None` if more bytes are
    /// needed. A header has at most 65,551 bytes: the 16 fixed ones, plus what its 16-bit length allows.
    ///
    /// # Errors
    /// As soon as the bytes cannot be the start of a header.
    pub fn decode(received: &[u8]) -> Result<Option<(Header, usize)>, HeaderError> {
        let may_have_signature = received.iter().zip(SIGNATURE).all(|(byte, expected)| byte == expected);
        if !may_have_signature {
            return Err(HeaderError::Signature);
        }

        let Some(&[.., command, family, high, low]) = received.first_chunk::<FIXED_LEN>() else {
            return Ok(None);
        };
        let is_supported = match command {
            COMMAND_LOCAL => true,
            COMMAND_PROXY => matches!(family, FAMILY_UNKNOWN | FAMILY_TCP4 | FAMILY_TCP6),
            _ => false,
        };
        if !is_supported {
            return Err(HeaderError::Unsupported(command, family));
        }

        let len = FIXED_LEN + usize::from(u16::from_be_bytes([high, low]));
        let Some(body) = received.get(FIXED_LEN..len) else {
            return Ok(None);
        };

        let names_no_client = command == COMMAND_LOCAL || family == FAMILY_UNKNOWN;
        let header = if names_no_client {
            Header {
                addresses: None,
                subject: None,
            }
        } else {
            decode_body(family, &mut Reader::new(body)).ok_or(HeaderError::Malformed)?
        };
        Ok(Some((header, len)))
    }

    /// Encodes the header. A subject is left out if there are no addresses.
    ///
    /// # Panics
    /// If the subject is longer than [`SUBJECT_LEN_MAX`].
    pub fn encode(&self) -> Vec<u8> {
        let Some((client, server)) = self.addresses else {
            return [SIGNATURE, &[COMMAND_LOCAL, FAMILY_UNKNOWN, 0, 0][..]].concat();
        };

        let mut body = Vec::new();
        let family = if let (IpAddr::V4(client), IpAddr::V4(server)) = (client.ip(), server.ip()) {
            body.extend(client.octets());
            body.extend(server.octets());
            FAMILY_TCP4
        } else {
            body.extend(as_ipv6(client.ip()).octets());
            body.extend(as_ipv6(server.ip()).octets());
            FAMILY_TCP6
        };
        body.extend(client.port().to_be_bytes());
        body.extend(server.port().to_be_bytes());

        if let Some(subject) = &self.subject {
            assert!(subject.len() <= SUBJECT_LEN_MAX, "a subject of {} bytes", subject.len());
            let value = [SUBJECT_MARKER, subject.as_bytes()].concat();
            body.push(SUBJECT_TYPE);
            body.extend(with_length(&value));
        }
        [SIGNATURE, &[COMMAND_PROXY, family][..], &with_length(&body)].concat()
    }
}

/// Decodes the addresses and the optional fields. Returns `None` if they are malformed.
fn decode_body(family: u8, reader: &mut Reader<'_>) -> Option<Header> {
    let mut address = || match family {
        FAMILY_TCP4 => array(reader).map(|octets| IpAddr::V4(Ipv4Addr::from(octets))),
        _ => array(reader).map(|octets: [u8; 16]| Ipv6Addr::from(octets).to_canonical()),
    };
    let client = address()?;
    let server = address()?;
    let client = SocketAddr::new(client, u16::from_be_bytes(array(reader)?));
    let server = SocketAddr::new(server, u16::from_be_bytes(array(reader)?));

    let mut subject = None;
    while let Ok(field_type) = reader.u8() {
        let len = u16::from_be_bytes(array(reader)?);
        let value = reader.take(len.into()).ok()?;
        if field_type == SUBJECT_TYPE
            && let Some(text) = value.strip_prefix(SUBJECT_MARKER)
        {
            if text.len() > SUBJECT_LEN_MAX {
                return None;
            }
            subject = Some(str::from_utf8(text).ok()?.to_owned());
        }
    }

    Some(Header {
        addresses: Some((client, server)),
        subject,
    })
}

fn array<const N: usize>(reader: &mut Reader<'_>) -> Option<[u8; N]> {
    reader.take(N).ok()?.try_into().ok()
}

/// Prefixes `bytes` with their length in 16 bits.
fn with_length(bytes: &[u8]) -> Vec<u8> {
    let len = u16::try_from(bytes.len()).expect("the subject's length is bounded");
    [&len.to_be_bytes(), bytes].concat()
}

fn as_ipv6(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped(),
        IpAddr::V6(v6) => v6,
    }
}

/// Fuzz target: a decoded header survives a round trip, and no shorter input is a header or an error.
///
/// # Panics
/// If a check fails, which is a bug.
pub fn fuzz_proxy_protocol(bytes: &[u8]) {
    let Ok(Some((header, len))) = Header::decode(bytes) else {
        return;
    };
    assert!((0..len).all(|len| Header::decode(&bytes[..len]) == Ok(None)));
    let again = header.encode();
    assert_eq!(Header::decode(&again), Ok(Some((header, again.len()))));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(client: &str, server: &str, subject: Option<&str>) -> Header {
        let addresses = Some((client.parse().expect("an address"), server.parse().expect("an address")));
        Header {
            addresses,
            subject: subject.map(str::to_owned),
        }
    }

    #[test]
    fn an_ipv4_header_has_the_specified_layout() {
        let command_and_family = [0x21, 0x11];
        let body_len = [0, 12];
        let addresses = [10, 0, 0, 1, 10, 0, 0, 2];
        let ports = [0x12, 0x34, 0x08, 0x85];
        let bytes = [&SIGNATURE[..], &command_and_family, &body_len, &addresses, &ports].concat();
        assert_eq!(header("10.0.0.1:4660", "10.0.0.2:2181", None).encode(), bytes);
    }

    #[test]
    fn headers_round_trip_and_leave_the_following_bytes() {
        for header in [
            header("10.0.0.1:1", "[::1]:2", Some("CN=alice")),
            header("[2001:db8::1]:1", "[::1]:2", Some("")),
            Header {
                addresses: None,
                subject: None,
            },
        ] {
            let bytes = [header.encode(), b"ruok".to_vec()].concat();
            assert_eq!(Header::decode(&bytes), Ok(Some((header, bytes.len() - 4))));
            fuzz_proxy_protocol(&bytes);
        }
    }

    #[test]
    fn other_input_is_rejected_at_once() {
        assert_eq!(Header::decode(b"P"), Err(HeaderError::Signature));
        assert_eq!(Header::decode(&[0]), Err(HeaderError::Signature));

        let family_udp4 = 0x12;
        let decode_after_signature = |rest: &[u8]| Header::decode(&[SIGNATURE, rest].concat());
        assert_eq!(
            decode_after_signature(&[COMMAND_PROXY, family_udp4, 9, 9]),
            Err(HeaderError::Unsupported(COMMAND_PROXY, family_udp4))
        );
        assert_eq!(
            decode_after_signature(&[COMMAND_PROXY, FAMILY_TCP4, 0, 1, 0]),
            Err(HeaderError::Malformed)
        );
    }
}
