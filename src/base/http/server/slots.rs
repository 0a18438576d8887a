//! Limits the connections of a port without making a new one wait.
//!
//! Invariant: a new connection always gets a slot. If none is free, the oldest connection that is not kept is closed.
//! At most half of the connections are kept, so a probe has the time that it takes to accept the other half.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::task::JoinHandle;

use super::CONNECTIONS_MAX;

/// The most connections that are exempt from being closed.
const KEPT_MAX: usize = CONNECTIONS_MAX / 2;

/// A connection's place among those of its port.
#[derive(Clone, Debug, Default)]
pub struct Slot {
    is_kept: Arc<AtomicBool>,
}

impl Slot {
    /// Exempts the connection from being closed for a newer one. Call this only for a caller that is trusted.
    pub fn keep(&self) {
        self.is_kept.store(true, Ordering::Relaxed);
    }

    fn is_kept(&self) -> bool {
        self.is_kept.load(Ordering::Relaxed)
    }
}

/// The connections of one port, oldest first.
#[derive(Default)]
pub(super) struct Slots(VecDeque<(Slot, JoinHandle<()>)>);

impl Slots {
    /// Frees a slot if all are taken, and returns once that connection is closed.
    pub(super) async fn make_room(&mut self) {
        self.0.retain(|(_, task)| !task.is_finished());
        if self.0.len() < CONNECTIONS_MAX {
            return;
        }
        let kept = self.0.iter().filter(|(slot, _)| slot.is_kept()).count();
        let oldest = self.0.iter().position(|(slot, _)| slot.is_kept() == (kept > KEPT_MAX));
        if let Some((_, task)) = oldest.and_then(|index| self.0.remove(index)) {
            task.abort();
            // The error only reports the cancellation.
            _ = task.await;
        }
    }

    /// Adds the task of a new connection.
    pub(super) fn add(&mut self, slot: Slot, task: JoinHandle<()>) {
        self.0.push_back((slot, task));
    }
}
