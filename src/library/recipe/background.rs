//! A task that runs on the client's driver for as long as its handle exists, and the state that both share.
//!
//! Invariant: however the task ends, even if it never ran, every waiter gets an error.

use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_channel::{Receiver, Sender, bounded};
use client::{Client, ClientError};
use event_listener::Event;
use futures_lite::future;

/// The handle of a task. Dropping it cancels the task.
#[derive(Debug)]
pub(crate) struct Background<T> {
    shared: Arc<Shared<T>>,
    /// Closing this channel cancels the task.
    cancel: Sender<Infallible>,
    /// Closes when the task and its cleanup have ended.
    finished: Receiver<Infallible>,
    /// Keeps the session open.
    client: Client,
}

/// The state of a task.
#[derive(Debug)]
pub(crate) struct Shared<T> {
    status: Mutex<Status<T>>,
    changed: Event,
}

#[derive(Debug)]
struct Status<T> {
    state: T,
    /// The error with which the task has failed, if it has.
    error: Option<ClientError>,
}

impl<T: Send + 'static> Background<T> {
    /// Runs `task` until it fails or is cancelled, and then `cleanup`. Both must use a background handle of the client.
    pub(crate) fn spawn<F: Future<Output = Result<Infallible, ClientError>> + Send + 'static>(
        client: &Client,
        state: T,
        task: impl FnOnce(Arc<Shared<T>>) -> F,
        cleanup: impl Future<Output = ()> + Send + 'static,
    ) -> Background<T> {
        let shared = Arc::new(Shared {
            status: Mutex::new(Status { state, error: None }),
            changed: Event::new(),
        });
        let (cancel, cancelled) = bounded(1);
        let (finish, finished) = bounded(1);

        let task = Box::pin(task(shared.clone()));
        let task_shared = shared.clone();
        client.spawn(async move {
            let failed = async {
                let Err(error) = task.await;
                task_shared.lock().error = Some(error);
                task_shared.changed.notify(usize::MAX);
            };
            future::or(closed(&cancelled), failed).await;
            cleanup.await;
            drop(finish);
        });

        Background {
            shared,
            cancel,
            finished,
            client: client.clone(),
        }
    }

    /// Returns the handle with which the task was spawned.
    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the error with which the task has failed, if it has.
    pub(crate) fn check(&self) -> Result<(), ClientError> {
        match &self.shared.lock().error {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        }
    }

    /// Reads the state.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        self.shared.read(read)
    }

    /// Changes the state, and wakes the task if it waits for that.
    pub(crate) fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        self.shared.update(change)
    }

    /// Waits until `check` returns a value, or the task has ended.
    pub(crate) async fn when<R>(&self, mut check: impl FnMut(&mut T) -> Option<R>) -> Result<R, ClientError> {
        loop {
            // Register for changes and check whether the task has ended before reading the state. In the other order,
            // the task could make its last update and end just after the read, and that update would be missed.
            let changed = self.shared.changed.listen();
            let has_ended = self.finished.is_closed();
            {
                let mut status = self.shared.lock();
                if let Some(found) = check(&mut status.state) {
                    return Ok(found);
                }
                if let Some(error) = &status.error {
                    return Err(error.clone());
                }
            }

            if has_ended {
                // The driver drops its tasks when the client is closed.
                return Err(ClientError::closed());
            }
            future::or(changed, closed(&self.finished)).await;
        }
    }

    /// Cancels the task, and waits for its cleanup.
    pub(crate) async fn stop(&self) {
        self.cancel.close();
        closed(&self.finished).await;
    }
}

impl<T> Shared<T> {
    /// Reads the state.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&self.lock().state)
    }

    /// Changes the state, and wakes the waiters.
    pub(crate) fn update<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let result = change(&mut self.lock().state);
        self.changed.notify(usize::MAX);
        result
    }

    /// Waits until the state satisfies `is_wanted`.
    pub(crate) async fn until(&self, is_wanted: impl Fn(&T) -> bool) {
        loop {
            let changed = self.changed.listen();
            if self.read(&is_wanted) {
                return;
            }
            changed.await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, Status<T>> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Waits until a channel that carries no messages is closed.
pub(crate) async fn closed(channel: &Receiver<Infallible>) {
    let Err(_) = channel.recv().await;
}
