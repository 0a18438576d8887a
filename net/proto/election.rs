//! Wire format of the election port: the initial message and notifications.
//!
//! Call `split_initial` once on the received bytes, then `split_notification` repeatedly. The `encode_*` functions
//! produce the bytes to send. Fields are raw wire integers, which the server's codec and zab interpret. SASL and TLS,
//! which precede the notifications, are handled elsewhere.
//!
//! Invariant: short, long and truncated messages are accepted or rejected exactly as in Java, for every length.
//!
//! ```text
//! initial       version i64 (-65536 or -65535), sid i64, length i32 (1..=2048), "host:port|host:port.."
//!               or, from servers before 3.5: only a non-negative sid i64
//! notification  length i32 (1..=524288), then
//!               state i32, leader i64, zxid i64, round i64, epoch i64, version i32, length i32, configuration
//! extension     after the configuration: magic 0x52474B50, capabilities i32, and ensemble id i64 if flag 2 is set.
//!               If flag 4 is set: sender i64, count i32, and for each connection sid i64, IPv6 address (16 bytes).
//!               Java does not read past the configuration.
//! ```

use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr};

use crate::error::DecodeError;
use crate::frame::{self, FrameError, Split};
use crate::jute::{Reader, Writer};

/// Makes [`encode_initial`] use the version that allows several addresses.
const MANY_ADDRESSES: bool = true;
/// Maximum length of a notification in bytes, excluding the length prefix.
pub const NOTIFICATION_LEN_MAX: usize = 512 * 1024;
/// Maximum length of the address list in an initial message, in bytes.
pub const ADDRESSES_LEN_MAX: usize = 2048;

/// Protocol version of an initial message with one address.
const VERSION_ONE_ADDRESS: i64 = -65536;
/// Protocol version of an initial message that may have several addresses.
const VERSION_MANY_ADDRESSES: i64 = -65535;
/// Length of an initial message's first field: its version, or the sid of a server before 3.5.
const FIRST_FIELD_LEN: usize = 8;
/// Bytes of an initial message before its addresses: version, sid, length.
const INITIAL_HEADER_LEN: usize = 20;
/// Length of a notification that ends after the round.
const LEN_WITHOUT_EPOCH: usize = 28;
/// Length of a notification whose last 4 bytes Java ignores.
const LEN_WITHOUT_VERSION: usize = 40;
/// The first message version that includes a configuration.
const VERSION_WITH_CONFIG: i32 = 2;
/// Precedes the capabilities of a Ringkeeper server.
const MAGIC: i32 = 0x5247_4B50;

/// Capability flag: the id of the ensemble whose data the server holds follows.
pub const NAMES_ENSEMBLE: i32 = 2;
/// Capability flag: the sender's [`Neighbours`] follow.
pub const NAMES_NEIGHBOURS: i32 = 4;
/// The maximum number of addresses in [`Neighbours`]. Further ones are not encoded.
pub const NEIGHBOURS_MAX: usize = 64;

/// An address in an initial message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectionAddress {
    /// Host name or IP address. An IPv6 address has no brackets.
    pub host: Box<str>,
    /// The election port.
    pub port: u16,
}

/// The message with which a server identifies itself on a connection that it opened.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMessage {
    /// The server id. Valid ids are not negative; an observer without an id sends `i64::MAX`.
    pub sid: i64,
    /// The server's election addresses. Servers before 3.5 send none.
    pub addresses: Vec<ElectionAddress>,
}

/// Why an initial message was rejected. The connection is closed without a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InitialError {
    /// The protocol version is unknown.
    #[error("unknown protocol version {0} in the initial message")]
    Version(i64),
    /// The length of the address list is out of range.
    #[error("address list length {0} is not within 1..={ADDRESSES_LEN_MAX}")]
    AddressesLen(i32),
    /// An address is not of the form `host:port`.
    #[error("an address in the initial message is not of the form host:port")]
    Address,
}

