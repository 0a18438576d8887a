//! The async client: requests are futures. A driver such as `sockets` supplies the I/O and the time.
//!
//! `request` submits to the [`Core`], which emits actions for the driver. The driver feeds I/O events back to the core,
//! and the resulting replies complete the futures. All handles and the driver share the session through one mutex.
//!
//! Invariant: dropping a future only discards its reply. A request that was already sent may still be applied.
//!
//! All randomness comes from the seed, so that the simulator can replay a run.

mod attempts;
mod backoff;
mod driver;
mod events;
mod identities;
mod next_change;
mod pending_reply;
mod probes;
mod renewal;
mod session;
mod state_log;
mod states;
mod subjects;
mod waits;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use futures_lite::future;
use ids::Millis;
use proto::record::{Acl, ControlReply, ControlRequest, Request};
use rand::RngExt;
use tree::code::Code;

use crate::chroot::Chroot;
use crate::connect_string::Address;
use crate::core::{Core, Failure, Reply, SessionConfig, State};
use crate::error::{ClientError, NO_PATH};
use crate::path;
use crate::retry::RetryPolicy;
use crate::servers::Servers;
use crate::transport::Tls;
pub use attempts::Attempts;
pub(crate) use driver::Tasks;
pub use events::Events;
pub use next_change::NextChange;
pub(crate) use pending_reply::PendingReply;
pub use probes::check_ops;
pub use renewal::Renewal;
use session::Shared;
pub use states::States;

/// How long `close` waits for the server's reply.
const CLOSE_TIMEOUT_MS: i64 = 1_000;
/// The most requests that one pipeline or one [`request_all`](Client::request_all) keeps in flight, which leaves room
/// for other callers.
pub(crate) const PIPELINE_MAX: usize = 200;

/// A handle to a session. It is `Send`, `Sync` and cheap to clone, and its futures run on any executor.
///
/// The client reconnects by itself. If its session expires, it opens a new one, without the old one's ephemeral znodes
/// and one-time watches. Dropping the last handle closes the session in the background. Call [`close`](Client::close)
/// before the process exits, so that its locks are released at once.
///
/// An operation on an [invalid path](path::validate) fails with [`Code::BadArguments`], and is not sent.
///
/// # Cancel safety
/// Any operation can be cancelled by dropping its future. A write that was already sent may still be applied.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Shared>,
    chroot: Chroot,
    connect_timeout_ms: Option<i64>,
    /// The earliest time from which the connect timeout is counted. A handle that is created by `retrying` during an
    /// outage thus waits for its whole limit.
    waits_since: Millis,
    /// The retry policy. It is in an `Arc` to keep the handle small, because futures hold many handles.
    retry_policy: Arc<RetryPolicy>,
    /// The only session in which this handle sends requests, if it is bound to one.
    bound_session: Option<i64>,
    /// The ACL of the znodes that this handle creates, instead of the session's default.
    acl: Option<Arc<[Acl<'static>]>>,
    /// Keeps the session open. When the last clone is dropped, the channel closes and the driver closes the session.
    /// `None` in a handle that does not keep the session open, such as that of a background task.
    _in_use: Option<Arc<oneshot::Sender<()>>>,
}

/// The settings of a client that its [`Core`] does not need.
#[derive(Default)]
pub(crate) struct ClientOptions {
    pub chroot: Chroot,
    pub connect_timeout_ms: Option<i64>,
    pub tls: Option<Tls>,
    /// Without a clock, time advances only when the driver sets it.
    pub clock: Option<fn() -> Millis>,
}

impl Client {
    /// Returns a handle to the same session whose paths are relative to `path`.
    ///
    /// # Errors
    /// If `path` is not a valid path.
    pub fn chroot(&self, path: &str) -> Result<Client, ClientError> {
        path::validate(path)?;
        let root: Box<str> = self.chroot.absolute(path).trim_end_matches('/').into();
        Ok(Client {
            chroot: root.into(),
            ..self.clone()
        })
    }

    /// Closes the session for all its handles, which deletes its ephemeral znodes. If no server replies within a
    /// second, the session is left to expire.
    ///
    /// Waiting and later operations of the client and its recipes then fail with an error that
    /// [says so](ClientError::is_closed).
    pub async fn close(&self) {
        let closed = async {
            // If the request fails, the session is left to expire.
            let _ = self.request(&Request::CloseSession).await;
        };
        let deadline = self.now().plus(CLOSE_TIMEOUT_MS);
        future::or(closed, self.sleep_until(deadline)).await;
        self.end();
    }

    /// Returns the state of the session.
    pub fn state(&self) -> State {
        self.shared.lock().state
    }

