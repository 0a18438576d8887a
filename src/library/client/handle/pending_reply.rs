//! Submits a request to the core, and waits for its reply.

use std::sync::Arc;

use futures_channel::oneshot;
use futures_lite::future;
use proto::record::Request;
use tree::code::Code;

use super::Client;
use super::session::{Answer, Session, Shared};
use crate::core::{Failure, Reply, RequestId, State};
use crate::error::{ClientError, REQUEST_TOO_LARGE};
use crate::path;

/// A request's id, and the channel for its reply.
type Submitted = (RequestId, oneshot::Receiver<Answer>);

/// A submitted request whose caller waits for the reply. Dropping it cancels the request.
pub(crate) struct PendingReply {
    shared: Arc<Shared>,
    /// An error if the request could not be submitted. After the request has completed or was cancelled, it is a
    /// placeholder error, so that `drop` cancels nothing.
    submitted: Result<Submitted, Failure>,
}

impl Client {
    /// Passes a request to the core once that has room for it.
    pub(crate) async fn submit(&self, request: &Request<'_>, suffix: &[u8]) -> PendingReply {
        let submitted = self.submit_by(request, |session, request| session.try_submit(request, suffix).map(Ok));
        PendingReply::new(self, submitted.await)
    }

    /// Waits for a connection on which this handle may send, and returns its number.
    pub(crate) async fn usable_connection(&self) -> Result<u64, ClientError> {
        let session = self.connected().await?;
        if self.bound_session.is_some_and(|bound| bound != session) {
            return Err(ClientError::SessionExpired);
        }
        Ok(self.connection_count())
    }

    /// Sends a request on the connection with this number, and returns its length too. After an error, the request was
    /// not sent, and never will be.
    pub(crate) async fn submit_on(
        &self,
        connection: u64,
        request: &Request<'_>,
        suffix: &[u8],
    ) -> Result<(PendingReply, usize), Failure> {
        let sent = self.submit_by(request, |session, request| {
            let is_connected = matches!(session.state, State::Connected { .. });
            if !is_connected || session.connection_count != connection {
                return Some(Err(Failure::ConnectionLoss));
            }
            let submitted = session.try_submit(request, suffix)?;
            let len = session.core.newest_len(submitted.0);
            Some(Ok((submitted, len)))
        });
        let (submitted, len) = sent.await?;
        // A connected core sends each request at once, unless it rejects its size.
        let len = len.ok_or(Failure::Code(REQUEST_TOO_LARGE))?;
        Ok((PendingReply::new(self, Ok(submitted)), len))
    }

    /// Checks a request, and passes it with absolute paths to `try_submit`, which returns `None` while there is no room.
    async fn submit_by<T>(
        &self,
        request: &Request<'_>,
        mut try_submit: impl FnMut(&mut Session, &Request<'_>) -> Option<Result<T, Failure>>,
    ) -> Result<T, Failure> {
        if path::is_invalid_in(request) {
            return Err(Failure::Code(Code::BadArguments.to_i32()));
        }

        let request = self.chroot.apply(request);
        let submitted = self.shared.when_there_is_room(|session| match self.bound_session {
            Some(bound) if session.core.session() != Some(bound) => Some(Err(Failure::SessionLost)),
            _ => try_submit(session, &request),
        });

        // The connect timeout also applies to the wait for room in the queue, because handles without a timeout can
        // keep the queue full for a whole outage.
        let unreachable = async {
            self.until_unreachable().await;
            Err(Failure::ConnectionLoss)
        };
        future::or(submitted, unreachable).await
    }
}

impl PendingReply {
    /// Wraps a request that `client` has submitted, or has failed to submit.
    pub(super) fn new(client: &Client, submitted: Result<Submitted, Failure>) -> PendingReply {
        PendingReply {
            shared: Arc::clone(&client.shared),
            submitted,
        }
    }

    /// Waits for the reply. Cancels the request if the connect timeout of `client` passes first.
    ///
    /// # Cancel safety
    /// If the future is dropped, a later call returns the reply.
    pub(crate) async fn wait(&mut self, client: &Client) -> Result<Reply, Failure> {
        let (_id, receiver) = self.submitted.as_mut().map_err(|failure| *failure)?;
        let answered = async { receiver.await.ok() };
        let unreachable = async {
            client.until_unreachable().await;
            None
        };
        let Some(reply) = future::or(answered, unreachable).await else {
            self.cancel();
            return Err(Failure::ConnectionLoss);
        };

        // The request has completed, so there is nothing left for `drop` to cancel.
        self.submitted = Err(Failure::SessionLost);
        reply
    }

    fn cancel(&mut self) {
        if let Ok((id, _)) = std::mem::replace(&mut self.submitted, Err(Failure::SessionLost)) {
            self.shared.update(|session| session.forget(id));
        }
    }
}

impl Drop for PendingReply {
    fn drop(&mut self) {
        self.cancel();
    }
}
