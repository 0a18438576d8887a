//! Writes that are applied exactly once, even if the reply is lost.
//!
//! The operations and the creation of an ephemeral marker znode form one transaction. If the reply is lost, the marker
//! shows whether the transaction was applied.
//!
//! Invariant: there is at most one marker. The next transaction or the end of the session deletes it.
//!
//! If the session ends before the marker is found, the outcome is unknown.

use client::internal::{Attempts, MultiError, delete};
use client::{Client, ClientError, CreateMode, OpOutcome};
use proto::record::{MultiOp, NO_WATCH};

use crate::acl::{creator_of_root, inherit};
use crate::ephemerals::random_uuid;
use crate::paths::{child, or_root, validate};

/// Applies transactions exactly once.
pub struct ExactlyOnce {
    client: Client,
    /// The parent of the markers. It must exist before a commit.
    dir: String,
    /// The marker of the last transaction.
    marker: Option<Marker>,
}

/// An ephemeral znode that proves that a transaction was applied.
struct Marker {
    path: String,
    session: i64,
}

/// Why an exactly-once write failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnceError {
    /// The server rejected an operation.
    Refused {
        /// The index of the operation. One past the last operation means the marker.
        op: usize,
        /// The ZooKeeper error code.
        code: i32,
    },
    /// Any other error.
    Client(ClientError),
}

impl From<ClientError> for OnceError {
    fn from(error: ClientError) -> OnceError {
        OnceError::Client(error)
    }
}

impl OnceError {
    /// Converts this into a [`ClientError`] about `path`, for callers that cannot recover.
    pub fn into_client_error(self, path: &str) -> ClientError {
        match self {
            OnceError::Refused { code, .. } => ClientError::refused(code, path),
            OnceError::Client(error) => error,
        }
    }
}

impl ExactlyOnce {
    /// Creates a writer that keeps its markers below `dir`.
    pub fn new(client: &Client, dir: &str) -> ExactlyOnce {
        ExactlyOnce {
            client: client.clone(),
            dir: dir.to_owned(),
            marker: None,
        }
    }

    /// Applies the operations atomically and exactly once. Returns their results, or `None` if they were applied but
    /// the reply was lost.
    ///
    /// # Errors
    /// See [`OnceError`].
    pub async fn commit(&mut self, ops: &[MultiOp<'_>]) -> Result<Option<Vec<OpOutcome>>, OnceError> {
        // If `dir` is missing, the transaction either creates it or fails.
        let creator = match inherit(&self.client, &self.dir).await? {
            Some(creator) => creator,
            None => creator_of_root(&self.client, &self.dir).await?,
        };
        self.commit_as(&creator, ops).await
    }

    /// Like [`commit`](ExactlyOnce::commit), and gives the marker the ACL of `creator`.
    pub(crate) async fn commit_as(
        &mut self,
        creator: &Client,
        ops: &[MultiOp<'_>],
    ) -> Result<Option<Vec<OpOutcome>>, OnceError> {
        validate(or_root(&self.dir))?;
        let marker = child(&self.dir, &format!("_c_{}", random_uuid(&self.client)));
        let mut session = self.client.connected().await?;
        let mut attempts = Attempts::default();
        loop {
            // The marker of an earlier session is deleted with that session.
            let previous = self.marker.take_if(|previous| previous.session == session);
            let mut all_ops = ops.to_vec();
            all_ops.push(creator.create_op(marker.as_str(), &[], CreateMode::Ephemeral));
            if let Some(previous) = &previous {
                all_ops.push(delete(previous.path.as_str()));
            }

            match self.client.bound_to(session).multi(all_ops).await {
                Ok((mut outcomes, _zxid)) => {
                    self.marker = Some(Marker { path: marker, session });
                    outcomes.truncate(ops.len());
                    return Ok(Some(outcomes));
                }
                // The failed operation comes after the new marker, so it is the deletion of the old marker, which
                // another client has deleted. Retry without that operation.
                Err(MultiError::Refused { op, .. }) if op > ops.len() => {}
                Err(MultiError::Refused { op, code }) => {
                    self.marker = previous;
                    return Err(OnceError::Refused { op, code });
                }
                Err(MultiError::SessionLost) => session = self.client.connected().await?,
                Err(MultiError::ConnectionLoss) => {
                    tracing::debug!(
                        path = self.dir,
                        "the reply to a write was lost; checking whether it was applied"
                    );
                    let was_applied = self.marker_exists(&marker).await?;
                    if self.client.session() != Some(session) {
                        return Err(ClientError::ConnectionLoss.into());
                    }

                    if was_applied {
                        self.marker = Some(Marker { path: marker, session });
                        return Ok(None);
                    }
                    self.marker = previous;
                    attempts.after_connection_loss(&self.client).await?;
                }
            }
        }
    }

    async fn marker_exists(&self, marker: &str) -> Result<bool, ClientError> {
        self.client.sync(marker).await?;
        Ok(self.client.exists(marker, NO_WATCH).await?.is_some())
    }
}
