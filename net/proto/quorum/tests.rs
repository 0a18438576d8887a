//! Tests with captured packets, truncated packets and invalid lengths.

use bytes::Bytes;

use super::payload::{Capabilities, LeaderInfo, LearnerInfo, PROTOCOL_VERSION, RequestData};
use super::*;
use crate::quorum::testdata::{packet, packets};

/// The length of a packet's type, zxid and data length.
const HEAD_LEN: usize = 16;

fn limits() -> Limits {
    Limits::from_settings(crate::frame::LEN_MAX_DEFAULT, None)
}

fn decoded(bytes: &[u8]) -> RawPacket {
    let (packet, len) = Decoder::new(limits()).decode(bytes).unwrap().unwrap();
    assert_eq!(len, bytes.len());
    packet
}

fn encoded(packet: &RawPacket) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(packet, &mut bytes);
    bytes
}

/// Returns the data of the captured packet whose name begins with `name`.
fn data(name: &str) -> Bytes {
    decoded(&packet(name)).data.unwrap()
}

#[test]
fn captured_packets_encode_to_their_own_bytes() {
    for (name, bytes) in packets() {
        let packet = decoded(&bytes);
        let word = name.split('_').nth(1).unwrap();
        assert_eq!(kind::name(packet.kind), Some(word), "{name}");
        assert_eq!(encoded(&packet), bytes, "{name}");
    }
}

#[test]
fn packets_are_reassembled_from_any_split() {
    let stream: Vec<u8> = packets().into_iter().flat_map(|(_, bytes)| bytes).collect();
    let expected: Vec<RawPacket> = packets().iter().map(|(_, bytes)| decoded(bytes)).collect();
    for piece_len in [1, 3, 16, 17, 100, stream.len()] {
        let mut decoder = Decoder::new(limits());
        let mut buffer = Vec::new();
        let mut seen = Vec::new();
        for piece in stream.chunks(piece_len) {
            buffer.extend_from_slice(piece);
            while let Some((packet, len)) = decoder.decode(&buffer).unwrap() {
                buffer.drain(..len);
                seen.push(packet);
            }
        }

        assert!(buffer.is_empty());
        assert_eq!(seen, expected, "in pieces of {piece_len}");
    }
}

#[test]
fn needed_len_is_updated_as_soon_as_a_length_is_read() {
    let data = Some(Bytes::from(vec![7; 100_000]));
    let bytes = encoded(&RawPacket {
        kind: kind::PROPOSAL,
        zxid: 5,
        data,
        identities: None,
    });
    let mut decoder = Decoder::new(limits());

    assert_eq!(decoder.decode(&bytes[..HEAD_LEN - 1]), Ok(None));
    assert_eq!(decoder.needed_len(), HEAD_LEN);
    assert_eq!(decoder.decode(&bytes[..HEAD_LEN]), Ok(None));
    assert_eq!(decoder.needed_len(), bytes.len());

    let (shared, len) = decoder.decode_shared(&Bytes::from(bytes.clone())).unwrap().unwrap();
    assert_eq!(shared, decoded(&bytes));
    assert_eq!(len, bytes.len());
    assert_eq!(
        decoder.needed_len(),
        HEAD_LEN,
        "the decoder is ready for the next packet"
    );
}

#[test]
fn lengths_are_checked_immediately() {
    let limits = Limits::from_settings(100, Some(0));
    let data_len_max = 100 + 1024;
    assert_eq!(
        limits.data_len_max, data_len_max as usize,
        "the extra size is at least 1024"
    );
    let head = |len: i32| [&packet("q13_COMMIT")[..HEAD_LEN - 4], &len.to_be_bytes()].concat();
    assert_eq!(Decoder::new(limits).decode(&head(data_len_max)), Ok(None));

    for len in [data_len_max + 1, -2, i32::MIN, i32::MAX] {
        let error = Decoder::new(limits).decode(&head(len)).unwrap_err();
        let expected = FramingError::Length {
            of: "data",
            kind: kind::COMMIT,
            raw: len,
            max: limits.data_len_max,
        };
        assert_eq!(error, expected);
    }

    for count in [-2, i32::MAX, 16 * 1024 + 1] {
        let bytes = [head(-1), count.to_be_bytes().to_vec()].concat();
        assert!(Decoder::new(limits).decode(&bytes).is_err(), "{count} identities");
    }
}

#[test]
fn the_limit_applies_to_all_identities_together() {
    let limits = Limits::from_settings(100, Some(0));
    let with_ids = |count: usize| {
        let identities = vec![("digest".into(), "x".repeat(100).into()); count];
        encoded(&RawPacket {
            kind: kind::REQUEST,
            zxid: -1,
            data: None,
            identities: Some(identities),
        })
    };

    // Each identity takes 114 bytes with its two lengths, so 9 fit into the limit of 1,124 and 10 do not.
    assert!(Decoder::new(limits).decode(&with_ids(9)).unwrap().is_some());
    assert!(Decoder::new(limits).decode(&with_ids(10)).is_err());
}

#[test]
fn a_null_identity_is_rejected() {
    let limits = Limits::from_settings(100, Some(0));
    // One identity, whose scheme and id are null.
    let null = [&packet("q13_COMMIT")[..HEAD_LEN], &1i32.to_be_bytes(), &[0xff; 8]].concat();
    assert_eq!(
        Decoder::new(limits).decode(&null),
        Err(FramingError::NullIdentity { kind: kind::COMMIT })
    );
}

