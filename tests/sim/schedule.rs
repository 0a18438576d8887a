//! Virtual time and the queue of future events.
//!
//! `after` schedules an event. `pop` advances the clock to the next event and returns it.
//!
//! Invariant: time never goes backwards. Simultaneous events are ordered by a random number drawn from the seed,
//! because code must not depend on their order. Remaining ties are in insertion order.
//!
//! Events cannot be cancelled. A receiver ignores an event that it no longer needs.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use support::random::Random;

/// Microseconds of virtual time, from the start of the run.
pub type Micros = u64;

/// One second.
pub const SECOND: Micros = 1_000_000;
/// One millisecond.
pub const MILLI: Micros = 1_000;

/// The queue of events.
#[derive(Debug)]
pub struct Schedule<E> {
    now: Micros,
    queue: BinaryHeap<Reverse<Entry<E>>>,
    random: Random,
    serial: u64,
}

#[derive(Debug)]
struct Entry<E> {
    key: Key,
    event: E,
}

/// The position of an event in the queue. The fields are compared in this order.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    at: Micros,
    /// A random number that orders simultaneous events.
    tie_breaker: u16,
    /// The order of insertion.
    serial: u64,
}

impl<E> PartialEq for Entry<E> {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key
    }
}

impl<E> Eq for Entry<E> {}

impl<E> PartialOrd for Entry<E> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl<E> Ord for Entry<E> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.key.cmp(&other.key)
    }
}

impl<E> Schedule<E> {
    /// Creates an empty schedule at time zero.
    pub fn new(random: Random) -> Self {
        Self {
            now: 0,
            queue: BinaryHeap::new(),
            random,
            serial: 0,
        }
    }

    /// Returns the current virtual time.
    pub fn now(&self) -> Micros {
        self.now
    }

    /// Schedules `event` to happen after `delay`.
    pub fn after(&mut self, delay: Micros, event: E) {
        self.serial += 1;
        let key = Key {
            at: self.now.saturating_add(delay),
            tie_breaker: (self.random.bits() >> 48) as u16,
            serial: self.serial,
        };
        self.queue.push(Reverse(Entry { key, event }));
    }

    /// Returns the next event that is due by `until`, and advances the clock to it. If there is none, advances the
    /// clock to `until`.
    pub fn pop(&mut self, until: Micros) -> Option<E> {
        if self.queue.peek().is_none_or(|Reverse(entry)| entry.key.at > until) {
            self.now = self.now.max(until);
            return None;
        }
        let Reverse(entry) = self.queue.pop().expect("the queue is not empty");
        let at = entry.key.at;
        assert!(at >= self.now, "time went backwards from {} to {at}", self.now);
        self.now = at;
        Some(entry.event)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_come_in_the_order_of_time() {
        let mut schedule = Schedule::new(Random::new(1));
        for delay in [5, 3, 9, 1] {
            schedule.after(delay, delay);
        }
        let mut seen = Vec::new();
        while let Some(event) = schedule.pop(6) {
            assert_eq!(schedule.now(), event);
            seen.push(event);
        }
        assert_eq!(seen, [1, 3, 5]);
        assert_eq!(schedule.now(), 6, "the clock advances even without events");
    }

    #[test]
    fn the_seed_orders_simultaneous_events() {
        let order = |seed| {
            let mut schedule = Schedule::new(Random::new(seed));
            for number in 0..8 {
                schedule.after(7, number);
            }
            std::iter::from_fn(|| schedule.pop(7)).collect::<Vec<_>>()
        };
        assert_eq!(order(1), order(1));
        assert_ne!(order(1), order(2));
    }
}
