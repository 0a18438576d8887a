//! Protects the files that a restart needs from other programs, such as a cleanup job that was written for ZooKeeper.
//!
//! One task keeps the files' times recent, so that a job that removes old files spares them. Another notices when a
//! file is removed or replaced all the same, and has the store restore it. The tasks are separate because setting a
//! time blocks on a frozen file system.
//!
//! Changes to the contents of a file are left to the scrubber.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use data_dir::member_store::{FileStatus, MemberStore};
use futures_lite::future;
use ids::Zxid;
use process::error::RunError;
use runtime::sleep;
use shared::Shared;
use storage::Disk;

/// The time between two searches for lost files. Each is one call on a file thread.
const SEARCH_INTERVAL: Duration = Duration::from_millis(500);

/// The directory is listed for a newer snapshot after this many searches, and whenever a file is missing.
const SEARCHES_PER_LISTING: u32 = 10;

/// The time between two updates of the files' times. It is short enough for a job that keeps an hour of files.
const TOUCH_INTERVAL: Duration = Duration::from_secs(600);

/// The polling interval while a stopping server waits for its files.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Watches the files until the executor ends.
pub async fn watch<D: Disk>(store: Rc<MemberStore<D>>, shared: Arc<Shared>) {
    store.begin_watching().await;
    runtime::spawn(touch_periodically(Rc::clone(&store))).detach();

    let is_snapshot_requested = Rc::new(Cell::new(false));
    loop {
        for _ in 0..SEARCHES_PER_LISTING {
            sleep(SEARCH_INTERVAL).await;
            if let Some(covered) = store.restore_files().await
                && !is_snapshot_requested.get()
            {
                request_snapshot(&shared, covered, Rc::clone(&is_snapshot_requested));
            }
        }
        store.update_held_files().await;
    }
}

/// Restores any files that were lost since the last search. It waits at most `timeout` for the search and for
/// retries, but as long as necessary for a copy in progress, because the exit would destroy its original.
///
/// # Errors
/// Needed files are missing.
pub async fn check_before_exit<D: Disk>(store: &MemberStore<D>, timeout: Duration) -> Result<(), RunError> {
    let restore = async { store.restore_files().await.is_none() };
    let give_up = async {
        sleep(timeout).await;
        while store.file_status() == FileStatus::Restoring {
            sleep(EXIT_POLL_INTERVAL).await;
        }
        store.file_status() == FileStatus::InPlace
    };

    let is_complete = future::or(restore, give_up).await;
    if is_complete {
        return Ok(());
    }
    let base = store.paths().base;
    Err(RunError::Fatal(format!(
        "stopped before the removed files of {} were restored; the next start reports what is missing",
        base.display()
    )))
}

/// Requests a snapshot at `covered` or later, and sets `is_requested` until it has been written or has failed. The next
/// search shows whether it has helped.
fn request_snapshot(shared: &Shared, covered: Zxid, is_requested: Rc<Cell<bool>>) {
    let snapshots = shared.scrubbing.snapshots.clone();
    is_requested.set(true);
    let request = async move {
        snapshots.request(covered).await;
        is_requested.set(false);
    };
    runtime::spawn(request).detach();
}

async fn touch_periodically<D: Disk>(store: Rc<MemberStore<D>>) {
    loop {
        store.touch_files().await;
        sleep(TOUCH_INTERVAL).await;
    }
}
