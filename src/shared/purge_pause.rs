//! Pauses the routine purge while a backup fetches old snapshots and log.
//!
//! Invariant: the pause ends by itself, so a backup that dies cannot keep files. It does not apply to the purges that
//! free a disk that is short of space.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long the pause lasts after a backup's last request. In that time, a backup syncs and checks a large snapshot.
const PAUSE: Duration = Duration::from_secs(600);

/// Whether the routine purge must wait. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct PurgePause {
    until: Arc<Mutex<Option<Instant>>>,
}

impl PurgePause {
    /// Begins the pause, or extends it.
    pub fn renew(&self, now: Instant) {
        *self.until.lock().unwrap_or_else(PoisonError::into_inner) = Some(now + PAUSE);
    }

    /// Returns whether the purge must wait.
    pub fn is_active(&self, now: Instant) -> bool {
        let until = self.until.lock().unwrap_or_else(PoisonError::into_inner);
        until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_ends_unless_it_is_renewed() {
        let pause = PurgePause::default();
        let start = Instant::now();
        assert!(!pause.is_active(start));

        pause.renew(start);
        assert!(pause.is_active(start + PAUSE / 2));
        assert!(!pause.is_active(start + PAUSE));

        pause.renew(start + PAUSE / 2);
        assert!(pause.is_active(start + PAUSE));
    }
}
