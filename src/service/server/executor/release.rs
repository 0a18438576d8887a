//! Decides when to return the allocator's free memory to the operating system. The allocator does that by itself only
//! while it is busy, so the end of a burst would otherwise stay resident.
//!
//! Invariant: releases follow every change of the [`Activity`] until [`SETTLE_TIME`] has passed, and then stop.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ids::Zxid;
use process::memory;
use runtime::blocking::ThreadPool;
use runtime::clock::Now;
use runtime::notify::Notify;
use shared::Shared;
use shared::compaction::CollectChannel;
use zab::history::EXPIRY_INTERVAL_MS;

use crate::frontend::Frontend;

/// The time from a change to its release. A busy server releases this often.
const RELEASE_DELAY: Duration = Duration::from_secs(15);
/// For this long after a change, memory is still being freed, because the cache of proposals expires.
const SETTLE_TIME: Duration = Duration::from_millis(2 * EXPIRY_INTERVAL_MS as u64).saturating_add(EVICTION_TIME);
/// About how long it takes to evict a full cache.
const EVICTION_TIME: Duration = Duration::from_secs(5);

/// Releases memory for one frontend.
pub(super) struct Releaser {
    timer: ReleaseTimer,
    /// Wakes the task that releases.
    due: Rc<Notify>,
}

/// What changes whenever a frontend may have freed memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Activity {
    last_zxid: Zxid,
    connections: usize,
    requests: u64,
}

/// The time of the next release.
#[derive(Debug, Default)]
struct ReleaseTimer {
    seen: Activity,
    settled_at: Option<Instant>,
    due_at: Option<Instant>,
}

/// Gives up this executor's empty pages whenever `requests` asks for that.
pub(super) async fn serve_collections(requests: CollectChannel) {
    loop {
        let request = requests.next().await;
        memory::collect();
        // The executor that has asked may have stopped.
        let _ = request.reply.send(());
    }
}

impl Releaser {
    /// Starts the task that releases.
    pub(super) fn start(shared: Arc<Shared>) -> Releaser {
        let due = Rc::new(Notify::default());
        runtime::spawn(release_when(Rc::clone(&due), shared)).detach();
        Releaser {
            timer: ReleaseTimer::default(),
            due,
        }
    }

    /// Frees what `frontend` no longer needs and starts a release, if one is due. Call this regularly.
    pub(super) fn check(&mut self, frontend: &mut Frontend, now: Now) {
        let is_below_peak = frontend.should_release_memory(now);
        let is_due = self.timer.is_due(Activity::of(frontend), now.instant);
        if is_due {
            frontend.forget_deleted_namespaces();
        }
        if is_below_peak || is_due {
            frontend.trim_connections();
            self.due.notify();
        }
    }
}

async fn release_when(due: Rc<Notify>, shared: Arc<Shared>) {
    let pool = ThreadPool::serial("memory");
    loop {
        due.wait().await;
        // Most memory is released first, so that no executor does that slow work while it collects. If no thread can
        // be started, the allocator keeps the memory for reuse.
        drop(pool.run(memory::release).await);
        for executor in shared.compaction.executors() {
            executor.request(()).await;
        }
        drop(pool.run(memory::release).await);
    }
}

impl Activity {
    fn of(frontend: &Frontend) -> Activity {
        Activity {
            last_zxid: frontend.context().tree.borrow().last_zxid(),
            connections: frontend.connection_count(),
            requests: frontend.request_count(),
        }
    }
}

impl ReleaseTimer {
    /// Records the current activity, and returns whether the caller should release memory now.
    fn is_due(&mut self, activity: Activity, now: Instant) -> bool {
        if activity != self.seen {
            self.seen = activity;
            self.settled_at = Some(now + SETTLE_TIME);
        }
        let is_due = self.due_at.take_if(|due_at| *due_at <= now).is_some();
        if self.settled_at.is_some_and(|settled_at| now < settled_at) {
            self.due_at.get_or_insert(now + RELEASE_DELAY);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_stop_once_the_server_has_settled() {
        let start = Instant::now();
        let mut timer = ReleaseTimer::default();
        let is_due_at = |second: &u64| {
            let activity = Activity {
                last_zxid: Zxid::from_u64((*second).min(50)),
                ..Activity::default()
            };
            timer.is_due(activity, start + Duration::from_secs(*second))
        };
        let releases: Vec<u64> = (0..1000).filter(is_due_at).collect();
        assert_eq!(releases, [16, 31, 46, 61, 76, 91]);
    }
}
