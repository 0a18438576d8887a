//! The events that setWatches found for znodes that the connection may not read.
//!
//! Some clients restore their watches first and authenticate afterwards. Their events wait here, and each new identity
//! makes all of them due for another check.
//!
//! Invariant: each event is stored once, and replaces a watch that setWatches did not register. No event is dropped,
//! because its client would then wait for it forever. Instead, the events count towards the memory limit of watches.

use std::collections::BTreeMap;

use tree::watch_fire::EventKind;

/// Events by their path and the number of their type.
type Events = BTreeMap<(Box<str>, i32), EventKind>;

/// The memory of an event without its path.
const EVENT_BYTES: u64 = 64;

/// One connection's withheld events.
#[derive(Default)]
pub(crate) struct Withheld {
    /// The events that the connection's current identities do not allow.
    waiting: Events,
    /// The events that have not been checked since the last new identity.
    due: Events,
    bytes: u64,
}

impl Withheld {
    /// Keeps an event until the next new identity.
    pub(crate) fn insert(&mut self, kind: EventKind, path: &str) {
        let previous = self.waiting.insert((path.into(), kind.to_wire()), kind);
        if previous.is_none() {
            self.bytes += EVENT_BYTES + path.len() as u64;
        }
    }

    /// Returns the memory of the events.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Makes all events due for another check, because the connection has gained an identity.
    pub(crate) fn on_authenticated(&mut self) {
        self.due.append(&mut self.waiting);
    }

    /// Returns whether an event must be checked again.
    #[inline]
    pub(crate) fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// Removes the next event that must be checked again.
    pub(crate) fn pop_due(&mut self) -> Option<(EventKind, Box<str>)> {
        let ((path, _), kind) = self.due.pop_first()?;
        self.bytes -= EVENT_BYTES + path.len() as u64;
        Some((kind, path))
    }
}
