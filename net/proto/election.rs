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
//!               Java does not read past the configuration.
//! ```

use std::borrow::Cow;

use crate::error::DecodeError;
use crate::frame::{self, FrameError, Split};
use crate::jute::{Reader, Writer};

/// Maximum length of a notification in bytes, excluding the length prefix.
pub const NOTIFICATION_LEN_MAX: usize = 512 * 1024;
/// Maximum length of the address list in an initial message, in bytes.
pub const ADDRESSES_LEN_MAX: usize = 2048;

/// Protocol version of an initial message with one address.
const VERSION_ONE: i64 = -65536;
/// Protocol version of an initial message that may have several addresses.
const VERSION_MANY: i64 = -65535;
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
        return Ok(Initial::Partial { total_len: 8 });
    };
    if first >= 0 {
        return Ok(Initial::Whole {
            message: InitialMessage {
                sid: first,
                addresses: Vec::new(),
            },
            len: 8,
        });
    }
    if !matches!(first, VERSION_ONE | VERSION_MANY) {
        return Err(InitialError::Version(first));
    }
    let (Ok(sid), Ok(raw)) = (reader.i64(), reader.i32()) else {
        return Ok(Initial::Partial {
            total_len: INITIAL_HEADER_LEN,
        });
    };
    let text_len = usize::try_from(raw)
        .ok()
        .filter(|len| (1..=ADDRESSES_LEN_MAX).contains(len));
    let text_len = text_len.ok_or(InitialError::AddressesLen(raw))?;
    let len = INITIAL_HEADER_LEN + text_len;
    let Ok(text) = reader.take(text_len) else {
        return Ok(Initial::Partial { total_len: len });
    };
    let text = str::from_utf8(text).map_err(|_| InitialError::Address)?;
    let addresses = text
        .split('|')
        .map(address)
        .collect::<Option<_>>()
        .ok_or(InitialError::Address)?;
    Ok(Initial::Whole {
        message: InitialMessage { sid, addresses },
        len,
    })
}

/// Parses `host:port`, or `[host]:port` if the host contains colons.
fn address(text: &str) -> Option<ElectionAddress> {
    let (host, port) = match text.strip_prefix('[') {
        Some(inner) => inner.split_once("]:")?,
        None => text.split_once(':')?,
    };
    let is_number = !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit());
    let port = port.parse().ok().filter(|_| is_number)?;
    (!host.is_empty()).then(|| ElectionAddress {
        host: host.into(),
        port,
    })
}

/// Appends an initial message. `has_many` means that multi-address is enabled, so there may be several addresses. The
/// message must be sent in one piece, because Java reads only once.
///
/// # Panics
/// If there is no address or the addresses are too long. Configuration checks rule that out.
pub fn encode_initial(message: &InitialMessage, has_many: bool, out: &mut Vec<u8>) {
    let mut text = String::new();
    for (at, ElectionAddress { host, port }) in message.addresses.iter().enumerate() {
        let separator = if at == 0 { "" } else { "|" };
        let (open, close) = if host.contains(':') { ("[", "]") } else { ("", "") };
        text.push_str(&format!("{separator}{open}{host}{close}:{port}"));
    }
    assert!(
        (1..=ADDRESSES_LEN_MAX).contains(&text.len()),
        "{} bytes of addresses",
        text.len()
    );
    let mut writer = Writer::new(out);
    writer.i64(if has_many { VERSION_MANY } else { VERSION_ONE });
    writer.i64(message.sid);
    writer.string(Some(&text));
}

/// A server's state and vote, as raw wire integers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notification<'a> {
    /// 0 to 3: looking, following, leading, observing. Java drops other values of voters.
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
    let mut config = None;
    let mut capabilities = None;
    let mut ensemble = None;
    if version >= VERSION_WITH_CONFIG {
        let raw = reader.i32()?;
        let text = reader.take(usize::try_from(raw).map_err(|_| DecodeError::Length(raw))?)?;
        config = Some(String::from_utf8_lossy(text));
        capabilities = trailer(&mut reader);
        let is_named = capabilities.is_some_and(|capabilities| capabilities & NAMES_ENSEMBLE != 0);
        ensemble = reader.i64().ok().filter(|_| is_named);
    }
    Ok(Notification {
        state,
        leader,
        zxid,
        round,
        epoch,
        version,
        config,
        capabilities,
        ensemble,
    })
}

