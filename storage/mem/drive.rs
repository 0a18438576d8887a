//! Runs this crate's futures without an executor. On a [`MemDisk`](super::MemDisk) they normally complete on the first
//! poll.

use std::future::Future;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

/// Runs a future that must complete on its first poll.
///
/// # Panics
/// If it is pending, for example on a held sync or on another future of the same log. Use [`poll_once`] for those.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    match poll_once(pin!(future)) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("the future is pending, and no executor can wake it"),
    }
}

/// Polls a future once, with a waker that does nothing. Poll it again after unblocking it, for example with
/// [`release_syncs`](super::MemDisk::release_syncs).
pub fn poll_once<T>(future: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::tests::{expected, open, payload};
    use crate::mem::MemDisk;

    #[test]
    fn held_sync_is_pending_until_it_is_released() {
        let disk = MemDisk::without_history();
        let (log, ..) = open(&disk);
        log.append(1, &payload(1)).unwrap();
        disk.hold_syncs();
        let mut sync = pin!(log.sync());
        assert!(poll_once(sync.as_mut()).is_pending());
        assert!(poll_once(sync.as_mut()).is_pending());

        disk.release_syncs();
        assert_eq!(block_on(sync).unwrap(), 1);
    }

    #[test]
    #[should_panic(expected = "no executor can wake it")]
    fn block_on_panics_if_the_future_is_pending() {
        block_on(std::future::pending::<()>());
    }

    #[test]
    fn disk_without_history_crashes_like_any_other() {
        let mut disk = MemDisk::without_history();
        let mut last = 0;
        for round in 0..50 {
            let (log, recovered, records) = open(&disk);
            assert!(recovered.last_seq >= last, "round {round}");
            assert_eq!(records, expected(1..=recovered.last_seq));

            for seq in recovered.last_seq + 1..=recovered.last_seq + 9 {
                block_on(log.prepare_next()).unwrap();
                log.append(seq, &payload(seq)).unwrap();
            }
            last = block_on(log.sync()).unwrap();

            log.append(last + 1, &payload(last + 1)).unwrap();
            disk.hold_syncs();
            assert!(poll_once(pin!(log.sync())).is_pending());
            assert_eq!(disk.recorded(), 0);

            let mut turn = round;
            disk = disk.crash_with(|count| {
                turn += 1;
                turn % count
            });
        }
    }
}