    /// Returns the session id, or `None` if there is no session.
    pub fn session(&self) -> Option<i64> {
        self.shared.lock().core.session()
    }

    /// Returns the session timeout that the server has granted, in ms.
    pub fn timeout_ms(&self) -> Option<i64> {
        self.shared.lock().core.timeout_ms()
    }

    /// Returns why the last connection attempt failed.
    pub fn connect_error(&self) -> Option<Box<str>> {
        let session = self.shared.lock();
        if let Some(refusal) = session.current_refusal() {
            return Some(refusal.into());
        }
        session.wrong_port.clone().or_else(|| session.connect_error.clone())
    }

    /// Adds credentials that apply to all later requests. If the server rejects them, the session ends.
    pub fn authenticate(&self, scheme: &str, secret: &[u8]) {
        self.with_core(|core, now, out| core.authenticate(scheme, secret, now, out));
    }

    /// Sets the ACL of the znodes that this client and its recipes create.
    pub fn set_default_acl(&self, acl: Vec<Acl<'static>>) {
        self.shared.lock().default_acl = Some(acl);
    }

    /// Returns the ACL of the znodes that this client creates.
    pub fn default_acl(&self) -> Vec<Acl<'static>> {
        self.chosen_acl().unwrap_or_else(|| vec![Acl::open()])
    }

    /// Replaces the server list. Reconnects to another server if that is needed to keep clients evenly distributed.
    ///
    /// # Panics
    /// If `servers` is empty.
    pub fn replace_servers(&self, servers: Vec<Address>) {
        self.with_core(|core, now, out| core.replace_servers(servers, now, out));
    }

    /// Returns whether both handles share one session.
    pub fn is_same(&self, other: &Client) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }
}

/// The interface of recipes and commands: wire-level requests, and what a recipe needs to run in the simulator.
#[doc(hidden)]
impl Client {
    /// Creates a client that is not yet connected. It connects once a driver runs it.
    pub fn new(servers: Servers, config: SessionConfig, now: Millis, seed: u64) -> Client {
        Client::with_options(Core::new(servers, config, now), now, seed, ClientOptions::default())
    }

    /// Like [`new`](Client::new), with a prepared core and further settings.
    pub(crate) fn with_options(core: Core, now: Millis, seed: u64, options: ClientOptions) -> Client {
        let ClientOptions {
            chroot,
            connect_timeout_ms,
            tls,
            clock,
        } = options;
        Client {
            shared: Arc::new(Shared::new(core, now, seed, tls, clock)),
            chroot,
            connect_timeout_ms,
            waits_since: now,
            retry_policy: Arc::default(),
            bound_session: None,
            acl: None,
            _in_use: None,
        }
    }

    /// Returns this handle, and a receiver that is cancelled when the handle and all its clones are dropped.
    pub(crate) fn track_handles(self) -> (Client, oneshot::Receiver<()>) {
        let (in_use, handles_dropped) = oneshot::channel();
        let tracked = Client {
            _in_use: Some(Arc::new(in_use)),
            ..self
        };
        (tracked, handles_dropped)
    }

    /// Returns a handle for a [background task](Client::spawn). It does not keep the session open, and its operations
    /// wait for a connection indefinitely.
    pub fn for_background(&self) -> Client {
        Client {
            _in_use: None,
            connect_timeout_ms: None,
            ..self.clone()
        }
    }

    /// Returns a handle whose requests fail with [`Failure::SessionLost`] in any session other than `session`. Checking
    /// the session before a request is not enough, because the driver may replace it in between.
    pub fn bound_to(&self, session: i64) -> Client {
        Client {
            bound_session: Some(session),
            ..self.clone()
        }
    }

    /// Returns a handle to the same session that creates znodes with `acl`.
    pub fn with_acl(&self, acl: Vec<Acl<'static>>) -> Client {
        Client {
            acl: Some(acl.into()),
            ..self.clone()
        }
    }

