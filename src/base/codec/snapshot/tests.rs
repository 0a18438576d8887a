//! Tests with captured and corrupt snapshots.

use super::*;
use crate::testdata;

/// Length of the magic, version and database id before a file's body.
const FILE_HEADER_LEN: usize = 16;

/// Decodes `bytes` in pieces and re-encodes the items. Also returns the bytes after the body.
fn encode_again(bytes: &[u8], piece_len: usize) -> (Vec<u8>, Vec<u8>) {
    let mut decoder = Decoder::new();
    let mut rest = Vec::new();
    let mut encoder = Encoder::new(session_count(bytes));
    for piece in bytes.chunks(piece_len) {
        if decoder.is_done() {
            rest.extend_from_slice(piece);
            continue;
        }
        decoder.push(piece);
        copy_items(&mut decoder, &mut encoder).unwrap();
        if decoder.is_done() {
            rest.extend_from_slice(decoder.rest());
        }
    }

    assert!(decoder.is_done());
    (encoder.bytes().to_vec(), rest)
}

fn skip_complete_items(decoder: &mut Decoder) {
    while decoder.next_item().unwrap().is_some() {}
}

/// Returns the session count at the start of a body.
fn session_count(body: &[u8]) -> usize {
    i32::from_be_bytes(body[..4].try_into().unwrap()).try_into().unwrap()
}

#[test]
fn captured_snapshots_encode_to_their_own_bytes() {
    let bodies = testdata::snapshots().map(|file| file[FILE_HEADER_LEN..].to_vec());
    for body in bodies.iter().chain([&testdata::empty_stream()]) {
        for piece_len in [1, 5, 64, body.len()] {
            let (again, rest) = encode_again(body, piece_len);
            assert_eq!([again, rest].concat(), *body, "in pieces of {piece_len}");
        }
    }
}

#[test]
fn what_follows_the_body_is_left_alone() {
    let stream = [testdata::empty_stream(), b"a packet".to_vec()].concat();
    for piece_len in [1, 16, stream.len()] {
        let (body, rest) = encode_again(&stream, piece_len);
        assert_eq!(rest, b"\0\0\0\x0aBenWasHerea packet");
        let mut decoder = Decoder::new();
        for piece in stream.chunks(piece_len) {
            decoder.push(piece);
            skip_complete_items(&mut decoder);
            if decoder.is_done() {
                break;
            }
        }

        assert_eq!(decoder.decoded_bytes(), body.len() as u64);
        assert!(rest.starts_with(decoder.rest()));
    }
}

#[test]
fn a_stream_is_signed() {
    let mut encoder = Encoder::new(0);
    encoder.sign();
    let signed = [encoder.bytes(), b"more"].concat();
    let signature = &signed[size_of::<i32>()..];
    let signature_len = 14;

    for len in 0..signature_len {
        assert_eq!(check_signature(&signature[..len]), Ok(None));
    }
    assert_eq!(check_signature(signature), Ok(Some(signature_len)));
    assert_eq!(check_signature(b"\0\0\0\x0aBenWasThere"), Err(SnapshotError::Unsigned));
    assert_eq!(check_signature(&[1]), Err(SnapshotError::Unsigned));
}

#[test]
fn an_empty_body_has_no_items_but_the_end() {
    let mut encoder = Encoder::new(0);
    encoder.end();
    let mut decoder = Decoder::new();
    decoder.push(encoder.bytes());
    assert_eq!(decoder.next_item(), Ok(Some(Item::End)));
    assert_eq!(decoder.next_item(), Ok(None));
}

#[test]
fn a_null_path_is_an_error_with_its_offset() {
    let mut encoder = Encoder::new(0);
    encoder.node("", None, ACL_KEY_OPEN, &StatPersisted::default());
    let mut bytes = encoder.bytes().to_vec();
    let damaged_at = bytes.len() as u64;
    let null_path = (-1i32).to_be_bytes();
    bytes.extend_from_slice(&null_path);

    let mut decoder = Decoder::new();
    let mut outcome = Ok(None);
    for byte in bytes {
        decoder.push(&[byte]);
        outcome = decoder.next_item().map(|item| item.map(|_| ()));
    }

    let expected = SnapshotError::Damaged {
        offset_bytes: damaged_at,
        source: DecodeError::Null,
    };
    assert_eq!(outcome, Err(expected));
}

#[test]
fn a_huge_length_is_rejected_before_its_bytes_arrive() {
    let mut decoder = Decoder::new();
    // No sessions, no ACL lists, and then the length of the first node's path.
    decoder.push(&[0; 8]);
    decoder.push(&i32::MAX.to_be_bytes());
    assert_eq!(decoder.next_item(), Err(SnapshotError::TooLarge { offset_bytes: 0 }));
}

/// Smoke test of the fuzz target: truncates a captured body at every length and flips every bit.
#[test]
fn corrupt_bodies_do_not_panic() {
    let [body, _] = testdata::snapshots().map(|file| file[FILE_HEADER_LEN..].to_vec());
    for len in 0..body.len() {
        fuzz_snapshot(&body[..len]);
    }
    for bit in 0..body.len() * 8 {
        let mut damaged = body.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        fuzz_snapshot(&damaged);
    }
}