#[test]
fn learner_info_has_a_sid_and_optional_capabilities() {
    let java = LearnerInfo {
        sid: 2,
        protocol_version: PROTOCOL_VERSION,
        config_version: 0,
        capabilities: None,
        ensemble: None,
    };
    let hello = data("j01_FOLLOWERINFO");

    assert_eq!(LearnerInfo::decode(&hello), Ok(java));
    let ours = LearnerInfo {
        capabilities: Some(Capabilities(Capabilities::KEEPS_ENSEMBLE | Capabilities::IS_DECIDED)),
        ..java
    };
    let mut bytes = Vec::new();
    ours.encode(&mut bytes);

    let java_len = 20;
    let trailer_len = 8;
    assert_eq!(bytes.len(), java_len + trailer_len);
    assert_eq!(bytes[..java_len], hello, "the part that ZooKeeper reads");
    assert_eq!(LearnerInfo::decode(&bytes), Ok(ours));

    let named = LearnerInfo {
        capabilities: Some(Capabilities(
            Capabilities::KEEPS_ENSEMBLE | Capabilities::IS_DECIDED | Capabilities::NAMES_ENSEMBLE,
        )),
        ensemble: Some(-9),
        ..java
    };
    let mut longer = Vec::new();
    named.encode(&mut longer);

    assert_eq!(longer.len(), java_len + trailer_len + size_of::<i64>());
    assert_eq!(LearnerInfo::decode(&longer), Ok(named));

    // Damage the trailer's magic number.
    bytes[java_len] = b'X';
    assert_eq!(LearnerInfo::decode(&bytes), Ok(java), "an unknown trailer is ignored");
}

#[test]
fn short_learner_info_from_old_learners_decodes() {
    let full = data("q01_OBSERVERINFO");
    // Old learners end the payload after the sid (8 bytes), or after the protocol version (12 bytes).
    let sid_and_version = |len: usize| LearnerInfo::decode(&full[..len]).map(|info| (info.sid, info.protocol_version));
    assert_eq!(sid_and_version(8), Ok((5, 1)));
    assert_eq!(sid_and_version(12), Ok((5, PROTOCOL_VERSION)));
    assert!(sid_and_version(7).is_err());
    assert!(sid_and_version(10).is_err());
    assert!(sid_and_version(19).is_err());
}

#[test]
fn leader_info_has_capabilities_after_the_version() {
    let java = LeaderInfo {
        protocol_version: PROTOCOL_VERSION,
        capabilities: None,
    };
    assert_eq!(LeaderInfo::decode(&data("q02_LEADERINFO")), Ok(java));

    let ours = LeaderInfo {
        capabilities: Some(Capabilities(0)),
        ..java
    };
    let mut bytes = Vec::new();
    ours.encode(&mut bytes);

    assert_eq!(bytes.len(), 12);
    assert_eq!(LeaderInfo::decode(&bytes), Ok(ours));
}

#[test]
fn captured_payloads_decode_to_the_expected_values() {
    assert_eq!(payload::decode_epoch(&data("q03_ACKEPOCH")), Ok(0));
    assert_eq!(payload::decode_touched(&data("j05_PING_reply")), Ok(vec![]));
    let touched_session = 0x0200_001a_5be1_0000;
    let timeout_ms = 10_000;
    assert_eq!(
        payload::decode_touched(&data("j06_PING_reply_with_touch")),
        Ok(vec![(touched_session, timeout_ms)])
    );
    assert!(payload::decode_touched(&data("j06_PING_reply_with_touch")[..11]).is_err());

    let revalidated_session = 0x0500_1122_3344_0000;
    let (session, timeout_ms) = payload::decode_revalidate(&data("q20_REVALIDATE_request")).unwrap();
    assert_eq!(session, revalidated_session);
    assert_eq!(timeout_ms, 8000);

    let (session, is_valid) = payload::decode_revalidated(&data("q21_REVALIDATE_reply")).unwrap();
    assert_eq!(session, revalidated_session);
    assert!(is_valid);

    let (leader, entry) = payload::decode_designated(&data("q16_COMMITANDACTIVATE")).unwrap();
    assert_eq!(leader, 4);
    assert!(entry.is_empty());

    let (leader, entry) = payload::decode_designated(&data("q17_INFORMANDACTIVATE")).unwrap();
    assert_eq!(leader, 4);
    assert_eq!(entry, data("q15_PROPOSAL_reconfig"));
}

#[test]
fn captured_requests_hold_the_clients_own_bytes() {
    let ip: Vec<(Box<str>, Box<str>)> = vec![("ip".into(), "127.0.0.1".into())];
    for (name, opcode, cxid, body_len, identities) in [
        ("j1_REQUEST_type_-10", -10, 0, 4, None),
        ("j1_REQUEST_type_1_", 1, 1, 49, Some(ip.clone())),
        ("j1_REQUEST_type_9", 9, 2, 5, Some(ip.clone())),
        ("j1_REQUEST_type_-11", -11, 1, 0, Some(ip)),
    ] {
        let raw = decoded(&packet(name));
        assert_eq!(raw.identities, identities, "{name}");
        let request = RequestData::decode(&raw.data.unwrap()).unwrap();
        assert_eq!(request.session, 0x0200_001a_5be1_0000, "{name}");
        assert_eq!(request.opcode, opcode, "{name}");
        assert_eq!(request.cxid, cxid, "{name}");
        assert_eq!(request.body.len(), body_len, "{name}");
    }
}

/// Smoke test of the fuzz target: truncates the captures at every position and flips each of their bits.
#[test]
fn corrupt_packets_do_not_panic() {
    for (_, bytes) in packets() {
        for len in 0..=bytes.len() {
            fuzz_quorum(&bytes[..len]);
        }
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            fuzz_quorum(&damaged);
        }
    }
}
