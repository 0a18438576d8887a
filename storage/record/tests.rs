//! Tests that only batches and records that are exactly as written can be decoded.

use super::*;

/// The offset of a batch in its segment.
const OFFSET: u64 = 4096;

/// The CRC of the record before the one under test.
const PREVIOUS_CRC: u32 = 77;

fn sample_batch() -> Batch {
    Batch {
        segment_id: SegmentId {
            salt: 0x1122_3344_5566_7788,
            index: 7,
        },
        durable: Position { index: 6, offset: 640 },
        len: 40,
        count: 1,
        flags: FLAG_CLOSES,
        chain: 5,
        end_chain: 6,
        gap: 8,
    }
}

#[test]
fn header_decodes_only_at_its_own_offset() {
    let mut bytes = [0; BATCH_HEADER_LEN];
    sample_batch().encode(OFFSET, &mut bytes);
    assert_eq!(Batch::decode(OFFSET, &bytes), Some(sample_batch()));
    assert_eq!(Batch::decode(OFFSET + ALIGN as u64, &bytes), None);
    assert_eq!(Batch::decode(OFFSET, &bytes[..BATCH_HEADER_LEN - 1]), None);
}

#[test]
fn every_bit_flip_in_a_header_is_detected() {
    let mut bytes = [0; BATCH_HEADER_LEN];
    sample_batch().encode(OFFSET, &mut bytes);
    for bit in 0..8 * BATCH_HEADER_LEN {
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(Batch::decode(OFFSET, &bytes), None, "bit {bit}");
        bytes[bit / 8] ^= 1 << (bit % 8);
    }
}

#[test]
fn record_is_valid_only_after_its_predecessor() {
    let mut bytes = vec![0xFF; record_len(5)];
    let chain = encode_record(PREVIOUS_CRC, 9, &[b"he", b"llo"], &mut bytes);
    let record = Record {
        seq: 9,
        payload: b"hello",
        chain,
    };
    assert_eq!(decode_record(PREVIOUS_CRC, &bytes), Some(record));
    assert_eq!(decode_record(PREVIOUS_CRC + 1, &bytes), None);
}

#[test]
fn a_record_of_any_length_has_the_plain_crc_and_zero_padding() {
    for len in 0..=200_u8 {
        let payload: Vec<u8> = (1..=len).collect();
        let stored_len = u32::from(len).to_le_bytes();
        let seq = u64::MAX.to_le_bytes();
        let crc = record_crc(PREVIOUS_CRC, &stored_len, &[&seq, &payload[..]].concat());
        let mut expected = [&stored_len[..], &crc.to_le_bytes(), &seq, &payload].concat();
        expected.resize(record_len(payload.len()), 0);

        let mut bytes = vec![0xFF; expected.len()];
        assert_eq!(encode_record(PREVIOUS_CRC, u64::MAX, &[&payload], &mut bytes), crc);
        assert_eq!(bytes, expected);
    }
}

#[test]
fn every_bit_flip_in_a_record_is_detected() {
    for payload in [b"".as_slice(), b"hello", b"12345678"] {
        let mut bytes = vec![0; record_len(payload.len())];
        encode_record(PREVIOUS_CRC, 9, &[payload], &mut bytes);
        for bit in 0..8 * bytes.len() {
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode_record(PREVIOUS_CRC, &bytes), None, "bit {bit}");
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
    }
}

#[test]
fn batch_holds_exactly_its_records() {
    const RECORD_LEN: usize = record_len(3);
    const END: usize = 2 * RECORD_LEN;
    const SEQ_BEFORE: u64 = 9;
    const FIRST_SEQ: u64 = 10;
    const LAST_SEQ: u64 = 12;
    let mut bytes = vec![0; END];
    let first_crc = encode_record(sample_batch().chain, FIRST_SEQ, &[b"abc"], &mut bytes[..RECORD_LEN]);
    let end_chain = encode_record(first_crc, LAST_SEQ, &[b"def"], &mut bytes[RECORD_LEN..]);
    let good = Batch {
        count: 2,
        len: END as u32,
        end_chain,
        ..sample_batch()
    };

    let end = BatchEnd {
        chain: end_chain,
        last_seq: LAST_SEQ,
    };
    assert_eq!(check_records(&good, &bytes, SEQ_BEFORE), Ok(end));
    let seqs: Vec<u64> = records(&bytes).map(|(seq, _)| seq).collect();
    assert_eq!(seqs, [FIRST_SEQ, LAST_SEQ]);

    // Seqs must increase, starting from the one before the batch.
    let bad_at = |offset| Err(BadRecord { offset });
    assert_eq!(check_records(&good, &bytes, FIRST_SEQ), bad_at(0));

    // The header must match the records, and they must be complete.
    let check_with = |header: Batch| check_records(&header, &bytes, SEQ_BEFORE);
    assert_eq!(check_with(Batch { count: 1, ..good }), bad_at(RECORD_LEN));
    assert_eq!(check_with(Batch { count: 3, ..good }), bad_at(END));
    assert_eq!(check_with(Batch { end_chain: 1, ..good }), bad_at(END));
    assert_eq!(
        check_records(&good, &bytes[..END - ALIGN], SEQ_BEFORE),
        bad_at(RECORD_LEN)
    );
}

#[test]
fn length_beyond_the_input_is_rejected() {
    let mut bytes = vec![0; record_len(8)];
    encode_record(5, 10, &[b"12345678"], &mut bytes);
    for len in [9u32, 1000, u32::MAX - 7, u32::MAX] {
        bytes[0..4].copy_from_slice(&len.to_le_bytes());
        assert_eq!(decode_record(5, &bytes), None);
        assert_eq!(records(&bytes).count(), 0);
    }
}
