//! The stream of a session's states.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures_lite::{Stream, StreamExt, stream};

use super::Client;
use crate::core::State;

/// The state at the call of [`Client::states`], and then every change in order. It ends after [`State::Closed`] or
/// [`State::AuthFailed`], and does not keep the session open.
///
/// A reader that is more than 1,000 states behind misses the oldest. If those include an expiry, it gets
/// [`State::Lost`].
pub struct States {
    stream: Pin<Box<dyn Stream<Item = State> + Send + Sync>>,
}

impl Client {
    /// Subscribes to the states of the session.
    pub fn states(&self) -> States {
        let position = self.shared.lock().state_log.current();
        let reader = (Arc::clone(&self.shared), position);
        // The reader is `None` after a final state.
        let states = stream::unfold(Some(reader), |reader| async move {
            let (shared, position) = reader?;
            let (state, next) = shared.when(|session| session.state_log.read(position)).await;
            let reader = if state.is_final() { None } else { Some((shared, next)) };
            Some((state, reader))
        });
        States {
            stream: Box::pin(states.fuse()),
        }
    }
}

impl States {
    /// Waits for the next state. Returns `None` after the last one.
    ///
    /// # Cancel safety
    /// No state is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<State> {
        self.next().await
    }
}

impl Stream for States {
    type Item = State;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<State>> {
        self.stream.as_mut().poll_next(context)
    }
}

impl fmt::Debug for States {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("States").finish_non_exhaustive()
    }
}
