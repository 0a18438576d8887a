//! Pauses the routine purge while a backup fetches old snapshots and log.
//!
//! Invariant: the pause ends by itself, and has a maximum length. Neither a backup that dies nor one that retries for
//! ever can keep files. The pause does not apply to the purges that free a disk that is short of space.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long the pause lasts after a backup's last request. In that time, a backup syncs and checks a large snapshot.
const PAUSE: Duration = Duration::from_secs(600);
/// After this time, one purge runs even if the pause is still being renewed. No download takes longer, because the admin
/// port closes its connection.
const PAUSE_TOTAL_MAX: Duration = Duration::from_secs(6 * 3600);

/// Whether the routine purge must wait. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct PurgePause {
    current: Arc<Mutex<Option<Pause>>>,
}

#[derive(Clone, Copy, Debug)]
struct Pause {
    began: Instant,
    until: Instant,
}

impl PurgePause {
    /// Begins the pause, or extends it.
    pub fn renew(&self, now: Instant) {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let began = match *current {
            Some(pause) if now < pause.until => pause.began,
            _ => now,
        };
        *current = Some(Pause {
            began,
            until: now + PAUSE,
        });
    }

    /// Ends the pause if it has expired or has reached its maximum length. Returns whether a purge may run now.
    pub fn try_end(&self, now: Instant) -> bool {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        current.take_if(|pause| now >= pause.until || now >= pause.began + PAUSE_TOTAL_MAX);
        current.is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_ends_unless_it_is_renewed() {
        let pause = PurgePause::default();
        let start = Instant::now();
        assert!(pause.try_end(start));

        pause.renew(start);
        assert!(!pause.try_end(start + PAUSE / 2));
        pause.renew(start + PAUSE / 2);
        assert!(!pause.try_end(start + PAUSE));
        assert!(pause.try_end(start + PAUSE / 2 + PAUSE));
    }

    /// `backup --follow --since` renews the pause with each retry, and so stopped purging for as long as it failed.
    #[test]
    fn a_pause_that_is_always_renewed_lets_one_purge_run_after_its_maximum_length() {
        let pause = PurgePause::default();
        let start = Instant::now();
        let mut purges = Vec::new();
        for minute in 0..600 {
            let now = start + Duration::from_secs(minute * 60);
            pause.renew(now);
            if pause.try_end(now) {
                purges.push(now - start);
            }
        }
        assert_eq!(purges, [PAUSE_TOTAL_MAX]);
    }
}
