//! The configuration of a client, and the entry point that connects it.
//!
//! Each connected client has one thread, which drives its session. The thread keeps the session alive however busy the
//! caller's executor is. It closes the session and ends when the last handle is dropped.

use std::fmt;
use std::time::Duration;

use futures_channel::oneshot;
use futures_lite::future;
use proto::record::Acl;
use sasl::gssapi::Service;

use crate::connect_string::{Address, ConnectString};
use crate::core::{SessionConfig, State};
use crate::error::ClientError;
use crate::handle::{Client, ClientOptions, millis};
use crate::retry::RetryPolicy;
use crate::transport::Tls;
use crate::{members, sockets, threads};

const SESSION_TIMEOUT_MS: i32 = 10_000;
/// The default connect timeout. It outlasts an election, and the default session timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);

/// The servers, credentials and timeouts of one [`Client`]. Nothing is configured per process.
///
/// # Examples
/// ```no_run
/// # use ringkeeper_client::ClientError;
/// use std::time::Duration;
///
/// use ringkeeper_client::{Client, Config};
///
/// # async fn example() -> Result<(), ClientError> {
/// let config = Config::new("zk1:2181,zk2:2181,zk3:2181/shop")?
///     .session_timeout(Duration::from_secs(30))
///     .credentials("digest", "shop:secret");
/// let client = Client::connect(config).await?;
/// println!("{:?}", client.children("/", false).await?);
/// client.close().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Config {
    target: ConnectString,
    session: SessionConfig,
    connect_timeout: Option<Duration>,
    retry_policy: RetryPolicy,
    tls: Option<Tls>,
    default_acl: Option<Vec<Acl<'static>>>,
    follows_members: bool,
}

impl Config {
    /// Starts a configuration from a connect string, as in `one.example:2181,two.example:2181/chroot`. With a chroot,
    /// all paths are relative to that znode.
    ///
    /// # Errors
    /// If the connect string is malformed.
    pub fn new(connect_string: &str) -> Result<Config, ClientError> {
        Ok(Config::from(connect_string.parse::<ConnectString>()?))
    }

    /// Sets the session timeout to request: how long ephemeral znodes and locks outlive a crashed client. Servers limit
    /// it to their configured range. The default is 10 s.
    pub fn session_timeout(mut self, timeout: Duration) -> Config {
        self.session.timeout_ms = i32::try_from(millis(timeout)).unwrap_or(i32::MAX);
        self
    }

    /// Sets how long the client may be without a connection before [`Client::connect`] and operations fail. The client
    /// still keeps trying to reconnect. With `None`, operations wait indefinitely. The default is 15 s.
    /// Long-running tasks follow the [retry policy](Config::retry_policy) instead.
    pub fn connect_timeout(self, timeout: impl Into<Option<Duration>>) -> Config {
        Config {
            connect_timeout: timeout.into(),
            ..self
        }
    }

    /// Sets how long-running tasks handle an outage. By default they wait until it ends, and then recover.
    pub fn retry_policy(self, policy: RetryPolicy) -> Config {
        Config {
            retry_policy: policy,
            ..self
        }
    }

    /// Connects with TLS. This needs the crate's `tls` feature.
    #[cfg(feature = "tls")]
    pub fn tls(self, tls: impl Into<Tls>) -> Config {
        Config {
            tls: Some(tls.into()),
            ..self
        }
    }

    /// Adds credentials. The schemes `digest` and `sasl` take `user:password`. `sasl` does not send the password.
    pub fn credentials(mut self, scheme: &str, secret: impl AsRef<[u8]>) -> Config {
        self.session.identities.push((scheme.into(), secret.as_ref().into()));
        self
    }

    /// Authenticates with the ticket from `kinit`. `principal` is the servers', usually `zookeeper/_HOST`. This needs
    /// the crate's `kerberos` feature.
    pub fn kerberos(mut self, principal: &str) -> Config {
        self.session.service = Some(Service {
            principal: principal.into(),
            is_canonical: true,
        });
        self
    }