/// The result of parsing the start of a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Initial {
    /// The initial message is complete.
    Whole {
        /// The decoded message.
        message: InitialMessage,
        /// Its length in bytes. Notifications follow it.
        len: usize,
    },
    /// The message is incomplete. Retry when `total_len` bytes are available.
    Partial {
        /// Bytes needed, from the start.
        total_len: usize,
    },
}

/// Parses an initial message at the start of `received`.
///
/// # Errors
/// If the bytes cannot be the start of a valid initial message.
pub fn split_initial(received: &[u8]) -> Result<Initial, InitialError> {
    let mut reader = Reader::new(received);
    let Ok(first) = reader.i64() else {
        return Ok(Initial::Partial {
            total_len: FIRST_FIELD_LEN,
        });
    };

    let is_bare_sid = first >= 0;
    if is_bare_sid {
        let message = InitialMessage {
            sid: first,
            addresses: Vec::new(),
        };
        return Ok(Initial::Whole {
            message,
            len: FIRST_FIELD_LEN,
        });
    }
    if !matches!(first, VERSION_ONE_ADDRESS | VERSION_MANY_ADDRESSES) {
        return Err(InitialError::Version(first));
    }

    split_versioned_initial(reader)
}

/// Parses the rest of an initial message, after its version.
fn split_versioned_initial(mut reader: Reader<'_>) -> Result<Initial, InitialError> {
    let (Ok(sid), Ok(raw_len)) = (reader.i64(), reader.i32()) else {
        return Ok(Initial::Partial {
            total_len: INITIAL_HEADER_LEN,
        });
    };

    let text_len = match usize::try_from(raw_len) {
        Ok(len @ 1..=ADDRESSES_LEN_MAX) => len,
        _ => return Err(InitialError::AddressesLen(raw_len)),
    };

    let len = INITIAL_HEADER_LEN + text_len;
    let Ok(text) = reader.take(text_len) else {
        return Ok(Initial::Partial { total_len: len });
    };

    let addresses = parse_addresses(text).ok_or(InitialError::Address)?;
    let message = InitialMessage { sid, addresses };
    Ok(Initial::Whole { message, len })
}

/// Parses addresses that are separated by `|`.
fn parse_addresses(text: &[u8]) -> Option<Vec<ElectionAddress>> {
    let text = str::from_utf8(text).ok()?;
    text.split('|').map(parse_address).collect()
}

/// Parses `host:port`, or `[host]:port` if the host contains colons.
fn parse_address(text: &str) -> Option<ElectionAddress> {
    let (host, port) = match text.strip_prefix('[') {
        Some(inner) => inner.split_once("]:")?,
        None => text.split_once(':')?,
    };

    // Rust's parser would also accept a plus sign.
    let is_number = port.bytes().all(|byte| byte.is_ascii_digit());
    if host.is_empty() || !is_number {
        return None;
    }

    Some(ElectionAddress {
        host: host.into(),
        port: port.parse().ok()?,
    })
}

fn format_address(address: &ElectionAddress) -> String {
    let ElectionAddress { host, port } = address;
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// Appends an initial message. `has_many` means that multi-address is enabled, so there may be several addresses. The
/// caller must send the message in one write, because a Java server reads only once.
///
/// # Panics
/// If there is no address or the addresses are too long. Configuration checks rule that out.
pub fn encode_initial(message: &InitialMessage, has_many: bool, out: &mut Vec<u8>) {
    let addresses: Vec<String> = message.addresses.iter().map(format_address).collect();
    let text = addresses.join("|");
    assert!(
        (1..=ADDRESSES_LEN_MAX).contains(&text.len()),
        "{} bytes of addresses",
        text.len()
    );

    let mut writer = Writer::new(out);
    writer.i64(if has_many {
        VERSION_MANY_ADDRESSES
    } else {
        VERSION_ONE_ADDRESS
    });
    writer.i64(message.sid);
    writer.string(Some(&text));
}

/// A server's state and vote, as raw wire integers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification<'a> {
    /// The sender's state, from 0 to 3: looking, following, leading, observing. Java drops a voter's notification if it
    /// has any other value.
    pub state: i32,
    /// The sid of the proposed leader, or `i64::MIN` from servers that do not vote.
    pub leader: i64,
    /// The last zxid of the proposed leader.
    pub zxid: i64,
    /// The round of the election (electionEpoch).
    pub round: i64,
    /// The epoch of the proposed leader (peerEpoch).
    pub epoch: i64,
    /// The message version: currently 2, or 0 if the message has none.
    pub version: i32,
    /// The sender's committed configuration. Encoded only from version 2 on.
    pub config: Option<Cow<'a, str>>,
    /// The extensions that a Ringkeeper server supports, or `None` from Java. Encoded only together with a
    /// configuration.
    pub capabilities: Option<i32>,
    /// The id of the ensemble whose data the sender holds. Encoded only if its capability flag is set.
    pub ensemble: Option<i64>,
    /// The sender and its connections. Encoded only if its capability flag is set.
    pub neighbours: Option<Neighbours>,
}

