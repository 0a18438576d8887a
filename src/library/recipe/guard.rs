//! The guard of a held lock or semaphore lease.
//!
//! A background task renews the lease, reports its loss, and deletes the znodes when the guard is dropped.
//!
//! Invariant: a lost lock stays lost, even if the lease is renewed later. Its znodes are kept until the guard is
//! dropped or the session expires, so that other clients stay blocked while the work may still be running.

use std::convert::Infallible;
use std::time::Duration;

use async_channel::{Receiver, Sender, bounded};
use client::ClientError;
use client::path::parent;
use futures_lite::future;

use crate::background::closed;
use crate::ephemerals::Ephemerals;
use crate::paths::or_root;

/// A held lock or semaphore lease. Dropping it releases the lock in the background.
///
/// Unlike a mutex, a distributed lock can be lost while it is held. Run the work concurrently with
/// [`lost`](LockGuard::lost), and send the [fencing token](LockGuard::token) with every write to another system.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock"]
pub struct LockGuard {
    znodes: Ephemerals,
    /// Closes when the lock is lost. None of these channels carries messages.
    loss: Receiver<Infallible>,
    /// Closing this channel releases the lock.
    release: Sender<Infallible>,
    /// Closes when the znodes are gone.
    removal: Receiver<Infallible>,
}

impl LockGuard {
    /// Guards znodes that hold a lock, and spawns the task that renews their lease.
    pub(super) fn new(znodes: Ephemerals) -> LockGuard {
        let (loss_sender, loss) = bounded(1);
        let (release, release_receiver) = bounded(1);
        let (removal_sender, removal) = bounded(1);

        let background = znodes.for_background();
        znodes.client().spawn(async move {
            // An error means that the znodes cannot be checked, which counts as a loss too.
            let lost = async {
                let notice_ms = 0;
                let _ = background.until_at_risk(notice_ms).await;
            };
            future::or(closed(&release_receiver), lost).await;
            drop(loss_sender);
            if !release_receiver.is_closed() {
                tracing::warn!(
                    path = background.paths()[0],
                    token = background.token(),
                    token_str = %background.token(),
                    "lost the lock"
                );
            }

            // Even a lost lock keeps its znodes until it is released.
            closed(&release_receiver).await;
            background.remove().await;
            drop(removal_sender);
        });

        LockGuard {
            znodes,
            loss,
            release,
            removal,
        }
    }

    /// Returns the fencing token, which is greater than that of every earlier holder that excluded this one.
    pub fn token(&self) -> i64 {
        self.znodes.token()
    }

    /// Returns the path of a znode that exists until the lock passes on. A transaction that
    /// [checks](client::Transaction::check) it cannot be applied under another holder.
    pub fn znode(&self) -> &str {
        &self.znodes.paths()[0]
    }

    /// Returns whether the lock is still held. It reads the clock, so it is also right just after the process was
    /// paused.
    pub fn is_held(&self) -> bool {
        // Record the loss, so that a later renewal cannot undo it.
        if self.znodes.client().now() >= self.znodes.held_until() {
            self.loss.close();
        }
        !self.loss.is_closed()
    }

    /// Waits until the lock is lost: it could not be renewed, its session has ended, or its znodes were deleted.
    ///
    /// If renewal fails, this returns a twentieth of the session timeout before another client can get the lock.
    pub async fn lost(&self) {
        closed(&self.loss).await;
    }

    /// Waits until the lock is lost, or will be lost within `notice` unless it is renewed. Use it for work that needs
    /// time to stop. A healthy client stays at least a quarter of the session timeout away from losing a lock.
    pub async fn at_risk(&self, notice: Duration) {
        let client = self.znodes.client();
        let ending = async {
            loop {
                let margin_ms = self.znodes.held_until().to_i64() - client.deadline(notice).to_i64();
                if margin_ms <= 0 {
                    break;
                }
                client.sleep_until(client.now().plus(margin_ms)).await;
            }
        };
        future::or(self.lost(), ending).await;
    }

    /// Releases the lock, and waits until its znodes are deleted or its session has ended.
    ///
    /// # Errors
    /// [`ClientError::LockLost`] if the lock was lost before this call.
    pub async fn release(self) -> Result<(), ClientError> {
        let was_held = self.is_held();
        self.release.close();
        closed(&self.removal).await;
        if was_held {
            Ok(())
        } else {
            Err(ClientError::LockLost {
                path: or_root(parent(self.znode())).into(),
            })
        }
    }

    /// Gives up the lock although the guard is still shared.
    pub(super) fn revoke(&self) {
        self.loss.close();
        self.release.close();
    }
}
