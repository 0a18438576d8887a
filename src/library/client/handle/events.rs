//! Queues of watch events, and the persistent watches that feed some of them.

use std::collections::VecDeque;
use std::mem::take;

use proto::record::{RemoveWatchesRequest, Request};

use super::Client;
use super::session::{Listener, Session};
use crate::chroot::Chroot;
use crate::core::Event;
use crate::watches::WatchKind;

/// Added to the mode of an `addWatch`, this gives the watcher type of its `removeWatches`.
const WATCHER_TYPE_OFFSET: i32 = 4;
/// The watcher type of a `removeWatches` that removes all watches on a path. It is used instead of the exact type if
/// the path has no other watch, because ZooKeeper before 3.9 has no types for persistent watches, and logs an error for
/// them.
const WATCHER_TYPE_ANY: i32 = 3;

/// The watch events that the session receives after the call to [`Client::events`].
///
/// It buffers 10,000 events, and drops further ones until some are taken.
#[derive(Debug)]
pub struct Events {
    client: Client,
    id: u64,
}

impl Client {
    /// Subscribes to the events of all the session's watches within the chroot.
    pub fn events(&self) -> Events {
        self.listen(self, None)
    }

    /// Subscribes to the events within the chroot of `subtree`. If `watch_mode` is given, the session's persistent
    /// watch of that mode on the subtree's root is removed with the last such subscription.
    pub(crate) fn listen(&self, subtree: &Client, watch_mode: Option<i32>) -> Events {
        let listener = Listener {
            subtree: subtree.chroot.clone(),
            queue: VecDeque::new(),
            has_overflowed: false,
            watch_mode,
        };
        let listeners = &mut self.shared.lock().listeners;
        let id = listeners.last_key_value().map_or(0, |(id, _)| id + 1);
        listeners.insert(id, listener);
        Events {
            client: self.clone(),
            id,
        }
    }
}

impl Events {
    /// Waits for the next event. Returns `None` if the client is closed, or its authentication has failed.
    ///
    /// # Cancel safety
    /// No event is lost if the future is dropped.
    pub async fn recv(&self) -> Option<Event> {
        let next = self.client.shared.when(|session| {
            let event = self.pop(session);
            let is_ready = event.is_some() || session.state.is_final();
            is_ready.then_some(event)
        });
        next.await
    }

    /// Like [`recv`](Events::recv), but stays pending when the client is closed.
    #[doc(hidden)]
    pub async fn next(&self) -> Event {
        self.client.shared.when(|session| self.pop(session)).await
    }

    /// Returns the next event if one is queued.
    pub fn take(&self) -> Option<Event> {
        self.pop(&mut self.client.shared.lock())
    }

    /// Returns whether events were dropped since the last call.
    pub(crate) fn take_overflow(&self) -> bool {
        let mut session = self.client.shared.lock();
        take(&mut self.listener(&mut session).has_overflowed)
    }

    fn pop(&self, session: &mut Session) -> Option<Event> {
        let event = self.listener(session).queue.pop_front()?;
        let path = self
            .client
            .chroot
            .relative(&event.path)
            .expect("the subtree is within the chroot");
        Some(Event {
            path: path.into(),
            ..event
        })
    }

    fn listener<'s>(&self, session: &'s mut Session) -> &'s mut Listener {
        session
            .listeners
            .get_mut(&self.id)
            .expect("only drop removes a listener")
    }
}

impl Drop for Events {
    fn drop(&mut self) {
        self.client.shared.update(|session| {
            if let Some(listener) = session.listeners.remove(&self.id)
                && let Some(mode) = listener.watch_mode
            {
                remove_unused_watch(session, &listener.subtree, mode);
            }
        });
    }
}

/// Removes the persistent watch of `mode` on the root of `subtree`, unless a listener still needs it.
fn remove_unused_watch(session: &mut Session, subtree: &Chroot, mode: i32) {
    let needs_watch = |listener: &Listener| listener.watch_mode == Some(mode) && listener.subtree == *subtree;
    if session.listeners.values().any(needs_watch) {
        return;
    }

    let path = subtree.absolute("/");
    let exact_type = mode + WATCHER_TYPE_OFFSET;
    let is_shared = session.core.has_other_watch(WatchKind::of_type(exact_type), &path);
    let watcher_type = if is_shared { exact_type } else { WATCHER_TYPE_ANY };
    let request = Request::RemoveWatches(RemoveWatchesRequest {
        path: Some(path),
        watcher_type,
    });
    // The request is submitted under the lock, so that it precedes the `addWatch` of any later watcher. If the queue
    // has no room or the request fails, the watch stays until the session ends, and its events are ignored.
    session.try_submit(&request, &[]);
}
