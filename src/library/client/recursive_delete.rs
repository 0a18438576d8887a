//! Deletes a subtree, children first, in batches.
//!
//! A pass walks and deletes the subtree depth-first. If other clients add znodes meanwhile, another pass follows.
//!
//! The batches are pipelined. A batch that follows a failed one cannot delete an ancestor of the znodes that remain,
//! because a server deletes only znodes without children. It does delete other znodes, so the window starts with one
//! batch and grows by one with each that completes: no more batches follow a refused one than have preceded it.

use proto::record::{ANY_VERSION, DeleteRequest, MultiRequest, Request};
use tree::code::Code;

use crate::error::{ClientError, REQUEST_TOO_LARGE};
use crate::handle::Client;
use crate::path::{is_reserved, join, validate};
use crate::pipeline::{Pipeline, WriteFailure};
use crate::walk::{Walk, WalkDetail, WalkStep};
use crate::znodes::delete;

/// The default number of znodes in one transaction.
const BATCH_LEN: usize = 100;
/// The total length of paths at which a batch is sent, far below the default `jute.maxbuffer`.
const BATCH_BYTES: usize = 128 << 10;
/// The most passes over a subtree to which other clients keep adding znodes.
const PASSES_MAX: usize = 10;

impl Client {
    /// Deletes a znode and all its descendants, and returns how many deletions the server has confirmed. A missing
    /// znode is not an error. With a chroot, `/` is the chroot's own znode, which is deleted too.
    ///
    /// This is not atomic. It continues after a connection loss, and also deletes znodes that are added meanwhile.
    ///
    /// # Errors
    /// [`Code::BadArguments`] for the ensemble's root and the servers' own znodes, of which nothing is deleted.
    /// [`Code::NotEmpty`] if other clients keep adding znodes. Also if the server rejects a request, or no server
    /// responds.
    ///
    /// # Cancel safety
    /// Part of the subtree may remain, as after an error.
    pub async fn delete_recursive(&self, path: &str) -> Result<u64, ClientError> {
        self.delete_in_batches(path, BATCH_LEN, |_| {}).await
    }

    /// Like [`delete_recursive`](Client::delete_recursive). Calls `progress` with the total after each batch.
    #[doc(hidden)]
    pub async fn delete_in_batches(
        &self,
        path: &str,
        batch_len: usize,
        mut progress: impl FnMut(u64),
    ) -> Result<u64, ClientError> {
        validate(path)?;
        if is_reserved(&self.root().absolute(path)) {
            return Err(ClientError::refused(Code::BadArguments, path));
        }
        let mut count = 0;
        for _ in 0..PASSES_MAX {
            let mut pass = Pass {
                client: self,
                root: path,
                walk: Walk::new(self, path, WalkDetail::Names),
                batches: Pipeline::new(self).at_most(1),
                is_complete: true,
            };

            while let Some(deleted) = Box::pin(pass.advance(batch_len.max(1))).await? {
                pass.batches.widen();
                count += deleted;
                progress(count);
            }
            if pass.is_complete {
                return Ok(count);
            }
        }
        Err(ClientError::refused(Code::NotEmpty, path))
    }
}

/// One traversal of the subtree.
struct Pass<'c> {
    client: &'c Client,
    root: &'c str,
    walk: Walk,
    /// The transactions in flight, each with its paths.
    batches: Pipeline<Vec<String>>,
    /// Whether this pass can delete the whole subtree. It becomes false when a delete fails with `NotEmpty`, because
    /// the znode has a child that the pass has not seen.
    is_complete: bool,
}

impl Pass<'_> {
    /// Fills the window, and waits for its oldest batch. Returns how many znodes were deleted, or `None` at the end.
    async fn advance(&mut self, batch_len: usize) -> Result<Option<u64>, ClientError> {
        while self.batches.has_room()
            && let Some(batch) = self.next_batch(batch_len).await?
        {
            let ops = batch.iter().map(delete).collect();
            self.batches.send(&Request::Multi(MultiRequest { ops }), batch).await?;
        }
        match self.batches.next().await {
            None => Ok(None),
            Some((batch, Ok(_))) => Ok(Some(batch.len() as u64)),
            Some((batch, Err(failure))) => self.recover(batch, failure).await.map(Some),
        }
    }

    /// Returns the next paths, children before their parents and siblings sorted by name.
    async fn next_batch(&mut self, len_max: usize) -> Result<Option<Vec<String>>, ClientError> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < len_max && bytes < BATCH_BYTES {
            let below = match self.walk.next().await? {
                Some(WalkStep::Enter(_)) => continue,
                // All children are in this batch or in an earlier one, so the znode can follow them.
                Some(WalkStep::Leave(below)) => below,
                None => break,
            };
            let path = match below.strip_prefix('/') {
                Some(below) => join(self.root, below),
                None => self.root.to_owned(),
            };
            bytes += self.client.root().absolute(&path).len();
            batch.push(path);
        }
        Ok(if batch.is_empty() { None } else { Some(batch) })
    }

    /// Waits for the batches after one that has failed, and repeats the failed ones without a transaction. Returns how
    /// many znodes were deleted.
    async fn recover(&mut self, batch: Vec<String>, failure: WriteFailure) -> Result<u64, ClientError> {
        let mut count = 0;
        let mut failed = vec![(batch, failure)];
        while let Some((batch, outcome)) = self.batches.next().await {
            match outcome {
                Ok(_) => count += batch.len() as u64,
                Err(failure) => failed.push((batch, failure)),
            }
        }
        self.batches.resume();

        let recoverable = [Code::NoNode.to_i32(), Code::NotEmpty.to_i32(), REQUEST_TOO_LARGE];
        let mut remaining = Vec::new();
        for (batch, failure) in failed {
            if let WriteFailure::Refused { op, code } = failure
                && !recoverable.contains(&code)
            {
                return Err(ClientError::refused(code, batch.get(op).map_or("", String::as_str)));
            }
            remaining.extend(batch);
        }
        Ok(count + self.delete_each(&remaining).await?)
    }

    /// Deletes the znodes separately, so that a concurrent change affects only one of them.
    async fn delete_each(&mut self, batch: &[String]) -> Result<u64, ClientError> {
        let deletes = batch.iter().map(|path| DeleteRequest {
            path: Some(path.into()),
            version: ANY_VERSION,
        });
        let requests: Vec<_> = deletes.map(Request::Delete).collect();

        let mut count = 0;
        for reply in self.client.read_all(&requests, batch).await {
            match reply {
                Ok(Some(_)) => count += 1,
                // The znode is already gone.
                Ok(None) => {}
                Err(error) if error.is(Code::NotEmpty) => self.is_complete = false,
                Err(error) => return Err(error),
            }
        }
        Ok(count)
    }
}