    /// Sets the ACL of the znodes that the client and its recipes create. Without it, the client allows everything
    /// to everyone, and a recipe copies the ACL of its root znode.
    pub fn default_acl(self, acl: impl Into<Vec<Acl<'static>>>) -> Config {
        Config {
            default_acl: Some(acl.into()),
            ..self
        }
    }

    /// Allows connecting to a read-only server that has lost its quorum.
    pub fn allow_read_only(mut self) -> Config {
        self.session.is_read_enough = true;
        self
    }

    /// Keeps the server list equal to the ensemble's member list. The client may then change servers to balance the
    /// load, which fails a write in flight with [`ClientError::ConnectionLoss`].
    pub fn follow_members(self) -> Config {
        Config {
            follows_members: true,
            ..self
        }
    }

    /// For drivers: returns the part of the configuration that the session needs.
    #[doc(hidden)]
    pub fn session_config(&self) -> SessionConfig {
        self.session.clone()
    }

    /// For drivers: creates the client without a thread. The caller must run it with [`sockets::run`].
    #[doc(hidden)]
    pub fn into_client(self) -> Client {
        let options = ClientOptions {
            chroot: self.target.chroot.into(),
            connect_timeout_ms: self.connect_timeout.map(millis),
            tls: self.tls,
            clock: None,
        };
        let client = sockets::client_with(self.target.servers, self.session, options);
        if let Some(acl) = self.default_acl {
            client.set_default_acl(acl);
        }
        client.with_retry_policy(self.retry_policy)
    }
}

impl From<ConnectString> for Config {
    fn from(target: ConnectString) -> Config {
        Config {
            target,
            session: SessionConfig::with_timeout(SESSION_TIMEOUT_MS),
            connect_timeout: Some(CONNECT_TIMEOUT),
            retry_policy: RetryPolicy::default(),
            tls: None,
            default_acl: None,
            follows_members: false,
        }
    }
}

/// Leaves out the credentials.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("servers", &self.target.to_string())
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Connects to one of the servers, and opens a session.
    ///
    /// # Errors
    /// If no server responds within the [connect timeout](Config::connect_timeout), or SASL authentication fails. Other
    /// credentials are checked after the session is open, so their rejection fails the first operation.
    ///
    /// # Cancel safety
    /// Dropping the future closes the session, if one was opened.
    pub async fn connect(config: Config) -> Result<Client, ClientError> {
        let followed_servers = config.follows_members.then(|| config.target.servers.clone());
        let (client, handles_dropped) = config.into_client().track_handles();
        let background = client.for_background();

        let run = move || drive(&background, handles_dropped, followed_servers.as_deref());
        threads::start("ringkeeper", run).map_err(|error| ClientError::Unreachable {
            cause: Some(error.to_string().into()),
        })?;

        match client.connected().await {
            Ok(_session) => Ok(client),
            // The caller has no handle yet, so the thread has closed the client, because it could not do its I/O.
            Err(error) if error.is_closed() => Err(ClientError::Unreachable {
                cause: client.connect_error(),
            }),
            Err(error) => Err(error),
        }
    }
}

/// Drives the session on the current thread until it is closed. If `followed_servers` is given, the server list starts
/// with those and follows the ensemble's members.
fn drive(client: &Client, handles_dropped: oneshot::Receiver<()>, followed_servers: Option<&[Address]>) {
    let following = async {
        match followed_servers {
            Some(servers) => match members::follow(client, servers).await {},
            None => future::pending().await,
        }
    };
    let until_closed = future::or(close_when_unused(handles_dropped, client), following);
    if let Err(error) = sockets::run(client, until_closed) {
        client.set_connect_error(error.to_string());
    }
    client.end();
}

/// Closes the session once no handle is left. Returns when the client is closed, for that or another reason.
async fn close_when_unused(handles_dropped: oneshot::Receiver<()>, client: &Client) {
    let closing = async {
        // Nothing is ever sent: the receiver completes with an error when the last handle is dropped.
        let _ = handles_dropped.await;
        client.close().await;
    };
    future::or(closing, client.wait_for_state(|state| state == State::Closed)).await;
}
