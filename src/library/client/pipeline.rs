//! Sends many writes without waiting for each reply.
//!
//! A session's requests run in order, so a child's creation may directly follow its parent's, and a parent's deletion
//! its children's.
//!
//! Invariant: the requests in a window are all sent on one connection, and none is sent again. So no request overtakes
//! an earlier one that was lost, and those with an [unknown outcome](WriteFailure::Unknown) are the last that were sent.
//!
//! A server continues after a request that it rejects. The requests that were in flight by then may therefore succeed.
//! A write that must not be applied after such a failure needs a condition, such as a version.

use std::collections::VecDeque;

use proto::record::Request;
use tree::code::Code;

use crate::core::{Failure, Reply};
use crate::error::{ClientError, NO_PATH};
use crate::handle::{Client, PIPELINE_MAX, PendingReply};
use crate::znodes::{MultiError, OpOutcome, check_paths};

/// The total length of the requests at which a window is full. Its last request may exceed this.
const WINDOW_BYTES_MAX: usize = 4 << 20;
/// The number of operations in multis at which a window is full. It limits how long other clients' writes wait.
const WINDOW_OPS_MAX: usize = 10_000;

/// The reply to a request that has succeeded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// The reply. Paths in it are absolute.
    pub reply: Reply,
    /// The result of each operation of a multi. Empty for any other request.
    pub outcomes: Vec<OpOutcome>,
}

/// Why a request of a [`Pipeline`] has not succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteFailure {
    /// The server or the client rejected the request, so it has changed nothing.
    Refused {
        /// The index of the rejected operation in a multi. It is 0 for any other request.
        op: usize,
        /// The ZooKeeper error code.
        code: i32,
    },
    /// The connection was lost or the client was closed before the reply, so the request may have been applied.
    Unknown,
    /// The request was not sent, because the pipeline had stopped or its connection was lost.
    NotSent,
}

/// A window of ordered requests. Each has a tag of type `T`, which [`next`](Pipeline::next) returns exactly once.
///
/// The first failure stops the pipeline: it has no room until the caller [resumes](Pipeline::resume) it. A loop over
/// [`advance`](Pipeline::advance) therefore ends after the last request or the first failure, and has then seen the
/// outcome of every request that was sent.
///
/// Dropping a pipeline discards its replies. The requests that were sent may still be applied.
pub struct Pipeline<T> {
    client: Client,
    window: VecDeque<Slot<T>>,
    requests_max: usize,
    /// The total length of the requests in `window`.
    bytes: usize,
    /// The total number of operations in the multis in `window`.
    ops: usize,
    /// The number of the connection on which the requests in `window` were sent.
    connection: u64,
    is_stopped: bool,
}

/// A request whose outcome the caller has not taken yet.
struct Slot<T> {
    tag: T,
    /// The request in flight, or why it has failed in the client.
    sent: Result<SentRequest, WriteFailure>,
}

struct SentRequest {
    pending: PendingReply,
    len: usize,
    /// The number of operations, if the request is a multi.
    ops: Option<usize>,
}

impl<T> Pipeline<T> {
    /// Creates an empty pipeline, with a window of 200 requests, 4 MiB, and 10,000 operations in multis.
    pub fn new(client: &Client) -> Pipeline<T> {
        Pipeline {
            client: client.clone(),
            window: VecDeque::new(),
            requests_max: PIPELINE_MAX,
            bytes: 0,
            ops: 0,
            connection: 0,
            is_stopped: false,
        }
    }

    /// Narrows the window to `requests_max` requests.
    #[must_use]
    pub fn at_most(mut self, requests_max: usize) -> Pipeline<T> {
        self.requests_max = requests_max.clamp(1, PIPELINE_MAX);
        self
    }

    /// Widens a [narrowed](Pipeline::at_most) window by one request, up to its original size.
    pub(crate) fn widen(&mut self) {
        self.requests_max = (self.requests_max + 1).min(PIPELINE_MAX);
    }

    /// Returns whether another request may be sent: the window is not full, and the pipeline has not stopped.
    pub fn has_room(&self) -> bool {
        let is_full =
            self.window.len() >= self.requests_max || self.bytes >= WINDOW_BYTES_MAX || self.ops >= WINDOW_OPS_MAX;
        !is_full && !self.is_stopped
    }

    /// Returns whether [`next`](Pipeline::next) has returned the outcome of every request.
    pub fn is_empty(&self) -> bool {
        self.window.is_empty()
    }

    /// Sends a request after all earlier ones. If the pipeline is empty, it first waits for a connection.
    ///
    /// # Errors
    /// Like [`Client::connected`], and if the handle is bound to a session that has ended. That happens only while the
    /// pipeline is empty, and the request is not sent.
    ///
    /// # Panics
    /// If [`has_room`](Pipeline::has_room) is false.
    ///
    /// # Cancel safety
    /// If the future is dropped, the request is not sent.
    pub async fn send(&mut self, request: &Request<'_>, tag: T) -> Result<(), ClientError> {
        self.send_with(request, &[], tag).await
    }

    /// Like [`send`](Pipeline::send), and sends `suffix` after the request's record if the server can handle that.
    ///
    /// # Errors
    /// Like `send`.
    pub async fn send_with(&mut self, request: &Request<'_>, suffix: &[u8], tag: T) -> Result<(), ClientError> {
        assert!(self.has_room(), "the caller must check has_room before it sends");
        if self.window.is_empty() {
            self.connection = self.client.usable_connection().await?;
        }

        let sent = self.submit(request, suffix).await;
        match &sent {
            Ok(sent) => {
                self.bytes += sent.len;
                self.ops += sent.ops.unwrap_or(0);
            }
            Err(_) => self.is_stopped = true,
        }
        self.window.push_back(Slot { tag, sent });
        Ok(())
    }

