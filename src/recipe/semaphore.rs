//! A bounded number of leases for one thing.
//!
//! Flow       the lock, by which one at a time asks for a lease -> a lease as soon as there are fewer than allowed -> the lock
//!            to the next.
//! Invariant  only who has the lock adds a lease, so that nobody counts too few.
//! Layouts    Curator's (InterProcessSemaphoreV2) and kazoo's (Semaphore) know nothing of each other: all who share a semaphore
//!            use one of them, and the same number.

use client::core::Failure;
use client::error::ClientError;
use client::handle::Client;
use client::znodes::{Life, parent};
use ids::Millis;
use tree::code::Code;

use crate::ephemerals::Ephemerals;
use crate::lock::{Lock, Mode};

/// Whose nodes it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layout {
    /// Curator's.
    Curator,
    /// kazoo's.
    Kazoo,
}

/// How asking for a lease has ended.
enum Outcome {
    Over(Option<Ephemerals>),
    LockLost,
}

/// See the head of the file.
pub struct Semaphore {
    client: Client,
    path: String,
    leases: u32,
    layout: Layout,
    owner: String,
}

impl Semaphore {
    /// With so many leases below `path`.
    pub fn new(client: &Client, path: &str, leases: u32, layout: Layout, owner: &str) -> Semaphore {
        Semaphore { client: client.clone(), path: path.to_owned(), leases, layout, owner: owner.to_owned() }
    }

    /// Waits for a lease, or until `give_up`: then it is `None`. The lease is held as long as the node is there.
    ///
    /// # Errors
    /// When the server refuses, or others use another number of leases.
    ///
    /// # Cancel safety
    /// As for [`Lock::acquire`].
    pub async fn acquire(&self, give_up: Option<Millis>) -> Result<Option<Ephemerals>, ClientError> {
        let (lock, leases, ending) = match self.layout {
            Layout::Curator => (format!("{}/locks", self.path), format!("{}/leases", self.path), "-lease-"),
            Layout::Kazoo => {
                self.agree().await?;
                (format!("{}-__lock__", self.path), self.path.clone(), "")
            }
        };
        let lock = Lock::new(&self.client, &lock, Mode::Exclusive, &self.owner);
        loop {
            let Some(held) = lock.acquire(give_up).await? else { return Ok(None) };
            let lease = self.lease(&held, &leases, ending, give_up).await?;
            held.remove().await;
            match lease {
                Outcome::Over(Some(lease)) if !lease.confirm().await? => {}
                Outcome::Over(lease) => return Ok(lease),
                Outcome::LockLost => {}
            }
        }
    }

    /// While we have the lock.
    async fn lease(
        &self,
        held: &Ephemerals,
        dir: &str,
        ending: &str,
        give_up: Option<Millis>,
    ) -> Result<Outcome, ClientError> {
        let client = &self.client;
        while client.session() == Some(held.session()) {
            let happened = client.happened();
            let taken = client.children(dir, true).await?.map_or(0, |children| children.len());
            if taken < self.leases as usize {
                if let Some(lease) = Ephemerals::queue(client, dir, &[ending], self.owner.as_bytes()).await? {
                    if lease.session() == held.session() {
                        return Ok(Outcome::Over(Some(lease)));
                    }
                    // The lock ended with its session while we counted, so another client may have taken the free lease.
                    lease.remove().await;
                }
            } else if !client.happened_until(happened, give_up).await {
                return Ok(Outcome::Over(None));
            }
        }
        Ok(Outcome::LockLost)
    }

    /// kazoo keeps the number of leases in the node.
    async fn agree(&self) -> Result<(), ClientError> {
        let wanted = self.leases.to_string();
        loop {
            match self.client.get(&self.path, false).await? {
                Some(node) if node.data == wanted.as_bytes() => return Ok(()),
                Some(node) if !node.data.is_empty() => {
                    let found = String::from_utf8_lossy(&node.data);
                    return Err(ClientError::nonsense(&self.path, format!("has {found} leases, not {wanted}")));
                }
                Some(node) => match self.client.set(&self.path, wanted.as_bytes(), node.stat.version).await {
                    Err(Failure::Code(code)) if code != Code::BadVersion.to_i32() => {
                        return Err(ClientError::refused(code, &self.path));
                    }
                    _ => {}
                },
                None => match self.client.create(&self.path, wanted.as_bytes(), Life::Persistent).await {
                    Err(Failure::Code(code)) if code == Code::NoNode.to_i32() => {
                        self.client.ensure(parent(&self.path), Life::Persistent).await?;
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