/// Reads the capabilities that a Ringkeeper server sends after the configuration. Other trailing bytes are ignored, as
/// in Java.
fn trailer(reader: &mut Reader<'_>) -> Option<i32> {
    let is_ours = reader.i32().ok()? == MAGIC;
    reader.i32().ok().filter(|_| is_ours)
}

/// Appends a notification with its length prefix. From version 2 on, a missing configuration is encoded as an empty
/// one.
///
/// # Panics
/// If the result exceeds `NOTIFICATION_LEN_MAX`. Configurations are shorter than that.
pub fn encode_notification(notification: &Notification<'_>, out: &mut Vec<u8>) {
    let mut writer = Writer::new(out);
    let at = writer.position();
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
            if let Some(ensemble) = notification.ensemble.filter(|_| capabilities & NAMES_ENSEMBLE != 0) {
                writer.i64(ensemble);
            }
        }
    } else {
        // Pad, because the receiver ignores the version of a 40-byte notification.
        writer.i32(0);
    }
    let len = writer.position() - at - frame::HEADER_LEN;
    assert!(len <= NOTIFICATION_LEN_MAX, "a notification of {len} bytes");
    writer.patch_i32(at, len as i32);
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
        encode_initial(&message, true, &mut again);
        assert_eq!(
            split_initial(&again),
            Ok(Initial::Whole {
                message,
                len: again.len()
            })
        );
    }
    let mut rest = &bytes[len..];
    while let Ok(Split::Frame { body_len }) = split_notification(rest) {
        let (frame, behind) = rest.split_at(frame::HEADER_LEN + body_len);
        fuzz_body(&frame[frame::HEADER_LEN..]);
        rest = behind;
    }
}

