//! Deletes a recipe's ephemeral znodes, also after a lost reply or a cancelled future.
//!
//! Invariant: a name that another client may take is deleted only after a read has found this client's znode there,
//! unless an ACL denies the first such read. The znode can still be replaced between the read and the delete.

use client::internal::{Attempts, MultiError, delete};
use client::{Client, ClientError, RetryPolicy};
use futures_lite::future;
use proto::record::NO_WATCH;
use tree::code::Code;

use super::{Ephemerals, Naming, find};
use crate::recovery::recovering;

/// What a read shows about a znode that this client has created.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// The znode is still there.
    Held,
    /// It was deleted, and may have been replaced.
    Lost,
    /// There is a znode, but this client may not read it.
    Unreadable,
}

/// Runs a cleanup in the background if it is dropped before [`disarm`](Cleanup::disarm), as by a cancelled future or an
/// early return.
#[must_use]
pub(crate) struct Cleanup {
    client: Client,
    task: Option<future::Boxed<()>>,
}

impl Cleanup {
    /// Creates a cleanup that runs `task` on `client`.
    pub(super) fn new(client: &Client, task: impl Future<Output = ()> + Send + 'static) -> Cleanup {
        Cleanup {
            client: client.clone(),
            task: Some(Box::pin(task)),
        }
    }

    /// Returns a cleanup that deletes `path` in the current or a later session. No other client may use that name.
    pub(crate) fn remove_in_any_session(client: &Client, path: &str) -> Cleanup {
        let background = client.for_background();
        let path = path.to_owned();
        // If the delete fails, the znode stays until the server expires its session.
        Cleanup::new(client, async move { drop(background.remove(&path).await) })
    }

    /// Drops the cleanup without running it.
    pub(crate) fn disarm(mut self) {
        self.task = None;
    }
}

impl Drop for Cleanup {
    fn drop(&mut self) {
        if let Some(task) = self.task.take() {
            self.client.spawn(task);
        }
    }
}

impl Ephemerals {
    /// Returns a cleanup that deletes the znodes.
    pub(crate) fn remove_on_drop(&self) -> Cleanup {
        let znodes = self.for_background();
        Cleanup::new(&self.client, async move { znodes.delete().await })
    }

    /// Deletes the znodes, unless they have already been deleted with their session. If that fails, it is retried in
    /// the background.
    ///
    /// # Cancel safety
    /// If the future is dropped after its first poll, the znodes are deleted in the background.
    pub async fn remove(&self) {
        let cleanup = self.remove_on_drop();
        let outcome = self.during_session(self.for_background().try_delete()).await;
        let has_failed = matches!(outcome, Some(Err(_)));
        if !has_failed {
            cleanup.disarm();
        }
    }

    /// Deletes the znode at `path` if the current session has created it with `data`, even if the reply was lost.
    pub(crate) async fn remove_if_owned(client: Client, path: String, data: Vec<u8>) {
        let Some(session) = client.session() else { return };
        let own = Ephemerals::for_deletion(client, vec![path], session);
        let remove = || async {
            own.client.sync(&own.paths[0]).await?;
            match own.client.get(&own.paths[0], NO_WATCH).await? {
                Some(znode) if znode.stat.ephemeral_owner == session && znode.data == data => {
                    let found = Ephemerals {
                        czxid: znode.stat.czxid,
                        ..own.clone()
                    };
                    found.delete_unless_replaced(Ownership::Held).await
                }
                _ => Ok(()),
            }
        };
        own.clean_up(remove).await;
    }

    /// Deletes the znodes that a create with an unknown outcome has left.
    pub(super) async fn remove_found(self, dir: String, prefixes: Vec<String>) {
        if let Some(paths) = self.clean_up(|| find(&self.client, &dir, &prefixes)).await {
            Ephemerals { paths, ..self }.delete().await;
        }
    }

    async fn delete(&self) {
        self.clean_up(|| self.try_delete()).await;
    }

    /// Repeats `step` after transient errors for as long as the session lasts, whatever the user's retry policy is,
    /// because a forgotten znode blocks other clients. After any other error, the znodes stay until the session ends.
    async fn clean_up<T, F: Future<Output = Result<T, ClientError>>>(&self, step: impl FnMut() -> F) -> Option<T> {
        let client = self.client.with_retry_policy(RetryPolicy::default());
        self.during_session(recovering(&client, step)).await?.ok()
    }

    async fn try_delete(&self) -> Result<(), ClientError> {
        let Some(first) = self.paths.first() else { return Ok(()) };
        match self.naming {
            Naming::Unique => self.delete_all().await?,
            Naming::Reusable => {
                let ownership = self.ownership(&self.client).await?;
                self.delete_unless_replaced(ownership).await?;
            }
        }
        tracing::debug!(path = first, "deleted the ephemeral znode");
        Ok(())
    }

    async fn delete_all(&self) -> Result<(), ClientError> {
        let client = self.client.bound_to(self.session);
        let ops = self.paths.iter().map(|path| delete(path.as_str())).collect();
        let outcome = client.multi(ops).await;
        if outcome.is_err() {
            // One znode that is already gone fails the whole multi, so delete them one by one.
            for path in &self.paths {
                client.remove(path).await?;
            }
        }
        Ok(())
    }

    /// Deletes the only znode, for which a read has just returned `ownership`. A delete cannot be conditional on the
    /// owner, so each further attempt needs a new read: the lost one may have freed the name for another client.
    async fn delete_unless_replaced(&self, ownership: Ownership) -> Result<(), ClientError> {
        let path = self.paths[0].as_str();
        // The end of the session frees the name too.
        let client = self.client.bound_to(self.session);
        let mut attempts = Attempts::default();
        let mut is_left = ownership != Ownership::Lost;
        while is_left {
            attempts.check_limit()?;
            is_left = match client.multi(vec![delete(path)]).await {
                Ok(_) | Err(MultiError::SessionLost) => false,
                Err(MultiError::Refused { code, .. }) if code == Code::NoNode => false,
                Err(MultiError::Refused { code, .. }) => return Err(ClientError::refused(code, path)),
                Err(MultiError::ConnectionLoss) => self.is_left(&self.client, ownership, &mut attempts).await?,
            };
        }
        Ok(())
    }

    /// Counts a delete whose reply was lost, and returns whether the first znode is still as it was `before`. The
    /// timeouts of `reader` apply.
    pub(crate) async fn is_left(
        &self,
        reader: &Client,
        before: Ownership,
        attempts: &mut Attempts,
    ) -> Result<bool, ClientError> {
        reader.sync(&self.paths[0]).await?;
        // Pause first, so that the next delete directly follows the read.
        attempts.count_and_wait(reader).await?;
        // A znode that has become unreadable has a successor's ACL.
        Ok(self.ownership(reader).await? == before)
    }

    /// Reads whether the connected member still has the first znode. The timeouts of `reader` apply.
    pub(crate) async fn ownership(&self, reader: &Client) -> Result<Ownership, ClientError> {
        match reader.exists(&self.paths[0], NO_WATCH).await {
            // The owner is not enough, because another user of the same session may have taken the name.
            Ok(Some(stat)) if stat.ephemeral_owner == self.session && stat.czxid <= self.czxid => Ok(Ownership::Held),
            Ok(_) => Ok(Ownership::Lost),
            Err(error) if error.is(Code::NoAuth) => Ok(Ownership::Unreadable),
            Err(error) => Err(error),
        }
    }
}
