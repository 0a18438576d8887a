//! Tests of file operations.

use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::process::Command;
use std::sync::mpsc;
use std::{env, fs, thread};

use futures_lite::future;
use rustix::process::{Resource, Rlimit, Uid, getrlimit, getuid, setrlimit};

use super::on_each_driver;
use crate::file::{DroppedOnThread, File, unblock};
use crate::{spawn, yield_now};

fn temporary_file() -> File {
    File::new(tempfile::tempfile().unwrap())
}

/// Checks that the sync of a pipe fails with the kernel's error.
async fn assert_pipe_cannot_be_synced() {
    let (_, writer) = std::io::pipe().unwrap();
    let pipe = File::new(OwnedFd::from(writer).into());
    assert_eq!(pipe.sync_data().await.unwrap_err().kind(), ErrorKind::InvalidInput);
}

#[test]
fn a_write_stores_its_range_and_returns_its_buffer() {
    on_each_driver(async || {
        let named = tempfile::NamedTempFile::new().unwrap();
        let file = File::new(named.reopen().unwrap());
        let (buffer, written) = file.write_at(b"abcdef".to_vec(), 1..4, 2).await;
        assert_eq!(buffer.as_slice(), b"abcdef".as_slice());
        assert_eq!(written.unwrap(), 3);

        file.sync_data().await.unwrap();
        file.close().await.unwrap();
        assert_eq!(fs::read(named.path()).unwrap(), b"\0\0bcd");
    });
}

#[test]
fn the_kernels_errors_reach_the_caller() {
    on_each_driver(async || {
        let full = File::new(fs::OpenOptions::new().write(true).open("/dev/full").unwrap());
        let (buffer, written) = full.write_at(vec![1; 8], 0..8, 0).await;
        assert_eq!(buffer.len(), 8);
        assert_eq!(written.unwrap_err().kind(), ErrorKind::StorageFull);
        assert_pipe_cannot_be_synced().await;
    });
}

#[test]
fn a_sync_does_not_wait_for_another_file_operation() {
    on_each_driver(async || {
        let (release, released) = mpsc::channel();
        let stalled = spawn(unblock(move || Ok(released.recv())));
        temporary_file().sync_data().await.unwrap();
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
        temporary_file().sync_data().await.unwrap();
    });
}

#[test]
fn a_value_that_closes_a_file_is_dropped_on_a_file_thread() {
    struct Reporter(mpsc::Sender<thread::Thread>);
    impl Drop for Reporter {
        fn drop(&mut self) {
            self.0.send(thread::current()).unwrap();
        }
    }

    let (sender, dropped_on) = mpsc::channel();
    drop(DroppedOnThread::new(Reporter(sender)));
    assert_eq!(dropped_on.recv().unwrap().name(), Some("files"));
}

/// The kernel may run the write after the descriptor's number would have been reused.
#[test]
fn a_cancelled_write_cannot_reach_a_file_that_is_opened_later() {
    on_each_driver(async || {
        for _ in 0..100 {
            let file = temporary_file();
            future::poll_once(file.write_at(vec![1; 4096], 0..4096, 0)).await;
            drop(file);
            let next = temporary_file();
            next.sync_data().await.unwrap();
            assert_eq!(next.as_std().metadata().unwrap().len(), 0);
        }
    });
}

/// Regression test: io_uring cancelled the requests for which it could not start a worker, and the server exited.
#[test]
fn writes_and_syncs_succeed_at_the_limit_on_processes() {
    // The limit would affect other tests, so this one needs its own process.
    const IS_CHILD: &str = "RINGKEEPER_TEST_CHILD";
    if env::var_os(IS_CHILD).is_none() {
        let mut child = Command::new(env::current_exe().unwrap());
        let output = child
            .arg("at_the_limit_on_processes")
            .env(IS_CHILD, "1")
            .output()
            .unwrap();
        assert!(
            String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"),
            "{output:?}"
        );
        return;
    }

    on_each_driver(write_and_sync_at_the_limit);
}

/// Writes, syncs and closes a file while no thread can be started.
async fn write_and_sync_at_the_limit() {
    let file = temporary_file();
    // A server has a file thread from opening its files.
    unblock(|| Ok(())).await.unwrap();

    let limit = forbid_new_threads();
    let (_, written) = file.write_at(b"abcdef".to_vec(), 1..4, 2).await;
    assert_eq!(written.unwrap(), 3);
    future::try_zip(file.sync_data(), file.sync_data()).await.unwrap();
    assert_eq!(std::io::read_to_string(file.as_std()).unwrap(), "\0\0bcd");
    file.close().await.unwrap();
    assert_pipe_cannot_be_synced().await;

    setrlimit(Resource::Nproc, limit).unwrap();
}

/// Keeps this thread from starting others, and returns the previous limit.
fn forbid_new_threads() -> Rlimit {
    const NOBODY: u32 = 65534;
    if getuid().is_root() {
        // Root is exempt from the limit.
        rustix::thread::set_thread_uid(Uid::from_raw(NOBODY)).unwrap();
    }
    let limit = getrlimit(Resource::Nproc);
    let lowered = Rlimit {
        current: Some(0),
        ..limit
    };
    setrlimit(Resource::Nproc, lowered).unwrap();
    assert!(thread::Builder::new().spawn(|| ()).is_err());
    limit
}
