//! A distributed semaphore: a limited number of leases on one resource.
//!
//! A client first takes an internal lock. It then waits until a lease is free, creates its lease znode and releases the
//! lock.
//!
//! Invariant: only the holder of the lock adds a lease, so the count cannot be exceeded.
//!
//! Curator's InterProcessSemaphoreV2 and kazoo's Semaphore have incompatible layouts. All users of a semaphore must use
//! the same layout and the same number of leases.

use std::time::Duration;

use client::internal::Attempts;
use client::{Client, ClientError};
use ids::Millis;
use proto::record::{NO_WATCH, SET_WATCH};

use crate::acl::creator_below;
use crate::contended::{try_create, try_set};
use crate::ephemerals::Ephemerals;
use crate::guard::LockGuard;
use crate::lock::{Lock, Mode};
use crate::paths::{child, or_root, validate};
use crate::recovery::{recovering, waiting};

/// The library whose znode layout the semaphore uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Curator's InterProcessSemaphoreV2.
    Curator,
    /// kazoo's Semaphore.
    Kazoo,
}

/// The result of waiting for a lease.
enum LeaseOutcome {
    Taken(Ephemerals),
    TimedOut,
    SessionLost,
}

/// Where a layout keeps the znodes of one semaphore.
struct Paths {
    /// The internal lock.
    lock: String,
    /// The parent of the leases.
    leases: String,
    /// The end of a lease's name, before its sequence number.
    lease_ending: &'static str,
}

/// A handle to a distributed semaphore.
#[derive(Clone, Debug)]
pub struct Semaphore {
    client: Client,
    path: String,
    leases: u32,
    layout: Layout,
    owner: String,
}

impl Semaphore {
    /// Creates a handle for a semaphore with `leases` leases below `path`.
    pub fn new(client: &Client, path: &str, leases: u32, layout: Layout, owner: &str) -> Semaphore {
        Semaphore {
            client: client.clone(),
            path: or_root(path).to_owned(),
            leases,
            layout,
            owner: owner.to_owned(),
        }
    }

    /// Waits for a lease.
    ///
    /// # Errors
    /// If the server rejects a request, the retry policy gives up, or the semaphore has a different number of leases.
    ///
    /// # Cancel safety
    /// If the future is dropped or fails, its znodes are deleted in the background.
    pub async fn lock(&self) -> Result<LockGuard, ClientError> {
        let lease = recovering(&self.client, || self.acquire(None)).await?;
        Ok(LockGuard::new(lease.expect("there is no deadline")))
    }

    /// Like [`lock`](Semaphore::lock), but returns `None` if all leases are still taken after `timeout`.
    ///
    /// # Errors
    /// The same as [`lock`](Semaphore::lock), but with a deadline, an outage is limited by the connect timeout.
    pub async fn try_lock_for(&self, timeout: Duration) -> Result<Option<LockGuard>, ClientError> {
        let deadline = self.client.deadline(timeout);
        let lease = self.acquire(Some(deadline)).await?;
        Ok(lease.map(LockGuard::new))
    }

    /// Like [`try_lock_for`](Semaphore::try_lock_for), for a caller that renews and deletes the lease itself, as with
    /// [`Lock::acquire`].
    ///
    /// # Errors
    /// The same as [`lock`](Semaphore::lock), but with a deadline, an outage is limited by the connect timeout.
    pub async fn acquire(&self, deadline: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        validate(&self.path)?;
        let mut semaphore = Semaphore {
            client: waiting(&self.client, deadline),
            ..self.clone()
        };
        let paths = Box::pin(semaphore.prepare()).await?;
        semaphore.client = creator_below(&semaphore.client, &self.path).await?;
        Box::pin(semaphore.take_lease(paths, deadline)).await
    }

    /// Returns the paths of the layout. For kazoo's, it first stores or verifies the number of leases.
    async fn prepare(&self) -> Result<Paths, ClientError> {
        match self.layout {
            Layout::Curator => Ok(Paths {
                lock: child(&self.path, "locks"),
                leases: child(&self.path, "leases"),
                lease_ending: "-lease-",
            }),
            Layout::Kazoo if self.path == "/" => {
                let problem = "kazoo's layout needs a lock next to the semaphore; use a path below the root";
                Err(ClientError::invalid_data(&self.path, problem))
            }
            Layout::Kazoo => {
                self.check_lease_count().await?;
                Ok(Paths {
                    lock: format!("{}-__lock__", self.path),
                    leases: self.path.clone(),
                    lease_ending: "",
                })
            }
        }
    }

    /// Takes a lease under the internal lock, and starts over if the session ends meanwhile.
    async fn take_lease(&self, paths: Paths, deadline: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        let lock = Lock::new(&self.client, &paths.lock, Mode::Exclusive, &self.owner);
        loop {
            let Some(internal_lock) = lock.acquire(deadline).await? else {
                return Ok(None);
            };
            let cleanup = internal_lock.remove_on_drop();
            let outcome = self.wait_for_lease(&internal_lock, &paths, deadline).await?;
            cleanup.disarm();
            match outcome {
                LeaseOutcome::Taken(lease) => {
                    let cleanup = lease.remove_on_drop();
                    internal_lock.remove().await;
                    if lease.confirm().await? {
                        cleanup.disarm();
                        return Ok(Some(lease));
                    }
                }
                LeaseOutcome::TimedOut => {
                    internal_lock.remove().await;
                    return Ok(None);
                }
                LeaseOutcome::SessionLost => {}
            }
        }
    }

    /// Waits for a free lease and takes it. The caller must hold the lock.
    async fn wait_for_lease(
        &self,
        internal_lock: &Ephemerals,
        paths: &Paths,
        deadline: Option<Millis>,
    ) -> Result<LeaseOutcome, ClientError> {
        let client = &self.client;
        while client.session() == Some(internal_lock.session()) {
            let mut change = client.next_change();
            change.include(&paths.leases);
            let taken = client.children(&paths.leases, SET_WATCH).await?.unwrap_or_default();
            if taken.len() >= self.leases as usize {
                let has_changed = change.wait_until(deadline).await;
                if !has_changed {
                    return Ok(LeaseOutcome::TimedOut);
                }
                continue;
            }

            let endings = [paths.lease_ending];
            let Some(lease) = Ephemerals::queue(client, &paths.leases, &endings, self.owner.as_bytes()).await? else {
                continue;
            };
            if lease.session() == internal_lock.session() {
                return Ok(LeaseOutcome::Taken(lease));
            }
            // The lock ended with its session while we counted, so another client may have taken the free lease.
            lease.remove().await;
        }
        Ok(LeaseOutcome::SessionLost)
    }

    /// Stores or verifies the number of leases, which kazoo keeps in the semaphore's znode.
    async fn check_lease_count(&self) -> Result<(), ClientError> {
        let wanted = self.leases.to_string();
        let mut attempts = Attempts::default();
        loop {
            match self.client.get(&self.path, NO_WATCH).await? {
                Some(node) if node.data == wanted.as_bytes() => return Ok(()),
                Some(node) if node.data.is_empty() => {
                    try_set(
                        &self.client,
                        &self.path,
                        wanted.as_bytes(),
                        node.stat.version,
                        &mut attempts,
                    )
                    .await?;
                }
                Some(node) => {
                    let found = String::from_utf8_lossy(&node.data);
                    let problem = format!("the semaphore has {} leases, not {wanted}", found.escape_debug());
                    return Err(ClientError::invalid_data(&self.path, problem));
                }
                None => try_create(&self.client, &self.path, wanted.as_bytes(), &mut attempts).await?,
            }
        }
    }
}
