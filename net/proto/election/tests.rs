//! Tests with captured messages, and with messages of every length.

use super::*;

/// Loads one line of hex captured from a ZooKeeper 3.8.0 ensemble with servers 1 to 6, where 5 is an observer.
/// Servers 1, 5 and 6 were simulated by a script. The election ports are 32031 to 32036.
macro_rules! captured {
    ($file:literal) => {
        bytes(include_str!(concat!("../testdata/", $file, ".hex")))
    };
}

fn bytes(digits: &str) -> Vec<u8> {
    hex::decode(digits.trim()).unwrap()
}

fn address(host: &str, port: u16) -> ElectionAddress {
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

/// The offset of the configuration in a notification's body. Its length precedes it.
const CONFIG_AT: usize = 44;
/// The values of `has_many`: whether an initial message has the version that allows several addresses.
const ONE_ADDRESS: bool = false;
/// The length of the body of [`notification`].
const WHOLE_LEN: usize = CONFIG_AT + "version=0".len();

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
        neighbours: None,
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
    let five = initial(5, &[address("127.0.0.1", 32035)]);
    let five_with_two_addresses = initial(5, &[address("127.0.0.1", 32035), address("127.0.0.2", 32035)]);
    let two = initial(2, &[address("127.0.0.1", 32032)]);

    for (bytes, message, has_many) in [
        (captured!("e01_initial_v1_sid5"), five, ONE_ADDRESS),
        (
            captured!("e02_initial_v2_sid5_two_addrs"),
            five_with_two_addresses,
            MANY_ADDRESSES,
        ),
        (captured!("e06_initial_v1_dialback_from_sid2"), two, ONE_ADDRESS),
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
            assert!(cut < total_len);
            assert!(total_len <= len);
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
        neighbours: None,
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
    let expected = Initial::Whole {
        message: initial(7, &[]),
        len: 8,
    };
    assert_eq!(split_initial(&bytes), Ok(expected));
}

#[test]
fn invalid_initial_messages_are_rejected() {
    let split_with_addresses = |len: i32, text: &[u8]| {
        let header = [
            &VERSION_MANY_ADDRESSES.to_be_bytes()[..],
            &1i64.to_be_bytes(),
            &len.to_be_bytes(),
        ]
        .concat();
        split_initial(&[&header[..], text].concat())
    };
    assert_eq!(split_initial(&(-1i64).to_be_bytes()), Err(InitialError::Version(-1)));

    for len in [i32::MIN, -1, 0, 2049, i32::MAX] {
        assert_eq!(
            split_with_addresses(len, b""),
            Err(InitialError::AddressesLen(len)),
            "rejected before the addresses arrive"
        );
    }

    for text in [
        "a", "a:", ":1", "a:x", "a:1:2", "a:65536", "a:+1", "[::1]", "[::1:1", "a:1|", "\u{0}",
    ] {
        assert_eq!(
            split_with_addresses(text.len() as i32, text.as_bytes()),
            Err(InitialError::Address),
            "{text}"
        );
    }

    assert_eq!(split_with_addresses(3, b"\xff:1"), Err(InitialError::Address));
    let valid_text = b"[::1]:5|b:6";
    let addresses = [address("::1", 5), address("b", 6)];
    let expected = Initial::Whole {
        message: initial(1, &addresses),
        len: INITIAL_HEADER_LEN + valid_text.len(),
    };
    assert_eq!(split_with_addresses(valid_text.len() as i32, valid_text), Ok(expected));
    assert!(encoded_initial(&initial(1, &addresses), MANY_ADDRESSES).ends_with(b"[::1]:5|b:6"));
}

#[test]
fn every_length_is_treated_as_java_does() {
    let new = notification();
    let old = Notification {
        version: 1,
        config: None,
        ..new.clone()
    };

    for len in 0..LEN_WITHOUT_EPOCH {
        assert!(decode_notification(&resized(&new, len)).is_err(), "{len}");
    }

    let bare = Notification {
        version: 0,
        config: None,
        ..new.clone()
    };
    assert_eq!(
        decode_notification(&resized(&new, LEN_WITHOUT_EPOCH)).unwrap(),
        bare,
        "the epoch comes from the zxid"
    );

    for len in LEN_WITHOUT_EPOCH + 1..LEN_WITHOUT_VERSION {
        assert!(decode_notification(&resized(&new, len)).is_err(), "{len}");
    }
    assert_eq!(
        decode_notification(&resized(&new, LEN_WITHOUT_VERSION)).unwrap(),
        bare,
        "the version is ignored"
    );

    for len in LEN_WITHOUT_VERSION + 1..CONFIG_AT {
        assert!(decode_notification(&resized(&new, len)).is_err(), "{len}");
        assert_eq!(decode_notification(&resized(&old, len)).unwrap(), old, "{len}");
    }

    let empty = Notification {
        config: Some("".into()),
        ..new.clone()
    };
    assert_eq!(decode_notification(&resized(&empty, CONFIG_AT)).unwrap(), empty);
    assert!(
        decode_notification(&resized(&new, CONFIG_AT)).is_err(),
        "the configuration is truncated"
    );

    let padded_len = 99;
    assert_eq!(decode_notification(&resized(&old, padded_len)).unwrap(), old);
    assert_eq!(
        decode_notification(&resized(&new, padded_len)).unwrap(),
        new,
        "what follows is ignored"
    );
}

#[test]
fn a_configuration_longer_than_the_message_is_refused() {
    for len in [-1, 10, i32::MAX, i32::MIN] {
        let mut body = resized(&notification(), WHOLE_LEN);
        body[CONFIG_AT - 4..CONFIG_AT].copy_from_slice(&len.to_be_bytes());
        assert!(decode_notification(&body).is_err(), "{len}");
    }
}

#[test]
fn later_versions_decode_like_version_2() {
    let later = Notification {
        version: 9,
        ..notification()
    };
    assert_eq!(decode_notification(&resized(&later, WHOLE_LEN)).unwrap(), later);
}

#[test]
fn capabilities_are_sent_in_a_trailer_that_java_ignores() {
    let named = Notification {
        capabilities: Some(1 | NAMES_ENSEMBLE),
        ensemble: Some(-7),
        ..notification()
    };
    assert_eq!(
        decode_notification(&encoded(&named)[frame::HEADER_LEN..]).unwrap(),
        named
    );

    let ours = Notification {
        capabilities: Some(1),
        ..notification()
    };
    let bytes = encoded(&ours);
    assert_eq!(decode_notification(&bytes[frame::HEADER_LEN..]).unwrap(), ours);
    let trailer_len = 2 * size_of::<i32>(); // The magic number and the capabilities.
    assert_eq!(bytes.len(), encoded(&notification()).len() + trailer_len);

    let cut = decode_notification(&bytes[frame::HEADER_LEN..bytes.len() - 1]).unwrap();
    assert_eq!(cut, notification(), "a partial trailer is ignored");
}

#[test]
fn lengths_range_from_1_byte_to_512_kib() {
    let split = |len: i32| split_notification(&len.to_be_bytes());
    assert_eq!(split(524_288), Ok(Split::Partial { total_len: 524_292 }));
    assert!(split(524_289).is_err());
    assert!(split(0).is_err());
    assert!(split(-1).is_err());
}

#[test]
fn the_fuzz_target_accepts_the_captures() {
    let hello = captured!("e06_initial_v1_dialback_from_sid2");
    let reply = captured!("e05_notification_leading_reply");
    fuzz_election(&[hello, reply.clone(), reply.clone()].concat());
    fuzz_election(&reply[frame::HEADER_LEN..]);
    fuzz_election(&[&7i64.to_be_bytes()[..], &reply].concat());
}