fn fuzz_body(body: &[u8]) {
    // Invalid UTF-8 grows when it is replaced, so only re-encode bodies that are well below the limit.
    let Some(notification) = decode_notification(body)
        .ok()
        .filter(|_| body.len() < NOTIFICATION_LEN_MAX / 4)
    else {
        return;
    };
    let mut again = Vec::new();
    encode_notification(&notification, &mut again);
    assert_eq!(
        split_notification(&again),
        Ok(Split::Frame {
            body_len: again.len() - frame::HEADER_LEN
        })
    );
    assert_eq!(
        decode_notification(&again[frame::HEADER_LEN..]).as_ref(),
        Ok(&notification)
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Loads one line of hex captured from a ZooKeeper 3.8.0 ensemble with servers 1 to 6, where 5 is an observer.
    /// Servers 1, 5 and 6 were simulated by a script. The election ports are 32031 to 32036.
    macro_rules! captured {
        ($file:literal) => {
            bytes(include_str!(concat!("testdata/", $file, ".hex")))
        };
    }

    fn bytes(hex: &str) -> Vec<u8> {
        let digits = hex.trim().as_bytes();
        digits
            .chunks(2)
            .map(|pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap())
            .collect()
    }

    fn at(host: &str, port: u16) -> ElectionAddress {
        ElectionAddress {
            host: host.into(),
            port,
        }
    }

    fn initial(sid: i64, addresses: &[ElectionAddress]) -> InitialMessage {
        InitialMessage {
            sid,
            addresses: addresses.to_vec(),
        }
    }

    fn encoded_initial(message: &InitialMessage, has_many: bool) -> Vec<u8> {
        let mut out = Vec::new();
        encode_initial(message, has_many, &mut out);
        out
    }

    fn encoded(notification: &Notification<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        encode_notification(notification, &mut out);
        out
    }

    /// The configuration that all six servers sent.
    fn config_of_six() -> String {
        let line = |sid| {
            let role = if sid == 5 { "observer" } else { "participant" };
            format!("server.{sid}=127.0.0.1:3202{sid}:3203{sid}:{role}\n")
        };
        (1..=6).map(line).collect::<String>() + "version=0"
    }

    fn notification() -> Notification<'static> {
        let config = Some("version=0".into());
        Notification {
            state: 0,
            leader: 3,
            zxid: 0x2_0000_0007,
            round: 4,
            epoch: 2,
            version: 2,
            config,
            capabilities: None,
            ensemble: None,
        }
    }

    /// Encodes the body of a notification, truncated or zero-padded to `len` bytes.
    fn resized(notification: &Notification<'_>, len: usize) -> Vec<u8> {
        let mut body = encoded(notification).split_off(frame::HEADER_LEN);
        body.resize(len, 0);
        body
    }

    #[test]
    fn captured_initial_messages_round_trip() {
        // Server 5 (with one address and with two), and server 2 dialling back after server 1 connected to it.
        let five = initial(5, &[at("127.0.0.1", 32035)]);
        let five_twice = initial(5, &[at("127.0.0.1", 32035), at("127.0.0.2", 32035)]);
        let two = initial(2, &[at("127.0.0.1", 32032)]);
        for (bytes, message, has_many) in [
            (captured!("e01_initial_v1_sid5"), five, false),
            (captured!("e02_initial_v2_sid5_two_addrs"), five_twice, true),
            (captured!("e06_initial_v1_dialback_from_sid2"), two, false),
        ] {
            assert_eq!(encoded_initial(&message, has_many), bytes);
            let len = bytes.len();
            assert_eq!(
                split_initial(&[&bytes[..], b"more"].concat()),
                Ok(Initial::Whole { message, len })
            );
            for cut in 0..len {
                let Ok(Initial::Partial { total_len }) = split_initial(&bytes[..cut]) else {
                    panic!("truncated at {cut}")
                };
                assert!(cut < total_len && total_len <= len);
            }
        }
    }

    #[test]
    fn captured_notifications_round_trip() {
        // An observer is looking for a leader. A follower and the leader (server 4) respond.
        let min = i64::MIN;
        let looking = Notification {
            state: 0,
            leader: min,
            zxid: min,
            round: 1,
            epoch: min,
            version: 2,
            config: Some("version=0".into()),
            capabilities: None,
            ensemble: None,
        };
        let following = Notification {
            state: 1,
            leader: 4,
            zxid: 0,
            epoch: 1,
            config: Some(config_of_six().into()),
            ..looking.clone()
        };
        let leading = Notification {
            state: 2,
            ..following.clone()
        };
        for (bytes, expected) in [
            (captured!("e03_notification_looking_from_observer"), looking),
            (captured!("e04_notification_following_reply"), following),
            (captured!("e05_notification_leading_reply"), leading),
        ] {
            let body = &bytes[frame::HEADER_LEN..];
            assert_eq!(split_notification(&bytes), Ok(Split::Frame { body_len: body.len() }));
            assert_eq!(decode_notification(body), Ok(expected.clone()));
            assert_eq!(encoded(&expected), bytes);
        }
    }

    #[test]
    fn a_first_number_that_is_not_negative_is_the_sid_of_an_old_server() {
        let bytes = [&7i64.to_be_bytes()[..], &[0; 4]].concat();
        assert_eq!(
            split_initial(&bytes),
            Ok(Initial::Whole {
                message: initial(7, &[]),
                len: 8
            })
        );
    }

    #[test]
    fn invalid_initial_messages_are_rejected() {
        let with = |len: i32, text: &[u8]| {
            let header = [&VERSION_MANY.to_be_bytes()[..], &1i64.to_be_bytes(), &len.to_be_bytes()].concat();
            split_initial(&[&header[..], text].concat())
        };
        assert_eq!(split_initial(&(-1i64).to_be_bytes()), Err(InitialError::Version(-1)));
        for len in [i32::MIN, -1, 0, 2049, i32::MAX] {
            assert_eq!(
                with(len, b""),
                Err(InitialError::AddressesLen(len)),
                "rejected before the addresses arrive"
            );
        }
        for text in [
            "a", "a:", ":1", "a:x", "a:1:2", "a:65536", "a:+1", "[::1]", "[::1:1", "a:1|", "\u{0}",
        ] {
            assert_eq!(
                with(text.len() as i32, text.as_bytes()),
                Err(InitialError::Address),
                "{text}"
            );
        }
        assert_eq!(with(3, b"\xff:1"), Err(InitialError::Address));
        let addresses = [at("::1", 5), at("b", 6)];
        assert_eq!(
            with(11, b"[::1]:5|b:6"),
            Ok(Initial::Whole {
                message: initial(1, &addresses),
                len: 31
            })
        );
        assert!(encoded_initial(&initial(1, &addresses), true).ends_with(b"[::1]:5|b:6"));
    }

    #[test]
    fn every_length_is_treated_as_java_does() {
        let new = notification();
        let old = Notification {
            version: 1,
            config: None,
            ..new.clone()
        };
        for len in 0..28 {
            assert!(decode_notification(&resized(&new, len)).is_err(), "{len}");
        }
        let bare = Notification {
            version: 0,
            config: None,
            ..new.clone()
        };
        assert_eq!(
            decode_notification(&resized(&new, 28)).unwrap(),
            bare,
            "the epoch comes from the zxid"
        );
        for len in 29..40 {
            assert!(decode_notification(&resized(&new, len)).is_err(), "{len}");
        }
        assert_eq!(
            decode_notification(&resized(&new, 40)).unwrap(),
            bare,
            "the version is ignored"
        );
        for len in 41..44 {
            assert!(decode_notification(&resized(&new, len)).is_err(), "{len}");
            assert_eq!(decode_notification(&resized(&old, len)).unwrap(), old, "{len}");
        }
        let empty = Notification {
            config: Some("".into()),
            ..new.clone()
        };
        assert_eq!(decode_notification(&resized(&empty, 44)).unwrap(), empty);
        assert!(
            decode_notification(&resized(&new, 44)).is_err(),
            "the configuration is truncated"
        );
        assert_eq!(decode_notification(&resized(&old, 99)).unwrap(), old);
        assert_eq!(
            decode_notification(&resized(&new, 99)).unwrap(),
            new,
            "what follows is ignored"
        );
    }

    #[test]
    fn a_configuration_longer_than_the_message_is_refused() {
        for len in [-1, 10, i32::MAX, i32::MIN] {
            let mut body = resized(&notification(), 53);
            body[40..44].copy_from_slice(&len.to_be_bytes());
            assert!(decode_notification(&body).is_err(), "{len}");
        }
    }

    #[test]
    fn later_versions_decode_like_version_2() {
        let later = Notification {
            version: 9,
            ..notification()
        };
        assert_eq!(decode_notification(&resized(&later, 53)).unwrap(), later);
    }

    #[test]
    fn capabilities_are_sent_in_a_trailer_that_java_ignores() {
        let named = Notification {
            capabilities: Some(3),
            ensemble: Some(-7),
            ..notification()
        };
        assert_eq!(decode_notification(&encoded(&named)[4..]).unwrap(), named);
        let ours = Notification {
            capabilities: Some(1),
            ..notification()
        };
        let bytes = encoded(&ours);
        assert_eq!(decode_notification(&bytes[4..]).unwrap(), ours);
        assert_eq!(bytes.len(), encoded(&notification()).len() + 8);
        let cut = decode_notification(&bytes[4..bytes.len() - 1]).unwrap();
        assert_eq!(cut, notification(), "a partial trailer is ignored");
    }

    #[test]
    fn lengths_range_from_1_byte_to_512_kib() {
        let split = |len: i32| split_notification(&len.to_be_bytes());
        assert_eq!(split(524_288), Ok(Split::Partial { total_len: 524_292 }));
        assert!(split(524_289).is_err() && split(0).is_err() && split(-1).is_err());
    }

    #[test]
    fn the_fuzz_target_accepts_the_captures() {
        let hello = captured!("e06_initial_v1_dialback_from_sid2");
        let reply = captured!("e05_notification_leading_reply");
        fuzz_election(&[hello, reply.clone(), reply.clone()].concat());
        fuzz_election(&reply[4..]);
        fuzz_election(&[&7i64.to_be_bytes()[..], &reply].concat());
    }
}
