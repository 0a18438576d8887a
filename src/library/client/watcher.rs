//! Watches that last until they are dropped, across reconnects and new sessions.
//!
//! Invariant: every change after [`Client::watch`] returns is either reported, or followed by [`WatchEvent::Resync`].

use proto::record::{AddWatchRequest, Request};

use crate::core::{Event, State};
use crate::error::ClientError;
use crate::handle::{Client, Events};
use crate::watches::Change;

/// What a [`Watcher`] reports. The values are the modes of `addWatch` on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchScope {
    /// The znode's creation and deletion, and changes to its data and to its list of children.
    Znode = 0,
    /// The creation, deletion and data changes of the znode and of all its descendants.
    Subtree = 1,
}

/// What a [`Watcher`] has seen.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WatchEvent {
    /// A znode has changed.
    Changed(Event),
    /// Changes may have been missed, because the client was disconnected or too many events were waiting. Read the
    /// watched znodes again.
    Resync,
}

/// A persistent watch. Dropping it removes the watch.
///
/// # Examples
/// ```no_run
/// # use ringkeeper_client::{Client, ClientError};
/// use ringkeeper_client::{WatchEvent, WatchScope};
///
/// # async fn example(client: &Client) -> Result<(), ClientError> {
/// let mut watcher = client.watch("/orders", WatchScope::Subtree).await?;
/// loop {
///     match watcher.next().await? {
///         WatchEvent::Changed(event) => println!("{:?}: {}", event.change, event.path),
///         WatchEvent::Resync => println!("events were missed, so read /orders again"),
///     }
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Watcher {
    client: Client,
    path: String,
    scope: WatchScope,
    events: Events,
    /// The number of the connection on which the watch was last known to be set.
    connection: u64,
}

impl Client {
    /// Watches a znode, which need not exist. Read the znode after this call, so that no change is missed. This needs
    /// Ringkeeper, or ZooKeeper 3.9 or later. Earlier versions let any other watch of the session on the same path
    /// replace this one.
    ///
    /// # Errors
    /// If the path is invalid, or the server rejects the watch.
    pub async fn watch(&self, path: &str, scope: WatchScope) -> Result<Watcher, ClientError> {
        let subtree = self.chroot(path)?;
        let events = self.listen(&subtree, Some(scope as i32));
        let mut watcher = Watcher {
            client: self.clone(),
            path: path.to_owned(),
            scope,
            events,
            connection: 0,
        };
        watcher.register(self).await?;
        Ok(watcher)
    }
}

impl Watcher {
    /// Waits for the next event. After an outage or a session expiry, that is [`WatchEvent::Resync`].
    ///
    /// # Errors
    /// If the client is closed, the server rejects the watch, or the [retry policy](crate::RetryPolicy) gives up. In
    /// the last case the watcher can still be used, and the next call waits for the policy's limit again.
    ///
    /// # Cancel safety
    /// No event is lost if the future is dropped.
    pub async fn next(&mut self) -> Result<WatchEvent, ClientError> {
        let client = self.client.retrying();
        let mut backoff = client.backoff();
        loop {
            let changes = client.change_count();
            match self.take_event(&client).await {
                Ok(Some(event)) => return Ok(event),
                Ok(None) if matches!(client.state(), State::Connected { .. }) => client.wait_for_change(changes).await,
                Ok(None) => {
                    client.connected().await?;
                }
                Err(error) => backoff.wait(error).await?,
            }
        }
    }

    /// Like [`next`](Watcher::next), but returns `None` if no event is waiting. It waits only to restore the watch
    /// after a reconnect.
    ///
    /// # Errors
    /// If the watch cannot be restored within the connect timeout. The watcher can still be used.
    pub async fn try_next(&mut self) -> Result<Option<WatchEvent>, ClientError> {
        self.take_event(&self.client.clone()).await
    }

    /// Returns a waiting event. The timeout of `client` applies.
    async fn take_event(&mut self, client: &Client) -> Result<Option<WatchEvent>, ClientError> {
        let has_reconnected = client.connection_count() != self.connection;
        if has_reconnected {
            self.register(client).await?;
            return Ok(Some(self.resync()));
        }

        let has_overflowed = self.events.take_overflow();
        if has_overflowed {
            return Ok(Some(self.resync()));
        }
        Ok(self.take_in_scope().map(WatchEvent::Changed))
    }

    /// Drops the queued events, because the caller is about to read a state that includes them.
    fn resync(&self) -> WatchEvent {
        while self.events.take().is_some() {}
        WatchEvent::Resync
    }

    /// Sets the watch. That is needed in a new session, and harmless in the same one.
    async fn register(&mut self, client: &Client) -> Result<(), ClientError> {
        client.connected().await?;
        let connection = client.connection_count();
        let request = AddWatchRequest {
            path: Some(self.path.as_str().into()),
            mode: self.scope as i32,
        };
        client.read(&Request::AddWatch(request), &self.path).await?;
        self.connection = connection;
        Ok(())
    }

    /// Returns the first queued event in the watch's scope, and drops those before it.
    fn take_in_scope(&self) -> Option<Event> {
        std::iter::from_fn(|| self.events.take()).find(|event| self.is_in_scope(event))
    }

    /// Filters out the events of the session's other watches.
    fn is_in_scope(&self, event: &Event) -> bool {
        match self.scope {
            WatchScope::Znode => *event.path == self.path,
            WatchScope::Subtree => event.change != Change::Children,
        }
    }
}
