//! Writes that are done exactly once, though the answer may be lost.
//!
//! Flow       the operations and the creation of a marker, in one transaction;  no answer -> is the marker there?
//! Invariant  there is at most one marker: the next transaction takes it away, and so does the end of the session.
//! Limit      if the session ends before the marker is found, nobody can say whether it was done.

use client::error::ClientError;
use client::handle::Client;
use client::znodes::{CommitError, Done, Life, delete};
use proto::record::MultiOp;

use crate::ephemerals::uuid;

/// See the head of the file.
pub struct Once {
    client: Client,
    /// Where markers are. It must be there when something is done.
    dir: String,
    /// The last marker, and its session.
    marker: Option<(String, i64)>,
}

/// Why nothing was done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnceError {
    /// The server refuses an operation.
    Refused {
        /// Which; past the last for the marker.
        op: usize,
        /// Why.
        code: i32,
    },
    /// Anything else.
    Client(ClientError),
}

impl From<ClientError> for OnceError {
    fn from(error: ClientError) -> OnceError {
        OnceError::Client(error)
    }
}

impl OnceError {
    /// For those who know no way out.
    pub fn about(self, path: &str) -> ClientError {
        match self {
            OnceError::Refused { code, .. } => ClientError::refused(code, path),
            OnceError::Client(error) => error,
        }
    }
}

impl Once {
    /// With markers below `dir`.
    pub fn new(client: &Client, dir: &str) -> Once {
        Once { client: client.clone(), dir: dir.to_owned(), marker: None }
    }

    /// Does all of it, once. Says what has come of each, unless the answer was lost.
    ///
    /// # Errors
    /// See [`OnceError`].
    pub async fn commit(&mut self, ops: &[MultiOp<'_>]) -> Result<Option<Vec<Done>>, OnceError> {
        let marker = format!("{}/_c_{}", self.dir, uuid([self.client.random(), self.client.random()]));
        let mut session = self.client.connected().await?;
        loop {
            let last = self.marker.take_if(|(_, of)| *of == session);
            let old = last.as_ref().map(|(path, _)| delete(path.as_str()));
            let all =
                ops.iter().cloned().chain([self.client.create_op(marker.as_str(), &[], Life::Ephemeral)]).chain(old);
            match self.client.commit(all.collect()).await {
                Ok((mut done, _)) => {
                    self.marker = Some((marker, session));
                    done.truncate(ops.len());
                    return Ok(Some(done));
                }
                // Somebody has deleted the old one.
                Err(CommitError::Refused { op, .. }) if op > ops.len() => {}
                Err(CommitError::Refused { op, code }) => {
                    self.marker = last;
                    return Err(OnceError::Refused { op, code });
                }
                Err(CommitError::SessionLost) => session = self.client.connected().await?,
                Err(CommitError::Unknown) => {
                    let was_done = self.is_there(&marker).await?;
                    if self.client.session() != Some(session) {
                        return Err(ClientError::Unknown.into());
                    }
                    if was_done {
                        self.marker = Some((marker, session));
                        return Ok(None);
                    }
                    self.marker = last;
                }
            }
        }
    }

    async fn is_there(&self, marker: &str) -> Result<bool, ClientError> {
        self.client.sync(marker).await?;
        Ok(self.client.stat(marker, false).await?.is_some())
    }
}