/// The id of a notification's sender, and the addresses of the members to which it is connected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Neighbours {
    /// The sender's server id.
    pub sender: i64,
    /// Each member's server id and IP address.
    pub addresses: Vec<(i64, IpAddr)>,
}

/// Finds a notification frame at the start of `received`.
///
/// # Errors
/// If the length is invalid for a notification. The connection must then be closed.
pub fn split_notification(received: &[u8]) -> Result<Split, FrameError> {
    match frame::split(received, NOTIFICATION_LEN_MAX)? {
        Split::Frame { body_len: 0 } => Err(FrameError {
            raw: 0,
            len_max_bytes: NOTIFICATION_LEN_MAX,
        }),
        split => Ok(split),
    }
}

/// Decodes the body of a notification, without its length prefix.
///
/// # Errors
/// If Java would drop the notification. The connection stays open.
pub fn decode_notification(body: &[u8]) -> Result<Notification<'_>, DecodeError> {
    let mut reader = Reader::new(body);
    let state = reader.i32()?;
    let leader = reader.i64()?;
    let zxid = reader.i64()?;
    let round = reader.i64()?;

    // The oldest servers send no epoch, so take it from the zxid.
    let epoch = if body.len() == LEN_WITHOUT_EPOCH {
        zxid >> 32
    } else {
        reader.i64()?
    };
    let has_version = !matches!(body.len(), LEN_WITHOUT_EPOCH | LEN_WITHOUT_VERSION);
    let version = if has_version { reader.i32()? } else { 0 };

    let mut notification = Notification {
        state,
        leader,
        zxid,
        round,
        epoch,
        version,
        config: None,
        capabilities: None,
        ensemble: None,
        neighbours: None,
    };
    if version < VERSION_WITH_CONFIG {
        return Ok(notification);
    }

    let raw_len = reader.i32()?;
    let config_len = usize::try_from(raw_len).map_err(|_| DecodeError::Length(raw_len))?;
    notification.config = Some(String::from_utf8_lossy(reader.take(config_len)?));

    notification.capabilities = decode_capabilities(&mut reader);
    if notification.capabilities.is_some_and(names_ensemble) {
        notification.ensemble = reader.i64().ok();
    }
    if notification.capabilities.is_some_and(names_neighbours) {
        notification.neighbours = decode_neighbours(&mut reader);
    }
    Ok(notification)
}

fn names_ensemble(capabilities: i32) -> bool {
    capabilities & NAMES_ENSEMBLE != 0
}

fn names_neighbours(capabilities: i32) -> bool {
    capabilities & NAMES_NEIGHBOURS != 0
}

/// Reads the sender and its connections. Returns `None` if they are incomplete or too many.
fn decode_neighbours(reader: &mut Reader<'_>) -> Option<Neighbours> {
    let sender = reader.i64().ok()?;
    let count = usize::try_from(reader.i32().ok()?).ok()?;
    if count > NEIGHBOURS_MAX {
        return None;
    }

    let mut addresses = Vec::with_capacity(count);
    for _ in 0..count {
        let sid = reader.i64().ok()?;
        let high = reader.i64().ok()?.cast_unsigned();
        let low = reader.i64().ok()?.cast_unsigned();
        let address = Ipv6Addr::from_bits(u128::from(high) << 64 | u128::from(low));
        addresses.push((sid, address.to_canonical()));
    }
    Some(Neighbours { sender, addresses })
}

