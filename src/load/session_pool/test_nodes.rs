//! Creates the znodes on which a benchmark operates, and deletes them afterwards.

use proto::record::{GetChildrenResponse, Request, SyncRequest};

use super::{SessionPool, VALUE_OFFSETS, with_timeout};
use crate::plan::LoadError;
use crate::session::{Lost, NO_NODE, OK, RawReply, record};
use crate::template::{PERSISTENT, children, create, delete, node_path};
use crate::workload::{Operation, Task};

/// The maximum number of requests in flight per session.
const FILL_WINDOW: usize = 256;
/// The maximum number of value bytes in flight over all sessions.
const FILL_BYTES: usize = 16 << 20;

/// The `value_len_max` for requests without values.
const NO_VALUES: usize = 0;

impl SessionPool {
    /// Creates the benchmark's parent znode and the znodes below it.
    ///
    /// # Errors
    /// If a server rejects a request or a connection is lost.
    pub async fn create_nodes(&self, count: u32) -> Result<(), LoadError> {
        let create_parent = create(self.parent.clone(), &[], PERSISTENT);
        let reply = with_timeout(self.sessions[0].session.request(&create_parent)).await?;
        match reply.code {
            OK => {}
            NO_NODE => return Err(LoadError::NoChroot),
            code => return Err(LoadError::Refused(code)),
        }
        for path in [self.locks(), self.watched()] {
            self.request_all(NO_VALUES, [create(path, &[], PERSISTENT)]).await?;
        }

        let value_len_max = self.values.len() - VALUE_OFFSETS;
        let requests = (0..count).map(|node| {
            let value_len = self.generator.borrow_mut().value_len();
            let task = Task {
                operation: Operation::Create,
                node,
                value_len,
            };
            create(node_path(&self.parent, node), self.value(task), PERSISTENT)
        });
        self.request_all(value_len_max, requests).await
    }

    /// Deletes all znodes of the benchmark.
    ///
    /// # Errors
    /// The same as `create_nodes`.
    pub async fn clear(&self) -> Result<(), LoadError> {
        let session = &self.sessions[0].session;
        for parent in [self.locks(), self.parent.clone()] {
            // This session's server may not have applied the other sessions' writes yet.
            let sync = Request::Sync(SyncRequest {
                path: Some(parent.as_str().into()),
            });
            with_timeout(session.request(&sync)).await?;

            let reply = with_timeout(session.request(&children(&parent))).await?;
            let names = record::<GetChildrenResponse<'_>>(&reply)?.children;
            let deletes = names.iter().map(|name| delete(format!("{parent}/{name}")));
            self.request_all(NO_VALUES, deletes).await?;
        }
        self.request_all(NO_VALUES, [delete(self.parent.clone())]).await
    }

    /// Sends all requests in pipelined batches. `value_len_max` is the length of the longest value.
    async fn request_all<'r>(
        &self,
        value_len_max: usize,
        requests: impl IntoIterator<Item = Request<'r>>,
    ) -> Result<(), LoadError> {
        let limit_by_count = FILL_WINDOW * self.active_count;
        let limit_by_bytes = FILL_BYTES / value_len_max.max(1);
        // A batch stays within both limits, but has at least one request.
        let window = limit_by_count.min(limit_by_bytes).max(1);
        let mut requests = requests.into_iter();
        loop {
            let batch = requests.by_ref().take(window);
            let mut replies = Vec::new();
            for (request, session) in batch.zip(self.active_sessions().cycle()) {
                replies.push(session.post(&request));
            }
            if replies.is_empty() {
                return Ok(());
            }
            for session in self.active_sessions() {
                session.flush();
            }

            with_timeout(expect_success(replies)).await?;
        }
    }
}

/// Waits for all replies, and fails at the first error.
async fn expect_success(replies: Vec<impl Future<Output = Result<RawReply, Lost>>>) -> Result<(), LoadError> {
    for reply in replies {
        match reply.await?.code {
            // An ephemeral znode is already gone if its session has expired.
            OK | NO_NODE => {}
            code => return Err(LoadError::Refused(code)),
        }
    }
    Ok(())
}