    /// Returns the ACL that was chosen for the new znodes of this handle or its session, if there is one.
    pub fn chosen_acl(&self) -> Option<Vec<Acl<'static>>> {
        match &self.acl {
            Some(acl) => Some(acl.to_vec()),
            None => self.shared.lock().default_acl.clone(),
        }
    }

    /// Returns the message for a command that gets no connection to `servers`.
    pub fn describe_outage(&self, servers: impl fmt::Display) -> String {
        if let Some(refusal) = self.shared.lock().current_refusal() {
            return format!("no server accepts a session at {servers} ({refusal})");
        }
        match self.connect_error() {
            Some(cause) => format!("no server responds at {servers} ({cause})"),
            None => format!("no server responds at {servers}"),
        }
    }

    /// Returns a handle whose paths are absolute, and the absolute path of this handle's root.
    pub fn split_chroot(&self) -> (Client, String) {
        (self.without_chroot(), self.chroot.absolute("/").to_string())
    }

    /// Returns a handle whose paths are absolute.
    pub(crate) fn without_chroot(&self) -> Client {
        Client {
            chroot: Chroot::default(),
            ..self.clone()
        }
    }

    /// Returns the znode to which this handle's paths are relative.
    pub(crate) fn root(&self) -> &Chroot {
        &self.chroot
    }

    /// Sends a request and waits for the reply. Paths in the reply are absolute.
    ///
    /// # Errors
    /// See [`Failure`].
    ///
    /// # Cancel safety
    /// If the future is dropped before the request is sent, it is never sent. If it is dropped later, the request may
    /// still be applied.
    pub async fn request(&self, request: &Request<'_>) -> Result<Reply, Failure> {
        self.request_with(request, &[]).await
    }

    /// Like [`request`](Client::request), and sends `suffix` after the request's record.
    pub(crate) async fn request_with(&self, request: &Request<'_>, suffix: &[u8]) -> Result<Reply, Failure> {
        self.submit(request, suffix).await.wait(self).await
    }

    /// Sends a control request and waits for the reply.
    ///
    /// # Errors
    /// `NoAuth` without the permission, and `Unimplemented` from a server without the extension, which may close the
    /// connection.
    pub async fn control(&self, request: &ControlRequest) -> Result<ControlReply, ClientError> {
        let submitted = self
            .shared
            .when_there_is_room(|session| session.try_submit_control(request))
            .await;
        let mut pending = PendingReply::new(self, Ok(submitted));
        let reply = pending
            .wait(self)
            .await
            .map_err(|failure| self.error(failure, NO_PATH))?;
        let undecodable = |_| ClientError::refused(Code::MarshallingError, NO_PATH);
        proto::jute::decode(&reply.record).map_err(undecodable)
    }

    /// Pipelines several reads and waits for all replies. Writes need a [`Pipeline`](crate::internal::Pipeline).
    ///
    /// # Cancel safety
    /// The same as [`request`](Client::request), for each request.
    pub async fn request_all(&self, requests: &[Request<'_>]) -> Vec<Result<Reply, Failure>> {
        self.request_all_with(requests, &[]).await
    }

    /// Like [`request_all`](Client::request_all), and sends `suffix` after each request's record.
    pub(crate) async fn request_all_with(
        &self,
        requests: &[Request<'_>],
        suffix: &[u8],
    ) -> Vec<Result<Reply, Failure>> {
        let mut pending: Vec<PendingReply> = Vec::with_capacity(requests.len());
        let mut answers = Vec::with_capacity(requests.len());
        for request in requests {
            // When the window is full, wait for the oldest reply.
            if pending.len() - answers.len() == PIPELINE_MAX {
                answers.push(pending[answers.len()].wait(self).await);
            }
            pending.push(self.submit(request, suffix).await);
        }

        for reply in &mut pending[answers.len()..] {
            answers.push(reply.wait(self).await);
        }
        answers
    }

    /// Returns the time until which no leader can expire the session. See [`Core::lease_until`].
    pub fn lease_until(&self) -> Option<Millis> {
        self.shared.lock().core.lease_until()
    }

    /// Pings more often from now on, so that a lock can be used as soon as it is acquired.
    pub fn prepare_lease(&self) {
        self.with_core(|core, _, _| core.prepare_lease());
    }

    /// Returns when the session is considered lost, unless a server responds first. This does not prove that the
    /// session is alive: see [`Client::lease_until`].
    pub fn lives_until(&self) -> Option<Millis> {
        self.shared.lock().core.lives_until()
    }

    /// Returns whether the session has any watch.
    pub fn has_watches(&self) -> bool {
        self.shared.lock().core.has_watches()
    }

    /// Returns 64 random bits from the client's seeded generator.
    pub fn random(&self) -> u64 {
        self.shared.lock().random.random()
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client")
            .field("session", &self.session())
            .field("state", &self.state())
            .finish_non_exhaustive()
    }
}

/// Converts a duration to whole ms, rounded up. It saturates at a value that can be added to the clock.
pub(crate) fn millis(duration: Duration) -> i64 {
    const MAX: i64 = i64::MAX / 4;
    const NANOS_PER_MS: u128 = 1_000_000;

    let ms = duration.as_nanos().div_ceil(NANOS_PER_MS);
    i64::try_from(ms).unwrap_or(MAX).min(MAX)
}

#[cfg(test)]
mod tests;
