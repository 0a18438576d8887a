//! Stores the Paxos record in two slots that are written alternately, so that a torn write never destroys the last
//! durable record.
//!
//! Call `load` at startup. To store a record, `encode` it and durably write the block at the `offset` of its version.
//!
//! Invariant: a slot is valid only if the copies at both its ends are equal and the checksum matches, which detects any
//! torn write.

use std::hash::Hasher;
use std::path::Path;

use storage::disk::{BLOCK, Disk};

use super::{Ballot, Record};
use crate::disk::SimDisk;
use crate::trace::Fingerprint;

/// The directory of the register.
pub const DIR: &str = "/paxos";
/// The path of the register file.
pub const FILE: &str = "/paxos/register";
/// The number of 64-bit words in a slot: the version, the record and the checksum.
const WORDS: usize = 9;
/// The length of one copy of those words.
const LEN: usize = WORDS * 8;

/// Returns the file offset at which a version is written.
pub fn offset(version: u64) -> u64 {
    version % 2 * BLOCK as u64
}

/// Encodes a record into a slot.
pub fn encode(version: u64, record: &Record, block: &mut [u8]) {
    let (ballot, value) = record.accepted.unwrap_or_default();
    let mut words = [
        version,
        record.round,
        record.promised.round,
        record.promised.member,
        record.accepted.is_some().into(),
        ballot.round,
        ballot.member,
        value,
        0,
    ];
    words[WORDS - 1] = checksum(&words);

    let bytes = words.map(u64::to_le_bytes).concat();
    let second_copy = block.len() - LEN;
    block.fill(0);
    block[..LEN].copy_from_slice(&bytes);
    block[second_copy..].copy_from_slice(&bytes);
}

/// Returns the newest intact record on disk, with its version.
pub fn load(disk: &SimDisk) -> (u64, Record) {
    let bytes = disk.map(Path::new(FILE)).unwrap_or_default();
    let intact = bytes.chunks_exact(BLOCK).filter_map(decode);
    intact.max_by_key(|(version, _)| *version).unwrap_or_default()
}

fn decode(block: &[u8]) -> Option<(u64, Record)> {
    if block[..LEN] != block[block.len() - LEN..] {
        return None;
    }

    let mut words = [0; WORDS];
    for (word, bytes) in words.iter_mut().zip(block.chunks_exact(8)) {
        *word = u64::from_le_bytes(bytes.try_into().expect("eight bytes"));
    }

    let [
        version,
        round,
        promised_round,
        promised_member,
        has_accepted,
        ballot_round,
        ballot_member,
        value,
        stored_checksum,
    ] = words;
    if version == 0 || stored_checksum != checksum(&words) {
        return None;
    }

    let ballot = Ballot {
        round: ballot_round,
        member: ballot_member,
    };
    let promised = Ballot {
        round: promised_round,
        member: promised_member,
    };
    let accepted = (has_accepted == 1).then_some((ballot, value));
    let record = Record {
        round,
        promised,
        accepted,
    };
    Some((version, record))
}

/// Returns the checksum of all words but the last, in which it is stored.
fn checksum(words: &[u64; WORDS]) -> u64 {
    let mut sum = Fingerprint::default();
    for &word in &words[..WORDS - 1] {
        sum.write_u64(word);
    }
    sum.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_round_trip_and_torn_slots_are_rejected() {
        let ballot = Ballot { round: 3, member: 1 };
        let record = Record {
            round: 4,
            promised: ballot,
            accepted: Some((ballot, 99)),
        };
        let mut block = vec![0xA5; BLOCK];
        encode(7, &record, &mut block);
        assert_eq!(decode(&block), Some((7, record)));

        let mut torn = block.clone();
        encode(9, &Record { round: 5, ..record }, &mut torn);
        torn[BLOCK / 2..].copy_from_slice(&block[BLOCK / 2..]);
        assert_eq!(decode(&torn), None);
        assert_eq!(decode(&[0; BLOCK]), None);
    }
}
