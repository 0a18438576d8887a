//! The way back to version 0.3.0, which refuses a log segment with gaps if it has to read one.
//!
//! With `ringkeeper.log.overlap=off`, new segments have no gaps. This task closes the last segment that may have some,
//! and requests a snapshot that covers it. No stored byte changes.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use data_dir::member_store::MemberStore;
use ids::Zxid;
use shared::Shared;
use storage::Disk;
use storage::segment::Format;

/// The pause between two steps. Closing a segment needs the next one, and a member's snapshot needs a leader.
const STEP_DELAY: Duration = Duration::from_millis(200);

/// The pause after a snapshot has failed.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Returns when recovery no longer reads a segment with gaps, and logs that.
pub async fn leave_gapped_segments<D: Disk>(store: Rc<MemberStore<D>>, shared: Arc<Shared>) {
    let mut pause = take_step(&store, &shared).await;
    if pause.is_some() {
        tracing::info!("returning to log format 1; this waits for a snapshot, for which a member needs a leader");
    }
    while let Some(delay) = pause {
        runtime::sleep(delay).await;
        pause = take_step(&store, &shared).await;
    }
    tracing::info!("a restart needs only log format 1, so version 0.3.0 can open this data");
}

/// Takes the next step, and returns the pause after it. Returns `None` if nothing was left to do.
async fn take_step<D: Disk>(store: &MemberStore<D>, shared: &Shared) -> Option<Duration> {
    let log = store.log().log();
    let is_replacing_state = store.is_damaged() || log.options().dir != store.paths().log();
    if is_replacing_state {
        return Some(STEP_DELAY);
    }

    let mut segments = log.durable_segments().into_iter();
    let gapped = segments.rfind(|segment| segment.format == Format::Gapped)?;
    drop(log);
    if gapped.is_open() {
        store.wait_for_restoration().await;
        // If the sync fails, the log's own tasks get the same error and stop the server.
        let _ = store.log().close_segment(gapped.id).await;
        return Some(STEP_DELAY);
    }

    let covered = Zxid::from_u64(gapped.last_seq);
    if store.newest_snapshot().await >= covered {
        return None;
    }
    match shared.scrubbing.snapshots.request(covered).await {
        // The reply has no path while the tree is behind the log.
        Some(_) => Some(STEP_DELAY),
        None => Some(RETRY_DELAY),
    }
}
