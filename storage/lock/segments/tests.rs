//! Tests of the locks on segments. A descriptor that stays open takes the place of a write that the kernel has not
//! completed.

use std::future::pending;
use std::time::UNIX_EPOCH;

use futures_lite::future::{block_on, poll_once};
use runtime::{Driver, Executor};
use rustix::fs::{FlockOperation, fcntl_lock, flock};

use super::*;
use crate::disk::{BLOCK, Disk, DiskFile, OpenMode, Strategy, Wait};
use crate::{DirLock, OsDisk};

/// Creates a segment in the subdirectory `dir` of `base`.
fn create_segment(base: &Path, dir: &str) -> (File, PathBuf) {
    fs::create_dir(base.join(dir)).unwrap();
    let path = base.join(dir).join(segment::name(1));
    fs::write(&path, [0; BLOCK]).unwrap();
    (File::options().read(true).write(true).open(&path).unwrap(), path)
}

#[test]
fn the_directory_lock_waits_for_an_unfinished_write() {
    for dir in ["log", "history-3"] {
        let base = tempfile::tempdir().unwrap();
        let (in_flight, path) = create_segment(base.path(), dir);
        let lock = SegmentLock::take(&in_flight, &path).unwrap();
        block_on(poll_once(lock.during(pending::<()>())));
        drop(lock);
        assert!(is_locked(&path));

        thread::scope(|scope| {
            let next_owner = scope.spawn(|| {
                let _lock = DirLock::take(base.path()).unwrap();
                is_locked(&path)
            });

            // This only gives a wrong implementation the time to fail.
            thread::sleep(20 * POLL_INTERVAL);
            drop(in_flight);
            assert!(!next_owner.join().unwrap());
        });
    }
}

#[test]
fn a_segment_is_locked_exactly_while_it_is_open() {
    for driver in support::driver::usable(Driver::ALL) {
        let base = tempfile::tempdir().unwrap();
        let (_, path) = create_segment(base.path(), "log");
        for strategy in Strategy::ALL {
            Executor::new(Some(driver)).unwrap().run(async {
                let file = OsDisk::new().open(&path, OpenMode::Existing, strategy).await.unwrap();
                file.write_durable(file.buffer(BLOCK), BLOCK, 0, Wait::Async)
                    .await
                    .unwrap();
                assert!(is_locked(&path), "{driver}, {strategy:?}");

                file.close().await.unwrap();
                assert!(!is_locked(&path), "{driver}, {strategy:?}");
            });
        }
    }
}

#[test]
fn an_inherited_descriptor_does_not_keep_the_lock() {
    let base = tempfile::tempdir().unwrap();
    let (inherited, path) = create_segment(base.path(), "log");
    drop(SegmentLock::take(&inherited, &path).unwrap());
    assert!(!is_locked(&path));
}

#[test]
fn a_hard_link_in_another_directory_is_not_locked() {
    let base = tempfile::tempdir().unwrap();
    let copy = tempfile::tempdir().unwrap();
    let (file, path) = create_segment(base.path(), "log");
    let _lock = SegmentLock::take(&file, &path).unwrap();
    let link = copy.path().join("log").join(segment::name(1));
    fs::create_dir(copy.path().join("log")).unwrap();
    fs::hard_link(&path, &link).unwrap();
    assert!(is_locked(&path));
    assert!(!is_locked(&link));
    DirLock::take(copy.path()).unwrap();
}

#[test]
fn the_locks_of_a_backup_program_do_not_conflict() {
    let base = tempfile::tempdir().unwrap();
    let (file, path) = create_segment(base.path(), "log");
    let lock = SegmentLock::take(&file, &path).unwrap();

    let backup = File::open(&path).unwrap();
    flock(&backup, FlockOperation::NonBlockingLockExclusive).unwrap();
    fcntl_lock(&backup, FlockOperation::NonBlockingLockShared).unwrap();
    assert!(is_locked(&path));

    drop(lock);
    // Closing any descriptor of the file releases this process's POSIX locks.
    fcntl_lock(&backup, FlockOperation::NonBlockingLockShared).unwrap();
    assert!(
        SegmentLock::take(&file, &path).is_none(),
        "the older lock would hide it"
    );

    fcntl_lock(&backup, FlockOperation::NonBlockingLockShared).unwrap();
    DirLock::take(base.path()).unwrap();
}

#[test]
fn waiting_leaves_a_segment_unchanged() {
    let base = tempfile::tempdir().unwrap();
    let (file, path) = create_segment(base.path(), "log");
    for content in [&b""[..], b"content"] {
        fs::write(&path, content).unwrap();
        file.set_modified(UNIX_EPOCH).unwrap();
        DirLock::take(base.path()).unwrap();
        assert_eq!(fs::read(&path).unwrap(), content);
        assert_eq!(file.metadata().unwrap().modified().unwrap(), UNIX_EPOCH);
    }
}