fn encode_neighbours(neighbours: &Neighbours, writer: &mut Writer<'_>) {
    let count = neighbours.addresses.len().min(NEIGHBOURS_MAX);
    writer.i64(neighbours.sender);
    writer.i32(count as i32);
    for &(sid, address) in &neighbours.addresses[..count] {
        let bits = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
            IpAddr::V6(address) => address.to_bits(),
        };
        writer.i64(sid);
        writer.i64((bits >> 64) as i64);
        writer.i64(bits as i64);
    }
}

/// Reads the capabilities that a Ringkeeper server sends after the configuration. Other trailing bytes are ignored, as
/// in Java.
fn decode_capabilities(reader: &mut Reader<'_>) -> Option<i32> {
    if reader.i32() != Ok(MAGIC) {
        return None;
    }
    reader.i32().ok()
}

/// Appends a notification with its length prefix. From version 2 on, a missing configuration is encoded as an empty
/// one.
///
/// # Panics
/// If the result exceeds `NOTIFICATION_LEN_MAX`. Configurations are shorter than that.
pub fn encode_notification(notification: &Notification<'_>, out: &mut Vec<u8>) {
    let mut writer = Writer::new(out);
    // The length prefix is a placeholder until the body has been written.
    let length_at = writer.position();
    writer.i32(0);

    writer.i32(notification.state);
    writer.i64(notification.leader);
    writer.i64(notification.zxid);
    writer.i64(notification.round);
    writer.i64(notification.epoch);
    writer.i32(notification.version);

    if notification.version >= VERSION_WITH_CONFIG {
        writer.string(Some(notification.config.as_deref().unwrap_or_default()));
        if let Some(capabilities) = notification.capabilities {
            writer.i32(MAGIC);
            writer.i32(capabilities);
            if names_ensemble(capabilities)
                && let Some(ensemble) = notification.ensemble
            {
                writer.i64(ensemble);
            }
            if names_neighbours(capabilities)
                && let Some(neighbours) = &notification.neighbours
            {
                encode_neighbours(neighbours, &mut writer);
            }
        }
    } else {
        // Pad, because the receiver ignores the version of a 40-byte notification.
        writer.i32(0);
    }

    let len = writer.position() - length_at - frame::HEADER_LEN;
    assert!(len <= NOTIFICATION_LEN_MAX, "a notification of {len} bytes");
    writer.patch_i32(length_at, len as i32);
}

/// Fuzz target: parses `bytes` as a single notification, and as a stream of an initial message followed by
/// notifications.
///
/// # Panics
/// If a decoded value does not survive a round trip, which is a bug.
pub fn fuzz_election(bytes: &[u8]) {
    fuzz_body(bytes);
    let Ok(Initial::Whole { message, len }) = split_initial(bytes) else {
        return;
    };
    if !message.addresses.is_empty() {
        let mut again = Vec::new();
        encode_initial(&message, MANY_ADDRESSES, &mut again);
        let len = again.len();
        assert_eq!(split_initial(&again), Ok(Initial::Whole { message, len }));
    }

    let mut rest = &bytes[len..];
    while let Ok(Split::Frame { body_len }) = split_notification(rest) {
        let (frame, after) = rest.split_at(frame::HEADER_LEN + body_len);
        fuzz_body(&frame[frame::HEADER_LEN..]);
        rest = after;
    }
}

fn fuzz_body(body: &[u8]) {
    // Invalid UTF-8 grows when it is replaced, so only re-encode bodies that are well below the limit.
    if body.len() >= NOTIFICATION_LEN_MAX / 4 {
        return;
    }
    let Ok(notification) = decode_notification(body) else {
        return;
    };

    let mut again = Vec::new();
    encode_notification(&notification, &mut again);

    let body = &again[frame::HEADER_LEN..];
    assert_eq!(split_notification(&again), Ok(Split::Frame { body_len: body.len() }));
    assert_eq!(decode_notification(body).as_ref(), Ok(&notification));
}

#[cfg(test)]
mod tests;
