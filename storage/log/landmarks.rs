//! Remembers some durable batch headers, by which the log notices that another program has overwritten a segment.
//!
//! An older copy of a segment lacks every batch from some point on. The log's next write restores the last block, so
//! the newest batch alone proves nothing: a batch in an earlier block must be compared too.
//!
//! Invariant: a batch from before the last comparison is kept until a later one has been compared. A copy from before
//! that comparison is therefore always noticed. A more recent copy is noticed if it lacks one of the sampled batches.

use std::collections::BTreeMap;

use crate::disk::BLOCK;
use crate::record::Position;

/// The most batches of a segment that are sampled between two comparisons. Each can cost one read from the disk.
pub(super) const SAMPLED_MAX: usize = 32;

/// The start of a durable batch header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Landmark {
    pub at: Position,
    /// The magic number and the checksum, which covers the salt, the position and the records.
    pub bytes: [u8; 8],
}

impl Landmark {
    /// Creates the landmark of the batch whose `header` is stored `at` this position.
    pub(crate) fn new(at: Position, header: &[u8]) -> Landmark {
        let bytes = *header.first_chunk().expect("a batch header is longer");
        Landmark { at, bytes }
    }

    fn is_near(&self, other: &Landmark, spacing_bytes: u64) -> bool {
        self.at.index == other.at.index && self.at.offset / spacing_bytes == other.at.offset / spacing_bytes
    }
}

/// The landmarks of one log.
#[derive(Debug, Default)]
pub(crate) struct Landmarks {
    /// For each segment, the last batch that has been compared and is not in the log's last block.
    settled: BTreeMap<u64, Landmark>,
    /// Later batches of the segments that the log has left, oldest first.
    left: Vec<Landmark>,
    /// Later batches of the newest segment, oldest first. They are evenly spaced, and none is in the last block.
    sampled: Vec<Landmark>,
    /// The spacing of `sampled` is a block, doubled this many times.
    doublings: u32,
    newest: Option<Landmark>,
}

impl Landmarks {
    /// Records the next durable batch.
    pub(crate) fn push(&mut self, landmark: Landmark) {
        let Some(previous) = self.newest.replace(landmark) else {
            return;
        };
        if previous.at.index != landmark.at.index {
            self.left.append(&mut self.sampled);
            self.left.push(previous);
            self.doublings = 0;
        } else if !previous.is_near(&landmark, BLOCK as u64) {
            self.sample(previous);
        }
    }

    /// Returns the batches to compare in segment `index`.
    pub(crate) fn in_segment(&self, index: u64) -> impl Iterator<Item = &Landmark> {
        let recent = self.left.iter().chain(&self.sampled).chain(&self.newest);
        let recent = recent.filter(move |landmark| landmark.at.index == index);
        self.settled.get(&index).into_iter().chain(recent)
    }

    /// Returns the batch to pass to [`settle`](Landmarks::settle) after a comparison that begins now.
    pub(crate) fn last_sampled(&self) -> Option<Landmark> {
        self.sampled.last().or(self.left.last()).copied()
    }

    /// Keeps only the last batch of each segment among those up to `landmark`.
    pub(crate) fn settle(&mut self, landmark: Landmark) {
        let compared_count = self.left.partition_point(|other| other.at <= landmark.at);
        for compared in self.left.drain(..compared_count).chain([landmark]) {
            let settled = self.settled.entry(compared.at.index).or_insert(compared);
            if settled.at < compared.at {
                *settled = compared;
            }
        }
        self.sampled.retain(|other| other.at > landmark.at);
        self.doublings = 0;
    }

    /// Forgets the segments before `index`.
    pub(crate) fn forget_before(&mut self, index: u64) {
        self.settled = self.settled.split_off(&index);
    }

    fn sample(&mut self, landmark: Landmark) {
        let spacing_bytes = self.spacing_bytes();
        self.sampled.pop_if(|last| last.is_near(&landmark, spacing_bytes));
        self.sampled.push(landmark);

        while self.sampled.len() > SAMPLED_MAX {
            self.doublings += 1;
            let spacing_bytes = self.spacing_bytes();
            // Keep the last of each group.
            self.sampled.reverse();
            self.sampled.dedup_by(|one, other| one.is_near(other, spacing_bytes));
            self.sampled.reverse();
        }
    }

    fn spacing_bytes(&self) -> u64 {
        (BLOCK as u64) << self.doublings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_samples_are_bounded_and_cover_the_whole_range() {
        const END: u64 = 4 << 20;
        let mut landmarks = Landmarks::default();
        for offset in (0..END).step_by(512) {
            landmarks.push(Landmark::new(Position { index: 1, offset }, &[0; 8]));
        }

        let offsets: Vec<u64> = landmarks.in_segment(1).map(|landmark| landmark.at.offset).collect();
        assert!(offsets.len() <= SAMPLED_MAX + 1);
        assert!(offsets.windows(2).all(|pair| pair[1] - pair[0] <= END / 16));
        assert!(offsets.ends_with(&[END - BLOCK as u64 - 512, END - 512]));
    }

    #[test]
    fn a_comparison_leaves_one_landmark_in_each_closed_segment() {
        const LAST: u64 = 9 * BLOCK as u64;
        let mut landmarks = Landmarks::default();
        for index in 1..=3 {
            for offset in (0..=LAST).step_by(BLOCK) {
                landmarks.push(Landmark::new(Position { index, offset }, &[0; 8]));
            }
        }
        landmarks.settle(landmarks.last_sampled().unwrap());

        for index in 1..=2 {
            let offsets: Vec<u64> = landmarks.in_segment(index).map(|landmark| landmark.at.offset).collect();
            assert_eq!(offsets, [LAST]);
        }
    }
}
