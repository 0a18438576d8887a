//! An ephemeral znode that exists for as long as its handle does.

use std::convert::Infallible;
use std::sync::Arc;

use client::{Client, ClientError};

use crate::background::{Background, Shared};
use crate::ephemerals::Ephemerals;
use crate::group::keep_registered;

/// The task's first state. It becomes true when the znode has been created.
const NOT_CREATED: bool = false;

/// Keeps an ephemeral znode in place, such as a [service instance](crate::services::register) or a
/// [group member](crate::group::member_znode). The znode is created again if it is deleted or its session expires.
/// Dropping the registration deletes it in the background.
#[derive(Debug)]
#[must_use = "dropping the registration deletes its znode"]
pub struct Registration {
    /// The state is whether the znode was ever created.
    task: Background<bool>,
}

impl Registration {
    /// Creates the znode and its missing parents, and waits until it exists. It replaces a znode that has other data or
    /// belongs to another session. To change the data, start a new registration and then drop the old one.
    ///
    /// # Errors
    /// If `path` is invalid, the server rejects a request, the client is closed, or its retry policy gives up.
    ///
    /// # Cancel safety
    /// If the future is dropped, the znode is deleted in the background.
    pub async fn start(client: &Client, path: &str, data: &[u8]) -> Result<Registration, ClientError> {
        let background = client.for_background();
        let path = path.to_owned();
        let data = data.to_vec();
        let cleanup = Ephemerals::remove_if_owned(background.clone(), path.clone(), data.clone());
        let task = |shared: Arc<Shared<bool>>| async move {
            let on_created = |_: &Ephemerals| {
                tracing::info!(path, "registered");
                shared.update(|was_created| *was_created = true);
            };
            let ended = keep_registered(&background, &path, &data, on_created).await;
            ended.inspect_err(|error| tracing::warn!(path, %error, "the registration has ended"))
        };

        let task = Background::spawn(client, NOT_CREATED, task, cleanup);
        task.when(|was_created| was_created.then_some(())).await?;
        Ok(Registration { task })
    }

    /// Waits until the registration has ended for one of the reasons of [`start`](Registration::start), and returns it.
    pub async fn failed(&self) -> ClientError {
        let Err(error) = self.task.when(|_| None::<Infallible>).await;
        error
    }

    /// Ends the registration, and waits until its znode is deleted or its session has ended.
    pub async fn deregister(self) {
        self.task.stop().await;
    }
}
