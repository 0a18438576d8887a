//! Tests of file operations.

use std::io::ErrorKind;
use std::os::fd::OwnedFd;
use std::process::Command;
use std::sync::mpsc;
use std::{env, fs, thread};

use futures_lite::future;
use rustix::process::{Resource, Rlimit, Uid, getrlimit, getuid, setrlimit};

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
        File::new(tempfile::tempfile().unwrap())
            .unwrap()
            .sync_data()
            .await
            .unwrap();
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
        File::new(tempfile::tempfile().unwrap())
            .unwrap()
            .sync_data()
            .await
            .unwrap();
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
    for (syncs_before_limit, syncs_before_write) in [(false, false), (false, true), (true, true)] {
        on_each_driver(async move || {
            let file = File::new(tempfile::tempfile().unwrap()).unwrap();
            // A server has a file thread from opening its files.
            unblock(|| Ok(())).await.unwrap();
            if syncs_before_limit {
                file.sync_data().await.unwrap();
            }
            let limit = forbid_new_threads();
            if syncs_before_write {
                file.sync_data().await.unwrap();
            }
            assert_eq!(file.write_at(b"abcdef".to_vec(), 1..4, 2).await.1.unwrap(), 3);
            future::try_zip(file.sync_data(), file.sync_data()).await.unwrap();
            assert_eq!(std::io::read_to_string(file.as_std()).unwrap(), "\0\0bcd");
            file.close().await.unwrap();
            let pipe = File::new(OwnedFd::from(std::io::pipe().unwrap().1).into()).unwrap();
            assert_eq!(pipe.sync_data().await.unwrap_err().kind(), ErrorKind::InvalidInput);
            setrlimit(Resource::Nproc, limit).unwrap();
        });
    }
}

/// Keeps this thread from starting others, and returns the previous limit.
fn forbid_new_threads() -> Rlimit {
    if getuid().is_root() {
        // Root is exempt from the limit.
        rustix::thread::set_thread_uid(Uid::from_raw(65534)).unwrap();
    }
    let limit = getrlimit(Resource::Nproc);
    setrlimit(
        Resource::Nproc,
        Rlimit {
            current: Some(0),
            ..limit
        },
    )
    .unwrap();
    assert!(thread::Builder::new().spawn(|| ()).is_err());
    limit
}
