//! The desk: where threads that have no role ask one of the roles something.
//!
//! Flow       `ask` on any thread -> the role's task takes the question up with `next` -> its answer.
//! Bound      [`WAITING_MAX`] questions wait. Who asks gives up by himself.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use futures_channel::oneshot;

const WAITING_MAX: usize = 64;

/// Somebody waits for this.
#[derive(Debug)]
pub struct Question<Q, A> {
    /// What he wants.
    pub asked: Q,
    /// Where the answer goes.
    pub answer: oneshot::Sender<A>,
}

/// A handle that any thread may clone.
pub struct Desk<Q, A>(Arc<Mutex<State<Q, A>>>);

struct State<Q, A> {
    waiting: VecDeque<Question<Q, A>>,
    /// The role's task.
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

    /// The answer; `None` when the server ends, or too many ask.
    pub async fn ask(&self, asked: Q) -> Option<A> {
        let (answer, answered) = oneshot::channel();
        {
            let mut state = self.state();
            // Nobody waits for these any more.
            state.waiting.retain(|question| !question.answer.is_canceled());
            if state.waiting.len() == WAITING_MAX {
                return None;
            }
            state.waiting.push_back(Question { asked, answer });
            state.waker.take().into_iter().for_each(Waker::wake);
        }
        answered.await.ok()
    }

    /// The next question. For one task.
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
