//! A distributed semaphore: a limited number of leases on one resource.
//!
//! A client first takes an internal lock. It then waits until a lease is free, creates its lease znode and releases the
//! lock.
//!
//! Invariant: only the holder of the lock adds a lease, so the count cannot be exceeded.
//!
//! Curator's InterProcessSemaphoreV2 and kazoo's Semaphore have incompatible layouts. All users of a semaphore must use
//! the same layout and the same number of leases.

use client::core::Failure;
use client::error::ClientError;
use client::handle::Client;
use client::znodes::{CreateMode, parent};
use ids::Millis;
use tree::code::Code;

use crate::ephemerals::Ephemerals;
use crate::lock::{Lock, Mode};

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
    Finished(Option<Ephemerals>),
    LockLost,
}

/// A handle to a distributed semaphore.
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
        Semaphore { client: client.clone(), path: path.to_owned(), leases, layout, owner: owner.to_owned() }
    }

    /// Acquires a lease, which is held while its znode exists. Returns `None` if the deadline `deadline` passes first.
    ///
    /// # Errors
    /// If the server rejects a request, or the semaphore has a different number of leases.
    ///
    /// # Cancel safety
    /// The same as [`Lock::acquire`].
    pub async fn acquire(&self, give_up: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        let (lock, leases, ending) = match self.layout {
            Layout::Curator => (format!("{}/locks", self.path), format!("{}/leases", self.path), "-lease-"),
            Layout::Kazoo => {
                self.check_lease_count().await?;
                (format!("{}-__lock__", self.path), self.path.clone(), "")
            }
        };
        let lock = Lock::new(&self.client, &lock, Mode::Exclusive, &self.owner);
        loop {
            let Some(held) = lock.acquire(give_up).await? else { return Ok(None) };
            let lease = self.lease(&held, &leases, ending, give_up).await?;
            held.remove().await;
            match lease {
                LeaseOutcome::Finished(Some(lease)) if !lease.confirm().await? => {}
                LeaseOutcome::Finished(lease) => return Ok(lease),
                LeaseOutcome::LockLost => {}
            }
        }
    }

    /// Waits for a free lease and takes it. The caller must hold the lock.
    async fn lease(
        &self,
        held: &Ephemerals,
        dir: &str,
        ending: &str,
        give_up: Option<Millis>,
    ) -> Result<LeaseOutcome, ClientError> {
        let client = &self.client;
        while client.session() == Some(held.session()) {
            let happened = client.change_count();
            let taken = client.children(dir, true).await?.map_or(0, |children| children.len());
            if taken < self.leases as usize {
                if let Some(lease) = Ephemerals::queue(client, dir, &[ending], self.owner.as_bytes()).await? {
                    if lease.session() == held.session() {
                        return Ok(LeaseOutcome::Finished(Some(lease)));
                    }
                    // The lock ended with its session while we counted, so another client may have taken the free lease.
                    lease.remove().await;
                }
            } else if !client.wait_for_change_until(happened, give_up).await {
                return Ok(LeaseOutcome::Finished(None));
            }
        }
        Ok(LeaseOutcome::LockLost)
    }

    /// Stores or verifies the number of leases, which kazoo keeps in the semaphore's znode.
    async fn check_lease_count(&self) -> Result<(), ClientError> {
        let wanted = self.leases.to_string();
        loop {
            match self.client.get(&self.path, false).await? {
                Some(node) if node.data == wanted.as_bytes() => return Ok(()),
                Some(node) if !node.data.is_empty() => {
                    let found = String::from_utf8_lossy(&node.data);
                    return Err(ClientError::invalid_data(
                        &self.path,
                        format!("the semaphore has {found} leases, not {wanted}"),
                    ));
                }
                Some(node) => match self.client.set(&self.path, wanted.as_bytes(), node.stat.version).await {
                    Err(Failure::Code(code)) if code != Code::BadVersion.to_i32() => {
                        return Err(ClientError::refused(code, &self.path));
                    }
                    _ => {}
                },
                None => match self.client.create(&self.path, wanted.as_bytes(), CreateMode::Persistent).await {
                    Err(Failure::Code(code)) if code == Code::NoNode.to_i32() => {
                        self.client.ensure(parent(&self.path), CreateMode::Persistent).await?;
                    }
                    Err(Failure::Code(code)) if code != Code::NodeExists.to_i32() => {
                        return Err(ClientError::refused(code, &self.path));
                    }
                    _ => {}
                },
            }
        }
    }
}