    /// Waits for the outcome of the oldest request, and returns it with its tag. Returns `None` if the pipeline is empty.
    ///
    /// # Cancel safety
    /// If the future is dropped, no outcome is lost.
    pub async fn next(&mut self) -> Option<(T, Result<Written, WriteFailure>)> {
        let outcome = match &mut self.window.front_mut()?.sent {
            Ok(sent) => sent.outcome(&self.client).await,
            Err(failure) => Err(*failure),
        };

        let slot = self.window.pop_front()?;
        if let Ok(sent) = slot.sent {
            self.bytes -= sent.len;
            self.ops -= sent.ops.unwrap_or(0);
        }
        self.is_stopped |= outcome.is_err();
        Some((slot.tag, outcome))
    }

    /// Fills the window from `unsent`, and then returns the [`next`](Pipeline::next) outcome.
    ///
    /// # Errors
    /// Like [`send`](Pipeline::send).
    ///
    /// # Cancel safety
    /// If the future is dropped, one request may have been taken from `unsent` without being sent.
    pub async fn advance<'r>(
        &mut self,
        unsent: &mut impl Iterator<Item = (Request<'r>, T)>,
    ) -> Result<Option<(T, Result<Written, WriteFailure>)>, ClientError> {
        while self.has_room()
            && let Some((request, tag)) = unsent.next()
        {
            self.send(&request, tag).await?;
        }
        Ok(self.next().await)
    }

    /// Continues after a failure that the caller accepts, or wants to repair. After a connection loss, further requests
    /// are [not sent](WriteFailure::NotSent) until the pipeline is empty.
    pub fn resume(&mut self) {
        // If the newest request has failed in the client, the caller has yet to see that failure.
        self.is_stopped = self.window.back().is_some_and(|newest| newest.sent.is_err());
    }

    async fn submit(&self, request: &Request<'_>, suffix: &[u8]) -> Result<SentRequest, WriteFailure> {
        let mut ops = None;
        if let Request::Multi(multi) = request {
            check_paths(&multi.ops)?;
            ops = Some(multi.ops.len());
        }
        match self.client.submit_on(self.connection, request, suffix).await {
            Ok((pending, len)) => Ok(SentRequest { pending, len, ops }),
            Err(Failure::Code(code)) => Err(WriteFailure::Refused { op: 0, code }),
            Err(Failure::ConnectionLoss | Failure::SessionLost) => Err(WriteFailure::NotSent),
        }
    }
}

impl SentRequest {
    /// Waits for the reply. The error of a multi is in its results.
    async fn outcome(&mut self, client: &Client) -> Result<Written, WriteFailure> {
        let reply = match self.pending.wait(client).await {
            Ok(reply) => reply,
            Err(Failure::Code(code)) => return Err(WriteFailure::Refused { op: 0, code }),
            Err(Failure::ConnectionLoss | Failure::SessionLost) => return Err(WriteFailure::Unknown),
        };
        let outcomes = match self.ops {
            Some(_) => client.multi_outcomes(&reply)?,
            None => Vec::new(),
        };
        Ok(Written { reply, outcomes })
    }
}

#[doc(hidden)]
impl Client {
    /// Sends one write for each item, in order and at most once, and continues after a failure. This is for writes that
    /// do not depend on each other. Returns the outcome of each. The errors name no path.
    pub async fn write_each<'r, I>(
        &self,
        items: &'r [I],
        request: impl Fn(&'r I) -> Request<'r>,
    ) -> Vec<Result<Written, ClientError>> {
        let mut outcomes = Vec::with_capacity(items.len());
        while outcomes.len() < items.len() {
            let mut pipeline = Pipeline::new(self);
            let mut unsent = items[outcomes.len()..].iter().map(|item| (request(item), ()));
            loop {
                match pipeline.advance(&mut unsent).await {
                    // The next pipeline begins with the first request that this one has not sent.
                    Ok(None | Some(((), Err(WriteFailure::NotSent)))) => break,
                    Ok(Some(((), outcome))) => {
                        outcomes.push(outcome.map_err(|failure| failure.to_error(self, NO_PATH)));
                    }
                    Err(error) => outcomes.push(Err(error)),
                }
            }
        }
        outcomes
    }
}

impl WriteFailure {
    /// Returns whether the request was rejected with this code.
    pub fn is(self, wanted: Code) -> bool {
        matches!(self, WriteFailure::Refused { code, .. } if code == wanted)
    }

    /// Converts the failure of a request of `client` for `path`.
    pub fn to_error(self, client: &Client, path: &str) -> ClientError {
        match self {
            WriteFailure::Refused { code, .. } => ClientError::refused(code, path),
            _ if client.state().is_final() => client.session_error(),
            WriteFailure::Unknown | WriteFailure::NotSent => ClientError::ConnectionLoss,
        }
    }
}

impl From<MultiError> for WriteFailure {
    fn from(error: MultiError) -> WriteFailure {
        match error {
            MultiError::Refused { op, code } => WriteFailure::Refused { op, code },
            MultiError::ConnectionLoss => WriteFailure::Unknown,
            MultiError::SessionLost => WriteFailure::NotSent,
        }
    }
}
