//! Tests of file operations.

use std::fs;
use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::sync::mpsc;

use futures_lite::future;

use super::on_each_driver;
use crate::file::{File, unblock};
use crate::{spawn, yield_now};

#[test]
fn a_write_stores_its_range_and_returns_its_buffer() {
    on_each_driver(async || {
        let named = tempfile::NamedTempFile::new().unwrap();
        let file = File::new(named.reopen().unwrap()).unwrap();
        let (buffer, written) = file.write_at(b"abcdef".to_vec(), 1..4, 2).await;
        assert_eq!((buffer.as_slice(), written.unwrap()), (b"abcdef".as_slice(), 3));
        file.sync_data().await.unwrap();
        file.close().await.unwrap();
        assert_eq!(fs::read(named.path()).unwrap(), b"\0\0bcd");
    });
}

#[test]
fn the_kernels_errors_reach_the_caller() {
    on_each_driver(async || {
        let full = File::new(fs::OpenOptions::new().write(true).open("/dev/full").unwrap()).unwrap();
        let (buffer, written) = full.write_at(vec![1; 8], 0..8, 0).await;
        assert_eq!((buffer.len(), written.unwrap_err().kind()), (8, ErrorKind::StorageFull));
        // A pipe cannot be synced.
        let pipe = File::new(OwnedFd::from(std::io::pipe().unwrap().1).into()).unwrap();
        assert_eq!(pipe.sync_data().await.unwrap_err().kind(), ErrorKind::InvalidInput);
    });
}

#[test]
fn a_sync_does_not_wait_for_another_file_operation() {
    on_each_driver(async || {
        let (release, released) = mpsc::channel();
        let stalled = spawn(unblock(move || Ok(released.recv())));
        File::new(tempfile::tempfile().unwrap()).unwrap().sync_data().await.unwrap();
        release.send(()).unwrap();
        stalled.await.unwrap().unwrap();
    });
}

#[test]
fn a_sync_completes_although_the_executor_never_sleeps() {
    on_each_driver(async || {
        let _busy = spawn(async {
            loop {
                yield_now().await;
            }
        });
        File::new(tempfile::tempfile().unwrap()).unwrap().sync_data().await.unwrap();
    });
}

/// The kernel may run the write after the descriptor's number would have been reused.
#[test]
fn a_cancelled_write_cannot_reach_a_file_that_is_opened_later() {
    on_each_driver(async || {
        for _ in 0..100 {
            let file = File::new(tempfile::tempfile().unwrap()).unwrap();
            future::poll_once(file.write_at(vec![1; 4096], 0..4096, 0)).await;
            drop(file);
            let next = File::new(tempfile::tempfile().unwrap()).unwrap();
            next.sync_data().await.unwrap();
            assert_eq!(next.as_std().metadata().unwrap().len(), 0);
        }
    });
}
