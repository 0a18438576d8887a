//! Tests of headers, names and the batch scan, on constructed segment images.

use super::*;

fn sample_header() -> Header {
    Header {
        format: Format::Gapped,
        segment_id: SegmentId { salt: 3, index: 0xAB },
        segment_len: 65536,
        prev_seq: 99,
        prev_end: 640,
        link: 5,
        cut: 0,
    }
}

#[test]
fn header_survives_a_round_trip() {
    let mut block = vec![0xFF; BLOCK];
    sample_header().encode(&mut block);
    assert_eq!(header(&block), HeaderStatus::Header(sample_header()));
}

#[test]
fn every_bit_flip_in_a_header_is_detected() {
    let mut block = vec![0; BLOCK];
    sample_header().encode(&mut block);
    for bit in 0..8 * HEADER_LEN {
        block[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(header(&block), HeaderStatus::Damaged, "bit {bit}");
        block[bit / 8] ^= 1 << (bit % 8);
    }
}

#[test]
fn empty_damaged_and_newer_headers_are_distinguished() {
    assert_eq!(header(&[]), HeaderStatus::Empty);
    assert_eq!(header(&[1; BLOCK - 1]), HeaderStatus::Empty);
    assert_eq!(header(&[0; BLOCK]), HeaderStatus::Empty);
    assert_eq!(header(&[1; BLOCK]), HeaderStatus::Damaged);

    let mut newer = vec![0; BLOCK];
    sample_header().encode(&mut newer);
    newer[8..12].copy_from_slice(&9u32.to_le_bytes());
    let crc = header_crc(&newer);
    newer[12..16].copy_from_slice(&crc.to_le_bytes());
    assert_eq!(header(&newer), HeaderStatus::Version(9));
}

#[test]
fn names_are_read_exactly_as_they_are_written() {
    assert_eq!(name(0xAB), "segment.00000000000000ab");
    assert_eq!(index_of(&name(u64::MAX)), Some(u64::MAX));
    assert_eq!(spare_number_of(&spare_name(7)), Some(7));
    assert_eq!(new_number_of(&new_name(7)), Some(7));

    for other in [
        "segment.ab",
        "segment.00000000000000AB",
        "segment.+0000000000000ab",
        "segment.",
        "spare.0",
        "lock",
        "",
    ] {
        assert_eq!(index_of(other), None, "{other}");
    }
}

/// Returns a segment with three batches of one record each, and the cursors before the first batch and after each one.
fn image() -> (Vec<u8>, Vec<Cursor>) {
    let mut bytes = vec![0; 65536];
    sample_header().encode(&mut bytes);
    let mut cursors = vec![Cursor::start(&sample_header())];
    for seq in 100..103 {
        let Cursor { offset, chain, .. } = *cursors.last().unwrap();
        let begin = offset as usize + BATCH_HEADER_LEN;
        let end = begin + record::record_len(10);
        let end_chain = record::encode_record(chain, seq, &[b"0123456789"], &mut bytes[begin..end]);
        let durable = Position {
            index: sample_header().segment_id.index,
            offset,
        };
        let len = (end - begin) as u32;
        let batch = Batch {
            segment_id: sample_header().segment_id,
            durable,
            len,
            count: 1,
            flags: 0,
            chain,
            end_chain,
            gap: 0,
        };
        batch.encode(offset, &mut bytes[offset as usize..]);
        cursors.push(Cursor {
            offset: end as u64,
            chain: end_chain,
            last_seq: seq,
        });
    }
    (bytes, cursors)
}

#[test]
fn walk_stops_where_nothing_was_written() {
    let (bytes, cursors) = image();
    for pair in cursors.windows(2) {
        let Next::Batch { after, .. } = next(sample_header().segment_id, &bytes, &pair[0], None) else {
            panic!("a batch")
        };
        assert_eq!(after, pair[1]);
    }
    assert_eq!(
        next(sample_header().segment_id, &bytes, &cursors[3], None),
        Next::Nothing
    );
}

#[test]
fn walk_rejects_batches_of_another_log_segment_or_chain() {
    let (bytes, cursors) = image();
    let other_log = SegmentId {
        salt: 4,
        ..sample_header().segment_id
    };
    let other_segment = SegmentId {
        index: 0xAC,
        ..sample_header().segment_id
    };
    assert_eq!(next(other_log, &bytes, &cursors[0], None), Next::Nothing);
    assert_eq!(next(other_segment, &bytes, &cursors[0], None), Next::Nothing);

    let other_chain = Cursor { chain: 9, ..cursors[0] };
    assert!(matches!(
        next(sample_header().segment_id, &bytes, &other_chain, None),
        Next::Broken { .. }
    ));
}

#[test]
fn proof_of_loss_is_found_for_every_batch_but_the_last() {
    let (bytes, cursors) = image();
    let proof = |batch: usize, salt| {
        let damage = Position {
            index: sample_header().segment_id.index,
            offset: cursors[batch].offset,
        };
        proof_of_loss(&bytes, salt, damage).map(|proof| proof.offset)
    };

    let salt = sample_header().segment_id.salt;
    assert_eq!(proof(0, Some(salt)), Some(cursors[1].offset));
    assert_eq!(proof(1, None), Some(cursors[2].offset));
    assert_eq!(proof(2, Some(salt)), None);
    assert_eq!(proof(0, Some(salt + 1)), None, "another log's batches prove nothing");
}

#[test]
fn proof_of_loss_is_found_at_any_offset_among_zeros() {
    let segment_id = sample_header().segment_id;
    let damage = Position {
        index: segment_id.index,
        offset: 8,
    };
    let batch = Batch {
        segment_id,
        durable: Position {
            index: segment_id.index,
            offset: 16,
        },
        len: 0,
        count: 0,
        flags: 0,
        chain: 0,
        end_chain: 0,
        gap: 0,
    };

    for at in (0..3 * BLOCK).step_by(record::ALIGN) {
        let mut bytes = vec![0; 3 * BLOCK + BATCH_HEADER_LEN];
        batch.encode(at as u64, &mut bytes[at..]);
        let found = proof_of_loss(&bytes, None, damage).map(|proof| proof.offset);
        let is_before_damage = (at as u64) < damage.offset;
        let expected = if is_before_damage { None } else { Some(at as u64) };
        assert_eq!(found, expected, "at {at}");
    }
}

#[test]
fn arbitrary_bytes_do_not_cause_a_panic() {
    let (bytes, cursors) = image();
    for at in 0..cursors[3].offset as usize + 8 {
        let mut damaged = bytes.clone();
        damaged[at] = !damaged[at];
        fuzz_segment(&damaged[..8192]);
    }
    fuzz_segment(&[]);

    for len in 0..64 {
        fuzz_record(&bytes[4096..4096 + len]);
        fuzz_segment(&bytes[4096..5000 + len]);
    }
}
