//! A channel through which ordinary threads send requests to an async task on an executor.
//!
//! Any thread may call [`RequestChannel::request`]. That task receives the requests with [`RequestChannel::next`] and
//! replies. At most `QUEUE_LEN_MAX` requests are queued, and further callers wait. The caller applies its own timeout.

use std::fmt;

use async_channel::{Receiver, Sender};
use futures_channel::oneshot;

const QUEUE_LEN_MAX: usize = 64;

/// A request and the sender for its reply.
#[derive(Debug)]
pub struct QueuedRequest<Q, A> {
    /// The request.
    pub body: Q,
    /// The sender for the reply.
    pub reply: oneshot::Sender<A>,
}

/// A request channel with requests of type `Q` and replies of type `A`. Any thread may clone it.
pub struct RequestChannel<Q, A> {
    sender: Sender<QueuedRequest<Q, A>>,
    receiver: Receiver<QueuedRequest<Q, A>>,
}

impl<Q, A> Clone for RequestChannel<Q, A> {
    fn clone(&self) -> RequestChannel<Q, A> {
        RequestChannel {
            sender: self.sender.clone(),
            receiver: self.receiver.clone(),
        }
    }
}

impl<Q, A> fmt::Debug for RequestChannel<Q, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestChannel").finish_non_exhaustive()
    }
}

impl<Q, A> Default for RequestChannel<Q, A> {
    fn default() -> RequestChannel<Q, A> {
        let (sender, receiver) = async_channel::bounded(QUEUE_LEN_MAX);
        RequestChannel { sender, receiver }
    }
}

impl<Q, A> RequestChannel<Q, A> {
    /// Sends a request and waits for the reply. Returns `None` if the task drops the request, as when the server stops.
    pub async fn request(&self, body: Q) -> Option<A> {
        let (reply, reply_receiver) = oneshot::channel();
        self.sender.send(QueuedRequest { body, reply }).await.ok()?;
        reply_receiver.await.ok()
    }

    /// Waits for the next request whose caller still waits.
    ///
    /// # Panics
    /// Never, because this handle keeps the channel open.
    pub async fn next(&self) -> QueuedRequest<Q, A> {
        loop {
            let request = self.receiver.recv().await.expect("this handle has a sender");
            if !request.reply.is_canceled() {
                return request;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_lite::future::{block_on, poll_once, zip};

    use super::*;

    #[test]
    fn abandoned_requests_neither_reach_the_task_nor_keep_out_later_ones() {
        let channel = RequestChannel::default();
        for _ in 0..=QUEUE_LEN_MAX {
            assert_eq!(block_on(poll_once(channel.request("abandoned"))), None);
        }

        let echo = async {
            let QueuedRequest { body, reply } = channel.next().await;
            reply.send(body).unwrap();
        };
        let (reply, ()) = block_on(zip(channel.request("awaited"), echo));
        assert_eq!(reply, Some("awaited"));
    }
}
