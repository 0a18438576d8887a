//! The changes to the watches that compaction makes. They only reallocate memory.

use alloc::boxed::Box;

use super::Watches;
use crate::compaction::holes::Holes;
use crate::compaction::mover::Mover;
use crate::compaction::region::Region;
use crate::compaction::{Compact, Footprint, Round};
use crate::hash;

#[derive(Clone, Copy)]
pub(crate) enum Part {
    RegistrationChunks,
    KeyShards,
    PathChunks,
    PathShards,
    Paths,
}

impl Watches {
    /// Returns the memory of the watches, and that of the holes between them.
    pub fn footprint(&self) -> Footprint {
        Footprint {
            used_bytes: self.bytes,
            hole_bytes: self.holes.bytes(),
        }
    }

    /// Does one short step of `round`. Returns false once the round has finished with these watches.
    pub fn compaction_step(&mut self, round: &mut Round) -> bool {
        round.step(self)
    }

    /// Moves the text of a watched path out of `region`, if the slot has one. Returns the number of bytes copied.
    fn move_path(&mut self, slot: u32, region: Region) -> usize {
        match self.paths.get_mut(slot) {
            Some(watched) if region.contains(&*watched.path) => {
                watched.path = Box::from(&*watched.path);
                watched.path.len()
            }
            _ => 0,
        }
    }
}

impl Compact for Watches {
    type Part = Part;

    const PARTS: &'static [Part] = &[
        Part::RegistrationChunks,
        Part::KeyShards,
        Part::PathChunks,
        Part::PathShards,
        Part::Paths,
    ];

    fn compact_item(&mut self, part: Part, item: u32, mover: &mut Mover) -> Option<usize> {
        let region = mover.region();
        match part {
            Part::RegistrationChunks => self.registrations.compact_chunk(item as usize, region),
            Part::KeyShards => {
                let hash_of = |slot| self.registrations[slot].key_hash();
                self.by_key.compact_shard(item as usize, region, hash_of)
            }
            Part::PathChunks => self.paths.compact_chunk(item as usize, region),
            Part::PathShards => {
                let hash_of = |slot| hash::bytes(self.seed, self.paths[slot].path.as_bytes());
                self.by_path.compact_shard(item as usize, region, hash_of)
            }
            Part::Paths => (item < self.paths.id_bound()).then(|| self.move_path(item, region)),
        }
    }

    fn change_holes(&mut self, change: fn(&mut Holes)) {
        change(&mut self.holes);
    }
}

#[cfg(test)]
mod tests {
    use alloc::format;

    use super::*;
    use crate::watch::{Watch, WatcherId, WatcherType};

    #[test]
    fn the_tables_shrink_to_the_surviving_watches() {
        const KEPT: WatcherId = WatcherId(0);
        const CLOSED: WatcherId = WatcherId(1);
        let mut watches = Watches::new(1);
        for number in 0..100_000 {
            let watcher = if number % 100 == 0 { KEPT } else { CLOSED };
            watches.add(watcher, &format!("/n{number}"), Watch::Data);
        }
        assert_eq!(watches.footprint().hole_bytes, 0);
        watches.remove_watcher(CLOSED);
        assert!(watches.footprint().is_compaction_due());

        for mut round in Round::all() {
            while watches.compaction_step(&mut round) {}
        }
        assert_eq!(watches.footprint().hole_bytes, 0);
        assert_eq!(watches.registrations.capacity(), 1_000);
        assert_eq!(watches.paths.capacity(), 1_000);
        assert!(watches.by_key.capacity() < 3_000);
        assert!(watches.by_path.capacity() < 3_000);

        for number in (0..100_000).step_by(100) {
            assert!(watches.remove(KEPT, &format!("/n{number}"), WatcherType::Data));
        }
        assert_eq!(watches.memory_bytes(), 0);
    }
}
