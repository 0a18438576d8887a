//! A channel through which ordinary threads send requests to an async task on an executor.
//!
//! Any thread may call [`RequestChannel::request`]. That task receives the requests with
//! [`RequestChannel::next`] and replies. At most `QUEUE_LEN_MAX` requests are queued. The caller applies its own
//! timeout.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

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
    state: Arc<Mutex<State<Q, A>>>,
}

struct State<Q, A> {
    waiting: VecDeque<QueuedRequest<Q, A>>,
    /// Wakes the receiving task.
    waker: Option<Waker>,
}

impl<Q, A> Clone for RequestChannel<Q, A> {
    fn clone(&self) -> RequestChannel<Q, A> {
        RequestChannel {
            state: Arc::clone(&self.state),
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
        let state = State {
            waiting: VecDeque::new(),
            waker: None,
        };
        RequestChannel {
            state: Arc::new(Mutex::new(state)),
        }
    }
}

impl<Q, A> RequestChannel<Q, A> {
    fn state(&self) -> MutexGuard<'_, State<Q, A>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request and waits for the reply. Returns `None` if the server is stopping or the queue is full.
    pub async fn request(&self, body: Q) -> Option<A> {
        let (reply, reply_receiver) = oneshot::channel();
        {
            let mut state = self.state();
            // Drop requests whose callers have stopped waiting.
            state.waiting.retain(|request| !request.reply.is_canceled());
            if state.waiting.len() == QUEUE_LEN_MAX {
                return None;
            }
            state.waiting.push_back(QueuedRequest { body, reply });
            if let Some(waker) = state.waker.take() {
                waker.wake();
            }
        }
        reply_receiver.await.ok()
    }

    /// Waits for the next request. Only one task may call this.
    pub async fn next(&self) -> QueuedRequest<Q, A> {
        poll_fn(|cx| {
            let mut state = self.state();
            match state.waiting.pop_front() {
                Some(request) => Poll::Ready(request),
                None => {
                    state.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}
