//! A channel through which ordinary threads send requests to a role on an executor.
//!
//! Any thread may call [`RequestChannel::request`]. One task of the role receives the requests with
//! [`RequestChannel::next`] and replies. At most [`QUEUE_LEN_MAX`] requests are queued. The caller applies its own
//! timeout.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use futures_channel::oneshot;

const WAITING_MAX: usize = 64;

/// A request and the sender for its reply.
#[derive(Debug)]
pub struct Question<Q, A> {
    /// The request.
    pub asked: Q,
    /// The sender for the reply.
    pub answer: oneshot::Sender<A>,
}

/// A request channel with requests of type `Q` and replies of type `A`. Any thread may clone it.
pub struct Desk<Q, A>(Arc<Mutex<State<Q, A>>>);

struct State<Q, A> {
    waiting: VecDeque<Question<Q, A>>,
    /// Wakes the receiving task.
    waker: Option<Waker>,
}

impl<Q, A> Clone for Desk<Q, A> {
    fn clone(&self) -> Desk<Q, A> {
        Desk(Arc::clone(&self.0))
    }
}

impl<Q, A> Default for Desk<Q, A> {
    fn default() -> Desk<Q, A> {
        Desk(Arc::new(Mutex::new(State { waiting: VecDeque::new(), waker: None })))
    }
}

impl<Q, A> Desk<Q, A> {
    fn state(&self) -> MutexGuard<'_, State<Q, A>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request and waits for the reply. Returns `None` if the server is stopping or the queue is full.
    pub async fn ask(&self, asked: Q) -> Option<A> {
        let (answer, answered) = oneshot::channel();
        {
            let mut state = self.state();
            // Drop requests whose callers have stopped waiting.
            state.waiting.retain(|question| !question.answer.is_canceled());
            if state.waiting.len() == WAITING_MAX {
                return None;
            }
            state.waiting.push_back(Question { asked, answer });
            state.waker.take().into_iter().for_each(Waker::wake);
        }
        answered.await.ok()
    }

    /// Waits for the next request. Only one task may call this.
    pub async fn next(&self) -> Question<Q, A> {
        poll_fn(|cx| {
            let mut state = self.state();
            match state.waiting.pop_front() {
                Some(question) => Poll::Ready(question),
                None => {
                    state.waker = Some(cx.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}
